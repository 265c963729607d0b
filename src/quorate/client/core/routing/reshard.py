"""The client's side of ``spread``, ``place`` and ``move``.

Each group that has to give something up records a request, and its supervisor carries it out. The
client asks them one after the other, and follows their progress until the map shows the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from quorate.client.core.requests import ProcedureRequest, Request, sync
from quorate.client.core.routing import messages
from quorate.client.core.routing.commit import end_ms_of
from quorate.client.core.routing.listing import await_map
from quorate.client.core.routing.procedure import Context, Procedure, Role, Send
from quorate.client.core.routing.siblings import SYNC_PATH
from quorate.client.errors import (
    Conflict,
    Moved,
    QuotaExceeded,
    SessionExpired,
    as_unknown,
    where_of,
)
from quorate.errors import OutcomeUnknown, Overloaded, QuorateError, Refused, UsageError
from quorate.protocol.groups import SPREAD, STAT_CURSOR
from quorate.protocol.jute import Reader
from quorate.protocol.moves import WITHDRAWN, Progress, Reshard, read_reshard
from quorate.protocol.shards import (
    RANGES,
    SHARDS_MAX,
    TOP_BYTES_MAX,
    TOP_LEVELS_MAX,
    ShardMap,
    evened,
    is_within,
)

Report = Callable[[int, Progress], None]
"""A callback that gets a move's source group and progress, whenever the progress changes."""

PATIENCE_MS: Final = 30_000
"""A move that shows progress gets this much more time, unless its caller has a timeout."""

_POLL_MS_MIN: Final = 10
_POLL_MS_MAX: Final = 200
_NOT_DONE: Final = (
    "it was not done in time; all groups must be up (the leader of its group logs the cause)"
)


def with_options(
    caller: Request[Any], report: Report | None = None, *, even: bool = False
) -> Request[None]:
    """Wrap a ``messages.reshard`` request so that the router runs it with these options."""

    def work(context: Context) -> Procedure[None]:
        request.body = caller.body
        return reshard(context, request, report, even=even)

    request = ProcedureRequest(caller.name, work)
    request.path = caller.path
    return request


def ranges_in(numbers: Iterable[int]) -> bytes:
    """Validate a user's hash range numbers, and encode them as sorted bytes."""
    listed = list(numbers)
    if {*map(type, listed)} != {int} or not {*listed} <= {*range(RANGES)}:
        raise UsageError(f"ranges must be some of the numbers 0 to {RANGES - 1}, such as range(64)")
    return bytes(sorted(set(listed)))


def reshard(
    context: Context, caller: Request[Any], report: Report | None = None, *, even: bool = False
) -> Procedure[None]:
    """Carry out a ``messages.reshard``; return when every group has the new map.

    A path that is spread already keeps its ranges where they are, unless ``even`` is set or an
    earlier spread is unfinished.
    """
    wire_path, asked = read_reshard(Reader(caller.body))
    require_possible(context, caller)
    is_spread = wire_path in context.shards.spread
    is_kept = is_spread and asked.group == SPREAD and not even
    if is_kept and _next_step(context.shards, wire_path, asked):
        is_kept = not (yield from _is_spreading(context, caller, wire_path))
    step = None if is_kept else _next_step(context.shards, wire_path, asked)
    # Send it anyway, to check permissions and cancel another move; ``place`` cancels no spread.
    if step is None and asked.group != SPREAD and not (is_spread and caller.name == "place"):
        step = (asked.group, asked)
    may_happen = is_recorded = False
    pause_ms, seen = _POLL_MS_MIN, None
    try:
        while step is not None:
            source, part = step
            if seen is None:
                request = messages.reshard(wire_path, caller.path, *part[:2], force=part.is_forced)
                request.name, request.due_ms = caller.name, caller.due_ms
                (error,) = yield [Send(source, Role.MAIN, request)]
                may_happen |= error is None or isinstance(error, OutcomeUnknown)
                if error and not isinstance(error, (Moved, Conflict, Overloaded, SessionExpired)):
                    raise _explained(context, caller, error)
                is_recorded = error is None
            if _next_step(context.shards, wire_path, asked) is not None or not is_recorded:
                yield from await_map(context, caller, pause_ms, _NOT_DONE)
                pause_ms = min(pause_ms * 3 // 2, _POLL_MS_MAX)
            following = _next_step(context.shards, wire_path, asked)
            if following != step or not is_recorded:
                step, seen = following, None
            else:
                seen = yield from _follow(context, caller, source, seen, report)
        yield from _await_all(context, caller)
    except QuorateError as error:
        if may_happen and not isinstance(error, (Refused, UsageError, OutcomeUnknown)):
            raise as_unknown(error, "it may still happen, and is safe to repeat") from None
        raise


def _is_spreading(context: Context, caller: Request[Any], wire_path: bytes) -> Procedure[bool]:
    """Whether spreading this path over the groups is in progress or was left unfinished."""
    for group in sorted(set(context.shards.spread[wire_path])):
        asked = (barrier(end_ms_of(caller)), messages.moves(caller.due_ms))
        answers = yield [Send(group, Role.MAIN, request) for request in asked]
        for answer in answers:
            if isinstance(answer, QuorateError):
                raise answer
        if any((each.path, each.group) == (wire_path, SPREAD) for each in answers[1]):
            return True
    return False


def _next_step(shards: ShardMap, wire_path: bytes, asked: Reshard) -> tuple[int, Reshard] | None:
    """Return the next source group of a resharding and the request for it; None when done."""
    owners = shards.owners_of_ranges(wire_path)
    if asked.ranges:
        left = [number for number in asked.ranges if owners[number] != asked.group]
        ranges = bytes(number for number in left if owners[number] == owners[left[0]])
        return (owners[left[0]], asked._replace(ranges=ranges)) if left else None
    if asked.group == SPREAD and wire_path in shards.spread:
        pairs = zip(owners, evened(owners, shards.groups), strict=True)
        return next(((owner, asked) for owner, wanted in pairs if owner != wanted), None)
    owner = shards.owner_of(wire_path)
    return None if owner == asked.group else (owner, asked)


def _follow(
    context: Context,
    caller: Request[Any],
    source: int,
    seen: Progress | None,
    report: Report | None,
) -> Procedure[Progress | None]:
    """Poll and report a move's progress; None if unknown. Raises ``Refused`` if it failed."""
    (listed,) = yield [Send(source, Role.MAIN, messages.moves(caller.due_ms))]
    for each in () if isinstance(listed, QuorateError) else listed:
        if each.path == messages.path_of(caller):
            if each.phase == WITHDRAWN:
                raise Refused(f"{where_of(caller.name, caller.path)}: {each.reason}")
            if each != seen and each.znodes:
                caller.deadline_ms = max(caller.deadline_ms, context.now_ms + PATIENCE_MS)
            if each != seen and report is not None:
                report(source, each)
            return each  # type: ignore[no-any-return]
    return None


def next_to_vacate(shards: ShardMap, group: int) -> tuple[bytes, int, bytes] | None:
    """Return ``(path, target, ranges)`` of the next move to drain ``group``; None if empty."""
    rest = [each for each in shards.groups if each != group]
    for path, owners in sorted(shards.spread.items()):
        if group in owners:
            wanted = evened(owners, rest)
            target = wanted[owners.index(group)]
            given = [n for n in range(RANGES) if (owners[n], wanted[n]) == (group, target)]
            return path, target, bytes(given)
    for path, owner in sorted(shards.placed.items()):
        if owner == group:
            return path, min(rest, key=list(shards.placed.values()).count), b""
    return None


def barrier(due_ms: int) -> Request[None]:
    """Build a ``sync``, so that the session's next read sees all of its group's commits."""
    request = sync(SYNC_PATH, "")
    request.due_ms = due_ms
    return request


def _await_all(context: Context, caller: Request[Any]) -> Procedure[None]:
    """Wait until every group's map is as new as the client's."""
    version = context.shards.version
    for group in context.shards.groups:
        while group in context.shards.groups:
            request = messages.page(caller, SYNC_PATH, STAT_CURSOR)
            (answer,) = yield [Send(group, Role.MAIN, request)]
            if isinstance(answer, QuorateError):
                raise as_unknown(answer, f"it is decided, but group {group} may not know yet")
            if answer[0].map_version >= version:
                break
            yield from await_map(context, caller, _POLL_MS_MIN)


def require_possible(context: Context, caller: Request[Any]) -> None:
    """Raise ``UsageError`` if the target group or the path of a resharding is invalid."""
    if reason := _why_not(context.shards, caller):
        raise UsageError(f"{where_of(caller.name, caller.path)}: {reason}")


def no_such_group(shards: ShardMap, group: int) -> str:
    """Return the error message for a group number that is not in the shard map."""
    gone = " any more" if shards.has_removed(group) else ""
    return f"there is no group {group}{gone}; the groups are {', '.join(map(str, shards.groups))}"


def _why_not(shards: ShardMap, caller: Request[Any]) -> str:
    """Return why a resharding request is invalid under this shard map; "" if it is valid."""
    wire_path, asked = read_reshard(Reader(caller.body))
    if asked.group != SPREAD and asked.group not in shards.groups:
        return no_such_group(shards, asked.group)
    if wire_path == b"/" or is_within(wire_path, SYNC_PATH):
        return "/ and /zookeeper can be neither spread nor placed; use a path of your own"
    if len(wire_path) > TOP_BYTES_MAX or wire_path.count(b"/") > TOP_LEVELS_MAX:
        return f"such a path may have at most {TOP_BYTES_MAX} bytes and {TOP_LEVELS_MAX} levels"
    is_placing = caller.name == "place" and shards.owner_of(wire_path) != asked.group
    if is_placing and wire_path in shards.spread:
        return "it is spread, so it cannot be placed; move its ranges, or place its children"
    return ""


def _explained(context: Context, caller: Request[Any], error: QuorateError) -> QuorateError:
    """Add advice to the error with which a group refused a resharding request."""
    where = where_of(caller.name, caller.path)
    if isinstance(error, QuotaExceeded):
        reason = f"at most {SHARDS_MAX:,} paths can be spread or placed; spread a common parent"
        return QuotaExceeded(f"{where}: {reason}", caller.path)
    if isinstance(error, UsageError):
        reason = _why_not(context.shards, caller) or (
            "it must be a persistent znode that is no object and is under no quota"
        )
        return UsageError(f"{where}: {reason}")
    return error
