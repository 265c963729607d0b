"""The asyncio event loop of a simulated process. Its callbacks and timers are events of a World.

Tasks, futures, cancellation and ``asyncio.timeout`` are asyncio's own, so a program behaves as on a
real loop. There are no threads, signals or sockets. A program stays repeatable if it avoids what
depends on addresses in memory: the order of a set of tasks, and so ``TaskGroup``, and finalizers
that only the cyclic garbage collector runs.

Invariants:
    * a paused loop runs nothing, but its clock runs on
    * a killed loop runs nothing, not even ``finally`` clauses, until the run is over
"""

# ruff: noqa: SLF001
import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from typing import Any, Final

from quorate.errors import DidNotHappen, OutcomeUnknown
from quorate.lab.simulation.properties import LISTENERS, Violation
from quorate.lab.simulation.world import Rng, World

CALLBACKS_MAX: Final = 1_000
BUSY_US: Final = 1_000
"""What ``CALLBACKS_MAX`` callbacks in a row take, so that time passes for a task that polls."""

_BUSY_ROUNDS_MAX: Final = 100
_THROWS_MAX: Final = 100


class _RunIsOver(BaseException):
    """Unwinds the tasks that are left. Unlike a cancellation, no handler takes it for its own."""


class _Handle:
    """A scheduled call. Unlike asyncio's handle, it lets the call's exception end the run."""

    __slots__ = ("__weakref__", "call")

    def __init__(self, call: Callable[..., object], args: Any, context: Context | None) -> None:
        context = copy_context() if context is None else context
        self.call: Callable[[], object] | None = partial(context.run, call, *args)

    def cancel(self) -> None:
        self.call = None

    def cancelled(self) -> bool:
        return self.call is None


class VirtualLoop(asyncio.BaseEventLoop):
    """Runs whenever the World does; ``run_forever`` and ``run_until_complete`` do not work."""

    def __init__(self, world: World, rng: Rng) -> None:
        super().__init__()
        self.set_debug(False)
        self._world, self._rng = world, rng
        self._soon: deque[_Handle] = deque()
        self._late_input: list[_Handle] = []
        self._late_timers: list[_Handle] = []
        self._tasks: dict[asyncio.Task[Any], None] = {}  # or the collector would end them
        self._paused_until_us: int | None = None
        self._is_draining = self._is_drain_due = self._is_killed = False
        self._busy_rounds = 0
        world.closers.append(self.close)

    # ---- for asyncio ---------------------------------------------------------------------------

    def time(self) -> float:
        return self._world.now_us / 1e6

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        handle = _Handle(callback, args, context)
        self._soon.append(handle)
        if not (self._is_draining or self._is_drain_due or self._is_killed):
            self._is_drain_due = True
            self._world.after(0, self._drain)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        handle = _Handle(callback, args, context)
        self._world.at(round(when * 1e6), partial(self._on_event, handle, self._late_timers))
        return handle

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, **options)
        self._tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: Any) -> None:
        del self._tasks[task]
        if task._log_traceback:  # set while nobody has asked for the task's exception
            self.call_later(0, self._fail_if_unnoticed, task)

    def _fail_if_unnoticed(self, task: Any) -> None:
        # A call may fail under faults, and ``gather`` asks for its error only when all have ended.
        if task._log_traceback and not isinstance(task.exception(), DidNotHappen | OutcomeUnknown):
            self.fail(task.exception())

    def run_in_executor(self, *_: Any) -> Any:  # type: ignore[override]
        raise RuntimeError("a simulated process has no threads")

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Ignore the garbage collector's reports of futures, which come at no repeatable time."""

    def is_closed(self) -> bool:
        return self._is_killed

    def close(self) -> None:
        """Unwind the remaining tasks. The garbage collector would fail at an await in a handler."""
        self.kill()
        if self._tasks:
            self._as_running_loop(self._unwind)

    __del__ = close  # for a run that its caller has dropped half way

    def _unwind(self) -> None:
        while self._tasks:
            coroutine: Any = self._tasks.popitem()[0].get_coro()
            with suppress(_RunIsOver, Exception, asyncio.CancelledError, BaseExceptionGroup):
                for _ in range(_THROWS_MAX):
                    Context().run(coroutine.throw, _RunIsOver())

    # ---- for the simulator ---------------------------------------------------------------------

    @property
    def is_paused(self) -> bool:
        """Whether the process is suspended."""
        return self._paused_until_us is not None

    def on_input(self, callback: Callable[..., object], *args: object) -> None:
        """Handle an event of a socket: now, or when the process resumes."""
        self._on_event(_Handle(callback, args, None), self._late_input)

    def fail(self, error: BaseException) -> None:
        """End the run with this error, from outside the process, where no handler can catch it."""

        def raise_it() -> None:
            raise error

        if not self._is_killed:
            self._world.after(0, raise_it)

    def kill(self) -> None:
        """Run nothing after the current callback."""
        self._is_killed = True

    def pause(self, until_us: int) -> None:
        """Run nothing after the current callback, until this time."""
        self._paused_until_us = max(self._paused_until_us or 0, until_us, self._world.now_us)
        self._world.at(until_us, self._resume)

    def _resume(self) -> None:
        if self._paused_until_us == self._world.now_us:
            self._paused_until_us = None
            # Event loops differ in whether input or timers come first.
            for backlog in self._rng.some((self._late_input, self._late_timers), 2):
                self._soon.extend(backlog)
                backlog.clear()
            self._drain()

    def _on_event(self, handle: _Handle, backlog: list[_Handle]) -> None:
        if handle.call is None or self._is_killed:
            return
        if self._paused_until_us is not None:
            backlog.append(handle)
        else:
            self._soon.append(handle)
            if not (self._is_draining or self._is_drain_due):
                self._drain()

    def _drain(self) -> None:
        self._is_drain_due, self._is_draining = False, True
        try:
            self._as_running_loop(self._run_callbacks)
        finally:
            self._is_draining = False

    def _run_callbacks(self) -> None:
        soon = self._soon
        for _ in range(CALLBACKS_MAX):
            if not soon or self._is_killed or self._paused_until_us is not None:
                self._busy_rounds = 0
                return
            if (call := soon.popleft().call) is not None:
                call()
        self._busy_rounds += 1
        assert self._busy_rounds < _BUSY_ROUNDS_MAX, "a process is busy for ever"
        self._is_drain_due = True
        self._world.after(BUSY_US, self._drain)

    def _as_running_loop(self, call: Callable[[], None]) -> None:
        """Take the place of the thread's loop and task: a notebook or a browser always has one.

        asyncio documents these private functions for those who write an event loop.
        """
        outer: Any = asyncio._get_running_loop()
        task = None if outer is None else asyncio.current_task(outer)
        if task is not None:
            asyncio._leave_task(outer, task)
        asyncio._set_running_loop(self)
        try:
            call()
        finally:
            asyncio._set_running_loop(outer)
            if task is not None:
                asyncio._enter_task(outer, task)


def running_loop() -> VirtualLoop | None:
    """The loop of the simulated process whose code is running, if any."""
    loop = asyncio._get_running_loop()
    return loop if isinstance(loop, VirtualLoop) else None


def _on_violation(violation: Violation) -> None:
    """End the run even if the client or the program catches the exception."""
    if loop := running_loop():
        loop.fail(violation)


LISTENERS.append(_on_violation)
