"""What a job does differently in the asyncio client: where coroutines run, and how it waits."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextvars import Context
from typing import Any

from quorate.client.core.jobs.job import JobCore
from quorate.client.engine import Engine
from quorate.client.jobs.work import Awaiting, Work, Worker, await_work, trouble_of
from quorate.client.run import Run


class JobWorker(Worker):
    """Runs a job for the asyncio client. Async work runs on the client's event loop."""

    _task: asyncio.Task[BaseException | None]  # the event loop refers to it only weakly

    def __init__(self, engine: Engine, job: JobCore, work: Work) -> None:
        super().__init__(engine, job, work)
        self._idle = asyncio.Event()
        self._idle.set()

    def _complete(self, awaiting: Awaiting, loop: asyncio.AbstractEventLoop) -> object:
        async def complete() -> BaseException | None:
            self._interrupt_if_cancelled(asyncio.current_task(), error := await awaiting)
            return error

        return asyncio.run_coroutine_threadsafe(complete(), loop).result()

    def _interrupt_if_cancelled(self, task: asyncio.Task[Any] | None, error: object) -> None:
        """An event loop that shuts down cancels all tasks. That is no failure of the work."""
        assert task is not None and self._run is not None
        is_overrun = self._claim is not None and self._claim.overrun
        if task.cancelling() and isinstance(error, asyncio.CancelledError) and not is_overrun:
            self._run.hold.contender.lose("the task of its run was cancelled")

    def _start(self, run: Run, context: Context) -> None:
        self._idle.clear()
        work: Any = self._work
        if not inspect.iscoroutinefunction(work):
            super()._start(run, context)
            return

        async def call() -> None:
            await work(run)

        async def perform() -> BaseException | None:
            with self._start_span(run) as span:
                error = await await_work(call(), run.hold)
                span.fail(trouble_of(run, error))
            return error

        def end(task: asyncio.Task[BaseException | None]) -> None:
            cancellation = asyncio.CancelledError() if task.cancelled() else None
            error = cancellation or task.exception() or task.result()
            if not self.is_inherited:
                self._interrupt_if_cancelled(task, error)
                self._end(run, error, loop)

        def start() -> None:
            self._task = loop.create_task(perform())
            self._task.add_done_callback(end)

        self._forgo_call()
        loop = self.engine.loop
        loop.call_soon(start, context=context)  # an eager task must not run in the driver's turn

    def _finish(self, error: str, where: str) -> None:
        super()._finish(error, where)
        self._idle.set()

    async def wait_idle(self) -> None:
        """Wait for the end of a run in progress."""
        await self._idle.wait()


async def run_shielded(steps: Callable[[], Awaitable[None]]) -> None:
    """Await ``steps()`` to its end even if the caller is cancelled; then raise the cancellation."""
    task, cancellation = asyncio.ensure_future(steps()), None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancellation = error
    task.result()
    if cancellation is not None:
        raise cancellation
