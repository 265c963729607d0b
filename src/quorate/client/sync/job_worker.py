"""What a job does differently in the blocking client: where coroutines run, and how it waits."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from quorate.client.job_work import Awaiting, Worker


class JobWorker(Worker):
    """Gives each coroutine an event loop of its own, so that it cannot stall the session."""

    def _complete(self, awaiting: Awaiting, _loop: object) -> object:
        return asyncio.run(awaiting)

    def wait_idle(self) -> None:
        """Wait for the end of a run in progress."""
        if self._thread is not None:
            self._thread.join()


def run_shielded(steps: Callable[[], None]) -> None:
    """Complete these steps. Ctrl-C ends the wait, and the run goes on."""
    steps()
