"""The ``snapshots`` workload: that of ``groups``, with snapshots among its calls."""

from collections.abc import Callable

from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.workloads.groups.snapshot_plan import SnapshotPlan
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol.cuts import SHORT_WAIT_MS


class SnapshotsWorkload(GroupsWorkload):
    """Programs that read all groups at one instant, while others write."""

    plan = staticmethod(SnapshotPlan.draw_steps)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        # The ledger hears of a change when it is applied, which may be before any client can.
        self._space.ledger.when_shown = self._after_commit_wait

    def _after_commit_wait(self, call: Callable[[], None]) -> None:
        hosts = [host for host in self._space.sockets.hosts.values() if host.alive]
        waits_ms = [host.core.service.tree.state.long_wait_ms for host in hosts]
        self._space.world.after(max([SHORT_WAIT_MS, *waits_ms]) * MS, call)

    def counters(self) -> dict[str, int]:
        return {**super().counters(), "cuts_used": len(self._space.cuts)}
