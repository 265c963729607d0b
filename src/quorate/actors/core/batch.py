"""Some jobs of one actor, and the one transaction that saves them.

Commands that never suspend run back to back and share a save. Any other has a save of its own, so
that its I/O follows only what is saved. The transaction has the record, the alarm, the messages
sent, the deletion of those consumed, the receipts of idempotency keys, and the changes of the
actors that have joined.
"""

from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from quorate.actors.core.backlog import Backlog
from quorate.actors.core.crash_marks import CrashMark, is_fatal
from quorate.actors.core.executor import Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.joining import JoinedCalls
from quorate.actors.core.method_run import MethodRun, Outcome
from quorate.actors.core.peer import Confirm
from quorate.actors.core.record import ABSENT, CachedRecord, guards_of, is_current, parts_of
from quorate.actors.core.wakeups import MAIL, WakeupSchedule
from quorate.client.core import requests
from quorate.client.core.actors import receipts
from quorate.client.core.actors.caller import LOSSES_MAX
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.wire import DELETE, HOLD_IS_GONE, Change, Ending, Status
from quorate.client.core.recipes.participant import TRANSIENT
from quorate.client.errors import BadVersion, Conflict, NoAuth, NodeExists, NoNode
from quorate.errors import QuorateError
from quorate.objects.wire import RESULT, failed
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import folder_of
from quorate.protocol.actor_records import Letter, Receipt, Trial

BATCH_MAX: Final = 256
BATCH_BYTES_MAX: Final = 128 << 10
REASON_MAX: Final = 1_000
REFUSALS_MAX: Final = 20
"""After so many refused saves in a row, the partition is released, to be read and repaired anew."""
ASIDE: Final = b"a"
"""The first byte of the stored answer of a call that was set aside for crashing workers."""

_OUTDATED: Final = (BadVersion, NoNode, NodeExists)
RETRYABLE: Final = (*_OUTDATED, Conflict, *TRANSIENT)
_FORGOTTEN: Final = b"it was sent again too late to tell whether it has happened"
_ENDS_WORKERS: Final = "several workers have ended or stalled while they ran it"


class Batch:
    """Consecutive jobs of one actor that share a save. Call ``run``, then ``save``, once each.

    Attributes:
        refusals: how many of the actor's saves in a row were refused. If any, jobs run singly.
    """

    def __init__(
        self,
        record: CachedRecord,
        hold: Hold,
        wakeups: WakeupSchedule,
        backlog: Backlog,
        mark: CrashMark,
        refusals: int,
    ) -> None:
        self.jobs: list[Job] = []
        self.refusals = refusals
        self._record, self._actor, self._code = record, record.actor, record.code
        self._hold, self._host, self._store, self._counts = hold, hold.host, hold.store, hold.counts
        self._wakeups, self._backlog, self._mark = wakeups, backlog, mark
        self._parts: list[requests.Request[Any]] = []  # writes to ``inbox`` and ``failed``
        self._receipts: dict[str, Receipt | None] = {}  # by name, as read or about to be saved
        self._new_receipts: list[requests.Request[Any]] = []
        self._changes: list[Change] = []
        self._consumed: list[str] = []
        self._holds: dict[str, None] = {}  # the znodes of the holds that guard its calls
        self._warnings: list[str] = []  # one for each job that is set aside; logged after the save
        self._last_run: MethodRun | None = None  # no earlier run of the batch can have callees
        self._size_bytes, self._has_run = 0, False

    def run(self, executor: Executor, joins: JoinedCalls) -> Steps[None]:
        """Run as many of the backlog's jobs as can share one save. No caller is answered yet."""
        backlog, is_marked = self._backlog, False
        while (job := backlog.peek(self._record)) is not None and not self._is_full():
            is_alone = self._code.awaits(job.asked) or self.refusals > 0
            if self._has_run and (is_alone or job.needs_mark > is_marked):
                break
            backlog.take(job)
            self.jobs.append(job)
            if job.receipt and not (yield from self._read_receipt(job, is_alone=is_alone)):
                break
            if self._answer_if_repeat(job):  # before the mark, which could blame a finished call
                if job.receipt and self.refusals:  # its answer does not depend on a later save
                    break
                continue
            if job.needs_mark and not self._has_run:
                is_marked = True
                is_alone |= yield from self._mark.begin(job)
            self._has_run = True
            may_go_on = yield from self._run_job(job, executor, joins)
            if not may_go_on or is_alone or executor.must_exit or executor.left_by:
                break

    def _is_full(self) -> bool:
        return len(self.jobs) >= BATCH_MAX or self._size_bytes >= BATCH_BYTES_MAX

    def set_aside_if_fatal(self, trial: Trial | None) -> Steps[None]:
        """If a crash mark shows that its job crashes workers, move that job to ``failed``."""
        if trial is not None and (letter := trial.letter) is not None and is_fatal(trial):
            mail = self._wakeups.mail.get(self._actor.key, ())
            if trial.fingerprint:
                found = yield from receipts.look_up(self._store, self._actor, [letter.id])
                if found != {letter.id: None}:  # a message has taken the key since
                    return
            if not trial.mail or trial.mail in mail:
                letter = replace(letter, reason=_ENDS_WORKERS)
                self._set_aside(letter, trial.mail, trial.fingerprint)

    # ---- idempotency keys ----------------------------------------------------------------------

    def _read_receipt(self, job: Job, *, is_alone: bool) -> Steps[bool]:
        """Look a call's key up, with those that may share its save; fail it if none can be kept."""
        job.fingerprint = self._code.fingerprint(job.asked)
        if job.receipt in self._receipts:
            return True
        jobs = [job, *islice(self._backlog.calls, 0 if is_alone else BATCH_MAX - len(self.jobs))]
        names = [it.receipt for it in jobs if it.receipt and it.receipt not in self._receipts]
        found = yield from receipts.look_up(self._store, self._actor, names)
        if isinstance(found, QuorateError):
            self.jobs.remove(job)
            job.fail(f"its idempotency key cannot be saved: {found}")
            return False
        self._receipts |= found
        return True

    def _keep_receipt(self, name: str, receipt: Receipt) -> None:
        self._receipts[name] = receipt
        self._new_receipts.append(receipts.creation(self._store, self._actor, name, receipt))
        self._size_bytes += 200

    # ---- one job -------------------------------------------------------------------------------

    def _run_job(self, job: Job, executor: Executor, joins: JoinedCalls) -> Steps[bool]:
        """Run one job; return whether another job may follow it in this batch."""
        record, sent = self._record, len(self._record.outbox)
        if len(job.lost) >= LOSSES_MAX:
            self._set_aside(job.as_letter(_ENDS_WORKERS), job.mail, job.fingerprint)
            self._answer_if_repeat(job)
            return False
        if job.letter is not None and job.letter.reminder is not None and not record.defect:
            if job.name not in record.reminders:
                record.set_reminder(job.name, job.letter.reminder)
            self._consume(job.mail)
            return True
        if job.ask is not None:
            self._holds |= dict.fromkeys(job.ask.holds)
        if job.asked == DELETE and job.ask is not None:
            yield from self._delete(job, executor)
            return False
        if job.reminder is not None and job.reminder.cron:
            try:  # before its I/O, which would otherwise repeat without a save
                self._code.next_occurrence(job.reminder, job.reminder.due_ms)
            except QuorateError as error:
                self._postpone(job, f"this worker cannot compute its schedule: {error}")
                return False
        run, outcome, has_effect = yield from executor.execute(record, job, joins)
        if run.is_over and not run.has_yielded:
            joins.on_own_command()
        job.answer, job.status = outcome.answer, Status.DONE
        if outcome.state is None:
            # It may have failed only for a callee's outdated copy, which no save will check.
            callees = [] if run.is_conflict else list(run.changes.values())
            is_outdated = (yield from self._compare(callees)) is not None
            run.is_conflict |= is_outdated
            run.release_callees(Ending.UNKNOWN if is_outdated else Ending.ABORTED)
            self._on_failure(job, run, outcome)
            return job.ask is not None and not run.is_conflict
        self._last_run = run
        if run.wants_exit:
            executor.request_exit()
        self._size_bytes += len(job.answer)
        for _, letter in record.outbox[sent:]:
            self._size_bytes += len(letter) + 100
        if job.ask is None:
            self._complete(job, is_replaced=job.name in run.reminders)
        elif job.receipt:
            self._keep_receipt(job.receipt, Receipt(job.fingerprint, job.answer))
        elif has_effect and not job.is_query:
            record.keep_answer(job.id, job.date_ms, job.answer)
        return True

    def _delete(self, job: Job, executor: Executor) -> Steps[None]:
        record, job.status = self._record, Status.DONE
        if record.is_foreign:
            job.answer = failed(f"{record.defect}; nothing changed")
            return
        has_effect = yield from executor.delete(record)
        job.answer = RESULT + records.encode(has_effect)
        if has_effect:
            record.keep_answer(job.id, job.date_ms, job.answer)

    def _answer_if_repeat(self, job: Job) -> bool:
        """If the job is a call that has or may have run before, set its answer and return True."""
        if job.ask is None or job.is_query:
            return False
        if job.receipt:
            if (receipt := self._receipts[job.receipt]) is None:
                return False
            if receipts.is_repeat(receipt, job.fingerprint):
                self._repeat_answer(job, receipt.answer)
            else:
                job.status, job.answer = Status.REUSED, b""
        elif (kept := self._record.content.answers.get(job.id)) is not None:
            self._repeat_answer(job, kept[1])
        elif job.ask.is_repeat and (
            self._record.may_have_forgotten(job.date_ms) or job.date_ms <= self._hold.forgot_ms
        ):
            job.status, job.answer = Status.UNKNOWN, _FORGOTTEN
        elif job.ask.is_repeat and self._record.is_foreign:
            job.status, job.answer = Status.UNKNOWN, self._record.defect.encode()
        else:
            return False
        return True

    def _repeat_answer(self, job: Job, answer: bytes) -> None:
        self._counts["repeats"] += 1
        is_aside = answer[:1] == ASIDE
        job.status, job.answer = Status.UNKNOWN if is_aside else Status.DONE, answer[is_aside:]
        self._size_bytes += len(answer)

    def _complete(self, job: Job, *, is_replaced: bool) -> None:
        """Delete a finished message with the save, or move a reminder to its next occurrence."""
        if (reminder := job.reminder) is None:
            self._counts["messages"] += 1
            self._consume(job.mail)
            return
        self._counts["reminders"] += 1
        if not is_replaced:
            date_ms = reminder.due_ms if reminder.catches_up else self._host.date_ms()
            due_ms = self._code.next_occurrence(reminder, max(date_ms, reminder.due_ms))
            following = None if due_ms is None else replace(reminder, due_ms=due_ms)
            self._record.set_reminder(job.name, following)
        elif (new := self._record.reminders.get(job.name)) and new.due_ms <= reminder.due_ms:
            # The same occurrence again would save nothing, and so run without a pause.
            due_ms = max(self._host.date_ms(), reminder.due_ms + 1)
            self._record.set_reminder(job.name, replace(new, due_ms=due_ms))

    def _on_failure(self, job: Job, run: MethodRun, outcome: Outcome) -> None:
        if run.is_conflict:
            self._counts["conflicts"] += not run.has_yielded
            self.jobs.remove(job)
            self._backlog.put_back(job, is_last=run.gives_way)
            self._backlog.defer(1 << min(job.conflicts, 7))
            job.conflicts += not run.has_yielded
        elif job.ask is not None:
            self._counts["failed_calls"] += 1
            if job.receipt and outcome.is_refusal:  # a decision; any other error may pass
                self._size_bytes += len(job.answer)
                self._keep_receipt(job.receipt, Receipt(job.fingerprint, job.answer))
        elif not outcome.is_refusal:
            self._postpone(job, outcome.reason)
        elif job.reminder is not None and (job.reminder.every_ms or job.reminder.cron):
            self._host.report(
                f"{self._actor}.{job.method}: the {_title_of(job)} runs again at its next "
                f"occurrence: {outcome.reason}"
            )
            self._complete(job, is_replaced=False)
        else:
            self._set_aside(job.as_letter(outcome.reason), job.mail)

    def _postpone(self, job: Job, reason: str) -> None:
        """Retry a failed message or reminder after a pause. A message's znode gets the reason."""
        self.jobs.remove(job)
        self._counts["retries"] += 1
        pause_ms = self._wakeups.pause(self._actor.key, MAIL if job.mail else job.name)
        what = _title_of(job)
        self._host.report(
            f"{self._actor}.{job.method}: the {what} runs again in {pause_ms / 1000:g} s: {reason}"
        )
        if job.mail:
            self._backlog.forget_messages()
        if job.letter is not None and job.letter.reason != reason[:REASON_MAX]:
            data = records.encode_letter(replace(job.letter, reason=reason[:REASON_MAX]), job.trace)
            at = self._store.at(self._backlog.path_of(job.mail))
            self._parts.append(requests.set_data(*at, data, None))

    def _consume(self, mail: str) -> None:
        self._parts.append(self._store.deletion(self._backlog.path_of(mail)))
        self._consumed.append(mail)

    def _set_aside(self, letter: Letter, mail: str, fingerprint: bytes = b"") -> None:
        record, method = self._record, records.method_of(letter.asked)
        data = records.encode(replace(letter, reason=letter.reason[:REASON_MAX]))
        path = self._actor.path("failed") + "-"
        self._parts.append(self._store.creation(path, data, sequential=True))
        self._size_bytes += len(data)
        text = f"it was set aside: {letter.reason}; see `quorate actors failed`"
        self._warnings.append(f"{self._actor}.{method}: {text}")
        if mail:
            self._consume(mail)
        elif letter.reminder is not None:
            record.set_reminder(letter.name or method, None)
        elif fingerprint:  # or each repeat would end more workers, and be set aside again
            self._keep_receipt(letter.id, Receipt(fingerprint, ASIDE + text.encode()))
        else:
            record.keep_answer(letter.id, letter.sent_ms, ASIDE + text.encode())

    # ---- the save ------------------------------------------------------------------------------

    def save(self, confirm: Confirm) -> Steps[QuorateError | None]:
        """Commit the batch and answer its callers; or return the error if the cluster refuses."""
        record, run, change = self._record, self._last_run, None
        while record.is_writing:  # a query stores the defaults
            yield self._store.sleep(1)
        if record.is_dirty and not record.is_foreign:
            change = record.change(self._wakeups.alarms, self._host.date_ms)
        others = list(run.changes.values()) if run is not None else []
        self._changes = [change, *others] if change is not None else others
        parts = self._operations()
        # Somebody else may have set or deleted the record that these jobs have seen.
        has_read = record.version != ABSENT or self._code.has_fields
        must_check = change is None and bool(self.jobs) and has_read
        error, record.is_writing = None, True
        if parts:
            parts += parts_of(self._store, record.check()) if must_check else ()
            self._counts["saves"] += 1
            error = yield from self._commit(parts)
            if error and not isinstance(error, RETRYABLE) and change and record.is_empty:
                change.alarms = change.alarms[0], 0  # a full cluster must let an actor be deleted
                record.is_in_the_way = True
                error = yield from self._commit(self._operations())
        elif must_check:
            error = yield from self._compare([record.check()])
        record.is_writing = False
        self._mark.end(is_saved=error is None)
        if run is not None:
            # The record that has changed may be a callee's, which must then be read again.
            refused = Ending.UNKNOWN if isinstance(error, _OUTDATED) else Ending.ABORTED
            run.release_callees(Ending.COMMITTED if error is None else refused)
        if error is not None:
            return error
        if change is not None:
            record.on_saved(change, self._hold.zxid_of)
            self._wakeups.set_alarm(self._actor.key, change.alarms[1])
        self._on_saved(confirm, has_written=bool(parts))
        return None

    def _commit(self, parts: list[requests.Request[Any]]) -> Steps[QuorateError | None]:
        """Commit, with a check of each hold of the callers that this worker may read."""
        while True:
            checks = [requests.check(path.encode(), path, None) for path in self._holds]
            error = yield from self._hold.commit([*checks, *parts])
            if not (isinstance(error, NoAuth) and error.path in self._holds):
                return error
            del self._holds[error.path]

    def _operations(self) -> list[requests.Request[Any]]:
        has_others = self._last_run is not None and self._last_run.changes
        parts = guards_of(self._store, self._changes) if has_others else []
        for each in self._changes:
            parts += parts_of(self._store, each)
        return parts + self._parts + self._new_receipts + self._mark.deletion()

    def _compare(self, changes: list[Change]) -> Steps[QuorateError | None]:
        """The error that a save would get for a record that has changed since it was read."""
        paths = [each.actor.path("state") for each in changes]
        stats = yield from self._store.latest_stats(*paths)
        for change, path, stat in zip(changes, paths, stats, strict=True):
            if not is_current(change, stat):
                return BadVersion(f"{path} has changed")
        return None

    def _on_saved(self, confirm: Confirm, *, has_written: bool) -> None:
        assert self._record.is_foreign or not self._record.is_dirty, "no answer before its save"
        key, is_sure = self._actor.key, has_written or self._hold.is_sure
        if self._has_run:
            self.refusals = 0
        for mail in self._consumed:
            self._wakeups.remove_message(key, mail)
        for text in self._warnings:
            self._counts["set_aside"] += 1
            self._host.report(text)
        for job in self.jobs:
            if job.ask is None:
                self._wakeups.reset_pause(key, MAIL if job.mail else job.name)
            elif is_sure:
                job.reply(job.status, job.answer, confirm)
            else:
                job.reply(Status.AGAIN)

    def on_refused(self, error: QuorateError) -> Steps[None]:
        """Requeue the jobs of a refused save to run singly; fail a job that cannot be saved."""
        jobs = self.jobs
        self._counts["refused_saves"] += 1
        self.refusals += 1
        if self._has_run and not jobs:  # the save had only the reason for a message's retry
            self.refusals = 0
            return
        if len(jobs) == 1 and isinstance(error, NoNode) and error.path in self._holds:
            self.refusals = 0
            jobs[0].fail(HOLD_IS_GONE)
            return
        if len(jobs) == 1 and not isinstance(error, RETRYABLE):
            job, reason = jobs[0], f"it cannot be saved: {error}"
            self.refusals = 0
            if job.ask is None:
                self._postpone(job, reason)
            else:
                job.fail(reason)
            return
        if self.refusals >= REFUSALS_MAX:
            raise error
        self._backlog.defer(1 << min(self.refusals - 1, 8))
        while jobs:
            self._backlog.put_back(jobs.pop())
        for receiver, _ in [post for each in self._changes for post in each.posts]:
            inbox = folder_of(receiver.kind, receiver.partition, "inbox") + "/"
            if isinstance(error, NoNode) and error.path.startswith(inbox):
                yield from self._store.repair(receiver.kind, receiver.partition)
                break


def _title_of(job: Job) -> str:
    if job.mail:
        return f"message {job.mail}"
    return "reminder" if job.name == job.method else f"reminder {job.name!r}"
