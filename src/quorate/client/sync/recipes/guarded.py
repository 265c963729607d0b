# Written by tools/sync_twin.py from client/recipes/guarded.py: change that one.
"""Sends a write that was made in the blocks of holds (``client/guards.py``).

With quorate, the client's own sessions order the write before the next holder (``core/guard.py``).
They cannot for another client's hold, nor on ZooKeeper, where anybody may delete a holder's znode.
There the write goes into a transaction that checks that znode. Another client's write that cannot
make that check is refused, unless that client is on another cluster: then only the hold's lease
guards its writes. Transactions across groups keep no order, so with groups another client makes the
calls of a block one after the other.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import wraps
from typing import Any, Final, cast

from quorate.client.core import requests
from quorate.client.core.draft import Part, created_stat
from quorate.client.core.guard import refusal_of
from quorate.client.core.recipes.participant import Stage
from quorate.client.core.requests import Multi, Request
from quorate.client.errors import NoNode, Unsupported, where_of
from quorate.client.guards import (
    GUARD,
    ContextGuard,
    EnteredBlock,
    require_holds,
    require_order,
    same_holds,
)
from quorate.client.placement import core_of
from quorate.client.sync.engine import Engine
from quorate.client.values import State
from quorate.errors import QuorateError, Refused, UsageError
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode

_HOLDING: Final = Stage.HOLDING
_CREATES: Final = frozenset({OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL})
_PARTS: Final = _CREATES | {OpCode.SET_DATA, OpCode.DELETE}


def one_write[**P, T](
    call: Callable[P, T],
) -> Callable[P, T]:
    """For a call of several steps, which could otherwise go on unguarded after its block."""

    @wraps(call)
    def guarded(*args: P.args, **kwargs: P.kwargs) -> T:
        if GUARD.get() is None:
            return call(*args, **kwargs)
        with same_holds():
            return call(*args, **kwargs)

    return guarded


def write[T](engine: Engine, request: Request[T]) -> T:
    """Send a write under the caller's guard, if it has one."""
    guard = GUARD.get()
    if guard is not None and guard.engine is engine:  # the common case, in few steps
        for block in guard.blocks:
            holder = block.holder
            if block.verdict is not None or holder.stage is not _HOLDING:
                break
            # A turn that is due looks at the lease before it sends, once for all its writes.
            if not (engine.is_turn_due or holder.sure_for_ms(engine.now_ms())):
                break
        else:
            request.guard = guard
            return engine.call(request)
    return _write_in_turn(engine, request)


@one_write
def _write_in_turn[T](engine: Engine, request: Request[T]) -> T:
    leave = wait_for_turn(engine, request.due_ms)
    if engine.router is None:  # its session keeps the order
        leave()
        return _write_with_checks(engine, request)
    try:
        return _write_with_checks(engine, request)
    finally:
        leave()


def read[T](engine: Engine, request: Request[T]) -> T:
    """Send a read behind the guarded writes that were made before it."""
    (wait_for_turn(engine, request.due_ms))()
    return engine.call(request)


def wait_for_turn(engine: Engine, due_ms: int | None) -> Callable[[], object]:
    """Wait for the earlier calls under another client's hold; return what lets the next one go."""
    guard = GUARD.get()
    if guard is None or all(block.engine is engine for block in guard.blocks):
        return tuple
    leave = engine.take_turn(guard.blocks[0].lines, due_ms)
    if engine.router is None and engine.core.state is not State.CONNECTED:
        sync = requests.sync(requests.SYNC_PATH, "/")  # it learns whether there are groups
        sync.due_ms = due_ms
        try:
            engine.call(sync)
        except BaseException:
            leave()
            raise
    return leave


def _write_with_checks[T](engine: Engine, request: Request[T]) -> T:
    while True:
        where = where_of(request.name, request.path)
        request.guard = guard = require_holds(where)
        if not (blocks := _to_check(engine, guard, request)):
            return engine.call(request)
        multi = _checking(blocks, request)
        try:
            values = engine.call(multi)
        except (UsageError, Unsupported) as error:  # no transaction takes it, as for an object
            require_order(engine, guard, where, error)
            return engine.call(request)
        except Refused as error:
            if (failure := _failure_of(engine, blocks, multi, error)) is not None:
                raise failure from None
        else:
            return cast("T", _value_of(engine, request, multi, values[len(blocks) :]))


def write_all[T](engine: Engine, asked: Sequence[Request[T]]) -> list[T | QuorateError]:
    """Pipeline writes under the caller's guard; return the result or error of each, in order."""
    try:
        (wait_for_turn(engine, asked[0].due_ms))()
        guard = require_holds(where_of(asked[0].name, asked[0].path))
        blocks = _to_check(engine, guard, asked[0])
    except QuorateError as error:
        return [error] * len(asked)
    for request in asked:
        request.guard = guard
    if not blocks:
        return engine.call_all(asked)
    if engine.router is not None:  # transactions across groups keep no order
        return [_outcome_of(engine, request) for request in asked]
    multis = [_checking(blocks, request) for request in asked]
    outcomes: list[T | QuorateError] = []
    for request, multi, answer in zip(asked, multis, engine.call_all(multis), strict=True):
        if isinstance(answer, list):
            outcomes.append(_value_of(engine, request, multi, answer[len(blocks) :]))
        else:
            failure = _failure_of(engine, blocks, multi, answer)
            outcomes.append(failure or _outcome_of(engine, request))
    return outcomes


def _outcome_of[T](engine: Engine, request: Request[T]) -> T | QuorateError:
    try:
        return write(engine, request)
    except QuorateError as error:
        return error


def _to_check(
    engine: Engine, guard: ContextGuard | None, request: Request[Any]
) -> list[EnteredBlock]:
    """The blocks whose holders' znodes the write must and can check."""
    if request.opcode == OpCode.RESHARD:  # a late move changes no data
        return []
    is_part = isinstance(request, Multi) or request.opcode in _PARTS
    # No transaction across groups takes an ephemeral znode.
    if guard is None or not is_part or (engine.router is not None and request.is_ephemeral):
        require_order(engine, guard, where_of(request.name, request.path))
        return []
    return [
        block
        for block in guard.blocks
        if (engine.core.is_foreign if block.engine is engine else id(engine) not in block.strangers)
    ]


def _checking(blocks: list[EnteredBlock], request: Request[Any]) -> Multi:
    """A transaction of the holders' checks and the write, with the errors of the write alone."""
    checks = [block.holder.guard() for block in blocks]
    if isinstance(request, Multi):
        multi = Multi([*checks, *request.parts], request.first - len(checks))
        multi.labels = {at + len(checks): label for at, label in request.labels.items()}
    else:
        multi = Multi([*checks, request], -len(checks))
        multi.labels = {len(checks): (request.name, None)}
    multi.name, multi.path, multi.due_ms = request.name, request.path, request.due_ms
    multi.is_bound, multi.guard = request.is_bound, request.guard
    return multi


def _failure_of(
    engine: Engine, blocks: list[EnteredBlock], multi: Multi, error: QuorateError
) -> QuorateError | None:
    """What the caller gets for an error of ``_checking``; None if it must write again."""
    part = error.part if isinstance(error, Refused) else None
    if part is None or part - multi.first >= len(blocks):
        return error
    block = blocks[part - multi.first]
    if block.is_released:
        return None
    if block.engine is engine:
        engine.refute(block.holder, error)
    elif not block.doubt() and not (isinstance(error, NoNode) and block.is_near(engine)):
        require_order(engine, ContextGuard((block,)), where_of(multi.name, multi.path), error)
        block.strangers[id(engine)] = engine
        return None
    reason = block.doubt() or "its znode was deleted"
    return refusal_of(where_of(multi.name, multi.path), block.holder, reason)


def _value_of(engine: Engine, request: Request[Any], multi: Multi, values: list[Any]) -> Any:
    """The value that the write would have had by itself."""
    if isinstance(request, Multi):
        request.zxid, request.zxids = multi.zxid, multi.zxids[-len(values) :]
        return values
    (value,) = values
    if request.opcode not in _CREATES:
        return value
    reader, wire_path = Reader(request.body), value.encode()
    part = Part(request, reader.string(), reader.string())
    zxid, date_ms = multi.zxids[-1] if multi.zxids else multi.zxid, 0
    read = requests.exists(wire_path, request.path)  # a transaction's reply lacks the date
    read.due_ms = request.due_ms
    with suppress(QuorateError):
        found = engine.call(read)
        date_ms = found.ctime if found.czxid == zxid else 0
    return value, created_stat(part, zxid, date_ms, core_of(engine.front, wire_path).session.id)
