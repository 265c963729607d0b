"""Commands that wait for their object to change.

A parked call is an ephemeral child of its object, so it is part of snapshots and ends with its
session. Its data is PARKED and the call, and later the answer.

Invariants:
    * a parked call is answered in the transaction of the change that lets it succeed, oldest first;
      if a runner has not tried it then, before the object's next command
    * ``ObjectZnode.waiting`` follows from the children; ``waiting_calls`` alone builds it
"""

from collections.abc import Iterable
from typing import Any, Final

from quorate.objects.running import Unusable
from quorate.objects.wire import (
    NO_CALL,
    OUT_OF_STEPS,
    PARKED,
    PARKED_BYTES_MAX,
    PARKED_CALLS_MAX,
    PARKED_KINDS_MAX,
    RESULT,
    WITHDRAWN,
    failed,
    pack_call,
)
from quorate.objects.work import waiting_key
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_ORDER
from quorate.tree.access.acl import READ, WRITE
from quorate.tree.objects import session_leases
from quorate.tree.objects.holders import HELD, follows_sessions
from quorate.tree.objects.znodes import (
    SEED_SHIFT,
    add_child,
    bring_up_to_date,
    changed,
    counted_data,
    cross_gap,
    find_effect,
    is_over_quota,
    method_key,
    note_call,
    run,
    take_effect,
)
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import ADOPTED, DISMISSED, Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import ObjectZnode, Znode, czxid_of, data_of
from quorate.tree.watching.watch_events import EventSink
from quorate.tree.writes import end_session, remove, require

LOCKED_RETRY_MS: Final = 20
"""After this time, the calls of an object that a transaction had locked are tried again."""

ENDS_MAX: Final = 100
"""In so many objects the leases of a session end with it; the others follow by their timers."""


def _child_path(state: State, path: bytes, session: Session, token: int) -> bytes:
    """Where a session's call is, or would be. One that has moved here keeps its name."""
    child_path = path + f"/call-{session.session_id:x}-{token:d}".encode()
    if state.group is None or child_path in session.ephemerals:
        return child_path
    owned: Iterable[bytes] = session.ephemerals
    znode = state.objects.get(path)
    if znode is not None and len(znode.children or ()) < len(session.ephemerals):
        owned = [child for child in znode.children or () if child in session.ephemerals]
    for own in _calls_among(owned, path, token):
        return own
    while child_path in state.znodes:  # session ids repeat between groups
        child_path = child_path.rpartition(b"-")[0] + b"--%d" % token
    return child_path


def _calls_among(paths: Iterable[bytes], path: bytes, token: int) -> list[bytes]:
    begin, end = path + b"/call-", b"-%d" % token
    return sorted([each for each in paths if each.endswith(end) and each.startswith(begin)])


def _may_be_unclaimed(state: State, path: bytes, znode: ObjectZnode, token: int) -> bool:
    for child_path in _calls_among(znode.children or (), path, token):
        child = state.znodes[child_path]
        if isinstance(child, Znode) and state.sessions[child.ephemeral_owner].standing == ADOPTED:
            return True
    return False


def waiting_calls(state: State, znode: ObjectZnode) -> dict[bytes, list[bytes]]:
    """The paths of the parked calls, oldest first, by what they ask."""
    if znode.waiting_cversion != znode.cversion:  # restored, or a child was deleted
        znode.waiting, znode.waiting_cversion = {}, znode.cversion
        for _, child in sorted([(czxid_of(state.znodes[c]), c) for c in znode.children or ()]):
            data = data_of(state.znodes[child]) or b""
            if data[:1] == PARKED:
                znode.waiting.setdefault(data[1:], []).append(child)
    return znode.waiting


def why_not_parked(
    state: State, session: Session, path: bytes, znode: ObjectZnode, token: int, asked: bytes
) -> str:
    require(znode.acl, READ, session)  # the caller has to read the answer
    child = _child_path(state, path, session, token)
    if token < 0 or child in state.znodes:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    state.admit(child, Znode(PARKED + asked, znode.acl, 0, 0, session.session_id))
    if len(asked) > PARKED_BYTES_MAX:
        return "it would have to wait, which a call with more than 64 KiB of arguments cannot"
    if len(znode.children or ()) >= PARKED_CALLS_MAX and _count_calls(znode) >= PARKED_CALLS_MAX:
        return f"it would have to wait, and {PARKED_CALLS_MAX} calls wait already; try again later"
    waiting = waiting_calls(state, znode)
    if len(waiting) >= PARKED_KINDS_MAX and asked not in waiting:
        return f"it would have to wait, and {len(waiting)} different calls wait; try again later"
    return ""


def _count_calls(znode: ObjectZnode) -> int:
    return len([child for child in znode.children or () if not child.endswith(HELD)])


def park(
    state: State, txn: Transaction, path: bytes, znode: ObjectZnode, token: int, asked: bytes
) -> bytes:
    """Store a call as a child of its object; return the child's name."""
    waiting = waiting_calls(state, znode)
    child_path = _child_path(state, path, txn.session, token)
    child = Znode(PARKED + asked, znode.acl, txn.zxid, txn.time_ms, txn.session.session_id)
    add_child(state, txn, child_path, child, znode)
    waiting.setdefault(asked, []).append(child_path)
    znode.waiting_cversion = znode.cversion
    set_timer(state, path, znode.instance.retry_ms)
    return child_path[len(path) + 1 :]


def set_timer(state: State, path: bytes, retry_ms: int | None) -> None:
    """Note when the leader should have the parked calls of an object tried again."""
    if retry_ms is not None:
        state.host.timers.set(path, state.time_ms + retry_ms)


def oldest_first(state: State, waiting: dict[bytes, list[bytes]]) -> list[bytes]:
    """The order in which calls are tried. That of the dict differs after a restore."""
    ages = [(czxid_of(state.znodes[paths[0]]), asked) for asked, paths in waiting.items()]
    return [asked for _, asked in sorted(ages)]


def calls_to_try(state: State, znode: ObjectZnode) -> tuple[list[bytes], list[int]]:
    """What the parked calls ask; and for each that may run, oldest first, its index there."""
    kinds: list[bytes] = []
    ages: list[tuple[int, int]] = []
    for asked, paths in waiting_calls(state, znode).items():
        children = [state.znodes.shown(each) for each in paths]
        path = paths[0].rpartition(b"/")[0]
        allowed = [it for it in children if it is not None and may_wait(state, path, znode, it)]
        ages += [(czxid_of(child), len(kinds)) for child in allowed]
        kinds.append(asked)
    return kinds, [index for _, index in sorted(ages)]


def retry(state: State, watches: EventSink, path: bytes, date_ms: int) -> bool:
    """Try an object's parked calls because time has passed; return whether one was answered."""
    state.host.timers.cancel(path)
    has_ended = session_leases.end_lapsed(state, watches, path, state.zxid + 1, date_ms)
    return _retry(state, watches, path, date_ms) or has_ended


def end_with_leases(state: State, watches: EventSink, zxid: int, session: Session) -> None:
    """End a session, and in the same transaction its permits and tickets; raises ``Blocked``."""
    assert zxid == state.zxid + 1
    paths = session_leases.objects_held_by(state, session)
    end_session(state, watches, zxid, session)
    for count, path in enumerate(paths):
        if count < ENDS_MAX:
            retry(state, watches, path, state.objects[path].mtime)
        else:
            set_timer(state, path, 0)


def _retry(state: State, watches: EventSink, path: bytes, date_ms: int) -> bool:
    znode = state.objects.get(path)
    if znode is not None and state.has_runner(znode.instance.active):
        set_timer(state, path, 0)  # for the leader, which has a runner convert and wake it
        return False
    if znode is None or not znode.children or path in state.frozen:
        return False
    if state.is_locked(path):
        set_timer(state, path, LOCKED_RETRY_MS)
        return False
    method = method_key(znode.instance.name, b"")
    is_alone = state.level >= LEVEL_WITH_ORDER
    if left_ms := state.throttle.left_ms(method, state.time_ms, is_alone=is_alone):
        set_timer(state, path, left_ms)
        return False
    if znode.instance.is_outdated:
        state.touch(path, znode)
        try:
            bring_up_to_date(state, watches, path, znode, state.zxid + 1, date_ms)
        except Unusable:
            return False
    if znode.instance.is_audited:
        note_call(state, path, state.zxid + 1)
    return wake(state, watches, path, state.zxid + 1, date_ms)


def wake(
    state: State,
    watches: EventSink,
    path: bytes,
    zxid: int,
    date_ms: int,
    steps_used: int = 0,
    method: bytes = b"",
) -> bool:
    """Try the parked calls until all that remain must wait; return whether one was answered.

    Equal calls get equal answers, so only the oldest of each kind is tried. They share the budget
    of the ``method`` that has used ``steps_used``. A call that meets its end, or has lost its
    rights, is withdrawn: its client sends it again, and learns the reason if there is one.
    """
    znode = state.objects[path]
    if not method and follows_sessions(state, znode):  # a command has seen to that itself
        session_leases.settle(state, watches, path, zxid, date_ms)
    waiting = waiting_calls(state, znode)
    state.touch(path, znode)
    has_runner = state.has_runner(znode.instance.active)
    if state.floor and not has_runner:
        cross_gap(state, path, znode, zxid, NO_CALL)
    instance = znode.instance
    answered, steps = 0, steps_used
    is_done = False
    while not is_done:
        is_done = True
        state.host.timers.cancel(path)
        for asked in oldest_first(state, waiting):
            child_path = waiting[asked][0]
            child = state.find(child_path)
            assert child is not None
            answer, leases = WITHDRAWN, session_leases.before_command(state, znode)
            if not (instance.is_audited or has_runner) or may_wait(state, path, znode, child):
                caller = (child.ephemeral_owner, int(child_path.rpartition(b"-")[2]))
                if has_runner:
                    answer = _recorded_answer(state, path, instance, asked, caller)
                else:
                    seed = (zxid << SEED_SHIFT) + answered + 1
                    call = pack_call(asked, state.time_ms, date_ms, seed)
                    answer = run(state, path, znode, call, caller[0], caller[1], steps)
                    steps += instance.steps
            if not answer:
                break
            if answer == PARKED:
                set_timer(state, path, instance.retry_ms)
                continue
            state.touch(child_path, child)
            is_done = answer == OUT_OF_STEPS
            if is_done:
                answer = WITHDRAWN
                set_timer(state, path, 0)
            elif answer[:1] == RESULT:
                data = counted_data(state, path, znode, False)
                changed(state, watches, path, znode, data, zxid, date_ms)
                if leases is not None:
                    txn = Transaction(state.sessions[child.ephemeral_owner], zxid, date_ms, watches)
                    session_leases.after_command(state, txn, path, caller[1], leases)
            elif answer != WITHDRAWN and is_over_quota(znode):
                answer = failed("a quota would be exceeded; nothing changed")
            if instance.is_audited and answer != WITHDRAWN:
                state.give_acl(child_path, child, znode.acl)
            changed(state, watches, child_path, child, answer, zxid, date_ms)
            _unlist(waiting, asked, child_path)
            answered += 1
            break
    state.throttle.charge(
        method or method_key(instance.name, b""), steps - steps_used, state.time_ms
    )
    return answered > 0


def _recorded_answer(
    state: State, path: bytes, instance: Any, asked: bytes, caller: tuple[int, int]
) -> bytes:
    """Take the effect of a parked call. Without one, no command runs until it has been tried."""
    effect = find_effect(state, path, instance.name, waiting_key(path, asked))
    if effect is None:
        state.effects.abandon(path)
        set_timer(state, path, 0)
        return b""
    return take_effect(state, path, instance, effect, asked, caller)


def may_wait(state: State, path: bytes, znode: ObjectZnode, child: Znode) -> bool:
    """Whether the session of a parked call still has the rights and the room that it needed."""
    if state.policy_quotas is not None and state.policy_quotas.is_spent(path):
        return False  # its answer would be stored, and may be far larger than the call
    session = state.sessions[child.ephemeral_owner]
    if session.standing == DISMISSED or (
        state.is_gated and not state.gate.permits(session, path, WRITE)
    ):
        return False
    identities = session.identities
    return znode.acl.permits(WRITE, identities) and znode.acl.permits(READ, identities)


def _unlist(waiting: dict[bytes, list[bytes]], asked: bytes, child_path: bytes) -> None:
    waiting[asked].remove(child_path)
    if not waiting[asked]:
        del waiting[asked]


def abandon(state: State, txn: Transaction, path: bytes, token: int) -> bytes:
    """Like ``FORGET``, and end the leases that the call began: nobody knows their numbers."""
    if not session_leases.give_back(state, txn, path, token):
        return withdraw(state, txn, path, token, True)
    if _child_path(state, path, txn.session, token) in state.znodes:
        withdraw(state, txn, path, token, True)
    if session_leases.end_lapsed(state, txn.watches, path, txn.zxid, txn.time_ms):
        wake(state, txn.watches, path, txn.zxid, txn.time_ms)
    return WITHDRAWN


def withdraw(state: State, txn: Transaction, path: bytes, token: int, may_forget: bool) -> bytes:
    """Remove the session's parked call, or return its answer if it has happened.

    An answer stays until the caller acknowledges it, since this reply may be lost.
    """
    child_path = _child_path(state, path, txn.session, token)
    znode, child = state.objects.get(path), state.znodes.get(child_path)
    if path in state.frozen:
        # Whether the call exists may differ by node. Strangers must not put the repair off.
        if znode is not None and not znode.acl.permits(WRITE, txn.session.identities):
            raise Refused(ErrorCode.THROTTLED_OP)
        state.renew_freeze(path, txn.zxid)
    if znode is None or child is None:
        is_early = znode is not None and _may_be_unclaimed(state, path, znode, token)
        raise Refused(ErrorCode.CONFLICT if is_early else ErrorCode.NO_NODE)
    waiting = waiting_calls(state, znode)
    data = data_of(child) or b""
    if data[:1] == PARKED:
        _unlist(waiting, data[1:], child_path)
    elif not may_forget and data != WITHDRAWN:
        txn.zxid = state.zxid
        return data
    remove(state, txn.watches, txn.zxid, child_path, child)
    znode.waiting_cversion = znode.cversion
    return WITHDRAWN
