"""Audits: replicas compare their objects through the log, and repair those that differ.

Users' code may give another result on another node or in a replay, so objects are not part of the
digest, over which a node would stop. ``service/objects/auditor.py`` proposes these steps:

    MARK     every node converts the listed objects if need be, and hashes them
    SEAL     has the hashes that a majority reported; a node with another hash *doubts* its copy
    FREEZE   an object in doubt takes no calls, so that its copies can be compared at leisure
    SETTLE   replaces every copy by the one that won, and ends the freeze; so do setData and delete

Since the seals are in the log, a replay that differs is noticed even by a single node.

Invariant: whatever a call does, it changes nothing outside its object, the object's children, its
stored answer and, if it creates the object, the parent's counters.
"""

from struct import Struct
from typing import Final, NamedTuple

from quorate.objects.host import AuditHashes
from quorate.objects.running import Unusable
from quorate.tree.objects import unaudited
from quorate.tree.objects import znodes as objects
from quorate.tree.objects.holders import HELD
from quorate.tree.paths import parent_of
from quorate.tree.state import Frozen, State
from quorate.tree.store.restore import read_znode
from quorate.tree.store.znode import ObjectZnode, Znode, encode_record, hash_record
from quorate.tree.watching.watch_events import DATA_CHANGED, EventSink, fire_created, fire_deleted

MARK: Final = 1
SEAL: Final = 2
FREEZE: Final = 3
SETTLE: Final = 4

HASH_BYTES: Final = 8
NO_HASH: Final = bytes(HASH_BYTES)
"""In a report: this node doubts its copy. In a seal: no majority agrees."""

MARK_STEPS: Final = 200_000
"""After conversions of this many steps, a mark leaves the rest to the next one."""

PARKED_BYTES_MAX: Final = 2 << 20
"""If an object's parked calls are larger, a repair removes them."""

_PARENT: Final = Struct(">qqiq")  # as of which zxid; pzxid, cversion, sequence


class Audit(NamedTuple):
    """One step of an audit.

    Attributes:
        zxid: SEAL: of its mark. SETTLE: of the freeze.
        data: SEAL: the hashes, in the order of the mark. SETTLE: ``copy_of`` the object.
    """

    step: int
    zxid: int
    paths: tuple[bytes, ...]
    data: bytes = b""


def apply(state: State, watches: EventSink, run: Audit, date_ms: int) -> None:
    """Apply a step."""
    if run.step == SEAL:
        seal(state, run.zxid, run.data)
        return
    state.zxid += 1
    if run.step == MARK:
        mark(state, watches, run.paths, date_ms)
    elif run.step == FREEZE:
        for path in run.paths:
            state.frozen.setdefault(path, Frozen(state.zxid, state.time_ms))
    else:
        (path,) = run.paths
        is_due = path in state.frozen and state.frozen[path].zxid == run.zxid
        if is_due and not state.is_pinned(path):  # else it is proposed again
            if watches.ring is not None:
                watches.ring.note_repair(state.zxid, path)
            settle(state, watches, path, run.data)


def hash_of(state: State, path: bytes) -> bytes:
    """Of an object's state, Stat, ACL and parked calls."""
    znode = state.objects.get(path)
    if znode is not None and not znode.children:
        return _hash(encode_record(path, znode))
    return _hash(b"".join(_records(state, path).values()))


def hash_of_state(state: State, path: bytes) -> bytes:
    """Of an object's state alone."""
    znode = state.objects.get(path)
    return _hash(b"" if znode is None else znode.instance.record())


def _hash(data: bytes) -> bytes:
    return (hash_record(data) | 1).to_bytes(HASH_BYTES)


def _records(state: State, path: bytes) -> dict[bytes, bytes]:
    """The records of an object and its children, in the same order on every node."""
    znode = state.objects.get(path)
    paths = [] if znode is None else [path, *sorted(znode.children or ())]
    return {each: encode_record(each, state.znodes[each]) for each in paths}


def mark(state: State, watches: EventSink, paths: tuple[bytes, ...], date_ms: int) -> None:
    """Bring objects up to date, and note their hashes."""
    host, steps = state.host, 0
    for path in paths:
        znode = state.objects.get(path)
        if znode is None or path in state.frozen:
            host.outdated.pop(path, None)
            continue
        state.touch(path, znode)
        if not znode.instance.is_outdated:
            host.outdated.pop(path, None)
        elif state.has_runner(znode.instance.active):
            pass  # the leader has a runner convert it
        elif steps < MARK_STEPS and not state.is_locked(path):
            steps += _convert(state, watches, path, znode, date_ms)
        if znode.instance.is_audited:
            objects.recount(state, path, znode, znode.instance.recount())
            unaudited.settle(state, path, znode)
            host.replay_bytes += 0 if znode.instance.is_stored else znode.instance.counted
            if znode.instance.is_lost:
                host.doubts[path] = state.zxid
    host.marked = AuditHashes(state.zxid, paths, [hash_of(state, path) for path in paths])


def _convert(
    state: State, watches: EventSink, path: bytes, znode: ObjectZnode, date_ms: int
) -> int:
    try:
        objects.bring_up_to_date(state, watches, path, znode, state.zxid, date_ms)
    except Unusable as error:
        state.host.outdated.pop(path, None)
        state.host.report("call_failed", znode.instance, path, objects.UPGRADE, error=str(error))
        return MARK_STEPS // 10
    steps: int = znode.instance.creation_steps
    return steps


def seal(state: State, zxid: int, hashes: bytes) -> None:
    """Compare this node's hashes of a mark with the majority's. Changes no replicated state."""
    host, marked = state.host, state.host.marked
    if marked is None or marked.zxid != zxid:
        return
    host.marked = None
    for number, path in enumerate(marked.paths):
        changed_zxid = host.unsealed.pop(path, 0)
        if changed_zxid > zxid:
            host.unsealed[path] = changed_zxid  # now the last to be marked
        if path in state.frozen:
            continue
        agreed = hashes[number * HASH_BYTES : (number + 1) * HASH_BYTES]
        if agreed == marked.hashes[number]:
            if host.doubts.get(path, zxid) <= zxid:
                host.doubts.pop(path, None)
        elif agreed != NO_HASH:
            host.doubts.setdefault(path, zxid)


def copy_of(state: State, path: bytes) -> bytes:
    """This node's copy of a frozen object, with its parent's counters, for ``settle``."""
    by_path = _records(state, path)
    records = list(by_path.values())
    if sum(map(len, records[1:])) > PARKED_BYTES_MAX:
        records = [it for each, it in by_path.items() if each == path or each.endswith(HELD)]
    parent = state.find(parent_of(path))
    counters = (0, 0, 0) if parent is None else (parent.pzxid, parent.cversion, parent.sequence)
    return _PARENT.pack(state.zxid, *counters) + b"".join(records)


def settle(state: State, watches: EventSink, path: bytes, copy: bytes) -> None:
    """Make this node's copy of an object equal to another's."""
    host = state.host
    del state.frozen[path]
    host.doubts.pop(path, None)
    host.timers.set(path, 0)
    parent_path = parent_of(path)
    parent = state.find(parent_path)
    if parent is None or (path in state.znodes and path not in state.objects):
        return
    if state.group is not None and not state.group.owns(path):  # handed over meanwhile
        return
    as_of, pzxid, cversion, sequence = _PARENT.unpack_from(copy)
    if parent.pzxid <= as_of:
        state.touch(parent_path, parent)
        parent.pzxid, parent.cversion, parent.sequence = pzxid, cversion, sequence
    new = _read_copy(state, path, copy)
    old = _records(state, path)
    if old == {each: encode_record(each, znode) for each, znode in new.items()}:
        if path in state.objects and state.objects[path].instance.is_audited:
            state.objects[path].instance.is_lost = False
        return
    for each in reversed(old):
        above, znode = state.find(parent_of(each)), state.find(each)
        assert above is not None
        assert znode is not None
        state.remove_znode(each, znode, above)
        if each not in new:
            fire_deleted(watches, each, parent_of(each), state.zxid, znode.acl, above.acl)
    for each, added in new.items():
        above = parent if each == path else new[path]
        state.add_znode(each, added, above)
        if each not in old:
            fire_created(watches, each, parent_of(each), state.zxid, added.acl, above.acl)
        elif each in watches.data or watches.hears_all:
            watches.report(DATA_CHANGED, each, state.zxid, added.acl)
    objects.publish(state)
    host.reports.append(("object_repaired", {"path": path.decode()}))


def _read_copy(state: State, path: bytes, copy: bytes) -> dict[bytes, Znode]:
    """The znodes of a copy, allowing for what can happen to a frozen object."""
    znodes: dict[bytes, Znode] = {}
    at = _PARENT.size
    while at < len(copy):
        each, znode, at = read_znode(state, copy, at)
        if znode.ephemeral_owner < 0 or znode.ephemeral_owner in state.sessions:
            znodes[each] = znode
    own, other = state.objects.get(path), znodes.get(path)
    if isinstance(other, ObjectZnode):
        if own is not None and own.aversion > other.aversion:
            other.acl, other.aversion = own.acl, own.aversion
        if not other.instance.is_audited:
            other.instance.bind()
        if other.instance.is_outdated:
            state.host.outdated[path] = None
    return znodes
