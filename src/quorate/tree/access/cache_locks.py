"""The nodes' side of the locks under which caches of 0.3.0 keep their copies.

The proof of exclusion is in ``client/core/recipes/cache_lock.py``.

A znode's lock belongs below the nearest path at or above it that has a writing grant. Grants add
up, so exactly those who may write the znode may lock there, and nobody else may lock further up.

Invariant: once the policy is enabled, no contender joins a common lock, not even a superuser.
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.cache_layout import (
    FOLDER,
    Survey,
    common_lock,
    is_common_hold,
    is_for_a_reader,
    is_hold,
    lock_below,
)
from quorate.protocol.jute import Reader
from quorate.protocol.recipe_layout import SHARED
from quorate.protocol.shards import TOP_BYTES_MAX, TOP_LEVELS_MAX, is_within
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.levels import LEVEL_WITH_CACHE_MARKS
from quorate.tree.access.acl import DELETE, READ
from quorate.tree.limits.footprint import counted_bytes
from quorate.tree.lock_queue import is_ephemeral
from quorate.tree.paths import ROOT, SYSTEM, is_valid_path, parent_of
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State
from quorate.tree.store.znode import Znode

_DISCOUNT_BYTES_MAX: Final = 8 << 10


def refuse_common_hold(path: bytes) -> None:
    """Keep a contender from a common lock; call it only while the policy is enabled."""
    if is_common_hold(path):
        raise Refused(ErrorCode.NO_AUTH)


def refuse_old_reader(state: State, path: bytes) -> None:
    """No write waits for a shared hold unless it takes the lock. Without one, no copy is kept."""
    if state.level >= LEVEL_WITH_CACHE_MARKS and is_hold(path) and is_for_a_reader(path, 0):
        raise Refused(ErrorCode.NO_AUTH)


def listed(state: State, session: Session, path: bytes, names: list[bytes]) -> list[bytes]:
    """Leave the parent of the locks out of a listing, or a program might take it for its own data.

    Those who may delete the listed znode see all its children, since they must delete them first.
    """
    folder = FOLDER[1:]
    if not state.is_gated or not hides_folder(state, session, path) or folder not in names:
        return names
    return [name for name in names if name != folder]


def hides_folder(state: State, session: Session, path: bytes) -> bool:
    """Whether ``listed`` would leave it out."""
    gate = state.gate
    return (
        state.is_gated and path in gate.tops and not gate.permits(session, parent_of(path), DELETE)
    )


def room_of_hold(state: State, session: Session, path: bytes) -> tuple[int, int]:
    """The znodes and bytes that exist only for a cache's hold, if this path is the session's."""
    znodes = size = 0
    if path in session.ephemerals and is_hold(path):
        for each in (path, parent_of(path), parent_of(parent_of(path))):
            znode = state.znodes[each]
            if isinstance(znode, Znode) and znode.children and len(znode.children) > 1:
                break
            znodes, size = znodes + 1, size + counted_bytes(each, znode)
    return znodes, min(size, _DISCOUNT_BYTES_MAX)


def survey(state: State, session: Session, reader: Reader) -> Survey:
    """Name the lock of a cached znode, and look at all others that it may ever have had."""
    try:
        path, used = reader.string(), reader.string()
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    state.gate.require(session, path, READ)
    if not is_valid_path(path):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    named = common = common_lock(path)
    locks = [common]
    for top in _possible_tops(path):
        locks.append(lock_below(top, common))
        if state.is_gated and (top == ROOT or top in state.gate.tops):
            named = locks[-1]
    group = state.group
    unseen: list[bytes] = []
    names: list[bytes] = []
    for lock in locks:
        if group is not None and (not group.owns(lock) or group.is_handed_over(lock)):
            unseen.append(lock)
        elif lock != used:
            names += _contenders(state, lock)
    readers = len([name for name in names if SHARED.encode() in name])
    is_closed = state.level >= LEVEL_WITH_CACHE_MARKS and not (used or readers or state.withholds)
    if may_miss_contenders(state, owns_common=common not in unseen):
        return Survey(named, True, True, unseen, is_closed)
    return Survey(named, readers > 0, readers < len(names), unseen, is_closed)


def may_miss_contenders(state: State, *, owns_common: bool) -> bool:
    """Whether a restore may have lost holds that still last, or the common lock is still open."""
    return state.withholds or (owns_common and not state.is_gated)


def folders_above(top: bytes) -> list[bytes]:
    """Where caches of a granted subtree look for locks outside it; they must know those groups."""
    return [each.rstrip(b"/") + FOLDER for each in _possible_tops(top)[:-1]]


def _possible_tops(path: bytes) -> list[bytes]:
    """The paths at or above this one that a policy can grant, outermost first."""
    if path == ROOT or is_within(path, SYSTEM):
        return [ROOT]
    names = path[: TOP_BYTES_MAX + 1].split(b"/")[: TOP_LEVELS_MAX + 1]
    tops = [b"/".join(names[: depth + 1]) or ROOT for depth in range(len(names))]
    return [top for top in tops if len(top) <= TOP_BYTES_MAX]


def _contenders(state: State, lock: bytes) -> list[bytes]:
    parent = state.znodes.loose.get(lock)
    if not isinstance(parent, Znode) or not parent.children:
        return []
    start = len(lock) + 1
    return [path[start:] for path in parent.children if is_ephemeral(state.znodes.get(path))]
