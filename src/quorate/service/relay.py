"""Passes on the deltas of merging values while this node has no quorum (docs/reference/merging.md).

    to all    ~9 | string path | deltas | zeros up to a multiple of 8 bytes

It acknowledges nothing, and may forget anything: replicas give their deltas again every second,
and later to the log.
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol import merging_rows as rows
from quorate.protocol.jute import Reader, encode_buffer
from quorate.protocol.merging import Delta, encode_deltas, read_deltas
from quorate.protocol.zookeeper import REQUEST_HEADER, ErrorCode
from quorate.tree.access.acl import READ, WRITE
from quorate.tree.merging import exchanges
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State
from quorate.tree.writes import require

RELAYED: Final = (~9).to_bytes(8, signed=True)

BYTES_MAX: Final = 32 << 20
TURN_BYTES_MAX: Final = 2 << 20
"""Of the deltas in one reply, and in the notices of one tick."""

_DELTA_BYTES: Final = 500


class Relay:
    """The deltas that this node was given in one period of read-only mode."""

    def __init__(self) -> None:
        self._deltas: dict[bytes, dict[tuple[bytes, int], Delta]] = {}
        self._notices: list[bytes] = []
        self.size_bytes = self._notice_bytes = 0

    def answer(self, state: State, session: Session, frame: bytes) -> bytes:
        """The body of the reply to a ``relay``; raises ``Refused`` or ``RemoteProtocolError``."""
        reader = Reader(frame, REQUEST_HEADER.size)
        path, since, given = reader.string(), reader.int64(), read_deltas(reader)
        known = {(each.replica, each.number): each.revision for each in read_deltas(reader)}
        state.gate.require(session, path, WRITE if given else READ)
        if state.group is not None and not state.group.owns(path):
            raise Refused(ErrorCode.NO_NODE)
        znode = exchanges.find(state, session, path)
        if given:
            require(znode.acl, WRITE, session)
            self._keep(path, given)
            if self._notice_bytes < TURN_BYTES_MAX:
                notice = RELAYED + encode_buffer(path) + encode_deltas(given)
                self._notices.append(notice + bytes(-len(notice) % 8))
                self._notice_bytes += len(notice)
        news, size_bytes = [], 0
        for name, delta in self._deltas.get(path, {}).items():
            if delta.revision > known.get(name, 0) and size_bytes < TURN_BYTES_MAX:
                news.append(delta)
                size_bytes += _size_of(path, delta)
        changes = exchanges.encode_changes(state, path, znode, min(since, znode.mzxid))
        return changes + encode_deltas(news)

    def receive(self, notice: bytes) -> None:
        """Keep what a peer was given; raises ``RemoteProtocolError`` if it is malformed."""
        reader = Reader(notice, len(RELAYED))
        self._keep(reader.string(), read_deltas(reader))

    def take_notices(self) -> list[bytes]:
        """What to send to every peer."""
        notices, self._notices, self._notice_bytes = self._notices, [], 0
        return notices

    def _keep(self, path: bytes, deltas: list[Delta]) -> None:
        for delta in deltas:
            name = (delta.replica, delta.number)
            old = self._deltas.get(path, {}).get(name)
            if old is None or old.revision < delta.revision:
                if any(key.startswith(rows.BOOKKEEPING) for key in rows.parse(delta.lines)):
                    raise RemoteProtocolError("a delta has only rows of lattices")
                growth_bytes = _size_of(path, delta) - (0 if old is None else _size_of(path, old))
                if self.size_bytes + growth_bytes <= BYTES_MAX:
                    self._deltas.setdefault(path, {})[name] = delta
                    self.size_bytes += growth_bytes


def _size_of(path: bytes, delta: Delta) -> int:
    return _DELTA_BYTES + len(path) + len(delta.replica) + len(delta.lines)
