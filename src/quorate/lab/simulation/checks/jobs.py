"""Safety of a periodic job: compares the runs that really happen with each version of its record.

The checker reads the tree of whichever node has applied the most, before that node's replies leave.
Each write of the record follows a read of the version before, so the checker sees every version. It
counts occurrences by itself.
"""

from dataclasses import dataclass
from typing import Final

from quorate.client.core.jobs.job import JobCore
from quorate.client.core.jobs.term import Claim, Term
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.world import World
from quorate.protocol import job_record
from quorate.protocol.job_record import FAILED, OK, RUNNING, SCHEDULE, JobRecord, Occurrence
from quorate.tree.broken_holds import is_broken
from quorate.tree.tree import Tree

EARLY_MAX_MS: Final = 120_000
"""The skew that the job tolerates, and as much again for the service's date."""


@dataclass(eq=False)
class Work:
    """A run that has really started. ``has_failed`` is None until it has ended."""

    process: ClientProcess
    job: JobCore
    claim: Claim
    session: int
    started_us: int
    has_failed: bool | None = None

    def __str__(self) -> str:
        return f"the run of {self.process.name} due at {_show(self.claim.occurrence.due_ms)}"


class JobChecker:
    """Checks one job.

    Attributes:
        record: its newest valid version.
        works: all runs so far.
        periods_ms: of each schedule, by its text.
        contenders: every contender so far, with its process and job.
        deposed: the znodes that an operator was told to delete.
        fences: of the contenders' znodes that nobody has deleted.
        are_dates_right: no node's clock is set wrong in this run.
        are_clocks_equal: nor has a client's been so far.
    """

    def __init__(self, world: World, path: str, *, are_dates_right: bool) -> None:
        self.record: JobRecord | None = None
        self.works: list[Work] = []
        self.periods_ms: dict[str, int] = {}
        self.contenders: dict[Term, tuple[ClientProcess, JobCore]] = {}
        self.deposed: set[str] = set()
        self.fences: list[int] = []
        self.are_dates_right = self.are_clocks_equal = are_dates_right
        self._world, self._path = world, path.encode()
        self._zxid = self._floor = 0
        self._data: bytes | None = None
        self._sessions: set[int] = set()
        self._done: dict[object, Work] = {}  # by ``_purpose``; what the record can still know of
        self._by_claim: dict[tuple[int, int, int], Work] = {}
        self._with_missed: set[tuple[int, int, int]] = set()
        self._last: Occurrence | None = None  # in the newest valid version
        self._is_tampered = False

    def on_tree(self, tree: Tree) -> None:
        """Read a node's tree if it is the newest so far."""
        if tree.zxid <= self._zxid:
            return
        self._zxid, self._sessions = tree.zxid, set(tree.sessions)
        parent, own = tree.znodes.get(self._path), self._path + b"/" + job_record.NAME.encode()
        children = sorted(parent.children or ()) if parent else []
        znodes = [tree.znodes[child] for child in children if child != own]
        before, self.fences = self.fences, [each.czxid for each in znodes if not is_broken(each)]
        data = tree.znodes[own].data if own in tree.znodes else None
        if data != self._data:
            self._data = data
            self._on_record(job_record.decode(data or b""), [*before, *self.fences])

    def on_restored(self, tree: Tree) -> None:
        """Go on from the record that a restored cluster has. The runs since then still count."""
        znode = tree.znodes.get(self._path + b"/" + job_record.NAME.encode())
        self._floor, self._data = tree.state.floor, znode.data if znode else None
        self.record = job_record.decode(self._data or b"")
        self._last = self.record.last if self.record else None
        if Exemption.WRONG_DATES.excuses(not self.are_dates_right):
            self._done.clear()

    def _on_record(self, new: JobRecord | None, fences: list[int]) -> None:
        old, self.record = self.record, new
        if old is None and new is not None and new.schedule in self.periods_ms:
            self.leaders_restore_the_record(new)
        self._last = new.last if new else self._last
        if new is None or new.schedule not in self.periods_ms:  # an operator's work
            self._is_tampered = True
            if Exemption.WRONG_DATES.excuses(not self.are_dates_right):
                self._done.clear()
        elif old is not None and old.schedule in self.periods_ms:
            is_claim = new.last is not None and new.last.outcome == RUNNING
            is_claim &= _key(new.last) != _key(old.last)
            if new.settled_ms >= old.settled_ms:
                is_scheduled = is_claim and new.last is not None and new.last.cause == SCHEDULE
                self.occurrences_are_accounted_for(old, new, is_claim=is_scheduled)
            elif Exemption.WRONG_DATES.excuses(not self.are_dates_right):
                self._done.clear()
            if is_claim:
                self.only_holders_claim(new, fences)
                if new.missed > old.missed:
                    self._with_missed.add(_key(new.last))
            if old.last is not None and old.last.outcome == RUNNING and new.last != old.last:
                self.every_claim_gets_its_true_outcome(old.last, old, new)

    def on_start(self, work: Work, remarks: list[str]) -> None:
        """Check a run that begins now; its process has logged ``remarks`` since the one before."""
        self.runs_begin_under_a_hold(work)
        self.no_occurrence_runs_twice(work)
        self.no_two_runs_overlap(work)
        self.one_wrong_clock_runs_nothing_early(work)
        self.missed_occurrences_are_logged(work, remarks)
        if _tells_of_missed(remarks):  # perhaps for a claim that was given back, and comes again
            fence = work.claim.term.fence
            self._with_missed = {key for key in self._with_missed if key[1] != fence}
        self.works.append(work)
        self._done[_purpose(work)] = work
        self._by_claim[_key(work.claim.occurrence)] = work

    def has_started(self, claim: Claim) -> bool:
        """Whether the run of this claim has started."""
        work = self._by_claim.get(_key(claim.occurrence))
        return work is not None and work.claim is claim

    def _is_troubled(self, fence: int) -> bool:
        if fence <= self._floor:
            return True
        for contender, (process, job) in self.contenders.items():
            if contender.fence == fence:
                is_lapsed = process.core.lease.left_ms(self._world.now_ms) <= 0
                is_hit = is_lapsed or process.died_us is not None or contender.path in self.deposed
                return bool(contender.lost or job.refusal or is_hit)
        return True

    # ---- properties ----------------------------------------------------------------------------

    @safety("documentation: jobs")
    def runs_begin_under_a_hold(self, work: Work) -> str | None:
        """A run begins only in an open job, under a hold that is sure."""
        if work.job.wants_out:
            return f"{work} begins after its job was closed"
        return None if work.claim.term.is_sure(self._world.now_ms) else f"{work} has no hold"

    @safety("documentation: jobs")
    def closing_waits_for_the_run(self, process: ClientProcess) -> str | None:
        """Once a program has closed its job, no run of that job is in progress in its process."""
        running = [it for it in self.works if it.process is process and it.has_failed is None]
        return f"{running[0]} goes on after its job was closed" if running else None

    @safety("documentation: jobs")
    def no_occurrence_runs_twice(self, work: Work) -> str | None:
        """No occurrence runs twice, even if the record is destroyed."""
        earlier = self._done.get(_purpose(work))
        return None if earlier is None else f"{work} repeats {earlier}"

    @safety("documentation: jobs")
    def no_two_runs_overlap(self, work: Work) -> str | None:
        """A run begins beside another only if that has lost its session and is unusually long."""
        usual_ms = self.record.usual_ms if self.record and not self._is_tampered else 0
        for other in self.works:
            if other.has_failed is not None or other.process.died_us is not None:
                continue
            if other.job is work.job:
                return f"{work} begins beside {other}, in the same process"
            if other.session in self._sessions:
                return f"{work} begins beside {other}, whose session lives"
            lasted_ms = self._world.now_ms + WALL_ORIGIN_MS - other.claim.occurrence.started_ms
            if other is self.works[-1] and self.are_clocks_equal and lasted_ms < usual_ms:
                return f"{work} begins {lasted_ms} ms after {other}; runs take {usual_ms} ms"
        return None

    @safety("documentation: jobs")
    def one_wrong_clock_runs_nothing_early(self, work: Work) -> str | None:
        """While the nodes' clocks are right, no run begins minutes before it is due."""
        early_ms = work.claim.occurrence.due_ms - WALL_ORIGIN_MS - self._world.now_ms
        if early_ms <= EARLY_MAX_MS or Exemption.WRONG_DATES.excuses(not self.are_dates_right):
            return None
        return f"{work} begins {early_ms} ms early"

    @safety("documentation: jobs")
    def only_holders_claim(self, record: JobRecord, fences: list[int]) -> str | None:
        """An occurrence is claimed only while the claimant's znode exists."""
        due_ms, fence, _ = _key(record.last)
        return None if fence in fences else f"{_show(due_ms)} was claimed without a znode"

    @safety("documentation: jobs")
    def leaders_restore_the_record(self, new: JobRecord) -> str | None:
        """A job whose record is destroyed under its leader does not start as a new one."""
        work = self._by_claim.get(_key(self._last))
        still_leads = work is not None and work.claim.term.fence in self.fences
        return f"the record has forgotten {work}" if still_leads and new.last is None else None

    @safety("documentation: jobs")
    def occurrences_are_accounted_for(
        self, old: JobRecord, new: JobRecord, *, is_claim: bool
    ) -> str | None:
        """The record passes an occurrence only by claiming it or by counting it."""
        period_ms, since_ms, least = self.periods_ms[new.schedule], old.settled_ms, 0
        if new.schedule != old.schedule:  # it applies from the first occurrence that was not served
            assert old.next_due_ms is not None
            since_ms = min(old.next_due_ms - 1, new.settled_ms)
            least = old.next_due_ms <= new.settled_ms
        passed = max(new.settled_ms // period_ms - since_ms // period_ms, least)
        most = passed
        if new.unknown > old.unknown:
            # A new schedule applies from the leader's date. The record does not show that date if
            # the same write has passed a restore's gap, which reaches into the future.
            most = max(passed, new.settled_ms // period_ms - old.settled_ms // period_ms)
        if passed <= new.missed - old.missed + new.unknown - old.unknown + is_claim <= most:
            return None
        return f"{passed} occurrences lie between {old} and {new}"

    @safety("documentation: jobs")
    def missed_occurrences_are_logged(self, work: Work, remarks: list[str]) -> str | None:
        """A process that passes over occurrences logs that before its run."""
        is_owed = _key(work.claim.occurrence) in self._with_missed
        is_silent = is_owed and not _tells_of_missed(remarks)
        return f"{work} follows missed occurrences in silence" if is_silent else None

    @safety("documentation: jobs")
    def every_claim_gets_its_true_outcome(
        self, claimed: Occurrence, old: JobRecord, new: JobRecord
    ) -> str | None:
        """A claim ends as its run did, or is given back unused; only a fault interrupts it."""
        work, what = self._by_claim.get(_key(claimed)), f"the claim of {_show(claimed.due_ms)}"
        outcome = new.last.outcome if new.last and _key(new.last) == _key(claimed) else None
        if outcome in (OK, FAILED):
            ended_ms = new.last and new.last.ended_ms
            has_failed = work and (bool(work.claim.overrun) or work.has_failed)
            is_true = has_failed == (outcome == FAILED)
            # Two failures can have the same date and text.
            is_new = new.error != old.error or (new.error and new.error.date_ms == ended_ms)
            is_true &= bool(is_new) if outcome == FAILED else new.error == old.error
            return None if is_true else f"{what} is wrongly recorded as {outcome}"
        if new.error == old.error:
            is_due = claimed.cause != SCHEDULE or new.settled_ms < claimed.due_ms
            is_given_back = work is None and is_due
            return None if is_given_back else f"{what} has vanished from the record"
        return None if self._is_troubled(claimed.fence) else f"no fault has interrupted {what}"


def _tells_of_missed(remarks: list[str]) -> bool:
    return any(text.startswith("missed") for text in remarks)


def _key(occurrence: Occurrence | None) -> tuple[int, int, int]:
    return occurrence.claim if occurrence else (0, 0, 0)


def _purpose(work: Work) -> object:
    """What runs only once: an attempt at an occurrence, or at a request of the same date."""
    run = work.claim.occurrence
    return run.due_ms, run.attempt, run.attempt == 1 and run.cause


def _show(date_ms: int) -> str:
    return f"{date_ms - WALL_ORIGIN_MS} ms"
