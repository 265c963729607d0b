"""What a job does differently in the asyncio client: where coroutines run, and how it waits."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from quorate.client.core.job import Claim, JobCore
from quorate.client.engine import Engine
from quorate.client.job_work import Awaiting, Work, Worker


class JobWorker(Worker):
    """Runs a job for the asyncio client. Async work runs on the client's event loop."""

    def __init__(self, engine: Engine, job: JobCore, work: Work) -> None:
        super().__init__(engine, job, work)
        self._idle = asyncio.Event()
        self._idle.set()

    def _complete(self, awaiting: Awaiting, loop: asyncio.AbstractEventLoop) -> object:
        return asyncio.run_coroutine_threadsafe(awaiting, loop).result()

    def _begin(self, claim: Claim) -> None:
        self._idle.clear()
        super()._begin(claim)

    def _finish(self, error: str) -> None:
        super()._finish(error)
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
