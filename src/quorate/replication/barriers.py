"""Read barriers waiting for their read index to be applied on this node.

The engine answers a barrier with an index. If leadership changes first, the replica retries the
barrier as soon as a leader is known.

Invariant: ``release`` returns every token exactly once, unless the process ends.
"""

import heapq
from collections.abc import Hashable


class ReadBarriers:
    """Tokens that wait, by index.

    Attributes:
        waiting: a heap of (index, number, token).
        unanswered: tokens to retry.
    """

    def __init__(self) -> None:
        self.waiting: list[tuple[int, int, Hashable]] = []
        self.unanswered: list[Hashable] = []
        self._count = 0

    def add(self, token: Hashable, index: int) -> None:
        """Hold a token until ``index`` is applied."""
        self._count += 1  # so that tokens are never compared
        heapq.heappush(self.waiting, (index, self._count, token))

    def release(self, applied_index: int) -> list[Hashable]:
        """Remove and return the tokens whose index is applied, oldest first."""
        waiting = self.waiting
        released: list[Hashable] = []
        while waiting and waiting[0][0] <= applied_index:
            released.append(heapq.heappop(waiting)[2])
        return released

    def take_unanswered(self) -> list[Hashable]:
        """Remove and return the tokens to retry."""
        unanswered, self.unanswered = self.unanswered, []
        return unanswered
