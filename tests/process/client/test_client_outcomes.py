"""A thread that is stopped at a barrier learns whether it has passed."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from quorate.client import driver
from quorate.client.core import session
from simulation.client.test_outcomes import go_deaf, is_asleep
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process


@pytest.fixture
def patient(monkeypatch):
    """A withdrawal is confirmed in time, however slow the machine is."""
    for module in (driver, session):
        monkeypatch.setattr(module, "CLOSE_TIMEOUT_MS", int(PATIENCE * 1_000))


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("how", ["interrupt", "close"])
def test_a_blocking_party_that_is_stopped_knows_if_it_was_counted(server, how, is_counted):
    """Ctrl-C passes through after the withdrawal, with a note if that came too late."""
    path, main = f"/blocking-{how}-{is_counted}", threading.get_ident()

    def stop():
        wait_until(lambda: is_asleep(ann), PATIENCE, "the first party waits")
        go_deaf(ann)
        if is_counted:
            bob.barrier(path, 2).wait()
        if how == "close":
            ann.close()
        else:
            signal.pthread_kill(main, signal.SIGUSR1)

    before, outcome = signal.signal(signal.SIGUSR1, signal.default_int_handler), None
    try:
        with (
            quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as ann,
            quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as bob,
            ThreadPoolExecutor() as pool,
        ):
            stopping = pool.submit(stop)
            try:
                ann.barrier(path, 2).wait(timeout_ms=PATIENCE * 1_000)
            except (KeyboardInterrupt, quorate.ClientClosed) as error:
                outcome = error
            stopping.result()
            assert is_counted or not (bob.exists(path) and bob.children(path))
    finally:
        signal.signal(signal.SIGUSR1, before)
    if how == "close":
        assert (outcome is None) is is_counted
    else:
        notes = [f"barrier {path}: this party has passed"] if is_counted else []
        assert (type(outcome), getattr(outcome, "__notes__", [])) == (KeyboardInterrupt, notes)
