"""Handlers for watch requests: setWatches, addWatch, checkWatches, removeWatches.

Watches are not replicated, so the client's node answers these locally. A client sends setWatches
after reconnecting: watches that missed an event fire at once, and the others are armed. A missed
event belongs to no transaction, so its zxid is -1, as in ZooKeeper.
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.extensions import is_own_session
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import (
    REQUEST_HEADER,
    AddWatchMode,
    ErrorCode,
    EventType,
    OpCode,
    Permission,
    WatchType,
    decode_set_watches,
    encode_event,
    encode_reply,
)
from quorate.service.client import Client
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches, Kind

_NO_ERROR_RESPONSE: Final = bytes(4)
"""addWatch answers with a body, an ``ErrorResponse`` of 0; clients check lengths."""

_MODES: Final = {
    int(AddWatchMode.PERSISTENT): Kind.PERSISTENT,
    int(AddWatchMode.PERSISTENT_RECURSIVE): Kind.RECURSIVE,
}


def answer_watch_request(client: Client, frame: bytes, tree: Tree, watches: ClientWatches) -> bytes:
    """Execute a watch request and return the reply. Missed events are queued before it."""
    _length, xid, opcode = REQUEST_HEADER.unpack_from(frame)
    try:
        error = _execute(client, opcode, frame, tree, watches)
    except RemoteProtocolError:
        error = ErrorCode.MARSHALLING_ERROR
    body = _NO_ERROR_RESPONSE if opcode == OpCode.ADD_WATCH and not error else b""
    return encode_reply(xid, tree.zxid, error, body)


def _execute(
    client: Client, opcode: int, frame: bytes, tree: Tree, watches: ClientWatches
) -> ErrorCode:
    if opcode in (OpCode.SET_WATCHES, OpCode.SET_WATCHES2):
        _set_watches(client, frame, tree, watches, extended=opcode == OpCode.SET_WATCHES2)
        return ErrorCode.OK
    reader = Reader(frame, REQUEST_HEADER.size)
    path, number = reader.string(), reader.int32()
    if opcode != OpCode.REMOVE_WATCHES and not _is_granted(client, path, tree):
        return ErrorCode.NO_AUTH
    if opcode == OpCode.ADD_WATCH:
        if number not in _MODES:
            return ErrorCode.MARSHALLING_ERROR
        if not path.startswith(b"/"):
            return ErrorCode.BAD_ARGUMENTS
        if not _may_watch(client, path, _MODES[number], tree):
            return ErrorCode.NO_AUTH
        watches.arm(_MODES[number], path, client)
        return ErrorCode.OK
    if number not in tuple(WatchType):
        return ErrorCode.MARSHALLING_ERROR
    find = watches.holds_any if opcode == OpCode.CHECK_WATCHES else watches.remove_all
    return ErrorCode.OK if find(number, path, client) else ErrorCode.NO_WATCHER


def _may_watch(client: Client, path: bytes, kind: Kind, tree: Tree) -> bool:
    group, session = tree.state.group, client.session
    assert session is not None
    if group is None or is_own_session(session.password):
        return True
    return group.sees_all(path, is_recursive=kind is Kind.RECURSIVE)


def _set_watches(
    client: Client, frame: bytes, tree: Tree, watches: ClientWatches, *, extended: bool
) -> None:
    request = decode_set_watches(frame, REQUEST_HEADER.size, extended=extended)
    since = request.relative_zxid
    deleted: set[bytes] = set()  # one event per path, however many watches it had
    for path in request.data:
        event = tree.needs_data_event(path, since)
        _tell_or_arm(client, path, Kind.DATA, event, tree, watches, deleted)
    for path in request.exists:
        event = tree.needs_exists_event(path)
        _tell_or_arm(client, path, Kind.DATA, event, tree, watches, deleted)
    for path in request.children:
        event = tree.needs_children_event(path, since)
        _tell_or_arm(client, path, Kind.CHILDREN, event, tree, watches, deleted)
    for kind, paths in ((Kind.PERSISTENT, request.persistent), (Kind.RECURSIVE, request.recursive)):
        for path in paths:
            watches.work.pulse()
            watches.arm(kind, path, client)
            if not _may_watch(client, path, kind, tree):  # its shard has moved; a read says so
                if _is_granted(client, path, tree):
                    client.notify(encode_event(EventType.DATA_CHANGED, path))
                else:
                    watches.withhold(kind, path, client, EventType.DATA_CHANGED)


def _tell_or_arm(
    client: Client,
    path: bytes,
    kind: Kind,
    event: int,
    tree: Tree,
    watches: ClientWatches,
    deleted: set[bytes],
) -> None:
    watches.work.pulse()
    if event == EventType.DELETED and _is_granted(client, path, tree):
        if path not in deleted:
            deleted.add(path)
            client.notify(encode_event(event, path))
    elif event and _may_read(client, path, tree):
        client.notify(encode_event(event, path))
    else:
        watches.arm(kind, path, client)
        if event:
            watches.withhold(kind, path, client, event)


def tell_withheld_events(client: Client, tree: Tree, watches: ClientWatches) -> None:
    """Send the missed events that a client may see now: some restore watches before ``auth``."""
    for kind, path, event in watches.withheld(client):
        if _may_read(client, path, tree):
            watches.remove(kind, path, client)
            client.notify(encode_event(event, path))


def _may_read(client: Client, path: bytes, tree: Tree) -> bool:
    """Whether the client has READ permission; if not, it gets no event and the watch is armed."""
    acl = tree.acl_of(path)
    assert client.session is not None
    is_permitted = acl is None or acl.permits(Permission.READ, client.session.identities)
    return is_permitted and _is_granted(client, path, tree)


def _is_granted(client: Client, path: bytes, tree: Tree) -> bool:
    assert client.session is not None
    return tree.state.gate.permits(client.session, path, Permission.READ)
