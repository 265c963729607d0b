"""A simulated process with the public client, and the faults that hit it."""

import asyncio
import logging
import random
import time

import pytest

import quorate
from quorate.client import clock
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from support.ensemble import SimulatedClient, SimulatedEnsemble

SECOND = 1_000_000


@pytest.fixture
def ensemble():
    ensemble = SimulatedEnsemble(0, nodes=1)
    ensemble.start()
    ensemble.run_until(ensemble.leader)
    yield ensemble
    ensemble.world.close()


@pytest.fixture
def process(ensemble):
    process = SimulatedClient(ensemble)
    ensemble.run_until(process.spawn(process.client.create, "/first").done)
    return process


def exists(ensemble, path):
    return ensemble.hosts[1].core.service.tree.znodes.get(path.encode()) is not None


@pytest.mark.parametrize(
    ("fault", "least_seconds", "most_seconds"),
    [("close", 0, 0.1), ("kill", 0.5, 1), ("crash", 9, 11)],
)
def test_the_way_a_process_ends_decides_when_its_lock_is_free(
    ensemble, process, fault, least_seconds, most_seconds
):
    """At once, after the hang-up timeout or with the session; only a close unwinds the block."""
    world, holds, unwound, restarts = ensemble.world, [], [], []

    async def program():
        with pytest.raises(quorate.HoldLostMeanwhile):
            async with process.client.lock("/l") as hold:
                try:
                    holds.append(hold)
                    await asyncio.Event().wait()
                finally:
                    unwound.append(True)

    process.on_exit = restarts.append
    process.spawn(program)
    ensemble.run_until(lambda: holds)
    start_us = world.now_us
    assert process.strike(fault, 60 * SECOND)
    ensemble.run_until(lambda: not exists(ensemble, holds[0].path))
    assert least_seconds <= (world.now_us - start_us) / SECOND <= most_seconds
    world.run(SECOND)
    assert (bool(unwound), restarts) == (fault == "close", [60 * SECOND])
    assert not process.strike("kill", 0)


@pytest.mark.parametrize("fault", ["pause", "cut", "stall", "deafen", "reset"])
def test_a_call_returns_only_after_the_fault(ensemble, process, fault):
    """Only a deaf process writes meanwhile."""
    assert process.strike(fault, ensemble.world.now_us + SECOND)
    write = process.spawn(process.client.create, "/a")
    ensemble.world.run(SECOND - 1)
    assert (write.done(), exists(ensemble, "/a")) == (False, fault == "deafen")
    ensemble.world.run(SECOND)
    assert (write.done(), exists(ensemble, "/a")) == (True, True)


def test_a_paused_process_can_be_reset(ensemble, process):
    """Its event loop hears of that only when the process resumes."""
    process.strike("pause", ensemble.world.now_us + SECOND)
    assert process.strike("reset", 0)
    assert (process.links, process.core.state) == ({}, quorate.State.CONNECTED)


def test_an_exception_of_a_program_ends_the_run(ensemble, process):
    """Nobody needs to await its task."""
    process.spawn(process.client.get, "/missing")
    with pytest.raises(quorate.NoNode):
        ensemble.world.run(SECOND)


def test_a_real_client_keeps_its_clocks_and_randomness_during_a_run(ensemble, process):
    """The simulated one has virtual time, and draws nothing from the module ``random``."""
    real, state = quorate.connect("never-opened:2181")._engine, random.getstate()
    process.ahead_ms = 7

    async def program():
        await process.client.lock("/l").acquire()
        assert clock.now_ms() <= real.now_ms() <= clock.now_ms()
        assert real.wall_ms() == pytest.approx(time.time() * 1000, abs=60_000)
        assert isinstance(real.random, random.SystemRandom)
        assert process.engine.wall_ms() == WALL_ORIGIN_MS + ensemble.world.now_ms + 7

    task = process.loop.create_task(program())
    ensemble.run_until(task.done)
    task.result()
    assert random.getstate() == state


@pytest.mark.parametrize("name", ["quorate.client", "quorate.work", "quorate.actors"])
def test_only_the_records_of_simulated_processes_are_dropped(ensemble, process, caplog, name):
    """A real client logs from its own loop, or from a thread without one."""
    logger = logging.getLogger(name)

    async def warn(text):
        logger.warning(text)

    ensemble.run_until(process.spawn(warn, "simulated").done)
    asyncio.run(warn("real loop"))
    logger.warning("no loop")
    assert caplog.messages == ["real loop", "no loop"]


async def leaves_a_failing_task():
    async def fail():
        raise AssertionError("nobody awaits this")

    return asyncio.create_task(fail())


async def is_cancelled_from_within():
    asyncio.current_task().cancel()
    await asyncio.Event().wait()


async def spins():
    loop = asyncio.get_running_loop()
    again = lambda: loop.call_soon(again)
    again()


@pytest.mark.parametrize(
    ("program", "message"),
    [
        (leaves_a_failing_task, "nobody awaits this"),
        (is_cancelled_from_within, "has cancelled a task"),
        (spins, "busy for ever"),
    ],
)
def test_a_failure_that_no_caller_sees_fails_the_run(ensemble, process, program, message):
    """A real loop would at most log it."""
    process.spawn(program)
    with pytest.raises(AssertionError, match=message):
        ensemble.world.run(SECOND)
