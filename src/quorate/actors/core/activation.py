"""One living actor. It loads its record, runs one command at a time, and answers queries.

Invariants:
    * no reply to a command leaves before the save of all that the command has seen
    * a query sees the last save; if others may know of a later one, it reads the record
    * an answer that no save backs is a read, and leaves only while the hold is sure
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from quorate.actors.core.agenda import MAIL
from quorate.actors.core.backlog import Backlog
from quorate.actors.core.batch import BATCH_MAX, Batch
from quorate.actors.core.code import Done, Instance, Outcome
from quorate.actors.core.joining import Joins
from quorate.actors.core.ledger import Ledger
from quorate.actors.core.trials import Trials
from quorate.actors.core.turn import Job, Turn
from quorate.client.core import requests
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.wire import Ask, Change, Ending, Status
from quorate.errors import QuorateError
from quorate.objects.wire import failed
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, partition_of
from quorate.protocol.actor_records import Letter, Record, State

if TYPE_CHECKING:
    from quorate.actors.core.partition import Partition


class Activation:
    """An actor in the memory of its worker. One fiber does all but its queries.

    Attributes:
        ledger: None until it is loaded, and whenever memory may differ from the znode.
        turn: the command that is running, or whose save is under way.
        used_ms: the date of its latest job.
        is_working: its fiber is running.
        is_telling: a save is under way that also changes znodes which others read.
        wants_rest: it ends before its next command.
        refusals: how many saves in a row were refused.
    """

    is_working = is_telling = wants_rest = _is_rung = False
    used_ms = refusals = _resume_ms = 0

    def __init__(self, partition: Partition, actor: Actor) -> None:
        self.partition, self.actor = partition, actor
        self.backlog, self.joins, self.trials = Backlog(self), Joins(self), Trials(self)
        self.ledger: Ledger | None = None
        self.turn: Turn | None = None
        self._worker, self._host, self._store = partition.worker, partition.host, partition.store
        self._instance: Instance | None = None
        self.batch: Batch | None = None
        self._queries: dict[Job, bool] = {}  # whether each has begun
        self._worker.counts["activations"] += 1

    # ---- arrivals ------------------------------------------------------------------------------

    def queued(self, ask: Ask) -> int:
        """How many calls of this one's sort are waiting."""
        if ask.is_query:
            return len(self._queries)
        return len(self.backlog.calls if ask.joint is None else self.joins.queue)

    def on_call(self, job: Job) -> None:
        """Take a call."""
        self._touch()
        if job.is_query:
            self._queries[job] = False
            if self.ledger is not None and self._instance is not None:
                self._begin_query(job, self.ledger)
                return
        elif job.joint is None:
            self.backlog.calls.append(job)
        self._wake()
        if job.joint is not None and not job.is_query:
            self.joins.on_call(job)

    def on_rung(self) -> None:
        """A message or a reminder may be due."""
        self._is_rung = True
        self._touch()
        self._wake()

    def confirm(self, call: str) -> None:
        """The caller has this call's answer, so the next save need not keep it."""
        if self.ledger is not None:
            self.ledger.record.answers.pop(call, None)

    def rest(self) -> None:
        """End, unless it has work."""
        self._touch()
        if not self.is_working and not self._queries:
            self.wants_rest = True
            self._wake()

    def defer(self, pause_ms: int) -> None:
        """Run only joined calls and queries for a while."""
        self._resume_ms = self._host.now_ms() + pause_ms

    @property
    def is_idle(self) -> bool:
        """Whether nothing runs, and no deferred job waits."""
        return not (self.is_working or self._queries or self._resume_ms >= self._host.now_ms())

    def _touch(self) -> None:
        self.used_ms, active = self._host.date_ms(), self._worker.active
        active[self] = None
        active.move_to_end(self)

    def _wake(self) -> None:
        if not self.is_working:
            self.is_working = True
            # Not at once: the calls that have arrived together share a save.
            self._host.later(0, partial(self.partition.fibers.advance, self._work()))

    # ---- its fiber -----------------------------------------------------------------------------

    def _work(self) -> Steps[None]:
        partition, has_rested = self.partition, False
        while True:
            ledger = self.ledger
            if ledger is None:
                if has_rested and not self._is_wanted():
                    break
                has_rested = False
                yield from self._load()
            elif self._queries and not all(self._queries.values()):
                yield from self._admit_queries(ledger)
            elif self.wants_rest:
                yield from self._rest(ledger)
                has_rested = True
            elif self.joins.queue and self._is_turn_of_joins(ledger):
                yield from self.joins.serve(ledger)
            elif partition.is_closing or self._is_deferred():
                break
            elif self.backlog.has_unread:
                yield from self.backlog.read()
            elif self.backlog.peek(ledger) is not None:
                yield from Batch(self, ledger).run()
                self.on_step_over()
            else:
                break
        self._fall_asleep()

    def _is_turn_of_joins(self, ledger: Ledger) -> bool:
        if self.partition.is_closing or not (self.backlog.has_unread or self.backlog.peek(ledger)):
            self.joins.streak = 0
        elif self.joins.go_first or self._is_deferred():
            self.joins.streak += 1
        else:
            return False
        return True

    def _is_deferred(self) -> bool:
        if self._resume_ms and self._resume_ms <= self._host.now_ms():
            self._resume_ms = 0
        return self._resume_ms > 0

    def _is_wanted(self) -> bool:
        has_calls = self.backlog.calls or self.joins.queue or self._queries
        return bool(has_calls) or self._is_rung or self.backlog.has_unread

    def _fall_asleep(self) -> None:
        agenda, key = self.partition.agenda, self.actor.key
        self.is_working = False
        if self.ledger is not None and not self._resume_ms:
            agenda.review(key, self.ledger.record.reminders)
        if self.partition.is_closing:
            self.backlog.refuse_calls()
        elif self.ledger is None:
            del self.partition.active[key], self._worker.active[self]
        elif self._resume_ms:
            self._host.later(max(self._resume_ms - self._host.now_ms(), 1), self._resume)
        elif self.ledger.defect:  # the next job reads it again; somebody may repair it
            if self.ledger.is_foreign and key in agenda.alarms:
                agenda.pause(key, MAIL)
            self.ledger = None
        if self._is_rung and agenda.alarms.get(key, 0) > self._host.date_ms():
            agenda.expect(key, agenda.alarms[key])  # the clock may have been set back
        self._is_rung &= self._resume_ms > 0
        agenda.on_woken(key)

    def _resume(self) -> None:
        if self.partition.active.get(self.actor.key) is self:
            self._wake()

    def on_step_over(self) -> None:
        """A batch or a joined command is over."""
        self.turn = self.batch = None
        self.partition.agenda.on_woken(self.actor.key)

    def _load(self) -> Steps[None]:
        partition, actor = self.partition, self.actor
        self.backlog.forget_letters()
        self._worker.counts["loads"] += 1
        if partition.has_joined:
            znode = yield from self._store.latest(actor.path("state"))
        else:
            (znode,) = yield from self._store.read(requests.get, actor.path("state"))
        ledger = Ledger(partition.code, znode)
        known_ms, due_ms = partition.agenda.alarms.get(actor.key, 0), ledger.alarm_ms
        if not ledger.is_foreign and (known_ms != due_ms or (due_ms and self.refusals)):
            # A commit in doubt, or an operator, has changed the record or the alarm.
            dates = (known_ms, due_ms)
            stats = yield from self._store.read(requests.exists, *map(actor.alarm, dates))
            if stats[0] and stats[1] and known_ms != due_ms:
                yield from partition.commit([self._store.deletion(actor.alarm(known_ms))])
            known_ms = due_ms if stats[1] else known_ms if stats[0] else 0
            partition.agenda.set_alarm(actor.key, known_ms)
            ledger.is_dirty = known_ms != due_ms
        trial = yield from self.trials.read(BATCH_MAX)
        if ledger.is_dirty or self.trials.exists:
            if not (yield from Batch(self, ledger).tidy(trial)):
                yield self._store.sleep(self._resume_ms - self._host.now_ms())
                return
            self.batch = None
        self.ledger = ledger

    def _rest(self, ledger: Ledger) -> Steps[None]:
        instance, self._instance, self.wants_rest = self._instance, None, False
        self.backlog.forget_letters()
        self.partition.agenda.review(self.actor.key, ledger.record.reminders)
        if instance is not None:
            yield partial(self._call, instance.exit, b"__aexit__")
        if ledger.is_superfluous and not self.partition.has_doubted:
            deletion = self._store.deletion(self.actor.path("state"), ledger.version)
            yield from self.partition.commit([deletion])
        self.ledger = None

    def abandon(self) -> None:
        """The hold is over: send every call on to the next holder."""
        if self.turn is not None:
            self.turn.tell(Ending.UNKNOWN)
            self.turn.job.reply(Status.AGAIN)
        for job in self.batch.jobs if self.batch is not None else ():
            job.reply(Status.AGAIN)
        for job in self._queries:
            job.reply(Status.MOVED)
        self.backlog.refuse_calls()
        self.joins.abandon()
        self.trials.abandon()
        self._worker.active.pop(self, None)

    def end(self) -> None:
        """Run ``__aexit__``, after ``abandon``."""
        instance, self._instance = self._instance, None
        if instance is not None:
            self._call(instance.exit, b"__aexit__", lambda _: None)

    # ---- methods -------------------------------------------------------------------------------

    def _call(self, begin: Callable[[Turn, Done], Stop | None], asked: bytes, then: Done) -> None:
        job = Job(f"{self.actor.kind}/{self.actor.key}/{self.partition.hold.fence}", 0, asked)
        Turn(self, job).run(begin, then)

    def _open(self, ledger: Ledger) -> Steps[Instance | Outcome]:
        """The object, or why there is none."""
        if ledger.state is None:
            return _unloadable(ledger.defect)
        if self._instance is None:
            instance = self.partition.code.instance()
            outcome = yield partial(
                self._call, partial(instance.enter, ledger.state), b"__aenter__"
            )
            if outcome.state is None:
                return _unloadable(outcome.reason)
            self._instance = instance
            for job in self._waiting_queries():
                self._begin_query(job, ledger)
        return self._instance

    def execute(self, ledger: Ledger, job: Job) -> Steps[tuple[Turn, Outcome, bool]]:
        """Run a command, and put its effects into the ledger; the flag says that it has some."""
        turn = self.turn = Turn(self, job, is_command=True)
        instance = yield from self._open(ledger)
        if isinstance(instance, Outcome):
            return turn, instance, False
        assert ledger.state is not None
        outcome: Outcome = yield partial(turn.run, partial(instance.command, ledger.state))
        self._worker.counts["commands"] += not turn.has_stepped_back
        if job.joint is None and not turn.has_stepped_back:
            self.joins.streak = 0
        if outcome.state is None:
            return turn, outcome, False
        try:
            ledger.posts += yield from self._posts_of(turn)
        except QuorateError as error:
            reason = f"its message cannot be sent: {error}"
            return turn, Outcome(failed(reason), reason=reason), False
        has_effect = ledger.set_state(outcome.state) or bool(turn.sends or turn.changes)
        for name, reminder in turn.reminders.items():
            has_effect |= ledger.set_reminder(name, reminder)
        ledger.is_dirty |= has_effect
        return turn, outcome, has_effect

    def _posts_of(self, turn: Turn) -> Steps[list[tuple[Actor, bytes]]]:
        posts = []
        for kind, key, asked in turn.sends:
            partitions = yield from self._store.prepare(kind, self._worker.settings.partitions)
            letter = Letter(self._host.unique(12).hex(), asked, self._host.date_ms())
            posts.append((Actor(kind, partition_of(key, partitions), key), records.encode(letter)))
        return posts

    def change(self, ledger: Ledger) -> Change:
        """What a save would write now."""
        alarm_ms = self.partition.agenda.alarms.get(self.actor.key, 0)
        return ledger.change(self.actor, alarm_ms, self._host.date_ms())

    def on_saved(self, ledger: Ledger, change: Change) -> None:
        """Note that this change is committed."""
        ledger.on_saved(change)
        self.partition.agenda.set_alarm(self.actor.key, change.alarms[1])

    # ---- queries -------------------------------------------------------------------------------

    def _waiting_queries(self) -> list[Job]:
        return [job for job, has_begun in self._queries.items() if not has_begun]

    def _admit_queries(self, ledger: Ledger) -> Steps[None]:
        instance = yield from self._open(ledger)
        for job in self._waiting_queries():
            if isinstance(instance, Outcome):
                self._answer(job, instance)
            else:
                self._begin_query(job, ledger)

    @property
    def is_in_doubt(self) -> bool:
        """Whether others may learn of a commit before this activation does."""
        return self.is_telling or self.joins.joint is not None

    def _begin_query(self, job: Job, ledger: Ledger) -> None:
        self._queries[job] = True
        if self.joins.is_within(job.joint):
            self._ask(job, ledger.state)
        elif self.is_in_doubt:
            self.partition.fibers.advance(self._ask_of_record(job))
        else:
            self._ask(job, ledger.saved_state)

    def _ask_of_record(self, job: Job) -> Steps[None]:
        data = yield from self._store.read_latest(self.actor.path("state"))
        record = Record() if data is None else records.decode(data, Record)
        self._ask(job, None if record is None else self.partition.code.fit(record.state))

    def _ask(self, job: Job, state: State | str | None) -> None:
        if self._instance is None or not isinstance(state, State) or not self.partition.is_sure:
            del self._queries[job]
            job.reply(Status.MOVED)
        else:
            self._worker.counts["queries"] += 1
            Turn(self, job).run(partial(self._instance.query, state), partial(self._answer, job))

    def _answer(self, job: Job, outcome: Outcome) -> None:
        del self._queries[job]
        job.reply(Status.DONE, outcome.answer)


def _unloadable(reason: str) -> Outcome:
    reason = f"it cannot be loaded: {reason}"
    return Outcome(failed(reason), reason=reason)
