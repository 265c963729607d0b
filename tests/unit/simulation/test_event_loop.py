"""The asyncio loop of a simulated process."""

import asyncio
import gc
import warnings

import pytest

from quorate.lab.simulation.model.event_loop import BUSY_US, VirtualLoop
from quorate.lab.simulation.world import World

SECOND = 1_000_000


@pytest.fixture
def world():
    world = World(0)
    yield world
    world.close()


@pytest.fixture
def loop(world):
    return VirtualLoop(world, world.rng("loop"))


def test_sleeps_and_timeouts_take_exactly_their_virtual_time(world, loop):
    """A timeout cancels the sleep within it."""

    async def program():
        await asyncio.sleep(3_600)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.sleep(2), 0.5)
        return loop.time()

    task = loop.create_task(program())
    world.run(4_000 * SECOND)
    assert task.result() == 3_600.5


def test_a_paused_loop_runs_nothing_until_its_longest_pause_ends(world, loop):
    """Then it runs each callback, timer and input once, unless that was cancelled meanwhile."""
    times = []
    note = lambda: times.append(loop.time())
    for seconds in (2, 3, 1):
        loop.pause(seconds * SECOND)
    loop.call_soon(note)
    loop.on_input(note)
    timers = [loop.call_later(0.5, note) for _ in range(2)]
    world.run(3 * SECOND - 1)
    timers[0].cancel()
    assert (times, loop.is_paused) == ([], True)
    world.run(SECOND)
    assert (times, loop.is_paused) == ([3, 3, 3], False)


def test_after_a_pause_input_comes_before_or_after_the_timers(world, loop):
    """The input keeps its own order."""
    orders = set()
    for _ in range(20):
        calls = []
        loop.pause(world.now_us + SECOND)
        loop.call_later(0.5, calls.append, "timer")
        for data in ("a", "b"):
            loop.on_input(calls.append, data)
        world.run(SECOND)
        orders.add(tuple(calls))
    assert orders == {("timer", "a", "b"), ("a", "b", "timer")}


@pytest.mark.long
def test_a_killed_loop_runs_no_finally_clause_until_the_run_is_over(world, loop):
    """Not even for a task that only the loop refers to, when the garbage collector runs."""
    calls = []

    async def program():
        try:
            loop.call_soon(calls.append, "callback")
            loop.call_later(0.5, calls.append, "timer")
            loop.kill()
            await loop.create_future()
        finally:
            calls.append("finally")

    loop.create_task(program())
    world.run(SECOND)
    loop.on_input(calls.append, "input")
    gc.collect()
    assert calls == []
    world.close()
    assert calls == ["finally"]


@pytest.mark.long
def test_closing_ends_every_task_without_a_warning(world, loop, caplog):
    """Also one that has not begun, and one whose cleanup awaits, starts a task and raises."""

    async def stubborn():
        try:
            await asyncio.Event().wait()
        finally:
            try:
                await asyncio.create_task(asyncio.sleep(1))
            finally:
                raise ValueError("of the cleanup")

    tasks = [loop.create_task(stubborn())]
    world.run(SECOND)
    tasks.append(loop.create_task(stubborn()))
    with warnings.catch_warnings(record=True, action="always") as caught:
        world.close()
        assert {task.get_coro().cr_frame for task in asyncio.all_tasks(loop)} == {None}
        tasks.clear()
        gc.collect()
    assert (caught, caplog.text) == ([], "")


def test_time_passes_for_a_task_that_polls(world, loop):
    """The timer that it waits for fires about on time."""
    event = asyncio.Event()

    async def poll():
        while not event.is_set():
            await asyncio.sleep(0)
        return world.now_us

    loop.call_later(0.005, event.set)
    task = loop.create_task(poll())
    world.run(SECOND)
    assert 5_000 <= task.result() <= 5_000 + BUSY_US


def test_a_run_within_a_task_of_a_real_loop_leaves_that_task_current(world, loop):
    """Also when a callback's exception ends the run."""

    async def identity():
        await asyncio.sleep(0)
        return asyncio.get_running_loop(), asyncio.current_task()

    async def notebook():
        before, inner = await identity(), loop.create_task(identity())
        loop.call_later(0.5, lambda: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            world.run(SECOND)
        assert inner.result() == (loop, inner)
        assert (asyncio.get_running_loop(), asyncio.current_task()) == before

    asyncio.run(notebook())


def test_a_thread_is_refused(world, loop):
    """It would make the run depend on real time."""
    loop.create_task(asyncio.to_thread(print))
    with pytest.raises(RuntimeError, match="no threads"):
        world.run(SECOND)
