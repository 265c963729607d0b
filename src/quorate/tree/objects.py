"""Calls of replicated objects: commands, queries, and parked calls (docs/objects.md).

An object is a znode whose data is its encoded state; a command that returns counts as a setData. A
parked call is an ephemeral child, so it is part of snapshots and ends with its session. Its data is
PARKED and the call, and later the answer. The frames are described in ``objects/wire.py``.

Invariants:
    * only this module creates or changes the children of an object
    * a parked call is answered in the transaction of the change that lets it succeed, oldest first
    * ``ObjectZnode.waiting`` follows from the children; ``waiting_calls`` alone builds it
"""

from __future__ import annotations

from struct import error as struct_error
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.objects.instance import Instance
from quorate.objects.wire import (
    DESCRIBE,
    FORGET,
    INACTIVE,
    PARKED,
    PARKED_BYTES_MAX,
    PARKED_CALLS_MAX,
    PARKED_KINDS_MAX,
    REQUEST_HEAD,
    RESULT,
    STATE_BYTES_MAX,
    WITHDRAW,
    WITHDRAWN,
    failed,
    pack_call,
)
from quorate.protocol.jute import INT, Reader
from quorate.protocol.zookeeper import ErrorCode, EventType, Permission, encode_reply
from quorate.tree.acl import OPEN_ACL, Acl, read_acl, resolve_acl
from quorate.tree.paths import is_valid_path, parent_of
from quorate.tree.refused import Refused
from quorate.tree.sessions import Session
from quorate.tree.state import SYSTEM, State, Transaction, count_child_change
from quorate.tree.watching import EventSink, fire_created
from quorate.tree.writes import remove, require
from quorate.tree.znode import ObjectZnode, Stored, Znode, czxid_of, data_of, next_version

_READ: Final = int(Permission.READ)
_WRITE: Final = int(Permission.WRITE)
_DATA_CHANGED: Final = int(EventType.DATA_CHANGED)
SEED_SHIFT: Final = 12  # one transaction may answer every parked call, each with its own seed


def _parse(frames: bytes, at: int, stop: int) -> tuple[bytes, int, bytes, bytes, bytes]:
    """``path, token, class, ACL, asked`` of the body at ``at``."""
    try:
        (path_size,) = INT.unpack_from(frames, at)
        head_at = at + 4 + path_size
        token, name_size, acl_size = REQUEST_HEAD.unpack_from(frames, head_at)
    except struct_error:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    name_at = head_at + REQUEST_HEAD.size
    acl_at = name_at + name_size
    asked_at = acl_at + acl_size
    if path_size < 0 or asked_at > stop:
        raise Refused(ErrorCode.MARSHALLING_ERROR)
    path, name = frames[at + 4 : head_at], frames[name_at:acl_at]
    return path, token, name, frames[acl_at:asked_at], frames[asked_at:stop]


def apply_call(
    state: State, txn: Transaction, frames: bytes, at: int, stop: int, xid: int, with_reply: bool
) -> bytes:
    """``path, token, class, ACL, asked -> answer``."""
    path, token, name, acl, asked = _parse(frames, at + 12, stop)
    znode = state.znodes.get(path)
    if asked in (WITHDRAW, FORGET):
        answer = withdraw(state, txn, path, token, asked == FORGET)
    else:
        call = pack_call(asked, state.time_ms, txn.time_ms, txn.zxid << SEED_SHIFT)
        if isinstance(znode, ObjectZnode) and znode.instance.name == name:
            require(znode.acl, _WRITE, txn.session)
            answer = _command(state, txn, path, znode, token, asked, call, None)
        elif name not in state.classes:
            answer = INACTIVE
        elif znode is not None:
            answer = _mismatch(znode, _WRITE, txn.session)
        else:
            parent = _parent_of_new(state, txn.session, path)
            new = ObjectZnode(_new(state, name, call), _acl(state, txn, acl), txn.zxid, txn.time_ms)
            if state.quotas is not None:
                state.quotas.admit(path, new.data)
            answer = _command(state, txn, path, new, token, asked, call, parent)
        if answer[:1] not in (RESULT, PARKED):
            txn.zxid = state.zxid  # nothing changed
    return encode_reply(xid, txn.zxid, 0, answer) if with_reply else b""


def _command(
    state: State,
    txn: Transaction,
    path: bytes,
    znode: ObjectZnode,
    token: int,
    asked: bytes,
    call: bytes,
    parent: Znode | None,
) -> bytes:
    """Run or park a command. With ``parent`` the object is new; a refusal does not create it."""
    if parent is None:
        state.touch(path, znode)
    answer = _run(state, path, znode, call, txn.session.session_id, token)
    is_parked = answer == PARKED
    if is_parked:
        reason = _why_not_parked(state, txn.session, path, znode, token, asked)
        if reason:
            return failed(reason)
    elif answer[:1] != RESULT:
        if _is_over_quota(znode):
            raise Refused(ErrorCode.QUOTA_EXCEEDED)
        return answer
    if parent is not None:
        _add_child(state, txn, path, znode, parent)
        publish(state)
    if is_parked:
        return PARKED + park(state, txn, path, znode, token, asked)
    changed(state, txn.watches, path, znode, znode.instance.pair[1], txn.zxid, txn.time_ms)
    if znode.children:
        wake(state, txn.watches, path, txn.zxid, txn.time_ms)
    return answer


def _run(
    state: State, path: bytes, znode: ObjectZnode, call: bytes, session_id: int, token: int
) -> bytes:
    size_max: int = STATE_BYTES_MAX
    if state.quotas is not None:
        counted = len(znode.data or b"") if path in state.znodes else 0
        size_max = min(size_max, counted + state.quotas.free_bytes(path, size_max))
    host = state.host
    answer = host.command(znode.instance, path, call, size_max)
    if host.observer is not None:
        host.observer(path, call, answer, session_id, token)
    return answer


def _is_over_quota(znode: ObjectZnode) -> bool:
    return 0 < znode.instance.refused_bytes <= STATE_BYTES_MAX


def changed(
    state: State,
    watches: EventSink,
    path: bytes,
    znode: Znode,
    data: bytes,
    zxid: int,
    date_ms: int,
) -> None:
    """Finish a change of data that can no longer be refused; ``touch`` must have come first."""
    if state.quotas is not None:
        state.quotas.replace(state, path, znode, data, is_undo=True)
    znode.data, znode.mzxid, znode.mtime = data, zxid, date_ms
    znode.version = next_version(znode.version)
    if path in watches.data or watches.recursive:
        watches.fire(watches.data, _DATA_CHANGED, path, zxid, znode.acl)


def publish(state: State) -> list[bytes]:
    """Show other threads the objects that a transaction replaced; return those that exist."""
    paths = []
    for path in state.replaced:
        znode = state.objects.get(path)
        if znode is None:
            state.host.instances.pop(path, None)
            state.host.due_ms.pop(path, None)
        else:
            state.host.instances[path] = znode.instance
            paths.append(path)
    state.replaced.clear()
    return paths


# ---- new objects ---------------------------------------------------------------------------------


def _new(state: State, name: bytes, call: bytes) -> Instance:
    kind = state.host.classes[name][state.classes[name][0]]
    try:
        return Instance.new(kind, call)
    except MemoryError:
        raise
    except Exception:  # it worked at registration, but may depend on the time or the seed
        raise Refused(ErrorCode.BAD_ARGUMENTS) from None


def _parent_of_new(state: State, session: Session, path: bytes) -> Znode:
    if not is_valid_path(path) or path.startswith(SYSTEM + b"/"):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    parent = state.find(parent_of(path))
    if parent is None:
        raise Refused(ErrorCode.NO_NODE)
    require(parent.acl, int(Permission.CREATE), session)
    if parent.ephemeral_owner > 0 or isinstance(parent, ObjectZnode):
        raise Refused(ErrorCode.NO_CHILDREN_FOR_EPHEMERALS)
    return parent


def _acl(state: State, txn: Transaction, encoded: bytes) -> Acl:
    if not encoded:
        return OPEN_ACL
    try:
        return resolve_acl(read_acl(Reader(encoded)), txn.session.identities, state.acls)
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None


def _add_child(state: State, txn: Transaction, path: bytes, znode: Znode, parent: Znode) -> None:
    parent_path = parent_of(path)
    state.touch(parent_path, parent)
    state.add_znode(path, znode, parent)
    count_child_change(parent, txn.zxid)
    parent.sequence += 1
    fire_created(txn.watches, path, parent_path, txn.zxid, znode.acl, parent.acl)


def _mismatch(znode: Stored, permission: int, session: Session) -> bytes:
    if isinstance(znode, Znode):
        require(znode.acl, permission, session)
    if isinstance(znode, ObjectZnode):
        return failed(f"the object at this path is a {znode.instance.name.decode()}")
    return failed("the znode at this path is not an object; delete it, or use another path")


# ---- parked calls --------------------------------------------------------------------------------


def _child_path(path: bytes, session: Session, token: int) -> bytes:
    return path + f"/call-{session.session_id:x}-{token:d}".encode()


def waiting_calls(state: State, znode: ObjectZnode) -> dict[bytes, list[bytes]]:
    """The paths of the parked calls, oldest first, by what they ask."""
    if znode.waiting_cversion != znode.cversion:  # restored, or a child was deleted
        znode.waiting, znode.waiting_cversion = {}, znode.cversion
        for _, child in sorted([(czxid_of(state.znodes[c]), c) for c in znode.children or ()]):
            data = data_of(state.znodes[child]) or b""
            if data[:1] == PARKED:
                znode.waiting.setdefault(data[1:], []).append(child)
    return znode.waiting


def _why_not_parked(
    state: State, session: Session, path: bytes, znode: ObjectZnode, token: int, asked: bytes
) -> str:
    require(znode.acl, _READ, session)  # the caller has to read the answer
    child = _child_path(path, session, token)
    if token < 0 or child in state.znodes:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if state.quotas is not None:
        state.quotas.admit(child, PARKED + asked)
    if len(asked) > PARKED_BYTES_MAX:
        return "it would have to wait, which a call with more than 64 KiB of arguments cannot"
    if len(znode.children or ()) >= PARKED_CALLS_MAX:
        return f"it would have to wait, and {PARKED_CALLS_MAX} calls wait already; try again later"
    waiting = waiting_calls(state, znode)
    if len(waiting) >= PARKED_KINDS_MAX and asked not in waiting:
        return f"it would have to wait, and {len(waiting)} different calls wait; try again later"
    return ""


def park(
    state: State, txn: Transaction, path: bytes, znode: ObjectZnode, token: int, asked: bytes
) -> bytes:
    """Store a call as a child of its object; return the child's name."""
    waiting = waiting_calls(state, znode)
    child_path = _child_path(path, txn.session, token)
    child = Znode(PARKED + asked, znode.acl, txn.zxid, txn.time_ms, txn.session.session_id)
    _add_child(state, txn, child_path, child, znode)
    waiting.setdefault(asked, []).append(child_path)
    znode.waiting_cversion = znode.cversion
    set_timer(state, path, znode.instance.retry_ms)
    return child_path[len(path) + 1 :]


def set_timer(state: State, path: bytes, retry_ms: int | None) -> None:
    """Note when the leader should have the parked calls of an object tried again."""
    if retry_ms is not None:
        due_ms = state.time_ms + retry_ms
        state.host.due_ms[path] = min(due_ms, state.host.due_ms.get(path, due_ms))


def oldest_first(state: State, waiting: dict[bytes, list[bytes]]) -> list[bytes]:
    """The order in which calls are tried. That of the dict differs after a restore."""
    ages = [(czxid_of(state.znodes[paths[0]]), asked) for asked, paths in waiting.items()]
    return [asked for _, asked in sorted(ages)]


def wake(state: State, watches: EventSink, path: bytes, zxid: int, date_ms: int) -> bool:
    """Try the parked calls until all that remain must wait; return whether one was answered.

    Equal calls get equal answers, so only the oldest of each kind is tried.
    """
    znode = state.objects[path]
    waiting = waiting_calls(state, znode)
    state.touch(path, znode)
    answered = 0
    while True:
        state.host.due_ms.pop(path, None)
        for asked in oldest_first(state, waiting):
            child_path = waiting[asked][0]
            child = state.find(child_path)
            assert child is not None
            call = pack_call(asked, state.time_ms, date_ms, (zxid << SEED_SHIFT) + answered + 1)
            token = int(child_path.rpartition(b"-")[2])
            answer = _run(state, path, znode, call, child.ephemeral_owner, token)
            if answer == PARKED:
                set_timer(state, path, znode.instance.retry_ms)
                continue
            if answer[:1] == RESULT:
                changed(state, watches, path, znode, znode.instance.pair[1], zxid, date_ms)
            elif _is_over_quota(znode):
                answer = failed("a quota would be exceeded; nothing changed")
            state.touch(child_path, child)
            changed(state, watches, child_path, child, answer, zxid, date_ms)
            _unlist(waiting, asked, child_path)
            answered += 1
            break
        else:
            return answered > 0


def _unlist(waiting: dict[bytes, list[bytes]], asked: bytes, child_path: bytes) -> None:
    waiting[asked].remove(child_path)
    if not waiting[asked]:
        del waiting[asked]


def withdraw(state: State, txn: Transaction, path: bytes, token: int, may_forget: bool) -> bytes:
    """Remove the session's parked call, or return its answer if it has happened.

    An answer stays until the caller says that it has it, since this reply may be lost.
    """
    child_path = _child_path(path, txn.session, token)
    znode, child = state.objects.get(path), state.znodes.get(child_path)
    if znode is None or child is None:
        raise Refused(ErrorCode.NO_NODE)
    waiting = waiting_calls(state, znode)
    data = data_of(child) or b""
    if data[:1] == PARKED:
        _unlist(waiting, data[1:], child_path)
    elif not may_forget:
        txn.zxid = state.zxid
        return data
    remove(state, txn.watches, txn.zxid, child_path, child)
    znode.waiting_cversion = znode.cversion
    return WITHDRAWN


# ---- queries -------------------------------------------------------------------------------------


def ask(state: State, session: Session, frame: bytes, at: int) -> bytes:
    """Answer a query. An object that does not exist yet answers like a new one."""
    path, _, name, _, asked = _parse(frame, at, len(frame))
    host, znode = state.host, state.znodes.get(path)
    if asked == DESCRIBE and not name:
        if not isinstance(znode, ObjectZnode):
            return failed("not an object")
        require(znode.acl, _READ, session)
        return RESULT + znode.instance.name
    if name not in state.classes:
        if name in host.classes:
            return INACTIVE + host.waiting_for.get(name, "").encode()
        known = b", ".join(sorted(host.classes)).decode() or "none"
        return failed(f"the node does not have this class (it has: {known}); add it to --objects")
    if asked == DESCRIBE:
        methods = host.classes[name][state.classes[name][0]].interface.methods
        return RESULT + " ".join([key for key in methods if methods[key].is_query]).encode()
    call = pack_call(asked, max(state.time_ms, host.time_ms), host.date_ms, state.zxid)
    if znode is None:
        if not is_valid_path(path):
            raise Refused(ErrorCode.BAD_ARGUMENTS)
        return host.query(_new(state, name, call), path, call)
    if not isinstance(znode, ObjectZnode) or znode.instance.name != name:
        return _mismatch(znode, _READ, session)
    require(znode.acl, _READ, session)
    return host.query(znode.instance, path, call)
