"""Tracks the tasks and threads of a command that reads its fence, so that the next one can wait.

All commands of an activation have one fence, so a database could not refuse their late writes.
Only work that the user's code starts counts: a library's, such as a pool's, may run for ever.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import weakref
from collections.abc import Callable, Container, Iterable, Iterator
from functools import partial
from traceback import walk_stack
from typing import Any, Final

from quorate.client.actor_handles import RUNNING

_POLL_SECONDS: Final = 0.02
_BETWEEN: Final = ("asyncio.tasks", "asyncio.taskgroups", "quorate.client.executor_calls")
_WRAPPED: Final[weakref.WeakSet[asyncio.AbstractEventLoop]] = weakref.WeakSet()


class FencedWork:
    """What the code in ``modules`` starts for one run of a command, from now on."""

    def __init__(self, loop: Any, modules: Container[str]) -> None:
        self._loop, self.modules = loop, modules
        self._starters: dict[Any, object] = {}  # by each unfinished future, the task that made it
        self._older_threads, self._threads = set(threading.enumerate()), list[threading.Thread]()
        self._then: Callable[[], None] | None = None
        self._is_closed = False
        if loop not in _WRAPPED:
            _WRAPPED.add(loop)
            loop.create_task = partial(_start, loop.create_task)
            loop.run_in_executor = partial(_start, loop.run_in_executor)

    def add(self, future: asyncio.Future[Any]) -> None:
        """Track a task or an executor's call. After ``close``, only tracked tasks add more."""
        starter = asyncio.current_task(self._loop)
        if not self._is_closed or starter in self._starters:
            self._starters[future] = starter
            future.add_done_callback(self._forget)

    def close(self, kept: Iterable[object]) -> bool:
        """Return whether work outlasts the command, except ``kept`` work and what that started."""
        ids, self._is_closed = set(map(id, kept)), True
        self._starters = {
            future: starter
            for future, starter in self._starters.items()
            if not future.done() and ids.isdisjoint(map(id, self._lineage(future)))
        }
        new = [it for it in threading.enumerate() if it not in self._older_threads]
        self._threads = [it for it in new if id(it) not in ids and _module_of(it) in self.modules]
        self._older_threads.clear()
        return bool(self._starters or self._threads)

    def wait(self, then: Callable[[], None]) -> None:
        """Call ``then`` when that work has ended."""
        if any(each.is_alive() for each in self._threads):
            self._loop.call_later(_POLL_SECONDS, self.wait, then)
        elif self._starters:
            self._then = then
        else:
            then()

    def release_current_task(self) -> None:
        """Stop waiting for a task that calls a command, which might wait for it in turn."""
        for each in list(self._lineage(asyncio.current_task(self._loop))):
            self._loop.call_soon(self._forget, each)

    def _lineage(self, future: object) -> Iterator[object]:
        while future in self._starters:
            yield future
            future = self._starters[future]

    def _forget(self, future: object) -> None:
        self._starters.pop(future, None)
        if not self._starters and (then := self._then) is not None:
            self._then = None
            then()


def _start(plain: Callable[..., asyncio.Future[Any]], /, *args: Any, **options: Any) -> Any:
    future = plain(*args, **options)
    if (work := getattr(RUNNING.get(), "fenced_work", None)) is not None:
        frames = walk_stack(sys._getframe(1))  # noqa: SLF001
        modules = (frame.f_globals.get("__name__") for frame, _ in frames)
        if next((it for it in modules if it not in _BETWEEN), None) in work.modules:
            work.add(future)
    return future


def _module_of(thread: Any) -> str:
    function = getattr(thread, "_target", None) or getattr(thread, "function", thread.run)
    return str(getattr(getattr(function, "func", function), "__module__", ""))
