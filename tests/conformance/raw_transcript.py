"""Sends the cases of ``raw_cases.py`` to a server and writes down its answers in comparable form.

Zxids, dates and session ids differ between servers, so a transcript keeps their signs and their
order. Lists of names are sorted; everything else is compared byte for byte.
"""

import socket
from io import BytesIO
from struct import calcsize, pack, unpack
from typing import Any
from zlib import crc32

from conformance.raw_cases import (
    CASES,
    FIXTURE,
    HANDSHAKES,
    OPCODES,
    ROOT,
    Request,
    handshake,
    text,
)
from support.ports import HOST

_SECONDS_MAX = 120
_VERBS = {opcode: verb for verb, opcode in OPCODES.items()}
_FIELDS = {
    **dict.fromkeys(("create", "sync"), "text"),
    **dict.fromkeys(("create2", "createContainer", "createTTL", "getData"), "text stat"),
    **dict.fromkeys(("exists", "setData", "setACL"), "stat"),
    **dict.fromkeys(("getChildren", "getEphemerals"), "names"),
    **dict.fromkeys(("multi", "multiRead"), "parts"),
    "getChildren2": "names stat",
    "getACL": "acl stat",
    "whoAmI": "identities",
}
_AFTERWARDS = Request("getChildren2", text(ROOT) + b"\0", 99)
"""Shows what a case changed, and whether the connection is still open."""


class _Frame(BytesIO):
    session_id = 0

    def take(self, layout: str) -> tuple[Any, ...]:
        return unpack(layout, self.read(calcsize(layout)))

    def text(self) -> Any:
        (size,) = self.take(">i")
        if size < 0:
            return None
        return self.read(size) if size < 1_000 else (size, crc32(self.read(size)))

    def names(self) -> Any:
        return sorted(self.text() for _ in range(*self.take(">i")))

    def identities(self) -> Any:
        return sorted((self.text(), self.text()) for _ in range(*self.take(">i")))

    def acl(self) -> Any:
        return [(*self.take(">i"), self.text(), self.text()) for _ in range(*self.take(">i"))]

    def stat(self) -> Any:
        czxid, mzxid, ctime, mtime, *versions, owner, size, children, pzxid = self.take(">4q3iq2iq")
        order = "".join(map(_sign, (czxid, mzxid - czxid, pzxid - czxid, ctime, mtime)))
        return order, *versions, "own" if owner == self.session_id else owner, size, children

    def parts(self) -> Any:
        found = []
        while not (head := self.take(">i?i"))[1]:
            found.append((head, self.take(">i") if head[0] == -1 else self.body(_VERBS[head[0]])))
        return [*found, head]

    def body(self, verb: str) -> list[Any]:
        return [getattr(self, field)() for field in _FIELDS.get(verb, "").split()]


def _sign(value: int) -> str:
    return "+" if value > 0 else str(value)


def _receive(sock: socket.socket) -> bytes:
    return _read(sock, int.from_bytes(_read(sock, 4)))


def _read(sock: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (chunk := sock.recv(size - len(data))):
            raise ConnectionResetError
        data += chunk
    return data


def _ask(sock: socket.socket, request: Request, root: bytes, session_id: int) -> list[str]:
    """The events that precede the reply, and the reply."""
    body = request.body.replace(ROOT, root)
    sock.sendall(text(pack(">ii", request.xid, OPCODES[request.verb]) + body))
    lines = []
    while True:
        frame = _Frame(_receive(sock).replace(root, ROOT))
        frame.session_id = session_id
        xid, zxid, error = frame.take(">iqi")
        if xid != -1:
            fields = [] if error else frame.body(request.verb)
            head = f"{request.verb} error={error} xid={xid} zxid={_sign(zxid)}"
            return [*lines, f"{head} {fields} {frame.read().hex()}"]
        # Not its zxid: that is -1 up to ZooKeeper 3.8, and the transaction's since 3.9 and here.
        lines.append(f"event {error} {frame.take('>ii')} {frame.text()} {frame.read().hex()}")


def _run_case(port: int, root: bytes, steps: list[Request]) -> list[str]:
    with socket.create_connection((HOST, port), _SECONDS_MAX) as sock:
        sock.sendall(text(handshake()))
        _, _, session_id = _Frame(_receive(sock)).take(">iiq")
        lines = _ask(sock, FIXTURE, root, session_id)
        assert "/secret" in lines.pop(), "the fixture was not created"
        try:
            for request in (*steps, _AFTERWARDS):
                lines += _ask(sock, request, root, session_id)
        except ConnectionError:
            lines.append("closed")
        return lines


def _run_handshake(port: int, request: bytes, retries: int = 10) -> list[str]:
    """As a client does, try again if the server closes without an answer."""
    with socket.create_connection((HOST, port), _SECONDS_MAX) as sock:
        sock.sendall(text(request))
        try:
            frame = _Frame(_receive(sock))
        except ConnectionError:
            return _run_handshake(port, request, retries - 1) if retries else ["closed"]
    version, timeout_ms, session_id = frame.take(">iiq")
    head = f"session={session_id != 0} version={version} timeout={timeout_ms}"
    return [f"{head} password={len(frame.text())} rest={frame.read().hex()}"]


def transcripts(port: int) -> dict[str, list[str]]:
    """What the empty server on this port answers, by case."""
    found = {
        name: _run_case(port, b"/case%04d" % index, steps)
        for index, (name, steps) in enumerate(CASES.items())
    }
    return found | {name: _run_handshake(port, request) for name, request in HANDSHAKES.items()}
