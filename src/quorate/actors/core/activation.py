"""An actor in a worker's memory: loads its record, chooses its next work, and answers queries.

Invariants:
    * a command is answered only after all the state that it has seen is saved
    * a query sees the last save; if others may know of a later commit, it reads the record's znode
    * an answer without a save is a read, and needs the lease of the partition's lock
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorate.actors.core.backlog import Backlog
from quorate.actors.core.batch import BATCH_MAX, Batch
from quorate.actors.core.code import Code
from quorate.actors.core.crash_marks import CrashMark, SuspectQueue
from quorate.actors.core.executor import Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.joining import JoinedCalls
from quorate.actors.core.method_run import MethodRun, Outcome
from quorate.actors.core.record import CachedRecord
from quorate.actors.core.wakeups import MAIL, WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Ending, Status
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor
from quorate.protocol.actor_records import Record, State


class Activation:
    """An actor in memory. One fiber does its work, while ``is_working``; queries run beside it."""

    is_working = _was_woken = _has_ended = False
    _refusals = 0  # how many saves in a row the cluster has refused

    def __init__(
        self,
        actor: Actor,
        code: Code,
        hold: Hold,
        wakeups: WakeupSchedule,
        suspects: SuspectQueue,
        suspended: dict[MethodRun, None],
        announce_call: Callable[[Actor], None],
        on_ended: Callable[[Actor], None],
    ) -> None:
        self.actor, self._code, self._hold, self._wakeups = actor, code, hold, wakeups
        self._host, self._store, self._on_ended = hold.host, hold.store, on_ended
        self._executor = Executor(actor, code, hold, suspended, self._begin_queries)
        self.backlog = Backlog(actor, hold, wakeups)
        self.joins = JoinedCalls(hold, wakeups, self._executor, announce_call)
        self.mark = CrashMark(actor, hold, wakeups, suspects)
        self._record: CachedRecord | None = None  # None whenever the znode must be read again
        self._batch: Batch | None = None
        self._queries: dict[Job, bool] = {}  # whether each has begun
        hold.counts["activations"] += 1

    # ---- arrivals ------------------------------------------------------------------------------

    def queue_length(self, job: Job) -> int:
        """The length of the queue that ``job`` would enter: queries, commands or joined calls."""
        if job.is_query:
            return len(self._queries)
        return len(self.backlog.calls if job.joint is None else self.joins.queue)

    def on_call(self, job: Job) -> None:
        """Queue a call. A query begins at once if the actor is loaded."""
        if job.is_query:
            self._queries[job] = False
            if self._record is not None and self._executor.instance is not None:
                self._begin_query(job, self._record)
                return
        elif job.joint is None:
            self.backlog.add_call(job)
        self._start_fiber()
        if job.joint is not None and not job.is_query:
            self.joins.on_call(job)

    def wake(self) -> None:
        """Make the actor look for messages and due reminders."""
        self._was_woken = True
        self._start_fiber()

    def _on_answer_confirmed(self, call_id: str) -> None:
        if self._record is not None:
            self._record.drop_answer(call_id)

    def deactivate_if_idle(self) -> None:
        """Begin to remove the actor from memory, unless its fiber or a query is running."""
        if not self.is_working and not self._queries:
            self._executor.request_exit()
            self._start_fiber()

    @property
    def is_idle(self) -> bool:
        """Whether the actor runs nothing, and no job waits for the end of a backoff."""
        is_deferred = self.backlog.resume_ms >= self._host.now_ms()
        return not (self.is_working or self._queries or is_deferred)

    def _start_fiber(self) -> None:
        if not self.is_working and not self._has_ended:
            self.is_working = True
            # After the current event, so that calls that have arrived together share a save.
            self._host.later(0, partial(self._hold.fibers.advance, self._work()))

    # ---- the fiber -----------------------------------------------------------------------------

    def _work(self) -> Steps[None]:
        has_exited = False
        while True:
            record = self._record
            if record is None:
                if has_exited and not self._has_work():
                    break
                has_exited = False
                yield from self._load()
            elif self._queries and not all(self._queries.values()):
                yield from self._admit_queries(record)
            elif self._executor.must_exit:
                yield from self._deactivate(record)
                has_exited = True
            elif self.joins.queue and self.joins.claim_actor(self.backlog, record):
                if (yield from self.joins.serve(record)) is Ending.UNKNOWN:
                    self._record = None  # queries wait until the outcome is settled
                    self._refusals = self._refusals or 1  # the next load checks the alarm too
                    yield from self.joins.prevent_commit(record)
            elif self._hold.is_closing or self.backlog.is_deferred():
                break
            elif self.backlog.has_unread:
                yield from self.backlog.read_messages()
            elif self.backlog.peek(record) is not None:
                batch = self._begin_batch(record)
                yield from batch.run(self._executor, self.joins)
                yield from self._save(batch)
                self._executor.forget_command()
                self._wakeups.on_progress(self.actor.key)
            else:
                break
        self._end_fiber()

    def _has_work(self) -> bool:
        has_calls = self.backlog.calls or self.joins.queue or self._queries
        return bool(has_calls) or self._was_woken or self.backlog.has_unread

    def _end_fiber(self) -> None:
        """Arrange the actor's next wake-up, or end the activation if it was deactivated."""
        assert self._executor.command is None, "the fiber sees every command through"
        wakeups, key, resume_ms = self._wakeups, self.actor.key, self.backlog.resume_ms
        self.is_working = False
        if self._record is not None and not resume_ms:
            wakeups.review_pauses(key, self._record.reminders)
        if self._hold.is_closing:
            self.backlog.refuse_calls()
        elif self._record is None:
            assert self._executor.instance is None, "__aexit__ runs before an activation ends"
            self._has_ended = True
            self._on_ended(self.actor)
        elif resume_ms:
            self._host.later(max(resume_ms - self._host.now_ms(), 1), self._start_fiber)
        elif self._record.defect:  # an operator may repair the znode before the next job
            if self._record.is_foreign and key in wakeups.alarms:
                wakeups.pause(key, MAIL)
            self._record = None
        if self._was_woken and wakeups.alarms.get(key, 0) > self._host.date_ms():
            wakeups.wake_at(key, wakeups.alarms[key])  # the clock may have been set back
        self._was_woken &= resume_ms > 0
        wakeups.on_progress(key)

    def _begin_batch(self, record: CachedRecord) -> Batch:
        assert self._batch is None and self.joins.joint is None, "one transaction at a time"
        self._batch = Batch(
            record, self._hold, self._wakeups, self.backlog, self.mark, self._refusals
        )
        return self._batch

    def _save(self, batch: Batch) -> Steps[bool]:
        """Save a batch. If the cluster refuses, drop the record's copy and return False."""
        error = yield from batch.save(self._on_answer_confirmed)
        if error is not None:
            self._record = None
            yield from batch.on_refused(error)
        self._batch, self._refusals = None, batch.refusals
        return error is None

    def _load(self) -> Steps[None]:
        """Read the actor's record, repair its alarm, and act on a crash mark that was left."""
        actor = self.actor
        self.backlog.forget_messages()
        self._hold.counts["loads"] += 1
        if self._hold.has_joined:
            znode = yield from self._store.latest(actor.path("state"))
        else:
            (znode,) = yield from self._store.read(requests.get, actor.path("state"))
        record = CachedRecord(actor, self._code, znode)
        known_ms, due_ms = self._wakeups.alarms.get(actor.key, 0), record.alarm_ms
        if not record.is_foreign and (known_ms != due_ms or (due_ms and self._refusals)):
            # A commit in doubt, or an operator, may have changed the record or the alarm.
            dates = (known_ms, due_ms)
            stats = yield from self._store.read(requests.exists, *map(actor.alarm, dates))
            if stats[0] and stats[1] and known_ms != due_ms:
                yield from self._hold.commit([self._store.deletion(actor.alarm(known_ms))])
            known_ms = due_ms if stats[1] else known_ms if stats[0] else 0
            self._wakeups.set_alarm(actor.key, known_ms)
            record.check_alarm(known_ms)
        trial = yield from self.mark.read(BATCH_MAX)
        if record.is_dirty or self.mark.exists:
            batch = self._begin_batch(record)
            batch.set_aside_if_fatal(trial)
            if not (yield from self._save(batch)):
                yield self._store.sleep(self.backlog.resume_ms - self._host.now_ms())
                return
        self._record = record

    def _deactivate(self, record: CachedRecord) -> Steps[None]:
        self.backlog.forget_messages()
        self._wakeups.review_pauses(self.actor.key, record.reminders)
        yield self._executor.exit
        if record.is_superfluous and not self._hold.has_doubted:
            deletion = self._store.deletion(self.actor.path("state"), record.version)
            yield from self._hold.commit([deletion])
        self._record = None

    def abandon(self) -> None:
        """Tell all callers to try the partition's next worker, because this one gives it up."""
        assert self._hold.fibers.is_stopped, "a call that is sent on must not also run here"
        if (command := self._executor.command) is not None:
            command.release_callees(Ending.UNKNOWN)
            command.job.reply(Status.AGAIN)
        for job in self._batch.jobs if self._batch is not None else ():
            job.reply(Status.AGAIN)
        for job in self._queries:
            job.reply(Status.MOVED)
        self.backlog.refuse_calls()
        self.joins.abandon()
        self.mark.abandon()

    def end(self) -> None:
        """Start the actor's ``__aexit__``, without waiting for it. Call ``abandon`` first."""
        self._has_ended = True
        self._executor.exit(lambda _: None)

    # ---- queries -------------------------------------------------------------------------------

    def _waiting_queries(self) -> list[Job]:
        return [job for job, has_begun in self._queries.items() if not has_begun]

    def _admit_queries(self, record: CachedRecord) -> Steps[None]:
        instance = yield from self._executor.enter(record)
        if isinstance(instance, Outcome):
            for job in self._waiting_queries():
                self._answer_query(job, instance)
        else:
            self._begin_queries(record)

    def _begin_queries(self, record: CachedRecord) -> None:
        for job in self._waiting_queries():
            self._begin_query(job, record)

    @property
    def _may_be_stale(self) -> bool:
        """Whether others may see a commit of this actor's state before the actor hears of it."""
        is_publishing = self._batch is not None and self._batch.is_publishing
        return is_publishing or self.joins.joint is not None

    def _begin_query(self, job: Job, record: CachedRecord) -> None:
        self._queries[job] = True
        if self.joins.has_joined(job.joint):
            self._run_query(job, record.state)
        elif self._may_be_stale:
            self._hold.fibers.advance(self._run_query_on_znode(job))
        else:
            self._run_query(job, record.saved_state)

    def _run_query_on_znode(self, job: Job) -> Steps[None]:
        data = yield from self._store.read_latest(self.actor.path("state"))
        stored = Record() if data is None else records.decode(data, Record)
        self._run_query(job, None if stored is None else self._code.fit(stored.state))

    def _run_query(self, job: Job, state: State | str | None) -> None:
        instance = self._executor.instance
        if instance is None or not isinstance(state, State) or not self._hold.is_sure:
            del self._queries[job]
            job.reply(Status.MOVED)
        else:
            self._hold.counts["queries"] += 1
            begin = partial(instance.query, state)
            self._executor.start(job, begin, partial(self._answer_query, job))

    def _answer_query(self, job: Job, outcome: Outcome) -> None:
        del self._queries[job]
        job.reply(Status.DONE, outcome.answer)
