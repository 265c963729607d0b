"""Mutants of periodic jobs: the claim, the end of a run, missed occurrences and clocks.

They need only the faults of clients, which the workload injects by itself.
"""

from collections.abc import Sequence
from typing import Any

from quorate.client.core import requests
from quorate.client.core.jobs import agenda, job
from quorate.client.core.jobs import term as job_term
from quorate.client.core.jobs.agenda import Agenda
from quorate.client.core.jobs.job import JobCore
from quorate.client.core.jobs.term import Claim, Term
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Steps
from quorate.client.values import Znode
from quorate.errors import QuorateError
from quorate.lab.mutants.mutant import Group, replacing
from quorate.protocol.job_record import RUNNING, JobRecord, Occurrence

GROUP = Group("jobs", workload="jobs", faults=("none",))
OPERATED = Group("operated jobs", workload="operated-jobs", faults=("none",))

_JOBS = "documentation: jobs"


# ---- the claim -----------------------------------------------------------------------------------


@GROUP.mutant(JobCore, "_write", _JOBS, clients=1)
def claims_without_the_guard(
    original: Any, self: JobCore, record: JobRecord, old: Znode | None, _guard: Any, *rest: Any
) -> Any:
    """An occurrence is claimed in a transaction under the hold."""
    return original(self, record, old, None, *rest)


@GROUP.mutant(JobCore, "_write", _JOBS, also=[replacing(job, "_is_copy", lambda _: False)])
def overwrites_a_newer_record(
    original: Any, self: JobCore, record: JobRecord, old: Znode | None, *rest: Any
) -> Any:
    """The record is replaced only in the version that was read."""
    return original(
        self, record, old and Znode(old.data, old.stat._replace(version=-1, mzxid=-1)), *rest
    )


@GROUP.mutant(JobCore, "_may_begin", _JOBS, clients=1)
def runs_although_its_hold_is_over(self: JobCore, _term: Term) -> bool:
    """The work starts only if the hold is still sure when the claim is acknowledged."""
    if self._claim is not None:
        self._claim.is_begun = True  # or ``running`` would still hold it back
    return not self.wants_out


@GROUP.mutant(JobCore, "_may_begin", _JOBS, clients=1)
def runs_after_closing(self: JobCore, term: Term) -> bool:
    """No work starts once the job is closed, even if its claim was already sent."""
    return term.is_sure(self.core.now_ms)


@GROUP.mutant(Claim, "concluded", _JOBS, clients=1)
def keeps_an_unused_claim(original: Any, self: Claim, record: JobRecord, retries: int) -> Any:
    """A claim whose work has not started is given back."""
    return record if self.occurrence.outcome == RUNNING else original(self, record, retries)


@GROUP.mutant(Agenda, "_note_interruption", _JOBS)
def repeats_an_interrupted_run(original: Any, self: Agenda) -> None:
    """An occurrence whose process died does not run again."""
    before = self.record
    original(self)
    if self.record != before:
        self.record = self.record._replace(settled_ms=before.settled_ms - 1)


@GROUP.mutant(JobCore, "_read_record", _JOBS)
def forgets_with_its_record(original: Any, self: JobCore) -> Any:
    """A leader restores a deleted record from its memory."""
    assert self.term is not None
    self.term.record = None
    return original(self)


# ---- the end of a run ----------------------------------------------------------------------------


@GROUP.mutant(Term, "_delete_own", _JOBS)
def hands_over_a_long_run(self: Term) -> Any:
    """After a lost hold the znode stays until the run ends, not just for a lease."""
    return ContenderCore._delete_own(self)


@GROUP.mutant(JobCore, "leave", _JOBS)
def resigns_during_a_run(original: Any, self: JobCore) -> None:
    """Closing a job releases its hold only after the run in progress."""
    original(self)
    self._resign()


@GROUP.mutant(JobCore, "_write", _JOBS)
def closes_without_recording_the_end(original: Any, self: JobCore, *arguments: Any) -> Steps[Any]:
    """A job that is being closed still records how its last run ended."""
    return self.parent if self.wants_out else (yield from original(self, *arguments))


@GROUP.mutant(JobCore, "_may_still_run", _JOBS)
def takes_silence_for_death(*_: Any) -> bool:
    """A new leader gives its predecessor's run the time that runs usually take."""
    return False


@GROUP.mutant(Agenda, "_note_interruption", _JOBS)
def hides_an_interruption(_self: Agenda) -> None:
    """A new leader records a run that never reported its end."""


@GROUP.mutant(JobCore, "finish", _JOBS)
def hides_a_failure(original: Any, self: JobCore, _error: str, now_ms: int, _where: str) -> None:
    """A run that raises is recorded as failed."""
    original(self, "", now_ms)


# ---- missed occurrences, and going on ------------------------------------------------------------


@GROUP.mutant(Agenda, "_miss", _JOBS)
def does_not_count_the_missed(original: Any, self: Agenda, *arguments: Any) -> None:
    """Occurrences that do not run are counted in the record."""
    missed = self.record.missed
    original(self, *arguments)
    self.record = self.record._replace(missed=missed)


@GROUP.mutant(JobCore, "_write", _JOBS)
def misses_in_silence(
    original: Any,
    self: JobCore,
    record: JobRecord,
    old: Any,
    guard: Any,
    _remarks: Sequence[str] = (),
    order: Any = None,
) -> Any:
    """Occurrences that do not run are logged."""
    return original(self, record, old, guard, (), order)


@GROUP.mutant(Agenda, "_adopt_schedule", _JOBS)
def backdates_a_new_schedule(self: Agenda) -> None:
    """A new schedule has no occurrences from the time in which the old one was served."""
    self.record = self.record._replace(schedule=self._schedule.text)


@GROUP.mutant(job, "SKEW_MAX_MS", _JOBS)
def trusts_its_own_clock() -> int:
    """A leader whose clock is far from the service's date goes by that date."""
    return 1 << 62


@GROUP.mutant(Agenda, "_rewind", _JOBS)
def waits_a_year_for_its_record(_self: Agenda) -> None:
    """A record that is dated far ahead does not silence the job."""


@GROUP.mutant(Agenda, "_rewind", _JOBS)
def follows_a_clock_back(self: Agenda) -> None:
    """A leader whose clock is a little behind the record waits."""
    self.record = self.record._replace(settled_ms=min(self.record.settled_ms, self._date_ms))


@GROUP.mutant(JobCore, "_on_refusal", _JOBS, clients=1)
def stops_at_a_refusal(original: Any, self: JobCore, error: QuorateError) -> Any:
    """A job whose write is refused keeps trying."""
    self.leave()
    return original(self, error)


# ---- orders, retries and time limits -------------------------------------------------------------


@OPERATED.mutant(Agenda, "_is_paused", _JOBS)
def ignores_a_pause(_self: Agenda) -> bool:
    """A leader that finds the job paused claims nothing."""
    return False


@OPERATED.mutant(JobCore, "_is_paused_since", _JOBS)
def overlooks_a_late_pause(*_: Any) -> Steps[bool]:
    """A leader gives its claim back if a pause has come between its read and the claim."""
    yield []
    return False


@OPERATED.mutant(JobCore, "_taking", _JOBS)
def keeps_a_served_request(self: JobCore) -> Any:
    """The claim of a requested run deletes the request."""
    return requests.check(*self._at(), None)


@OPERATED.mutant(JobCore, "_request_again", _JOBS)
def gives_back_no_request(*_: Any) -> Steps[None]:
    """A request whose claim is given back is made again."""
    yield []


@OPERATED.mutant(Agenda, "_choose", _JOBS)
def retries_for_ever(original: Any, self: Agenda, missed: Any) -> Any:
    """Each retry counts towards the limit."""
    due_ms = original(self, missed)
    self.attempt = min(self.attempt, 2)
    return due_ms


@OPERATED.mutant(agenda, "retry_date_ms", _JOBS)
def retries_no_dead_run(original: Any, run: Occurrence, *rest: Any) -> Any:
    """A run whose process has died is tried again like one that has failed."""
    return None if run.outcome == RUNNING else original(run, *rest)


@OPERATED.mutant(job_term, "retry_date_ms", _JOBS)
def retries_no_failure(*_: Any) -> None:
    """A run that has failed is tried again."""


@OPERATED.mutant(JobCore, "_limit", _JOBS)
def goes_on_beside_an_overrun(original: Any, self: JobCore, claim: Claim) -> Steps[None]:
    """The next run waits for one that has not stopped at its time limit."""
    yield from original(self, claim)
    if self.running is not None and claim.overrun:
        self._running = None


# ---- a lost record -------------------------------------------------------------------------------


@GROUP.mutant(job, "_is_copy", _JOBS)
def trusts_a_copied_record(_record: Znode) -> bool:
    """A job passes over the occurrences that a copy of its record may lack."""
    return False


@GROUP.mutant(JobCore, "_claimable_ms", _JOBS)
def claims_by_its_own_clock(self: JobCore) -> int:
    """No occurrence is claimed before its date on the cluster's clock."""
    return self._date_ms(self.core.now_ms)
