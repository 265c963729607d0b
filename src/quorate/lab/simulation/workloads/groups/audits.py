"""The ``audits`` workload: transfers, moves and snapshots together."""

from typing import Final

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.workloads.groups.moves import MovePlan, MovesWorkload
from quorate.lab.simulation.workloads.groups.snapshot_plan import SnapshotPlan
from quorate.lab.simulation.workloads.groups.snapshots import SnapshotsWorkload

_MOVE_US: Final = 200 * MS


class _Plan(SnapshotPlan, MovePlan):
    def _meet(self, at_us: int, move: str, parent: str, cells: list[str]) -> None:
        """Also cut during the move, and read then or when it is over."""
        super()._meet(at_us, move, parent, cells)
        text = f"snapshot {parent} think={self._span(1, 100, 400)}"
        self._add(at_us + self._rng.draw(_MOVE_US), self._client(), text)


class AuditsWorkload(SnapshotsWorkload, MovesWorkload):
    """Programs that read all groups at one instant, while shards move and others write."""

    plan = staticmethod(_Plan.draw_steps)
