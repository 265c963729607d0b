"""The end of a ``with`` statement is noticed without its exit, and never too early."""

import asyncio
import gc
import inspect
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import pytest

from quorate.client.hooks.statements import Statement, entering, watched_exit
from support.mutants import catches


class Alarm(Exception):
    """As from a signal handler."""


class Manager:
    """Its exit raises before it has done anything, if it is told to."""

    def __init__(self, *, is_interrupted=False):
        self.events, self._is_interrupted = [], is_interrupted

    def __enter__(self):
        entering(self).on_end(partial(self.events.append, "ended"))

    @watched_exit
    def __exit__(self, *_):
        if self._is_interrupted:
            raise Alarm
        self.events.append("exit")

    async def __aenter__(self):
        entering(self).on_end(partial(self.events.append, "ended"))

    @watched_exit
    async def __aexit__(self, *_):
        await asyncio.sleep(0)
        self.events.append("awaited")
        if self._is_interrupted:
            raise Alarm


def test_an_exit_that_returns_cancels_the_action():
    """So an ordinary block costs the event loop nothing."""
    manager = Manager()
    with manager, manager:
        pass
    assert manager.events == ["exit", "exit"]


def relies_on_the_exit(patches):
    patches.put(Statement, "on_end", lambda _self, _release: None)


@catches(relies_on_the_exit)
def test_the_action_runs_at_once_although_the_traceback_is_kept():
    """Programs keep exceptions, and with them every frame of the exit."""
    manager = Manager(is_interrupted=True)
    with pytest.raises(Alarm) as kept, manager:
        manager.events.append("body")
    assert (manager.events, kept.tb is not None) == (["body", "ended"], True)


def ends_before_the_exit_is_awaited(patches):
    patches.put(Statement, "outlast", lambda _self, _awaited: None)


@pytest.mark.parametrize("is_interrupted", [False, True])
@catches(ends_before_the_exit_is_awaited)
def test_an_async_statement_lasts_until_its_exit_was_awaited(is_interrupted):
    """The exit may wait for threads that still work under the hold."""
    manager = Manager(is_interrupted=is_interrupted)

    async def main():
        with suppress(Alarm):
            async with manager:
                pass
        return manager.events.copy()

    assert asyncio.run(main()) == ["awaited", "ended"][: 1 + is_interrupted]


@pytest.mark.long
def test_only_a_statement_is_watched():
    """Other callers may drop the method, or the whole stack, and still rely on the hold."""
    manager = Manager()
    method = manager.__exit__
    manager.__enter__()
    del method
    ExitStack().enter_context(manager)
    with ExitStack() as stack:
        stack.enter_context(manager)
        stack.pop_all()
    with manager:
        manager.__enter__()
    gc.collect()
    assert manager.events == ["exit"]
    assert inspect.iscoroutinefunction(Manager.__aexit__)


@pytest.mark.long
def test_the_collector_lets_a_generator_finish_under_its_hold():
    """It calls weak references back before it closes the generators of a cycle."""
    manager = Manager()

    @contextmanager
    def working(_cycle):
        with manager:
            try:
                yield
            finally:
                manager.events.append("work")

    cycle = []
    cycle.append(working(cycle))
    cycle[0].__enter__()
    del cycle
    gc.collect()
    assert manager.events == ["work", "exit"]
