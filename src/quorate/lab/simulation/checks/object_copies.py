"""Checks the nodes' copies of replicated objects, their audits and the switches of their class.

A *reference* applies each batch before the first node does. It never restarts, and the class has no
fault there. After each batch a node must equal it, except in the objects that a fault has reached.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from copy import copy
from typing import Any, NamedTuple

from quorate.lab.simulation.checks.objects import DOCS, NAME, Call, ObjectChecker
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.scenario import NODES_MAX
from quorate.objects.host import Host
from quorate.replication.state_machine import ApplyContext
from quorate.service.batch import Run, encode_run, read_runs
from quorate.service.service import ClientService
from quorate.service.settings import ServiceSettings
from quorate.tree.audits import HASH_BYTES, NO_HASH, SEAL, SETTLE, Audit, hash_of, hash_of_state
from quorate.tree.classes import Switch
from quorate.tree.state import State
from quorate.tree.tree import Tree
from quorate.tree.znode import data_of


class Ending(NamedTuple):
    """A replica after a batch.

    Attributes:
        common: what no fault of the class may reach.
        hashes: of the objects, by path.
    """

    common: dict[str, object]
    hashes: dict[bytes, bytes]


def _peek(state: State, path: bytes, hash_it: Any = hash_of) -> bytes:
    """Hash a copy of the instance, so that the node keeps its calls and saves no earlier."""
    znode = state.objects.get(path)
    if znode is None:
        return bytes(hash_it(state, path))
    instance, znode.instance = znode.instance, copy(znode.instance)
    try:
        return bytes(hash_it(state, path))
    finally:
        znode.instance = instance


def ending_of(tree: Tree) -> Ending:
    """What replicas must have in common."""
    state = tree.state
    common = {"zxid": state.zxid, "digest": tree.digest(), "frozen": dict(state.frozen)}
    return Ending(common, {path: _peek(state, path) for path in state.objects})


def _contents(state: State, path: bytes) -> tuple[bytes, dict[bytes, bytes | None]]:
    children = state.children_of(path) if path in state.objects else ()
    return _peek(state, path, hash_of_state), {c: data_of(state.znodes[c]) for c in children}


class CopyChecker:
    """Checks all nodes.

    Args:
        nodes: how many the cluster begins with.
        kinds: all texts of the class.

    Attributes:
        objects: the checker of the reference.
        spoiled: by path, the nodes whose copy a fault may have reached; ``b""``: every path.
        odd: by node, the paths at which its copy is wrong now.
        offered: by text, the nodes that have been started with it.
        stayers: the nodes that have always been members with data.
        overruled: how many repairs took a wrong copy, because too many were wrong.
        rests: session and serial of commands that were put off by a rest.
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
        self.spoiled: dict[bytes, set[int]] = defaultdict(set)
        self.odd: dict[int, set[bytes]] = {}
        self.offered: dict[type, set[int]] = defaultdict(set)
        self.overruled = 0
        self.rests: set[tuple[int, int]] = set()
        self._tried: dict[tuple[int, int, int], list[Call]] = {}
        self.stayers = set(range(1, nodes + 1))
        self._majority = nodes // 2 + 1  # the smallest that there has been
        self._endings: dict[tuple[int, int, int], Ending] = {}
        self._indexes: list[int] = [0]
        self._at_index = [(ending_of(self.reference), set[bytes]())]  # with the sealed paths
        self._hashed: dict[tuple[int, bytes, bytes], set[int]] = defaultdict(set)
        self._odd_copies: set[bytes] = set()

    def _kind(self, fingerprint: int) -> Any:
        return next(kind for kind in self._kinds if fingerprint in kind.fingerprints())

    # ---- the reference -------------------------------------------------------------------------

    def on_first(self, payload: bytes, context: ApplyContext) -> None:
        """A batch is about to be applied for the first time."""
        foreign = copy(context)
        foreign.local = False
        self.objects.tried = self._tried[context.node, context.incarnation, context.number] = []
        for run in read_runs(payload):
            self._apply(run, foreign)
        for session_id, session in self.reference.sessions.items():
            if session.results is not None and session.results.rested_serial:
                self.rests.add((session_id, session.results.rested_serial))
        self.objects.compare()
        for path in self.reference.state.frozen:
            self.only_spoiled_objects_are_frozen(path)
            self.objects.unusable.add(path)
        ending = ending_of(self.reference)
        self._endings[context.node, context.incarnation, context.number] = ending
        sealed = {path for path, it in self.objects.plain.items() if it.is_sealed}
        self._indexes.append(context.index)
        self._at_index.append((ending, sealed))

    def _apply(self, run: Run, context: ApplyContext) -> None:
        """Apply one run to the reference, and check a switch or an audit."""
        state = self.reference.state
        if isinstance(run, Switch):
            self.objects.compare()
        elif isinstance(run, Audit):
            self.objects.follow()
            if run.step == SEAL:
                self.seals_need_a_majority(run)
            elif run.step == SETTLE and run.paths[0] in state.frozen:
                self._settle(run, context)
                return
        self._state_machine.apply(encode_run(run), context)
        if isinstance(run, Switch):
            self.objects.follow()

    def _settle(self, run: Audit, context: ApplyContext) -> None:
        state, (path,) = self.reference.state, run.paths
        since_ms, before = state.frozen[path].since_ms, _contents(state, path)
        self._state_machine.apply(encode_run(run), context)
        if (after := _contents(state, path)) != before:
            self.repairs_keep_what_a_majority_has(run, since_ms, before[0], after[0])
            self.adopt(path)

    def adopt(self, path: bytes) -> None:
        """A repair has replaced the reference's copy."""
        self.overruled += 1
        znode, it = self.reference.state.objects.get(path), None
        if znode is not None:
            shape = znode.instance.history.shape
            kind = next(kind for kind in self._kinds if kind.layout.shape == shape)
            it = kind.load(znode.instance.base())
        self.objects.adopt(path, it)

    # ---- nodes ---------------------------------------------------------------------------------

    def on_open(self, task: object, call: Call) -> None:
        """An attempt begins. A node may answer it from a wrong copy that no audit has found yet."""
        self.objects.open[task] = call
        call.is_suspect = call.verb == "shaky" or any(call.path in odd for odd in self.odd.values())

    def on_members(self, with_data: set[int], voters: int) -> None:
        """A node has seen this configuration."""
        self.stayers &= with_data
        self._majority = min(self._majority, voters // 2 + 1)

    def on_applied(self, node: int, tree: Tree, context: ApplyContext, tokens: list[int]) -> None:
        """A node has applied a batch, and has tried the calls with these tokens."""
        batch = (context.node, context.incarnation, context.number)
        for call in self._tried[batch] if node in self.spoiled[b""] else ():
            call.is_skipped |= call.token not in tokens
        self._compare(node, tree, self._endings[batch])

    def on_restored(self, node: int, tree: Tree, index: int, *, is_own: bool) -> None:
        """A node has loaded a snapshot; that of a peer has the peer's copies."""
        for nodes in () if is_own else self.spoiled.values():
            nodes.update([node] if nodes else ())
        self._compare(node, tree, self._at(index)[0])

    def _at(self, index: int) -> tuple[Ending, set[bytes]]:
        return self._at_index[bisect_right(self._indexes, index) - 1]

    def _compare(self, node: int, tree: Tree, expected: Ending) -> None:
        found = ending_of(tree)
        self.odd[node] = {path for path, _ in found.hashes.items() ^ expected.hashes.items()}
        for call in self.objects.open.values() if self.odd[node] else ():
            call.is_suspect |= call.path in self.odd[node]
        self.replicas_have_equal_objects(node, tree)
        self.objects_never_split_the_tree(node, found.common, expected.common)
        if (marked := tree.host.marked) is not None:
            for path, own in zip(marked.paths, marked.hashes, strict=True):
                self._hashed[marked.zxid, path, own].add(node)

    def on_tick(self, node: int, tree: Tree, index: int, runs: list[Run]) -> None:
        """A node has voted on the frozen objects, and proposes these runs."""
        state = tree.state
        for path, frozen in state.frozen.items():
            vote = NO_HASH if path in state.host.doubts else _peek(state, path, hash_of_state)
            self._hashed[-frozen.since_ms, path, vote].add(node)
        for run in runs:
            if isinstance(run, Switch):
                self.upgrades_wait_until_they_can_succeed(node, state, run, self._at(index)[1])
            elif isinstance(run, Audit) and run.step == SETTLE and run.paths[0] in self.odd[node]:
                self._odd_copies.add(run.data)

    def is_hopeless(self, path: bytes, trees: list[Tree], voters: int) -> bool:
        """Whether no majority of the voters has the right copy of a frozen object, and knows it."""
        right = _peek(self.reference.state, path, hash_of_state)
        sound = [t for t in trees if path not in t.host.doubts]
        return 2 * sum(_peek(t.state, path, hash_of_state) == right for t in sound) <= voters

    @safety("Schneider 1990")
    def replicas_have_equal_objects(self, node: int, tree: Tree) -> str | None:
        """After each batch, all nodes have the same objects, except where the class has a fault."""
        for path in sorted(self.odd[node]):
            if node not in self.spoiled[path] | self.spoiled[b""]:
                return f"node {node} has another {path.decode()} at zxid {tree.zxid}"
        return None

    @safety(DOCS)
    def objects_never_split_the_tree(self, node: int, found: object, right: object) -> str | None:
        """Whatever a class does, all nodes have the same zxid, digest and frozen objects."""
        return None if found == right else f"node {node} has {found} instead of {right}"

    @safety(DOCS)
    def only_spoiled_objects_are_frozen(self, path: bytes) -> str | None:
        """An object whose copies have always been equal is never frozen."""
        return None if self.spoiled[path] or self.spoiled[b""] else f"{path.decode()} is frozen"

    @safety(DOCS)
    def seals_need_a_majority(self, run: Audit) -> str | None:
        """An audit confirms a wrong copy only if a majority of the voters has it."""
        marked = self.reference.host.marked
        if marked is None or marked.zxid != run.zxid:
            return None
        for number, (path, right) in enumerate(zip(marked.paths, marked.hashes, strict=True)):
            agreed = run.data[number * HASH_BYTES : (number + 1) * HASH_BYTES]
            nodes = self._hashed[run.zxid, path, agreed]
            if agreed not in (NO_HASH, right) and len(nodes) < self._majority:
                return f"{path.decode()} is sealed as only nodes {sorted(nodes)} have it"
        return None

    @safety(DOCS)
    def repairs_keep_what_a_majority_has(
        self, run: Audit, since_ms: int, old: bytes, new: bytes
    ) -> str | None:
        """A repair undoes no call, unless most copies are wrong; one in doubt never wins."""
        (path,) = run.paths
        if run.data not in self._odd_copies:
            return f"{path.decode()} is set back to an earlier copy"
        nodes, doubters = (self._hashed[-since_ms, path, vote] for vote in (new, NO_HASH))
        if old == new or (nodes and len(nodes | doubters) >= self._majority):
            return None
        return f"{path.decode()} gets a wrong copy, which only nodes {sorted(nodes)} trust"

    @safety(DOCS)
    def upgrades_wait_until_they_can_succeed(
        self, node: int, state: State, run: Switch, sealed: set[bytes]
    ) -> str | None:
        """A switch needs the code on all members, a trial that passes, and the last sweep ended."""
        versions = self._kind(run.fingerprint).versions()
        kind = next(k for k in versions if run.fingerprint in (k.fingerprint, k.level1.fingerprint))
        active = state.classes.get(NAME)
        if active is not None and kind is active.kind:  # from level 1 to level 2
            return None
        having = [self.offered[each.cls] for each in self._kinds if kind in each.versions()]
        if lacking := self.stayers.difference(*having):
            return f"nodes {sorted(lacking)} never had {kind.cls.__name__}"
        for path, znode in state.objects.items():
            instance = znode.instance
            version = instance.history.version or instance.history.kind.version
            if path in sealed - self.odd[node] and version < kind.version:
                return f"{path.decode()} cannot be converted"
            if instance.is_outdated and path not in self.objects.unusable:
                return f"{path.decode()} still awaits the last conversion"
        return None
