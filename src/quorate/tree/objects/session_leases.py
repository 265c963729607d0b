"""Ties the permits and tickets that have no ``lease_ms`` to their callers' sessions.

The classes know no sessions; they only mark such a lease in their state. The tree gives it an
ephemeral child of the object, so snapshots, restores and moves treat it as any ephemeral znode.
Every node takes a lease out of the state once its znode has gone, also for a subclass whose
commands run in a runner. The znode's data is the token of the call that began the lease.

Invariants:
    * the znode belongs to the session whose command last asked for the lease
    * a lease ends in the transaction that ends its session. If the object cannot be changed then,
      or that session held very many, it ends at a timer or after the next command
"""

from quorate.objects.running import Unusable
from quorate.objects.shipped_leases import session_leases_of, without_leases
from quorate.tree.objects import unaudited, znodes
from quorate.tree.objects.holders import HELD, follows_sessions, lease_path
from quorate.tree.paths import parent_of
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import ObjectZnode, Znode, data_of
from quorate.tree.watching.watch_events import EventSink
from quorate.tree.writes import remove


def before_command(state: State, znode: ObjectZnode) -> dict[int, int] | None:
    """What ``after_command`` needs; None for a class without such leases."""
    return session_leases_of(znode.instance) if follows_sessions(state, znode) else None


def after_command(
    state: State, txn: Transaction, path: bytes, token: int, before: dict[int, int]
) -> None:
    """Give the caller the leases that its command has asked for, and drop those that it ended."""
    znode, owner = state.objects[path], txn.session.session_id
    after = session_leases_of(znode.instance)
    for number in before:
        if number not in after:
            _drop(state, txn.watches, txn.zxid, lease_path(path, number))
    for number, mark in after.items():
        if before.get(number) == mark:
            continue
        child = lease_path(path, number)
        if child not in txn.session.ephemerals:
            _drop(state, txn.watches, txn.zxid, child)
            data = b"" if number in before else b"%d" % token
            new = Znode(data, znode.acl, txn.zxid, txn.time_ms, owner)
            is_listed = znode.waiting_cversion == znode.cversion
            znodes.add_child(state, txn, child, new, znode)
            if is_listed:
                znode.waiting_cversion = znode.cversion


def _drop(state: State, watches: EventSink, zxid: int, child: bytes) -> None:
    if child in state.znodes:
        znode = state.objects[parent_of(child)]
        is_listed = znode.waiting_cversion == znode.cversion
        remove(state, watches, zxid, child, state.znodes[child])
        if is_listed:  # the parked calls are the same, and slow to list again
            znode.waiting_cversion = znode.cversion


def give_back(state: State, txn: Transaction, path: bytes, token: int) -> bool:
    """Remove the znodes of the leases that a call began; return whether there were any."""
    if not _is_followed(state, path) or path in state.frozen:
        return False
    own = [it for it in state.objects[path].children or () if it in txn.session.ephemerals]
    begun = [it for it in own if it.endswith(HELD) and data_of(state.znodes[it]) == b"%d" % token]
    for child in sorted(begun):
        _drop(state, txn.watches, txn.zxid, child)
    return bool(begun)


def objects_held_by(state: State, session: Session) -> list[bytes]:
    """The objects of which a session has leases."""
    if not session.parked_calls:
        return []
    parents = {parent_of(each) for each in session.ephemerals if each.endswith(HELD)}
    for znode in filter(None, map(state.objects.get, sorted(parents))):
        znode.instance.active.code()  # a node that lacks the class must stop, and not diverge
    return sorted([it for it in parents if _is_followed(state, it)])


def _is_followed(state: State, path: bytes) -> bool:
    znode = state.objects.get(path)
    is_own = state.group is None or state.group.owns(path)
    return znode is not None and is_own and follows_sessions(state, znode)


def lapsed(state: State, path: bytes) -> list[int]:
    """The leases of an object that have no znode; none while the object cannot be changed."""
    if not _is_followed(state, path) or path in state.frozen or state.is_locked(path):
        return []
    znode = state.objects[path]
    numbers = [] if znode.instance.is_outdated else list(session_leases_of(znode.instance))
    if len(numbers) == len([it for it in znode.children or () if it.endswith(HELD)]):
        return []  # each of these has a lease, and counting is faster than looking them up
    return [number for number in numbers if lease_path(path, number) not in state.znodes]


def end_lapsed(state: State, watches: EventSink, path: bytes, zxid: int, date_ms: int) -> bool:
    """End the leases that have no znode; return whether there were any."""
    numbers = lapsed(state, path)
    if not numbers:
        return False
    znode = state.objects[path]
    try:
        new = without_leases(znode.instance, numbers, state.time_ms)
    except Unusable:  # then its commands fail too
        return False
    state.touch(path, znode)
    state.give_instance(path, znode, new)
    znodes.publish(state)
    znodes.note_call(state, path, zxid, False)
    unaudited.settle(state, path, znode)
    state.host.replay_bytes += len(new.history.base)
    znodes.changed(state, watches, path, znode, new.history.base, zxid, date_ms)
    return True


def settle(state: State, watches: EventSink, path: bytes, zxid: int, date_ms: int) -> None:
    """Make leases and znodes agree, as after a setData: neither stays without the other."""
    znode = state.objects[path]
    used = {lease_path(path, number) for number in session_leases_of(znode.instance)}
    for child in sorted(znode.children or ()):
        if child.endswith(HELD) and child not in used:
            _drop(state, watches, zxid, child)
    end_lapsed(state, watches, path, zxid, date_ms)
