"""Calls a job's function for each occurrence that this process has claimed, in both clients.

A daemon thread calls the work of each run. If that returns an awaitable, the thread waits while an
event loop runs it. So a lambda, a partial or a decorator may hide a coroutine function. The asyncio
client needs no thread for work that is visibly an ``async def`` (``job_worker.py``).
"""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
import traceback
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from datetime import timedelta, timezone
from functools import partial
from typing import Any, Final, TypeAlias

from quorate.client.core.job import Claim, JobCore
from quorate.client.core.participant import Stage
from quorate.client.driver import Loop
from quorate.client.executor_calls import ExecutorCalls
from quorate.client.log import work_logger
from quorate.client.pairing import JOB_CONTENDER
from quorate.client.run import Run, RunHold, post
from quorate.errors import UsageError

Work: TypeAlias = Callable[[Run], object]
Awaiting: TypeAlias = Coroutine[Any, Any, BaseException | None]

_QUIET_SECONDS: Final = 1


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
        inspect.signature(work, follow_wrapped=False).bind(None)
    except TypeError as error:
        raise UsageError(f"work is called with one argument, the run: {work!r}: {error}") from None
    except ValueError:  # a built-in without a signature
        return


class Worker(ABC):
    """Starts a thread for each run that an open job claims, and tells the job when the run ends."""

    def __init__(self, engine: Any, job: JobCore, work: Work) -> None:
        self.engine, self.job = engine, job
        self._work = work
        self._context = copy_context()
        self._pid = os.getpid()
        self._claim: Claim | None = None
        self._run: Run | None = None
        self._thread: threading.Thread | None = None
        job.observers.append(self._observe)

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
        if self._claim and self._run and self._claim.term.stage is not Stage.HOLDING:
            self._run.hold.end()

    def _begin(self, claim: Claim) -> None:
        due = self.job.schedule.local(claim.occurrence.due_ms)
        if due.fold:  # within one zone, Python takes the repeated hour for the first
            due = due.astimezone(timezone(due.utcoffset() or timedelta(), due.tzname() or ""))
        self._claim, self._run = claim, Run(due, RunHold(self.engine, claim.term))
        context = self._context.copy()
        context.run(JOB_CONTENDER.set, claim.term)
        self._start(self._run, context)

    def _start(self, run: Run, context: Context) -> None:
        arguments = (self._perform, run, self.engine.loop)
        thread = threading.Thread(None, context.run, "quorate-job", arguments, daemon=True)
        try:
            thread.start()
            self._thread = thread
        except RuntimeError as error:  # too many threads
            self._end(run, error, self.engine.loop)

    def _finish(self, error: str) -> None:
        self.job.finish(error, self.engine.now_ms())
        self.engine.wake(self.job)

    # ---- in the run's thread -------------------------------------------------------------------

    def _perform(self, run: Run, loop: Loop) -> None:
        failure = None
        try:
            result = self._work(run)
            if inspect.isawaitable(result):
                failure = self._complete(await_work(result, run.hold), loop)
            elif inspect.isgenerator(result) or inspect.isasyncgen(result):
                failure = UsageError("work has returned a generator, whose body never runs")
        except BaseException as error:  # even SystemExit ends only this run
            failure = error
        if not self.is_inherited:
            self._end(run, failure, loop)

    def _end(self, run: Run, error: BaseException | None, loop: Loop) -> None:
        text = ""
        try:
            run.hold.end()
            is_cancelled = run.hold.contender.lost and isinstance(error, asyncio.CancelledError)
            if error is not None and not is_cancelled:
                where = (self.job.parent, run.due.isoformat())
                text = "".join(traceback.format_exception_only(error))
                work_logger.error("job %s: the run due at %s failed", *where, exc_info=error)
        finally:
            post(loop, partial(self._finish, text))


async def await_work(result: Awaitable[object], hold: RunHold) -> BaseException | None:
    """Await the work, and the threads that it leaves running; return what it has raised."""
    task, calls, failure = asyncio.current_task(), ExecutorCalls(), None
    assert task is not None
    hold.on_lost(lambda: calls.is_open and task.cancel("the hold was lost"))
    try:
        await result
    except (KeyboardInterrupt, GeneratorExit):  # the program is ending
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
