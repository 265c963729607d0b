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
_CONTAINERS: Final = (tuple, list, dict)
_THREAD: Final = threading.Thread  # the starter of a task that no task has started
_WRAPPED: Final[weakref.WeakSet[asyncio.AbstractEventLoop]] = weakref.WeakSet()


class FencedWork:
    """The work that gets the fence of one run of a command. Create it in that run's context."""

    def __init__(self, kind: ActorClass, fence: int) -> None:
        loop: Any = asyncio.get_running_loop()
        self._loop, self._kind, self._fence = loop, kind, fence
        self._calls = ExecutorCalls()  # wraps the loop first, as it skips an inner wrapper
        self._pending: set[Any] = set()  # the tasks and executors' calls that have the fence
        self._starters = weakref.WeakKeyDictionary[Any, object]()  # also of those that lack it
        self._kept: dict[int, object] = {}  # by id
        self._other_threads = set(threading.enumerate())
        self._then: Callable[[], None] | None = None
        if loop not in _WRAPPED:
            _WRAPPED.add(loop)
            loop.create_task = partial(_start, loop.create_task)
            loop.run_in_executor = partial(_start, loop.run_in_executor)

    def add(self, future: asyncio.Future[Any], given: Collection[object]) -> None:
        """Note a new task or executor's call, with the arguments that have made it."""
        if self._calls.is_open:
            outside = _THREAD if self._then else None  # as by ``run_coroutine_threadsafe``
            self._starters[future] = asyncio.current_task(self._loop) or outside
            if not self._is_kept(future) and self._has_fence(given):
                self._pending.add(future)
                future.add_done_callback(self._on_done)

    def close(self, attributes: Collection[object]) -> bool:
        """Return whether work outlasts the command. What ``attributes`` keep does not count."""
        if self._pending or self._threads():
            self._kept = {id(it): it for each in attributes for it in _kept_by(each)}
            self._pending = {it for it in self._pending if not (it.done() or self._is_kept(it))}
            if self._pending or self._threads():
                return True
        self._end()
        return False

    def wait(self, then: Callable[[], None]) -> None:
        """Call ``then`` when that work has ended, with the executors' calls that it abandons."""
        self._then = then
        self._review()

    def release_caller(self) -> None:
        """Stop waiting for the work that now calls a command, which might wait for it in turn."""
        lineage = list(self._lineage(asyncio.current_task(self._loop)))
        if _THREAD in lineage:
            self._pending.clear()  # any of them may be waiting for that thread
        self._pending.difference_update(lineage)
        self._review()

    def _end(self) -> None:
        then, self._then, self._calls.is_open = self._then, None, False
        self._starters.clear()
        self._kept.clear()
        if then is not None:
            then()

    def _on_done(self, future: object) -> None:
        self._pending.discard(future)
        self._review()

    def _review(self) -> None:
        if self._then is None or self._pending:
            return
        if self._threads():
            self._loop.call_later(_POLL_SECONDS, self._review)
        elif (ended := self._calls.end()) is not None:
            ended.add_done_callback(lambda _: self._end())
        else:
            self._end()

    def _is_kept(self, future: object) -> bool:
        return bool(self._kept) and not self._kept.keys().isdisjoint(map(id, self._lineage(future)))

    def _lineage(self, future: object) -> Iterator[object]:
        while future is not None:
            yield future
            future = self._starters.get(future)

    def _threads(self) -> list[threading.Thread]:
        """Anybody may have started a new thread, so only the fence itself is evidence."""
        new = [it for it in threading.enumerate() if it not in self._other_threads]
        given = [it for it in new if self._has_fence([vars(it)], by_name=False)]
        return [it for it in given if id(it) not in self._kept]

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
    running, context = RUNNING.get(), options.get("context")
    # The worker may create the task of another method while it is in this command's context.
    is_own = context is None or context.get(RUNNING, running) is running
    if is_own and (work := getattr(running, "fenced_work", None)) is not None:
        work.add(future, [*args, *options.values()])
    return future


def _given_with(value: Any) -> list[object]:
    """The arguments and items in a value. A method's own object, such as a connection, is none."""
    kind = type(value)
    if issubclass(kind, _CONTAINERS):
        base: Any = next(it for it in _CONTAINERS if issubclass(kind, it))  # runs no user's code
        items = base.values(value) if base is dict else base.__iter__(value)
        return list(islice(items, _ITEMS_MAX))
    if kind is CoroutineType:
        found = [(type(it), it) for it in gc.get_referents(value)]
        return [it for cls, it in found if cls in _CONTAINERS or not hasattr(cls, value.__name__)]
    if kind is FunctionType:
        return [value.__closure__, value.__defaults__]
    if kind is MethodType:
        return [value.__func__]
    is_record = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "model_fields")
    if is_record or issubclass(kind, (partial, CellType)):
        return gc.get_referents(value)
    return []


def _kept_by(value: object) -> list[object]:
    """A value, with its own attributes, or the branches of a ``gather``."""
    if issubclass(type(value), asyncio.Future):
        return [value, *getattr(value, "_children", ())]
    with suppress(Exception):  # a proxy may raise anything
        return [value, *vars(value).values()]
    return [value]
