"""``quorate up`` stops at a signal, wherever that interrupts it."""

import itertools
import signal
import sys

import pytest
from click.testing import CliRunner

from quorate.cli.up import command as up


@pytest.fixture
def without_nodes(monkeypatch):
    for name in ("check_ports", "start", "stop"):
        monkeypatch.setattr(up.LocalCluster, name, lambda _: None)
    monkeypatch.setattr(up, "_POLL_SECONDS_STARTING", 0.001)
    handlers = {
        each: signal.getsignal(each) for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    }
    yield
    for number, handler in handlers.items():
        signal.signal(number, handler)


@pytest.mark.timeout(30)
@pytest.mark.usefixtures("without_nodes")
def test_a_signal_at_any_call_between_two_polls_stops_it(monkeypatch, tmp_path):
    """The handler runs in the interrupted thread, so it must need no lock that this may hold."""
    for position in range(50):
        calls = itertools.count()

        def interrupt(*_, calls=calls, position=position):
            if next(calls) == position:
                signal.raise_signal(signal.SIGTERM)

        monkeypatch.setattr(up.Watcher, "poll", lambda _, hook=interrupt: not sys.setprofile(hook))
        try:
            result = CliRunner().invoke(up.command, ["--dir", str(tmp_path)])
        finally:
            sys.setprofile(None)
        assert (result.exit_code, result.output) == (0, "stopping\nstopped\n")
