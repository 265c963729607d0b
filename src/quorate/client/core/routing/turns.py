"""Lets one client's commits that need the same lock go one after the other.

Locks never wait, so such commits would abort each other, and the more there were, the fewer would
succeed. This is only for speed: the locks decide.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, TypeVar

from quorate.client.core.alarms import parent_of
from quorate.client.core.requests import Kind, Multi, Request
from quorate.client.core.routing import messages
from quorate.client.core.routing.commit import end_ms_of
from quorate.client.core.routing.procedure import Await, Context, Procedure, Signal
from quorate.client.errors import ClientClosed, Conflict, shown_path
from quorate.protocol.shards import ShardMap
from quorate.protocol.zookeeper import OpCode

T = TypeVar("T")


class Line(NamedTuple):
    """A lock, for the commits over these groups; those must not wait for another that is down."""

    groups: frozenset[int]
    group: int
    path: bytes


def lines_of(shards: ShardMap, parts: Sequence[Request[Any]]) -> list[Line]:
    """The locks of what these parts change unread. A commit that has read it would wait in vain."""
    read = {messages.path_of(part) for part in parts if part.opcode == OpCode.UNCHANGED}
    owners = [messages.owner_of(shards, part) for part in parts]
    groups, lines = frozenset(owners), []
    for part, group in zip(parts, owners, strict=True):
        if part.kind is Kind.WRITE:
            path = messages.path_of(part)
            locked = path if part.opcode == OpCode.SET_DATA else parent_of(path)
            lines.append(Line(groups, group, locked))
    return [line for line in lines if line.path not in read]


class Turns:
    """For each line, the end of the latest commit in it."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._latest: dict[Line, Signal] = {}

    def in_turn(self, multi: Multi, commit: Procedure[T]) -> Procedure[T]:
        """Run a commit once the earlier ones with any of its locks have ended."""
        context, latest, ended = self._context, self._latest, Signal()
        lines = lines_of(context.shards, multi.parts)
        earlier = {latest[line]: line.path for line in lines if line in latest}
        latest.update(dict.fromkeys(lines, ended))
        try:
            for signal, path in earlier.items():
                yield Await(signal, end_ms_of(multi))
                if context.is_closing:
                    raise ClientClosed(f"{multi.name}: the client was closed")
                if context.now_ms >= end_ms_of(multi):
                    raise Conflict(
                        f"{multi.name}: its time ended behind this client's other transactions "
                        f"that change {shown_path(path.decode())} or its children; "
                        "make fewer at once"
                    )
            return (yield from commit)
        finally:
            for line in lines:
                if latest.get(line) is ended:
                    del latest[line]
            ended.set()
