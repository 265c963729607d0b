"""One process's part in a periodic job.

It contends for the job's lock. As the leader it claims each occurrence that ``agenda.py`` chooses
in the job's record, and records its end. The caller starts the work when ``running`` shows a new
claim, and reports its end with ``finish``.

Invariants:
    * work starts only after its claim, which the hold guards, has been acknowledged
    * a claim whose work has not started is given back, so a lost reply costs no occurrence
    * from the claim until the end is recorded, the znode stays for as long as its session
    * only ``leave`` and the end of the client stop it
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.agenda import Agenda, Missed
from quorate.client.core.cluster_date import ClusterDate
from quorate.client.core.contender import ContenderCore
from quorate.client.core.lookout import DRIFT_MS, POLL_MS
from quorate.client.core.participant import (
    REFUSED_RETRY_MS,
    RETRY_MS,
    TRANSIENT,
    Participant,
    Stage,
    Steps,
    ask,
)
from quorate.client.errors import BadVersion, NodeExists, NoNode, QuotaExceeded
from quorate.client.schedule import Schedule
from quorate.client.values import OPEN_ACL, AclEntry, Znode, acl_for_contenders
from quorate.errors import OutcomeUnknown, QuorateError
from quorate.protocol import job_record
from quorate.protocol.job_record import (
    FAILED,
    INTERRUPTED,
    OK,
    RUNNING,
    SKEW_MAX_MS,
    JobRecord,
    Occurrence,
)

GRACE_MAX_MS: Final = 600_000
"""Longest wait for a run whose process has lost its session, and may be alive."""

GRACE_POLL_MS: Final = 500
WARNING_INTERVAL_MS: Final = 60_000
REMARKS_MAX: Final = 100


class Term(ContenderCore):
    """A contender for a job's lock. While it holds, its ``JobCore`` leads, and stores these here.

    Attributes:
        record: the job's record as this leader last read or wrote it; nobody else claims meanwhile.
        awaited_ms: the occurrence that it has been waiting for.
        grace_due_ms: until when it waits for the end of a predecessor's run.
    """

    def __init__(self, job: JobCore, **arguments: Any) -> None:
        super().__init__(job.parent, **arguments)
        self.record: JobRecord | None = None
        self.awaited_ms: int | None = None
        self.grace_due_ms: int | None = None
        self._job = job

    def _set_stage(self, stage: Stage) -> None:
        super()._set_stage(stage)
        self.scheduler.report(self._job)
        self.scheduler.wake(self._job)

    def _take_part(self) -> Steps[None]:
        self.scheduler.wake(self._job)  # it has its znode
        return super()._take_part()

    def _delete_own(self) -> Steps[None]:
        while self.is_at_work:  # a late occurrence is better than two runs at once
            yield None
        yield from super()._delete_own()


@dataclass(eq=False)
class Claim:
    """An occurrence that this process has claimed, or may have.

    Attributes:
        before: the record's last occurrence before this one.
        occurrence: its outcome is RUNNING until the work has ended.
        error: why the run failed or was interrupted.
    """

    term: Term
    before: Occurrence | None
    occurrence: Occurrence
    error: str = ""

    def is_last_in(self, record: JobRecord) -> bool:
        """Whether the latest occurrence in the job's record is this claim."""
        last, own = record.last, self.occurrence
        return last is not None and (last.due_ms, last.fence) == (own.due_ms, own.fence)


class JobCore(Participant):
    """One process's part in a periodic job. ``Participant`` describes the other arguments.

    Args:
        schedule: when it is due.
        missed: what to do about occurrences that could not start in time.
        wall_ms: reads this machine's wall clock.

    Attributes:
        term: its latest contender.
        running: the claim whose work must run now.
        remarks: log messages, which the caller removes.
        is_admitted: this process has been found to have the permissions that a leader needs.
        refusal: the service's latest refusal; the job tries again.
    """

    def __init__(
        self,
        parent: str,
        schedule: Schedule,
        missed: Missed,
        wall_ms: Callable[[], int],
        *,
        root: str = "",
        note: bytes = b"",
        acl: Sequence[AclEntry] = OPEN_ACL,
    ) -> None:
        super().__init__(parent, "", root=root, note=note, acl=acl)
        self.schedule = schedule
        self.missed: Missed = missed
        self.running: Claim | None = None
        self.remarks: deque[str] = deque(maxlen=REMARKS_MAX)
        self.is_admitted = False
        self.refusal: QuorateError | None = None
        self._wall_ms = wall_ms
        self.term: Term | None = None
        self._claim: Claim | None = None  # until the record shows how it ended
        self._date_offset_ms = 0  # the date minus the client's clock
        self._warned_ms = 0
        self._has_seen_record = False
        self._date = ClusterDate(SKEW_MAX_MS)

    def finish(self, error: str, now_ms: int) -> None:
        """Record that the run has ended, with ``error`` or "". The caller must wake the job."""
        claim, self.running = self.running, None
        assert claim is not None
        outcome = FAILED if error else OK
        if not claim.term.is_sure(now_ms):
            reason = claim.term.lost or "its lease has run out"
            outcome, error = INTERRUPTED, f"the hold was lost during the run: {reason}. {error}"
            due = self.schedule.local(claim.occurrence.due_ms).isoformat()
            self._remark(f"the run due at {due} was interrupted: its hold was lost: {reason}")
        claim.error = error.strip()
        ended_ms = now_ms + self._date_offset_ms
        claim.occurrence = claim.occurrence._replace(outcome=outcome, ended_ms=ended_ms)

    def leave(self) -> None:
        """Start no further run. A run in progress keeps the hold."""
        super().leave()
        if self._claim is None:
            self._resign()

    @property
    def is_at_work(self) -> bool:
        """Whether an occurrence is claimed: its run is in progress, or its end is unrecorded."""
        return self._claim is not None

    def run(self) -> Steps[None]:
        """Contend for the lock and lead the job until ``leave``, retrying after every error."""
        while self._claim is not None or not self.wants_out:
            try:
                yield from self._take_part()
            except TRANSIENT:
                yield self.core.now_ms + RETRY_MS
            except QuorateError as error:
                yield from self._on_refusal(error)
        self._resign()
        self._unwatch(keep=())
        while self.term and self.term.stage is not Stage.OUT and self.term.error is None:
            yield None
        self._set_stage(Stage.OUT)

    def _take_part(self) -> Steps[None]:
        term = self.term
        if self._claim is not None:
            yield from self._conclude(self._claim)
        elif term is not None and term.error is not None:
            if term.stage is Stage.OUT:
                self.term = None
            raise term.error.with_traceback(None)
        elif term is None or term.stage is Stage.OUT:
            self.term = Term(self, root=self._root, note=self._note, acl=self._acl)
            self.scheduler.enter(self.term)
        elif not self.is_admitted and term.path and term.stage is not Stage.LEAVING:
            yield from self._check_permissions(term)
        elif term.stage is Stage.HOLDING:
            yield from self._lead(term)
        else:
            yield None

    def _remark(self, text: str) -> None:
        self.remarks.append(text)
        self.scheduler.report(self)

    def _resign(self) -> None:
        if self.term is not None:
            self.scheduler.leave(self.term)

    def _on_refusal(self, error: QuorateError) -> Steps[None]:
        """After a refusal, resign and pause: another process may have the missing permission."""
        if self.refusal is None or self.core.now_ms >= self._warned_ms + WARNING_INTERVAL_MS:
            self._warned_ms = self.core.now_ms
            self._remark(f"cannot run, and keeps trying: {error}")
        self.refusal = error
        if not isinstance(error, QuotaExceeded):  # which would refuse the others too
            self._resign()
        due_ms = self.core.now_ms + REFUSED_RETRY_MS
        while not self.wants_out and self.core.now_ms < due_ms:
            yield due_ms
        if self.wants_out:
            self._claim = None

    def _check_permissions(self, term: Term) -> Steps[None]:
        """Try a leader's requests, so a missing permission shows at start-up, not months later."""
        with suppress(NoNode):
            yield from ask(self._touch(term))
        with suppress(NoNode, BadVersion):
            yield from self._read_record()
            yield from ask(requests.set_data(*self._at(job_record.NAME), b"", (1 << 31) - 1))
        self.is_admitted = True
        self.scheduler.report(self)

    # ---- leading -------------------------------------------------------------------------------

    def _lead(self, term: Term) -> Steps[None]:
        """Bring the record up to date; then start a run, or sleep."""
        try:
            stat = yield from ask(self._touch(term))
        except NoNode as error:
            term.is_refuted_by(error)
            return
        self._set_date(stat.mtime)
        znode = yield from self._read_record()
        date_ms = self.core.now_ms + self._date_offset_ms
        found = job_record.decode(znode.data) if znode else None
        record = term.record = found or term.record or JobRecord(self.schedule.text, date_ms)
        if self._may_still_run(term, record, date_ms):
            yield self.core.now_ms + GRACE_POLL_MS
            return
        restored_zxid = self.core.layout.restored_zxid if found and self.core.layout else 0
        restored_ms = job_record.restored_ms(term.fence, date_ms, restored_zxid)
        agenda = Agenda(record, self.schedule, self.missed, date_ms, term.awaited_ms, restored_ms)
        if found is None and self._has_seen_record:
            agenda.remarks.insert(0, "its record was deleted or overwritten; writing a new one")
        if not self._may_begin(term):
            return
        if agenda.due_ms is not None:
            yield from self._start(term, agenda, agenda.due_ms, znode)
        elif agenda.record == found or (
            yield from self._write(agenda.record, znode, term, agenda.remarks)
        ):
            self.refusal = None
            term.awaited_ms = agenda.record.next_due_ms
            yield from self._wait(term)

    def _wait(self, term: Term) -> Steps[None]:
        """Sleep until an occurrence, a turn at the clocks, or a change of the date or record."""
        scheduler, lookout, read_ms = self.scheduler, self.scheduler.lookout, None
        wake = partial(scheduler.wake, self)
        with lookout.waiting(wake, self.core.now_ms):
            while term.stage is Stage.HOLDING and self.scheduler is scheduler:
                now_ms, turn_ms = self.core.now_ms, lookout.turn_ms(wake)
                if turn_ms is not None and now_ms >= turn_ms:
                    lookout.take_turn(now_ms)
                    return
                if abs(lookout.offset_ms - self._date_offset_ms) > SKEW_MAX_MS:
                    return  # the record may lie far in the future now
                if (due_ms := term.awaited_ms) is not None:
                    due_ms -= lookout.offset_ms
                    if now_ms >= due_ms:
                        return
                    if now_ms < due_ms - DRIFT_MS:
                        due_ms -= DRIFT_MS
                if job_record.NAME not in self._watches:
                    # Not at once: a short wait needs no watch, and a recursive delete needs time.
                    read_ms = read_ms or now_ms + POLL_MS
                if read_ms is None or now_ms < read_ms:
                    yield min(filter(None, (due_ms, turn_ms, read_ms)), default=None)
                elif (yield from self._watch_record()) == term.record:
                    read_ms = None
                else:
                    return

    def _touch(self, term: Term) -> requests.Request[Any]:
        """Build a no-op write, whose mtime is the service's date; later reads are not stale."""
        return requests.set_data(*self._at(term.path.rpartition("/")[2]), self._note, None)

    def _set_date(self, service_ms: int) -> None:
        """Take the date from the local clock, or from the service if the two differ too much."""
        wall_ms, now_ms = self._wall_ms(), self.core.now_ms
        self._date.note(service_ms, now_ms, now_ms)
        if warning := self._date.judge(wall_ms, now_ms):
            self._remark(warning)
        self._date_offset_ms = self._date.date_ms(wall_ms, now_ms) - now_ms
        self.scheduler.lookout.note(self._date_offset_ms)

    def _may_still_run(self, term: Term, record: JobRecord, date_ms: int) -> bool:
        """Whether to wait for the previous leader's run, which may be cut off rather than dead."""
        if record.last is None or record.last.outcome != RUNNING:
            return False
        if term.grace_due_ms is None:
            left_ms = 2 * record.usual_ms - max(date_ms - record.last.started_ms, 0)
            term.grace_due_ms = self.core.now_ms + min(left_ms, GRACE_MAX_MS)
        return self.core.now_ms < term.grace_due_ms

    def _may_begin(self, term: Term) -> bool:
        return term.is_sure(self.core.now_ms) and not self.wants_out

    def _start(self, term: Term, agenda: Agenda, due_ms: int, znode: Znode | None) -> Steps[None]:
        by = bytes(self._note).decode(errors="replace")
        occurrence = Occurrence(due_ms, self.core.now_ms + self._date_offset_ms, by, term.fence)
        claim = self._claim = Claim(term, agenda.record.last, occurrence)
        term.worker = claim
        claimed = agenda.record._replace(
            last=occurrence, settled_ms=due_ms, next_due_ms=self.schedule.after(due_ms)
        )
        is_claimed = yield from self._write(claimed, znode, term, agenda.remarks)
        if is_claimed and self._may_begin(term):
            self.running, self.refusal = claim, None
            self.scheduler.report(self)

    def _conclude(self, claim: Claim) -> Steps[None]:
        """Record the end of the run, or give back a claim whose work has not started.

        This needs no hold, only the record's version: a successor may be waiting for it.
        """
        while self.running is not None:
            yield None
        term = claim.term
        yield from ask(requests.sync(*self._at()))
        znode = yield from self._read_record()
        found = job_record.decode(znode.data) if znode else None
        record = found or (term.record if term.stage is Stage.HOLDING else None)
        if record is not None and claim.is_last_in(record):
            concluded, guard = _concluded(record, claim), None if found else term
            if concluded != found and not (yield from self._write(concluded, znode, guard)):
                return
        self._claim = term.worker = None
        if term.stage is not Stage.HOLDING:
            self._resign()

    # ---- the record ----------------------------------------------------------------------------

    def _read_record(self) -> Steps[Znode | None]:
        (znode,) = yield from self._read([requests.get(*self._at(job_record.NAME))])
        self._has_seen_record |= znode is not None
        return znode

    def _watch_record(self) -> Steps[JobRecord | None]:
        read = requests.get(*self._at(job_record.NAME))
        self._watch(job_record.NAME, read)
        (znode,) = yield from self._read([read])
        if znode is None:  # then the read has left no watch
            self._forget(job_record.NAME)
        return job_record.decode(znode.data) if znode else None

    def _write(
        self, record: JobRecord, old: Znode | None, guard: Term | None, remarks: Sequence[str] = ()
    ) -> Steps[bool]:
        """Replace the record; return False if it has changed since it was read."""
        at, data = self._at(job_record.NAME), job_record.encode(record)
        write: requests.Request[Any]
        if old is None:
            acl = self._acl
            if acl is OPEN_ACL:  # whoever can write the record can repeat or skip runs
                acl = acl_for_contenders((yield from ask(requests.get_acl(*self._at()))).entries)
            write = requests.create(requests.create_part(at[0], data, acl), *at)
        else:
            write = requests.set_data(*at, data, old.version)
        (answer,) = yield [requests.Multi([guard.guard(), write] if guard else [write])]
        if isinstance(answer, (BadVersion, NodeExists, NoNode)):
            if guard is not None and answer.part == 0:
                guard.is_refuted_by(answer)
            return False
        if isinstance(answer, OutcomeUnknown) or not isinstance(answer, QuorateError):
            for text in remarks:  # a retry may repeat them, which is better than losing them
                self._remark(text)
        if isinstance(answer, QuorateError):
            raise answer
        if self.term is not None:
            self.term.record, self._has_seen_record = record, True
        return True


def _concluded(record: JobRecord, claim: Claim) -> JobRecord:
    """The record with its latest claim's outcome, or with that claim undone if it never ran."""
    own = claim.occurrence
    if own.ended_ms is None:
        if record.last is None or record.last.outcome != RUNNING:  # a successor has passed it
            return record
        return record._replace(last=claim.before, settled_ms=own.due_ms - 1, next_due_ms=own.due_ms)
    if own.outcome == OK:
        return record._replace(last=own, usual_ms=own.ended_ms - own.started_ms)
    return record._replace(last=own, error=job_record.Failure(own.ended_ms, claim.error))
