"""Finds the changes that background work makes to an actor's fields while a command is suspended.

The command's save would store them, although the same change a moment earlier is discarded. Python
does not say who changes a list, so a ``Watch`` compares the fields around each step of such work.
A step's context names its *origin*: the run of the method or hook that has started the work.

A command may hand work to a background task, or wait for one. So an origin that wakes the command,
or that the command wakes, is its *partner*. So is work that shares a ``_`` attribute with it, as
either may poll that. In any doubt nobody is blamed.

This relies on asyncio scheduling every step of a task with ``loop.call_soon``, which an instance
attribute can override. That override exists only during a watch.

Threads have no steps, so they are not watched; ``FencedWork`` waits for those of a command.
"""

import asyncio
import gc
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from types import FunctionType
from typing import Any, Final, NamedTuple, cast

from quorate.actors.classes import ActorClass
from quorate.actors.core.method_run import MethodRun
from quorate.actors.live_object import LiveObject
from quorate.actors.work_starts import set_timer, wrap_starts
from quorate.client.actors.handles import RUNNING
from quorate.objects.values.format import SCALARS

_THREAD: Final = object()
_STARTERS: Final = ("create_task", "ensure_future", "run_in_executor")
_REST_FACTOR: Final = 10
_CREDIT_MS: Final = 500
"""Comparisons take at most a tenth of the loop's time, of which they can save up this much."""


class _Fields(NamedTuple):
    fingerprint: bytes
    keys: int  # of its defaultdicts
    blank_keys: int


class Watch:
    """The evidence about one command."""

    def __init__(self, run: MethodRun, live: LiveObject, kind: ActorClass) -> None:
        self.run, self._live, self._kind = run, live, kind
        self.partners: set[object] = {run}
        self._writers: dict[object, str] = {}

    def begin(self, *, is_clean: bool) -> None:
        """Note the command's first step, and whether the changes before it could be discarded."""
        self._writers = {} if is_clean else {self: "a task"}

    def read(self) -> _Fields | None:
        """What to compare; None if the command has left the fields unfit for that."""
        with suppress(Exception):
            if isinstance(fingerprint := self._live.fingerprint_of(self._live.it), bytes):
                return _Fields(fingerprint, *self._live.count_default_keys())
        return None

    def shares_attribute(self, step: Any) -> bool:
        """Whether the work of a step is, has or names a ``_`` attribute that the command uses."""
        kind, private = self._kind, self._live.private_of(self._live.it)
        if not (names := private.keys() & kind.private_names(self.run.job.asked)):
            return False
        work = _work_of(step)
        values = [getattr(step, "__self__", None), work, *gc.get_referents(work)]
        used = {id(private[name]) for name in names if type(private[name]) not in SCALARS}
        return not used.isdisjoint(map(id, values)) or any(
            names & kind.names_in(each) for each in values if type(each) is FunctionType
        )

    def judge(self, origin: MethodRun, step: Any, before: _Fields, after: _Fields) -> None:
        """Blame a step for a change, unless it has only read a defaultdict."""
        has_read = after.keys - before.keys == after.blank_keys - before.blank_keys > 0
        if after.fingerprint != before.fingerprint and not has_read:
            name = getattr(_work_of(step), "__qualname__", "a callback")
            self._writers.setdefault(origin, f"{name}, which {origin.job.method} has started,")

    def complaint(self) -> str:
        """Why the command, which has returned, must not be saved; or ""."""
        for origin, writer in self._writers.items():
            # The command's thread may have made the change during that step.
            if origin is self or self.partners.isdisjoint((origin, _THREAD)):
                return (
                    f"{writer} has changed a field meanwhile, and only a command can; let it call "
                    "one, or keep the value in a _ attribute"
                )
        return ""


class WatchedLoop:
    """Runs the steps of one event loop between the comparisons of its watches."""

    def __init__(self, loop: Any) -> None:
        self._loop, self._watches = loop, dict[object, Watch]()
        self._origin: object = None  # of the step that is running
        self._rests_until_ms = 0
        wrap_starts(loop)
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
            self._soon, self._threadsafe = loop.call_soon, loop.call_soon_threadsafe
            loop.call_soon, loop.call_soon_threadsafe = self._call_soon, self._call_from_thread
        self._watches[_place_of(watch.run)] = watch

    def remove(self, watch: Watch) -> None:
        """End a watch."""
        del self._watches[_place_of(watch.run)]
        if not self._watches:
            self._loop.call_soon, self._loop.call_soon_threadsafe = self._soon, self._threadsafe

    def _call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        origin = _origin_of(context)
        if origin is not None and (watch := self._watches.get(_place_of(origin))) is not None:
            if origin not in watch.partners:
                if _origin_of(None) in watch.partners:
                    watch.partners.add(origin)
                elif _is_users(callback):
                    return self._soon(self._step, origin, callback, *args, context=context)
            elif self._origin is not None:
                watch.partners.add(self._origin)
        return self._soon(callback, *args, context=context)

    def _call_from_thread(self, callback: Any, *args: Any, context: Context | None = None) -> Any:
        return self._threadsafe(self._run_as, _THREAD, callback, *args, context=context)

    def _set_timer(self, plain: Any, /, *args: Any, **options: Any) -> Any:
        if (origin := _origin_of(None)) is not None and len(args) > 1 and _is_users(args[1]):
            step = partial(self._step, origin)
            return set_timer(partial(plain, **options), args[0], step, *args[1:])
        return plain(*args, **options)

    def _step(self, origin: MethodRun, callback: Callable[..., object], *args: Any) -> None:
        watch = self._watches.get(_place_of(origin))
        if watch is None or origin in watch.partners:
            callback(*args)
            return
        skips = origin.host.now_ms() < self._rests_until_ms or watch.shares_attribute(callback)
        before = None if skips else self._read(watch)
        try:
            self._run_as(origin, callback, *args)
        finally:
            if before and (after := self._read(watch)):
                watch.judge(origin, callback, before, after)

    def _read(self, watch: Watch) -> _Fields | None:
        now_ms = watch.run.host.now_ms
        began_ms, fields = now_ms(), watch.read()
        since_ms = max(self._rests_until_ms, began_ms - _CREDIT_MS)
        self._rests_until_ms = since_ms + _REST_FACTOR * (now_ms() - began_ms)
        return fields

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


def _work_of(step: Any) -> object:
    task = getattr(step, "__self__", None)
    return task.get_coro() if isinstance(task, asyncio.Task) else step


def _is_users(callback: Any) -> bool:
    """The worker's own callbacks inherit contexts too, and they undo changes."""
    if isinstance(getattr(callback, "__self__", None), asyncio.Task):
        return True
    function = getattr(callback, "func", callback)
    if str(getattr(function, "__name__", "")).endswith(_STARTERS):
        return True
    return not str(getattr(function, "__module__", None)).startswith(("quorate.", "asyncio."))
