"""Merging values in the tree: applies an exchange, and answers with what has changed.

The value is the data of an ordinary znode and changes by ``set_data``, so ACLs, quotas, watches,
snapshots and moves need to know nothing of it.

Invariants:
    * a delta is applied only if its replica has a row with a lower number
    * a value is sealed only when no replica has both its row and its ephemeral znode
    * the lattices of a sealed value never change, and a full one gets no new key
    * a replica's row goes only when that replica leaves, or in exchange for the row ``LOST``
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol import merging_rows as rows
from quorate.protocol.jute import LONG, Reader, encode_buffer
from quorate.protocol.merging import (
    ADD,
    CHECKS_LOSSES,
    JOIN,
    LEAVE,
    SEAL,
    Delta,
    read_delta,
    rows_of_children,
)
from quorate.protocol.merging_rows import Document, Rows
from quorate.protocol.zookeeper import ErrorCode, encode_reply
from quorate.replication.levels import LEVEL_WITH_LOST_REPLICAS
from quorate.replication.old_levels import LEVEL_WITH_MERGING
from quorate.tree.access.acl import READ, WRITE
from quorate.tree.caches.marks import Cached
from quorate.tree.paths import SYSTEM
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import Znode
from quorate.tree.writes import missing, require, set_data

SIZE_BYTES_MAX: Final = 1_000_000
"""Beyond this, only sums grow."""

SILENCE_SECONDS_MAX: Final = 7 * 86_400
"""By the time of the log, which no wrong clock moves."""

ABSENT_MAX: Final = 1_000
"""So many replicas without a session keep their rows. Most have died; some may come back."""


def find(state: State, session: Session, path: bytes) -> Znode:
    """The znode of a value, if the session may read it; raises ``Refused`` otherwise."""
    state.gate.require(session, path, READ)
    znode = state.znodes.shown(path)
    if znode is None:
        raise missing(path)
    require(znode.acl, READ, session)
    is_reserved = path in state.objects or path.startswith(SYSTEM + b"/")
    if (
        is_reserved
        or znode.ephemeral_owner > 0
        or not (znode.data or rows.HEAD).startswith(rows.HEAD)
    ):
        raise Refused(ErrorCode.NOT_MERGING)
    return znode


def encode_changes(state: State, path: bytes, znode: Znode, since: int) -> bytes:
    """The body of a reply."""
    changes = state.recent_changes.between(path, since, znode.mzxid) if since else None
    lines = (znode.data or rows.HEAD) if changes is None else rows.encode(changes)
    return LONG.pack(znode.mzxid) + encode_buffer(lines)


def apply_exchange(
    state: State, txn: Transaction, frames: bytes, at: int, stop: int, xid: int, with_reply: bool
) -> bytes:
    """``path, step, delta -> sealed``. One that changes nothing takes no zxid."""
    if state.level < LEVEL_WITH_MERGING:
        raise Refused(ErrorCode.UNIMPLEMENTED)
    reader = Reader(frames, at + 12, stop)
    try:
        path = reader.string()
        state.gate.require(txn.session, path, WRITE)
        if state.group is not None:
            state.group.admit_change(txn.session, path)
        znode = find(state, txn.session, path)
        require(znode.acl, WRITE, txn.session)
        step, document, before = reader.int32(), Document(znode.data or b""), znode.mzxid
        delta, was_sealed = read_delta(reader), bool(document.get(rows.SEALED))
        if not was_sealed or _settles_account(state, step, delta):
            _take_step(state, path, document, step, delta, state.time_ms // 1_000)
        is_sealed = bool(document.get(rows.SEALED))
        if is_sealed and step == SEAL and _would_miss_losses(state, document, delta):
            if was_sealed:
                raise Refused(ErrorCode.BAD_ARGUMENTS)
            is_sealed = False  # the client asks again, and by then a late replica may have left
        data = document.data() if document.changes else b""
    except RemoteProtocolError:
        raise Refused(ErrorCode.NOT_MERGING) from None
    if data:
        try:
            set_data(state, txn, path, data, -1, merges=True)
        except Cached:  # its client tries again; parked, it would hold up that client's leases
            if step != SEAL:
                raise Refused(ErrorCode.THROTTLED_OP) from None
            txn.zxid, is_sealed = state.zxid, False
        else:
            state.recent_changes.note(path, before, txn.zxid, document.changes)
    else:
        txn.zxid = state.zxid
    return encode_reply(xid, txn.zxid, 0, bytes((is_sealed,))) if with_reply else b""


def growth_bytes(state: State, reader: Reader) -> int:
    """What an exchange would add, at most about; raises ``RemoteProtocolError`` if malformed."""
    path, _step, delta = reader.string(), reader.int32(), read_delta(reader)
    znode = state.znodes.shown(path)
    document = Document(b"" if znode is None else znode.data or b"")
    size_bytes = document.size_bytes
    for key, value in sorted(rows.parse(delta.lines).items()):
        old = document.get(key)
        document.put(
            key, old if old and key.startswith(rows.BOOKKEEPING) else rows.join(key, old, value)
        )
    return document.size_bytes - size_bytes


def _settles_account(state: State, step: int, delta: Delta) -> bool:
    """Whether a replica that has missed the seal says that it has lost nothing, or something."""
    is_loss = step == JOIN and delta.replica == rows.LOST_ID and not delta.lines
    return state.level >= LEVEL_WITH_LOST_REPLICAS and (step == LEAVE or is_loss)


def _would_miss_losses(state: State, document: Document, delta: Delta) -> bool:
    """Whether the caller of this seal would take a value that may lack updates for exact."""
    if state.level < LEVEL_WITH_LOST_REPLICAS or delta.number == CHECKS_LOSSES:
        return False
    return bool(document.get(rows.CHECKED) and (document.replicas() or document.get(rows.FULL)))


def _take_step(
    state: State, path: bytes, document: Document, step: int, delta: Delta, now_seconds: int
) -> None:
    if step == SEAL:
        document.put(rows.CLOSING, b"1")
        if not any(document.get(key) for key in _with_session(state, path)):
            document.put(rows.SEALED, b"1")
            if state.level >= LEVEL_WITH_LOST_REPLICAS:
                document.put(rows.CHECKED, b"1")
        return
    key, record = rows.split(
        b"%b%b\t%d %d" % (rows.REPLICA, delta.replica, delta.number, now_seconds)
    )
    known = document.get(key)
    if step == JOIN and not known and _declare(document, rows.parse(delta.lines)):
        if not document.get(rows.SEALED):
            _forget_absent(state, document, _with_session(state, path), now_seconds)
        document.put(key, record)
        if document.size_bytes > SIZE_BYTES_MAX and any(map(_is_field, document.changes)):
            raise Refused(ErrorCode.QUOTA_EXCEEDED)
    elif step == ADD and is_new(known, delta):
        _add(document, rows.parse(delta.lines))
        document.put(key, record)
    elif step == LEAVE:
        document.put(key, b"")


def is_new(record: bytes, delta: Delta) -> bool:
    """Whether this delta is certain not to have been applied, by its replica's row."""
    return bool(record) and delta.number > rows.number_of(record)


def _with_session(state: State, path: bytes) -> dict[bytes, None]:
    """The keys of the replicas that have their znodes."""
    return rows_of_children(state.children_of(path))


def _is_field(key: bytes) -> bool:
    return key.startswith(rows.FIELD)


def _declare(document: Document, fields: Rows) -> bool:
    if not all(_is_field(key) and document.get(key) in (b"", fields[key]) for key in fields):
        return False
    for key, kind in fields.items():
        document.put(key, kind)
    return True


def _forget_absent(
    state: State, document: Document, present: dict[bytes, None], now_seconds: int
) -> None:
    records = [each for each in document.replicas().items() if each[0] not in present]
    absent = sorted([(now_seconds - int(record.split()[1]), key) for key, record in records])
    for position, (silence_seconds, key) in enumerate(absent):
        if position >= ABSENT_MAX or silence_seconds > SILENCE_SECONDS_MAX:
            document.put(key, b"")
            if state.level >= LEVEL_WITH_LOST_REPLICAS:
                _note_loss(document, now_seconds)


def _note_loss(document: Document, now_seconds: int) -> None:
    document.put(rows.LOST, b"0 %d" % now_seconds)


def _add(document: Document, delta: Rows) -> None:
    """Rows that do not fit are left out, or they would keep out all later deltas of the replica."""
    for key in sorted(delta):
        if key.startswith(rows.BOOKKEEPING):
            raise RemoteProtocolError("a delta has only rows of lattices")
        old = document.get(key)
        value = rows.join(key, old, delta[key])
        if key.startswith(rows.VERSIONS):  # no write of a replica without a row can still arrive
            entries = rows.read_versions(value)
            kept = [each for each in entries if each[3] or document.get(rows.REPLICA + each[0])]
            value = rows.write_versions(kept or entries[:1])
        size_bytes = document.size_bytes + len(value) - len(old)
        if old:
            fits = key.startswith(rows.SUM) or size_bytes <= max(
                SIZE_BYTES_MAX, document.size_bytes
            )
        else:
            fits = size_bytes + len(key) <= rows.FULL_BYTES and not document.get(rows.FULL)
        document.put(key if fits else rows.FULL, value if fits else b"1")
