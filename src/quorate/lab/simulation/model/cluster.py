"""A virtual cluster: hosts, the network between them, and every fault as a method.

It is independent of the workload and of fault timing: ``plan.py`` schedules faults and
``actions.py`` names them. The first docstring line of each fault method is its help text.

Invariants:
    * a reversible fault is undone by its counterpart (``restart``, ``heal`` ...) or by
      ``end_faults``
    * generated plans inject irreversible faults (damaged or wiped disks, lost writes) into no more
      nodes than the cluster can lose; a hand-written scenario may exceed that
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from quorate.consensus.configuration import Configuration
from quorate.consensus.member_change import Change, MemberRole
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.checks.retransmission import TrafficChecker
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.faults.actions import ROT_AT_END, ROT_IN_LAST_WRITE
from quorate.lab.simulation.faults.ambush import ELECTED, Ambush, Ambushes
from quorate.lab.simulation.model.dialled_links import DialledLinks
from quorate.lab.simulation.model.direct_links import DirectLinks
from quorate.lab.simulation.model.disasters import rebuild
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.host import Build, Host, HostSettings, WrapEngine
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.model.member_tasks import Supervision
from quorate.lab.simulation.model.network import PART, VirtualNetwork
from quorate.lab.simulation.model.operator import Operator
from quorate.lab.simulation.model.outsiders import Outsiders, is_led
from quorate.lab.simulation.model.peer_ports import PeerPorts
from quorate.lab.simulation.model.reverts import Reverts
from quorate.lab.simulation.model.start_up import first_configuration
from quorate.lab.simulation.world import World
from quorate.storage.identity import Identity, save_identity
from quorate.storage.last_group import DOUBT_NAME
from quorate.storage.repair import remove_marker

FILLED_SLACK_BYTES = 2_000


class Costs(NamedTuple):
    """What messages cost in virtual time.

    Attributes:
        link_bytes_per_ms: bandwidth of each link in one direction; 0: no limit.
        message_us: how long a node is busy with a message, and with each kilobyte of it.
        patience_us: time without a reply after which a node may probe for a lost message.
    """

    link_bytes_per_ms: int = 0
    message_us: int = 0
    patience_us: int = 150_000


NO_COSTS = Costs()


class VirtualCluster:
    """Nodes ``1 .. nodes`` in one World.

    Args:
        build: makes a node's core.
        cluster_id: 16 bytes.
        hints: whether a closed connection is noticed at once.
        wrap_engine: wraps each engine, with invariant checks or a mutation.
        spares: extra machines, numbered after the nodes; initially stopped and not members.
        costs: bandwidth and processing time.
        is_founded: nodes bootstrap from empty directories and dial each other by address; otherwise
            they start as a configured cluster.
        group: its number among the clusters of a run.
    """

    def __init__(
        self,
        world: World,
        checkers: Checkers,
        *,
        nodes: int,
        build: Build,
        cluster_id: bytes,
        hints: bool = True,
        wrap_engine: WrapEngine | None = None,
        spares: int = 0,
        costs: Costs = NO_COSTS,
        is_founded: bool = False,
        group: int = 1,
    ) -> None:
        self.world = world
        self.group = group
        self.checkers = checkers
        self.network = VirtualNetwork(world, self._deliver, costs.link_bytes_per_ms)
        self.on_down: Callable[[Host], None] = lambda _: None
        self.on_disaster: Callable[[], None] = lambda: None
        self.needs_all_nodes: Callable[[], bool] = lambda: False  # then no disk is damaged
        self.crashes = self.partitions = self.stops = 0
        self._ambushes = Ambushes(world, self._strike)
        checkers.engine.on_moment = checkers.durability.on_moment = self._reached
        settings = HostSettings(
            cluster_id,
            may_repair=nodes + spares > 1,
            message_us=costs.message_us,
            is_founded=is_founded,
            group=group,
        )
        machines: dict[int, Host] = {}  # with outsiders
        self.ports = PeerPorts(world, self.network, machines)
        self.hosts = {
            node: Host(node, world, checkers, settings, build, self.ports, wrap_engine)
            for node in range(1, nodes + spares + 1)
        }
        machines.update(self.hosts)
        self._nodes = nodes
        self._moves = 0
        self._damaged: set[int] = set()
        self.reverts = Reverts(world, self.hosts, checkers)
        self.outsiders: Outsiders | None = None
        self.links: DirectLinks | DialledLinks
        self.links = DirectLinks(world, self.network, self.ports, self.hosts, hints=hints)
        if is_founded:
            self.links = DialledLinks(
                world, self.network, self.ports, machines, checkers.identity, hints=hints
            )
            self._write_settings()
            self.outsiders = Outsiders(world, self.hosts, self.links, settings, checkers)
        self.network.on_broken = self.links.broken
        self.operator = Operator(self, checkers, spares, is_present=spares > 0 or is_founded)
        if isinstance(self.links, DialledLinks):
            self.links.supervision = Supervision(checkers, self.operator, self._supervise)
            self.operator.has_addresses = checkers.membership.are_ids_unique = True
        self._starts = 0
        self._traffic: TrafficChecker | None = None
        if costs.link_bytes_per_ms:
            self._traffic = TrafficChecker(self._reasons_to_repeat, costs.patience_us)
        for host in self.hosts.values():
            host.send = self.links.send if self._traffic is None else self._send_checked
            host.discard_backlog = self.links.discard_backlog
            host.on_read = None if self._traffic is None else self._traffic.on_read
            host.on_down = self._host_down
            host.on_up = self._host_up
            host.on_other_id = self._continue_under_new_id
            host.listed = host.listed or {node: each.address for node, each in self.hosts.items()}
            host.on_moment = self._reached

    def _write_settings(self) -> None:
        """Give each machine an address, and each node the list of founders."""
        for host in self.hosts.values():
            host.address = _first_address(host.number)
            host.joins = host.number > self._nodes
        founders = [host for host in self.hosts.values() if not host.joins]
        for host in self.hosts.values():
            host.listed = {each.node_id: each.address for each in founders}

    def first_configuration(self, host: Host) -> Configuration:
        """The configuration of a node's first start; empty for a joining node."""
        if self.outsiders is not None:
            return first_configuration(host.identity)
        return Configuration.of(range(1, self._nodes + 1) if host.number <= self._nodes else ())

    # ---- queries ---------------------------------------------------------------------------------

    def living(self) -> list[Host]:
        """Hosts whose process is running or paused."""
        return [host for host in self.hosts.values() if host.alive]

    def usable(self) -> list[Host]:
        """Hosts that run or can be started again."""
        return [host for host in self.hosts.values() if host.retired is None]

    # ---- processes and machines ----------------------------------------------------------------

    def start(self) -> None:
        """Start all nodes and open the links between them; spares wait until they are added."""
        members = [host for node, host in self.hosts.items() if node <= self._nodes]
        for host in [host for host in members if host.start()]:
            self._host_up(host)

    def crash(self, node: int) -> None:
        """The machine loses power."""
        host = self._at(node)
        if host.alive or host.is_starting:
            self.crashes += 1
            host.crash()

    def crash_after(self, node: int, operations: int) -> None:
        """The machine loses power after this many more disk operations."""
        if self.hosts[node].alive:
            self.hosts[node].crash_after(operations)

    def tear(self, node: int) -> None:
        """The machine loses power, and leaves a garbled write that was never confirmed."""
        self._at(node).begin_garbled_write()
        self.crash(node)

    def kill(self, node: int) -> None:
        """The process is killed; unsynced writes stay in the page cache."""
        host = self._at(node)
        if host.alive or host.is_starting:
            self.crashes += 1
            host.kill()

    def restart(self, node: int) -> None:
        """Start a node that is down."""
        self._start_again(node, None)

    def restart_and_crash(self, node: int, operations: int) -> None:
        """Start a node that is down; power is lost again while it recovers, or soon after."""
        self._start_again(node, operations)

    def _at(self, node: int) -> Host:
        """The host that occupies a machine: its own, or an outsider with another directory."""
        return self.hosts[node] if self.outsiders is None else self.outsiders.at(node)

    def _start_again(self, node: int, power_lost_after: int | None) -> None:
        host = self._at(node)
        if host.alive or host.is_starting or (host.retired is not None and not host.is_removed):
            return
        if host.start(power_lost_after=power_lost_after):
            self._host_up(host)

    def _supervise(self, host: Host) -> None:
        """Start a process that has exited, if its directory is still in place."""
        is_down = not (host.alive or host.is_starting or host.retired)
        if is_down and self.ports.machines.get(host.number) is host and host.start():
            host.on_up(host)

    def pause(self, node: int) -> None:
        """The process is suspended, as by SIGSTOP."""
        self._at(node).pause()

    def resume(self, node: int) -> None:
        """A paused process continues."""
        self._at(node).resume()

    def transfer(self, node: int) -> None:
        """The node transfers leadership, if it is the leader."""
        self.operator.transfer(node)

    def strike_leader(self, fault: str, duration_us: int) -> None:
        """The most recently elected leader suffers this fault for the duration."""
        if leader := self.checkers.engine.latest_leader:
            self._strike(fault, leader, duration_us)

    def strike_when(
        self, moment: str, nodes: tuple[int, ...], fault: str, delay_us: int, duration_us: int
    ) -> None:
        """The first of these nodes to reach the moment suffers the fault (delay, duration)."""
        self._ambushes.lay(Ambush(moment, nodes, fault, delay_us, duration_us))

    def _reached(self, moment: str, node: int) -> None:
        self._ambushes.reached(moment, node)
        if moment == ELECTED and self.operator.is_waiting:
            self.world.after(0, self.operator.on_elected)

    def _strike(self, fault: str, node: int, duration_us: int) -> None:
        for observer in self.world.observers:
            observer.on_fault(f"{fault} {node}")
        if fault == "stall-disk":
            self.stall_disk(node, duration_us)
            return
        if fault == "reset-links":
            self.reset_links(node)
            return
        strike: Callable[[int], None] = getattr(self, fault.replace("-", "_"))
        strike(node)
        self.world.after(duration_us, partial(self._undo_strike, fault, node))

    def _undo_strike(self, fault: str, node: int) -> None:
        for observer in self.world.observers:
            observer.on_fault(f"end of {fault} {node}")
        if fault in ("crash", "kill"):
            self.restart(node)
        elif fault == "pause":
            self.resume(node)
        elif fault == "fill":
            self.hosts[node].disk.free()
        elif fault == "clog-inbound":
            for other in self._others(node):
                self.network.unclog(other, node)
        else:
            self.network.rejoin(node)
            self.links.healed()

    # ---- members -------------------------------------------------------------------------------

    def members(self) -> list[Host]:
        """Running members that keep data, in the configuration of the latest leader."""
        if not (leader := self.checkers.engine.latest_leader):
            return [host for host in self.living() if host.node_id <= self._nodes]
        configuration = self.checkers.membership.in_force(leader)
        ids = set(configuration.members) - set(configuration.witnesses)
        return [host for host in self.living() if host.node_id in ids]

    def add_member(self, node: int) -> None:
        """A machine is started and added as a voter."""
        self.operator.add(node, MemberRole.VOTER)

    def add_learner(self, node: int) -> None:
        """A machine is started and added as a learner."""
        self.operator.add(node, MemberRole.LEARNER)

    def add_witness(self, node: int) -> None:
        """A machine is started and added as a witness."""
        self.operator.add(node, MemberRole.WITNESS)

    def remove_member(self, node: int) -> None:
        """A member is removed; its machine keeps running."""
        self.operator.change(Change(remove=(node,)))

    def promote_member(self, node: int) -> None:
        """A learner is made a voter."""
        self.operator.change(Change(promote=(node,)))

    def demote_member(self, node: int) -> None:
        """A voter is made a learner."""
        self.operator.change(Change(demote=(node,)))

    def replace_members(self, old: Sequence[int], new: Sequence[int]) -> None:
        """Members are replaced by new machines in one change."""
        self.operator.replace(old, new)

    def prefer(self, node: int, priority: int) -> None:
        """Set a member's leadership priority."""
        self.operator.change(Change(priorities=((node, priority),)))

    # ---- network -------------------------------------------------------------------------------

    def link_quality(self, quality: LinkQuality) -> None:
        """Set the default quality of all links."""
        self.network.quality = quality

    def slow_node(self, node: int, quality: LinkQuality) -> None:
        """Set the quality of all links to and from a node."""
        self.network.slow_node(node, quality)

    def cut(self, sender: int, receiver: int) -> None:
        """A link goes dead in one direction."""
        self.network.cut(sender, receiver)

    def partial(self, one: int, other: int) -> None:
        """Two nodes no longer reach each other; the others reach both."""
        self.partition([one], [other])

    def partition(self, left: Sequence[int], right: Sequence[int]) -> None:
        """Two groups no longer reach each other."""
        self.partitions += 1
        self.network.partition(list(left), list(right))

    def isolate(self, node: int) -> None:
        """All messages to and from a node are dropped."""
        self.partitions += 1
        self.network.isolate(node)

    def isolate_inbound(self, node: int) -> None:
        """All messages to a node are dropped."""
        self.partitions += 1
        self.network.isolate_inbound(node)

    def isolate_outbound(self, node: int) -> None:
        """All messages from a node are dropped."""
        self.partitions += 1
        self.network.isolate_outbound(node)

    def clog_inbound(self, node: int) -> None:
        """All links to a node hold their messages."""
        for other in self._others(node):
            self.network.clog(other, node)

    def reset_links(self, node: int) -> None:
        """A node's connections are closed, as by a proxy that restarts, and opened again."""
        for other in self._others(node):
            self.links.reset(node, other)

    def _others(self, node: int) -> list[int]:
        return [other for other in self.hosts if other != node]

    def bridge(self, left: Sequence[int], right: Sequence[int], node: int) -> None:
        """Two groups reach each other only through a node that reaches both."""
        self.partitions += 1
        self.network.bridge(list(left), list(right), node)

    def chain(self, nodes: Sequence[int]) -> None:
        """Each node reaches only its neighbours in this list."""
        self.partitions += 1
        self.network.chain(list(nodes))

    def clog(self, sender: int, receiver: int) -> None:
        """A link holds its messages."""
        self.network.clog(sender, receiver)

    def unclog(self, sender: int, receiver: int) -> None:
        """A clogged link delivers all held messages at once."""
        self.network.unclog(sender, receiver)

    def flap(self, sender: int, receiver: int, period_us: int, duration_us: int) -> None:
        """A link goes up and down."""
        self.network.flap(sender, receiver, period_us, self.world.now_us + duration_us)

    def heal(self) -> None:
        """All links work again; the default link quality stays."""
        self.network.heal()
        self.links.healed()

    # ---- disks ---------------------------------------------------------------------------------

    def rot(self, node: int, what: str) -> None:
        """Bits flip in a stored file.

        ``end-of-wal`` damages the newest two groups of the WAL, so the last vote may be lost;
        ``last-write`` only the newest, which then looks torn.
        """
        if not self._may_damage(node):
            return
        host = self._harm(node)
        if what == ROT_AT_END:
            host.disk.rot_end_of_log()
        elif what == ROT_IN_LAST_WRITE:
            host.disk.rot_newest_write(host.rng.draw)
        else:
            host.disk.rot(host.rng.draw, what)

    def decay(self, node: int, what: str) -> None:
        """Some sectors of a stored file cannot be read until they are written again."""
        if self._may_damage(node):
            self._harm(node).disk.decay(self.hosts[node].rng.draw, what)

    def misdirect_write(self, node: int) -> None:
        """The next write lands somewhere else, and is confirmed."""
        if self._may_damage(node):
            self._harm(node).disk.misdirect_next_write(self.hosts[node].rng.draw)

    def lose_write(self, node: int) -> None:
        """The next write is acknowledged but never reaches the disk."""
        if self._may_damage(node):
            self._harm(node).disk.lose_next_write()

    def wipe(self, node: int) -> None:
        """The whole directory is lost, while the node is down."""
        if self.needs_all_nodes() or not self.operator.may_harm(node):
            return
        is_needed = Exemption.REVERTED_CLUSTER.excuses(self.reverts.is_pending)
        if is_needed or not self._may_lose_directory(self.hosts[node]):
            return
        host = self._harm(node)
        self.crash(node)
        host.disk.wipe()
        self.checkers.durability.forget(node)
        if len(self.hosts) > self._nodes and host.retired is None and self.outsiders is None:
            # Members that never met the old directory would take the new one for it.
            host.retired = "its directory is lost, and others are to be added in its place"

    def _may_damage(self, node: int) -> bool:
        """Founding needs every founder, so none is damaged before a leader was elected."""
        is_founded = self.outsiders is None or bool(self.checkers.engine.leaders)
        is_needed = self.needs_all_nodes() or Exemption.REVERTED_CLUSTER.excuses(
            self.reverts.is_pending
        )
        return is_founded and not is_needed and self.operator.may_harm(node)

    def _may_lose_directory(self, host: Host) -> bool:
        """Whether this node can lose its directory without a second cluster being founded."""
        return self.outsiders is None or host.joins or self.outsiders.has_other_founder(host)

    def _harm(self, node: int) -> Host:
        host = self.hosts[node]
        host.is_harmed = True
        self._damaged.add(node)
        return host

    def snapshot_volume(self, node: int) -> None:
        """A snapshot of a node's volume is taken, whether or not the node runs."""
        self.reverts.take_snapshot(self.hosts[node])

    def revert(self, node: int) -> None:
        """A node is started again with the last snapshot of its volume."""
        self._revert(node, self.reverts.snapshot_of(node))

    def _revert(self, node: int, copy: VirtualDisk | None) -> None:
        host = self.hosts[node]
        if copy is not None and not Exemption.REVERTED_CLUSTER.excuses(not self._may_revert(host)):
            self.kill(node)
            self.reverts.put(host, copy)
            self.restart(node)

    def _may_revert(self, host: Host) -> bool:
        """The repair needs all other voters, and a majority that has forgotten nothing."""
        if self._damaged or self.needs_all_nodes() or not self.operator.may_harm(host.number):
            return False
        if self._at(host.number) is not host or host.retired is not None or host.disk.is_dead:
            return False
        hosts = [each for each in self.hosts.values() if each is not host]
        others = sum(self.reverts.is_unaware(each) or each.knows_of_revert for each in hosts)
        return not self.reverts.is_unaware(host) and 2 * (others + 1) < self._nodes

    def _put_back(self, node: int) -> None:
        host = self.hosts[node]
        if self.reverts.is_unaware(host) and self._at(node) is host:
            self.kill(node)
            self.reverts.put_back(host)
            self.restart(node)

    def fail_sync(self, node: int) -> None:
        """The next fsync fails, and the kernel drops the unsynced writes."""
        self.hosts[node].may_stop = True
        self.hosts[node].disk.fail_next_sync()

    def fail_reads(self, node: int) -> None:
        """Reading fails from now on, as over bad sectors."""
        self.hosts[node].may_stop = True
        self.hosts[node].disk.fail_reads()

    def fill(self, node: int) -> None:
        """The disk is nearly full: the node keeps running but refuses writes."""
        host = self.hosts[node]
        host.disk.fill(host.rng.draw(FILLED_SLACK_BYTES))

    def heal_disk(self, node: int) -> None:
        """The disk has free space again, and reads and syncs succeed."""
        self.hosts[node].disk.calm()

    def slow_disk(self, node: int, factor: int) -> None:
        """Multiply the disk's latency by this factor; 1 is normal."""
        self.hosts[node].timing.slow(max(1, factor))

    def stall_disk(self, node: int, duration_us: int) -> None:
        """The disk completes no new operation for the duration."""
        self.hosts[node].timing.stall(self.world.now_us + duration_us)

    # ---- clocks --------------------------------------------------------------------------------

    def jump_clock(self, node: int, jump_us: int, duration_us: int = 0) -> None:
        """A node's wall clock jumps forward or back; a second duration makes it temporary."""
        self.hosts[node].clock.jump(jump_us // 1000, duration_us)

    def drift_clock(self, node: int, ppm: int) -> None:
        """A node's clocks run fast or slow by this many parts per million."""
        self.hosts[node].clock.drift(ppm)

    # ---- the whole cluster ---------------------------------------------------------------------

    def disaster(self, node: int, way: str) -> None:
        """All machines are lost; new ones, still down, get a node's snapshot or whole directory."""
        if rebuild(self, node, is_backup=way == "restore"):
            self.on_disaster()

    def forget_history(self) -> None:
        """The nodes get other directories, and have new checkers."""
        self.reverts = Reverts(self.world, self.hosts, self.checkers)
        self._traffic = None  # it learns of new leaders from the checks of the engines
        for host in self.hosts.values():
            host.send, host.on_read = self.links.send, None

    # ---- addresses -----------------------------------------------------------------------------

    def move(self, node: int, other: int = 0) -> None:
        """A machine gets a new address, or swaps addresses with another; running nodes restart."""
        one = self.hosts[node]
        if other:
            two = self.hosts[other]
            one.address, two.address = two.address, one.address
        else:
            self._moves += 1
            one.address = f"10.0.{self._moves}.{node}:2281"
        for number in dict.fromkeys((node, other or node)):
            host = self._at(number)
            host.address = self.hosts[number].address
            if host.alive or host.is_starting:
                self.crash(number)
                self.restart(number)

    def settings(self, node: int, which: str) -> None:
        """A node reads another list of addresses at its next start: a corrected one, or the old."""
        host = self.hosts[node]
        host.listed = {
            each: self.hosts[each].address if which == "corrected" else _first_address(each)
            for each in host.listed
        }

    # ---- directories ---------------------------------------------------------------------------

    def unmount(self, node: int) -> None:
        """A volume is not mounted: the node is started again, with an empty data directory."""
        self._exchange_directory(node, lambda outsiders: outsiders.unmount(node))

    def old_copy(self, node: int) -> None:
        """A node is started again with a copy of its directory from before its last starts."""
        self._revert(node, self.reverts.old_copy_of(node))

    def wrong_volume(self, node: int) -> None:
        """A node is started again with the directory of another cluster's only node."""
        self._exchange_directory(node, lambda outsiders: outsiders.put_foreign(node))

    def mount(self, node: int) -> None:
        """A node is started with its own directory again, unless it has learnt of a revert."""
        self._exchange_directory(node, lambda outsiders: outsiders.mount(node))
        self._put_back(node)

    def _exchange_directory(self, node: int, exchange: Callable[[Outsiders], bool]) -> None:
        """Swap the data directory, and restart the node if it was running."""
        if self.outsiders is None:
            return
        former = self._at(node)
        if exchange(self.outsiders) and (former.alive or former.is_starting or former.outsider):
            if former.alive or former.is_starting:
                former.kill()
            self.restart(node)

    def reinstall(self, node: int) -> None:
        """The machine of a removed node is started with an empty disk and its old command line."""
        host = self.hosts[node]
        if self.outsiders is None or not host.is_removed or self.outsiders.is_displaced(node):
            return
        if not host.alive and self._may_lose_directory(host):
            self._harm(node).disk.wipe()
            self.checkers.durability.forget(node)
            host.retired = None
            self.restart(node)

    def replace_disk(self, node: int) -> None:
        """The machine at this node's first address is started again with an empty disk."""
        for number, host in self.hosts.items():
            if host.address == _first_address(node):
                if host.is_removed:
                    self.reinstall(number)
                else:
                    self.wipe(number)
                    self.restart(number)
                return

    def _continue_under_new_id(self, host: Host, identity: Identity) -> None:
        """The spare with the id that ``--id auto`` gave takes over address and directory.

        Checkers and workloads know a host by one id. Without such a spare, the machine stays off.
        """
        host.is_leaving = True
        host.give_up(f"its machine has become node {identity.node_id}")
        host.disk.wipe()
        spare = self.hosts.get(identity.node_id)
        if spare is not None and not spare.life and not spare.is_harmed:
            spare.address, host.address = host.address, spare.address
            save_identity(spare.disk, identity)
            self.restart(spare.number)

    def clone(self, node: int, duration_us: int) -> None:
        """A copy of a running machine runs beside it for the duration."""
        if self.outsiders is not None:
            self.outsiders.clone(node, duration_us)

    def recover(self, node: int, members: Sequence[int]) -> None:
        """A second cluster is recovered from a node's directory, at these members' addresses.

        The old members restart at new addresses.
        """
        self._succeed(node, members, is_backup=False)

    def restore(self, node: int, members: Sequence[int]) -> None:
        """Like ``recover``, but from the node's newest snapshot."""
        self._succeed(node, members, is_backup=True)

    def _succeed(self, node: int, members: Sequence[int], *, is_backup: bool) -> None:
        outsiders = self.outsiders
        if outsiders is not None and outsiders.recover(node, members, is_backup=is_backup):
            for member in members:
                self.move(member)
            outsiders.start_successors()

    def torn(self) -> list[Host]:
        """The running nodes that are in doubt about a write that a crash really tore."""
        undamaged = self.reverts.nodes - self._damaged  # intact once the revert is over
        return [
            host
            for host in self.living()
            if host.is_being_repaired
            and (not host.is_harmed or (host.number in undamaged and not host.knows_of_revert))
        ]

    def is_best_log_damaged(self) -> bool:
        """Whether only nodes under repair have the best log, which may hold what a torn one cut."""
        ends: dict[bool, list[tuple[int, int]]] = {True: [], False: []}
        for host in self.living():
            if (log := host.checkers.engine.logs.get(host.node_id)) is None:  # it was restored
                return False
            is_damaged = host.damage is not None and host.is_being_repaired
            ends[is_damaged].append((log.epoch_before(log.last + 1), log.last))
        return max(ends[True], default=(0, 0)) > max(ends[False], default=(0, 0))

    def waive_doubts(self) -> None:
        """Without a leader, remove the markers of torn nodes, as disks.md tells operators."""
        for host in [] if is_led(self.living()) else self.torn():
            Exemption.TORN_WITHOUT_VOTER.excuses()
            host.kill()
            remove_marker(host.disk, DOUBT_NAME)
            self.restart(host.number)

    def leaderless(self) -> list[str]:
        """Names of the clusters that have no leader."""
        recovered = self.outsiders.leaderless() if self.outsiders is not None else []
        return [*([] if is_led(self.living()) else ["the cluster"]), *recovered]

    # ---- the end of all faults -----------------------------------------------------------------

    def end_faults(self) -> None:
        """Undo every reversible fault; from now on the cluster must recover."""
        for observer in self.world.observers:
            observer.on_faults_ended()
        self._ambushes.lift()
        self.operator.leave()
        self.heal()
        self.network.quality = LinkQuality()
        for host in self.hosts.values():
            if host.alive and host.disk.is_dead:
                host.crash()
            host.disk.calm()
            host.timing.calm()
            host.clock.drift(0)
            host.clock.correct()
            host.resume()
        if self.outsiders is not None:
            self.outsiders.leave()
        for node in sorted(self.reverts.unaware):
            self._put_back(node)
        if self.outsiders is not None:
            self._correct_settings()
        for host in self.hosts.values():
            if host.life or host.node_id <= self._nodes:
                self.restart(host.node_id)
        for host in self.living():
            self._host_up(host)

    def _correct_settings(self) -> None:
        """Correct the address list of one voter and of all nodes that have not bootstrapped.

        One correct list must be enough, whichever voter has it. A node that has not bootstrapped
        can ask only the nodes on its own list.
        """
        members = [host for host in self.hosts.values() if host.life and host.retired is None]
        founded = [host for host in members if host.is_founded]
        addresses = {host.node_id: host.address for host in members}
        wrong = [host for host in members if host not in founded]
        if leader := self.checkers.engine.latest_leader:
            voters = self.checkers.membership.in_force(leader).voters
            founded = [host for host in founded if host.node_id in voters] or founded
        wrong += [self.world.rng("settings").pick(founded)] if founded else []
        for host in wrong:
            current = {node: addresses.get(node, host.listed[node]) for node in host.listed}
            if host.is_founded:
                current |= addresses
            host.listed = current
            if host.alive or host.is_starting:
                host.kill()  # it reads the list when it starts

    # ---- links ---------------------------------------------------------------------------------

    def _send_checked(self, sender: int, receiver: int, channel: int, payload: bytes) -> None:
        assert self._traffic is not None
        if self.hosts[receiver].gauge.is_full:
            self._traffic.on_dropped(sender, receiver)
        else:
            core = self.hosts[sender].core
            self._traffic.on_send(self.world.now_us, core, receiver, channel, payload)
        self.links.send(sender, receiver, channel, payload)

    def _reasons_to_repeat(self) -> tuple[int, int, int]:
        """Counters that change when a message is lost, a node starts or leadership changes."""
        return self.network.undelivered, self._starts, self.checkers.engine.news

    def _deliver(self, sender: int, receiver: int, channel: int, payload: bytes) -> None:
        self.world.mark(payload)
        reverts = self.reverts
        if (
            reverts.unaware
            and payload != PART
            and not reverts.may_deliver(sender, receiver, channel, payload)
        ):
            self.network.note_lost()
            return
        self.links.deliver(sender, receiver, channel, payload)

    def _host_up(self, host: Host) -> None:
        self._starts += 1
        self.reverts.on_started(host)
        self.links.started(host)
        self.operator.on_started()

    def _host_down(self, host: Host) -> None:
        if host.stopped is not None:
            self.stops += 1
        self.on_down(host)
        self.links.stopped(host)


def _first_address(machine: int) -> str:
    return f"10.0.0.{machine}:2281"
