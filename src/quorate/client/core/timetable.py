"""A time for each of many things, at a cost that hardly grows with their number.

Invariants:
    * the top of the heap is never a discarded entry
    * at most half of the heap is discarded entries, and these refer to no key
"""

from heapq import heapify, heappop, heappush
from typing import Any


class Timetable[K]:
    """A priority queue whose keys can be moved and removed. Equal times keep their order.

    Attributes:
        first_ms: the earliest time; None if there is none.
    """

    def __init__(self) -> None:
        self.first_ms: int | None = None
        self._entries: dict[K, list[Any]] = {}  # the time, a serial, and the key or None
        self._heap: list[list[Any]] = []
        self._serial = 0

    def __contains__(self, key: K) -> bool:
        return key in self._entries

    def put(self, key: K, due_ms: int) -> None:
        """Give ``key`` this time, in place of any other."""
        self.discard(key)
        self._serial += 1
        entry = self._entries[key] = [due_ms, self._serial, key]
        heappush(self._heap, entry)
        self.first_ms = self._heap[0][0]

    def discard(self, key: K) -> None:
        """Remove ``key``, if it has a time."""
        if key not in self._entries:
            return
        self._entries.pop(key)[2] = None
        heap = self._heap
        if len(heap) > 2 * len(self._entries):
            self._entries = dict(self._entries)  # a dict does not shrink by deletions
            heap[:] = self._entries.values()
            heapify(heap)
        while heap and heap[0][2] is None:
            heappop(heap)
        self.first_ms = heap[0][0] if heap else None

    def take_due(self, now_ms: int) -> list[K]:
        """Remove and return the keys whose time has come, the earliest first."""
        due: list[K] = []
        while self.first_ms is not None and self.first_ms <= now_ms:
            due.append(self._heap[0][2])
            self.discard(due[-1])
        return due
