"""History: a node's log without its payloads, as reported to a prospective leader.

Paxos's promise and ZAB's ACK-E carry everything that their sender has accepted. Payloads would make
these messages as large as the log. Index and epoch identify an entry and all entries before it,
because a primary proposes one entry per index and logs are written in order. So it suffices to
report where each epoch ends; the prospective leader then fetches the entries that it lacks.
"""

from bisect import bisect_left
from typing import NamedTuple

from quorate.consensus.log import Log


class History(NamedTuple):
    """Index and epoch of a log's base, then of the last entry of each epoch.

    Everything up to the base is committed, and cannot be fetched from this log.
    """

    ends: tuple[tuple[int, int], ...]

    @classmethod
    def of(cls, log: Log) -> History:
        """The history of a log."""
        ends = []
        index = log.last_index
        while index > log.base_index:
            ends.append((index, log.epoch_at(index) or 0))
            index = log.first_index_of_epoch_at(index) - 1
        return cls(((log.base_index, log.base_epoch), *reversed(ends)))

    @property
    def base_index(self) -> int:
        """Index of the last entry that the log no longer holds."""
        return self.ends[0][0]

    @property
    def last_index(self) -> int:
        """Index of the last entry."""
        return self.ends[-1][0]

    @property
    def last_epoch(self) -> int:
        """Epoch of the last entry."""
        return self.ends[-1][1]

    def epoch_at(self, index: int) -> int | None:
        """The epoch at ``index``; None before the base and after the end."""
        if not self.base_index <= index <= self.last_index:
            return None
        return self.ends[bisect_left(self.ends, (index, 0))][1]

    def shared_with(self, log: Log) -> int:
        """The last index up to which ``log`` is known to hold the same entries."""
        for end, epoch in reversed(self.ends):
            own_end = log.last_index_of_epoch(epoch)
            if own_end is not None:
                return min(end, own_end)
        return 0
