"""Read requests, answered from the local tree: one request frame in, one reply frame out.

A read changes no replicated state, but may arm a watch. The caller decides whether this replica is
fresh enough. ``exists`` is the only read that arms a watch on a missing path.
"""

from collections.abc import Callable
from struct import Struct
from typing import Any, Final, TypeAlias

from quorate.errors import RemoteProtocolError
from quorate.protocol.extensions import BROKEN, STAT_COUNTER_MAX, is_own_session
from quorate.protocol.integers import header_at, int32_at
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.protocol.lock_grants import BLOCKED, UNDECIDED, encode_ruling
from quorate.protocol.zookeeper import (
    MULTI_END,
    MULTI_HEADER,
    REPLY_HEADER,
    REPLY_SIZE,
    STAT,
    STAT_REPLY,
    ErrorCode,
    OpCode,
)
from quorate.tree.access import cache_locks, requests
from quorate.tree.access.acl import ADMIN, OPEN_ACL, READ
from quorate.tree.access.logins import without_notes
from quorate.tree.access.rights import ACTORS_SECRET, LOOK_UP
from quorate.tree.limits.work import NAME_WORK, REQUEST_WORK
from quorate.tree.listing_cache import encode_names
from quorate.tree.lock_queue import SHARED_ENDING, seen_by_kazoo, verdict_on
from quorate.tree.merging import exchanges
from quorate.tree.objects import calls
from quorate.tree.paths import ROOT
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State
from quorate.tree.store.znode import (
    RECORD,
    Stored,
    Znode,
    acl_of,
    data_size_of,
    encode_stat,
    shown_data,
    unpack,
)
from quorate.tree.watching.watch_events import Watches
from quorate.tree.writes import require

_DATA_HEAD: Final = Struct(">iiqii").pack  # frame length, xid, zxid, error, length of the data
_CACHED_HEAD: Final = Struct(">iiq").pack  # frame length, xid, zxid
_STAT_PACK: Final = STAT.pack
_STAT_REPLY_PACK: Final = STAT_REPLY.pack
_PACKED_STAT_REPLY: Final = Struct(">iiq4x16s28s8xi4x8s").pack
_GET_DATA: Final = int(OpCode.GET_DATA)
_READ_OR_ADMIN: Final = READ | ADMIN
_STAT_REPLY_SIZE: Final = REPLY_SIZE + STAT.size
_SECRET_SIZE: Final = len(ACTORS_SECRET)
_RECORD_SIZE: Final = RECORD.size


class NotARead(RemoteProtocolError):
    """The request is none of those here; so feeds and views cost the others nothing."""


def read(
    state: State,
    watches: Watches,
    session: Session,
    frame: bytes,
    watcher: Any,
) -> bytes:
    """Answer one read request.

    ``watcher`` is armed when the request asks for a watch and it is not ``None``.

    Raises:
        RemoteProtocolError: the frame is not a read, or too short to have a header; close the
            connection. Nothing happened.
    """
    size = len(frame)
    if size < 12:
        raise RemoteProtocolError(f"a request of {size} bytes has no header")
    _length, xid, opcode = header_at(frame, 0)
    try:
        if opcode == _GET_DATA:
            path_end = 16 + int32_at(frame, 12) if size >= 16 else 0
            path = frame[16:path_end]
            if state.is_gated and (
                not path.startswith(session.rights.readable)
                or path[-_SECRET_SIZE:] == ACTORS_SECRET
            ):
                state.gate.require(session, path, READ)
            znode = state.znodes.loose.get(path)
            if znode is None and (znode := _paged(state, path)) is None:
                raise _refuse_get_data(frame)
            if path_end < 16 or path_end >= size:
                raise _refuse_get_data(frame)
            if isinstance(znode, Znode):
                if znode.acl is not OPEN_ACL:
                    require(znode.acl, READ, session)
            elif znode[10] or znode[11]:  # ``acl_size_of``, inlined for the hottest read
                require(acl_of(znode, state.acls), READ, session)
            if frame[path_end] and watcher is not None:
                watches.add(watches.data, path, watcher)
            body = state.replies.body(path, znode)
            if body is not None:
                return _CACHED_HEAD(12 + len(body), xid, state.zxid) + body
            if isinstance(znode, bytes):
                reply = _encode_packed_data(xid, state.zxid, znode, _RECORD_SIZE + len(path))
            else:
                reply = _encode_data(xid, state.zxid, znode)
            state.replies.offer(path, znode, reply)
            return reply
        handler = HANDLERS.get(opcode)
        if handler is None:
            raise NotARead(f"opcode {opcode} is not a read request")
        return handler(Request(state, watches, session, watcher, xid), Reader(frame, 12))
    except Refused as refused:
        return REPLY_HEADER.pack(REPLY_SIZE, xid, state.zxid, refused.code)


def _paged(state: State, path: bytes) -> Stored | None:
    """A znode that is not loose; it becomes so if its reply will be cached."""
    znode = state.znodes.get(path)
    if znode is None or not state.replies.admits(path):
        return znode
    state.znodes.pack_idle(state.capture)
    return state.find(path)


def _refuse_get_data(frame: bytes) -> Refused:
    try:
        reader = Reader(frame, 12)
        reader.string()
        reader.boolean()
    except RemoteProtocolError:
        return Refused(ErrorCode.MARSHALLING_ERROR)
    return Refused(ErrorCode.NO_NODE)


def _encode_packed_data(xid: int, zxid: int, record: bytes, data_at: int) -> bytes:
    """A whole getData reply, sliced from a packed record (see ``store/znode.py``)."""
    size = data_size_of(record)
    head = _DATA_HEAD(_STAT_REPLY_SIZE + 4 + size, xid, zxid, 0, size)
    # Compiled, this takes half the time of a join.
    return b"%b%b%b" % (head, record[data_at : data_at + size], encode_stat(record))


def _encode_data(xid: int, zxid: int, znode: Znode) -> bytes:
    """A whole getData reply; ``encode_stat`` is inlined because this is the hottest read."""
    data = znode.data
    children = znode.children
    owner = znode.ephemeral_owner
    if owner < 0:  # containers, TTL znodes and objects show none
        owner, data = 0, shown_data(znode)
    size = len(data) if data else 0
    stat = _STAT_PACK(
        znode.czxid,
        znode.mzxid,
        znode.ctime,
        znode.mtime,
        znode.version,
        znode.cversion,
        znode.aversion,
        owner,
        size,
        len(children) if children else 0,
        znode.pzxid,
    )
    if data is None:
        return _DATA_HEAD(_STAT_REPLY_SIZE + 4, xid, zxid, 0, -1) + stat
    return _DATA_HEAD(_STAT_REPLY_SIZE + 4 + size, xid, zxid, 0, size) + data + stat


class Request:
    """What a handler needs besides the body."""

    __slots__ = ("session", "state", "watcher", "watches", "xid")

    def __init__(
        self, state: State, watches: Watches, session: Session, watcher: Any, xid: int
    ) -> None:
        self.state = state
        self.watches = watches
        self.session = session
        self.watcher = watcher
        self.xid = xid

    def reply(self, *body: bytes) -> bytes:
        size = REPLY_SIZE + sum(map(len, body))
        return REPLY_HEADER.pack(size, self.xid, self.state.zxid, 0) + b"".join(body)

    def view_number(self) -> int:
        """The cut that this read sees; 0 for the present."""
        return 0

    def find(self, path: bytes, permission: int) -> Znode:
        """The znode at ``path``, if the session has ``permission``; do not modify it.

        Raises:
            Refused: NO_NODE or NO_AUTH.
        """
        if self.state.is_gated:
            self.state.gate.require(self.session, path, permission)
        znode = self.state.znodes.get(path)
        if znode is None:
            raise Refused(ErrorCode.NO_NODE)
        if isinstance(znode, bytes):
            znode = unpack(znode, acl_of(znode, self.state.acls))
        require(znode.acl, permission, self.session)
        return znode


_Handler: TypeAlias = Callable[[Request, Reader], bytes]


def _path_and_watch(reader: Reader) -> tuple[bytes, bool]:
    try:
        return reader.string(), reader.boolean()
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None


def _path(reader: Reader) -> bytes:
    try:
        return reader.string()
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None


def _exists(request: Request, reader: Reader) -> bytes:
    path, watch = _path_and_watch(reader)
    if b"\0" in path:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if request.state.is_gated:
        request.state.gate.require(request.session, path, LOOK_UP)
        if path in request.session.ephemerals:  # upon which a superuser's cache lets go too
            cache_locks.refuse_common_hold(path)
    znode = request.state.znodes.get(path)
    if znode is not None and request.state.exists_needs_read:
        require(acl_of(znode, request.state.acls), READ, request.session)
    if watch and request.watcher is not None:
        request.watches.add(request.watches.data, path, request.watcher)
    if znode is None:
        raise Refused(ErrorCode.NO_NODE)
    return encode_stat_reply(request.xid, request.state.zxid, znode)


def _get_acl(request: Request, reader: Reader) -> bytes:
    path, session = _path(reader), request.session
    znode = request.find(path, _READ_OR_ADMIN)
    acl, gate = znode.acl, request.state.gate
    if not (acl.permits(ADMIN, session.identities) and gate.permits(session, path, ADMIN)):
        acl = acl.without_secrets()
    if znode.sequence > STAT_COUNTER_MAX and is_own_session(request.session.password):
        return request.reply(acl.wire, encode_stat(znode), LONG.pack(znode.sequence))
    return request.reply(acl.wire, encode_stat(znode))


def _children_of(request: Request, reader: Reader) -> tuple[Znode, bytes]:
    path, watch = _path_and_watch(reader)
    znode = request.find(path, READ)
    if watch and request.watcher is not None:
        request.watches.add(request.watches.children, path, request.watcher)
    return znode, _listing(request, path, znode)


def _listing(request: Request, path: bytes, znode: Znode) -> bytes:
    state, session = request.state, request.session
    count = 0 if znode.children is None else len(znode.children)
    if count < state.znodes.pages.slots:
        names = child_names(path, znode)
        if state.is_gated:
            names = cache_locks.listed(state, session, path, names)
        return encode_strings(names)
    # A move and the repair of an object change children without their parent's counters.
    is_steady = path not in state.objects and (state.group is None or not state.group.is_moving)
    key = (path, request.view_number(), cache_locks.hides_folder(state, session, path))
    listing = state.replies.listings.get(key, znode) if is_steady else b""
    if not listing:
        state.work.left -= count * NAME_WORK
        listing = encode_names(cache_locks.listed(state, session, path, child_names(path, znode)))
        if is_steady:
            state.replies.listings.put(key, znode, listing)
    return listing


def child_names(path: bytes, znode: Znode) -> list[bytes]:
    """Names (not paths) of a znode's children, in the order they were created."""
    if not znode.children:
        return []
    if not isinstance(znode.children, dict):
        return znode.children.names()
    skip = len(path) + 1 if path != ROOT else 1
    return [child[skip:] for child in znode.children]


def _get_children(request: Request, reader: Reader) -> bytes:
    return request.reply(_children_of(request, reader)[1])


def _get_children2(request: Request, reader: Reader) -> bytes:
    znode, names = _children_of(request, reader)
    return request.reply(names, encode_stat(znode))


REPLY_SIZE_MAX: Final = 64 * 1024 * 1024
"""Maximum size of a multiRead reply; its parts can name the same large znode many times."""


def _multi_read(request: Request, reader: Reader) -> bytes:
    """Several getData and getChildren in one request; each part fails alone."""
    results: list[bytes] = []
    size = 0
    try:
        while True:
            opcode, is_end, _ = reader.int32(), reader.boolean(), reader.int32()
            if is_end:
                return request.reply(*results, MULTI_END)
            if opcode not in {OpCode.GET_DATA, OpCode.GET_CHILDREN}:
                raise Refused(ErrorCode.MARSHALLING_ERROR)
            path, _ = reader.string(), reader.boolean()
            part = _read_part(request, opcode, path)
            request.state.work.left -= 2 * REQUEST_WORK
            request.state.work.pulse()
            size += sum(map(len, part))
            if size > REPLY_SIZE_MAX:
                raise Refused(ErrorCode.BAD_ARGUMENTS)
            results += part
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None


def _read_part(request: Request, opcode: int, path: bytes) -> tuple[bytes, ...]:
    try:
        znode = request.find(path, READ)
    except Refused as refused:
        return MULTI_HEADER.pack(-1, False, refused.code), INT.pack(refused.code)
    head = MULTI_HEADER.pack(opcode, False, 0)
    if opcode == OpCode.GET_DATA:
        return head, encode_buffer(shown_data(znode)), encode_stat(znode)
    return head, _listing(request, path, znode)


def _get_ephemerals(request: Request, reader: Reader) -> bytes:
    try:
        prefix = reader.buffer() or b""
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    paths = sorted([path for path in request.session.ephemerals if path.startswith(prefix)])
    request.state.work.left -= (len(request.session.ephemerals) + 4 * len(paths)) * NAME_WORK
    group = request.state.group
    if group is not None:  # a move leaves copies behind for a while
        paths = [path for path in paths if group.owns(path)]
    return request.reply(encode_names(paths))


def _get_all_children_number(request: Request, reader: Reader) -> bytes:
    path = _path(reader)
    request.find(path, READ)
    return request.reply(INT.pack(count_below(request.state, path)))


def count_below(state: State, top: bytes) -> int:
    """How many descendants a path has. Only loose znodes have children."""
    if top == ROOT:
        return len(state.znodes) - 1
    loose, pending, count = state.znodes.loose, [top], 0
    while pending:
        znode = loose.get(pending.pop())
        if isinstance(znode, Znode) and znode.children:
            count += len(znode.children)
            if count > len(loose):
                return _count_by_parents(state, top)
            state.work.left -= len(znode.children) * NAME_WORK
            state.work.pulse()
            pending += [child for child in znode.children if child in loose]
    return count


def _count_by_parents(state: State, top: bytes) -> int:
    """The shorter way where most descendants are in pages."""
    state.work.left -= len(state.znodes.loose) * NAME_WORK
    prefix, count = top + b"/", 0
    for path, znode in state.znodes.loose.items():
        if isinstance(znode, Znode) and znode.children and (path == top or path.startswith(prefix)):
            count += len(znode.children)
    return count


def _only_in_groups(_request: Request, _: Reader) -> bytes:
    raise Refused(ErrorCode.UNIMPLEMENTED)


def _who_am_i(request: Request, reader: Reader) -> bytes:
    """Quorate's client may append a byte, to get its digests as an ACL names them."""
    hides_hashes = reader.at >= reader.end or not is_own_session(request.session.password)
    identities = without_notes(request.session.identities)
    parts = [INT.pack(len(identities))]
    for scheme, id_ in identities:
        user = id_.partition(":")[0] if scheme == "digest" and hides_hashes else id_
        parts += (encode_buffer(scheme.encode()), encode_buffer(user.encode()))
    return request.reply(*parts)


def _ask(request: Request, reader: Reader) -> bytes:
    answer = calls.ask(request.state, request.session, reader.data, reader.at)
    return answer and request.reply(answer)


def _changes(request: Request, reader: Reader) -> bytes:
    try:
        path, since, watch = reader.string(), reader.int64(), reader.boolean()
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    znode = exchanges.find(request.state, request.session, path)
    if watch and request.watcher is not None:
        request.watches.add(request.watches.data, path, request.watcher)
    return request.reply(exchanges.encode_changes(request.state, path, znode, since))


def _may_hold(request: Request, reader: Reader) -> bytes:
    """Tell a contender whether it may hold (``protocol/lock_grants.py``), and watch its znode."""
    lock, name = _path(reader), _path(reader)
    parent, znodes = request.find(lock, READ), request.state.znodes
    prefix = lock if lock == ROOT else lock + b"/"
    path, verdict = prefix + name, UNDECIDED
    if not name[-1:].isdigit():
        if path.endswith(SHARED_ENDING):
            path = seen_by_kazoo(path, request.state.level)
        path = b"%b%010d" % (path, parent.sequence - 1)
        name = path[len(prefix) :]
    znode = znodes.get(path)
    is_intact = isinstance(znode, Znode) and znode.ephemeral_owner > 0 and znode.cversion != BROKEN
    if request.watcher is not None and b"/" not in name and is_intact:
        request.find(path, READ)
        verdict = verdict_on(request.watches.queues, znodes, request.state.work, lock, parent, path)
    if verdict != UNDECIDED:
        request.watches.add(request.watches.data, path, request.watcher)
    if verdict == BLOCKED:
        request.watches.await_verdict(path, request.watcher)
    return request.reply(encode_ruling(verdict, b"" if verdict == UNDECIDED else name))


def _get_access(request: Request, reader: Reader) -> bytes:
    return request.reply(requests.answer(request.state, request.session, reader))


def encode_stat_reply(xid: int, zxid: int, znode: Stored) -> bytes:
    """A whole reply whose body is a Stat: that of exists, setData and setACL."""
    if isinstance(znode, bytes):
        size = data_size_of(znode)
        return _PACKED_STAT_REPLY(
            _STAT_REPLY_SIZE, xid, zxid, znode[12:28], znode[36:64], size, znode[28:36]
        )
    data = znode.data
    children = znode.children
    owner = znode.ephemeral_owner
    if owner < 0:  # containers, TTL znodes and objects show none
        owner, data = 0, shown_data(znode)
    return _STAT_REPLY_PACK(
        _STAT_REPLY_SIZE,
        xid,
        zxid,
        0,
        znode.czxid,
        znode.mzxid,
        znode.ctime,
        znode.mtime,
        znode.version,
        znode.cversion,
        znode.aversion,
        owner,
        len(data) if data else 0,
        len(children) if children else 0,
        znode.pzxid,
    )


HANDLERS: Final[dict[int, _Handler]] = {
    OpCode.EXISTS: _exists,
    OpCode.GET_ACL: _get_acl,
    OpCode.GET_CHILDREN: _get_children,
    OpCode.GET_CHILDREN2: _get_children2,
    OpCode.MULTI_READ: _multi_read,
    OpCode.GET_EPHEMERALS: _get_ephemerals,
    OpCode.GET_ALL_CHILDREN_NUMBER: _get_all_children_number,
    OpCode.WHO_AM_I: _who_am_i,
    OpCode.ASK: _ask,
    OpCode.CHANGES: _changes,
    OpCode.MAY_HOLD: _may_hold,
    OpCode.GET_ACCESS: _get_access,
    OpCode.LIST: _only_in_groups,
    OpCode.COUNT: _only_in_groups,
    OpCode.EXPORT: _only_in_groups,
    OpCode.STRAYS: _only_in_groups,
    OpCode.MOVES: _only_in_groups,
    OpCode.ROSTER: _only_in_groups,
    OpCode.PENDING: _only_in_groups,
}
