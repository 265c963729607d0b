"""Who holds a lock, semaphore or queue object, and the rule that it is not deleted meanwhile.

The object is the only record of its holders, so the next call after a delete would admit others.
A setData still replaces its state: that is how an operator gives the holders up.

Invariant: an object with holders, and the znode of a lease that it has, are deleted only while the
object is frozen, since its copies may then differ.
"""

from typing import Final

from quorate.objects.shipped_leases import has_holders, session_leases_of
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.levels import LEVEL_WITH_SESSION_LEASES
from quorate.tree.refused import Refused
from quorate.tree.state import State
from quorate.tree.store.znode import ObjectZnode

HELD: Final = b".held"
"""Ends the name of a lease's znode. It begins like that of a parked call, and counts as one."""


def lease_path(path: bytes, number: int) -> bytes:
    """The ephemeral znode that ties this permit or ticket of an object to a session."""
    return path + f"/call-{number:d}".encode() + HELD


def follows_sessions(state: State, znode: ObjectZnode) -> bool:
    """Whether this object can have leases that last as long as a session."""
    instance = znode.instance
    return bool(instance.active.has_session_leases and state.level >= LEVEL_WITH_SESSION_LEASES)


def refuse_delete(state: State, parent_path: bytes, path: bytes) -> None:
    """Refuse with NOT_EMPTY if this znode is an object with holders, or one of its leases."""
    if state.level < LEVEL_WITH_SESSION_LEASES or state.is_finishing:  # the latter is decided
        return
    znode = state.objects.get(path)
    if znode is not None:
        is_held = path not in state.frozen and has_holders(znode.instance, state.time_ms)
    else:
        znode = state.objects.get(parent_path)
        if znode is None or not path.endswith(HELD) or parent_path in state.frozen:
            return
        is_held = path in [lease_path(parent_path, it) for it in session_leases_of(znode.instance)]
    if is_held:
        raise Refused(ErrorCode.NOT_EMPTY)
