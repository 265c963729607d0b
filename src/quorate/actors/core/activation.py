"""An actor in a worker's memory: loads its record, and chooses its next work.

Invariants:
    * a command is answered only after all the state that it has seen is saved
    * no command runs while another transaction holds the actor, or an earlier command's thread runs
    * an answer without a save is a read, and needs the lease of the partition's lock. It also needs
      a linearizable look at the record, since any client can write that
"""

from collections.abc import Callable
from functools import partial

from quorate.actors.core import upkeep
from quorate.actors.core.backlog import Backlog
from quorate.actors.core.batch import BATCH_MAX, RETRYABLE, Batch
from quorate.actors.core.code import Code
from quorate.actors.core.crash_marks import CrashMark, SuspectQueue
from quorate.actors.core.deadlocks import HOOK, Vertex
from quorate.actors.core.executor import Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.joining import JoinedCalls
from quorate.actors.core.method_run import Outcome, SuspendedRuns
from quorate.actors.core.queries import Queries, Seen
from quorate.actors.core.record import CachedRecord
from quorate.actors.core.wakeups import MAIL, WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Ending, Over, Status
from quorate.protocol.actor_layout import Actor


class Activation:
    """An actor in memory. One fiber does its work, while ``is_working``; queries run beside it."""

    def __init__(
        self,
        actor: Actor,
        code: Code,
        hold: Hold,
        wakeups: WakeupSchedule,
        suspects: SuspectQueue,
        suspended: SuspendedRuns,
        announce_call: Callable[[Actor], None],
        on_ended: Callable[[Actor], None],
    ) -> None:
        self.actor, self._code, self._hold, self._wakeups = actor, code, hold, wakeups
        self._host, self._store, self._on_ended = hold.host, hold.store, on_ended
        self.is_working = self._was_woken = self._has_ended = False
        self._refusals = 0  # how many saves in a row the cluster has refused
        self._executor = Executor(
            actor, code, hold, suspended, self._begin_queries, self._start_fiber
        )
        self.backlog = Backlog(actor, hold, wakeups)
        self.joins = JoinedCalls(actor, hold, wakeups, self._executor, announce_call)
        self.mark = CrashMark(actor, hold, wakeups, suspects)
        self._record: CachedRecord | None = None  # None whenever the znode must be read again
        self._loaded: CachedRecord | None = None  # the latest copy, also after it is dropped
        self._unchecked: list[Job] | None = None  # queries for the look after the one under way
        self._batch: Batch | None = None
        self._queries = Queries(hold, self._executor, self.joins, self._settle)
        hold.counts["activations"] += 1

    # ---- arrivals ------------------------------------------------------------------------------

    def queue_length(self, job: Job) -> int:
        """The length of the queue that ``job`` would enter: queries, commands or joined calls."""
        if job.is_joined:
            return len(self.joins.queue)
        return len(self._queries.jobs if job.is_query else self.backlog.calls)

    def on_call(self, job: Job) -> None:
        """Queue a call. A query that needs no lock, or has it, begins once the actor is loaded."""
        if job.is_query and (not job.is_joined or self.joins.is_held_by(job.joint)):
            self._add_query(job)
        elif not job.is_joined:
            self._start_fiber()
            self.backlog.add_call(job)
        elif self.is_working:
            self._start_fiber()
            self.joins.on_call(job)
            self.joins.search_while_queued()
        else:  # it shares no save, so it need not wait for other calls
            self.joins.on_call(job)
            self.is_working = True
            self._hold.fibers.advance(self._work())

    def wake(self) -> None:
        """Make the actor look for messages and due reminders."""
        self._was_woken = True
        self._start_fiber()

    def _on_answer_confirmed(self, call_id: str) -> None:
        if self._record is not None:
            self._record.drop_answer(call_id)
            if self._record.content.state is None:
                self._start_fiber()

    def deactivate_if_idle(self) -> None:
        """Begin to remove the actor from memory, unless its fiber or a query is running."""
        if not self.is_working and not self._queries.jobs:
            self._executor.request_exit()
            self._start_fiber()

    def evict(self) -> None:
        """Like ``deactivate_if_idle``, also if transactions have read the actor and still run."""
        if not (self._has_work() or self._executor.command or self.joins.joint):
            for joint in list(self.joins.shares.held):
                self.joins.on_over(Over(self.actor, joint, Ending.UNKNOWN))
        self.deactivate_if_idle()

    @property
    def is_unseen(self) -> bool:
        """Whether the actor has a record only because of a transaction that was aborted."""
        return self._record is not None and self._record.is_unseen

    @property
    def is_idle(self) -> bool:
        """Whether the actor runs nothing, and no job waits for the end of a backoff."""
        is_deferred = self.backlog.resume_ms >= self._host.now_ms()
        return not (
            self.is_working or self._queries.jobs or is_deferred or self._executor.is_blocking
        )

    def _start_fiber(self) -> None:
        if not self.is_working and not self._has_ended:
            self.is_working = True
            # After the current event, so that calls that have arrived together share a save.
            self._host.later(0, partial(self._hold.fibers.advance, self._work()))
        elif self.joins.shares.held or self.joins.is_blocked:
            self._host.later(0, self.joins.wake)

    # ---- the fiber -----------------------------------------------------------------------------

    def _work(self) -> Steps[None]:
        has_exited, executor, joins = False, self._executor, self.joins
        while True:
            record = self._record
            if record is None:
                if has_exited and not self._has_work():
                    break
                has_exited = False
                yield from self._load()
            elif (joins.shares.must_reload or not record.pzxid) and not record.is_writing:
                joins.shares.must_reload, self._record = False, None
            elif executor.must_discard():
                yield executor.exit
            elif self._queries.jobs and not all(self._queries.jobs.values()):
                yield from self._admit_queries(record)
            elif executor.left_by:
                if executor.must_exit or joins.queue or self.backlog.has_job(record):
                    executor.limit_wait()
                break
            elif executor.must_exit and not joins.shares.held:
                yield from self._deactivate(record)
                has_exited = True
            elif joins.queue and (job := joins.next_call(self.backlog, record)):
                yield from self._join(job, record)
            elif joins.shares.held:
                yield from joins.wait_for_readers(is_urgent=self._has_work())
            elif self._hold.is_closing or (self.backlog.resume_ms and self.backlog.is_deferred()):
                break
            elif self.backlog.has_unread():
                yield from self.backlog.read_messages()
            elif self.backlog.peek(record) is not None:
                batch = self._begin_batch(record)
                yield from batch.run(self._executor, self.joins)
                yield from self._save(batch)
                self._executor.forget_command()
                self._wakeups.on_progress(self.actor.key)
            elif record.content.state is None and self._can_remove(record):
                self._was_woken = False
                executor.request_exit()
            else:
                break
        self._end_fiber()

    def _join(self, job: Job, record: CachedRecord) -> Steps[None]:
        """Let a queued call's transaction hold the actor, or take one step towards that."""
        joins = self.joins
        if job.is_disconnected or record.state is None:
            del joins.queue[job]
            job.fail(f"it cannot be loaded: {record.defect}")
        elif not record.is_stored:  # later, a query could not store them without failing the commit
            if not (yield from self._store_defaults(record, job)):
                joins.queue.pop(job, None)
        elif joins.is_shared(job, record):
            del joins.queue[job]
            self._add_query(job)
        elif (yield from joins.serve(job, record)) is Ending.UNKNOWN:
            self._record = None  # queries wait until the outcome is settled
            self._refusals = self._refusals or 1  # the next load checks the alarm too
            yield from joins.prevent_commit(record)

    def _can_remove(self, record: CachedRecord) -> bool:
        return not self._queries.jobs and upkeep.can_remove(record, self._hold, self._wakeups)

    def _has_work(self) -> bool:
        has_calls = self.backlog.calls or self.joins.queue or self._queries.jobs
        return bool(has_calls) or self._was_woken or self.backlog.has_unread()

    def _end_fiber(self) -> None:
        """Arrange the actor's next wake-up, or end the activation if it was deactivated."""
        assert self._executor.command is None, "the fiber sees every command through"
        wakeups, key, resume_ms = self._wakeups, self.actor.key, self.backlog.resume_ms
        self.is_working = False
        if self._record is not None and not resume_ms:
            wakeups.review_pauses(key, self._record.content.reminders)
        if self._hold.is_closing:
            self.backlog.refuse_calls()
        elif self._record is None:
            assert self._executor.instance is None, "__aexit__ runs before an activation ends"
            self._has_ended = True
            self._on_ended(self.actor)
            self.close()
        elif resume_ms and not self._executor.left_by:
            self._host.later(max(resume_ms - self._host.now_ms(), 1), self._start_fiber)
        elif self._record.state is None:  # an operator may repair the znode before the next job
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
        old, self._loaded = self._loaded, record
        if old and self._executor.instance and record.state not in (old.saved_state, old.state):
            self._executor.is_outdated = True  # its ``_`` attributes may follow from the old state
        if znode is not None and record.is_empty:
            if self._refusals:  # a commit in doubt may have deleted the actor
                yield from self._wakeups.read_alarm(actor.key)
            record.removal_ms = self._wakeups.alarms.get(actor.key, 0)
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
            yield from batch.set_aside_if_fatal(trial)
            if not (yield from self._save(batch)):
                yield self._store.sleep(self.backlog.resume_ms - self._host.now_ms())
                return
        self._record = record

    def _deactivate(self, record: CachedRecord) -> Steps[None]:
        self.backlog.forget_messages()
        self._wakeups.review_pauses(self.actor.key, record.reminders)
        yield self._executor.exit
        self._record = None
        while record.is_writing:  # a query stores the defaults
            yield self._store.sleep(1)
        # A write would fail the commit of a transaction whose shared lock was dropped.
        may_be_read = self.actor.key in self._hold.doubted and not record.is_empty
        if not (self._queries.jobs or may_be_read):
            record.tidy(self._host.date_ms(), self._wakeups.alarms.get(self.actor.key, 0))
        if record.is_dirty and not self._can_remove(record):
            yield from self._save(self._begin_batch(record))
        if self._can_remove(record):
            yield from upkeep.remove(record, self._hold, self._wakeups)

    def abandon(self) -> None:
        """Tell all callers to try the partition's next worker, because this one gives it up."""
        assert self._hold.fibers.is_stopped, "a call that is sent on must not also run here"
        if (command := self._executor.command) is not None:
            command.release_callees(Ending.UNKNOWN)
            command.job.reply(Status.AGAIN)
        for job in self._batch.jobs if self._batch is not None else ():
            job.reply(Status.AGAIN)
        for job in self._queries.jobs:
            job.reply(Status.MOVED)
        self.backlog.refuse_calls()
        self.joins.abandon()
        self.mark.abandon()

    def end(self) -> None:
        """Start the actor's ``__aexit__``, without waiting for it. Call ``abandon`` first."""
        self._has_ended = True
        self._executor.exit(lambda _: None)

    def close(self) -> None:
        """Break its cycles, so that it is freed at once; an idle worker's collector never runs."""
        self._executor.close()
        self._queries.close()

    # ---- queries -------------------------------------------------------------------------------

    def _add_query(self, job: Job) -> None:
        if job.is_joined:
            self.joins.shares.grant(job)
        if self._record is not None and self._executor.instance is not None:
            self._begin_query(job, self._record)
        else:
            self._queries.jobs[job] = False
            self._start_fiber()

    def _admit_queries(self, record: CachedRecord) -> Steps[None]:
        instance = yield from self._executor.enter(record)
        if isinstance(instance, Outcome):
            for job in self._queries.waiting():
                self._queries.end(job, Status.DONE, instance.answer)
        else:
            self._begin_queries(record)

    def _begin_queries(self, record: CachedRecord) -> None:
        for job in self._queries.waiting():
            self._begin_query(job, record)

    def _begin_query(self, job: Job, record: CachedRecord) -> None:
        if job.is_joined or not self._code.has_fields:  # its transaction checks the record
            self._run_query(job, record, may_be_stale=False)
            return
        self._queries.jobs[job] = True
        if self._unchecked is None:
            self._unchecked = [job]
            self._hold.fibers.advance(self._check_queries())
        else:
            self._unchecked.append(job)

    def _check_queries(self) -> Steps[None]:
        """Compare the copy with the znode, once for all the queries that have come until then."""
        while jobs := self._unchecked:
            self._unchecked = []
            (stat,) = yield from self._store.latest_stats(self.actor.path("state"))
            record = self._record
            is_stale = record is not None and not record.has_seen(stat)
            if is_stale and record and not (record.is_writing or self.joins.joint):
                if self.is_working:  # a command may be waiting for these queries
                    self.joins.shares.must_reload = True
                else:
                    record = None
                    self._record = None
                self._start_fiber()
            for job in jobs:
                if record is None or record is not self._record or self._executor.instance is None:
                    self._queries.jobs[job] = False
                    self._start_fiber()
                else:
                    self._run_query(job, record, may_be_stale=is_stale)
        self._unchecked = None

    def _run_query(self, job: Job, record: CachedRecord, *, may_be_stale: bool) -> None:
        instance = self._executor.instance
        state = None if may_be_stale else record.saved_state
        if job.joint is not None or instance is None:
            self._queries.begin(job, record, may_be_stale=may_be_stale)
        elif record.is_stored and (known := instance.known_answer(state, job.asked)):
            self._queries.repeat(job, record, known)
        # One that awaits might wait for a command, so it runs at once, and is checked afterwards.
        elif instance.needs_turn(state, job.asked) and not self._code.awaits(job.asked):
            self._queries.jobs.pop(job, None)
            self.backlog.add_call(job)
            self._start_fiber()
        else:
            self._queries.begin(job, record, may_be_stale=may_be_stale)

    def _settle(self, job: Job, seen: Seen) -> Steps[None]:
        """Wait until all that a query has seen is stored; if it was undone, have it sent again."""
        (record, state, instance), executor = seen, self._executor
        if instance is not None:
            run, version, pause_ms = executor.command, record.version, 0
            while record is self._record and (
                (run and run is executor.command) or (record.is_dirty and version == record.version)
            ):
                yield self._store.sleep(pause_ms := min(pause_ms + 1, 50))
            if record is not self._record or instance is not executor.instance:
                return job.reply(Status.MOVED)
            if instance.is_undone(record.state):
                executor.is_outdated = True
                self._start_fiber()
                return job.reply(Status.MOVED)
        # Otherwise a command has saved that state, or its deletion.
        if state is record.saved_state and (yield from self._store_defaults(record, job)):
            record.is_unseen = False
        return None

    def _store_defaults(self, record: CachedRecord, job: Job) -> Steps[bool]:
        """See that the state which a call reads is stored; if that fails, answer the call."""
        error = None
        while record is self._record and not record.is_stored and error is None:
            if record.is_dirty or record.is_writing:
                yield self._store.sleep(1)
            else:
                error = yield from upkeep.store_defaults(record, self._hold, self._wakeups)
        if record.is_stored:
            return True
        if error is not None and not isinstance(error, RETRYABLE):
            job.fail(f"the defaults of its fields cannot be saved: {error}")
            return False
        if error is not None:  # the record must be read again
            self._refusals = self._refusals or 1
            self._executor.request_exit()
            self._start_fiber()
        job.reply(Status.MOVED)
        return False

    # ---- deadlocks -----------------------------------------------------------------------------

    def _queued(self, name: str) -> Job | None:
        jobs = (*self.joins.queue, *self.backlog.calls, *self._queries.waiting())
        return next((job for job in jobs if job.id == name), None)

    def blockers_of(self, vertex: Vertex) -> list[Vertex]:
        """The jobs for which a job waits that has not begun."""
        if vertex.age is None and (job := self._queued(vertex.job)) is not None:
            holders = self.joins.holders(job.joint)
            return [it for it in holders if it.age == HOOK or job not in self._queries.jobs]
        run = self._executor.command
        is_next = run is not None and run.job.id == vertex.job
        return [each for each in self.joins.holders() if is_next and each.age == HOOK]

    def break_cycle(self, vertex: Vertex, reason: str) -> None:
        """Undo the command that a vertex names as a holder, or fail the call that it names."""
        run = self._executor.command
        if run is not None and run.job.id == vertex.job and not run.is_over:
            if vertex.age is not None:
                run.restart(gives_way=True)
            elif self.blockers_of(vertex):
                run.cancel()
                run.job.fail(reason)
        elif vertex.age is None and (job := self._queued(vertex.job)) is not None:
            self.joins.queue.pop(job, None)
            self._queries.jobs.pop(job, None)
            if job in self.backlog.calls:
                self.backlog.calls.remove(job)
            job.fail(reason)
