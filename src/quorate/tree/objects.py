"""Replicated objects as znodes (docs/objects.md): what calls, switches and audits do to them."""

from __future__ import annotations

from typing import Any, Final

from quorate.objects.wire import STATE_BYTES_MAX, pack_call
from quorate.replication.log_state import LEVEL_WITH_ORDER
from quorate.tree.paths import parent_of
from quorate.tree.shipped_leases import above_floor, withheld_answer
from quorate.tree.state import State, Transaction, count_child_change
from quorate.tree.watch_events import DATA_CHANGED, EventSink, fire_created
from quorate.tree.znode import ObjectZnode, Znode, next_version

SEED_SHIFT: Final = 12  # one transaction may answer every parked call, each with its own seed

EXACT_BYTES: Final = 4_096
"""A smaller object under a quota is counted after every command, a larger one at every audit."""
ABSENT_PATHS_MAX: Final = 10_000
UPGRADE: Final = pack_call(b"upgrade ", 0, 0, 0)
"""Stands for a conversion in the node's log."""


def method_key(name: bytes, asked: bytes) -> bytes:
    return name + b"." + asked[:100].partition(b" ")[0]


def rests_alike(state: State, name: bytes) -> bool:
    """Whether a class rests at the same calls on all nodes, whatever users' code does there."""
    return state.level >= LEVEL_WITH_ORDER and bool(state.classes[name].code().is_shipped)


def note_call(state: State, path: bytes, zxid: int) -> None:
    """Have an object audited."""
    host = state.host
    if path in state.objects or len(host.unsealed) < len(state.objects) + ABSENT_PATHS_MAX:
        host.unsealed[path] = zxid
    if state.time_ms <= host.foreign_until_ms:
        host.doubts[path] = zxid


def run(
    state: State,
    path: bytes,
    znode: ObjectZnode,
    call: bytes,
    session_id: int,
    token: int,
    steps_used: int,
) -> bytes:
    size_max: int = STATE_BYTES_MAX
    if state.quotas is not None:
        counted = len(znode.data or b"") if path in state.znodes else 0
        size_max = min(size_max, counted + state.quotas.free_bytes(path, size_max))
    host = state.host
    answer = withheld_answer(znode.instance, call) if state.withholds else b""
    answer = answer or host.command(znode.instance, path, call, size_max, steps_used)
    if host.observer is not None:
        host.observer(path, call, answer, session_id, token)
    return answer


def counted_data(state: State, path: bytes, znode: ObjectZnode, is_new: bool) -> bytes:
    """The znode's data after a command. Saving a large object is left to its next audit."""
    instance = znode.instance
    data: bytes = znode.data or b""
    if not instance.is_audited:
        data = instance.history.base
    elif is_new or (len(data) < EXACT_BYTES and state.quotas and state.quotas.covers(path)):
        data = instance.recount()
    return data


def is_over_quota(znode: ObjectZnode) -> bool:
    refused_bytes: int = znode.instance.refused_bytes
    return 0 < refused_bytes <= STATE_BYTES_MAX


def recount(state: State, path: bytes, znode: Znode, data: bytes) -> None:
    """Give a znode the data that quotas count; ``touch`` must have come first."""
    if state.quotas is not None:
        state.quotas.replace(state, path, znode, data, is_undo=True)
    state.give_data(znode, data)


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
    recount(state, path, znode, data)
    znode.mzxid, znode.mtime = zxid, date_ms
    znode.version = next_version(znode.version)
    if path in watches.data or watches.recursive:
        watches.fire(watches.data, DATA_CHANGED, path, zxid, znode.acl)


def bring_up_to_date(
    state: State, watches: EventSink, path: bytes, znode: ObjectZnode, zxid: int, date_ms: int
) -> None:
    """Convert an outdated object; ``touch`` must have come first.

    Raises:
        Unusable: nothing happened.
    """
    host, old = state.host, znode.instance
    new = current(state, path, znode)
    state.give_instance(path, znode, new)
    publish(state)
    if old.is_audited:
        changed(state, watches, path, znode, new.history.base, zxid, date_ms)
    else:  # no value changes on the way from level 1
        recount(state, path, znode, new.history.base)
    host.replay_bytes += new.counted
    if state.time_ms <= host.foreign_until_ms:
        host.doubts[path] = zxid
    host.outdated.pop(path, None)
    host.wants_snapshot |= not old.is_audited and not host.outdated


def cross_gap(state: State, path: bytes, znode: ObjectZnode, zxid: int, call: bytes) -> None:
    """After a restore, raise the counters of a shipped object; ``touch`` must have come first."""
    new = above_floor(state, znode.instance, zxid, call)
    if new is not znode.instance:
        state.give_instance(path, znode, new)
        publish(state)
        recount(state, path, znode, new.history.base)


def current(state: State, path: bytes, znode: ObjectZnode) -> Any:
    state.host.running = ("upgrade", znode.instance.name, path, UPGRADE)
    try:
        return znode.instance.current()
    finally:
        state.host.running = None


def thaw(state: State) -> None:
    """End the freeze of the objects that a transaction has set or deleted."""
    for path in state.replaced:
        state.frozen.pop(path, None)
        state.host.doubts.pop(path, None)
        if path in state.objects and state.objects[path].instance.is_audited:
            state.host.unsealed[path] = state.zxid + 1


def publish(state: State) -> list[bytes]:
    """Show other threads the objects that a transaction replaced; return those that exist."""
    paths = []
    for path in state.replaced:
        znode = state.objects.get(path)
        if znode is None:
            state.host.instances.pop(path, None)
            state.host.timers.cancel(path)
        else:
            state.host.instances[path] = znode.instance
            paths.append(path)
    state.replaced.clear()
    return paths


def add_child(state: State, txn: Transaction, path: bytes, znode: Znode, parent: Znode) -> None:
    parent_path = parent_of(path)
    state.touch(parent_path, parent)
    state.add_znode(path, znode, parent)
    count_child_change(parent, txn.zxid)
    parent.sequence += 1
    fire_created(txn.watches, path, parent_path, txn.zxid, znode.acl, parent.acl)
