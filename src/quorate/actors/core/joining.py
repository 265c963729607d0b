"""An actor as a participant in the transaction of another actor's command.

The participant runs the transaction's calls, returns what it would write, and takes no other
command until it hears the outcome. If it hears none, it writes its old record again. The commit
checks the record's version too, so only one of the two writes can succeed, and nobody blocks.

Deadlocks are found by edge chasing (Chandy, Misra and Haas, 1983): an actor that awaits a callee
tells it which actors wait in turn. When such a probe completes a cycle, the youngest transaction is
undone. As a fallback, so is any transaction that waits ``PATIENCE_MS`` for an older one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from quorate.actors.core.backlog import Backlog
from quorate.actors.core.executor import Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import MethodRun, Outcome, describe_cycle
from quorate.actors.core.record import CachedRecord, parts_of
from quorate.actors.core.wakeups import WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors import wire
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Change, Ending, Joint, Reply, Status
from quorate.client.errors import BadVersion, NodeExists, NoNode
from quorate.objects.wire import failed
from quorate.protocol.actor_layout import Actor

PATIENCE_MS: Final = 250
STREAK_MAX: Final = 16
BEHIND_MAX: Final = 64
POLL_MS: Final = 100
COMMIT_MS: Final = 10_000
"""How long a joined actor allows for the commit, beyond the first actor's time to run."""


class _Waiting(NamedTuple):
    since_ms: int
    behind: dict[Actor, wire.Age]  # the actors that wait for the call, as in ``Behind``


class JoinedCalls:
    """Queues and serves the calls that other actors' commands make to one actor."""

    def __init__(
        self,
        hold: Hold,
        wakeups: WakeupSchedule,
        executor: Executor,
        announce_call: Callable[[Actor], None],
    ) -> None:
        self.queue: dict[Job, _Waiting] = {}  # the calls that have not begun, oldest first
        self.joint: Joint | None = None  # the transaction that the actor has joined
        self._hold, self._host, self._wakeups = hold, hold.host, wakeups
        self._executor, self._announce_call = executor, announce_call
        self._is_expected = False  # a call from this same worker is on its way
        self._streak = 0  # transactions served in a row while the actor's own jobs waited
        self._runs: list[MethodRun] = []
        self._ending: Ending | None = None
        self._resume: Callable[[], None] = lambda: None

    def has_joined(self, joint: Joint | None) -> bool:
        """Whether the actor is currently a participant in the transaction ``joint``."""
        return self.joint is not None and joint is not None and joint.id == self.joint.id

    def on_call(self, job: Job) -> None:
        """Queue a joined call, and check it for a deadlock for as long as it waits."""
        assert job.joint is not None
        behind = dict.fromkeys(job.joint.held, job.joint.age)
        self.queue[job], self._is_expected = _Waiting(self._host.now_ms(), behind), False
        self._resume()
        self._keep_checking(job)

    def on_over(self, over: wire.Over) -> None:
        """Handle the end of a transaction: refuse its queued calls, and stop taking part in it."""
        for job in list(self.queue):
            if job.joint is not None and job.joint.id == over.joint:
                self._refuse(job)
        if self.joint is not None and self.joint.id == over.joint and self._ending is None:
            self._ending = over.ending
            if (run := self._executor.command) is not None:
                run.cancel()
            self._resume()

    def abandon(self) -> None:
        """Refuse the queued calls and release all callees, because the partition is given up."""
        for job in list(self.queue):
            self._refuse(job)
        for run in self._runs:
            run.release_callees(Ending.UNKNOWN)

    def _refuse(self, job: Job) -> None:
        del self.queue[job]
        job.reply(Status.CONFLICT)

    # ---- priority: joined calls keep other actors waiting, but must not starve the backlog -----

    def claim_actor(self, backlog: Backlog, record: CachedRecord) -> bool:
        """Decide whether the actor serves a joined call next, rather than a job of ``backlog``."""
        if self._hold.is_closing or not (backlog.has_unread or backlog.peek(record)):
            self._streak = 0
        elif self._streak < STREAK_MAX or backlog.is_deferred():
            self._streak += 1
        else:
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

    def _keep_checking(self, job: Job) -> None:
        if job in self.queue:
            self._check_deadlock(job)
        if job in self.queue:
            self._host.later(PATIENCE_MS, partial(self._keep_checking, job))

    def on_behind(self, news: wire.Behind) -> None:
        """Handle a deadlock probe: note who waits for a call queued here, and look for a cycle."""
        for job, (since_ms, behind) in list(self.queue.items()):
            if job.joint and job.joint.id == news.joint and len(behind) < BEHIND_MAX:
                self.queue[job] = _Waiting(since_ms, dict(news.actors) | behind)
                self._check_deadlock(job)

    def on_awaiting(self, callee: Actor) -> None:
        """Look for deadlocks now that the actor's command awaits ``callee``; announce the call."""
        for job in list(self.queue):
            self._check_deadlock(job)
        self._announce_call(callee)

    def _check_deadlock(self, job: Job) -> None:
        """Refuse a queued call that has expired or may be deadlocked; else forward its probe."""
        run, theirs = self._executor.command, job.joint
        mine = self.joint or (run.joint if run else None)
        if job.is_disconnected or job.due_ms <= self._host.now_ms():
            self._refuse(job)
        elif mine is None or theirs is None:
            return
        elif mine.id == theirs.id:
            if run is not None and run.waits_for(theirs.chain):  # two branches of one command
                del self.queue[job]
                cycle = [*theirs.chain, run.actor, theirs.chain[-1]]
                job.reply(Status.DONE, failed(describe_cycle(cycle)))
        elif mine.age < theirs.age:
            since_ms, behind = self.queue[job]
            is_late = self._host.now_ms() - since_ms >= PATIENCE_MS
            closed = [actor for actor, age in behind.items() if age == theirs.age]
            if is_late or (run is not None and run.waits_for(closed)):
                self._refuse(job)
        if job in self.queue and run is not None:
            run.forward_waiters(self.queue[job].behind)

    # ---- a transaction -------------------------------------------------------------------------

    def serve(self, record: CachedRecord) -> Steps[Ending]:
        """Join the first waiting call's transaction, run its calls, and return its outcome."""
        job = next(iter(self.queue))
        if job.is_disconnected or record.defect:
            del self.queue[job]
            job.reply(Status.DONE, failed(f"it cannot be loaded: {record.defect}"))
            return Ending.ABORTED
        assert self.joint is None and not record.is_dirty, "an abort must undo nothing else"
        self._hold.note_join()
        self.joint, self._ending, joining = job.joint, None, self._host.unique(8)
        event: Job | Ending = job
        wants_exit = False
        while isinstance(event, Job):
            del self.queue[event]
            run, outcome, _ = yield from self._executor.execute(record, event, self)
            self._runs.append(run)
            wants_exit |= run.wants_exit and outcome.state is not None
            change = record.change(self._wakeups.alarms, self._host.date_ms())
            change.hold = self._hold.lock.path.rpartition("/")[2]
            change.joining, change.step = joining, len(self._runs)
            event.send(_reply_of(run, outcome, change))
            self._executor.forget_command()
            self._wakeups.on_progress(record.actor.key)
            event = yield from self._wait(event)
        self.joint, runs, self._runs = None, self._runs, []
        for run in runs:
            run.release_callees(event)
        if event is Ending.COMMITTED:
            record.on_saved(change)
            self._wakeups.set_alarm(record.actor.key, change.alarms[1])
            if wants_exit:
                self._executor.request_exit()
        elif event is Ending.ABORTED:
            record.roll_back()
        return event

    def _wait(self, last: Job) -> Steps[Job | Ending]:
        """Wait for the transaction's next call or its outcome; UNKNOWN if its caller is gone."""
        joint, store = last.joint, self._hold.store
        assert joint is not None
        due_ms = self._host.now_ms() + joint.span_ms + COMMIT_MS
        poll_ms = self._host.now_ms() + POLL_MS
        while self._ending is None:
            for job in self.queue:
                if self.has_joined(job.joint):
                    return job
            if self._host.now_ms() < poll_ms:
                yield self._sleep
                continue
            if last.is_disconnected or self._host.now_ms() > due_ms:
                return Ending.UNKNOWN
            if isinstance((yield store.send(requests.exists(*store.at(joint.hold)))), NoNode):
                break
            poll_ms = self._host.now_ms() + POLL_MS
        return Ending.UNKNOWN if self._ending is None else self._ending

    def _sleep(self, resume: Callable[[], None]) -> None:
        stop = self._host.later(POLL_MS, resume)

        def wake() -> None:
            stop()
            resume()

        self._resume = wake

    def prevent_commit(self, record: CachedRecord) -> Steps[None]:
        """Rewrite the saved record, so that a transaction in doubt fails unless it committed."""
        self._hold.note_join(is_in_doubt=True)
        self._hold.counts["doubts"] += 1
        same = Change(record.actor, record.version, record.data, (0, 0), [])
        error = yield from self._hold.commit(parts_of(self._hold.store, same))
        if error is not None and not isinstance(error, (BadVersion, NodeExists, NoNode)):
            raise error  # ends the hold, which also prevents the commit


def _reply_of(run: MethodRun, outcome: Outcome, change: Change) -> Reply:
    """The reply to a joined call, with what the actor and its own callees would write."""
    changes, doom = [*run.changes.values(), change], run.doom
    if outcome.state is None and (run.changes or run.has_leaked_tasks):
        doom = doom or outcome.answer  # only an abort undoes the work of callees and leaked tasks
    if sum(each.size_bytes for each in changes) > wire.RESULT_BYTES_MAX:
        changes, doom = [], failed("its transaction is too large; nothing changed")
    status, doom = (Status.CONFLICT, b"") if run.is_conflict else (Status.DONE, doom)
    return Reply(0, status, outcome.answer, changes, doom, list(run.job.lost))
