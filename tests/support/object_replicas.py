"""Two replicas with objects: one never stops, the other is restored before every write."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import Any, NamedTuple

from quorate.client.core import calls, requests
from quorate.client.core.requests import Request
from quorate.objects.classes import register
from quorate.objects.host import Host
from quorate.objects.wire import PARKED
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import REPLY_HEADER
from quorate.tree.classes import Switch
from quorate.tree.sessions import Owner
from quorate.tree.state import check_state
from quorate.tree.tree import Tree

OWNER = Owner(1, 1, 1)
DATE_MS = 1_700_000_000_000


class Parked(NamedTuple):
    path: str
    token: int


def switch_to(cls: type, previous: int = 0) -> Switch:
    kind = register(cls)
    conversion = previous and kind.conversion
    return Switch(1, previous, kind.version, kind.fingerprint, conversion, kind.name.encode())


class Replicas:
    """Starts with the oldest version of a class; replies and digests must agree at every step."""

    def __init__(self, cls: type, skipped: tuple[str, ...] = ()) -> None:
        self.kind = register(cls)
        self.trees = [Tree(host=Host([self.kind], skipped)) for _ in range(2)]
        self.tree = self.trees[0]
        self.time_ms = 1_000
        self.tokens = count(1)
        self.session = self.open()
        first = switch_to(self.kind.versions()[-1].cls)
        self.both(lambda tree: tree.switch(first, 1, DATE_MS))

    def both(self, step: Callable[[Tree], Any]) -> Any:
        self.trees[1].restore(list(self.trees[1].snapshot()))
        self.trees[1].bind_classes()
        seen = []
        for tree in self.trees:
            tree.begin_batch(self.time_ms)
            outcome = step(tree)
            check_state(tree._state)
            states = {path: each.data() for path, each in tree.host.instances.items()}
            seen.append((outcome, tree.digest(), states))
        assert seen[0] == seen[1]
        return seen[0][0]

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
        if answer[:1] == PARKED:
            return Parked(f"{path}/{answer[1:].decode()}", token)
        return method.read(answer)

    def get(self, path: str = "/o") -> Any:
        return self.send(requests.get(path.encode(), path))

    def outcome(self, parked: Parked, name: str) -> Any:
        """The result of a parked call; the call itself while it waits."""
        data = self.get(parked.path).data
        return parked if data[:1] == PARKED else self.kind.interface.methods[name].read(data)
