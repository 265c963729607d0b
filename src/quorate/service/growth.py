"""Estimates by how much a write would grow the data, before it enters the log.

The estimate is made against the tree as it is now, so it is wrong if an earlier write to the same
znode is still on its way. It never changes the tree. A request that apply will refuse, or answer
from stored results, adds nothing.
"""

from __future__ import annotations

from struct import error as struct_error
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.objects.wire import FORGET, REQUEST_HEAD, WITHDRAW
from quorate.protocol import job_record
from quorate.protocol.extensions import RECIPE_MODE
from quorate.protocol.jute import Reader
from quorate.protocol.moves import read_move
from quorate.protocol.zookeeper import OpCode
from quorate.tree import merging
from quorate.tree.acl import Acl, Entry, read_acl
from quorate.tree.footprint import (
    OBJECT_FACTOR,
    acl_bytes,
    data_factor,
    footprint_bytes,
    plain_bytes,
)
from quorate.tree.group.group import is_supervisor
from quorate.tree.multi import (
    CREATES,
    WITH_PARTS,
    Create,
    Delete,
    Part,
    SetAcl,
    SetData,
    read_create,
    read_parts,
)
from quorate.tree.sessions import Session
from quorate.tree.state import State
from quorate.tree.writes import is_withheld
from quorate.tree.znode import ObjectZnode, Znode, data_size_of

LOCK_DATA_BYTES_MAX: Final = 1 << 10
"""A transient znode with more data is not taken for a part of a lock."""
SHORT_CALL_BYTES_MAX: Final = 128

STAGED_FACTOR: Final = 2
"""What a byte of a move's slice adds, at most about."""

NO_RESERVE: Final = 0
HALF_RESERVE: Final = 50
WHOLE_RESERVE: Final = 100
JOB_RESERVE: Final = 150
"""A job that holds its lock can record its runs, also when other locks have used their reserve."""

DRAINING: Final = frozenset(
    {
        "quorate.objects.shipped.key_value.KeyValue.delete",
        "quorate.objects.shipped.priority_lock.PriorityLock.acquire",
        "quorate.objects.shipped.priority_lock.PriorityLock.release",
        "quorate.objects.shipped.queue.Queue.ack",
        "quorate.objects.shipped.queue.Queue.retry",
        "quorate.objects.shipped.queue.Queue.take",
        "quorate.objects.shipped.semaphore.Semaphore.release",
        "quorate.objects.shipped.semaphore.Semaphore.renew",
    }
)
"""Commands that add nothing to their objects, and that consumers need to empty them."""

_OPCODE_AT: Final = 8
_JOB_RECORD: Final = f"/{job_record.NAME}".encode()
_MACHINES: Final = b"/zookeeper/machines/"
_TRANSIENT_MODES: Final = (1, 3, 4, RECIPE_MODE)  # ephemeral, also sequential; containers
_EPHEMERAL_MODES: Final = (1, 3)
_SEQUENTIAL_MODES: Final = (2, 3, 6)
_SEQUENCE_BYTES: Final = 10
_NO_ARGUMENTS: Final = (b"", b"\x80", b"\x90", b"\xdf\0\0\0\0")  # in msgpack


class Growth:
    """What one request would do to the size of the data.

    Attributes:
        added_bytes: by its parts that grow.
        freed_bytes: by its parts that shrink.
        reserve_percent: how much of the reserve above the cap it may use.
    """

    def __init__(self) -> None:
        self.added_bytes = self.freed_bytes = 0
        self.reserve_percent = JOB_RESERVE

    def count(self, change_bytes: int, reserve_percent: int = NO_RESERVE) -> None:
        """Add one part of the request."""
        if change_bytes > 0:
            self.added_bytes += change_bytes
            self.reserve_percent = min(self.reserve_percent, reserve_percent)
        else:
            self.freed_bytes -= change_bytes


def growth_of(state: State, session: Session | None, frame: bytes) -> Growth:
    """The growth of one length-prefixed write."""
    growth, reader = Growth(), Reader(frame, _OPCODE_AT)
    try:
        opcode = reader.int32()
        if opcode == OpCode.ONCE:
            serial, _first, opcode = reader.int64(), reader.int64(), reader.int32()
            if _is_repeated(session, serial):  # a refusal would deny what has happened
                return growth
        if opcode == OpCode.CALL:
            _count_call(growth, state, reader.string(), frame, reader.at)
        elif opcode == OpCode.EXCHANGE:
            growth.count(merging.growth_bytes(state, reader))
        elif opcode == OpCode.STAGE:
            read_move(reader)
            reader.int32()
            growth.count(STAGED_FACTOR * len(reader.string()))
        else:
            _count_parts(growth, state, session, _read_parts(reader, opcode))
    except (struct_error, RemoteProtocolError):
        return Growth()  # apply reports the error
    return growth


def takes_hold(frame: bytes) -> bool:
    """Whether a write of a ZooKeeper client creates a znode that is withheld after a restore."""
    reader = Reader(frame, _OPCODE_AT)
    try:
        parts = _read_parts(reader, reader.int32())
    except RemoteProtocolError:
        return False
    creates = [part for part in parts if isinstance(part, Create)]
    return any(part.flags in _EPHEMERAL_MODES and is_withheld(part.path) for part in creates)


def _is_repeated(session: Session | None, serial: int) -> bool:
    results = session.results if session is not None else None
    if results is None:
        return False
    return serial < results.first_unanswered or serial in results.by_serial


def _read_parts(reader: Reader, opcode: int) -> list[Part]:
    if opcode in WITH_PARTS:
        return read_parts(reader, opcode)
    if opcode in CREATES:
        return [read_create(reader, opcode)]
    if opcode == OpCode.SET_DATA:
        return [SetData(reader.string(), reader.buffer(), reader.int32())]
    if opcode == OpCode.SET_ACL:
        return [SetAcl(reader.string(), read_acl(reader), reader.int32())]
    return []


def _count_parts(growth: Growth, state: State, session: Session | None, parts: list[Part]) -> None:
    sizes: dict[bytes, int] = {}  # as the earlier parts leave them
    for part in [part for part in parts if not _is_machines_record(session, part.path)]:
        path = part.path
        znode = state.znodes.get(path)
        present = 0 if znode is None else footprint_bytes(path, znode)
        before, reserve_percent = sizes.get(path, present), NO_RESERVE
        if isinstance(part, Create):
            size = len(part.data or b"")
            if part.flags in _SEQUENTIAL_MODES:
                path, before = path + bytes(_SEQUENCE_BYTES), 0
            if part.flags in _TRANSIENT_MODES and size <= LOCK_DATA_BYTES_MAX:
                reserve_percent = WHOLE_RESERVE
            after = plain_bytes(len(path), size) + _entries_bytes(part.acl, session)
        elif isinstance(part, SetData):
            size = len(part.data or b"")
            if znode is None:  # its create may be on the way
                after = plain_bytes(len(path), size)
                before = before or plain_bytes(len(path), 0)
            else:
                after = present + data_factor(znode) * (size - data_size_of(znode))
                if path.endswith(_JOB_RECORD) and size <= job_record.SIZE_MAX:
                    reserve_percent = JOB_RESERVE
        elif isinstance(part, Delete):
            after = 0
        elif isinstance(part, SetAcl):
            replaced = acl_bytes(znode.acl) if isinstance(znode, Znode) else 0
            after = before + _entries_bytes(part.acl, session) - replaced
            reserve_percent = WHOLE_RESERVE  # to shut out the client that fills the tree
        else:
            continue
        sizes[path] = after
        growth.count(after - before, reserve_percent)


def _is_machines_record(session: Session | None, path: bytes) -> bool:
    """These are few and small, and the way out of a full group, so no cap refuses them."""
    if session is None or not (path + b"/").startswith(_MACHINES):
        return False
    return is_supervisor(session)


def _entries_bytes(acl: Acl | tuple[Entry, ...] | None, session: Session | None) -> int:
    if isinstance(acl, Acl):
        return acl_bytes(acl)
    if not acl:
        return 0
    return acl_bytes(Acl(acl)) + _expansion_bytes(
        len([e for e in acl if e.scheme == "auth"]), session
    )


def _expansion_bytes(auth_entries: int, session: Session | None) -> int:
    """Apply replaces each ``auth`` entry by one for each identity of the session."""
    if not auth_entries or session is None or not session.identities:
        return 0
    entries = tuple([Entry(0, scheme, name) for scheme, name in session.identities])
    return auth_entries * acl_bytes(Acl(entries))


def _count_call(growth: Growth, state: State, path: bytes, frame: bytes, at: int) -> None:
    """Only running a command shows what it does, so its arguments stand for its growth.

    Those that take something out, such as ``pop`` or ``release``, have few or none.
    """
    _token, name_bytes, acl_size = REQUEST_HEAD.unpack_from(frame, at)
    asked = frame[at + REQUEST_HEAD.size + name_bytes + acl_size :]
    if asked in (WITHDRAW, FORGET):
        return
    method, _, arguments = asked.partition(b" ")
    znode = state.objects.get(path)
    if znode is not None and _is_draining(znode, method):
        return
    size = OBJECT_FACTOR * len(arguments) + 1
    if znode is None:
        growth.count(plain_bytes(len(path), size))
    elif arguments in _NO_ARGUMENTS:
        growth.count(size, WHOLE_RESERVE)
    else:
        growth.count(size, HALF_RESERVE if len(arguments) <= SHORT_CALL_BYTES_MAX else NO_RESERVE)


def _is_draining(znode: ObjectZnode, name: bytes) -> bool:
    """By the function, since a user's class may have the same names, or inherit the method."""
    kind = znode.instance.active.kind
    method = kind.interface.methods.get(name.decode(errors="replace")) if kind else None
    if method is None:
        return False
    return f"{method.function.__module__}.{method.function.__qualname__}" in DRAINING
