"""Retry timers for objects' waiting commands. Not replicated: the leader proposes each retry."""

from heapq import heapify, heappop, heappush


class Timers:
    """A heap of timers in log time, with at most one timer per object path."""

    def __init__(self) -> None:
        self.due_ms: dict[bytes, int] = {}
        self._heap: list[tuple[int, bytes]] = []  # also holds times that were replaced

    def set(self, path: bytes, due_ms: int) -> None:
        """Set a timer, unless the path has an earlier one."""
        if due_ms < self.due_ms.get(path, due_ms + 1):
            self.due_ms[path] = due_ms
            heappush(self._heap, (due_ms, path))
            if len(self._heap) > 2 * len(self.due_ms) + 100:
                self._heap = [(ms, each) for each, ms in self.due_ms.items()]
                heapify(self._heap)

    def cancel(self, path: bytes) -> None:
        """Remove a path's timer, if it has one."""
        self.due_ms.pop(path, None)

    def take(self, now_ms: int, count_max: int) -> list[bytes]:
        """Remove timers that are due, earliest first; return their paths."""
        paths: list[bytes] = []
        while self._heap and self._heap[0][0] <= now_ms and len(paths) < count_max:
            due_ms, path = heappop(self._heap)
            if self.due_ms.get(path) == due_ms:
                del self.due_ms[path]
                paths.append(path)
        return paths
