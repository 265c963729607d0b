"""Queues those cross-group commits of one client that would lock the same path.

Locks never wait, so such commits would abort each other, and the more there were, the fewer would
succeed. This is only for speed: the locks decide.
"""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple, TypeVar

from quorate.client.core.groups import messages
from quorate.client.core.groups.commit import end_ms_of
from quorate.client.core.groups.procedure import Await, Context, Procedure, Signal
from quorate.client.core.one_shot_watches import parent_of
from quorate.client.core.requests import Kind, Multi, Request
from quorate.client.errors import ClientClosed, Conflict, ExpiredBefore, shown_path
from quorate.protocol.groups import TRANSACTION_AGE_MS_MAX
from quorate.protocol.shards import ShardMap
from quorate.protocol.zookeeper import OpCode

T = TypeVar("T")

TURN_MS: Final = 200
"""The least time that a running commit holds up the next; a slow one may be stuck elsewhere."""


class QueueKey(NamedTuple):
    """Identifies the queue for a locked path; per set of groups, so an outage stalls no others."""

    groups: frozenset[int]
    group: int
    path: bytes


def keys_of(shards: ShardMap, parts: Sequence[Request[Any]]) -> list[QueueKey]:
    """Return a queue key for each path that the operations lock without having read it.

    Queueing for a path that was read is useless: the earlier commit makes that read stale.
    """
    read = {messages.path_of(part) for part in parts if part.opcode == OpCode.UNCHANGED}
    owners = [messages.owner_of(shards, part) for part in parts]
    groups, keys = frozenset(owners), []
    for part, group in zip(parts, owners, strict=True):
        if part.kind is Kind.WRITE:
            path = messages.path_of(part)
            locked = path if part.opcode == OpCode.SET_DATA else parent_of(path)
            keys.append(QueueKey(groups, group, locked))
    return [key for key in keys if key.path not in read]


class CommitQueue:
    """Runs a client's commits that lock the same path in order, so they do not conflict."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._latest: dict[QueueKey, Signal] = {}
        self._usual_ms = 0  # a moving average of the duration of commits

    @property
    def _turn_ms(self) -> int:
        return max(TURN_MS, 4 * self._usual_ms)

    def run_in_order(self, multi: Multi, commit: Procedure[T]) -> Procedure[T]:
        """Run ``commit`` after this client's earlier commits that lock any of the same paths."""
        context, latest, turn, done = self._context, self._latest, Signal(), Signal()
        keys = keys_of(context.shards, multi.parts)
        if not keys:
            return (yield from commit)
        earlier = {latest[key]: key.path for key in keys if key in latest}
        latest.update(dict.fromkeys(keys, turn))
        context.spawn(self._pass_on(keys, list(earlier), done, turn))
        try:
            yield from self._wait(multi, earlier)
            began_ms = context.now_ms
            result = yield from commit
            took_ms = min(context.now_ms - began_ms, self._turn_ms, TRANSACTION_AGE_MS_MAX)
            self._usual_ms += (took_ms - self._usual_ms + 3) // 4
            return result
        finally:
            done.set()

    def _wait(self, multi: Multi, earlier: dict[Signal, bytes]) -> Procedure[None]:
        """Wait for earlier commits; raise ``Conflict`` if too little time would remain to commit.

        A commit that its timeout interrupts has an unknown outcome, and leaves locks behind.
        """
        context = self._context
        expiries, left_ms = context.expiries, end_ms_of(multi) - context.now_ms
        last_ms = end_ms_of(multi) - min(max(4 * self._usual_ms, TURN_MS // 2), left_ms // 2)
        for signal, path in earlier.items():
            yield Await(signal, last_ms)
            if context.is_closing:
                raise ClientClosed(f"{multi.name}: the client was closed")
            if multi.is_bound and context.expiries != expiries:
                raise ExpiredBefore(f"{multi.name}: the session has expired")
            if context.now_ms >= last_ms:
                raise Conflict(
                    f"{multi.name}: its time ended behind this client's other transactions "
                    f"that change {shown_path(path.decode())} or its children; make fewer at once"
                )

    def _pass_on(
        self, keys: list[QueueKey], earlier: list[Signal], done: Signal, turn: Signal
    ) -> Procedure[None]:
        """Set ``turn`` once the earlier turns have ended and this commit is done or too slow."""
        for signal in earlier:
            yield Await(signal, None)
        yield Await(done, self._context.now_ms + self._turn_ms)
        for key in keys:
            if self._latest.get(key) is turn:
                del self._latest[key]
        turn.set()
