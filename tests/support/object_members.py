"""Members that share a log and run their audits and switches, without consensus or a network."""

from collections.abc import Callable
from typing import Any

from quorate.service.batch import encode_run, read_runs
from quorate.service.objects.auditor import Auditor
from quorate.service.objects.class_switches import ClassSwitches
from quorate.tree.objects.audits import Audit, hash_of
from quorate.tree.state import check_state
from quorate.tree.tree import Tree
from support.object_replicas import DATE_MS, Replicas, host_with

TICK_MS = 20
RUNNING = {"node": 0}
"""Which member applies a step: all that a class needs to be nondeterministic."""


class Members(Replicas):
    """Node 1 leads. Clients talk to ``tree``, and the members may disagree."""

    def __init__(self, *classes: type, size: int = 3, level: int = 2) -> None:
        self.classes, self.ids = classes, list(range(1, size + 1))
        self.log: list[tuple[int, Callable[[Tree], Any]]] = []
        self.silent: set[int] = set()
        self.runs: list[Any] = []
        super().__init__(*classes, level=level)
        self.auditors = {n: Auditor(n, self.trees[n - 1].state, "") for n in self.ids}
        self.switches = ClassSwitches(1, self.tree.state, ())

    def make_trees(self, classes: tuple[type, ...]) -> list[Tree]:
        return [Tree(host=host_with(*classes)) for _ in self.ids]

    def both(self, step: Callable[[Tree], Any]) -> Any:
        self.log.append((self.time_ms, step))
        outcomes = [self._apply(node, self.time_ms, step) for node in self.ids]
        return outcomes[self.trees.index(self.tree)]

    def _apply(self, node: int, time_ms: int, step: Callable[[Tree], Any]) -> Any:
        RUNNING["node"], tree = node, self.trees[node - 1]
        tree.begin_batch(time_ms)
        outcome = step(tree)
        if len(tree.state.objects) < 10:
            check_state(tree.state)
        return outcome

    def replay(self, node: int, earlier_environment: str = "") -> None:
        """Restart a node, which runs the whole log again."""
        tree = Tree(host=host_with(*self.classes))
        if self.tree is self.trees[node - 1]:
            self.tree = tree
        self.trees[node - 1] = tree
        self.auditors[node] = Auditor(node, tree.state, earlier_environment)
        for auditor in self.auditors.values():
            auditor.forget(node)
        if earlier_environment:
            tree.host.foreign_until_ms = self.time_ms
        for time_ms, step in self.log:
            self._apply(node, time_ms, step)
        self.time_ms += 1

    def tick(self, *, may_switch: bool = False) -> None:
        self.time_ms += TICK_MS
        heard = [node for node in self.ids if node not in self.silent]
        runs = self.switches.proposals([1], 1, self.time_ms) if may_switch else []
        for node in heard:
            auditor = self.auditors[node]
            self.trees[node - 1].host.time_ms = self.time_ms
            runs += auditor.proposals(self.ids, int(node == 1), self.time_ms)
            for to, notice in auditor.take_notices(
                1, [n for n in heard if n != node], self.time_ms
            ):
                self.auditors[to].receive(node, notice)
        for run in read_runs(b"".join(map(encode_run, runs))):
            self.runs.append(run)
            if isinstance(run, Audit):
                self.both(lambda tree, run=run: tree.audit(run, DATE_MS))
            else:
                self.both(lambda tree, run=run: tree.switch(run, 1, DATE_MS))

    def wait(self, duration_ms: int = 2_000, **options: bool) -> None:
        for _ in range(duration_ms // TICK_MS):
            self.tick(**options)

    def agree(self, path: str = "/o") -> bool:
        found = {(hash_of(tree.state, path.encode()), tree.digest()) for tree in self.trees}
        return len(found) == 1

    def repaired(self) -> list[int]:
        events = {n: [event for event, _ in self.trees[n - 1].host.reports] for n in self.ids}
        return [node for node in self.ids if "object_repaired" in events[node]]
