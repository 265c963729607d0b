"""Tracks the background work that a command starts, so that the next command can wait for it.

All commands of an activation have one fence and one object. So a database could not refuse a late
write of such work, and a later command would save what a thread changes. Work that can do neither
does not count: it may run for ever, as the reader of a connection does.

``work_starts.py`` reports the work, and ``work_reach.py`` says what it can do.
"""

import asyncio
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from contextvars import Context
from typing import Any, Final

from quorate.actors.work_reach import Reach
from quorate.client.actors.handles import WORK, Target
from quorate.client.hooks.executor_calls import ExecutorCalls
from quorate.protocol.actor_layout import Actor

_POLL_SECONDS: Final = 1
"""A timer does not report its cancellation."""
_SWEEP_SIZE_MIN: Final = 64


class Work:
    """One task, timer, thread or call in a pool. Its methods may run in any thread.

    Attributes:
        handle: a weak reference to what its starter gets; a task's context refers back to this.
        given: its function and its arguments, until it is judged.
    """

    is_thread = is_timer = is_over = False

    def __init__(self, owner: FencedWork, starter: Work | None) -> None:
        self.owner, self.starter = owner, starter
        self.handle: Callable[[], object] = lambda: None
        self.given: list[object] = []
        # A timer that always sets another would have an endless lineage.
        while starter and (older := starter.starter) and older.is_over and older.handle() is None:
            starter.starter = older.starter

    def run(self, function: Callable[..., object], /, *args: Any, **options: Any) -> Any:
        """Call a function; this work is the starter of whatever that starts."""
        token = WORK.set(self)
        try:
            return function(*args, **options)
        finally:
            WORK.reset(token)

    def finish(self, function: Callable[..., object], /, *args: Any) -> None:
        """Call the function of a thread or timer, and note its end."""
        try:
            self.run(function, *args)
        finally:
            self.end()

    def end(self, _: object = None) -> None:
        """Let no command wait for it any longer."""
        self.is_over, self.given = True, []
        self.owner.remove(self)

    def note_command(self, target: Target | None = None) -> None:
        """Stop waiting for it if it calls its own actor, which would wait for it in turn.

        Without ``target``, stop waiting whichever actor it calls.
        """
        actor = self.owner.actor
        if target is None or (target.kind, target.key) == (actor.kind, actor.key):
            for each in self.lineage():
                each.end()

    def lineage(self) -> Iterator[Work]:
        """It, its starter, and so on."""
        work: Work | None = self
        while work is not None:
            yield work
            work = work.starter


class FencedWork:
    """The work of one run of a command. Only ``add`` and ``remove`` may run outside the loop."""

    _reach: Reach | None = None  # from the command's end
    _calls: ExecutorCalls | None = None
    _then: Callable[[], None] | None = None
    _poll: asyncio.TimerHandle | None = None

    def __init__(self, loop: asyncio.AbstractEventLoop, actor: Actor) -> None:
        self.loop, self.actor, self.is_open = loop, actor, True
        self._new: dict[Work, Any] = {}  # not judged yet; with its handle
        self._counted: dict[Work, Any] = {}
        self._sweep_size = _SWEEP_SIZE_MIN

    def watch_calls(self) -> None:
        """Before a task is created: also wait for the calls in threads that it abandons."""
        self._calls = self._calls or ExecutorCalls()

    def wait_one_iteration(self) -> None:
        """Let the callbacks that are ready start their work before the next command."""
        work = Work(self, None)
        self._counted[work] = self.loop.call_soon(work.end, context=Context())

    def add(self, work: Work, handle: object) -> None:
        """Note work that has started, or that is about to."""
        with suppress(TypeError):  # as for a class with slots
            work.handle = weakref.ref(handle)
        self._new[work] = handle
        if work.is_over or not self.is_open:
            self.remove(work)
        if len(self._new) > self._sweep_size:
            _sweep(self._new)
            self._sweep_size = _SWEEP_SIZE_MIN + 2 * len(self._new)

    def remove(self, work: Work) -> None:
        """Note the end of some work."""
        self._new.pop(work, None)
        if self._counted.pop(work, None) is not None and not self._counted:
            with suppress(RuntimeError):  # the loop is closed
                self.loop.call_soon_threadsafe(self._review, context=Context())

    def close(self, reach: Reach) -> bool:
        """Note the command's end; return whether work that counts outlasts it."""
        self._reach = reach
        if not (has_work := self._has_work()):
            self._end()
        return has_work

    def wait(self, then: Callable[[], None]) -> None:
        """Call ``then`` when that work has ended."""
        self._then = then
        self._review()

    def _has_work(self) -> bool:
        """Judge new work once no other counts. A thread may start more meanwhile."""
        _sweep(self._counted)
        while not self._counted:  # first, as a thread adds its successor before it ends
            if not self._new:
                return False
            for work, handle in self._new.copy().items():
                if self._counts(work):
                    self._counted[work] = handle
                self._new.pop(work, None)
                work.given = []
            _sweep(self._counted)
        return True

    def _counts(self, work: Work) -> bool:
        """What a ``_`` attribute holds is the activation's, with all that it starts."""
        reach = self._reach
        assert reach is not None
        is_kept = any(reach.keeps(each.handle()) for each in work.lineage())
        try:
            return not is_kept and reach.matters(work.given, is_thread=work.is_thread)
        except Exception:  # from an odd object of the user's; waiting is safe
            return True

    def _review(self) -> None:
        if self._then is None:
            return
        if self._has_work():
            if self._poll is None and any(each.is_timer for each in self._counted.copy()):
                self._poll = self.loop.call_later(_POLL_SECONDS, self._on_poll)
        elif self._calls is not None and (ended := self._calls.end()) is not None:
            ended.add_done_callback(lambda _: self._end())
        else:
            self._end()

    def _on_poll(self) -> None:
        self._poll = None
        self._review()

    def _end(self) -> None:
        then, self._then, self._reach, self.is_open = self._then, None, None, False
        if self._calls is not None:
            self._calls.is_open = False
        if then is not None:
            then()


def _sweep(handles: dict[Work, Any]) -> None:
    for work, handle in handles.copy().items():
        if work.is_over or (work.is_timer and handle.cancelled()):
            handles.pop(work, None)
