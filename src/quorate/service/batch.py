"""Batch encoding: the log payload that carries one node's client writes and session changes.

A batch is a sequence of records, called runs, in request order. A FRAMES run holds the bytes of one
connection as the client sent them; they are not re-encoded for the leader, the log or apply.

    FRAMES    kind u8 | session i64 | connection u64 | length u32 | frames with their prefixes
    OPEN      kind u8 | connection u64 | timeout_ms u32 | password 16 bytes | identities
    ATTACH    kind u8 | session i64 | connection u64 | timeout_ms u32 | password 16 | identities
    IDENTITY  kind u8 | session i64 | connection u64 | identities
    EXPIRE    kind u8 | as_of_ms i64 | epoch u64 | count u32 | count * (session i64 | node u32
              | incarnation u64 | connection u64)
    REAP      kind u8 | count u32 | count * (path: length u32, bytes)
    SWITCH    kind u8 | epoch u64 | previous u32 | version u32 | fingerprint i64 | conversion i64
              | length u32 | class
    WAKE      kind u8 | length u32 | path
    SWITCH_2  as SWITCH, with the shape for the conversion | length u32 | lineage
    AUDIT     kind u8 | step u8 | zxid i64 | two lengths u32 | paths, with zero bytes between | data
    FOUND     kind u8 | group u8 | groups u8 | length u8 | namespace
    RAN       kind u8 | epoch u64 | number u64 | length u32 | outcome (``objects/work.py``)
    SWITCH_3  as SWITCH_2 | behaviour u8
    BACKUP    kind u8 | cut i64
    BACKUP_3  as BACKUP | commit wait in ms u16
    FOUND_3   as FOUND, for a root group whose data is lost
    DISMISS   kind u8 | epoch u64 | count u32 | count * session i64

    identities    count u8 | count * (scheme: length u16, UTF-8 | id: length u16, UTF-8)

Connection numbers are local to the node that sent the batch; apply adds node and incarnation.
Credentials are never in a batch: an identity is the digest, not the password.

EXPIRE records its proposer's log time and epoch, and the owner of each session. It has no effect if
it is forwarded to the next leader, arrives late, or races with a new attachment of the session.
With the time ``DISCONNECT_ONLY`` it is always late, so it changes no replicated state in any
release; it only closes the sessions' connections (``sessions/tracker.py``).

Invariant: ``read_run`` returns a run whose fields all lie within the payload, or raises; frames
inside a run are checked on arrival (``protocol/connection.py``).
"""

import struct
from collections.abc import Iterator, Sequence
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

from quorate.errors import RemoteProtocolError
from quorate.objects.declare import LATEST_BEHAVIOUR
from quorate.protocol.cuts import SHORT_WAIT_MS
from quorate.protocol.handshake import PASSWORD_BYTES
from quorate.tree.objects.audits import Audit
from quorate.tree.objects.classes import Switch

FRAMES: Final = 1
OPEN: Final = 2
ATTACH: Final = 3
IDENTITY: Final = 4
EXPIRE: Final = 5
REAP: Final = 6
SWITCH: Final = 7
WAKE: Final = 8
SWITCH_2: Final = 9
AUDIT: Final = 10
FOUND: Final = 11
RAN: Final = 12
SWITCH_3: Final = 13
DISMISS: Final = 14
BACKUP: Final = 128
BACKUP_3: Final = 129
FOUND_3: Final = 130

DISCONNECT_ONLY: Final = -(1 << 60)

Identity: TypeAlias = tuple[str, str]
"""Scheme and id, as in an ACL."""

FRAMES_HEAD: Final = Struct(">BqQI")
_pack_frames_head: Final = FRAMES_HEAD.pack
_OPEN_HEAD: Final = Struct(">BQI16s")
_ATTACH_HEAD: Final = Struct(">BqQI16s")
_IDENTITY_HEAD: Final = Struct(">BqQ")
_EXPIRE_HEAD: Final = Struct(">BqQI")
_SILENT_SESSION: Final = Struct(">qIQQ")
_DISMISS_HEAD: Final = Struct(">BQI")
_SESSION_ID: Final = Struct(">q")
_REAP_HEAD: Final = Struct(">BI")
_SWITCH_HEAD: Final = Struct(">BQIIqqI")
_WAKE_HEAD: Final = Struct(">BI")
_AUDIT_HEAD: Final = Struct(">BBqII")
_FOUND_HEAD: Final = Struct(">BBBB")
_RAN_HEAD: Final = Struct(">BQQI")
_BACKUP: Final = Struct(">Bq")
_BACKUP_3: Final = Struct(">BqH")
_PATH_LENGTH: Final = Struct(">I")
_COUNT: Final = Struct(">B")
_LENGTH: Final = Struct(">H")
_IDENTITIES_MAX: Final = 255
_EXPIRE_MAX: Final = 100_000


class Frames(NamedTuple):
    """One or more write requests of one connection, as received."""

    session_id: int
    connection: int
    frames: bytes


class Open(NamedTuple):
    """Opens a new session."""

    connection: int
    timeout_ms: int
    password: bytes
    identities: tuple[Identity, ...]


class Attach(NamedTuple):
    """Resumes a session on this connection."""

    session_id: int
    connection: int
    timeout_ms: int
    password: bytes
    identities: tuple[Identity, ...]


class AddIdentities(NamedTuple):
    """Adds the identities that a connection has proved to its session."""

    session_id: int
    connection: int
    identities: tuple[Identity, ...]


class SilentSession(NamedTuple):
    """A session to expire, and its owner when it timed out."""

    session_id: int
    node: int
    incarnation: int
    connection: int


class Expire(NamedTuple):
    """Expires sessions that the leader has not heard from within their timeout."""

    as_of_ms: int
    sessions: tuple[SilentSession, ...]
    epoch: int = 0


class Dismiss(NamedTuple):
    """Dismisses sessions that the leader of ``epoch`` found without rights."""

    epoch: int
    sessions: tuple[int, ...]


class Reap(NamedTuple):
    """Deletes empty containers and expired TTL znodes; apply checks each one again."""

    paths: tuple[bytes, ...]


class Wake(NamedTuple):
    """Tries the parked calls of an object again, because time has passed."""

    path: bytes


class Ran(NamedTuple):
    """What a runner of the leader of ``epoch`` has found; it has no effect in a later epoch."""

    epoch: int
    number: int
    outcome: bytes


class Found(NamedTuple):
    """Makes the tree a group, unless it is one already."""

    number: int
    groups: int
    namespace: bytes
    is_lost: bool = False


class BackupCut(NamedTuple):
    """The cut of a backup of all groups."""

    number: int
    wait_ms: int = SHORT_WAIT_MS


Run: TypeAlias = (
    Frames
    | Open
    | Attach
    | AddIdentities
    | Expire
    | Dismiss
    | Reap
    | Switch
    | Wake
    | Audit
    | Ran
    | Found
    | BackupCut
)


def encode_frames_head(session_id: int, connection: int, length: int) -> bytes:
    """Head of a run of frames; the frames themselves follow as they are."""
    return _pack_frames_head(FRAMES, session_id, connection, length)


def encode_run(run: Run) -> bytes:
    match run:
        case Frames(session_id, connection, frames):
            return encode_frames_head(session_id, connection, len(frames)) + frames
        case Open(connection, timeout_ms, password, identities):
            assert len(password) == PASSWORD_BYTES
            head = _OPEN_HEAD.pack(OPEN, connection, timeout_ms, password)
            return head + _encode_identities(identities)
        case Attach(session_id, connection, timeout_ms, password, identities):
            assert len(password) == PASSWORD_BYTES
            head = _ATTACH_HEAD.pack(ATTACH, session_id, connection, timeout_ms, password)
            return head + _encode_identities(identities)
        case AddIdentities(session_id, connection, identities):
            head = _IDENTITY_HEAD.pack(IDENTITY, session_id, connection)
            return head + _encode_identities(identities)
        case Expire(as_of_ms, sessions, epoch):
            assert len(sessions) <= _EXPIRE_MAX
            head = _EXPIRE_HEAD.pack(EXPIRE, as_of_ms, epoch, len(sessions))
            return head + b"".join(_SILENT_SESSION.pack(*session) for session in sessions)
        case Dismiss(epoch, ids):
            return _DISMISS_HEAD.pack(DISMISS, epoch, len(ids)) + b"".join(
                map(_SESSION_ID.pack, ids)
            )
        case Switch():
            return _encode_switch(run)
        case Ran(epoch, number, outcome):
            return _RAN_HEAD.pack(RAN, epoch, number, len(outcome)) + outcome
        case Audit(step, zxid, paths, data):
            joined = b"\0".join(paths)
            return _AUDIT_HEAD.pack(AUDIT, step, zxid, len(joined), len(data)) + joined + data
        case Wake(path):
            return _WAKE_HEAD.pack(WAKE, len(path)) + path
        case Found(number, groups, namespace, is_lost):
            kind = FOUND_3 if is_lost else FOUND
            return _FOUND_HEAD.pack(kind, number, groups, len(namespace)) + namespace
        case BackupCut():
            return _encode_backup(run)
        case Reap(paths):
            parts = [_REAP_HEAD.pack(REAP, len(paths))]
            for path in paths:
                parts += (_PATH_LENGTH.pack(len(path)), path)
            return b"".join(parts)


def _encode_backup(run: BackupCut) -> bytes:
    if run.wait_ms == SHORT_WAIT_MS:
        return _BACKUP.pack(BACKUP, run.number)
    return _BACKUP_3.pack(BACKUP_3, run.number, run.wait_ms)


def read_run(payload: bytes, position: int) -> tuple[Run, int]:
    """Read the run that begins at ``position``; return it and the next position.

    Raises:
        RemoteProtocolError: no run begins there, or it is cut short.
    """
    reader = _READERS.get(payload[position])
    if reader is None:
        raise RemoteProtocolError(f"a run of unknown kind {payload[position]} in a batch")
    try:
        run, end = reader(payload, position)
    except struct.error, UnicodeDecodeError:
        raise RemoteProtocolError("a batch with a damaged run") from None
    if end > len(payload):
        raise RemoteProtocolError("a batch ends in the middle of a run")
    return run, end


def read_runs(payload: bytes) -> Iterator[Run]:
    """Yield the runs of a batch.

    Raises:
        RemoteProtocolError: the payload is malformed. Runs already yielded are valid.
    """
    position = 0
    while position < len(payload):
        run, position = read_run(payload, position)
        yield run


def _encode_switch(run: Switch) -> bytes:
    numbers = (run.epoch, run.previous, run.version, run.fingerprint, run.conversion, len(run.name))
    if not run.lineage:
        return _SWITCH_HEAD.pack(SWITCH, *numbers) + run.name
    body = run.name + _PATH_LENGTH.pack(len(run.lineage)) + run.lineage
    if run.behaviour == LATEST_BEHAVIOUR:
        return _SWITCH_HEAD.pack(SWITCH_2, *numbers) + body
    return _SWITCH_HEAD.pack(SWITCH_3, *numbers) + body + _COUNT.pack(run.behaviour)


def _encode_identities(identities: Sequence[Identity]) -> bytes:
    assert len(identities) <= _IDENTITIES_MAX
    parts = [_COUNT.pack(len(identities))]
    for identity in identities:
        for text in identity:
            data = text.encode()
            parts += (_LENGTH.pack(len(data)), data)
    return b"".join(parts)


def _read_identities(payload: bytes, position: int) -> tuple[tuple[Identity, ...], int]:
    (count,) = _COUNT.unpack_from(payload, position)
    position += _COUNT.size
    identities: list[Identity] = []
    for _ in range(count):
        scheme, position = _read_text(payload, position)
        name, position = _read_text(payload, position)
        identities.append((scheme, name))
    return tuple(identities), position


def _read_text(payload: bytes, position: int) -> tuple[str, int]:
    (length,) = _LENGTH.unpack_from(payload, position)
    position += _LENGTH.size
    end = position + length
    return payload[position:end].decode(), end


def _read_frames(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, session_id, connection, length = FRAMES_HEAD.unpack_from(payload, position)
    start = position + FRAMES_HEAD.size
    end = start + length
    return Frames(session_id, connection, payload[start:end]), end


def _read_open(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, connection, timeout_ms, password = _OPEN_HEAD.unpack_from(payload, position)
    identities, end = _read_identities(payload, position + _OPEN_HEAD.size)
    return Open(connection, timeout_ms, password, identities), end


def _read_attach(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, session_id, connection, timeout_ms, password = _ATTACH_HEAD.unpack_from(
        payload, position
    )
    identities, end = _read_identities(payload, position + _ATTACH_HEAD.size)
    return Attach(session_id, connection, timeout_ms, password, identities), end


def _read_identity(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, session_id, connection = _IDENTITY_HEAD.unpack_from(payload, position)
    identities, end = _read_identities(payload, position + _IDENTITY_HEAD.size)
    return AddIdentities(session_id, connection, identities), end


def _read_expire(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, as_of_ms, epoch, count = _EXPIRE_HEAD.unpack_from(payload, position)
    start = position + _EXPIRE_HEAD.size
    end = start + count * _SILENT_SESSION.size
    sessions = tuple(
        SilentSession(*fields) for fields in _SILENT_SESSION.iter_unpack(payload[start:end])
    )
    return Expire(as_of_ms, sessions, epoch), end


def _read_dismiss(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, epoch, count = _DISMISS_HEAD.unpack_from(payload, position)
    start = position + _DISMISS_HEAD.size
    end = start + count * _SESSION_ID.size
    return Dismiss(epoch, tuple([it[0] for it in _SESSION_ID.iter_unpack(payload[start:end])])), end


def _read_reap(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, count = _REAP_HEAD.unpack_from(payload, position)
    position += _REAP_HEAD.size
    paths: list[bytes] = []
    for _ in range(count):
        (length,) = _PATH_LENGTH.unpack_from(payload, position)
        position += _PATH_LENGTH.size
        paths.append(payload[position : position + length])
        position += length
    return Reap(tuple(paths)), position


def _read_switch(payload: bytes, position: int) -> tuple[Run, int]:
    kind, epoch, previous, version, fingerprint, conversion, length = _SWITCH_HEAD.unpack_from(
        payload, position
    )
    start = position + _SWITCH_HEAD.size
    end = start + length
    name, lineage, behaviour = payload[start:end], b"", LATEST_BEHAVIOUR
    if kind != SWITCH:
        start = end + _PATH_LENGTH.size
        end = start + _PATH_LENGTH.unpack_from(payload, end)[0]
        lineage = payload[start:end]
    if kind == SWITCH_3:
        behaviour, end = _COUNT.unpack_from(payload, end)[0], end + _COUNT.size
    return Switch(epoch, previous, version, fingerprint, conversion, name, lineage, behaviour), end


def _read_ran(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, epoch, number, length = _RAN_HEAD.unpack_from(payload, position)
    start = position + _RAN_HEAD.size
    return Ran(epoch, number, payload[start : start + length]), start + length


def _read_audit(payload: bytes, position: int) -> tuple[Run, int]:
    _kind, step, zxid, paths_size, data_size = _AUDIT_HEAD.unpack_from(payload, position)
    data_at = position + _AUDIT_HEAD.size + paths_size
    paths = payload[data_at - paths_size : data_at].split(b"\0") if paths_size else []
    end = data_at + data_size
    return Audit(step, zxid, tuple(paths), payload[data_at:end]), end


def _read_wake(payload: bytes, position: int) -> tuple[Run, int]:
    start = position + _WAKE_HEAD.size
    end = start + _WAKE_HEAD.unpack_from(payload, position)[1]
    return Wake(payload[start:end]), end


def _read_found(payload: bytes, position: int) -> tuple[Run, int]:
    kind, number, groups, length = _FOUND_HEAD.unpack_from(payload, position)
    start = position + _FOUND_HEAD.size
    return Found(number, groups, payload[start : start + length], kind == FOUND_3), start + length


def _read_backup(payload: bytes, position: int) -> tuple[Run, int]:
    return BackupCut(_BACKUP.unpack_from(payload, position)[1]), position + _BACKUP.size


def _read_backup_3(payload: bytes, position: int) -> tuple[Run, int]:
    _, number, wait_ms = _BACKUP_3.unpack_from(payload, position)
    return BackupCut(number, wait_ms), position + _BACKUP_3.size


_READERS: Final = {
    BACKUP: _read_backup,
    BACKUP_3: _read_backup_3,
    FRAMES: _read_frames,
    OPEN: _read_open,
    ATTACH: _read_attach,
    IDENTITY: _read_identity,
    EXPIRE: _read_expire,
    DISMISS: _read_dismiss,
    REAP: _read_reap,
    SWITCH: _read_switch,
    WAKE: _read_wake,
    SWITCH_2: _read_switch,
    AUDIT: _read_audit,
    FOUND: _read_found,
    FOUND_3: _read_found,
    RAN: _read_ran,
    SWITCH_3: _read_switch,
}
