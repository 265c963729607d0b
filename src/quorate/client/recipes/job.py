"""A periodic job that one of several processes runs (docs/jobs.md); see also ``core/job.py``."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final, Self, get_args
from weakref import WeakValueDictionary

from quorate.client.core.agenda import Missed
from quorate.client.core.job import JobCore
from quorate.client.core.participant import Stage
from quorate.client.driver import abandoning
from quorate.client.engine import Engine
from quorate.client.errors import ClientClosed, QuotaExceeded, shown_path
from quorate.client.job_work import Work, check_work
from quorate.client.job_worker import JobWorker, run_shielded
from quorate.client.placement import core_of
from quorate.client.recipes.blocks import is_leaving
from quorate.client.schedule import Schedule
from quorate.client.statements import Statement, entering, watched_exit
from quorate.client.values import AclEntry, State
from quorate.errors import UsageError

ANSWER_MS: Final = 2_000
"""How long opening or closing a job waits for the service before it returns without an answer."""

_WORKERS: Final[WeakValueDictionary[tuple[Engine, str], JobWorker]] = WeakValueDictionary()
"""The latest worker by client and path, to refuse a second job there, which would never run."""


class Job:
    """Makes this process a candidate to run a periodic job. Made by ``Client.job``."""

    def __init__(
        self,
        engine: Engine,
        path: str,
        work: Work,
        schedule: Schedule,
        *,
        missed: Missed,
        root: str,
        note: bytes | str | None,
        acl: Sequence[AclEntry],
    ) -> None:
        check_work(work)
        if missed not in get_args(Missed):
            raise UsageError(f'missed is "once", "all" or "skip", not {missed!r}')
        self.path = path
        self._engine, self._work, self._note = engine, work, note
        self._new_core = partial(
            JobCore, path, schedule, missed, engine.wall_ms, root=root, acl=acl
        )
        self._new_core(note=engine.own_note(note))  # validates the arguments
        self._worker: JobWorker | None = None

    async def open(self) -> Self:
        """Become a candidate to run the job. ``async with`` does this, and closes at the end.

        During an outage it returns without waiting, and the job begins when the service is back.

        Raises:
            NoAuth: the client lacks a right on the job's path.
        """
        return await self._open(Statement())

    async def _open(self, statement: Statement) -> Self:
        if self._engine.front.is_closing:
            raise ClientClosed("this client is closed")
        former = _WORKERS.get((self._engine, self.path))
        if former and not former.is_inherited and not await is_leaving(self._engine, former.job):
            raise UsageError(
                f"the job {shown_path(self.path)} is open already; give each job its own path"
            )
        job = self._new_core(note=self._engine.own_note(self._note))
        # A wait that ends at once, and raises unless the caller may use the client.
        await self._engine.until(job, lambda: False, self._engine.due(0))
        statement.on_end(self._engine.posting(abandoning(job)))
        self._worker = JobWorker(self._engine, job, self._work)
        _WORKERS[self._engine, self.path] = self._worker
        try:
            self._engine.detach(job)
            await self._engine.until(job, partial(_is_decided, job), self._answer_due_ms(job))
            error = job.error or job.refusal
            if error is not None and not isinstance(error, QuotaExceeded):
                raise error
        except BaseException:
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """Start no further run, wait for a run in progress, and record its end."""
        worker = self._worker
        if worker is not None and not worker.is_inherited:
            self._engine.abandon(worker.job)
            if not worker.is_caller:
                await run_shielded(partial(self._stop, worker))

    async def _stop(self, worker: JobWorker) -> None:
        job = worker.job
        await self._engine.until(job, lambda: job.wants_out, None)
        await worker.wait_idle()
        await self._engine.until(job, lambda: job.stage is Stage.OUT, self._answer_due_ms(job))

    def _answer_due_ms(self, job: JobCore) -> int | None:
        """The deadline for opening or closing: ``ANSWER_MS`` from now, or now during an outage."""
        front, now_ms = self._engine.front, self._engine.now_ms()
        states = [each.state_at(now_ms) for each in (front, core_of(front, job.wire_parent))]
        return self._engine.due(ANSWER_MS if State.CONNECTED in states else 0)

    async def __aenter__(self) -> Self:
        return await self._open(entering(self))

    @watched_exit
    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _is_decided(job: JobCore) -> bool:
    return job.is_admitted or (job.error or job.refusal) is not None
