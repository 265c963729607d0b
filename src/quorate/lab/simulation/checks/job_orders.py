"""Safety of an operated job: pauses, requests to run now, retries and time limits.

``jobs.py`` checks the rest, also that no such run begins beside another.
"""

from dataclasses import dataclass
from math import inf

from quorate.lab.simulation.checks.jobs import JobChecker, Work
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.world import World
from quorate.protocol import job_record
from quorate.protocol.job_record import OK, REQUEST, RUNNING, JobRecord, Occurrence
from quorate.tree.tree import Tree


@dataclass(eq=False)
class Call:
    """A call of ``run_now`` that was not refused; ``returned_us`` is None until it succeeds."""

    returned_us: int | None = None


class OrderChecker(JobChecker):
    """Also checks what operators ask of a job whose processes all allow ``retries``.

    Attributes:
        calls: those that no run has served yet, in order.
        orders: the czxid of each order that exists, by name.
    """

    retries = 0

    def __init__(self, world: World, path: str, *, are_dates_right: bool) -> None:
        super().__init__(world, path, are_dates_right=are_dates_right)
        self.calls: list[Call] = []
        self.orders: dict[str, int] = {}
        self._written_zxid = 0
        self._pauses: dict[tuple[int, int, int], int] = {}  # the czxid, by a claim within it
        self._claimed_us: dict[tuple[int, int, int], int] = {}

    def on_tree(self, tree: Tree) -> None:
        if tree.zxid <= self._zxid:
            return
        before, self.orders = self.orders, self._orders_in(tree)
        if record := tree.znodes.get(b"/".join((self._path, job_record.NAME.encode()))):
            self._written_zxid = record.mzxid
        old = self.record
        super().on_tree(tree)
        if not self._is_tampered and old is not None and self.record is not None:
            self.no_request_is_lost(old, self.record, before.get(job_record.REQUESTED))

    def on_restored(self, tree: Tree) -> None:
        super().on_restored(tree)
        self.orders = self._orders_in(tree)

    def _orders_in(self, tree: Tree) -> dict[str, int]:
        paths = {name: self._path + f"/{name}".encode() for name in job_record.ORDERS}
        return {name: tree.znodes[at].czxid for name, at in paths.items() if at in tree.znodes}

    def _on_record(self, new: JobRecord | None, fences: list[int]) -> None:
        old = self.record
        super()._on_record(new, fences)
        if new is None or (run := _claim_between(old, new)) is None:
            return
        self._claimed_us[run.claim] = self._world.now_us
        self._pauses.pop(run.claim, None)  # it may have been given back
        if 0 < self.orders.get(job_record.PAUSED, 0) < self._written_zxid:
            self._pauses[run.claim] = self.orders[job_record.PAUSED]
        if old is not None and not self._is_tampered:
            self.retries_follow_failures_and_end(old.last, run)

    def on_start(self, work: Work, remarks: list[str]) -> None:
        self.a_paused_job_starts_nothing(work)
        if work.claim.occurrence.cause == REQUEST:
            self.a_request_runs_once(work)
        super().on_start(work, remarks)

    # ---- properties ----------------------------------------------------------------------------

    @safety("documentation: jobs")
    def a_paused_job_starts_nothing(self, work: Work) -> str | None:
        """During a pause no run begins, unless it was claimed before that pause."""
        pause = self.orders.get(job_record.PAUSED, -1)
        is_paused = self._pauses.get(work.claim.occurrence.claim) == pause
        return f"{work} begins in a paused job" if is_paused else None

    @safety("documentation: jobs")
    def a_request_runs_once(self, work: Work) -> str | None:
        """Each run on request has a call of its own, which no earlier run has served."""
        if not self.calls:
            is_excused = Exemption.WRONG_DATES.excuses(self._floor > 0 and not self.are_dates_right)
            return None if is_excused else f"{work} serves a request that has had its run"
        claimed_us = self._claimed_us[work.claim.occurrence.claim]
        # It serves all calls that had returned, or else the one that returns first.
        calls = sorted(self.calls, key=lambda each: each.returned_us or inf)
        self.calls[:] = [each for each in calls[1:] if (each.returned_us or inf) >= claimed_us]
        return None

    @safety("documentation: jobs")
    def no_request_is_lost(self, old: JobRecord, new: JobRecord, czxid: int | None) -> str | None:
        """A request stays until its claim or a restore, and returns if the claim is given back."""
        run, was = _claim_between(old, new), old.last
        if job_record.REQUESTED in self.orders:
            return None
        if czxid is not None and not (run and run.cause == REQUEST):
            is_excused = czxid <= self._floor or Exemption.WRONG_DATES.excuses(
                self._floor > 0 and not self.are_dates_right
            )
            return None if is_excused else "a request has vanished without a run"
        if was is None or (was.outcome, was.cause) != (RUNNING, REQUEST):
            return None
        is_kept = any(each.run.claim == was.claim for each in job_record.history_of(new))
        return None if is_kept else "a claim was given back without its request"

    @safety("documentation: jobs")
    def retries_follow_failures_and_end(
        self, last: Occurrence | None, run: Occurrence
    ) -> str | None:
        """A run that does not end well is tried again as often as the job allows, and no more."""
        due_ms, attempt = run.due_ms, 1
        if last is not None and last.outcome != OK and last.attempt <= self.retries:
            due_ms, attempt = last.due_ms, last.attempt + 1
        if (run.due_ms, run.attempt) == (due_ms, attempt) or (self._floor and run.attempt == 1):
            return None
        return f"attempt {run.attempt} follows {last}, with retries={self.retries}"


def _claim_between(old: JobRecord | None, new: JobRecord) -> Occurrence | None:
    is_new = new.last is not None and not (old and old.last and old.last.claim == new.last.claim)
    return new.last if is_new and new.last and new.last.outcome == RUNNING else None
