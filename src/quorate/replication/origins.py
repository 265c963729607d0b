"""Deduplication table: the last applied batch of each node, for exactly-once apply.

Part of the replicated state: every replica keeps the same table, and snapshots carry it. A node
numbers its batches within its incarnation (one start of its process) and resends them, in order,
until it sees them applied; this table refuses repeats, gaps and anything of an earlier
incarnation. It is the exactly-once record of Raft §8 / dissertation §6.3, with the *node* as the
client: a whole batch of many clients costs one dictionary look-up.

Invariants:
    * incarnations never decrease; within one, applied numbers are 1, 2, 3 ... without gaps
    * the table holds one row per node that ever sent a batch (bounded by the membership)
"""

import struct
from collections.abc import Mapping

from quorate.errors import RemoteProtocolError

_COUNT = struct.Struct(">I")
_ROW = struct.Struct(">IQQ")


class AppliedBatches:
    """The last applied batch of each node."""

    def __init__(self) -> None:
        self._last: dict[int, tuple[int, int]] = {}  # node -> (incarnation, number)

    def is_next(self, node: int, incarnation: int, number: int) -> bool:
        """Whether this is the one batch of its node that may be applied now."""
        known_incarnation, known_number = self._last.get(node, (0, 0))
        if incarnation == known_incarnation:
            return number == known_number + 1
        return incarnation > known_incarnation and number == 1

    def record(self, node: int, incarnation: int, number: int) -> None:
        """Remember a batch as applied; it must be the next one."""
        assert self.is_next(node, incarnation, number)
        self._last[node] = (incarnation, number)

    def advance(self, node: int, incarnation: int, number: int) -> None:
        """In a copy that looks ahead, count this batch and all earlier ones of its node."""
        self._last[node] = (incarnation, number)

    def ahead_of(self, other: AppliedBatches) -> dict[int, int]:
        """The nodes of which this table has later batches, each with its incarnation."""
        return {n: last[0] for n, last in self._last.items() if last > other._last.get(n, (0, 0))}

    def includes(self, other: AppliedBatches, running: Mapping[int, int]) -> bool:
        """Whether no batch of the other table is still to come from these incarnations."""
        return all(
            self._last.get(node, (0, 0)) >= (incarnation, number)
            for node, (incarnation, number) in other._last.items()
            if running.get(node) == incarnation
        )

    def incarnation(self, node: int) -> int:
        """The newest incarnation of this node of which a batch was applied; 0 when none was."""
        return self._last.get(node, (0, 0))[0]

    def newest_incarnation(self) -> int:
        """The highest incarnation of any node in this table; 0 when it is empty."""
        return max((incarnation for incarnation, _ in self._last.values()), default=0)

    def last_number(self, node: int, incarnation: int) -> int:
        """Number of the last applied batch of this incarnation; 0 when none was."""
        known_incarnation, number = self._last.get(node, (0, 0))
        return number if known_incarnation == incarnation else 0

    def copy(self) -> AppliedBatches:
        """Return an independent copy (the leader looks ahead of apply with one)."""
        other = AppliedBatches()
        other._last = dict(self._last)
        return other

    def encode(self) -> bytes:
        """Stable bytes, equal on all replicas."""
        rows = [_ROW.pack(node, *self._last[node]) for node in sorted(self._last)]
        return _COUNT.pack(len(rows)) + b"".join(rows)

    @classmethod
    def decode(cls, data: bytes) -> AppliedBatches:
        """Inverse of ``encode``.

        Raises:
            RemoteProtocolError: the data is malformed; nothing happened.
        """
        try:
            (count,) = _COUNT.unpack_from(data)
            if len(data) != _COUNT.size + count * _ROW.size:
                raise RemoteProtocolError("table of applied batches has a wrong length")
        except struct.error as error:
            raise RemoteProtocolError(f"malformed table of applied batches: {error}") from None
        table = cls()
        for node, incarnation, number in _ROW.iter_unpack(data[_COUNT.size :]):
            table._last[node] = (incarnation, number)
        return table
