"""The feeds of one node's clients: answers their requests, and pushes new changes to them.

``protocol/feeds.py`` has the requests. A node keeps no queue for a reader, only its cursor. It
pushes while the reader is *live*: up to date, within its window, and able to take output. In every
other case it tells the reader to ask, and that request is checked and rationed like any read.

Invariant: a live reader has been sent all its changes up to ``Feeds._pushed_zxid``.
"""

from hashlib import sha256
from typing import Any, Final

from quorate.errors import RemoteProtocolError
from quorate.protocol import feeds as wire
from quorate.protocol.integers import header_at
from quorate.protocol.jute import INT, Reader
from quorate.protocol.zookeeper import REPLY_HEADER, ErrorCode, OpCode, encode_event, encode_reply
from quorate.replication.old_levels import LEVEL_WITH_FEEDS
from quorate.tree.access.acl import READ
from quorate.tree.limits.work import REQUEST_WORK
from quorate.tree.paths import found_above, is_valid_path
from quorate.tree.reads import REPLY_SIZE_MAX
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import acl_of
from quorate.tree.watching.feed_pages import Load, Sight
from quorate.tree.watching.feed_ring import Change, Ring, first_after
from quorate.tree.watching.watch_events import EventSink
from quorate.tree.writes import require

PAGES_IN_RING: Final = 256
"""A page has 128 KiB by default. So has the window: what is pushed before a reader asks again."""

PROGRESS_MS: Final = 2_000
"""How often a reader without changes gets a newer cursor; sooner if the ring turns over fast."""

PER_CONNECTION_MAX: Final = 10_000
PER_NODE_MAX: Final = 100_000
ASSURED_FEEDS: Final = 16
"""A connection may have so many even if others have used up ``PER_NODE_MAX``."""
LOADS_MAX: Final = 4
"""Unfinished ones of a connection; each holds two pointers for 32 children."""

LOAD_IDLE_MS: Final = 30_000
"""A load whose client has not asked for so long is dropped."""

_READERS_PER_TICK: Final = 1_000
_PATH_BYTES: Final = 256  # a feed counts once more for each
_HEADS_BYTES: Final = REPLY_HEADER.size + wire.PAGE_HEAD.size
_OPCODE: Final = INT.pack(OpCode.FEED)


def is_feed(frame: bytes) -> bool:
    """Whether this request is a read of a feed."""
    return frame[8:12] == _OPCODE


def apply_start(
    state: State, txn: Transaction, frames: bytes, at: int, stop: int, xid: int, with_reply: bool
) -> bytes:
    """``path -> nothing``. It takes no zxid, and only the first one changes anything."""
    if state.level < LEVEL_WITH_FEEDS:
        raise Refused(ErrorCode.UNIMPLEMENTED)
    try:
        path = Reader(frames, at + 12, stop).string()
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    state.gate.require(txn.session, path, READ)
    if wire.is_reserved(path):  # no feed has it, and everybody may read ``/zookeeper/config``
        raise Refused(ErrorCode.NO_AUTH)
    if not state.feed_key:
        state.feed_key = sha256(b"feeds" + txn.session.password).digest()  # random, and replicated
        renew_ring(state, txn.watches)
    txn.zxid = state.zxid
    return encode_reply(xid, txn.zxid, 0) if with_reply else b""


def renew_ring(state: State, watches: EventSink) -> None:
    """Keep the changes from now on, if the cluster has ever had a feed."""
    ring = Ring(state.znodes, state.objects, state.zxid, watches.ring_bytes_max)
    watches.set_ring(ring if state.feed_key and ring.bytes_max else None)


class _Reader:
    """One feed of a connection, from one of its requests to the next.

    Attributes:
        zxid: that of the last page.
        window_bytes: what may still be pushed.
        seen_ms: when ``Feeds.tick`` first met it; 0 until then.
    """

    def __init__(self, client: Any, number: int, serial: int, sight: Sight, zxid: int) -> None:
        self.client = client
        self.number = number
        self.serial = serial
        self.sight = sight
        self.zxid = zxid
        self.load: Load | None = None
        self.window_bytes = self.seen_ms = 0
        self.weight = 1 + len(sight.top) // _PATH_BYTES

    def is_continued_by(self, following: _Reader, previous: int) -> bool:
        """Whether the client of that request has had the last page of this one."""
        return previous == self.serial and following.sight.top == self.sight.top

    def page(self, flags: int, entries: bytes) -> bytes:
        scope = self.sight.scope()
        return wire.PAGE_HEAD.pack(self.number, self.serial, flags, scope, self.zxid) + entries


class _Connection:
    """Its readers that are live or loading, by number, and what they count against the limits."""

    def __init__(self) -> None:
        self.readers: dict[int, _Reader] = {}
        self.weight = self.loads = 0


class _Audience:
    """The live readers of one path."""

    def __init__(self) -> None:
        self.readers: dict[_Reader, None] = {}


class Feeds:
    """All feeds of this node. Their clients are ``service.client.Client``.

    Attributes:
        connections: those that have a feed.
        live: by path.
        reply_bytes_max: that of the node.
    """

    def __init__(self, state: State, watches: EventSink) -> None:
        self.live: dict[bytes, _Audience] = {}
        self.reply_bytes_max = REPLY_SIZE_MAX
        self._state = state
        self._watches = watches
        self.connections: dict[Any, _Connection] = {}
        self._weight = 0
        self._pushed_zxid = self._floor = 0  # the second is that of restores, as of the first
        self._progress_due_ms = self._progress_due_bytes = 0
        self._unvisited: list[_Reader] = []

    # ---- requests ------------------------------------------------------------------------------

    def read(self, session: Session, frame: bytes, client: Any) -> bytes:
        """Answer a ``feed`` request."""
        xid, code, body = header_at(frame, 0)[1], 0, b""
        try:
            body = self._answer(session, Reader(frame, 12), client)
        except RemoteProtocolError:
            code = ErrorCode.MARSHALLING_ERROR
        except Refused as refused:
            code = refused.code
        return encode_reply(xid, self._state.zxid, code, body)

    def _answer(self, session: Session, body: Reader, client: Any) -> bytes:
        state, ring, top = self._state, self._watches.ring, body.string()
        if body.end - body.at < wire.QUESTION.size:
            raise Refused(ErrorCode.MARSHALLING_ERROR)
        number, serial, previous, scope, zxid = wire.QUESTION.unpack_from(body.data, body.at)
        former = self._remove(client, number)
        self._require_access(session, top)
        if previous == wire.CLOSING:
            return b""
        if ring is None:
            if state.level < LEVEL_WITH_FEEDS or state.feed_key:
                raise Refused(ErrorCode.UNIMPLEMENTED)
            return wire.PAGE_HEAD.pack(number, serial, wire.NOT_STARTED, scope, zxid)
        if not is_valid_path(top):
            raise Refused(ErrorCode.BAD_ARGUMENTS)
        sight = Sight(state, top, session.identities, scope[0])
        reader = _Reader(client, number, serial, sight, zxid)
        self._admit(reader)
        if previous and former is not None and former.is_continued_by(reader, previous):
            reader.load = former.load
        is_valid = sight.scope() == scope and (not previous or reader.load is not None)
        if is_valid and zxid > state.zxid:
            return reader.page(wire.BEHIND, b"")
        return self._next_page(ring, reader, is_valid=is_valid)

    def _require_access(self, session: Session, top: bytes) -> None:
        """A grant holds in its whole subtree, so only the top needs the gate."""
        self._state.gate.require_some_grant(session)
        self._state.gate.require(session, top, READ)
        znode = self._state.znodes.get(top)
        if znode is not None:
            require(acl_of(znode, self._state.acls), READ, session)

    def _next_page(self, ring: Ring, reader: _Reader, *, is_valid: bool) -> bytes:
        state, page_bytes, flags = self._state, _page_bytes(ring), 0
        room_bytes = self.reply_bytes_max - _HEADS_BYTES
        if not (is_valid and reader.sight.can_continue(ring, reader.zxid)):
            selected = None
        elif reader.load is None:
            selected = reader.sight.select(ring.changes, reader.zxid, page_bytes, room_bytes)
        else:
            selected = reader.sight.select_newest(ring.changes, reader.zxid, room_bytes)
        if selected is None:
            self._begin_load(ring, reader)
            selected, flags = (b"", state.zxid), wire.FIRST
        entries, reader.zxid = selected
        if (load := reader.load) is not None:
            flags |= wire.LOADING
            entries += load.walk(reader.sight, page_bytes, len(entries), room_bytes)
            if load.is_walked:
                flags |= wire.LAST
                reader.load = None
        reader.sight.verdicts.clear()
        if reader.load is not None:
            self._add(reader)
        elif reader.zxid == state.zxid and reader.client is not None:
            flags |= wire.LIVE
            reader.window_bytes = page_bytes
            self._add(reader)
        return reader.page(flags, entries)

    def _begin_load(self, ring: Ring, reader: _Reader) -> None:
        connection, old = self.connections.get(reader.client), reader.sight
        if connection is not None and connection.loads >= LOADS_MAX:
            raise Refused(ErrorCode.THROTTLED_OP)
        reader.sight = Sight(self._state, old.top, old.identities, 0)
        reader.load = Load(self._state, ring, old.top)

    # ---- the tables ----------------------------------------------------------------------------

    def _admit(self, reader: _Reader) -> None:
        connection = self.connections.get(reader.client)
        weight = reader.weight + (0 if connection is None else connection.weight)
        if weight > (PER_CONNECTION_MAX if self._weight < PER_NODE_MAX else ASSURED_FEEDS):
            raise Refused(ErrorCode.QUOTA_EXCEEDED)

    def _add(self, reader: _Reader) -> None:
        connection = self.connections.setdefault(reader.client, _Connection())
        connection.readers[reader.number] = reader
        connection.weight += reader.weight
        self._weight += reader.weight
        if reader.load is not None:
            connection.loads += 1
            return
        if not self.live:
            self._pushed_zxid, self._floor = self._state.zxid, self._state.floor
        self.live.setdefault(reader.sight.top, _Audience()).readers[reader] = None

    def _remove(self, client: Any, number: int) -> _Reader | None:
        connection = self.connections.get(client)
        if connection is None or number not in connection.readers:
            return None
        reader = connection.readers.pop(number)
        connection.weight -= reader.weight
        self._weight -= reader.weight
        if not connection.readers:
            del self.connections[client]
            if not self.connections:
                self._unvisited = []
        if reader.load is not None:
            connection.loads -= 1
        else:
            readers = self.live[reader.sight.top].readers
            del readers[reader]
            if not readers:
                del self.live[reader.sight.top]
        return reader

    def drop(self, client: Any) -> None:
        """Forget the feeds of a closed connection."""
        if client in self.connections:
            for number in list(self.connections[client].readers):
                self._remove(client, number)

    # ---- pushing -------------------------------------------------------------------------------

    def push(self) -> None:
        """Send the live readers what has changed; call between transactions, if there are any."""
        state, ring, since = self._state, self._watches.ring, self._pushed_zxid
        assert ring is not None
        if since == state.zxid:
            return
        news: dict[_Audience, list[Change]] = {}
        all_must_ask = since < ring.floor or self._floor != state.floor
        for change in ring.changes[first_after(ring.changes, since) :]:
            if not change.path:  # a policy or a map
                all_must_ask = True
                break
            for audience in found_above(change.path, self.live):
                news.setdefault(audience, []).append(change)
        if all_must_ask:
            for reader in [each for audience in self.live.values() for each in audience.readers]:
                self._release(reader)
        else:
            for audience, changes in news.items():
                for reader in list(audience.readers):
                    self._push_to(ring, reader, changes)
        self._pushed_zxid = state.zxid

    def _push_to(self, ring: Ring, reader: _Reader, changes: list[Change]) -> None:
        sight, since = reader.sight, max(reader.zxid, self._pushed_zxid)
        selected = None
        if self._may_push(reader) and sight.can_continue(ring, since):
            selected = sight.select(changes, since, reader.window_bytes, reader.window_bytes)
        sight.verdicts.clear()
        entries, reached = selected or (b"", -1)
        if reached < self._state.zxid:
            self._release(reader)
        elif entries:
            reader.zxid = reached
            self._send(reader, wire.LIVE, entries)

    def _may_push(self, reader: _Reader) -> bool:
        client = reader.client
        if self._state.work.left <= 0 or reader.window_bytes <= 0:
            return False
        is_same: bool = client.session.identities == reader.sight.identities
        return is_same and not (client.congested or client.full) and reader.sight.may_read_top()

    def tick(self, now_ms: int) -> None:
        """Visit all readers from time to time; call if there are any ``connections``."""
        if self.live:
            self.push()
        ring = self._watches.ring
        assert ring is not None
        is_due = now_ms >= self._progress_due_ms or ring.added_bytes >= self._progress_due_bytes
        if is_due and not self._unvisited:
            self._progress_due_ms = now_ms + PROGRESS_MS
            self._progress_due_bytes = ring.added_bytes + ring.bytes_max // 4
            for each in self.connections.values():
                self._unvisited += each.readers.values()
        for _ in range(_READERS_PER_TICK):
            if not self._unvisited:
                break
            reader = self._unvisited.pop()
            connection = self.connections.get(reader.client)
            if connection is not None and connection.readers.get(reader.number) is reader:
                self._visit(reader, now_ms)

    def _visit(self, reader: _Reader, now_ms: int) -> None:
        """Drop an abandoned load, or advance a quiet cursor so that another node accepts it."""
        group, reader.seen_ms = self._state.group, reader.seen_ms or now_ms
        if reader.load is not None:
            has_moved = group is not None and not group.owns_subtree(reader.sight.top)
            if has_moved or now_ms - reader.seen_ms >= LOAD_IDLE_MS:
                self._remove(reader.client, reader.number)
        elif reader.window_bytes <= 0 or reader.client.congested:
            self._release(reader)
        elif reader.zxid < self._state.zxid:
            reader.zxid = self._state.zxid
            self._send(reader, wire.LIVE, b"")

    def note_login(self, client: Any) -> None:
        """A connection has a further identity, with which its feeds may see more."""
        if client in self.connections:
            for reader in list(self.connections[client].readers.values()):
                if reader.load is None:
                    self._release(reader)

    def _release(self, reader: _Reader) -> None:
        """Tell a live reader to ask."""
        self._remove(reader.client, reader.number)
        reader.zxid = max(reader.zxid, self._pushed_zxid)
        self._send(reader, 0, b"")

    def _send(self, reader: _Reader, flags: int, entries: bytes) -> None:
        frame = encode_event(wire.FEED_EVENT, reader.page(flags, entries))
        reader.window_bytes -= len(frame)
        reader.client.notify(frame)
        reader.client.out_bytes += len(frame)
        self._state.work.left -= REQUEST_WORK + len(frame)
        self._state.work.pulse()


def _page_bytes(ring: Ring) -> int:
    return max(ring.bytes_max // PAGES_IN_RING, 256)
