"""The requests of a snapshot (``protocol/cuts.py``), and the cut of a single cluster."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.client.core.requests import Kind, Request
from quorate.client.errors import TimedOutBefore, Unsupported
from quorate.protocol.cut_turns import ASK, END, NO_FLOOR, TURN, Turn
from quorate.protocol.cuts import VIEW_IDLE_MS, CutAnswer, encode_cut, encode_in_view, read_answer
from quorate.protocol.extensions import WHO_LACKS_IT
from quorate.protocol.jute import INT, Reader
from quorate.protocol.shards import ShardMap, first_map, read_map
from quorate.protocol.zookeeper import OpCode

NAME: Final = "snapshot"
AGE_MS_MAX: Final = VIEW_IDLE_MS // 2
"""The oldest cut that a snapshot reuses; nodes might drop an older view before it is read."""


class Cut(NamedTuple):
    """A consistent point in time across all groups, at which a snapshot reads.

    Attributes:
        number: identifies the state that each group keeps for this cut, its view.
        shards: the shard map at that time.
    """

    number: int
    shards: ShardMap


class InView[T]:
    """Decodes the reply to a snapshot's read; a router takes the cut and the read from it."""

    def __init__(self, cut: Cut, read: Request[T]) -> None:
        self.cut, self.read = cut, read

    def __call__(self, frame: bytes, at: int) -> T:
        return self.read.decode(frame, at)


def in_view[T](cut: Cut, read: Request[T]) -> Request[T]:
    """Wrap a read so that it sees the tree as it was at ``cut``."""
    body = encode_in_view(cut.number, read.opcode, read.body)
    request = Request(read.name, read.path, (OpCode.IN_VIEW, body), InView(cut, read))
    request.due_ms = read.due_ms
    return request


def of_all_groups(max_age_ms: int, due_ms: int | None) -> Request[Cut]:
    """Build a request for a cut of all groups; the router answers it (``groups/cutter.py``)."""
    request: Request[Any] = turn(NO_FLOOR, min(max_age_ms, AGE_MS_MAX))
    request.due_ms = due_ms
    return request


def cut(number: int, wait_ms: int) -> Request[CutAnswer]:
    """Ask one group to keep its state as view ``number``, and withhold output for ``wait_ms``."""
    part = (OpCode.CUT, encode_cut(number, wait_ms))
    return Request(NAME, "", part, _reading(read_answer), Kind.WRITE)


def map_at(number: int) -> Request[ShardMap]:
    """Build a request for the shard map as it was at the cut with this number."""
    part = (OpCode.IN_VIEW, encode_in_view(number, OpCode.MAP, b""))
    return Request(NAME, "", part, _reading(read_map))


def turn(floor: int, max_age_ms: int, long_wait_ms: int = 0) -> Request[Turn]:
    """Ask the root group for the turn to make a cut, or for a usable cut by another client."""
    body = ASK.pack(floor, max_age_ms) + (INT.pack(long_wait_ms) if long_wait_ms else b"")
    part = (OpCode.TURN, body)  # sent as a read: it must not be numbered
    return Request(NAME, "", part, lambda frame, at: Turn._make(TURN.unpack_from(frame, at)))


def end_turn(counted: int, wait_ms: int, rest_ms: int) -> Request[None]:
    """End a turn: tell the root group the valid cut, if any, and the next cut's wait and pause."""
    part = (OpCode.END_TURN, END.pack(counted, wait_ms, rest_ms))
    return Request(NAME, "", part, lambda _frame, _at: None)


def _reading[T](read: Callable[[Reader], T]) -> Callable[[bytes, int], T]:
    return lambda frame, at: read(Reader(frame, at))


class SingleClusterCut:
    """Gets a cut of a single cluster: send ``request`` and call ``learn`` until ``cut`` is set."""

    def __init__(self, due_ms: int | None) -> None:
        self.cut: Cut | None = None
        self._due_ms = due_ms
        self._floor: int | None = None  # the highest cut number at the first refusal

    def request(self) -> Request[CutAnswer]:
        """Build the next attempt: a cut numbered above the highest that the cluster reported."""
        request = cut((self._floor or 0) + 1, 0)
        request.due_ms = self._due_ms
        return request

    def learn(self, answer: CutAnswer, now_ms: int) -> int:
        """Set ``cut`` if this or another client has made a new one; else return the pause in ms."""
        if answer.is_accepted or (self._floor is not None and answer.mark > self._floor):
            self.cut = Cut(answer.mark, first_map(1))
            return 0
        self._floor = answer.mark
        if self._due_ms is not None and now_ms + answer.retry_ms > self._due_ms:
            raise TimedOutBefore(f"{NAME}: the next cut is not possible within timeout_ms")
        return answer.retry_ms


def unsupported() -> Unsupported:
    """The error for a service that does not know cuts."""
    return Unsupported(f"snapshot: it needs reads at a cut; {WHO_LACKS_IT}")
