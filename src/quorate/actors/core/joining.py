"""An actor as part of another one's command.

It runs the transaction's commands, returns what it would write, and takes no other command until
it hears the outcome. If it hears none, it writes its old record again. The transaction names the
record's version too, so only one of the two writes can happen, and nobody has to wait.

An actor that keeps a call waiting, and waits itself, passes on who is behind it (Chandy, Misra and
Haas, 1983). When that goes round a cycle, its youngest transaction is undone. In case it does not,
every cycle has a younger one that waits for an older one, and that is undone after ``PATIENCE_MS``.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.actors.core.ledger import Ledger, parts_of
from quorate.actors.core.turn import Job, Turn, cycle
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import (
    RESULT_BYTES_MAX,
    Behind,
    Change,
    Ending,
    Joint,
    Over,
    Reply,
    Status,
)
from quorate.client.errors import BadVersion, NodeExists, NoNode
from quorate.objects.wire import failed

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation

PATIENCE_MS: Final = 250
STREAK_MAX: Final = 16
BEHIND_MAX: Final = 64
LOOK_MS: Final = 100
COMMIT_MS: Final = 10_000
"""How long a joined actor allows for the commit, beyond the first actor's time to run."""


class Joins:
    """The joined calls of one activation.

    Attributes:
        queue: those that have not begun, with the times of their arrival.
        joint: the transaction that it has joined.
        is_expected: a call from the same worker is on its way.
        streak: how many transactions it has served while a job of its own was waiting.
    """

    def __init__(self, activation: Activation) -> None:
        self.queue: dict[Job, int] = {}
        self.joint: Joint | None = None
        self.is_expected, self.streak = False, 0
        self._activation, self._partition = activation, activation.partition
        self._host = self._partition.host
        self._turns: list[Turn] = []
        self._ending: Ending | None = None
        self._resume: Callable[[], None] = lambda: None

    @property
    def go_first(self) -> bool:
        """They keep other actors waiting, but must not starve the actor's own jobs."""
        return self.streak < STREAK_MAX

    def is_within(self, joint: Joint | None) -> bool:
        """Whether it has joined this transaction."""
        return self.joint is not None and joint is not None and joint.id == self.joint.id

    def on_call(self, job: Job) -> None:
        """Queue a call."""
        assert job.joint is not None
        self.queue[job], self.is_expected = self._host.now_ms(), False
        job.behind = dict.fromkeys(job.joint.held, job.joint.age)
        self._resume()
        self._look_after(job)

    def on_over(self, over: Over) -> None:
        """Hear the outcome of a transaction."""
        for job in list(self.queue):
            if job.joint is not None and job.joint.id == over.joint:
                self._refuse(job)
        if self.joint is not None and self.joint.id == over.joint and self._ending is None:
            self._ending = over.ending
            if (turn := self._activation.turn) is not None:
                turn.cancel()
            self._resume()

    def abandon(self) -> None:
        """The hold is over, so no transaction that it has joined can commit any more."""
        for job in list(self.queue):
            self._refuse(job)
        for turn in self._turns:
            turn.tell(Ending.UNKNOWN)

    def _refuse(self, job: Job) -> None:
        del self.queue[job]
        job.reply(Status.CONFLICT)

    # ---- deadlocks -----------------------------------------------------------------------------

    def _look_after(self, job: Job) -> None:
        if job in self.queue:
            self._judge(job)
        if job in self.queue and self._activation.is_working:
            self._host.later(PATIENCE_MS, partial(self._look_after, job))

    def on_behind(self, news: Behind) -> None:
        """Hear who waits for a transaction, whose call may be waiting here."""
        for job in list(self.queue):
            if job.joint and job.joint.id == news.joint and len(job.behind) < BEHIND_MAX:
                job.behind = dict(news.actors) | job.behind
                self._judge(job)

    def judge(self) -> None:
        """Look for a cycle among the calls that wait for this actor."""
        for job in list(self.queue):
            self._judge(job)

    def _judge(self, job: Job) -> None:
        turn, theirs = self._activation.turn, job.joint
        mine = self.joint or (turn.joint if turn else None)
        if job.is_cut_off or job.due_ms <= self._host.now_ms():
            self._refuse(job)
        elif mine is None or theirs is None:
            return
        elif mine.id == theirs.id:
            if turn is not None and turn.waits_for(theirs.chain):  # two branches of one command
                del self.queue[job]
                job.reply(Status.DONE, failed(cycle([*theirs.chain, turn.actor, theirs.chain[-1]])))
        elif mine.age < theirs.age:
            is_late = self._host.now_ms() - self.queue[job] >= PATIENCE_MS
            closed = [actor for actor, age in job.behind.items() if age == theirs.age]
            if is_late or (turn is not None and turn.waits_for(closed)):
                self._refuse(job)
        if job in self.queue and turn is not None:
            turn.pass_on(job.behind)

    # ---- a transaction -------------------------------------------------------------------------

    def serve(self, ledger: Ledger) -> Steps[None]:
        """Take part in the first waiting transaction."""
        activation, job = self._activation, next(iter(self.queue))
        if job.is_cut_off or ledger.defect:
            del self.queue[job]
            job.reply(Status.DONE, failed(f"it cannot be loaded: {ledger.defect}"))
            return
        self._partition.has_joined = True
        before = ledger.state, ledger.record.state, ledger.record.reminders
        self.joint, self._ending, joining = job.joint, None, self._host.unique(8)
        event: Job | Ending = job
        while isinstance(event, Job):
            del self.queue[event]
            change = yield from self._step(ledger, event, joining)
            event = yield from self._wait(event)
        self.joint, turns, self._turns = None, self._turns, []
        for turn in turns:
            turn.tell(event)
        if event is Ending.COMMITTED:
            activation.on_saved(ledger, change)
            activation.wants_rest |= any(turn.wants_rest for turn in turns)
        elif event is Ending.ABORTED:
            ledger.state, ledger.record.state, ledger.record.reminders = before
            ledger.posts, ledger.is_dirty = [], False
        else:
            activation.ledger = None  # queries wait for what comes of it
            activation.refusals = activation.refusals or 1
            yield from self._resolve(ledger)

    def _step(self, ledger: Ledger, job: Job, joining: bytes) -> Steps[Change]:
        activation = self._activation
        turn, outcome, _ = yield from activation.execute(ledger, job)
        self._turns.append(turn)
        if outcome.state is None:
            turn.wants_rest = False
            # Only the abort takes back what its callees have done, or its strays may do.
            if turn.changes or turn.has_strays:
                turn.doom = turn.doom or outcome.answer
        change = activation.change(ledger)
        change.hold = self._partition.hold.path.rpartition("/")[2]
        change.joining, change.step = joining, len(self._turns)
        changes = [*turn.changes.values(), change]
        if sum(each.size_bytes for each in changes) > RESULT_BYTES_MAX:
            changes, turn.doom = [], failed("its transaction is too large; nothing changed")
        status = Status.CONFLICT if turn.is_conflict else Status.DONE
        doom = b"" if turn.is_conflict else turn.doom
        job.send(Reply(0, status, outcome.answer, changes, doom, list(job.lost)))
        activation.on_step_over()
        return change

    def _wait(self, last: Job) -> Steps[Job | Ending]:
        """The transaction's next call, or its outcome."""
        joint, store = last.joint, self._partition.store
        assert joint is not None
        due_ms = self._host.now_ms() + joint.span_ms + COMMIT_MS
        look_ms = self._host.now_ms() + LOOK_MS
        while self._ending is None:
            for job in self.queue:
                if self.is_within(job.joint):
                    return job
            if self._host.now_ms() < look_ms:
                yield self._sleep
                continue
            if last.is_cut_off or self._host.now_ms() > due_ms:
                return Ending.UNKNOWN
            if isinstance((yield store.send(requests.exists(*store.at(joint.hold)))), NoNode):
                break
            look_ms = self._host.now_ms() + LOOK_MS
        return Ending.UNKNOWN if self._ending is None else self._ending

    def _sleep(self, resume: Callable[[], None]) -> None:
        stop = self._host.later(LOOK_MS, resume)

        def wake() -> None:
            stop()
            resume()

        self._resume = wake

    def _resolve(self, ledger: Ledger) -> Steps[None]:
        """Make the commit impossible, unless it has happened."""
        partition = self._partition
        partition.has_doubted = True
        partition.worker.counts["doubts"] += 1
        same = Change(self._activation.actor, ledger.version, ledger.data, (0, 0), [])
        error = yield from partition.commit(parts_of(partition.store, same))
        if error is not None and not isinstance(error, (BadVersion, NodeExists, NoNode)):
            raise error  # the end of the hold does the same
