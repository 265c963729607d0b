"""The requests of a snapshot (``protocol/cuts.py``), and the cut of a single cluster."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Generic, NamedTuple, TypeVar

from quorate.client.core.requests import Kind, Request
from quorate.client.errors import TimedOutBefore, Unsupported
from quorate.protocol.cut_turns import ASK, END, NO_FLOOR, TURN, Turn
from quorate.protocol.cuts import VIEW_IDLE_MS, CutAnswer, encode_cut, encode_in_view, read_answer
from quorate.protocol.jute import Reader
from quorate.protocol.shards import ShardMap, first_map, read_map
from quorate.protocol.zookeeper import OpCode

T = TypeVar("T")

NAME: Final = "snapshot"
AGE_MS_MAX: Final = VIEW_IDLE_MS // 2
"""An older cut would leave its reader too little time."""


class Cut(NamedTuple):
    """One instant of all groups.

    Attributes:
        number: names its view in each group.
        shards: the map at that instant.
    """

    number: int
    shards: ShardMap


class InView(Generic[T]):
    """The decoder of a read in a view. It also tells a router what to read, and as of when."""

    def __init__(self, cut: Cut, read: Request[T]) -> None:
        self.cut, self.read = cut, read

    def __call__(self, frame: bytes, at: int) -> T:
        return self.read.decode(frame, at)


def in_view(cut: Cut, read: Request[T]) -> Request[T]:
    """The same read, as of a cut."""
    body = encode_in_view(cut.number, read.opcode, read.body)
    request = Request(read.name, read.path, (OpCode.IN_VIEW, body), InView(cut, read))
    request.due_ms = read.due_ms
    return request


def of_all_groups(max_age_ms: int, due_ms: int | None) -> Request[Cut]:
    """What a caller gives a router for a cut; ``routing/cutter.py`` answers it."""
    request: Request[Any] = turn(NO_FLOOR, min(max_age_ms, AGE_MS_MAX))
    request.due_ms = due_ms
    return request


def cut(number: int, wait_ms: int) -> Request[CutAnswer]:
    """Open a view in one group, whose nodes then withhold their output this long."""
    part = (OpCode.CUT, encode_cut(number, wait_ms))
    return Request(NAME, "", part, _reading(read_answer), Kind.WRITE)


def map_at(number: int) -> Request[ShardMap]:
    """The shard map as of a cut."""
    part = (OpCode.IN_VIEW, encode_in_view(number, OpCode.MAP, b""))
    return Request(NAME, "", part, _reading(read_map))


def turn(floor: int, max_age_ms: int) -> Request[Turn]:
    """Ask the root for a turn, or for another's cut. As a read it is repeated, not numbered."""
    part = (OpCode.TURN, ASK.pack(floor, max_age_ms))
    return Request(NAME, "", part, lambda frame, at: Turn._make(TURN.unpack_from(frame, at)))


def end_turn(counted: int, wait_ms: int, rest_ms: int) -> Request[None]:
    """Tell the root which cut has counted, if any, and how and when to make the next."""
    part = (OpCode.END_TURN, END.pack(counted, wait_ms, rest_ms))
    return Request(NAME, "", part, lambda _frame, _at: None)


def _reading(read: Callable[[Reader], T]) -> Callable[[bytes, int], T]:
    return lambda frame, at: read(Reader(frame, at))


class Alone:
    """Gets a cut of a single cluster, where each counts: send ``request`` until there is one."""

    def __init__(self, due_ms: int | None) -> None:
        self.cut: Cut | None = None
        self._due_ms = due_ms
        self._floor: int | None = None  # the mark in the first refusal

    def request(self) -> Request[CutAnswer]:
        """The next attempt."""
        request = cut((self._floor or 0) + 1, 0)
        request.due_ms = self._due_ms
        return request

    def learn(self, answer: CutAnswer, now_ms: int) -> int:
        """Take its answer; return the pause before the next. Another caller's cut will do."""
        if answer.is_accepted or (self._floor is not None and answer.mark > self._floor):
            self.cut = Cut(answer.mark, first_map(1))
            return 0
        self._floor = answer.mark
        if self._due_ms is not None and now_ms + answer.retry_ms > self._due_ms:
            raise TimedOutBefore(f"{NAME}: the next cut is not possible within timeout_ms")
        return answer.retry_ms


def unsupported() -> Unsupported:
    """The error for a service that does not know cuts."""
    return Unsupported(
        "snapshot: it needs quorate at feature level 2; `quorate status` names the member that "
        "holds it back, because it is down or older. ZooKeeper has no such reads"
    )
