"""Mutants of the nodes' part in snapshots (docs/internals/groups-protocol.md#snapshots)."""

from typing import Any, Final

from quorate.client.core.groups import cutter
from quorate.lab.mutants.mutant import Group, Patches
from quorate.lab.simulation.checks.groups import GroupChecker
from quorate.tree.cuts import cuts, view_reads
from quorate.tree.cuts.commit_wait import CommitWait
from quorate.tree.cuts.views import Views

GROUP = Group("views", workload="snapshots")
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(CommitWait, "begin", "Spanner §4.1.2: commit wait")
def no_wait_after_cut(*_: Any) -> None:
    """After a cut, a node withholds all output until every group can have had that cut."""


@GROUP.mutant(view_reads, "must_wait", "Spanner §4.1.3: safe time")
def no_safe_time(*_given: Any) -> bool:
    """A read in a view waits for a transaction that locked its path before the cut."""
    return False


@GROUP.mutant(Views, "begin_finish", _SOURCE)
def finish_after_cut(_self: Views, _mark: int, _locked: list[bytes]) -> None:
    """A transaction that was decided before a cut is in its view, whenever it is finished."""


def trust_no_clock(patches: Patches) -> None:
    """Let every cut count, as a false clock would, and judge only the sums, not the order."""
    patches.put(cutter, "is_in_window", lambda _took_ms, _wait_ms: True)
    patches.put(GroupChecker, "check_calls", lambda _self: None)


@GROUP.mutant(cuts, "carry_mark", _SOURCE, also=[trust_no_clock])
def mark_not_carried(*_: Any) -> None:
    """A decide and a finish raise the mark, so a transaction is in a view in all groups or none."""
    # Within the window, commit wait would hide the lack of this rule.
