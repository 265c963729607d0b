"""Whole groups lose their disks, and an operator does what groups.md#a-lost-group says."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from quorate.client.core.groups import write_off
from quorate.client.core.requests import ProcedureRequest
from quorate.errors import QuorateError
from quorate.lab.simulation.checks.lost_groups import LossChecker
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model import disasters
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.workloads.groups.namespace import Namespace
from quorate.lab.simulation.workloads.groups.processes import supervisor_settings
from quorate.protocol.reconciling import rank_of
from quorate.protocol.shards import ROOT_GROUP
from quorate.service.controls import OtherGroup
from quorate.storage.survivor import Survivor

TIMEOUT_MAX_MS: Final = 2_000
"""The longest session timeout, and so the wait for old leases."""

_LOST: Final = "its group has lost its disks"


class Losses:
    """Strikes groups, and remedies that.

    Attributes:
        unmended: the old disks of the groups that wait for their remedy.
        gone: the groups that are written off.
        heard: what the nodes of such a group hear of the others if they are started again.
        is_root_lost: the nodes of the root group start with ``--empty-data lost``.
    """

    def __init__(self, space: Namespace, checker: LossChecker) -> None:
        self._space, self._checker, self._world = space, checker, space.world
        self._rng = space.world.rng("losses")
        self._copies: dict[int, Survivor] = {}
        self._given_up: dict[int, bool] = {}  # with whether its old nodes are started afterwards
        self._operator: ClientProcess | None = None
        self.unmended: dict[int, list[VirtualDisk]] = {}
        self.gone: set[int] = set()
        self.heard: dict[int, list[OtherGroup]] = {}
        self.is_root_lost = False

    def _cluster(self, group: int) -> VirtualCluster:
        return self._space.clusters[group - 1]

    def _survivor(self, group: int) -> Survivor | None:
        cluster = self._cluster(group)
        hosts = [it for it in cluster.living() if it.core.service.tree.state.group is not None]
        is_usable = hosts and group not in self.unmended
        return disasters.survivor_of(self._rng.pick(hosts), is_backup=False) if is_usable else None

    def copy(self, group: int) -> None:
        """Keep the directory of one of its nodes, to restore the group from."""
        if survivor := self._survivor(group):
            self._copies[group] = survivor

    def is_applied(self, path: bytes) -> bool:
        """Whether a running node of its owner has this znode."""
        hosts = self._cluster(self._checker.newest.owner_of(path)).living()
        return any(path in host.core.service.tree.znodes for host in hosts)

    def lose(self, group: int, remedy: str, options: dict[str, int]) -> None:
        """Stop a group, and take its disks. One other group at least keeps some."""
        survivor, struck = self._survivor(group), {*self.unmended, *self.gone}
        lacks_source = survivor is None and remedy in ("recover", "restore")
        if lacks_source or group in struck or len(struck) + 1 == self._space.groups:
            return
        if remedy != "mount":
            self._checker.on_data_lost(group, self.is_applied)
        self._space.report(f"group {group}", f"loses its disks; the remedy is: {remedy}")
        self._stop(group)
        self.unmended[group] = [host.disk for host in self._cluster(group).hosts.values()]
        if group == ROOT_GROUP:
            self.is_root_lost = remedy == "write-off" and "empty" not in options
        if "empty" in options or (group, remedy) == (ROOT_GROUP, "write-off"):
            self._space.counts["groups_wiped"] += 1
            self._start(group, [VirtualDisk() for _ in self.unmended[group]])
        if remedy == "write-off":
            mend = partial(self._give_up, group, "returns" in options)
        else:
            source = self._copies.get(group, survivor) if remedy == "restore" else survivor
            mend = partial(self._bring_back, group, None if remedy == "mount" else source)
        self._world.after(options.get("for", 0), mend)

    def _stop(self, group: int) -> None:
        disasters.abandon(self._cluster(group))
        self._checker.on_other_disks(group)
        for host in self._cluster(group).hosts.values():
            host.retired = _LOST

    def _start(self, group: int, source: list[VirtualDisk] | Survivor) -> None:
        cluster = self._cluster(group)
        self._stop(group)
        for position, host in enumerate(cluster.hosts.values()):
            host.retired = None
            if isinstance(source, list):
                host.disk = source[position]
                host.disk.calm()
            else:
                disasters.refill(cluster, host, source)
            self._world.after(self._rng.draw(50 * MS), partial(cluster.restart, host.number))

    def _bring_back(self, group: int, survivor: Survivor | None) -> None:
        disks = self.unmended.pop(group)
        self._space.counts["groups_recovered"] += survivor is not None
        self._space.report(f"group {group}", "is recovered" if survivor else "has its disks again")
        self._start(group, survivor or disks)

    # ---- writing off ---------------------------------------------------------------------------

    def _give_up(self, group: int, returns: bool) -> None:
        self._given_up[group] = returns
        if self._operator is None:
            self._run_command(may_die=True)

    def _run_command(self, *, may_die: bool = False) -> None:
        space = self._space
        entries = [each for each in space.endpoints if each not in {*self.unmended, *self.gone}]
        settings = supervisor_settings(space.endpoints[self._rng.pick(entries)])
        route = Route("10.2.0.1", self._rng)
        self._operator = process = ClientProcess("an operator", settings, space.sockets, route)
        process.spawn(self._write_off, process, sorted(self._given_up))
        if may_die and self._rng.chance(0.3):
            self._world.after(self._rng.draw(10 * SECOND), partial(self._end_command, process))

    async def _write_off(self, process: ClientProcess, groups: list[int]) -> None:
        work = partial(write_off.write_off, groups=groups, lease_ms=TIMEOUT_MAX_MS * 11 // 10)
        try:
            await process.client.groups()  # then there is a router
            await process.engine.call(ProcedureRequest("groups", work))
        except QuorateError as error:
            self._space.report(process.name, f"cannot write off {groups}: {error}")
        self._world.after(0, partial(self._end_command, process))

    def _end_command(self, process: ClientProcess) -> None:
        if process.died_us is not None:
            return
        process.die(hangs_up=True)
        for group in list(self._given_up):
            if group not in self._checker.newest.groups or any(self._said_by(group)):
                self._on_written_off(group)
        if self._given_up:
            self._world.after(200 * MS, self._run_command)
        else:
            self._operator = None

    def _on_written_off(self, group: int) -> None:
        returns, disks = self._given_up.pop(group), self.unmended.pop(group)
        self._space.report(f"group {group}", "is written off")
        self._space.counts["groups_written_off"] += 1
        self._copies.pop(group, None)
        if group == ROOT_GROUP:
            return
        self.gone.add(group)
        self._stop(group)
        heard, newest = list(self._said_by(ROOT_GROUP)), self._checker.newest
        if returns and any(each.map_version == newest.version for each in heard):
            self._space.counts["written_off_groups_started"] += 1
            self.heard[group] = heard
            self._start(group, disks)
            self._world.after(2 * SECOND, partial(self._stop, group))

    def _said_by(self, number: int) -> Iterator[OtherGroup]:
        """What the nodes of a group that serve clients answer to one that starts."""
        for host in self._cluster(number).living():
            service = host.core.service
            if (group := service.tree.state.group) and not service.group.why_refused(b""):
                yield OtherGroup(group.namespace, *rank_of(group.shards))
