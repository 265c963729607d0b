"""The queries of one actor, which run beside its commands.

Invariants:
    * a query sees every write to its record that came before it; if the worker's copy lacks one, it
      reads the record's znode
    * it begins only under the lease of the partition's lock
    * it returns only when the state that it has seen is stored
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from quorate.actors.core.code import Instance
from quorate.actors.core.executor import Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.joining import JoinedCalls, reply_of
from quorate.actors.core.method_run import Outcome
from quorate.actors.core.record import CachedRecord
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Status
from quorate.objects.wire import failed
from quorate.protocol.actor_records import State


class Seen(NamedTuple):
    """What a query has read: a state, and perhaps an object's fields through a ``_`` attribute."""

    record: CachedRecord
    state: State | None  # None if it is stored, or the query has raised
    instance: Instance | None


class Queries:
    """Runs an actor's queries. ``jobs`` says for each whether it has begun.

    ``settle`` waits until what a query has seen is stored. If it never is, it answers the job.
    """

    def __init__(
        self,
        hold: Hold,
        executor: Executor,
        joins: JoinedCalls,
        settle: Callable[[Job, Seen], Steps[None]],
    ) -> None:
        self.jobs: dict[Job, bool] = {}
        self._hold, self._executor, self._joins = hold, executor, joins
        self._settle = settle

    def close(self) -> None:
        """Drop the callback of an activation that has ended."""
        del self._settle

    def waiting(self) -> list[Job]:
        """The queries that wait for the actor's object."""
        return [job for job, has_begun in self.jobs.items() if not has_begun]

    def begin(self, job: Job, record: CachedRecord, *, may_be_stale: bool) -> None:
        """Start a query on the state that it must see."""
        self.jobs[job] = True
        if self._joins.has_joined(job.joint) and record.is_being_deleted:
            self.end(job, Status.DONE, failed("this transaction has deleted the actor"))
        elif self._joins.has_joined(job.joint):
            self._run(job, record, record.state)
        elif may_be_stale and not job.is_joined:
            self._hold.fibers.advance(self._run_on_znode(job, record))
        else:
            self._run(job, record, record.saved_state)

    def repeat(self, job: Job, record: CachedRecord, answer: bytes) -> None:
        """Give a query the answer that it has had for the stored state, without a run."""
        self.jobs.pop(job, None)
        if self._hold.is_sure:
            self._hold.counts["queries"] += 1
            record.is_unseen = False
            job.reply(Status.DONE, answer)
        else:
            job.reply(Status.MOVED)

    def end(self, job: Job, status: Status, answer: bytes = b"") -> None:
        """Forget a query, and answer it unless that is done."""
        del self.jobs[job]
        job.reply(status, answer)

    def _run_on_znode(self, job: Job, record: CachedRecord) -> Steps[None]:
        znode = yield from self._hold.store.latest(record.actor.path("state"))
        latest = CachedRecord(record.actor, record.code, znode)
        record.is_unseen = False
        self._run(job, record, latest.state if latest.is_stored else None)

    def _run(self, job: Job, record: CachedRecord, state: State | None) -> None:
        instance = self._executor.instance
        share = self._joins.shares.held.get(job.joint.id) if job.joint else None
        if job.is_joined and share is None:
            return self.end(job, Status.CONFLICT)
        if instance is None or state is None or not self._hold.is_sure:
            return self.end(job, Status.MOVED)
        self._hold.counts["queries"] += 1
        run, check = self._executor.new_run(job), None
        is_stored = record.is_stored or state is not record.saved_state
        if share is not None:
            share.runs.append(run)
            if share.joint.chain[0] != record.actor:  # whose own save checks its record
                check = record.check(self._hold.name)

        def answer(outcome: Outcome) -> None:
            if outcome.state is not None:
                record.is_unseen = False
            if share is not None:
                job.send(reply_of(run, outcome, check))
            is_live = job.joint is None and record.code.awaits(job.asked)
            is_live = is_live and instance.needs_turn(None, job.asked)
            unstored = None if is_stored or share is not None else outcome.state
            if is_live or unstored:
                seen = Seen(record, unstored, instance if is_live else None)
                self._hold.fibers.advance(self._answer_later(job, seen, outcome))
            else:
                self.end(job, Status.DONE, outcome.answer)

        return run.start(partial(instance.query, state), answer)

    def _answer_later(self, job: Job, seen: Seen, outcome: Outcome) -> Steps[None]:
        yield from self._settle(job, seen)
        self.end(job, Status.DONE, outcome.answer)
