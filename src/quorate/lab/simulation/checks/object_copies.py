"""Checks the nodes' copies of replicated objects, and the switches of their class.

A *reference* applies each batch before the first node does, and never restarts. After each batch a
node must equal it, whatever the class has done in any runner.
"""

from bisect import bisect_right
from collections import defaultdict
from copy import copy
from typing import Any

from quorate.lab.simulation.checks.objects import DOCS, ObjectChecker
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.scenario import NODES_MAX
from quorate.objects.host import Host
from quorate.objects.wire import RESTING
from quorate.objects.work import Outcome, decode
from quorate.replication.state_machine import ApplyContext
from quorate.service.batch import Ran, Run, encode_run, read_runs
from quorate.service.service import ClientService
from quorate.service.settings import ServiceSettings
from quorate.tree.objects.audits import Audit, hash_of
from quorate.tree.objects.classes import Switch
from quorate.tree.state import State
from quorate.tree.tree import Tree


def _peek(state: State, path: bytes) -> bytes:
    """Hash a copy of the instance, so that the node keeps its calls and saves no earlier."""
    znode = state.objects[path]
    instance, znode.instance = znode.instance, copy(znode.instance)
    try:
        return hash_of(state, path)
    finally:
        znode.instance = instance


def ending_of(tree: Tree) -> dict[object, object]:
    """What replicas must have in common."""
    state = tree.state
    hashes = {path: _peek(state, path) for path in state.objects}
    return {"zxid": state.zxid, "digest": tree.digest(), **hashes}  # type: ignore[dict-item]


class CopyChecker:
    """Checks all nodes.

    Args:
        nodes: how many the cluster begins with.
        kinds: all texts of the class.

    Attributes:
        objects: the checker of the reference.
        offered: by text, the nodes that have been started with it.
        stayers: the nodes that have always been members with data.
        put_off: how many commands were put off because their sessions had waited.
    """

    def __init__(self, nodes: int, kinds: list[Any]) -> None:
        self._kinds = kinds
        host = Host(find_kept=lambda _name, fingerprint: self._kind(fingerprint))
        self.reference = Tree(host=host)
        self._state_machine = ClientService(
            node_id=NODES_MAX * 10,
            incarnation=1,
            settings=ServiceSettings(),
            random_bytes=bytes,
            tree=self.reference,
        ).state_machine
        self.objects = ObjectChecker(self.reference.state)
        host.observer = self.objects.on_tried
        self.offered: dict[type, set[int]] = defaultdict(set)
        self.put_off = 0
        self.stayers = set(range(1, nodes + 1))
        self._endings: dict[tuple[int, int, int], dict[object, object]] = {}
        self._indexes: list[int] = [0]
        self._trial_began: dict[int, int] = {}  # by node, its applied index then
        self._at_index = [(ending_of(self.reference), set[bytes]())]  # with the sealed paths

    def _kind(self, fingerprint: int) -> Any:
        return next(kind for kind in self._kinds if fingerprint in kind.fingerprints())

    # ---- the reference -------------------------------------------------------------------------

    def on_first(self, payload: bytes, context: ApplyContext) -> None:
        """A batch is about to be applied for the first time."""
        foreign = copy(context)
        foreign.local = False
        for run in read_runs(payload):
            self._apply(run, foreign)
        self.objects.compare()
        self.no_object_is_frozen(sorted(self.reference.state.frozen))
        ending = ending_of(self.reference)
        self._endings[context.node, context.incarnation, context.number] = ending
        sealed = {path for path, it in self.objects.plain.items() if it.is_sealed}
        self._indexes.append(context.index)
        self._at_index.append((ending, sealed))

    def _apply(self, run: Run, context: ApplyContext) -> None:
        if isinstance(run, Switch):
            self.objects.compare()
        elif isinstance(run, Audit):
            self.objects.follow()
        elif isinstance(run, Ran):
            self.put_off += list(decode(Outcome, run.outcome).refusals.values()).count(RESTING)
        self._state_machine.apply(encode_run(run), context)
        if isinstance(run, Switch):
            self.objects.follow()

    # ---- nodes ---------------------------------------------------------------------------------

    def on_applied(self, node: int, tree: Tree, context: ApplyContext) -> None:
        """A node has applied a batch."""
        expected = self._endings[context.node, context.incarnation, context.number]
        self.replicas_have_equal_objects(node, ending_of(tree), expected)

    def on_restored(self, node: int, tree: Tree, index: int) -> None:
        """A node has loaded a snapshot."""
        self.replicas_have_equal_objects(node, ending_of(tree), self._at(index)[0])

    def _at(self, index: int) -> tuple[dict[object, object], set[bytes]]:
        return self._at_index[bisect_right(self._indexes, index) - 1]

    def on_tick(self, node: int, tree: Tree, index: int, runs: list[Run], has_trial: bool) -> None:
        """A node proposes these runs; ``has_trial``: its runner is trying conversions."""
        began = self._trial_began.pop(node, index)
        if has_trial:
            self._trial_began[node] = began
        for run in runs:
            if isinstance(run, Switch):
                # A command may spoil an object after its trial; no trial can exclude that.
                sealed = self._at(index)[1].intersection(
                    *(self._at(at)[1] for at in range(began, index))
                )
                self.upgrades_wait_until_they_can_succeed(tree.state, run, sealed)

    @safety("Schneider 1990")
    def replicas_have_equal_objects(self, node: int, found: object, right: object) -> str | None:
        """Whatever a class does, all nodes have the same objects and digest after each batch."""
        return None if found == right else f"node {node} has {found} instead of {right}"

    @safety(DOCS)
    def no_object_is_frozen(self, paths: list[bytes]) -> str | None:
        """Whatever a class does, no object needs a repair or an operator."""
        return f"{paths[0].decode()} is frozen" if paths else None

    @safety(DOCS)
    def upgrades_wait_until_they_can_succeed(
        self, state: State, run: Switch, sealed: set[bytes]
    ) -> str | None:
        """A switch needs the code on all members, a trial that passes, and the last sweep ended."""
        versions = self._kind(run.fingerprint).versions()
        kind = next(each for each in versions if each.fingerprint == run.fingerprint)
        having = [self.offered[each.cls] for each in self._kinds if kind in each.versions()]
        if lacking := self.stayers.difference(*having):
            return f"nodes {sorted(lacking)} never had {kind.cls.__name__}"
        for path, znode in state.objects.items():
            instance = znode.instance
            if path in sealed and instance.history.version < kind.version:
                return f"{path.decode()} cannot be converted"
            if instance.is_outdated and path not in self.objects.unusable:
                return f"{path.decode()} still awaits the last conversion"
        return None
