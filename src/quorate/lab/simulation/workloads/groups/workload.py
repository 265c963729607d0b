"""The ``groups`` workload: programs on the public ``Client``, on several clusters.

Servers, clients and supervisors are the production code. A first client spreads three paths and
creates the accounts and cells; all steps wait for that.

Invariant: when the faults have ended and all steps have returned, the clients are closed. So
nothing that belongs to a transaction or to its session may be left in the end.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from quorate.lab.simulation.checks.group_history import ABSENT, PRESENT, presence
from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.groups.namespace import SECRET, Namespace, address_of
from quorate.lab.simulation.workloads.groups.plan import LostOutcomePlan
from quorate.lab.simulation.workloads.groups.processes import (
    SAMPLE_US,
    ClientMachine,
    NodeSupervisor,
)
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.steps import FAULTS, parse_step
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.servers import ServerWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol.shards import encode_map
from quorate.protocol.zookeeper import REPLY_HEADER, ErrorCode
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.tree.groups.group import Group
from quorate.tree.state import check_state

_COUNTED_CODES: Final = {ErrorCode.MOVED: "moved", ErrorCode.CONFLICT: "conflicts"}
_USUAL_LINKS: Final = LinkQuality()


class GroupsWorkload(ServerWorkload):
    """Programs that use one namespace over several groups."""

    has_groups = True
    usual_duration_us = 3 * SECOND
    plan = staticmethod(LostOutcomePlan.draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._space = space = Namespace(stage.clusters, self._sockets, self._counts)
        numbers = range(stage.scenario.clients + 1)
        self._clients = [
            ClientMachine(number, space, stage.scenario.duration_us) for number in numbers
        ]
        self._supervisors: dict[Host, NodeSupervisor] = {}
        self._early: list[Callable[[], None]] | None = []  # steps that wait for the first client
        self._first_fault_us = min((each.at_us for each in stage.scenario.actions), default=None)
        self._counted: set[tuple[object, ...]] = set()
        for cluster in stage.clusters:  # no disk is lost before the set-up is done
            cluster.needs_all_nodes = lambda: self._early is not None or self.replaces_disks
        stage.world.after(0, self._sample)
        stage.world.after(0, partial(self._clients[0].when_alive, self._set_up))

    def _hosts_by_address(self) -> dict[int, Host]:
        hosts = [host for cluster in self._clusters for host in cluster.hosts.values()]
        return {address_of(host.group, host.number): host for host in hosts}

    def _settings(self, host: Host) -> ServerSettings:
        servers = tuple(",".join(map(str, each)) for each in self._space.endpoints.values())
        return server_settings(
            self._scenario.settings,
            reap_interval_ms=500,
            group=host.group,
            group_servers=servers[: self._space.founders],
            groups_secret=SECRET,
        )

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        self._space.ledger.listen_to(host.group, server.service.tree, server.service.watches)
        group = server.service.tree.state.group
        self._counts["restored_prepared"] += group is not None and bool(group.ledger.prepared)

    def _set_up(self, program: Program) -> None:
        def start(_answer: str) -> None:
            self._report_event(program.process.name, "has created the accounts and cells")
            first = self._space.ledger.begin(program.process.name)
            for path, data in self._space.first_data.items():
                first.writes |= {path: data, presence(path): PRESENT}
            self._space.ledger.end(first)
            self._clients[0].retire()
            early, self._early = self._early or [], None
            for begin in early:
                begin()

        program.begin(ParsedStep("setup", (), {}), start)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        if self._early is not None:
            self._early.append(partial(self.begin, step, done))
            return
        parsed, client = parse_step(step.words), self._clients[step.client]

        def answer(text: str) -> None:
            for observer in self._world.observers:
                observer.on_answer(step.client, text)
            done()

        def perform(program: Program) -> None:
            if parsed.verb == "straggle":
                client.straggle(parsed.options.get("for", 0), program)
                done()
            elif parsed.verb in FAULTS:
                client.arm(parsed, program)
                done()
            else:
                self._counts["requests"] += 1
                program.begin(parsed, answer)

        if parsed.verb == "settings":
            client.options = parsed.options
            done()
        else:
            client.when_alive(perform)

    # ---- nodes ---------------------------------------------------------------------------------

    def _sample(self) -> None:
        for cluster in self._clusters:
            # Healthy peer links keep order, as TCP does. Otherwise a forwarded finish that
            # overtakes another request waits for an election timeout.
            if cluster.network.quality == _USUAL_LINKS:
                cluster.network.quality = LinkQuality(ordered=True)
            for host in cluster.living():
                server, watches = host.core, self.replaces_disks
                if host not in self._supervisors and (
                    server.has_supervisor_work() or (watches and server.group_report())
                ):
                    self._supervisors[host] = NodeSupervisor(
                        host, self._space, self._on_settled, watches=watches
                    )
        for host, supervisor in list(self._supervisors.items()):
            supervisor.sample()
            if supervisor.is_over:
                self._supervisors.pop(host).process.die(hangs_up=True)
        self._world.after(SAMPLE_US, self._sample)

    def _on_settled(self, subject: str, result: str) -> None:
        self._counts[f"supervisor_{result}"] += 1
        first_us = self._first_fault_us
        is_calm = first_us is None or self._world.now_us < first_us
        is_calm &= not any(each.was_struck or each.is_impatient for each in self._clients)
        self._space.checker.clients_finish_their_own_commits(
            f"{subject}: {result}", is_calm=is_calm
        )

    def on_turn(self, host: Host, turn: Any) -> None:
        """Count what the run has reached, then send the node's replies."""
        for _, data in turn.writes:
            for code in _error_codes(data):
                if code in _COUNTED_CODES:
                    self._counts[_COUNTED_CODES[ErrorCode(code)]] += 1
        if (group := host.core.service.tree.state.group) is not None:
            self._count_waits(host, group)
            self._counts["snapshots_prepared"] += bool(turn.save_snapshot and group.ledger.prepared)
        super().on_turn(host, turn)

    def _count_waits(self, host: Host, group: Group) -> None:
        for txn in group.ledger.committed:
            self._count_once("commits_across", txn)
        for session_id, parked in group.parking.sessions.items():
            name = "parked_endings" if parked.is_ending else "parked_writes"
            self._count_once(name, (host.group, session_id, b"".join(parked.runs[:1])[:8]))
        for client in host.core.service.connections.lock_waits.clients.values():
            if client.awaited and client.pending:
                self._count_once("waiting_reads", (client.number, client.pending[0][2]))

    def _count_once(self, name: str, key: object) -> None:
        if (name, key) not in self._counted:
            self._counted.add((name, key))
            self._counts[name] += 1

    def on_down(self, host: Host) -> None:
        super().on_down(host)
        if supervisor := self._supervisors.pop(host, None):
            supervisor.process.die(hangs_up=host.has_power)

    # ---- the end -------------------------------------------------------------------------------

    def is_settled(self) -> bool:
        """Whether nothing is left. Closes the clients once their watches have caught up."""
        if self._early is not None or any(
            map(self._space.checker.unreported, self._space.watchers)
        ):
            return False
        if not any(self._open_work()):
            for client in self._clients:
                client.retire()
        return not any(self._left())

    def _remaining(self) -> list[VirtualCluster]:
        """The groups that must run in the end."""
        return list(self._clusters)

    def _open_work(self) -> Iterator[str]:
        for client in self._clients:
            if client.program is not None and client.program.is_busy:
                yield f"{client.program.process.name} still waits"
        for cluster in self._clusters:
            for host in cluster.members():
                if any(pending := host.core.pending()):
                    yield f"node {host.group}.{host.number} has {pending}"

    def _left(self) -> Iterator[str]:
        if self._early is not None:
            yield "the first client has not finished"
        yield from self._open_work()
        maps: dict[bytes, set[int]] = {}
        numbers = {1}  # of the groups in the root's map
        for cluster in self._remaining():
            # Without a leader, a node that has restarted may not have applied its own log.
            if not any(host.replica.leadership.established for host in cluster.members()):
                yield f"group {cluster.group} has no leader"
            trees = [host.core.service.tree for host in cluster.members()]
            if len({tree.digest() for tree in trees}) != 1:
                yield f"the replicas of group {cluster.group} differ"
            for group in (tree.state.group for tree in trees):
                if group is None:
                    yield f"a node of group {cluster.group} is not founded"
                    continue
                maps.setdefault(encode_map(group.shards), set()).add(group.number)
                if group.number == 1:
                    numbers.update(group.shards.groups)
                for left in (
                    group.locks,
                    group.ledger.aborted,
                    group.parking.sessions,
                    group.is_moving,
                ):
                    if left:
                        yield f"group {cluster.group} keeps {left}"
        if sum(bool(holders & numbers) for holders in maps.values()) > 1:
            yield "the maps differ"

    def check(self) -> None:
        space, checker = self._space, self._space.checker
        for watcher in space.watchers:
            checker.watches_miss_nothing_in_silence(watcher)
        checker.groups_come_to_rest(list(self._left()), self.describe)
        for cluster in self._clusters:
            check_state(_tree_of(cluster).state)
        last = space.ledger.begin("the last look")
        shards = _tree_of(self._cluster).state.group.shards
        for path in (*space.accounts, *space.cells):
            tree = _tree_of(self._clusters[shards.owner_of(path.encode()) - 1])
            znode = tree.znodes.get(path.encode())
            last.reads[path] = ABSENT if znode is None else znode.data.decode()
        space.ledger.end(last)
        checker.check_calls()
        space.check_sum(last)

    def describe(self) -> str:
        return "\n".join(
            f"node {host.group}.{host.number}: zxid {host.core.service.tree.zxid}, "
            f"{host.replica.leadership}"
            for cluster in self._clusters
            for host in cluster.members()
        )

    def counters(self) -> dict[str, int]:
        return {**dict(sorted(self._counts.items())), "undecided": self._space.checker.undecided}

    def digest(self) -> int:
        return sum(_tree_of(cluster).digest() for cluster in self._remaining())


def _tree_of(cluster: VirtualCluster) -> Any:
    return cluster.members()[0].core.service.tree


def _error_codes(data: bytes) -> Iterator[int]:
    """Those in the headers of these frames."""
    at = 0
    while at + REPLY_HEADER.size <= len(data):
        size, _, _, code = REPLY_HEADER.unpack_from(data, at)
        yield code
        at += 4 + size
