"""Some jobs of one actor, and the one transaction that saves them.

Commands that never suspend run back to back and share a save. Any other has a save of its own, so
that its I/O follows only what is saved. The transaction has the record, the alarm, the messages
sent, the deletion of those consumed, and the changes of the actors that have joined.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from quorate.actors.core.agenda import MAIL
from quorate.actors.core.code import Outcome
from quorate.actors.core.ledger import Ledger, parts_of
from quorate.actors.core.trials import is_convicted
from quorate.actors.core.turn import Job, Turn
from quorate.client.core import requests
from quorate.client.core.actors.caller import LOSSES_MAX
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import Change, Ending, Status
from quorate.client.core.participant import TRANSIENT
from quorate.client.errors import BadVersion, Conflict, NodeExists, NoNode
from quorate.errors import QuorateError
from quorate.objects.wire import failed
from quorate.protocol import actor_records as records
from quorate.protocol.actor_records import Letter, Trial

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation

BATCH_MAX: Final = 256
BATCH_BYTES_MAX: Final = 128 << 10
REASON_MAX: Final = 1_000
REFUSALS_MAX: Final = 20
"""After so many refused saves in a row, a new hold reads and repairs everything."""
ASIDE: Final = b"a"
"""Begins the kept answer of a call that was set aside."""

_OUTDATED: Final = (BadVersion, NoNode, NodeExists)
_CURABLE: Final = (*_OUTDATED, Conflict, *TRANSIENT)
_FORGOTTEN: Final = b"it was sent again too late to tell whether it has happened"
_ENDS_WORKERS: Final = "several workers have ended or stalled while they ran it"


class Batch:
    """Used once, for ``run`` or ``tidy``. Both return whether the save has happened."""

    def __init__(self, activation: Activation, ledger: Ledger) -> None:
        activation.batch = self
        self.jobs: list[Job] = []
        self._activation, self._ledger, self._actor = activation, ledger, activation.actor
        self._partition, self._backlog = activation.partition, activation.backlog
        self._store, self._agenda = self._partition.store, self._partition.agenda
        self._counts = self._partition.worker.counts
        self._parts: list[requests.Request[Any]] = []  # for messages that it has read
        self._consumed: list[str] = []
        self._asides: list[str] = []
        self._turn: Turn | None = None  # the one with joined actors
        self._size_bytes, self._has_run = 0, False

    def run(self) -> Steps[bool]:
        """Run the next jobs, save them, and answer their callers."""
        activation, backlog, awaits = self._activation, self._backlog, self._partition.code.awaits
        is_tried = False
        while (job := backlog.peek(self._ledger)) is not None and not self._is_full():
            is_alone = awaits(job.asked) or activation.refusals > 0
            if self._has_run and (is_alone or job.is_suspect > is_tried):
                break
            backlog.take(job)
            self.jobs.append(job)
            if self._is_known(job):  # under a trial, it could be set aside although it has happened
                continue
            if job.is_suspect and not self._has_run:
                is_tried = True
                is_alone |= yield from activation.trials.begin(job)
            self._has_run = True
            if not (yield from self._run(job)) or is_alone or activation.wants_rest:
                break
        return (yield from self._save())

    def _is_full(self) -> bool:
        return len(self.jobs) >= BATCH_MAX or self._size_bytes >= BATCH_BYTES_MAX

    def tidy(self, trial: Trial | None) -> Steps[bool]:
        """Save what loading has found: a wrong alarm, or the trial of an earlier holder."""
        if trial is not None and (letter := trial.letter) is not None and is_convicted(trial):
            mail = self._agenda.mail.get(self._actor.key, ())
            if not trial.mail or trial.mail in mail:
                self._set_aside(replace(letter, reason=_ENDS_WORKERS), trial.mail, is_fatal=True)
        return (yield from self._save())

    # ---- one job -------------------------------------------------------------------------------

    def _run(self, job: Job) -> Steps[bool]:
        """Return whether another job may follow it in this batch."""
        ledger, posted = self._ledger, len(self._ledger.posts)
        if len(job.lost) >= LOSSES_MAX:
            self._set_aside(job.as_letter(_ENDS_WORKERS), job.mail, is_fatal=True)
            self._is_known(job)
            return False
        if job.letter is not None and job.letter.reminder is not None and not ledger.defect:
            if job.method not in ledger.record.reminders:
                ledger.set_reminder(job.method, job.letter.reminder)
            self._consume(job.mail)
            return True
        turn, outcome, has_effect = yield from self._activation.execute(ledger, job)
        job.answer, job.status = outcome.answer, Status.DONE
        if outcome.state is None:
            turn.tell(Ending.ABORTED)
            self._on_failure(job, turn, outcome)
            return job.ask is not None and not turn.is_conflict
        self._turn = turn
        self._activation.wants_rest |= turn.wants_rest
        self._size_bytes += len(job.answer) + sum(len(it) + 100 for _, it in ledger.posts[posted:])
        if job.ask is None:
            self._on_run(job, is_replaced=job.method in turn.reminders)
        elif has_effect:
            ledger.keep_answer(job.id, job.date_ms, job.answer)
        return True

    def _is_known(self, job: Job) -> bool:
        """Answer a call that must not run again."""
        if job.ask is None:
            return False
        if (kept := self._ledger.record.answers.get(job.id)) is not None:
            self._counts["repeats"] += 1
            is_aside = kept[1][:1] == ASIDE
            job.status, job.answer = Status.UNKNOWN if is_aside else Status.DONE, kept[1][is_aside:]
        elif job.ask.is_repeat and self._ledger.may_have_forgotten(job.date_ms):
            job.status, job.answer = Status.UNKNOWN, _FORGOTTEN
        elif job.ask.is_repeat and self._ledger.is_foreign:
            job.status, job.answer = Status.UNKNOWN, self._ledger.defect.encode()
        else:
            return False
        return True

    def _on_run(self, job: Job, *, is_replaced: bool) -> None:
        """A message or a reminder has done its work."""
        if (reminder := job.reminder) is None:
            self._counts["messages"] += 1
            self._consume(job.mail)
            return
        self._counts["reminders"] += 1
        if not is_replaced:
            date_ms = reminder.due_ms if reminder.catches_up else self._partition.host.date_ms()
            due_ms = self._partition.code.following(reminder, max(date_ms, reminder.due_ms))
            following = None if due_ms is None else replace(reminder, due_ms=due_ms)
            self._ledger.set_reminder(job.method, following)
        elif (
            new := self._ledger.record.reminders.get(job.method)
        ) and new.due_ms <= reminder.due_ms:
            # The same occurrence again would save nothing, and so run without a pause.
            due_ms = max(self._partition.host.date_ms(), reminder.due_ms + 1)
            self._ledger.set_reminder(job.method, replace(new, due_ms=due_ms))

    def _on_failure(self, job: Job, turn: Turn, outcome: Outcome) -> None:
        if turn.is_conflict:
            self._counts["conflicts"] += not turn.has_stepped_back
            self.jobs.remove(job)
            self._backlog.put_back(job)
            self._activation.defer(1 << min(job.conflicts, 7))
            job.conflicts += not turn.has_stepped_back
        elif job.ask is not None:
            self._counts["failed_calls"] += 1
        elif not outcome.is_refusal:
            self._postpone(job, outcome.reason)
        elif job.mail:
            self._set_aside(job.as_letter(outcome.reason), job.mail, is_fatal=False)
        else:
            self._on_run(job, is_replaced=False)

    def _postpone(self, job: Job, reason: str) -> None:
        """Try a message or a reminder again later. A message says why, for operators."""
        self.jobs.remove(job)
        self._counts["retries"] += 1
        pause_ms = self._agenda.pause(self._actor.key, MAIL if job.mail else job.method)
        what = f"message {job.mail}" if job.mail else "reminder"
        self._partition.host.report(
            f"{self._actor}.{job.method}: the {what} runs again in {pause_ms / 1000:g} s: {reason}"
        )
        if job.mail:
            self._backlog.forget_letters()
        if job.letter is not None and job.letter.reason != reason[:REASON_MAX]:
            data = records.encode(replace(job.letter, reason=reason[:REASON_MAX]))
            at = self._store.at(self._backlog.path_of(job.mail))
            self._parts.append(requests.set_data(*at, data, None))

    def _consume(self, mail: str) -> None:
        self._parts.append(self._store.deletion(self._backlog.path_of(mail)))
        self._consumed.append(mail)

    def _set_aside(self, letter: Letter, mail: str, *, is_fatal: bool) -> None:
        ledger, method = self._ledger, records.method_of(letter.asked)
        data = records.encode(replace(letter, reason=letter.reason[:REASON_MAX]))
        path = self._actor.path("failed") + "-"
        self._parts.append(self._store.creation(path, data, sequential=True))
        self._size_bytes += len(data)
        text = f"it was set aside: {letter.reason}; see `quorate actors failed`"
        self._asides.append(f"{self._actor}.{method}: {text}")
        if mail:
            self._consume(mail)
        elif letter.reminder is not None:
            ledger.set_reminder(method, None)
        elif is_fatal:
            ledger.keep_answer(letter.id, letter.sent_ms, ASIDE + text.encode())

    # ---- the save ------------------------------------------------------------------------------

    def _save(self) -> Steps[bool]:
        activation, ledger, turn = self._activation, self._ledger, self._turn
        change = activation.change(ledger) if ledger.is_dirty and not ledger.is_foreign else None
        others = list(turn.changes.values()) if turn is not None else []
        changes = [change, *others] if change is not None else others
        parts = [part for each in changes for part in parts_of(self._store, each)]
        parts += self._parts + activation.trials.acquittal()
        error = None
        if parts:
            activation.is_telling = bool(others or ledger.posts or self._parts)
            self._counts["saves"] += 1
            error = yield from self._partition.commit(parts)
            activation.is_telling = False
        activation.trials.end(is_saved=error is None)
        if turn is not None:
            # The record that has changed may be a callee's, which must then be read again.
            refused = Ending.UNKNOWN if isinstance(error, _OUTDATED) else Ending.ABORTED
            turn.tell(Ending.COMMITTED if error is None else refused)
        if error is not None:
            activation.ledger = None
            yield from self._on_refused(error, changes)
            return False
        if change is not None:
            activation.on_saved(ledger, change)
        self._on_saved(is_backed=bool(parts))
        return True

    def _on_saved(self, *, is_backed: bool) -> None:
        key, is_right = self._actor.key, is_backed or self._partition.is_sure
        if self._has_run:
            self._activation.refusals = 0
        for mail in self._consumed:
            self._agenda.consume(key, mail)
        for text in self._asides:
            self._counts["set_aside"] += 1
            self._partition.host.report(text)
        for job in self.jobs:
            if job.ask is None:
                self._agenda.forgive(key, MAIL if job.mail else job.method)
            elif is_right:
                job.reply(job.status, job.answer, self._activation)
            else:
                job.reply(Status.AGAIN)

    def _on_refused(self, error: QuorateError, changes: list[Change]) -> Steps[None]:
        """Nothing was written. The jobs run again, alone; then an error that lasts is theirs."""
        activation, jobs = self._activation, self.jobs
        self._counts["refused_saves"] += 1
        activation.refusals += 1
        if self._has_run and not jobs:  # it was only the reason why a message waits
            activation.refusals = 0
            return
        if len(jobs) == 1 and not isinstance(error, _CURABLE):
            job, reason = jobs[0], f"it cannot be saved: {error}"
            activation.refusals = 0
            if job.ask is None:
                self._postpone(job, reason)
            elif job.ask.is_repeat:  # its answer may be the kept one
                job.reply(Status.UNKNOWN, reason.encode(errors="replace"))
            else:
                job.reply(Status.DONE, failed(reason))
            return
        if activation.refusals >= REFUSALS_MAX:
            raise error
        activation.defer(1 << min(activation.refusals - 1, 8))
        while jobs:
            self._backlog.put_back(jobs.pop())
        for receiver, _ in [post for each in changes for post in each.posts]:
            if isinstance(error, NoNode) and error.path == receiver.path("inbox") + "-":
                yield from self._store.repair(receiver.kind, receiver.partition)
                break
