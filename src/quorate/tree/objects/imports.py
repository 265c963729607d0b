"""Gives an object the state that a backup had (``objects/wire.py``, ``IMPORT``).

It needs the rights of a first command, or of a setData, and counts as that.

Invariants:
    * no client sees a new object in any other state
    * an object is replaced only if it is unchanged since the client has read it
    * an object that may have holders is never replaced
    * what a node decodes itself is charged to the throttle, also if it fails
    * the object's clock goes on from where it stood, so no lease ends early
"""

from typing import Any, Final

from quorate.errors import ClassMissing
from quorate.objects.active import ActiveClass, import_instance
from quorate.objects.shipped_leases import class_with_holders
from quorate.objects.wire import IMPORT, IMPORT_HEAD, RESTING, failed, pack_call
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.access.acl import Acl
from quorate.tree.objects import session_leases, unaudited, znodes
from quorate.tree.objects.parked_calls import wake
from quorate.tree.refused import Blocked, Refused
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import ObjectZnode, Znode

_TIME_MS_END: Final = 1 << 46
_FAILURE_STEPS: Final = 1_500_000
"""A failure does not say how far it came, so it costs the budget of a command."""


def refusal(state: State, path: bytes, active: ActiveClass) -> bytes:
    """The answer to an import that may not run, or not yet; else empty."""
    if path in state.objects and class_with_holders(active.code().cls):
        return failed("it may have holders, and is never overwritten")
    method = znodes.method_key(active.name, IMPORT)
    return RESTING if state.throttle.left_ms(method, state.time_ms, is_alone=True) else b""


def decoded(state: State, txn: Transaction, path: bytes, active: ActiveClass, asked: bytes) -> Any:
    """The instance that a request stands for; raises ``Refused`` or ``Blocked``."""
    if len(asked) < len(IMPORT) + IMPORT_HEAD.size:
        raise Refused(ErrorCode.MARSHALLING_ERROR)
    mzxid, time_ms, _ = IMPORT_HEAD.unpack_from(asked, len(IMPORT))
    if not 0 <= time_ms < _TIME_MS_END:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if mzxid != (state.objects[path].mzxid if path in state.objects else 0):
        raise Refused(ErrorCode.BAD_VERSION if mzxid else ErrorCode.NODE_EXISTS)
    call = pack_call(IMPORT, state.time_ms, txn.time_ms, txn.zxid)
    method = znodes.method_key(active.name, IMPORT)
    try:
        if state.has_runner(active):
            instance = state.decoded_by_runner(path, active, asked)
        else:
            instance = import_instance(active, path, asked, call, txn.zxid)
            state.throttle.charge(method, len(asked) + instance.creation_steps, state.time_ms)
    except Blocked:
        state.zxid = txn.zxid - 1
        raise
    except Refused, MemoryError, ClassMissing:
        raise
    except Exception as error:
        state.throttle.charge(method, len(asked) + _FAILURE_STEPS, state.time_ms)
        state.host.report("call_failed", active, path, call, error=str(error)[:500])
        raise Refused(ErrorCode.BAD_ARGUMENTS) from None
    instance.clock_offset_ms = time_ms - state.time_ms
    state.host.replay_bytes += len(asked)
    return instance


def create(state: State, txn: Transaction, path: bytes, new: Any, acl: Acl, parent: Znode) -> None:
    """Add the object, if it fits into the quotas."""
    znode = ObjectZnode(new, acl, txn.zxid, txn.time_ms)
    state.admit(path, znode)
    znodes.add_child(state, txn, path, znode, parent)
    _finish(state, txn, path, znode)
    session_leases.end_lapsed(state, txn.watches, path, txn.zxid, txn.time_ms)  # it has no session


def replace(state: State, txn: Transaction, path: bytes, new: Any) -> None:
    """Replace the object's state, if that fits into the quotas, and try its parked calls."""
    znode = state.objects[path]
    state.set_instance(path, znode, new)
    unaudited.settle(state, path, znode)
    _finish(state, txn, path, znode)
    wake(state, txn.watches, path, txn.zxid, txn.time_ms)


def _finish(state: State, txn: Transaction, path: bytes, znode: ObjectZnode) -> None:
    znodes.publish(state)
    znodes.note_call(state, path, txn.zxid, not znode.instance.is_stored)
    znodes.changed(state, txn.watches, path, znode, znode.data or b"", txn.zxid, txn.time_ms)
