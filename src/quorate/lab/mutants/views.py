"""Mutants of the nodes' part in snapshots (docs/groups-protocol.md#snapshots)."""

from __future__ import annotations

from typing import Final

from quorate.client.core.routing import cutter
from quorate.lab.mutants.mutant import Group, Patches
from quorate.lab.simulation.checks.groups import GroupChecker
from quorate.tree import cuts, view_reads
from quorate.tree.commit_wait import CommitWait
from quorate.tree.views import Views

GROUP = Group("views", workload="snapshots")
_SOURCE: Final = "documentation: groups"


@GROUP.mutant("Spanner §4.1.2: commit wait")
def no_wait_after_cut(patches: Patches) -> None:
    """After a cut, a node withholds all output until every group can have had that cut."""
    patches.put(CommitWait, "begin", lambda *_: None)


@GROUP.mutant("Spanner §4.1.3: safe time")
def no_safe_time(patches: Patches) -> None:
    """A read in a view waits for a transaction that locked its path before the cut."""
    patches.put(view_reads, "must_wait", lambda _group, _frame: False)


@GROUP.mutant(_SOURCE)
def finish_after_cut(patches: Patches) -> None:
    """A transaction that was decided before a cut is in its view, whenever it is finished."""
    patches.put(Views, "begin_finish", lambda _self, _mark, _locked: None)


@GROUP.mutant(_SOURCE)
def mark_not_carried(patches: Patches) -> None:
    """A decide and a finish raise the mark, so a transaction is in a view in all groups or none."""
    patches.put(cuts, "carry_mark", lambda *_: None)
    trust_no_clock(patches)  # within the window, commit wait hides the lack of this rule


def trust_no_clock(patches: Patches) -> None:
    """Let every cut count, as a false clock would, and judge only the sums, not the order."""
    patches.put(cutter, "is_in_window", lambda _took_ms, _wait_ms: True)
    patches.put(GroupChecker, "check_calls", lambda _self: None)
