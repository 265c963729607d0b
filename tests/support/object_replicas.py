"""Two replicas with objects: one never stops, the other is restored before every write."""

from collections.abc import Callable
from copy import copy
from itertools import count
from typing import Any, NamedTuple

from quorate.client.core import requests
from quorate.client.core.recipes import calls
from quorate.client.core.requests import Request
from quorate.errors import OutcomeUnknown
from quorate.migration.level1.classes import fingerprints_of
from quorate.objects.active import ActiveClass
from quorate.objects.classes import ObjectClass, register
from quorate.objects.host import Host
from quorate.objects.wire import LATER, PARKED, UNSURE
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import REPLY_HEADER
from quorate.tree.objects.audits import MARK, Audit, hash_of
from quorate.tree.objects.classes import Switch, switch_to
from quorate.tree.sessions.sessions import Owner
from quorate.tree.state import State, check_state
from quorate.tree.tree import Tree

OWNER = Owner(1, 1, 1)
DATE_MS = 1_700_000_000_000


class Later(NamedTuple):
    reason: str


class Parked(NamedTuple):
    path: str
    token: int


def _peek(tree: Tree, path: bytes) -> bytes:
    """The hash of an object, taken from a copy so that the replica keeps its calls."""
    znode = tree.state.objects[path]
    instance, znode.instance = znode.instance, copy(znode.instance)
    try:
        return hash_of(tree.state, path)
    finally:
        znode.instance = instance


def level_1_switch(cls: type, previous: int = 0) -> Switch:
    kind = register(cls).level1
    conversion = previous and kind.conversion
    return Switch(1, previous, kind.version, kind.fingerprint, conversion, kind.name.encode())


def level_2_switch(state: State, kind: ObjectClass) -> Switch:
    """The switch that a leader of feature level 2 has logged, where classes ran in the nodes."""
    active = state.classes.get(kind.name.encode()) or ActiveClass(b"")
    lineage = kind.node_layout.follow(active.lineage, active.kind and active.kind.layout)
    return switch_to(state, kind, 1)._replace(conversion=kind.node_layout.shape, lineage=lineage)


def host_with(*classes: type) -> Host:
    """Offers the last of these texts of one class, and has kept the others."""
    kinds = [register(cls, is_checked=False) for cls in classes]

    def find_kept(_name: bytes, fingerprint: int, is_level_1: bool = False) -> Any:
        listed = fingerprints_of if is_level_1 else ObjectClass.fingerprints
        return next((kind for kind in kinds if fingerprint in listed(kind)), None)

    return Host(kinds[-1:], find_kept)


class Replicas:
    """Replies, digests and the hashes of objects must agree at every step.

    They start with the oldest version of the first class; ``switch`` goes on to another.
    """

    def __init__(self, *classes: type, level: int = 2) -> None:
        self.trees = self.make_trees(classes)
        self.tree = self.trees[0]
        self.kind = register(classes[0], is_checked=False)
        self.time_ms = 1_000
        self.tokens = count(1)
        self.session = self.open()
        oldest = self.kind.versions()[-1]
        first = level_2_switch(self.tree.state, oldest) if level > 1 else level_1_switch(oldest.cls)
        self.both(lambda tree: tree.switch(first, 1, DATE_MS))

    def make_trees(self, classes: tuple[type, ...]) -> list[Tree]:
        return [Tree(host=host_with(*classes)) for _ in range(2)]

    def both(self, step: Callable[[Tree], Any]) -> Any:
        self.trees[1].restore(list(self.trees[1].snapshot()))
        self.trees[1].bind_classes()
        seen = []
        for tree in self.trees:
            tree.begin_batch(self.time_ms)
            outcome = step(tree)
            check_state(tree.state)
            seen.append((outcome, tree.digest(), {p: _peek(tree, p) for p in tree.state.objects}))
        assert seen[0] == seen[1]
        return seen[0][0]

    def switch(self, cls: type, epoch: int = 1) -> None:
        self.kind = register(cls, is_checked=False)
        run = level_2_switch(self.tree.state, self.kind)
        self.both(lambda tree: tree.switch(run, epoch, DATE_MS))

    def mark(self, path: str = "/o") -> None:
        self.both(lambda tree: tree.audit(Audit(MARK, 0, (path.encode(),)), DATE_MS))

    def instance(self, path: str = "/o") -> Any:
        return self.tree.host.instances.get(path.encode())

    def open(self, *identities: tuple[str, str]) -> int:
        return self.both(lambda t: t.open_session(bytes(16), 9_000, OWNER, identities).session_id)

    def send(self, request: Request[Any], serial: int = 0) -> Any:
        part = wire.Part(request.opcode, request.body)
        frame = (wire.once(part, serial, 1) if serial else part).frame(1)

        def step(tree: Tree) -> bytes:
            out: list[bytes] = []
            if request.kind is requests.Kind.WRITE:
                tree.apply_frames(self.session, OWNER, frame, DATE_MS, out)
            else:
                tree.read(tree.sessions[self.session], frame, None, out)
            return out[0]

        reply = self.both(step) if request.kind is requests.Kind.WRITE else step(self.tree)
        value, error = request.read(REPLY_HEADER.unpack_from(reply)[3], reply)
        if error:
            raise error
        return value

    def call(
        self, name: str, *args: Any, path: str = "/o", acl: bytes = b"", serial: int = 0
    ) -> Any:
        method, token = self.kind.interface.methods[name], serial or next(self.tokens)
        where = (path.encode(), path, self.kind.name.encode(), method.encode(args, {}))
        request = calls.query(*where) if method.is_query else calls.command(*where, token, acl)
        answer = self.send(request, serial)
        if answer.startswith(LATER):
            return Later(answer[len(LATER) :].decode())
        if answer[:1] == UNSURE:
            raise OutcomeUnknown(answer[1:].decode())
        if answer[:1] == PARKED:
            return Parked(f"{path}/{answer[1:].decode()}", token)
        return method.read(answer)

    def get(self, path: str = "/o") -> Any:
        return self.send(requests.get(path.encode(), path))

    def outcome(self, parked: Parked, name: str) -> Any:
        """The result of a parked call; the call itself while it waits."""
        data = self.get(parked.path).data
        return parked if data[:1] == PARKED else self.kind.interface.methods[name].read(data)
