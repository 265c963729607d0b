"""How a client has the groups change the map for one path; ``reshard.py`` says what to ask for.

Each group that has to give something up records a request, and its supervisor carries it out. The
client asks them one after the other, and follows their progress until the map shows the result.

Invariant: a request that was recorded and then cancelled is not made again.
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.client.core.groups import messages
from quorate.client.core.groups.commit import end_ms_of
from quorate.client.core.groups.listing import await_map
from quorate.client.core.groups.procedure import Context, Procedure, Role, Send
from quorate.client.core.requests import SYNC_PATH, Request, sync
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
from quorate.protocol.moves import (
    CANCELLED,
    TOO_MANY,
    UNFINISHED_UPGRADE,
    WITHDRAWN,
    Progress,
    Reshard,
)
from quorate.protocol.shards import ShardMap, evened

Report = Callable[[int, Progress], None]
"""A callback that gets a move's source group and progress, whenever the progress changes."""

PATIENCE_MS: Final = 30_000
"""A move that shows progress gets this much more time, unless its caller has a timeout."""

_POLL_MS_MIN: Final = 10
_POLL_MS_MAX: Final = 200
_NOT_DONE: Final = (
    "it was not done in time; all groups must be up (the leader of its group logs the cause)"
)
_SHARE: Final = ". Under an access policy, a team may take only as many as it leaves free"
_UNFIT: Final = "it must be a persistent znode that is no object and is under no quota"


class MapChange:
    """The requests of one call about one path."""

    def __init__(
        self, context: Context, caller: Request[Any], wire_path: bytes, report: Report | None = None
    ) -> None:
        self.context, self.caller, self.wire_path = context, caller, wire_path
        self._report, self._where = report, where_of(caller.name, caller.path)
        self._may_happen = self._is_changed = False
        self._pause_ms = _POLL_MS_MIN

    @property
    def owner(self) -> int:
        """The group that owns the path, by the client's map."""
        return self.context.shards.owner_of(self.wire_path)

    def run(self, steps: Procedure[None]) -> Procedure[None]:
        """Take these steps. If they change the map, return when every group has the new one."""
        try:
            yield from steps
            if self._is_changed:
                yield from self._await_all()
        except QuorateError as error:
            if self._may_happen and not isinstance(error, (Refused, UsageError, OutcomeUnknown)):
                raise as_unknown(error, "it may still happen, and is safe to repeat") from None
            raise

    def soon_ms(self, wait_ms: int) -> int:
        """The end of a wait that the call can do without; it leaves the caller half its time."""
        now_ms = self.context.now_ms
        return now_ms + min(wait_ms, (end_ms_of(self.caller) - now_ms) // 2)

    def ask(self, group: int, asked: Reshard, due_ms: int | None = None) -> Procedure[bool | None]:
        """Send a request; return whether it has cancelled another. None: ask again, by the map."""
        caller = self.caller
        request = messages.reshard(self.wire_path, caller.path, *asked[:2], force=asked.is_forced)
        request.name, request.due_ms = caller.name, due_ms or caller.due_ms
        request.decode = _has_cancelled
        (answer,) = yield [Send(group, Role.MAIN, request)]
        self._may_happen |= isinstance(answer, (bool, OutcomeUnknown))
        if isinstance(answer, (Moved, Conflict, Overloaded, SessionExpired)):
            yield from self._pause()
            return None
        if isinstance(answer, QuotaExceeded):
            raise QuotaExceeded(f"{self._where}: {TOO_MANY}{_SHARE}", caller.path)
        if isinstance(answer, UsageError) and asked.group < SPREAD:  # it knows no amendments
            raise UsageError(f"{self._where}: {UNFINISHED_UPGRADE}")
        if isinstance(answer, UsageError):
            reason = why_not_to(self.context.shards, asked.group) or _UNFIT
            raise UsageError(f"{self._where}: {reason}")
        if isinstance(answer, QuorateError):
            raise answer
        return bool(answer)

    def move(self, asked: Reshard) -> Procedure[None]:
        """Move or spread the path, or move its ranges, unless the map shows that already."""
        while steps := self.steps_of(asked):
            source, part = next(iter(steps.items()))
            self._is_changed = True
            if (yield from self.ask(source, part)) is not None:
                yield from self.follow(source, part)

    def steps_of(self, asked: Reshard) -> dict[int, Reshard]:
        """Return the groups that have yet to give something up, each with its request."""
        shards = self.context.shards
        owners = shards.owners_of_ranges(self.wire_path)
        if asked.ranges:
            return {
                source: asked._replace(ranges=bytes(n for n in asked.ranges if owners[n] == source))
                for source in dict.fromkeys(owners[n] for n in asked.ranges)
                if source != asked.group
            }
        if asked.group == SPREAD and self.wire_path in shards.spread:
            pairs = zip(owners, evened(owners, shards.groups), strict=True)
            return {owner: asked for owner, wanted in pairs if owner != wanted}
        return {} if self.owner == asked.group else {self.owner: asked}

    def follow(self, source: int, part: Reshard) -> Procedure[None]:
        """Wait until a recorded request is done; raises ``Refused`` if it has ended otherwise."""
        context, caller, seen = self.context, self.caller, None
        groups, self._is_changed = context.shards.groups, True
        while True:
            yield from self._pause()
            if source not in self.steps_of(part):
                break
            (listed,) = yield [Send(source, Role.MAIN, messages.moves(caller.due_ms))]
            if isinstance(listed, QuorateError) or source not in self.steps_of(part):
                continue
            found = next((each for each in listed if each.path == self.wire_path), None)
            if found is not None and found.phase == WITHDRAWN:
                raise Refused(f"{self._where}: {found.reason}")
            if found is None or found.group != part.group:
                if groups == context.shards.groups:
                    raise Refused(f"{self._where}: {CANCELLED}")
                return
            if found != seen:
                seen = found
                self._note(source, found)
        self._pause_ms = _POLL_MS_MIN
        caller.deadline_ms = max(caller.deadline_ms, context.now_ms + PATIENCE_MS)

    def _note(self, source: int, progress: Progress) -> None:
        if progress.znodes:
            due_ms = self.context.now_ms + PATIENCE_MS
            self.caller.deadline_ms = max(self.caller.deadline_ms, due_ms)
        if self._report is not None:
            self._report(source, progress)

    def amend(self, asked: Reshard, wait_ms: int = 0) -> Procedure[None]:
        """Have the owner make an amendment."""
        while (yield from self.ask(owner := self.owner, asked)) is None:
            pass
        yield from self.await_amendment(owner, asked.group, wait_ms)

    def await_amendment(self, owner: int, amendment: int, wait_ms: int) -> Procedure[None]:
        """Wait until a recorded amendment is over; with ``wait_ms``, then leave it to the owner."""
        until_ms = self.soon_ms(wait_ms) if wait_ms else None
        self._is_changed |= until_ms is None
        while until_ms is None or self.context.now_ms < until_ms:
            (listed,) = yield [
                Send(owner, Role.MAIN, messages.moves(until_ms or self.caller.due_ms))
            ]
            if isinstance(listed, list) and Progress(self.wire_path, amendment) not in listed:
                return
            yield from self._pause()

    def _pause(self) -> Procedure[None]:
        yield from await_map(self.context, self.caller, self._pause_ms, _NOT_DONE)
        self._pause_ms = min(self._pause_ms * 3 // 2, _POLL_MS_MAX)

    def _await_all(self) -> Procedure[None]:
        """Wait until every group's map is as new as the client's."""
        context, version = self.context, self.context.shards.version
        for group in context.shards.groups:
            while group in context.shards.groups:
                request = messages.page(self.caller, SYNC_PATH, STAT_CURSOR)
                (answer,) = yield [Send(group, Role.MAIN, request)]
                if isinstance(answer, QuorateError):
                    raise as_unknown(answer, f"it is decided, but group {group} may not know yet")
                if answer[0].map_version >= version:
                    break
                yield from await_map(context, self.caller, _POLL_MS_MIN)


def _has_cancelled(frame: bytes, at: int) -> Any:
    return any(frame[at:])


def why_not_to(shards: ShardMap, target: int) -> str:
    """Return why a request cannot have this target; "" if it can."""
    return no_such_group(shards, target) if target > SPREAD and target not in shards.groups else ""


def no_such_group(shards: ShardMap, group: int) -> str:
    """Return the error message for a group number that is not in the shard map."""
    gone = " any more" if shards.has_removed(group) else ""
    return f"there is no group {group}{gone}; the groups are {', '.join(map(str, shards.groups))}"


def barrier(due_ms: int) -> Request[None]:
    """Build a ``sync``, so that the session's next read sees all of its group's commits."""
    request = sync(SYNC_PATH, "")
    request.due_ms = due_ms
    return request
