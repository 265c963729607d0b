"""What ``spread``, ``place``, ``move`` and the ``delete`` of such a path ask of the groups.

Invariant: a ``spread`` or ``place`` that the map shows already needs no group to answer.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.groups import listing, messages
from quorate.client.core.groups.commit import end_ms_of
from quorate.client.core.groups.map_change import (
    PATIENCE_MS,
    MapChange,
    Report,
    barrier,
    why_not_to,
)
from quorate.client.core.groups.procedure import Context, Procedure, Role, Send
from quorate.client.core.requests import SYNC_PATH, Multi, ProcedureRequest, Request
from quorate.client.errors import (
    ConnectionLost,
    Moved,
    NoNode,
    TimedOut,
    Unreachable,
    error_of,
    where_of,
)
from quorate.errors import QuorateError, Refused, UsageError
from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import Reader
from quorate.protocol.moves import (
    CANCELLED,
    COLLECT,
    PIN,
    STOP,
    UNFINISHED_UPGRADE,
    UNPIN,
    UNSPREAD,
    WITHDRAWN,
    Reshard,
    read_reshard,
)
from quorate.protocol.shards import (
    RANGES,
    TOP_BYTES_MAX,
    TOP_LEVELS_MAX,
    ShardMap,
    evened,
    is_within,
)
from quorate.protocol.zookeeper import ANY_VERSION, ErrorCode

ASK_MS: Final = 1_000
"""How long a call waits for a group about a path that is already as asked."""

PIN_MS: Final = 2_000
"""How long it waits for the map to show a pin, or the end of one, that the owner has recorded."""

_ALL_RANGES: Final = bytes(range(RANGES))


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


def require_possible(context: Context, caller: Request[Any]) -> None:
    """Raise ``UsageError`` if the target group or the path of a resharding is invalid."""
    if reason := _why_not(context.shards, caller):
        raise UsageError(f"{where_of(caller.name, caller.path)}: {reason}")


def _why_not(shards: ShardMap, caller: Request[Any]) -> str:
    """Return why a resharding request is invalid under this shard map; "" if it is valid."""
    wire_path, asked = read_reshard(Reader(caller.body))
    if reason := why_not_to(shards, asked.group):
        return reason
    if wire_path == b"/" or is_within(wire_path, SYNC_PATH):
        return "/ and /zookeeper can be neither spread nor placed; use a path of your own"
    if len(wire_path) > TOP_BYTES_MAX or wire_path.count(b"/") > TOP_LEVELS_MAX:
        return f"such a path may have at most {TOP_BYTES_MAX} bytes and {TOP_LEVELS_MAX} levels"
    is_placing = caller.name == "place" and shards.owner_of(wire_path) != asked.group
    if is_placing and wire_path in shards.spread:
        return (
            "it is spread, so it cannot be placed; to end the spread, move the ranges "
            f"0-{RANGES - 1} to group {shards.owner_of(wire_path)}"
        )
    return ""


def reshard(
    context: Context, caller: Request[Any], report: Report | None = None, *, even: bool = False
) -> Procedure[None]:
    """Carry out a user's ``messages.reshard``."""
    wire_path, asked = read_reshard(Reader(caller.body))
    require_possible(context, caller)
    change = MapChange(context, caller, wire_path, report)
    if asked.group != SPREAD:
        steps = _place(change, asked) if caller.name == "place" else _move(change, asked)
    elif even or wire_path not in context.shards.spread:
        steps = change.move(asked)
    else:
        steps = _resume_spread(change, asked)
    yield from change.run(steps)


def _resume_spread(change: MapChange, asked: Reshard) -> Procedure[None]:
    """Complete a spread that is in progress or was left unfinished, if all groups answer."""
    if not change.steps_of(asked):
        return
    groups, due_ms = change.context.shards.groups, change.soon_ms(ASK_MS)
    answers = yield [
        Send(group, Role.MAIN, request)
        for group in groups
        for request in (barrier(due_ms), messages.moves(due_ms))
    ]
    if any(isinstance(answer, QuorateError) for answer in answers):
        return
    for group, listed in zip(groups, answers[1::2], strict=True):
        for each in listed:
            if (each.path, each.group) == (change.wire_path, SPREAD):
                if each.phase != WITHDRAWN:
                    yield from change.follow(group, asked)
                yield from change.move(asked)
                return


def _place(change: MapChange, asked: Reshard) -> Procedure[None]:
    """Bring the path to its group and pin it there, which cancels a move elsewhere."""
    context, wire_path, answer = change.context, change.wire_path, None
    while answer is None:
        yield from change.move(asked)
        due_ms = change.soon_ms(ASK_MS) if wire_path in context.shards.placed else None
        try:
            answer = yield from change.ask(asked.group, Reshard(PIN), due_ms)
        except TimedOut, Unreachable, ConnectionLost:
            if due_ms is None:
                raise
            return
    if wire_path not in context.shards.placed:
        yield from change.await_amendment(asked.group, PIN, PIN_MS)


def _move(change: MapChange, asked: Reshard) -> Procedure[None]:
    """Cancel what would undo the move, make it, and end a placement that it has reversed."""
    context, wire_path, has_cancelled = change.context, change.wire_path, False
    groups = dict.fromkeys([change.owner, *context.shards.owners_of_ranges(wire_path)])
    is_whole = not asked.ranges and change.owner == asked.group
    for group in groups:
        if is_whole or (asked.ranges and group == asked.group):
            has_cancelled |= yield from _stop(change, group, asked)
    yield from change.move(asked)
    if is_whole and not has_cancelled and context.shards.is_pin(wire_path):
        yield from change.amend(Reshard(UNPIN, is_forced=True))
    is_gathered = asked.ranges == _ALL_RANGES and change.owner == asked.group
    if is_gathered and wire_path in context.shards.spread:
        yield from change.amend(Reshard(UNSPREAD))


def _stop(change: MapChange, group: int, asked: Reshard) -> Procedure[bool]:
    """Cancel a group's request to give away what is asked for; return whether it had one."""
    context, answer = change.context, None
    while answer is None and (change.owner == group or change.wire_path in context.shards.spread):
        answer = yield from change.ask(group, Reshard(STOP, asked.ranges))
    return bool(answer)


# ---- deleting ------------------------------------------------------------------------------------


def clear_for_delete(context: Context, caller: Request[Any]) -> Procedure[None]:
    """Bring an empty placed or spread path back to its parent, and have its delete routed again."""
    *conditions, delete = caller.parts if isinstance(caller, Multi) else [caller]
    change = MapChange(context, caller, messages.path_of(delete))
    yield from _require_deletable(change, conditions, delete)
    yield from change.run(_bring_back(change))
    raise Moved(f"{where_of(caller.name, caller.path)}: the shard map has changed")


def _require_deletable(
    change: MapChange, conditions: list[Request[Any]], delete: Request[Any]
) -> Procedure[None]:
    """Raise what the delete would, so that one which is refused leaves the path where it is."""
    context, caller, reader = change.context, change.caller, Reader(delete.body)
    wire_path, version = reader.string(), reader.int32()
    for condition in conditions:
        owner = messages.owner_of(context.shards, condition)
        (answer,) = yield [Send(owner, Role.MAIN, messages.multi([condition], caller.due_ms))]
        if isinstance(answer, messages.Rejected):
            raise error_of(answer.code, caller.name, caller.path)
        if isinstance(answer, QuorateError):
            raise answer
    # No znode has this name, so only the parent's ACL decides between NoAuth and NoNode.
    probe = requests.delete(wire_path.rpartition(b"/")[0] + b"/.", caller.path, None)
    probe.due_ms = caller.due_ms
    sends = [Send(group, Role.MAIN, barrier(end_ms_of(caller))) for group in context.shards.groups]
    for answer in (
        yield [Send(messages.owner_of(context.shards, probe), Role.MAIN, probe), *sends]
    ):
        if isinstance(answer, QuorateError) and not isinstance(answer, NoNode):
            raise answer
    exists = requests.exists(wire_path, caller.path)
    exists.name, exists.due_ms, exists.deadline_ms = caller.name, caller.due_ms, caller.deadline_ms
    stat = yield from listing.with_stat(context, exists)
    if version not in (ANY_VERSION, stat.version):
        raise error_of(ErrorCode.BAD_VERSION, caller.name, caller.path)
    if stat.num_children:
        raise error_of(ErrorCode.NOT_EMPTY, caller.name, caller.path)


def _bring_back(change: MapChange) -> Procedure[None]:
    """Take the next step; the delete comes here again while the path is placed or spread."""
    context, caller, wire_path = change.context, change.caller, change.wire_path
    shards = context.shards
    try:
        if wire_path in shards.spread:
            yield from _move(change, Reshard(change.owner, _ALL_RANGES))
        else:
            yield from change.move(Reshard(shards.lister_of(wire_path)))
    except Refused as refusal:
        if not str(refusal).endswith(CANCELLED):  # else another call has placed it meanwhile
            raise
        return
    if wire_path in shards.spread and context.shards.version == shards.version:
        raise UsageError(f"{where_of(caller.name, caller.path)}: {UNFINISHED_UPGRADE}")


def unpinning(wire_path: bytes, path: str) -> Request[None]:
    """Build the request that removes the pins of a deleted subtree, if it can do so at once."""

    def work(context: Context) -> Procedure[None]:
        for top in [each for each in context.shards.placed if is_within(each, wire_path)]:
            if context.shards.is_pin(top):
                yield from MapChange(context, request, top).amend(Reshard(UNPIN), PIN_MS)
            if top in context.shards.placed:
                return

    request = ProcedureRequest("delete", work)
    request.path = path
    return request


# ---- emptying a group ----------------------------------------------------------------------------


def next_to_vacate(
    shards: ShardMap, group: int, avoided: set[int]
) -> tuple[bytes, int, bytes] | None:
    """Return ``(path, target, ranges)`` of the next move to drain ``group``; None if empty."""
    rest = [each for each in shards.groups if each != group and each not in avoided]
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


def vacate(
    context: Context, step: tuple[bytes, int, bytes], report: Report | None, *, force: bool
) -> Procedure[None]:
    """Make a move that ``next_to_vacate`` has named. A spread path stays spread."""
    wire_path, group, ranges = step
    change = _own_change(context, wire_path, report)
    yield from change.run(change.move(Reshard(group, ranges, force)))


def collect_counters(context: Context) -> Procedure[None]:
    """Have the owners of spread paths take over what the groups without ranges have counted."""
    for wire_path in sorted(context.shards.spread):
        change = _own_change(context, wire_path, None)
        with suppress(NoNode):
            yield from change.run(change.amend(Reshard(COLLECT)))


def _own_change(context: Context, wire_path: bytes, report: Report | None) -> MapChange:
    caller = messages.reshard(wire_path, wire_path.decode(), SPREAD)
    caller.name, caller.deadline_ms = "move", context.now_ms + PATIENCE_MS
    return MapChange(context, caller, wire_path, report)
