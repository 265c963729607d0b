"""A periodic job that one of several processes runs; see also ``client/core/jobs/job.py``.

See docs/guides/jobs.md.
"""

import os
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Self, get_args
from weakref import WeakValueDictionary

from quorate.client.config.address import Duration, encode_path, milliseconds
from quorate.client.core.jobs.agenda import Missed
from quorate.client.core.jobs.job import JobCore
from quorate.client.core.jobs.share import JobShare
from quorate.client.core.recipes.participant import Stage
from quorate.client.driver import abandoning
from quorate.client.engine import Engine
from quorate.client.errors import ClientClosed, QuotaExceeded, shown_path
from quorate.client.hooks.statements import Statement, entering, watched_exit
from quorate.client.jobs.schedule import Schedule
from quorate.client.jobs.work import Work, check_work
from quorate.client.jobs.worker import JobWorker, run_shielded
from quorate.client.placement import core_of
from quorate.client.recipes.blocks import is_leaving
from quorate.client.recipes.job_orders import JobOrders
from quorate.client.run import RunInfo
from quorate.client.values import AclEntry, State
from quorate.errors import UsageError

if TYPE_CHECKING:
    from quorate.client.client import Client

RETRIES_MAX: Final = 1_000_000
ANSWER_MS: Final = 2_000
"""How long opening or closing a job waits for the service before it returns without an answer."""

_WORKERS: Final[WeakValueDictionary[tuple[Engine, str], JobWorker]] = WeakValueDictionary()
"""The latest worker by client and path, to refuse a second job there, which would never run."""

_SHARES: Final[WeakValueDictionary[tuple[Engine, int], JobShare]] = WeakValueDictionary()
"""By client and process."""


class Job:
    """A periodic job, made by ``Client.job``. Operate it, or open it to take part in it."""

    def __init__(
        self,
        engine: Engine,
        path: str,
        work: Work | None,
        schedule: Schedule | None,
        *,
        client: "Client",
        missed: Missed,
        retries: int = 0,
        timeout_ms: Duration | None = None,
        takes_turns: bool = False,
        root: str,
        note: bytes | str | None,
        acl: Sequence[AclEntry],
    ) -> None:
        if missed not in get_args(Missed):
            raise UsageError(f'missed is "once", "all" or "skip", not {missed!r}')
        if type(retries) is not int or not 0 <= retries <= RETRIES_MAX:
            raise UsageError(f"retries is a whole number up to {RETRIES_MAX:,}, not {retries!r}")
        encode_path(path, root)
        self.path = path
        self._engine, self._work, self._note = engine, work, note
        self._new_orders = partial(JobOrders, client, engine, path)
        self._worker: JobWorker | None = None
        if schedule is not None:
            check_work(work)
            self._new_core = partial(
                JobCore,
                path,
                schedule,
                missed,
                engine.wall_ms,
                retries=retries,
                timeout_ms=None if timeout_ms is None else milliseconds("timeout_ms", timeout_ms),
                takes_turns=takes_turns,
                root=root,
                acl=acl,
            )
            self._new_core(note=engine.own_note(note))  # validates the arguments

    async def run_now(self, *, timeout_ms: Duration | None = None) -> None:
        """Ask the job's leader for one run: at once, or after a run in progress. Does not wait.

        Requests that come before that run has begun share it.

        Raises:
            NoNode: there is no such job.
            Refused: it is paused, or no process has it open that could serve the request.
        """
        await (await self._orders(timeout_ms)).run_now()

    async def pause(self, *, timeout_ms: Duration | None = None) -> bool:
        """Let no process start a run until ``resume``; return False if it was paused already.

        A run in progress goes on.

        Raises:
            NoNode: there is no such job.
            Refused: its path has a contender that would ignore the pause, such as a lock.
        """
        return await (await self._orders(timeout_ms)).pause()

    async def resume(self, *, timeout_ms: Duration | None = None) -> bool:
        """End a pause; return False if there was none. ``missed`` says what is made up for.

        Raises:
            NoNode: there is no such job.
        """
        return await (await self._orders(timeout_ms)).resume()

    async def history(self, *, timeout_ms: Duration | None = None) -> list[RunInfo]:
        """The last 10 runs and up to 20 earlier failures, the newest first.

        Raises:
            NoNode: there is no such job.
        """
        return await (await self._orders(timeout_ms)).history()

    async def _orders(self, timeout_ms: Duration | None) -> JobOrders:
        """``open`` does not wait for a client that is still connecting, so its job may be new."""
        engine, orders = self._engine, self._new_orders(timeout_ms)
        own = _WORKERS.get((engine, self.path))
        if own and not (own.is_inherited or own.job.wants_out or own.job.stage is Stage.OUT):
            due_ms = engine.due(ANSWER_MS if timeout_ms is None else timeout_ms)
            await engine.until(own.job, partial(_is_decided, own.job), due_ms)
        return orders

    async def open(self) -> Self:
        """Become a candidate to run the job. ``async with`` does this, and closes at the end.

        During an outage it returns without waiting, and the job begins when the service is back.

        Raises:
            NoAuth: the client lacks a right on the job's path.
        """
        return await self._open(Statement())

    async def _open(self, statement: Statement) -> Self:
        if self._work is None:
            raise UsageError(f"to open the job {shown_path(self.path)}, give its work and schedule")
        if self._engine.front.is_closing:
            raise ClientClosed("this client is closed")
        former = _WORKERS.get((self._engine, self.path))
        if former and not former.is_inherited and not await is_leaving(self._engine, former.job):
            raise UsageError(
                f"the job {shown_path(self.path)} is open already; give each job its own path"
            )
        share = _SHARES.setdefault((self._engine, os.getpid()), JobShare())
        job = self._new_core(note=self._engine.own_note(self._note), share=share)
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
        if (worker := self._leave()) is not None and not worker.is_caller:
            await run_shielded(partial(self._stop, worker))

    def _leave(self) -> JobWorker | None:
        """Start no further run; return the worker if this process has one."""
        if (worker := self._worker) is None or worker.is_inherited:
            return None
        self._engine.abandon(worker.job)
        return worker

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
