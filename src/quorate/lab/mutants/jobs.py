"""Mutants of periodic jobs: the claim, the end of a run, missed occurrences and clocks.

They need only the faults of clients, which the workload injects by itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from quorate.client.core import job
from quorate.client.core.agenda import Agenda
from quorate.client.core.contender import ContenderCore
from quorate.client.core.job import Claim, JobCore, Term
from quorate.client.core.participant import Steps
from quorate.client.values import Znode
from quorate.errors import QuorateError
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.job_record import JobRecord

GROUP = Group("jobs", workload="jobs", faults=("none",))

_JOBS = "documentation: jobs"


# ---- the claim -----------------------------------------------------------------------------------


@GROUP.mutant(_JOBS, clients=1)
def claims_without_the_guard(patches: Patches) -> None:
    """An occurrence is claimed in a transaction under the hold."""

    def write(self: JobCore, record: JobRecord, old: Znode | None, _guard: Any, *rest: Any) -> Any:
        return original(self, record, old, None, *rest)

    original = patches.put(JobCore, "_write", write)


@GROUP.mutant(_JOBS)
def overwrites_a_newer_record(patches: Patches) -> None:
    """The record is replaced only in the version that was read."""

    def write(self: JobCore, record: JobRecord, old: Znode | None, *rest: Any) -> Any:
        return original(self, record, old and Znode(old.data, old.stat._replace(version=-1)), *rest)

    original = patches.put(JobCore, "_write", write)


@GROUP.mutant(_JOBS, clients=1)
def runs_although_its_hold_is_over(patches: Patches) -> None:
    """The work starts only if the hold is still sure when the claim is acknowledged."""
    patches.put(JobCore, "_may_begin", lambda self, _term: not self.wants_out)


@GROUP.mutant(_JOBS, clients=1)
def runs_after_closing(patches: Patches) -> None:
    """No work starts once the job is closed, even if its claim was already sent."""
    patches.put(JobCore, "_may_begin", lambda self, term: term.is_sure(self.core.now_ms))


@GROUP.mutant(_JOBS, clients=1)
def keeps_an_unused_claim(patches: Patches) -> None:
    """A claim whose work has not started is given back."""

    def concluded(record: JobRecord, claim: Claim) -> Any:
        return record if claim.occurrence.ended_ms is None else original(record, claim)

    original = patches.put(job, "_concluded", concluded)


@GROUP.mutant(_JOBS)
def repeats_an_interrupted_run(patches: Patches) -> None:
    """An occurrence whose process died does not run again."""

    def note(self: Agenda) -> None:
        before = self.record
        original(self)
        if self.record != before:
            self.record = self.record._replace(settled_ms=before.settled_ms - 1)

    original = patches.put(Agenda, "_note_interruption", note)


@GROUP.mutant(_JOBS)
def forgets_with_its_record(patches: Patches) -> None:
    """A leader restores a deleted record from its memory."""

    def read_record(self: JobCore) -> Any:
        assert self.term is not None
        self.term.record = None
        return original(self)

    original = patches.put(JobCore, "_read_record", read_record)


# ---- the end of a run ----------------------------------------------------------------------------


@GROUP.mutant(_JOBS)
def hands_over_a_long_run(patches: Patches) -> None:
    """After a lost hold the znode stays until the run ends, not just for a lease."""
    patches.put(Term, "_delete_own", ContenderCore._delete_own)


@GROUP.mutant(_JOBS)
def resigns_during_a_run(patches: Patches) -> None:
    """Closing a job releases its hold only after the run in progress."""

    def leave(self: JobCore) -> None:
        original(self)
        self._resign()

    original = patches.put(JobCore, "leave", leave)


@GROUP.mutant(_JOBS)
def closes_without_recording_the_end(patches: Patches) -> None:
    """A job that is being closed still records how its last run ended."""

    def write(self: JobCore, *arguments: Any) -> Steps[bool]:
        return self.wants_out or bool((yield from original(self, *arguments)))

    original = patches.put(JobCore, "_write", write)


@GROUP.mutant(_JOBS)
def takes_silence_for_death(patches: Patches) -> None:
    """A new leader gives its predecessor's run the time that runs usually take."""
    patches.put(JobCore, "_may_still_run", lambda *_: False)


@GROUP.mutant(_JOBS)
def hides_an_interruption(patches: Patches) -> None:
    """A new leader records a run that never reported its end."""
    patches.put(Agenda, "_note_interruption", lambda _self: None)


@GROUP.mutant(_JOBS)
def hides_a_failure(patches: Patches) -> None:
    """A run that raises is recorded as failed."""
    original: Any = patches.put(
        JobCore, "finish", lambda self, _error, now_ms: original(self, "", now_ms)
    )


# ---- missed occurrences, and going on ------------------------------------------------------------


@GROUP.mutant(_JOBS)
def does_not_count_the_missed(patches: Patches) -> None:
    """Occurrences that do not run are counted in the record."""

    def miss(self: Agenda, *arguments: Any) -> None:
        missed = self.record.missed
        original(self, *arguments)
        self.record = self.record._replace(missed=missed)

    original = patches.put(Agenda, "_miss", miss)


@GROUP.mutant(_JOBS)
def misses_in_silence(patches: Patches) -> None:
    """Occurrences that do not run are logged."""

    def write(
        self: JobCore, record: JobRecord, old: Any, guard: Any, _remarks: Sequence[str] = ()
    ) -> Any:
        return original(self, record, old, guard)

    original = patches.put(JobCore, "_write", write)


@GROUP.mutant(_JOBS)
def backdates_a_new_schedule(patches: Patches) -> None:
    """A new schedule has no occurrences from the time in which the old one was served."""

    def adopt(self: Agenda) -> None:
        self.record = self.record._replace(schedule=self._schedule.text)

    patches.put(Agenda, "_adopt_schedule", adopt)


@GROUP.mutant(_JOBS)
def trusts_its_own_clock(patches: Patches) -> None:
    """A leader whose clock is far from the service's date goes by that date."""
    patches.put(job, "SKEW_MAX_MS", 1 << 62)


@GROUP.mutant(_JOBS)
def waits_a_year_for_its_record(patches: Patches) -> None:
    """A record that is dated far ahead does not silence the job."""
    patches.put(Agenda, "_rewind", lambda _self: None)


@GROUP.mutant(_JOBS)
def follows_a_clock_back(patches: Patches) -> None:
    """A leader whose clock is a little behind the record waits."""

    def rewind(self: Agenda) -> None:
        self.record = self.record._replace(settled_ms=min(self.record.settled_ms, self._date_ms))

    patches.put(Agenda, "_rewind", rewind)


@GROUP.mutant(_JOBS, clients=1)
def stops_at_a_refusal(patches: Patches) -> None:
    """A job whose write is refused keeps trying."""

    def step_back(self: JobCore, error: QuorateError) -> Any:
        self.leave()
        return original(self, error)

    original = patches.put(JobCore, "_step_back", step_back)
