"""Bounds the work that one turn does for clients, so that heartbeats leave between their requests.

Requests are answered on arrival until the turn's work (``tree/limits/work.py``) is spent. From then
on they stay in their client's queue, and the client waits here. While any client waits, work is
*rationed*: it is given out only at the end of each turn, round robin. Clients whose next request is
costly have a queue of their own, so that a ping does not wait for a thousand large listings.

Invariants:
    * a client whose next request waits only for work is in one of the queues, once
    * each rationed turn serves at least one request of each queue
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from quorate.protocol.integers import int32_at
from quorate.protocol.zookeeper import OpCode
from quorate.tree.groups.reads import asked_in
from quorate.tree.limits.work import NAME_WORK
from quorate.tree.state import State
from quorate.tree.store.znode import Znode

SHARES: Final = 32
"""A client's share of a rationed turn; a request that may need more is costly."""

_OPCODE_AT: Final = 8
_VIEW_BYTES: Final = 12  # from its opcode to that of the read inside
_IN_VIEW: Final = int(OpCode.IN_VIEW)
_GET_DATA: Final = int(OpCode.GET_DATA)
_LISTINGS: Final = frozenset({OpCode.GET_CHILDREN, OpCode.GET_CHILDREN2, OpCode.LIST})
_WITH_LISTINGS: Final = _LISTINGS | {OpCode.MULTI_READ}
_WALKS: Final = frozenset({OpCode.GET_ALL_CHILDREN_NUMBER, OpCode.COUNT, OpCode.GET_EPHEMERALS})


class TurnBudget:
    """The work of this turn, and the connections that wait for that of a later one.

    Attributes:
        waiting: the connections in both queues; some may have ended.
        was_spent: the last turn with output has used up its work, or has rationed it.
    """

    def __init__(self, state: State, work_max: int) -> None:
        assert work_max > 0
        self.work = state.work
        self.work.left = self.work_max = work_max
        self.waiting: dict[int, None] = {}
        self.was_spent = False
        self._state = state
        self._share = max(1, work_max // SHARES)
        self._cheap: deque[int] = deque()
        self._costly: deque[int] = deque()
        self._is_rationed = False

    def wait(self, connection: int, is_costly: bool) -> None:
        """Queue a connection whose next request has found the work spent."""
        if connection not in self.waiting:
            self.waiting[connection] = None
            (self._costly if is_costly else self._cheap).append(connection)

    def shares(self) -> Iterator[int]:
        """End a turn: yield the connections that may go on, each while ``work`` has its share."""
        self.was_spent = self.work.left <= 0
        if self._is_rationed:  # or this turn's work is spent already
            for queue in (self._cheap, self._costly):
                left = self.work_max
                while queue and left > 0:
                    connection = queue.popleft()
                    del self.waiting[connection]
                    self.work.left = self._share
                    yield connection
                    left -= self._share - self.work.left
        self._is_rationed = bool(self.waiting)
        self.work.left = 0 if self._is_rationed else self.work_max

    def is_costly(self, frame: bytes) -> bool:
        """Guess whether the answer to a request, which may be malformed, takes over a share."""
        opcode = int32_at(frame, _OPCODE_AT)
        if opcode == _GET_DATA:
            return False
        if opcode == OpCode.FEED:  # a page is as large as a share
            return True
        if opcode == _IN_VIEW and len(frame) >= _VIEW_BYTES + _OPCODE_AT + 4:
            frame = frame[_VIEW_BYTES:]
            opcode = int32_at(frame, _OPCODE_AT)
        names = len(frame)
        if opcode in _WALKS:
            names += len(self._state.znodes)
        elif names * NAME_WORK <= self._share and opcode in _WITH_LISTINGS:
            for kind, path in asked_in(frame, opcode):
                znode = self._state.znodes.loose.get(path)
                if kind in _LISTINGS and isinstance(znode, Znode) and znode.children:
                    names += len(znode.children)
        return names * NAME_WORK > self._share
