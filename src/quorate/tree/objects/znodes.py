"""Replicated objects as znodes: what calls, switches and audits do to them.

See docs/reference/objects.md.
"""

from typing import Any, Final

from quorate.objects.shipped_leases import above_floor, withheld_answer
from quorate.objects.wire import CALL_HEAD, EXACT_BYTES, STATE_BYTES_MAX, pack_call
from quorate.objects.work import Effect
from quorate.replication.levels import LEVEL_WITH_SESSION_LEASES
from quorate.replication.old_levels import LEVEL_WITH_FLOORS
from quorate.tree.limits.reserve import ACQUIRING, DRAINING, WHOLE_RESERVE, function_of
from quorate.tree.paths import parent_of
from quorate.tree.state import State, Transaction, count_child_change
from quorate.tree.store.znode import ObjectZnode, Znode, next_version
from quorate.tree.watching.watch_events import DATA_CHANGED, EventSink, fire_created

SEED_SHIFT: Final = 12  # one transaction may answer every parked call, each with its own seed

ABSENT_PATHS_MAX: Final = 10_000
UPGRADE: Final = pack_call(b"upgrade ", 0, 0, 0)
"""Stands for a conversion in the node's log."""

_SLACK_DIVISOR: Final = 64
"""However full its quota is, an object is recounted only when it has grown by this part."""


def method_key(name: bytes, asked: bytes) -> bytes:
    return name + b"." + asked[:100].partition(b" ")[0]


def note_call(state: State, path: bytes, zxid: int, has_run: bool = True) -> None:
    """Have an object audited; ``has_run``: users' code has run in this node."""
    host = state.host
    if path in state.objects or len(host.unsealed) < len(state.objects) + ABSENT_PATHS_MAX:
        host.unsealed[path] = zxid
    if has_run and state.time_ms <= host.foreign_until_ms:
        host.doubts[path] = zxid


def size_limit(state: State, path: bytes, call: bytes = b"") -> int:
    """How large a command may make the state of an object, which need not exist yet.

    A runner has one limit for all calls of an object, so only the others are given here.
    """
    size_max: int = STATE_BYTES_MAX
    if state.policy_quotas is not None:
        znode = state.objects.get(path)
        room = state.policy_quotas.object_room(path, znode)
        if room < size_max:
            size_max = min(size_max, _tight_limit(state, path, znode, call, room))
    if state.quotas is not None:
        znode = state.objects.get(path)
        counted = 0 if znode is None else len(znode.data or b"")
        size_max = min(size_max, counted + state.quotas.free_bytes(path, size_max))
    return size_max


def _tight_limit(
    state: State, path: bytes, znode: ObjectZnode | None, call: bytes, room: int
) -> int:
    if znode is None:
        return max(0, room)
    function = function_of(znode, call[CALL_HEAD.size :].partition(b" ")[0])
    if function in DRAINING:
        room = STATE_BYTES_MAX
    elif function in ACQUIRING and state.policy_quotas is not None:
        room = state.policy_quotas.object_room(path, znode, WHOLE_RESERVE)
    return len(znode.data or b"") + max(0, room)


def find_effect(state: State, path: bytes, name: bytes, key: int) -> Effect | None:
    """What a runner has found this call to do to the object as it is now; None if none has."""
    znode = state.objects.get(path)
    instance = None if znode is None else znode.instance
    return state.effects.find(path, instance, name, key, size_limit(state, path))


def take_effect(
    state: State, path: bytes, instance: Any, effect: Effect, asked: bytes, caller: tuple[int, int]
) -> bytes:
    """In place of ``run``, with what ``find_effect`` has returned; ``instance`` may be None."""
    state.effects.take(path, instance, effect)
    if state.host.observer is not None:
        state.host.observer(path, state.effects.call_of(effect, asked), effect.answer, *caller)
    return effect.answer


def run(
    state: State,
    path: bytes,
    znode: ObjectZnode,
    call: bytes,
    session_id: int,
    token: int,
    steps_used: int,
) -> bytes:
    size_max = size_limit(state, path, call)
    host = state.host
    if state.has_users_classes and not znode.instance.active.code().is_shipped:
        host.note_old_call(znode.instance.name)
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
    elif (
        state.policy_quotas is not None
        and (instance.is_stored or instance.size_bound - instance.counted > znode.slack_bytes)
        and instance.has_outgrown(max(znode.slack_bytes, len(data) // _SLACK_DIVISOR))
    ):
        return bytes(instance.recount())
    return data


def is_over_quota(znode: ObjectZnode) -> bool:
    refused_bytes: int = znode.instance.refused_bytes
    return 0 < refused_bytes <= STATE_BYTES_MAX


def recount(state: State, path: bytes, znode: Znode, data: bytes) -> None:
    """Give a znode the data that quotas count; ``touch`` must have come first."""
    if data is not znode.data:
        state.count_data(path, znode, data, is_checked=False)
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
    if path in watches.data or watches.hears_all:
        watches.report(DATA_CHANGED, path, zxid, znode.acl)


def bring_up_to_date(
    state: State, watches: EventSink, path: bytes, znode: ObjectZnode, zxid: int, date_ms: int
) -> None:
    """Convert an outdated object; ``touch`` must have come first.

    Raises:
        Unusable: nothing happened.
    """
    new = current(state, znode)
    take_conversion(state, watches, path, znode, new, zxid, date_ms)
    state.host.replay_bytes += new.counted
    if state.time_ms <= state.host.foreign_until_ms:
        state.host.doubts[path] = zxid


def take_conversion(
    state: State,
    watches: EventSink,
    path: bytes,
    znode: ObjectZnode,
    new: Any,
    zxid: int,
    date_ms: int,
) -> None:
    """Give an object its converted state; ``touch`` must have come first."""
    host, old = state.host, znode.instance
    state.give_instance(path, znode, new)
    publish(state)
    if old.is_audited and old.is_outdated and not _is_as_before(state, old, new):
        changed(state, watches, path, znode, new.history.base, zxid, date_ms)
    else:  # no value changes, as on the way from an earlier level
        recount(state, path, znode, new.history.base)
    if new.active.has_session_leases and znode.sequence:  # a session may have ended meanwhile
        host.timers.set(path, 0)
    host.outdated.pop(path, None)
    host.unconverted.pop(path, None)
    host.wants_snapshot |= not (old.is_audited or host.outdated or host.unconverted)


def _is_as_before(state: State, old: Any, new: Any) -> bool:
    """With a field of type ``Any``, a shape covers all imported classes, the shipped ones too."""
    return state.level >= LEVEL_WITH_SESSION_LEASES and bool(old.base() == new.history.base)


def raised_above_floor(state: State, instance: Any, zxid: int, call: bytes) -> Any:
    """After a restore, a copy of a shipped object with higher counters, if it needs them."""
    if state.level < LEVEL_WITH_FLOORS:
        return instance
    return above_floor(instance, state.floor, zxid, call)


def cross_gap(state: State, path: bytes, znode: ObjectZnode, zxid: int, call: bytes) -> None:
    """After a restore, raise the counters of a shipped object; ``touch`` must have come first."""
    new = raised_above_floor(state, znode.instance, zxid, call)
    if new is not znode.instance:
        state.give_instance(path, znode, new)
        publish(state)
        recount(state, path, znode, new.history.base)


def current(state: State, znode: ObjectZnode) -> Any:
    state.host.is_calling = True
    try:
        return znode.instance.current()
    finally:
        state.host.is_calling = False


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
