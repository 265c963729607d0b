"""What a job does differently in the blocking client: where coroutines run, and how it waits."""

from collections.abc import Callable

from quorate.client.hooks.job_threads import run_on_new_loop
from quorate.client.jobs.work import Awaiting, Worker


class JobWorker(Worker):
    """Runs a job for the blocking client. Async work gets a new event loop for each run."""

    def _complete(self, awaiting: Awaiting, _loop: object) -> object:
        return run_on_new_loop(awaiting)

    def wait_idle(self) -> None:
        """Wait for the end of a run in progress."""
        if self._thread is not None:
            self._thread.join()


def run_shielded(steps: Callable[[], None]) -> None:
    """Call ``steps``. A thread needs no shield from cancellation; Ctrl-C does interrupt it."""
    steps()
