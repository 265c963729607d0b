"""Runs procedures (``procedure.py``): performs their steps, and resumes them with the results.

A procedure is never interrupted, so one whose caller has left still finishes what it has begun.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.client.core.groups.procedure import Await, Pause, Procedure, Role, Send, SessionIn
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.requests import DISCARD, Request
from quorate.client.core.session import SessionCore
from quorate.client.errors import ClientClosed, TimedOutUnreachable, Unreachable
from quorate.client.values import State
from quorate.errors import InvariantBroken, QuorateError


class _Run:
    """One running procedure: its generator, its caller's request, and its step's result."""

    def __init__(self, procedure: Procedure[Any], request: Request[Any] | None) -> None:
        self.procedure, self.request = procedure, request
        self.result: Any = None
        self.unanswered = 0


class ProcedureRunner:
    """The scheduler for one client's procedures: generators that send requests to groups.

    Attributes:
        ready: the procedures whose current step has completed.
        timers: the deadline of each pending step or request, and the function to call then.
        is_closing: pauses end at once.
    """

    def __init__(self, sessions: Sessions) -> None:
        self.ready: list[_Run] = []
        self.is_closing = False
        self._sessions = sessions
        self._runs: dict[_Run | Request[Any], None] = {}  # by its caller's request, if it has one
        self.timers: dict[_Run | Request[Any], tuple[int, Callable[[], None]]] = {}
        self._connecting: dict[_Run, SessionCore] = {}
        self._paused: dict[_Run, Await | None] = {}

    def __len__(self) -> int:
        return len(self._runs)

    def serves(self, request: Request[Any]) -> bool:
        """Whether a running procedure is responsible for completing this request."""
        return request in self._runs

    def start(self, procedure: Procedure[Any], request: Request[Any] | None = None) -> None:
        """Run a procedure up to its first wait; its final result will complete ``request``."""
        run = _Run(procedure, request)
        self._runs[request or run] = None
        self._step(run)

    def advance(self) -> None:
        """Resume ready procedures until all of them are waiting or have ended."""
        while self.ready:
            ready, self.ready = self.ready, []
            for run in ready:
                self._step(run)

    def _step(self, run: _Run) -> None:
        try:
            step = run.procedure.send(run.result)
        except StopIteration as stop:
            self._finish(run, stop.value, None)
        except InvariantBroken:  # a bug must surface even if no caller awaits the result
            raise
        except QuorateError as error:
            self._finish(run, None, error.with_traceback(None))
        else:
            if isinstance(step, Pause):
                self._pause(run, step.duration_ms)
            elif isinstance(step, SessionIn):
                self._connect(run, step)
            elif isinstance(step, Await):
                self._await(run, step)
            else:
                self._send(run, step)

    def _finish(self, run: _Run, value: object, error: QuorateError | None) -> None:
        request = run.request
        del self._runs[request or run]
        if request is not None and not request.is_settled:
            self._sessions.main(self._sessions.entry_group).traffic.finish(request, value, error)

    def _resume(self, run: _Run, result: object) -> None:
        self.timers.pop(run, None)
        self._paused.pop(run, None)
        self._connecting.pop(run, None)
        run.result = result
        self.ready.append(run)

    # ---- the steps -----------------------------------------------------------------------------

    def _send(self, run: _Run, sends: list[Send]) -> None:
        sessions = self._sessions
        run.result, run.unanswered = [None] * len(sends), len(sends)
        if not sends:
            self.ready.append(run)
        for position, (group, role, request) in enumerate(sends):
            request.for_task(partial(self._on_answer, run, position, request))
            core = sessions.session_for(group, role)
            core.submit(request, sessions.now_ms)
            if request.due_ms is None or request.is_settled:
                continue
            if request.due_ms <= sessions.now_ms:
                core.time_out(request)
            else:
                self.timers[request] = (request.due_ms, partial(core.time_out, request))

    def _on_answer(self, run: _Run, position: int, request: Request[Any], answer: object) -> None:
        request.future = DISCARD  # no cycle is left for the collector
        self.timers.pop(request, None)
        run.result[position] = answer
        run.unanswered -= 1
        if not run.unanswered:
            self.ready.append(run)

    def _pause(self, run: _Run, duration_ms: int) -> None:
        if self.is_closing:
            self._resume(run, None)
        else:
            self._paused[run] = None
            due_ms = self._sessions.now_ms + duration_ms
            self.timers[run] = (due_ms, partial(self._resume, run, None))

    def _await(self, run: _Run, step: Await) -> None:
        if step.signal.is_set or self.is_closing:
            self._resume(run, None)
            return
        self._paused[run] = step
        if step.due_ms is not None:
            self.timers[run] = (step.due_ms, partial(self._resume, run, None))
        step.signal.waiters.append(partial(self._wake, run, step))

    def _wake(self, run: _Run, step: Await) -> None:
        if self._paused.get(run) is step:
            self._resume(run, None)

    def _connect(self, run: _Run, step: SessionIn) -> None:
        core = self._connecting[run] = self._sessions.session_for(step.group, Role.COMMIT)
        due_ms = self._sessions.now_ms + core.settings.request_timeout_ms
        kind: type[Unreachable] = Unreachable
        if step.due_ms is not None and step.due_ms <= due_ms:
            due_ms, kind = step.due_ms, TimedOutUnreachable

        def time_out() -> None:
            self._resume(run, kind(f"no node granted a session in time; {core.last_failure}"))

        self.timers[run] = (due_ms, time_out)
        self._resume_if_connected(run, core)

    def _resume_if_connected(self, run: _Run, core: SessionCore) -> None:
        if core.is_closing:
            self._resume(run, core.failure or ClientClosed("the client was closed"))
        elif core.state is State.CONNECTED:
            self._resume(run, core.session.id)

    def on_state(self) -> None:
        """Resume the procedures whose session has been connected or closed."""
        for run, core in list(self._connecting.items()):
            self._resume_if_connected(run, core)

    # ---- time ----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Fire the timers that are due: end pauses, and time out requests and connects."""
        for due_ms, end in list(self.timers.values()):
            if due_ms <= self._sessions.now_ms:
                end()

    def close(self) -> None:
        """Wake all sleeping procedures and skip future pauses, because the client is closing."""
        self.is_closing = True
        for run in list(self._paused):
            self._resume(run, None)
