"""Lets the jobs of this process on a test's node go by the date of ``quorate_actors``."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from quorate.client.config.hosts import read_hosts
from quorate.client.core.recipes.participant import Stage
from quorate.client.jobs import work
from quorate.client.jobs.work import Worker


class DatedJobs:
    """The jobs of all clients of one node, whichever thread or event loop they run on."""

    def __init__(self, hosts: str, date_ms: Callable[[], int]) -> None:
        self._endpoints, self._date_ms = set(read_hosts(hosts).endpoints), date_ms
        self._workers: list[Worker] = []

    @contextmanager
    def adopting(self) -> Iterator[None]:
        """Give the date to the jobs that are open, and to those that open during the block."""
        work.ON_OPEN.append(self._adopt)
        try:
            for worker in list(work.WORKERS):
                self._adopt(worker)
            yield
        finally:
            work.ON_OPEN.remove(self._adopt)

    def _adopt(self, worker: Worker) -> None:
        if self._endpoints & worker.endpoints and not worker.is_inherited:
            worker.job.test_date_ms = self._date_ms
            self._workers.append(worker)

    def dates_ms(self) -> Iterator[int | None]:
        """When each job runs next."""
        return (idle[1] for each in self._workers if (idle := each.job.idle))

    def busy(self) -> Iterator[str]:
        """The jobs that no leader has found idle at the present date; wake those that sleep."""
        date_ms = self._date_ms()
        self._workers = [each for each in self._workers if each.job.stage is not Stage.OUT]
        waiting = {each.job.wire_parent: each.job.parent for each in self._workers}
        for worker in self._workers:
            if (idle := worker.job.idle) and idle[0] == date_ms:
                waiting.pop(worker.job.wire_parent, None)
            elif idle:
                worker.look_again(idle)
        return (f"the job {path}" for path in waiting.values())
