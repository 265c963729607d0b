"""The cap on total data: refuses writes that would take the tree past it (docs/limits.md).

Replicas hold the same data, so without a cap they run out of memory together, and again at every
restart. The client's node refuses before the log, so replicas need not agree on the cap or on the
size. It counts its own writes that are on their way, but cannot see those of other nodes.

Requests are parsed only if the bytes on their way could matter for the space that is left.

Invariants:
    * a write that adds nothing is never refused
    * pieces keep the order of the frames
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.protocol.connection import FrameKind, Pieces
from quorate.protocol.integers import int32_at
from quorate.service.growth import WHOLE_RESERVE, Growth, growth_of
from quorate.tree.sessions import Session
from quorate.tree.state import State

NO_CAP: Final = 1 << 60

MARGIN_FACTOR: Final = 64
"""A byte of a request adds at most about 16; unchecked ones may fill a quarter of what is left."""

RESERVE_DIVISOR: Final = 16


class DataCap:
    """Decides which writes still fit.

    Attributes:
        bytes_max: the cap in force; ``NO_CAP`` if there is none.
        refused: how many writes were refused.
    """

    __slots__ = ("_admitted", "_growth_bytes", "_request_bytes", "_state", "bytes_max", "refused")

    def __init__(self, state: State) -> None:
        self.bytes_max = NO_CAP
        self.refused = 0
        self._state = state
        self._admitted: deque[tuple[int, int]] = deque()  # size and growth, oldest first
        self._request_bytes = self._growth_bytes = 0  # their sums

    def check(self, run: bytes, session: Session | None, unapplied_bytes: int) -> Pieces:
        """Split the writes that do not fit out of a run, as ``NO_SPACE``.

        Args:
            run: whole write frames that a client has just sent.
            session: of that client.
            unapplied_bytes: earlier writes of this node that are on their way.
        """
        admitted = self._admitted
        while admitted and self._request_bytes - admitted[0][0] >= unapplied_bytes:
            request_bytes, growth_bytes = admitted.popleft()
            self._request_bytes -= request_bytes
            self._growth_bytes -= growth_bytes
        checked: Pieces = []
        before_bytes = self._growth_bytes
        start = at = size = 0
        while at < len(run):
            stop = at + 4 + int32_at(run, at)
            growth = growth_of(self._state, session, run[at:stop])
            if self._fits(growth):
                self._growth_bytes += growth.added_bytes
                size += stop - at
            else:
                if start < at:
                    checked.append((FrameKind.WRITES, run[start:at]))
                checked.append((FrameKind.NO_SPACE, run[at:stop]))
                self.refused += 1
                start = stop
            at = stop
        if start < at:
            checked.append((FrameKind.WRITES, run[start:]))
        if size:
            self._admitted.append((size, self._growth_bytes - before_bytes))
            self._request_bytes += size
        return checked

    def _fits(self, growth: Growth) -> bool:
        added_bytes = growth.added_bytes
        if not added_bytes:
            return True
        # What a multi frees is not credited: several that are on their way could free the same.
        percent = WHOLE_RESERVE if growth.freed_bytes >= added_bytes else growth.reserve_percent
        reserve_bytes = self.bytes_max // RESERVE_DIVISOR // WHOLE_RESERVE * percent
        expected_bytes = self._state.size_bytes + self._growth_bytes + added_bytes
        return expected_bytes <= self.bytes_max + reserve_bytes
