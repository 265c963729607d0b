"""The ``snapshots`` workload: that of ``groups``, with snapshots among its calls."""

from __future__ import annotations

from functools import partial

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.workloads.groups.snapshot_plan import SnapshotPlan
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol.cuts import WAIT_MS_MAX


class SnapshotsWorkload(GroupsWorkload):
    """Programs that read all groups at one instant, while others write."""

    plan = staticmethod(SnapshotPlan.draw_steps)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        # The ledger hears of a change when it is applied, which may be before any client can.
        self._space.ledger.when_shown = partial(stage.world.after, WAIT_MS_MAX * MS)

    def counters(self) -> dict[str, int]:
        return {**super().counters(), "cuts_used": len(self._space.cuts)}
