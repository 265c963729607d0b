"""Tracks the tasks and threads to which a command gives its fence, so that the next one can wait.

All commands of an activation have one fence, so a database could not refuse their late writes.
Other work does not count: it may run for ever, as the reader of a connection does.
"""

from __future__ import annotations

import asyncio
import gc
import threading
import weakref
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from types import CellType, CoroutineType, FunctionType, MethodType
from typing import Any, Final

from quorate.actors.classes import ActorClass
from quorate.client.actor_handles import RUNNING
from quorate.client.executor_calls import ExecutorCalls

_POLL_SECONDS: Final = 0.02
_VALUES_MAX: Final = 256
_ITEMS_MAX: Final = 32
_WRAPPED: Final[weakref.WeakSet[asyncio.AbstractEventLoop]] = weakref.WeakSet()


class FencedWork:
    """The work that gets the fence of one run of a command. Create it in that run's context."""

    def __init__(self, kind: ActorClass, fence: int) -> None:
        loop: Any = asyncio.get_running_loop()
        self._loop, self._kind, self._fence = loop, kind, fence
        self._calls = ExecutorCalls()  # wraps the loop first, as it skips an inner wrapper
        self._starters: dict[Any, object] = {}  # by each unfinished future, the task that made it
        self._other_threads = set(threading.enumerate())
        self._then: Callable[[], None] | None = None
        self._is_closed = False
        if loop not in _WRAPPED:
            _WRAPPED.add(loop)
            loop.create_task = partial(_start, loop.create_task)
            loop.run_in_executor = partial(_start, loop.run_in_executor)

    def add(self, future: asyncio.Future[Any], given: Collection[object]) -> None:
        """Track a task or an executor's call. After ``close``, only tracked tasks add more."""
        starter = asyncio.current_task(self._loop)
        if (not self._is_closed or starter in self._starters) and self._has_fence(given):
            self._starters[future] = starter
            future.add_done_callback(self._on_done)

    def close(self, attributes: Collection[object]) -> bool:
        """Return whether work outlasts the command. What ``attributes`` keep does not count."""
        self._is_closed = True
        if self._starters or self._threads():
            kept = {id(it) for each in attributes for it in _kept_by(each)}
            self._other_threads.update(it for it in self._threads() if id(it) in kept)
            self._starters = {
                future: starter
                for future, starter in self._starters.items()
                if not future.done() and kept.isdisjoint(map(id, self._lineage(future)))
            }
            if self._starters or self._threads():
                return True
        self.release()
        return False

    def wait(self, then: Callable[[], None]) -> None:
        """Call ``then`` when that work has ended, with the executors' calls that it abandons."""
        self._then = then
        self._review()

    def release(self) -> None:
        """End the wait."""
        then, self._then, self._calls.is_open = self._then, None, False
        self._starters.clear()
        if then is not None:
            then()

    def _on_done(self, future: object) -> None:
        self._starters.pop(future, None)
        self._review()

    def _review(self) -> None:
        if self._then is None or self._starters:
            return
        if self._threads():
            self._loop.call_later(_POLL_SECONDS, self._review)
        elif (ended := self._calls.end()) is not None:
            ended.add_done_callback(lambda _: self.release())
        else:
            self.release()

    def _lineage(self, future: object) -> Iterator[object]:
        while future is not None:
            yield future
            future = self._starters.get(future)

    def _threads(self) -> list[threading.Thread]:
        """Anybody may have started a new thread, so only the fence itself is evidence."""
        new = [it for it in threading.enumerate() if it not in self._other_threads]
        return [it for it in new if self._has_fence([vars(it)], by_name=False)]

    def _has_fence(self, values: Collection[object], *, by_name: bool = True) -> bool:
        pending = list(values)
        for value in islice(pending, _VALUES_MAX):  # grows meanwhile
            if value is self._fence:
                return True
            if by_name and type(value) is FunctionType and self._kind.names_fence(value):
                return True
            if type(value) is not self._kind.cls:
                pending += _given_with(value)
        return False


def _start(plain: Callable[..., asyncio.Future[Any]], /, *args: Any, **options: Any) -> Any:
    future = plain(*args, **options)
    if (work := getattr(RUNNING.get(), "fenced_work", None)) is not None:
        work.add(future, args)
    return future


def _given_with(value: Any) -> list[object]:
    """The arguments and items in a value. A method's own object, such as a connection, is none."""
    kind = type(value)
    if kind is CoroutineType:
        return [it for it in gc.get_referents(value) if not hasattr(type(it), value.__name__)]
    if kind is FunctionType:
        return [value.__closure__, value.__defaults__]
    if kind is MethodType:
        return [value.__func__]
    is_record = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "model_fields")
    if is_record or issubclass(kind, (tuple, list, dict, partial, CellType)):
        return gc.get_referents(value)[:_ITEMS_MAX]
    return []


def _kept_by(value: object) -> list[object]:
    """A value, with its own attributes, or the branches of a ``gather``."""
    if issubclass(type(value), asyncio.Future):
        return [value, *getattr(value, "_children", ())]
    with suppress(Exception):  # a proxy may raise anything
        return [value, *vars(value).values()]
    return [value]
