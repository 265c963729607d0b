"""A scripted run of two groups, with the accounts of the ``groups`` workload.

Node 3 of group 2 is 203. The script also chooses what a client draws: the home of a transaction is
always group 1.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.consensus.entry import Recovered
from quorate.lab.lessons.run_state import Request
from quorate.lab.lessons.scripted_run import ScriptedRun, drawing, scenario_for
from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.groups.namespace import balance_in
from quorate.lab.simulation.workloads.groups.steps import path_of
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.runpage.writer import GROUP_STRIDE
from quorate.service.server import CoordinationServer
from quorate.storage.store import Store

SCENARIO = replace(scenario_for(3), workload="groups", groups=2, clients=3)
_ACCOUNTS = {"a1": 1, "b1": 1, "a2": 2, "b2": 2}
_ELECTION_MS = 1_000


class _First:
    def randrange(self, _stop: int, /) -> int:
        return 0


class _Workload(GroupsWorkload):
    def __init__(self, draw: Callable[[int, int], int]) -> None:
        super().__init__()
        self._draw = draw

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> CoordinationServer:
        draw = partial(self._draw, host.group * GROUP_STRIDE + host.node_id)
        return super().build(host, store, recovered, drawing(make_engine, draw))

    def has_accounts(self) -> bool:
        return self._early is None

    def expect_faults(self) -> None:
        self._first_fault_us = 0

    def on_turn(self, host: Host, turn: Any) -> None:
        for client in self._clients[1:]:
            if client.program is not None and client.program.process.router is not None:
                client.program.process.router.rng = _First()
        super().on_turn(host, turn)


class ScriptedGroups(ScriptedRun):
    """The run, and what a script can do to its groups and clients."""

    def _make_workload(self) -> Any:
        return _Workload(self._draw)

    def _node_ids(self) -> list[int]:
        clusters = self.simulation.clusters
        return [each.group * GROUP_STRIDE + node for each in clusters for node in each.hosts]

    def set_up(self, timeouts_ms: dict[int, int]) -> None:
        """Start all nodes, and wait for the accounts."""
        self.timeouts_ms = timeouts_ms
        for cluster in self.simulation.clusters:
            cluster.start()
        self.wait(_ELECTION_MS)
        self.until(self._workload.has_accounts, "the accounts")
        self.recorder.follow_transactions()

    def hand_over(self, seed: int) -> None:
        super().hand_over(seed)
        self._workload.expect_faults()  # or a check takes a supervisor's help for a bug

    def tell(self, client: int, text: str) -> None:
        """Give a client a step that the reader does not see, such as a fault of its next commit."""
        self._workload.begin(Step(self.world.now_us, client, tuple(text.split())), lambda: None)

    def begin(self, client: int, text: str) -> Request:
        """Let a client begin a step, as soon as the run continues."""
        step = Step(self.world.now_us, client, tuple(text.split()))
        self.requests.append(Request(f"client {client}", text))
        self.world.after(0, partial(self.simulation.request, step, lambda: None))
        return self.requests[-1]

    def strike(self, name: str, *nodes: int) -> None:
        """Crash or restart nodes, now."""
        for group, node in (divmod(each, GROUP_STRIDE) for each in nodes):
            if name == "restart":
                self.restart(group * GROUP_STRIDE + node)
            else:
                self.simulation.inject(Action(0, name, (node,), group))
        self.update()

    # ---- conditions ----------------------------------------------------------------------------

    def steps(self, txn: str) -> list[str]:
        """What the groups have done with a transaction: "2 prepared for client" and so on."""
        lines = self.transactions.get(txn, [])
        return [f"{group} {step} for {who.split()[0]}" for group, step, who in lines]

    def stores(self, operation: str) -> list[int]:
        """The nodes, running or not, whose logs hold an entry with this operation."""
        keys = [key for key, label in self.labels.items() if operation in label.split("; ")]
        return [
            node
            for index, epoch, group in keys
            for node in self.holders(index, epoch)
            if node // GROUP_STRIDE == group
        ]

    def account(self, name: str) -> str:
        """Its balance and any lock, on its group's newest running node; "?" without one."""
        hosts = self.simulation.clusters[_ACCOUNTS[name] - 1].living()
        if not hosts:
            return "?"
        tree = max(hosts, key=lambda host: host.replica.applied_index).core.service.tree
        path = path_of(name, SCENARIO.groups).encode()
        if path not in tree.znodes:  # it has restarted, and not yet applied its log
            return "?"
        lock = " locked" if tree.state.group.is_locked(path) else ""
        return f"{balance_in(tree.znodes[path].data.decode())}{lock}"

    def parked_writes(self, group: int) -> int:
        """How many clients have a write that waits for a lock there."""
        hosts = self.simulation.clusters[group - 1].living()
        return max(len(host.core.service.tree.state.group.parking.sessions) for host in hosts)

    def holdings(self) -> dict[int, str]:
        return {
            group: ", ".join(f"{it}={self.account(it)}" for it in (f"a{group}", f"b{group}"))
            for group in (1, 2)
        }
