"""Finds the changes that background work makes to an actor's fields while a command is suspended.

The command's save would store them, although the same change a moment earlier is discarded. Python
does not say who changes a list, so a ``Watch`` compares the fields around each step of such work.
A step's context names its *origin*: the run of the method or hook that has started the work. All
threads count as one origin.

A command may hand work to a background task, or wait for one. So an origin that wakes the command,
or that the command wakes, is part of it. In any doubt nobody is blamed.

This relies on asyncio scheduling every step of a task with ``loop.call_soon``, which an instance
attribute can override. That override exists only during a watch.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Container
from contextlib import suppress
from contextvars import Context
from functools import partial
from traceback import walk_stack
from typing import Any, Final, cast

from quorate.actors.core.method_run import MethodRun
from quorate.actors.live_object import LiveObject
from quorate.client.actor_handles import RUNNING

_THREADS: Final = "a thread"
_BYTES_FREE: Final = 8 << 20
_BYTES_PER_MS: Final = 20 << 10
"""A watch compares no more than this, or a busy task beside a large state would fill the loop."""


class Watch:
    """Compares the fields of one object during one command. ``modules`` are the user's."""

    def __init__(self, run: MethodRun, live: LiveObject, modules: Container[str]) -> None:
        self.run, self._live = run, live
        self.partners: set[object] = {run}  # the origins that are part of the command
        self.has_threads = _has_thread_with(live, modules)
        self._writers: dict[object, str] = {}
        self._seen: tuple[bytes, int] | None = None
        self._spent_bytes = 0

    def compare(self) -> bool:
        """Whether the fields have certainly changed since the last call."""
        before, self._seen, live = self._seen, None, self._live
        age_ms = self.run.host.now_ms() - self.run.began_ms
        if self._spent_bytes <= _BYTES_FREE + _BYTES_PER_MS * age_ms:
            self._spent_bytes += len(live.state.base)
            with suppress(Exception):  # a command may be half way, or its thread at work
                if isinstance(fingerprint := live.fingerprint_of(live.it), bytes):
                    self._seen = fingerprint, live.count_blank_keys()
        now = self._seen
        return (
            before is not None and now is not None and now[0] != before[0] and now[1] <= before[1]
        )

    def before_step(self) -> None:
        """Note the fields. If the command's steps are watched too, a change is a thread's."""
        if self.compare() and self.has_threads:
            self._writers[_THREADS] = _THREADS

    def after_step(self, origin: MethodRun, callback: object, *, has_thread_ended: bool) -> None:
        """Blame the origin of a step for a change, unless a thread may have made it."""
        if self.compare() and origin not in self.partners:
            is_unclear = has_thread_ended or _has_thread_with(self._live)
            writer = f"{_name_of(callback)}, which {origin.job.method} has started,"
            self._writers.setdefault(_THREADS if is_unclear else origin, writer)

    def begin(self, *, is_clean: bool) -> None:
        """Note the command's first step, and whether the changes before it could be discarded."""
        self._writers = {} if is_clean else {self: "a task"}

    def complaint(self) -> str:
        """Why the command, which has returned, must not be saved; or ""."""
        if self.has_threads:
            self.before_step()
        for origin, writer in self._writers.items():
            if origin not in self.partners:
                return (
                    f"{writer} has changed a field meanwhile, and only a command can; let it call "
                    "one, or use a _ attribute"
                )
        return ""


class WatchedLoop:
    """Runs the steps of one event loop between the comparisons of its watches."""

    def __init__(self, loop: Any) -> None:
        self._loop, self._watches = loop, dict[object, Watch]()
        self._origin: object = None  # of the step that is running
        self._calls_of_threads = 0
        # A timer may be set long before a watch begins.
        loop.call_at = partial(self._set_timer, loop.call_at)
        loop.call_later = partial(self._set_timer, loop.call_later)

    @staticmethod
    def of(loop: asyncio.AbstractEventLoop) -> WatchedLoop:
        """The one instance that all workers on the loop share."""
        if not hasattr(loop, __name__):
            setattr(loop, __name__, WatchedLoop(loop))
        return cast("WatchedLoop", getattr(loop, __name__))

    def add(self, watch: Watch) -> None:
        """Begin a watch, before the command's task is created."""
        if not self._watches:
            loop = self._loop
            self._plain = loop.call_soon, loop.call_soon_threadsafe
            loop.call_soon, loop.call_soon_threadsafe = self._call_soon, self._call_from_thread
        self._watches[_place_of(watch.run)] = watch

    def remove(self, watch: Watch) -> None:
        """End a watch."""
        del self._watches[_place_of(watch.run)]
        if not self._watches:
            self._loop.call_soon, self._loop.call_soon_threadsafe = self._plain

    def _call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        origin = _origin_of(context)
        if origin is not None and (watch := self._watches.get(_place_of(origin))) is not None:
            if origin is watch.run:
                watch.partners.add(self._origin)
            elif _origin_of(None) is watch.run:
                watch.partners.add(origin)
            if _is_users(callback):
                return self._plain[0](self._step, origin, callback, *args, context=context)
        return self._plain[0](callback, *args, context=context)

    def _call_from_thread(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        self._calls_of_threads += 1
        return self._plain[1](self._run_as, _THREADS, callback, *args, context=context)

    def _set_timer(self, plain: Any, /, *args: Any, **options: Any) -> Any:
        if RUNNING.get() is not None and len(args) > 1 and _is_users(args[1]):
            args = args[0], self._step, _origin_of(None), *args[1:]
        return plain(*args, **options)

    def _step(self, origin: MethodRun, callback: Callable[..., object], *args: Any) -> None:
        watch, calls = self._watches.get(_place_of(origin)), self._calls_of_threads
        if watch is None or (origin in watch.partners and not watch.has_threads):
            callback(*args)
            return
        watch.before_step()
        try:
            self._run_as(origin, callback, *args)
        finally:
            watch.after_step(origin, callback, has_thread_ended=calls != self._calls_of_threads)

    def _run_as(self, origin: object, callback: Callable[..., object], *args: Any) -> None:
        self._origin = origin
        try:
            callback(*args)
        finally:
            self._origin = None


def _origin_of(context: Context | None) -> MethodRun | None:
    return getattr(RUNNING.get() if context is None else context.get(RUNNING), "run", None)


def _place_of(run: MethodRun) -> object:
    """Only one command runs there at a time."""
    return run.caller, run.actor, run.fence


def _is_users(callback: Any) -> bool:
    """The worker's own callbacks inherit contexts too, and they undo changes."""
    if isinstance(getattr(callback, "__self__", None), asyncio.Task):
        return True
    module = getattr(getattr(callback, "func", callback), "__module__", None)
    return not str(module).startswith(("quorate.", "asyncio."))


def _name_of(callback: Any) -> str:
    owner = getattr(callback, "__self__", None)
    work = owner.get_coro() if isinstance(owner, asyncio.Task) else callback
    return getattr(work, "__qualname__", "a callback")


def _has_thread_with(live: LiveObject, modules: Container[str] | None = None) -> bool:
    """Whether a function in another thread has the object, or a part of it, in a variable."""
    tops = sys._current_frames()  # noqa: SLF001
    del tops[threading.get_ident()]
    values = [
        value
        for top in tops.values()
        for frame, _ in walk_stack(top)
        if modules is None or frame.f_globals.get("__name__") in modules
        for value in list(frame.f_locals.values())
    ]
    return bool(values) and live.is_among(values)
