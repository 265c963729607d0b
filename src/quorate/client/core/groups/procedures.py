"""Selects the procedure for a request that spans groups, and splits transactions by group."""

from functools import partial
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.groups import listing, messages
from quorate.client.core.groups.commit import FORGETS_MAX, Committer, Part
from quorate.client.core.groups.commit_queue import CommitQueue
from quorate.client.core.groups.procedure import Context, Procedure
from quorate.client.core.groups.reshard import clear_for_delete, reshard
from quorate.client.core.one_shot_watches import parent_of
from quorate.client.core.requests import Multi, OwnersRead, Pinned, ProcedureRequest, Request
from quorate.client.errors import Moved, error_of, shown_path
from quorate.client.values import Stat
from quorate.errors import UsageError
from quorate.protocol.groups import ANY_ZXID, TRANSACTION_GROUPS_MAX
from quorate.protocol.integers import int32_at
from quorate.protocol.jute import INT, LONG, Reader
from quorate.protocol.shards import ShardMap
from quorate.protocol.zookeeper import ANY_VERSION, ErrorCode, OpCode

_CHILDREN: Final = frozenset(map(int, (OpCode.GET_CHILDREN, OpCode.GET_CHILDREN2)))
_WITH_STAT: Final = frozenset(map(int, (OpCode.GET_DATA, OpCode.EXISTS, OpCode.GET_ACL)))
_OF_SPREAD: Final = _CHILDREN | _WITH_STAT | {int(OpCode.SET_ACL)}
_REFUSABLE: Final = frozenset(
    map(int, (OpCode.DELETE, OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_TTL))
)
_FEED: Final = int(OpCode.FEED)
_RESHARD: Final = int(OpCode.RESHARD)
_COUNT: Final = int(OpCode.GET_ALL_CHILDREN_NUMBER)
_HEADS_BYTES: Final = 128 + 8 * FORGETS_MAX
"""The space to reserve in a ``decide`` request for everything but its operations."""


def refusal(shards: ShardMap, request: Request[Any]) -> str:
    """Return why the shard map forbids this create or delete; "" if the request is allowed."""
    if request.opcode not in _REFUSABLE:
        return ""
    path, reason = messages.path_of(request), ""
    if request.opcode != OpCode.DELETE:
        if parent_of(path) in shards.spread and messages.is_sequential(request):
            reason = (
                "its parent is spread, and groups share no counter; "
                "create sequential znodes, locks and queues one level further down"
            )
    elif shards.is_shared(path):
        reason = "it is placed or spread, so no transaction or cache can delete it; use delete()"
    return reason and f"{request.name} {shown_path(request.path)}: {reason}"


def _deletes_shared_path(shards: ShardMap, request: Request[Any]) -> bool:
    """Whether this is a ``delete``, perhaps with a condition, that needs a change of the map."""
    if request.name != "delete":
        return False
    delete = request.parts[-1] if isinstance(request, Multi) else request
    return shards.is_shared(messages.path_of(delete))


def _split_set_acl(body: bytes) -> tuple[bytes, int]:
    """A setACL as a part, which ends at its version, and the data version that it requires.

    Its czxid needs no check, since a znode that was made anew is not spread.
    """
    reader = Reader(body)
    reader.string()
    for _ in range(reader.int32()):
        reader.int32()
        reader.buffer()
        reader.buffer()
    end = reader.at + INT.size
    return body[:end], int32_at(body, end + LONG.size) if len(body) > end else ANY_VERSION


class Procedures:
    """Gives a router the procedure for each request that no single group can answer."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._committer = Committer(context)
        self._queue = CommitQueue(context)

    def of(self, request: Request[Any]) -> Procedure[Any] | None:
        """Return a procedure that serves or refuses a request; None if one group can answer it."""
        context, opcode = self._context, request.opcode
        shards = context.shards
        if _deletes_shared_path(shards, request):
            return clear_for_delete(context, request)
        if isinstance(request, Multi):
            return self._of_multi(request)
        if opcode in _OF_SPREAD:
            if messages.path_of(request) not in shards.spread or isinstance(request, OwnersRead):
                return None
            if opcode in _CHILDREN:
                return listing.children(context, request)
            is_read = opcode in _WITH_STAT
            return listing.with_stat(context, request) if is_read else self._set_acl(request)
        if opcode == _COUNT and len(shards.groups_within(messages.path_of(request))) > 1:
            return listing.count(context, request)
        if opcode == _FEED and len(groups := shards.groups_within(messages.path_of(request))) > 1:
            return _refuse(
                f"feed {shown_path(request.path)}: the subtree is in groups "
                f"{', '.join(map(str, groups))}, which have no common order; open a feed for each "
                "part that one group owns, or place them together"
            )
        if opcode == _RESHARD:
            if isinstance(request, ProcedureRequest):
                work: Procedure[Any] = request.work(context)
                return work
            return reshard(context, request)
        reason = refusal(shards, request)
        return _refuse(reason) if reason else None

    def _of_multi(self, multi: Multi) -> Procedure[Any] | None:
        for part in multi.parts:
            if reason := refusal(self._context.shards, part):
                return _refuse(reason)
        groups = {self._group_of(part) for part in multi.parts}
        is_plain = len(groups) <= 1 and not any(map(self._checks_all_copies, multi.parts))
        return None if is_plain else self._commit(multi)

    def _group_of(self, part: Request[Any]) -> int:
        return messages.owner_of(self._context.shards, part) or self._context.entry_group

    def _checks_all_copies(self, part: Request[Any]) -> bool:
        """Whether ``part`` checks the pzxid of a spread path, which is a sum over all groups."""
        if part.opcode != OpCode.UNCHANGED or isinstance(part, Pinned):
            return False
        wire_path, _, pzxid = _read_unchanged(part)
        return pzxid != ANY_ZXID and wire_path in self._context.shards.spread

    def _commit(self, multi: Multi) -> Procedure[list[str | Stat | None]]:
        commit = self._committer.commit(multi, partial(self._split, multi))
        try:
            results = yield from self._queue.run_in_order(multi, commit)
        except UsageError as error:
            if error.args != error_of(ErrorCode.ACROSS_SHARDS, "transaction", "").args:
                raise
            reasons = [refusal(self._context.shards, part) for part in multi.parts]  # a newer map
            raise UsageError(
                max(reasons)
                or "transaction: one across groups cannot name an object, a path below one, "
                "or one below /zookeeper; do that in a call of its own"
            ) from None
        merged = {part.position: (value, zxid) for part, value, zxid in results}.values()
        multi.zxids = [zxid for _, zxid in merged]
        multi.zxid = multi.zxids[0]
        return [value for value, _ in merged]

    def _split(self, multi: Multi) -> Procedure[list[Part]]:
        """Assign each operation to a group; a check of a spread path's children goes to all."""
        parts = []
        for position, request in enumerate(multi.parts):
            if not self._checks_all_copies(request):
                is_guard = multi.first < 0 and not position and request.opcode == OpCode.CHECK
                parts.append(Part(self._group_of(request), request, position, is_guard))
                continue
            wire_path, mzxid, total = _read_unchanged(request)
            pzxids = yield from listing.pzxids_of(self._context, multi, wire_path, total)
            for group, pzxid in pzxids.items():
                expected = mzxid if group == self._group_of(request) else ANY_ZXID
                check = requests.unchanged(wire_path, request.path, expected, pzxid)
                parts.append(Part(group, check, position))
        self._check_limits(multi, len({part.group for part in parts}))
        return parts

    def _check_limits(self, multi: Multi, groups: int) -> None:
        bytes_max = self._context.request_bytes_max - _HEADS_BYTES
        if groups > TRANSACTION_GROUPS_MAX:
            raise UsageError(
                f"transaction: its paths are in {groups} groups, and at most "
                f"{TRANSACTION_GROUPS_MAX} can commit together; divide it, or place them together"
            )
        if len(multi.body) > bytes_max:
            raise UsageError(
                f"transaction: {len(multi.body):,} bytes is too large; in all groups together it "
                f"may have {bytes_max:,} (request_max, less headers); divide it"
            )
        for part in multi.parts:
            if part.is_ephemeral:
                raise UsageError(
                    f"create {shown_path(part.path)}: a transaction across groups "
                    "cannot create an ephemeral znode; create it in a call of its own"
                )

    def _set_acl(self, request: Request[Any]) -> Procedure[Stat]:
        """Set a spread path's ACL in all groups atomically; only its owner checks versions."""
        wire_path, blind = messages.path_of(request), messages.copy_of(request, None)
        owners = messages.copy_of(request, None)
        owners.body, data_version = _split_set_acl(request.body)
        guards: list[Request[Any]] = [owners]
        if data_version != ANY_VERSION:  # first, because the new ACL may take READ away
            guards.insert(0, requests.check(wire_path, request.path, data_version))
        blind.body = owners.body[:-4] + INT.pack(ANY_VERSION)

        def split() -> Procedure[list[Part]]:
            yield from ()
            if wire_path not in self._context.shards.spread:
                raise UsageError("it is no longer spread")
            owner, groups = self._group_of(request), self._context.shards.groups
            others = [Part(group, blind) for group in groups if group != owner]
            return [Part(owner, each, is_guard=True) for each in guards] + others  # so it is home

        try:
            results = yield from self._committer.commit(request, split)
        except UsageError as error:
            if wire_path in self._context.shards.spread:
                raise
            raise Moved(str(error)) from None  # so it is sent to the owner alone
        copies = [value for _, value, _ in results if isinstance(value, Stat)]
        return listing.summed(copies[0], copies)


def _read_unchanged(part: Request[Any]) -> tuple[bytes, int, int]:
    reader = Reader(part.body)
    return reader.string(), reader.int64(), reader.int64()


def _refuse(reason: str) -> Procedure[None]:
    yield from ()
    raise UsageError(reason)
