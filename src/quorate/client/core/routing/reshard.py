"""The client's side of ``spread`` and ``place``.

The path's owner checks and records the request, and its supervisor carries it out. The client
repeats the request until the map shows it: a request that has become impossible then gives its
error, and one that was withdrawn is recorded again.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.client.core.requests import Request
from quorate.client.core.routing import messages
from quorate.client.core.routing.listing import await_map
from quorate.client.core.routing.procedure import Context, Procedure, Role, Send
from quorate.client.errors import (
    Conflict,
    Moved,
    NotEmpty,
    QuotaExceeded,
    SessionExpired,
    as_unknown,
    where_of,
)
from quorate.errors import OutcomeUnknown, Overloaded, QuorateError, Refused, UsageError
from quorate.protocol.groups import SPREAD, STAT_CURSOR
from quorate.protocol.jute import INT
from quorate.protocol.shards import SHARDS_MAX, TOP_BYTES_MAX, TOP_LEVELS_MAX, ShardMap, is_within

_POLL_MS_MIN: Final = 10
_POLL_MS_MAX: Final = 200
_NOT_DONE: Final = (
    "it was not done in time; all groups must be up, and writes to the znode must pause "
    "(the leader of its group logs the cause)"
)


def reshard(context: Context, caller: Request[Any]) -> Procedure[None]:
    """Carry out a ``messages.reshard``; return when every group has the new map."""
    wire_path, (group,) = messages.path_of(caller), INT.unpack(caller.body[-4:])
    require_possible(context, caller)
    may_happen, pause_ms = False, _POLL_MS_MIN
    try:
        while True:
            request = messages.copy_of(caller, caller.due_ms)
            (error,) = yield [Send(context.shards.owner_of(wire_path), Role.MAIN, request)]
            may_happen |= error is None or isinstance(error, OutcomeUnknown)
            if error is None:
                if _is_done(context.shards, wire_path, group):
                    break
            elif not isinstance(error, (Moved, Conflict, Overloaded, SessionExpired)):
                raise _explained(context, caller, error, group)
            yield from await_map(context, caller, pause_ms, _NOT_DONE)
            pause_ms = min(pause_ms * 3 // 2, _POLL_MS_MAX)
        yield from _await_all(context, caller)
    except QuorateError as error:
        if may_happen and not isinstance(error, (Refused, UsageError, OutcomeUnknown)):
            raise as_unknown(error, "it may still happen, and is safe to repeat") from None
        raise


def require_possible(context: Context, caller: Request[Any]) -> None:
    """Raise a ``UsageError`` if the map rules this request out."""
    if reason := _why_not(context, messages.path_of(caller), *INT.unpack(caller.body[-4:])):
        raise UsageError(f"{where_of(caller.name, caller.path)}: {reason}")


def _is_done(shards: ShardMap, wire_path: bytes, group: int) -> bool:
    return wire_path in shards.spread if group == SPREAD else shards.owner_of(wire_path) == group


def _await_all(context: Context, caller: Request[Any]) -> Procedure[None]:
    """Wait until every group's map is as new as the client's."""
    version = context.shards.version
    for group in context.shards.groups:
        while True:
            request = messages.page(caller, b"/zookeeper", STAT_CURSOR)
            (answer,) = yield [Send(group, Role.MAIN, request)]
            if isinstance(answer, QuorateError):
                raise as_unknown(answer, f"it is decided, but group {group} may not know yet")
            if answer[0].map_version >= version:
                break
            yield from await_map(context, caller, _POLL_MS_MIN)


def _why_not(context: Context, wire_path: bytes, group: int) -> str:
    """What the map has against the request; "" if nothing."""
    shards = context.shards
    if group != SPREAD and group not in shards.groups:
        return f"there is no group {group}; the groups are {', '.join(map(str, shards.groups))}"
    if wire_path == b"/" or is_within(wire_path, b"/zookeeper"):
        return "/ and /zookeeper can be neither spread nor placed; use a path of your own"
    if len(wire_path) > TOP_BYTES_MAX or wire_path.count(b"/") > TOP_LEVELS_MAX:
        return f"such a path may have at most {TOP_BYTES_MAX} bytes and {TOP_LEVELS_MAX} levels"
    if wire_path in shards.spread and not _is_done(shards, wire_path, group):
        return "it is spread, so it cannot be placed; place its children instead"
    return ""


def _explained(
    context: Context, caller: Request[Any], error: QuorateError, group: int
) -> QuorateError:
    """The owner's error, with what to do about it."""
    where = where_of(caller.name, caller.path)
    if isinstance(error, NotEmpty):
        reason = f"it has children, and data is not moved; {caller.name} a path before filling it"
        return NotEmpty(f"{where}: {reason}", caller.path)
    if isinstance(error, QuotaExceeded):
        reason = f"at most {SHARDS_MAX:,} paths can be spread or placed; spread a common parent"
        return QuotaExceeded(f"{where}: {reason}", caller.path)
    if isinstance(error, UsageError):
        reason = _why_not(context, messages.path_of(caller), group) or (
            "it must be a persistent znode that is no object and is under no quota"
        )
        return UsageError(f"{where}: {reason}")
    return error
