"""Reads of a path whose children or descendants are in several groups.

Each group keeps a copy of a spread path, and lists the children in its own ranges. The Stat that
callers see is the owner's, with the sums of all copies for ``num_children``, ``cversion`` and
``pzxid``. Each pzxid only rises, so the sum is unchanged only if all of them are.

Invariant: a listing is made of answers that cover each range exactly once.
"""

from collections.abc import Collection, Iterable
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.groups import messages
from quorate.client.core.groups.commit import end_ms_of
from quorate.client.core.groups.procedure import Context, Pause, Procedure, Role, Send
from quorate.client.core.requests import Listing, Pinned, Request
from quorate.client.errors import ClientClosed, Moved, TimedOutBefore, Unreachable, where_of
from quorate.client.values import Acl, Stat, Znode
from quorate.errors import QuorateError
from quorate.protocol.groups import ANY_ZXID, STAT_CURSOR, Page
from quorate.protocol.shards import RANGES
from quorate.protocol.zookeeper import OpCode

RETRY_MS: Final = 20
_DISAGREE: Final = "not all groups have the new shard map; see `quorate groups show`"


def covers_each_range_once(ranges: Iterable[bytes]) -> bool:
    """Whether groups that own these ranges list every child, and none twice."""
    return sorted(b"".join(ranges)) == list(range(RANGES))


def groups_with_copy(context: Context, wire_path: bytes) -> list[int]:
    """Return all groups, each of which has a copy of a spread path; its owner comes first."""
    owner = context.shards.owner_of(wire_path)
    if wire_path not in context.shards.spread:  # not any more
        return [owner]
    return [owner, *sorted(set(context.shards.groups) - {owner})]


def children(context: Context, caller: Request[Any]) -> Procedure[list[str] | Listing]:
    """List a path whose children are spread over groups, retrying while shard maps differ."""
    wire_path = messages.path_of(caller)
    while True:
        groups = groups_with_copy(context, wire_path)
        if caller.opcode == OpCode.GET_CHILDREN:  # it needs no counters
            owners = context.shards.owners_of_ranges(wire_path)
            groups = [each for each in groups if each in owners]
        listed = yield from _list(caller, wire_path, groups)
        if listed is not None:
            break
        yield from await_map(context, caller)
    names, pzxids = listed
    if caller.opcode == OpCode.GET_CHILDREN:
        return names
    checks: list[Request[None]] = [
        Pinned(requests.unchanged(wire_path, caller.path, ANY_ZXID, pzxid), group)
        for group, pzxid in pzxids.items()
    ]
    return Listing(names, checks)


def _list(
    caller: Request[Any], wire_path: bytes, groups: list[int]
) -> Procedure[tuple[list[str], dict[int, int]] | None]:
    """Page through all groups; return the names and pzxids, or None if shard maps differ."""
    cursors = dict.fromkeys(groups, b"")
    names: set[bytes] = set()
    ranges: dict[int, bytes] = {}
    pzxids: dict[int, int] = {}
    while cursors and not caller.is_settled:
        asked = {group: messages.page(caller, wire_path, at) for group, at in cursors.items()}
        answers = yield from _read(asked.items())
        if answers is None:
            return None
        for group, (page, stat) in zip(asked, answers, strict=True):
            if ranges.setdefault(group, page.ranges) != page.ranges:
                return None
            pzxids.setdefault(group, stat.pzxid)
            names.update(page.names)
            cursors[group] = page.cursor
        if not covers_each_range_once(ranges.values()):
            return None
        cursors = {group: cursor for group, cursor in cursors.items() if cursor}
    return sorted([name.decode() for name in names]), pzxids


def with_stat(context: Context, caller: Request[Any]) -> Procedure[Any]:
    """Serve ``get``, ``exists`` or ``get_acl`` of a spread path, merging all groups' Stats."""
    wire_path = messages.path_of(caller)
    while True:
        groups = groups_with_copy(context, wire_path)
        asked = [(group, messages.page(caller, wire_path, STAT_CURSOR)) for group in groups]
        answers = yield from _read([(groups[0], messages.copy_of(caller, caller.due_ms)), *asked])
        if answers is not None and _add_up([page for page, _ in answers[1:]]):
            break
        yield from await_map(context, caller)
    value, copies = answers[0], [stat for _, stat in answers[1:]]
    if isinstance(value, (Znode, Acl)):
        return value._replace(stat=summed(value.stat, copies))
    return summed(value, copies) if isinstance(value, Stat) else value


def _add_up(pages: list[Page]) -> bool:
    """Whether these groups count each child and each change once; a new map can move either."""
    is_one_map = len({page.map_version for page in pages}) == 1
    return is_one_map and covers_each_range_once(page.ranges for page in pages)


def summed(stat: Stat, copies: list[Stat]) -> Stat:
    """Return the owner's Stat of a spread path, with child counters summed over all groups."""
    cversion = sum(copy.cversion for copy in copies)
    return stat._replace(
        num_children=sum(copy.num_children for copy in copies),
        cversion=(cversion + 2**31) % 2**32 - 2**31,
        pzxid=sum(copy.pzxid for copy in copies),
    )


def pzxids_of(
    context: Context, caller: Request[Any], wire_path: bytes, total: int
) -> Procedure[dict[int, int]]:
    """Split ``total``, a spread path's summed pzxid, into the pzxid to check in each group.

    The owner gets the remainder, so all checks pass only if the sum is unchanged.

    Raises:
        Moved: a group does not have its copy yet.
    """
    owner, *others = groups_with_copy(context, wire_path)
    asked = {group: messages.page(caller, wire_path, STAT_CURSOR) for group in others}
    answers = yield from _read(asked.items())
    if answers is None:
        raise Moved(f"{caller.name}: the shard map is changing")
    pzxids = {group: stat.pzxid for group, (_, stat) in zip(others, answers, strict=True)}
    return {owner: max(total - sum(pzxids.values()), 0), **pzxids}


def count(context: Context, caller: Request[Any]) -> Procedure[int]:
    """Count a path's descendants over several groups, retrying until their shard maps agree."""
    wire_path = messages.path_of(caller)
    while True:
        shards = context.shards
        groups = shards.groups_within(wire_path)
        answers = yield from _read([(group, messages.count(caller, wire_path)) for group in groups])
        if answers is not None and all(version == shards.version for version, _ in answers):
            return sum(number for _, number in answers)
        yield from await_map(context, caller)


def await_map(
    context: Context, caller: Request[Any], pause_ms: int = RETRY_MS, reason: str = _DISAGREE
) -> Procedure[None]:
    """Pause once before a retry; raise with ``reason`` if the caller's deadline has passed."""
    where = where_of(caller.name, caller.path)
    if context.is_closing or caller.is_settled:
        raise ClientClosed(f"{where}: the client was closed")
    left_ms = end_ms_of(caller) - context.now_ms
    if left_ms <= 0:
        kind = TimedOutBefore if end_ms_of(caller) == caller.due_ms else Unreachable
        raise kind(f"{where}: {reason}")
    yield Pause(min(pause_ms, left_ms))


def _read(asked: Collection[tuple[int, Request[Any]]]) -> Procedure[list[Any] | None]:
    """Send reads to groups at once; return the answers, or None on ``Moved``. Raises errors."""
    if not asked:
        return []
    answers = yield [Send(group, Role.MAIN, request) for group, request in asked]
    for answer in answers:
        if isinstance(answer, Moved):
            return None
        if isinstance(answer, QuorateError):
            raise answer
    return list(answers)
