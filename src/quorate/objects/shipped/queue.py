"""A replicated work queue with leases and retries.

Taking a job hides it until its lease ends. After its last attempt it stays as a dead job.
Invariant: a job is removed only with the receipt of its latest attempt.
"""

from dataclasses import dataclass, field

from quorate.objects import NotYet, Shared, command, monotonic_ms, query
from quorate.objects.shipped import refusals
from quorate.objects.shipped.refusals import Full, LeaseLost, check_range


@dataclass
class Job:
    """A piece of work. ``attempt`` counts how often it was taken."""

    id: int
    data: bytes
    attempts_max: int
    due_ms: int
    attempt: int = 0
    epoch: int = field(default=0, kw_only=True, metadata={"quorate.sparse": True})  # of a restore

    @property
    def receipt(self) -> tuple[int, int]:
        """Identifies this attempt to ``ack`` and ``retry``."""
        return self.id, self.epoch + self.attempt


@dataclass
class Queue:
    """Jobs, oldest first."""

    jobs: dict[int, Job] = field(default_factory=dict)
    last_id: int = 0
    data_bytes: int = 0

    @command
    def put(self, data: bytes, delay_ms: int = 0, attempts: int = 5) -> int:
        """Add a job; return its id."""
        check_range("the data's length", len(data), 0, refusals.VALUE_BYTES_MAX)
        check_range("delay_ms", delay_ms, 0)
        check_range("attempts", attempts, 1, 1_000_000)
        if self.data_bytes + len(data) + 80 * len(self.jobs) > refusals.CONTENT_BYTES_MAX:
            raise Full(f"no space beside {len(self.jobs):,} jobs; acknowledge some")
        self.last_id, self.data_bytes = self.last_id + 1, self.data_bytes + len(data)
        self.jobs[self.last_id] = Job(self.last_id, data, attempts, monotonic_ms() + delay_ms)
        return self.last_id

    @command
    def take(self, lease_ms: int = 30_000) -> Job:
        """Wait for the oldest job that is due, and hide it for ``lease_ms``."""
        check_range("lease_ms", lease_ms, 1)
        now_ms, jobs = monotonic_ms(), self.jobs.values()
        job = next((j for j in jobs if j.attempt < j.attempts_max and j.due_ms <= now_ms), None)
        if job is None:
            waits_ms = [j.due_ms - now_ms for j in jobs if j.attempt < j.attempts_max]
            raise NotYet(retry_ms=min(waits_ms, default=refusals.YEAR_MS))
        job.attempt += 1
        job.due_ms = now_ms + lease_ms
        return job

    @command
    def ack(self, receipt: tuple[int, int]) -> None:
        """Remove a job that is done, or a dead one."""
        job = self._job(receipt)
        self.data_bytes -= len(job.data)
        del self.jobs[job.id]

    @command
    def retry(self, receipt: tuple[int, int], after_ms: int = 0) -> None:
        """End the lease ``after_ms`` from now: give a job back, or keep it longer."""
        check_range("after_ms", after_ms, 0)
        job, now_ms = self._job(receipt), monotonic_ms()
        if job.attempt == job.attempts_max and job.due_ms <= now_ms:
            raise LeaseLost(f"job {job.id} has no attempts left; put its data again, and ack it")
        job.due_ms = now_ms + after_ms

    @query
    def dead(self) -> Job | None:
        """The oldest job whose last attempt has ended."""
        now_ms, jobs = monotonic_ms(), self.jobs.values()
        return next((j for j in jobs if j.attempt == j.attempts_max and j.due_ms <= now_ms), None)

    @query
    def size(self) -> int:
        """The number of jobs, including hidden and dead ones."""
        return len(self.jobs)

    def _job(self, receipt: tuple[int, int]) -> Job:
        job = self.jobs.get(receipt[0])
        if job is None or receipt[1] not in (job.receipt[1], job.attempt):  # 0.3.0 sends the latter
            raise LeaseLost(f"job {receipt[0]} was acknowledged or taken again")
        return job


class SharedQueue(Queue, Shared):
    """A ``Queue`` for the asyncio client."""
