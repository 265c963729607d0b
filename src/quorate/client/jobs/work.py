"""Calls a job's function for each occurrence that this process has claimed, in both clients.

A daemon thread calls the work of each run. If that returns an awaitable, the thread waits while an
event loop runs it. So a lambda, a partial or a decorator may hide a coroutine function. The asyncio
client needs no thread for work that is visibly an ``async def`` (``worker.py``).
"""

import asyncio
import inspect
import os
import threading
import traceback
from abc import ABC, abstractmethod
from annotationlib import Format
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context
from datetime import timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeAlias
from weakref import WeakSet

from quorate.client import tracing
from quorate.client.core.jobs.job import JobCore
from quorate.client.core.jobs.term import Claim
from quorate.client.core.recipes.participant import Stage
from quorate.client.driver import Loop
from quorate.client.errors import HoldLost
from quorate.client.guards import unguarded_context
from quorate.client.hooks.executor_calls import ExecutorCalls
from quorate.client.hooks.job_threads import Cancellable
from quorate.client.hooks.pairing import JOB_CONTENDER
from quorate.client.log import work_logger
from quorate.client.run import Run, RunHold, post
from quorate.errors import UsageError
from quorate.tracebacks import described

Work: TypeAlias = Callable[[Run], object]
Awaiting: TypeAlias = Coroutine[Any, Any, BaseException | None]

WORKERS: Final[WeakSet[Worker]] = WeakSet()
ON_OPEN: Final[list[Callable[[Worker], None]]] = []
"""Through these two, ``testing/jobs.py`` finds the jobs of a test."""

_QUIET_SECONDS: Final = 1
_OWN_CODE: Final = (str(Path(__file__).parents[1]), str(Path(asyncio.__file__).parent))


def check_work(work: object) -> None:
    """Raise ``UsageError`` unless a job's function takes one argument and is not a generator."""
    if not callable(work):
        raise UsageError(f"work is a function that is called with each run, not {work!r}")
    inner: Any = work
    while isinstance(inner, partial):
        inner = inner.func
    for each in (inner, type(inner).__call__):
        if inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each):
            raise UsageError(f"work must not `yield`, or its body never runs: {work!r}")
    try:
        inspect.signature(work, follow_wrapped=False, annotation_format=Format.STRING).bind(None)
    except TypeError as error:
        raise UsageError(f"work is called with one argument, the run: {work!r}: {error}") from None
    except ValueError:  # a built-in without a signature
        return


class Worker(ABC):
    """Starts a thread for each run that an open job claims, and tells the job when the run ends."""

    def __init__(self, engine: Any, job: JobCore, work: Work) -> None:
        self.engine, self.job = engine, job
        self._work = work
        self._context = unguarded_context()
        self._pid = os.getpid()
        self._claim: Claim | None = None
        self._run: Run | None = None
        self._thread: threading.Thread | None = None
        self._call: Cancellable | None = None  # of a run with a time limit, until that is up
        self.endpoints = set(engine.core.settings.endpoints)
        job.observers.append(self._observe)
        WORKERS.add(self)
        for call in ON_OPEN:
            call(self)

    def look_again(self, idle: object) -> None:
        """From any thread: have the leader read date and record, if it still has this ``idle``."""

        def wake() -> None:
            if self.job.idle is idle:
                self.job.idle = None
                self.engine.wake(self.job)

        post(self.engine.loop, wake)

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child, and the job its parent's."""
        return self._pid != os.getpid()

    @property
    def is_caller(self) -> bool:
        """Whether the calling code is inside this job's run, and so cannot wait for its end."""
        return self._run is not None and JOB_CONTENDER.get() is self._run.hold.contender

    @abstractmethod
    def _complete(self, awaiting: Awaiting, loop: Any, /) -> Any:
        """Run a coroutine on an event loop; block the run's thread until there is a result."""

    def _observe(self) -> None:
        job = self.job
        if self.is_inherited:
            return
        while job.remarks:
            work_logger.warning("job %s: %s", job.parent, job.remarks.popleft())
        if job.stage is Stage.OUT and job.core.failure is not None:
            work_logger.error("job %s has ended with its client: %s", job.parent, job.core.failure)
        if job.running is not None and job.running is not self._claim:
            self._begin(job.running)
        if self._claim is None or self._run is None:
            return
        if self._claim.overrun and self._call is not None:
            call, self._call = self._call, None
            self._run.hold.end(self._claim.overrun)
            call.cancel()
        if self._claim.term.stage is not Stage.HOLDING:
            self._run.hold.end()

    def _begin(self, claim: Claim) -> None:
        due = self.job.schedule.local(claim.occurrence.due_ms)
        if due.fold:  # within one zone, Python takes the repeated hour for the first
            due = due.astimezone(timezone(due.utcoffset() or timedelta(), due.tzname() or ""))
        run = Run(due, RunHold(self.engine, claim.term), claim.occurrence.attempt)
        self._claim, self._run, claim.is_begun = claim, run, True
        self._call = Cancellable() if claim.limit_ms else None
        context = self._context.copy()
        context.run(JOB_CONTENDER.set, claim.term)
        context.run(run.hold.block.enter)
        self._start(run, context)

    def _start_span(self, run: Run) -> tracing.Span:
        """A run begins a trace, whichever span was current when the job was opened."""
        assert self._claim is not None
        attributes: dict[str, str | int] = {
            "quorate.path": self.job.parent,
            "quorate.job.due": run.due.isoformat(),
            "quorate.job.attempt": run.attempt,
            "quorate.job.cause": self._claim.occurrence.cause,
        }
        return tracing.start(self.engine, "job run", attributes, parent=tracing.ROOT)

    def _start(self, run: Run, context: Context) -> None:
        arguments = (self._perform, run, self._call, self.engine.loop)
        thread = threading.Thread(None, context.run, "quorate-job", arguments, daemon=True)
        try:
            thread.start()
            self._thread = thread
        except RuntimeError as error:  # too many threads
            self._forgo_call()
            self._end(run, error, self.engine.loop)

    def _forgo_call(self) -> None:
        if self._call is not None:
            self._call.forgo()

    def _finish(self, error: str, where: str) -> None:
        self.job.finish(error, self.engine.now_ms(), where)
        self.engine.wake(self.job)

    # ---- in the run's thread -------------------------------------------------------------------

    def _perform(self, run: Run, call: Cancellable | None, loop: Loop) -> None:
        failure, work = None, partial(self._work, run)
        with self._start_span(run) as span:
            try:
                result = work() if call is None else call.call(work)
                if inspect.isawaitable(result):
                    failure = self._complete(await_work(result, run.hold), loop)
                elif inspect.isgenerator(result) or inspect.isasyncgen(result):
                    failure = UsageError("work has returned a generator, whose body never runs")
            except BaseException as error:  # even SystemExit ends only this run
                failure = error
            span.fail(trouble_of(run, failure))
        if not self.is_inherited:
            self._end(run, failure, loop)

    def _end(self, run: Run, error: BaseException | None, loop: Loop) -> None:
        text = where = ""
        try:
            run.hold.end()
            run.hold.end_block()
            assert self._claim is not None
            is_cancelled = isinstance(error, asyncio.CancelledError)
            is_overrun = is_cancelled and self._claim.overrun
            if error is not None and not (is_cancelled and run.hold.contender.lost):
                text = "" if is_overrun else _text_of(error)
                where, how = (
                    _place_of(_first_of(error)),
                    "exceeded its timeout_ms" if is_overrun else "failed",
                )
                facts = (self.job.parent, run.due.isoformat(), how)
                work_logger.error("job %s: the run due at %s %s", *facts, exc_info=error)
        finally:
            post(loop, partial(self._finish, text, where))


def trouble_of(run: Run, error: BaseException | None) -> Exception | None:
    """What the span of a run shows, which would take a cancellation or an exit for a success."""
    if isinstance(error, Exception):
        return error
    if run.hold.lost:
        return HoldLost(run.hold.lost)
    return None if error is None else RuntimeError(repr(error))


def _first_of(error: BaseException) -> BaseException:
    """The first exception in a group, such as a ``TaskGroup`` raises; else the error itself."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _text_of(error: BaseException) -> str:
    first = _first_of(error)
    named = [each for each in (first, first.__cause__) if each is not None]
    return ", caused by ".join(described(it, traceback.format_exception_only) for it in named)


def _place_of(error: BaseException) -> str:
    """The first two and the last two calls of the traceback, without those that ran the work."""
    calls = [
        f"{Path(frame.f_code.co_filename).name}:{line} in {frame.f_code.co_name}"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_code.co_filename.startswith(_OWN_CODE)
    ]
    return " > ".join([*calls[:2], "...", *calls[-2:]] if calls[5:] else calls)


async def await_work(result: Awaitable[object], hold: RunHold) -> BaseException | None:
    """Await the work, and the threads that it leaves running; return what it has raised."""
    task, calls, failure = asyncio.current_task(), ExecutorCalls(), None
    assert task is not None
    hold.on_lost(lambda: calls.is_open and task.cancel("the hold was lost"))
    try:
        await result
    except KeyboardInterrupt, GeneratorExit:  # the program is ending
        raise
    except BaseException as error:
        failure = error
    if failure is not None and (running := calls.end(has_failed=True)):
        hold.end()  # tells the threads to stop; one of a background task may never do so
        await _outlast(running, hold, hold.contender.core.session.timeout_ms / 1000)
    if (running := calls.end()) and not await _outlast(running, hold, _QUIET_SECONDS):
        text = "job %s: the next run waits for a thread that this one has left running"
        work_logger.warning(text, hold.contender.parent)
        await _outlast(running, hold, None)
    return failure


async def _outlast(running: asyncio.Future[None], hold: RunHold, seconds: float | None) -> bool:
    """Whether the threads end in time. A cancellation tells them to stop, and the wait goes on."""
    while True:
        try:
            return bool((await asyncio.wait([running], timeout=seconds))[0])
        except asyncio.CancelledError:
            hold.end()
