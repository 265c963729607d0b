"""An actor as a participant in the transaction of another actor's command.

The participant runs the transaction's calls, returns what it would write, and takes no other
command until it hears the outcome. If it hears none, it writes its old record again. The commit
checks the record's version too, so only one of the two writes can succeed, and nobody blocks.

A call waits as long as it must. Only a deadlock undoes a transaction, the youngest in the cycle.
Most are found at once by edge chasing (Chandy, Misra and Haas, 1983): an actor that awaits a callee
tells it which actors wait in turn. An actor whose queue stands still searches for the others.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct

from quorate.actors.core import deadlocks
from quorate.actors.core.backlog import Backlog
from quorate.actors.core.deadlocks import Vertex
from quorate.actors.core.executor import THREADS_MS, Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import MethodRun, Outcome, describe_cycle
from quorate.actors.core.record import CachedRecord, parts_of
from quorate.actors.core.shares import POLL_MS, Shares, is_lost
from quorate.actors.core.wakeups import WakeupSchedule
from quorate.client.core.actors import wire
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import do_nothing
from quorate.client.core.actors.wire import Change, Ending, Joint, Reply, Status
from quorate.client.errors import BadVersion, NodeExists, NoNode
from quorate.objects.wire import failed
from quorate.protocol.actor_layout import Actor

PATIENCE_MS: Final = 250
"""Where a search cannot see the whole graph, a transaction waits only so long for an older one."""
STREAK_MAX: Final = 16
BEHIND_MAX: Final = 64


class _Waiting(Struct):
    since_ms: int
    behind: dict[Actor, wire.Age]  # the actors that wait for the call, as in ``Behind``


class JoinedCalls:
    """Queues and serves the calls that other actors' commands make to one actor."""

    is_blocked = False  # the transaction's next call has had to wait for what its last has left

    def __init__(
        self,
        actor: Actor,
        hold: Hold,
        wakeups: WakeupSchedule,
        executor: Executor,
        announce_call: Callable[[Actor], None],
    ) -> None:
        self.queue: dict[Job, _Waiting] = {}  # the calls that have not begun, oldest first
        self.joint: Joint | None = None  # the transaction that the actor has joined
        self.shares = Shares(actor.key, hold)
        self._urgent: dict[Job, None] = {}  # readers that may pass writers, to avoid a deadlock
        self._actor, self._is_searching = actor, False
        self._hold, self._host, self._wakeups = hold, hold.host, wakeups
        self._executor, self._announce_call = executor, announce_call
        self._is_expected = False  # a call from this same worker is on its way
        self._streak = 0  # transactions served in a row while the actor's own jobs waited
        self._runs: list[MethodRun] = []
        self._ending: Ending | None = None
        self._alarm_ms = 0  # when the earliest timer of ``_sleep`` is due; 0 if there is none
        self._resume: Callable[[], None] = do_nothing

    def has_joined(self, joint: Joint | None) -> bool:
        """Whether the actor is currently a participant in the transaction ``joint``."""
        return self.joint is not None and joint is not None and joint.id == self.joint.id

    def is_held_by(self, joint: Joint | None) -> bool:
        """Whether the transaction ``joint`` has begun at the actor, joined it or read it."""
        if joint is None:
            return False
        run = self._executor.command
        mine = self.joint or (run.joint if run else None)
        return joint.id in self.shares.held or (mine is not None and mine.id == joint.id)

    def holders(self, joint: Joint | None = None) -> list[Vertex]:
        """The jobs for whose end a queued job of the transaction ``joint`` waits."""
        hook, run = self._executor.hook, self._executor.command
        if hook is not None and not hook.is_over:
            return [Vertex(self._actor, hook.job.id, deadlocks.HOOK)]
        if run is not None and (self.joint is None or self.has_joined(joint)):
            age = (run.job.date_ms, run.job.id) if self.joint is None else None
            return [Vertex(self._actor, run.job.id, age)]
        joints = [self.joint] if self.joint else [it.joint for it in self.shares.held.values()]
        others = [it for it in joints if joint is None or it.id != joint.id]
        return [Vertex(it.chain[0], it.age[1], it.age) for it in others]

    def on_call(self, job: Job) -> None:
        """Queue a joined call, and refuse it if it is known to close a cycle."""
        assert job.joint is not None
        behind = dict.fromkeys(job.joint.held, job.joint.age)
        self.queue[job], self._is_expected = _Waiting(self._host.now_ms(), behind), False
        self._resume()
        if self._executor.command is not None and job in self.queue:
            self._check_deadlock(job)

    def search_while_queued(self) -> None:
        """Begin to look for deadlocks, because a queued call must wait."""
        if self.queue and not self._is_searching:
            self._is_searching = True
            self._hold.fibers.advance(self._keep_searching())

    def on_over(self, over: wire.Over) -> None:
        """Handle the end of a transaction: refuse its queued calls, and stop taking part in it."""
        for job in list(self.queue):
            if job.joint is not None and job.joint.id == over.joint:
                self._refuse(job)
        if self.joint is not None and self.joint.id == over.joint and self._ending is None:
            self._ending = over.ending
            if (run := self._executor.command) is not None:
                run.cancel()
        self.shares.release(over.joint, over.ending)
        self._resume()

    def abandon(self) -> None:
        """Refuse the queued calls and release all callees, because the partition is given up."""
        for job in list(self.queue):
            self._refuse(job)
        for run in self._runs:
            run.release_callees(Ending.UNKNOWN)
        for joint in list(self.shares.held):
            self.shares.release(joint, Ending.UNKNOWN)

    def _refuse(self, job: Job) -> None:
        del self.queue[job]
        job.reply(Status.CONFLICT)

    # ---- priority: joined calls keep other actors waiting, but must not starve the backlog -----

    def claim_actor(self, backlog: Backlog, record: CachedRecord) -> bool:
        """Decide whether the actor serves a joined call next, rather than a job of ``backlog``."""
        if self._hold.is_closing or not backlog.has_job(record):
            self._streak = 0
        elif self._streak < STREAK_MAX or backlog.is_deferred():
            self._streak += 1
        else:
            self.search_while_queued()
            return False
        return True

    def claim_precedence(self) -> bool:
        """Decide whether a queued or expected joined call displaces a command about to begin."""
        if self._streak >= STREAK_MAX:
            return False
        was_expected, self._is_expected = self._is_expected, False
        return was_expected or bool(self.queue)

    def expect_call(self) -> None:
        """Note that another actor of this worker has just sent a joined call to this actor."""
        self._is_expected = True

    def on_own_command(self) -> None:
        """Give joined calls priority again, because a job of the actor's backlog has run."""
        self._streak = 0

    # ---- deadlocks -----------------------------------------------------------------------------

    def _keep_searching(self) -> Steps[None]:
        """While calls are queued, drop expired ones, and search whenever the holders stay."""
        period_ms = deadlocks.PERIOD_MS_MIN
        while self.queue:
            holders = self.holders()
            self._urgent = {job: None for job in self._urgent if job in self.queue}
            yield self._hold.store.sleep(period_ms)
            for job in [job for job in self.queue if self._has_expired(job)]:
                self._drop(job)
            is_stuck = bool(self.queue) and holders == self.holders()
            if is_stuck and not (yield from self._search(holders)):
                period_ms = min(2 * period_ms, PATIENCE_MS)
            else:
                period_ms = deadlocks.PERIOD_MS_MIN
        self._is_searching = False

    def _has_expired(self, job: Job) -> bool:
        return job.is_disconnected or job.due_ms <= self._host.now_ms()

    def _drop(self, job: Job) -> None:
        del self.queue[job]
        job.reply(Status.MOVED)  # its caller times out, and does not run again

    def _search(self, holders: list[Vertex]) -> Steps[bool]:
        """Refuse each queued call whose transaction is the youngest in a cycle; say if any was."""
        jobs = {job: job.joint for job in self.queue if job.joint}
        graph = yield from deadlocks.explore(self._hold.caller, holders)
        is_partial = None in graph.values() and holders == self.holders()
        oldest, size = min((it.age for it in holders if it.age), default=None), len(self.queue)
        for job, joint in sorted(jobs.items(), key=lambda each: each[1].age, reverse=True):
            if job not in self.queue:
                continue
            cycle = deadlocks.cycle_through(graph, vertex := Vertex(self._actor, job.id), joint.age)
            is_late = self._host.now_ms() - self.queue[job].since_ms >= PATIENCE_MS
            if cycle and not any(each.age for each in cycle):  # branches of one command
                del self.queue[job]
                job.fail(describe_cycle([*dict.fromkeys(it.actor for it in cycle), self._actor]))
            elif cycle and job.is_query and self.shares.held and job not in self._urgent:
                self._urgent[job] = None
                self._resume()
            elif cycle or (is_partial and is_late and oldest and oldest < joint.age):
                self._refuse(job)
            if job not in self.queue:
                graph[vertex] = []
        return len(self.queue) < size

    def on_behind(self, news: wire.Behind) -> None:
        """Handle a deadlock probe: note who waits for a call queued here, and look for a cycle."""
        for job, waiting in list(self.queue.items()):
            if job.joint and job.joint.id == news.joint and len(waiting.behind) < BEHIND_MAX:
                waiting.behind = dict(news.actors) | waiting.behind
                self._check_deadlock(job)

    def on_awaiting(self, callee: Actor) -> None:
        """Look for deadlocks now that the actor's command awaits ``callee``; announce the call."""
        for job in list(self.queue):
            self._check_deadlock(job)
        self._announce_call(callee)

    def _check_deadlock(self, job: Job) -> None:
        """Refuse a queued call that is known to close a cycle; else forward its probe."""
        run, theirs = self._executor.command, job.joint
        mine = self.joint or (run.joint if run else None)
        if mine is None or theirs is None:
            return
        if mine.id == theirs.id:
            if run is not None and run.waits_for(theirs.chain):  # two branches of one command
                del self.queue[job]
                cycle = [*theirs.chain, run.actor, theirs.chain[-1]]
                job.reply(Status.DONE, failed(describe_cycle(cycle)))
        elif mine.age < theirs.age and run is not None:
            behind = self.queue[job].behind
            closed = [actor for actor, age in behind.items() if age == theirs.age]
            if run.waits_for(closed):
                self._refuse(job)
        if job in self.queue and run is not None:
            run.forward_waiters(self.queue[job].behind)

    # ---- a transaction -------------------------------------------------------------------------

    def next_call(self, backlog: Backlog, record: CachedRecord) -> Job | None:
        """The queued call that may take the actor now, if any."""
        first, readers = next(iter(self.queue), None), self.shares.held
        if first is None or not readers:
            return first if first and self.claim_actor(backlog, record) else None
        for job in self.queue:
            is_reader = self.is_held_by(job.joint)
            if is_reader and len(readers) == 1:  # it may go on to write
                return job
            if (is_reader or job in self._urgent) and self.is_shared(job, record):
                return job
        # Readers that keep arriving must not starve a job of the backlog.
        is_early = self.queue[first].since_ms <= next(iter(readers.values())).since_ms
        may_pass = is_early or self._hold.is_closing or not backlog.has_job(record)
        return first if may_pass and self.is_shared(first, record) else None

    def is_shared(self, job: Job, record: CachedRecord) -> bool:
        """Whether a joined call can hold the actor together with other transactions."""
        if not job.is_query or job.joint is None or job.joint.lock is not wire.Lock.SHARED:
            return False
        instance = self._executor.instance
        return instance is None or not instance.needs_turn(record.state, job.asked)

    def wait_for_readers(self, *, is_urgent: bool) -> Steps[None]:
        """Wait for a call or the end of a transaction, but not for long if other work waits."""
        self.search_while_queued()
        yield partial(self._sleep, self._host.now_ms(), POLL_MS if is_urgent else 10 * POLL_MS)
        yield from self.shares.expire()

    def wake(self) -> None:
        """End ``wait_for_readers``, because other work has arrived."""
        self._resume()

    def serve(self, job: Job, record: CachedRecord) -> Steps[Ending]:
        """Join a queued call's transaction, run its calls, and return its outcome."""
        assert job.joint is not None
        assert self.joint is None and not record.is_dirty, "an abort must undo nothing else"
        self._hold.note_join()
        self.joint, self._ending, joining = job.joint, None, self._hold.caller.new_id()
        event: Job | Ending = job
        wants_exit, change = False, record.check(self._hold.name)
        while isinstance(event, Job):
            del self.queue[event]
            run, outcome, _ = yield from self._executor.execute(record, event, self)
            self._runs.append(run)
            wants_exit |= run.wants_exit and outcome.state is not None
            if not event.is_query and not event.is_answered:
                change = record.change(self._wakeups.alarms, self._host.date_ms)
                change.hold, change.joining, change.step = self._hold.name, joining, len(self._runs)
            event.send(reply_of(run, outcome, change))
            self._executor.forget_command()
            self._wakeups.on_progress(record.actor.key)
            event = yield from self._wait(event)
        if self.shares.held:
            self.shares.release(job.joint.id, event)
        self.joint, runs, self._runs = None, self._runs, []
        for run in runs:
            run.release_callees(event)
        if event is Ending.COMMITTED and change.record:
            record.on_saved(change, lambda _: 0)  # only the committer knows the zxid
            self._wakeups.set_alarm(record.actor.key, change.alarms[1])
            if wants_exit:
                self._executor.request_exit()
        elif event is Ending.ABORTED:
            record.roll_back()
        return event

    def _wait(self, last: Job) -> Steps[Job | Ending]:
        """Wait for the transaction's next call or its outcome; UNKNOWN if its caller is gone."""
        since_ms = polled_ms = self._host.now_ms()
        while self._ending is None:
            now_ms = self._host.now_ms()
            for job, waiting in self.queue.items():
                if self.has_joined(job.joint):
                    self.is_blocked = bool(self._executor.left_by)
                    if not self.is_blocked:
                        return job
                    # A higher fence would undo the transaction, which would then do the same again.
                    if now_ms - waiting.since_ms >= THREADS_MS:
                        del self.queue[job]
                        job.fail(self._executor.describe_leftovers("this call cannot begin"))
                    break
            if (left_ms := polled_ms + POLL_MS - now_ms) > 0:
                yield partial(self._sleep, now_ms, left_ms)
            elif (yield from is_lost(self._hold, last, since_ms)):
                break
            else:
                polled_ms = self._host.now_ms()
        return Ending.UNKNOWN if self._ending is None else self._ending

    def _sleep(self, now_ms: int, span_ms: int, resume: Callable[[], None]) -> None:
        """Wait for news, or at most ``span_ms``. A busy actor's transactions share one timer."""
        self._resume, due_ms = resume, now_ms + span_ms
        if not 0 < self._alarm_ms <= due_ms:
            self._alarm_ms = due_ms
            self._host.later(span_ms, partial(self._on_alarm, due_ms))

    def _on_alarm(self, due_ms: int) -> None:
        if due_ms == self._alarm_ms:
            self._alarm_ms = 0
            self._resume()

    def prevent_commit(self, record: CachedRecord) -> Steps[None]:
        """Rewrite the saved record, so that a transaction in doubt fails unless it committed."""
        self._hold.note_doubt(self._actor.key)
        self._hold.counts["doubts"] += 1
        same = Change(record.actor, record.version, record.data, (0, 0), [], pzxid=record.pzxid)
        error = yield from self._hold.commit(parts_of(self._hold.store, same))
        if error is not None and not isinstance(error, (BadVersion, NodeExists, NoNode)):
            raise error  # ends the hold, which also prevents the commit


def reply_of(run: MethodRun, outcome: Outcome, change: Change | None) -> Reply:
    """The reply to a joined call, with what the actor and its own callees would write."""
    changes, doom = [*run.changes.values()], run.doom
    if change is not None:
        changes.append(change)
    if run.job.is_query:
        doom = b""  # it has no effect to undo
    if outcome.state is None and (run.has_commanded or run.has_leaked_tasks):
        doom = doom or outcome.answer  # only an abort undoes the work of callees and leaked tasks
    size_bytes = 0
    for each in changes:
        size_bytes += each.size_bytes
    if size_bytes > wire.RESULT_BYTES_MAX:
        changes, doom = [], failed("its transaction is too large; nothing changed")
    status, doom = (Status.CONFLICT, b"") if run.is_conflict else (Status.DONE, doom)
    return Reply(0, status, outcome.answer, changes, doom, list(run.job.lost))
