"""Runs the seeds of a campaign on a ``concurrent.futures`` executor, in batches (``batch.py``).

Invariants:
    * each seed gives one answer, however many of its tasks are lost
    * the batches that are submitted and not finished are bounded, in number and in size
"""

import json
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import (
    FIRST_COMPLETED,
    BrokenExecutor,
    Executor,
    Future,
    ProcessPoolExecutor,
    wait,
)
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from quorate.lab.campaigns import batch
from quorate.lab.campaigns.campaign import Answers, CampaignFailed, Job, NoVerdict
from quorate.lab.campaigns.pool import TRIES
from quorate.lab.campaigns.trial import verdict_of

FIRST_BATCH_SEEDS = 4
BATCH_SEEDS_MAX = 1000
USUAL_SLOTS = 32
"""For an executor that does not say how many tasks it runs at once."""
_POLL_SECONDS = 0.5
_CANCEL_SECONDS = 3.0


class Workers:
    """An executor, and what a campaign needs to know beyond its interface.

    Args:
        executor: gets the batches.
        make: makes another executor when this one is broken, as a process pool is by a dead worker.
    """

    def __init__(self, executor: Executor, make: Callable[[], Executor] | None = None) -> None:
        self.executor = executor
        self._make = make

    def slots(self) -> int:
        """How many tasks can run at once now.

        Raises:
            CampaignFailed: none will run any more.
        """
        return getattr(self.executor, "_max_workers", None) or USUAL_SLOTS

    def submit(self, request: dict[str, Any], seeds: list[int]) -> Future[str]:
        """Submit a batch.

        Raises:
            CampaignFailed: the executor refuses it.
        """
        try:
            try:
                return batch.submit(self.executor, request, seeds)
            except BrokenExecutor:
                if self._make is None:
                    raise
                self.close()
                self.executor = self._make()
                return batch.submit(self.executor, request, seeds)
        except Exception as error:
            raise CampaignFailed(f"the executor takes no task: {error!r}") from error

    def cancel(self, futures: Collection[Future[str]]) -> None:
        """Cancel the batches that wait, and give the others a moment to see the stop file."""
        if isinstance(self.executor, ProcessPoolExecutor):
            # All its tasks see the file. If Ctrl-C has ended its workers, Python may print
            # a traceback for a cancelled future.
            wait(futures, _CANCEL_SECONDS)
        wait([future for future in futures if not future.cancel()], _CANCEL_SECONDS)

    def close(self) -> None:
        """Shut the executor down; for its owner."""
        # Python waits for a process pool at exit anyway. If the pool is just ending by then,
        # Python may write to its closed pipe, and print a traceback.
        self.executor.shutdown(wait=isinstance(self.executor, ProcessPoolExecutor))


class _Seeds:
    """The seeds that are in no batch, and how many of them the next batch gets."""

    def __init__(self, seeds: Iterable[int]) -> None:
        self._rest = iter(seeds)
        self._next: deque[int] = deque()
        self._suspects: deque[int] = deque()
        self._losses: Counter[int] = Counter()
        self._size = FIRST_BATCH_SEEDS

    def take(self, slots: int) -> list[int]:
        """Near the end batches are smaller, so that all workers finish together."""
        if self._suspects:  # a seed that kills its worker must not take others with it again
            return [self._suspects.popleft()]
        self._next += islice(self._rest, max(0, self._size * slots - len(self._next)))
        size = min(self._size, -(-len(self._next) // slots))
        return [self._next.popleft() for _ in range(size)]

    def answers(self, seeds: list[int], future: Future[str]) -> Answers:
        """Read a finished batch, and take back the seeds that it did not run."""
        try:
            found = json.loads(future.result())
        except Exception as error:  # also CancelledError
            yield from self._lost(seeds, error)
            return
        if "error" in found:
            raise CampaignFailed(f"the worker on {found['host']} runs no seed: {found['error']}")
        answers = [
            *map(verdict_of, found["verdicts"]),
            *(NoVerdict(seed, f"on {found['host']}, {cause}") for seed, cause in found["failed"]),
        ]
        self._next.extendleft(reversed(seeds[len(answers) :]))
        fitting = len(answers) * batch.BATCH_SECONDS / max(found["seconds"], 1e-3)
        self._size = max(1, min(round(fitting), BATCH_SEEDS_MAX))
        yield from answers

    def _lost(self, seeds: list[int], error: Exception) -> Answers:
        self._losses.update(seeds)
        for seed in seeds:
            if self._losses[seed] < TRIES:
                self._suspects.append(seed)
            else:
                yield NoVerdict(seed, f"the executor lost its task {TRIES} times: {error!r}")


def on_executor(job: Job, seeds: Iterable[int], workers: Workers, jobs: int | None) -> Answers:
    """Run seeds in at most ``jobs`` batches at a time; by default, two for each slot.

    Raises:
        CampaignFailed: a worker has other code than this process, or the executor has ended.
    """
    rest = _Seeds(seeds)
    pending: dict[Future[str], list[int]] = {}
    with TemporaryDirectory(prefix="quorate-", ignore_cleanup_errors=True) as directory:
        request = batch.request_of(job, directory)
        try:
            while True:
                slots = max(1, workers.slots())
                while len(pending) < (jobs or 2 * slots) and (some := rest.take(jobs or slots)):
                    pending[workers.submit(request, some)] = some
                if not pending:
                    return
                wait(pending, _POLL_SECONDS, FIRST_COMPLETED)
                for future in [each for each in pending if each.done()]:
                    yield from rest.answers(pending.pop(future), future)
        finally:
            Path(directory, batch.STOP_FILE).touch()
            workers.cancel(pending)
