"""Fair queueing of client writes under overload.

The log's pipeline is FIFO, so a new write waits for everything in it. It therefore holds only
enough to keep disks and CPUs busy. The rest waits here, where each connection gets an equal share
of the bytes: a light client overtakes heavy ones and waits for the pipeline only.

The algorithm is start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996): a connection is due
when all others have sent as much as it has, and the earliest goes first. A connection that used
less than its share has credit. None starves, because virtual time advances with every turn.

In its turn a connection sends all its queued runs, up to a limit. They are answered together, so
the client's next requests arrive together too; in small groups a write costs twice as much.

The pipeline is bounded in both requests (CPU time) and bytes (disk time); either bound alone would
be wrong for tiny or for large requests. Without overload the queue is empty and costs nothing.

Invariants:
    * runs of one connection leave in arrival order
    * a connection with queued runs is in the heap exactly once; an idle one is remembered only
      until it has full credit, or a little longer
"""

from collections import deque
from collections.abc import Iterable
from heapq import heappop, heappush
from struct import Struct
from typing import Final

from quorate.protocol.integers import int32_at
from quorate.service.batch import FRAMES, FRAMES_HEAD, read_run
from quorate.service.limits.growth import opcode_at
from quorate.tree.multi import WITH_PARTS

PIPELINE_REQUESTS_MAX: Final = 4_096
"""Requests in the pipeline: about 40 ms of work per node, several times the disk latency."""

PIPELINE_CROWDS_MAX: Final = 8
"""Bytes in the pipeline, in multiples of ``overload_bytes``."""

TURN_BYTES: Final = 16 << 10
"""Approximate bytes that a connection sends in its turn; at least one run."""

CREDIT_BYTES: Final = 64 << 10
"""Maximum credit for an unused share."""

_LARGE_BYTES: Final = 512
_PART_BYTES: Final = 32
_IDLE_MAX: Final = 1_000
_LENGTH: Final = Struct(">i")


class FairQueue:
    """Runs that wait for capacity in the log's pipeline.

    Args:
        overload_bytes: overload threshold; with fewer unanswered bytes, writes bypass the queue.

    Attributes:
        is_overloaded: whether new writes must go through this queue.
        count: number of queued runs.
        size_bytes: of their frames; a run that opens a session has none.
    """

    def __init__(self, overload_bytes: int) -> None:
        self.is_overloaded = False
        self.count = 0
        self.size_bytes = 0
        self._waiting: dict[int, deque[tuple[bytes, bytes]]] = {}  # runs by connection
        self._order: list[tuple[int, int, int]] = []  # a heap: due, number, connection
        self._sent: dict[int, int] = {}  # when idle connections would be due
        self._time = 0  # virtual: bytes that each connection could have sent
        self._number = 0
        self._crowd_bytes = self._pipeline_bytes = overload_bytes
        self._has_sent_batch = False  # in this turn

    def next_batch(self, runs: list[tuple[bytes, bytes]], unanswered_bytes: int) -> bytes | None:
        """Move ``runs`` into the queue; return the next batch, or None, which ends the turn.

        One batch per turn: the next one is stored while this one is applied.
        """
        self.add(runs)
        runs.clear()
        self.is_overloaded = self.count > 0
        self._has_sent_batch = not self._has_sent_batch and self.has_capacity(unanswered_bytes)
        return b"".join(self.take(unanswered_bytes)) if self._has_sent_batch else None

    def add(self, runs: Iterable[tuple[bytes, bytes]]) -> None:
        """Queue runs, each as (head, frames)."""
        for run in runs:
            connection = _connection_of(run[0])
            waiting = self._waiting.get(connection)
            if waiting is None:
                waiting = self._waiting[connection] = deque()
                since = self._time - CREDIT_BYTES
                self._queue_up(connection, max(since, self._sent.pop(connection, since)))
            waiting.append(run)
            self.count += 1
            self.size_bytes += len(run[1])

    def has_capacity(self, unanswered_bytes: int) -> bool:
        """Whether to release a batch; ``unanswered_bytes`` covers the queue and the pipeline.

        A quarter of the pipeline must be free, or batches would be tiny. So it holds two batches:
        one is applied while the other is stored.
        """
        in_flight_bytes = unanswered_bytes - self.size_bytes
        return self.count > 0 and in_flight_bytes * 4 <= self._pipeline_bytes * 3

    def take(self, unanswered_bytes: int) -> list[bytes]:
        """Dequeue heads and frames: at least one turn, at most about half a pipeline."""
        taken: list[bytes] = []
        in_flight_bytes = unanswered_bytes - self.size_bytes
        budget = min(self._pipeline_bytes - in_flight_bytes, self._pipeline_bytes // 2)
        size = requests = 0
        while self._order and size < budget and requests < PIPELINE_REQUESTS_MAX // 2:
            due, _number, connection = heappop(self._order)
            self._time = max(self._time, due)
            waiting, end = self._waiting[connection], due + TURN_BYTES
            while waiting and due < end:
                head, frames = waiting.popleft()
                taken += (head, frames)
                due += len(head) + len(frames)
                size += len(frames)
                requests += _count(frames)
                self.count -= 1
            if waiting:
                self._queue_up(connection, due)
            else:
                del self._waiting[connection]
                self._sent[connection] = due
        self.size_bytes -= size
        if requests:
            enough = size * PIPELINE_REQUESTS_MAX // requests
            overload_bytes = self._crowd_bytes
            self._pipeline_bytes = min(
                max(enough, overload_bytes // 4), overload_bytes * PIPELINE_CROWDS_MAX
            )
        if len(self._sent) > 2 * len(self._order) + _IDLE_MAX:
            self._drop_idle()
        return taken

    def _queue_up(self, connection: int, due: int) -> None:
        self._number += 1
        heappush(self._order, (due, self._number, connection))

    def _drop_idle(self) -> None:
        """Drop connections with full credit: they are equivalent to new ones."""
        since = self._time - CREDIT_BYTES
        self._sent = {connection: due for connection, due in self._sent.items() if due > since}


def _connection_of(head: bytes) -> int:
    """The connection of a run; 0 for this node's own runs."""
    if head[0] == FRAMES:
        _kind, _session_id, connection, _length = FRAMES_HEAD.unpack_from(head)
        return int(connection)
    run, _end = read_run(head, 0)
    return getattr(run, "connection", 0)


def _count(frames: bytes) -> int:
    """The number of requests in ``frames``, and a guess at the paths in large transactions."""
    count = position = 0
    end = len(frames)
    while position < end:
        length: int = _LENGTH.unpack_from(frames, position)[0]
        stop = position + 4 + length
        if length > _LARGE_BYTES and _has_parts(frames, position):
            count += min(length // _PART_BYTES, frames.count(b"/", position, stop))
        position = stop
        count += 1
    return count


def _has_parts(frames: bytes, position: int) -> bool:
    head = frames[position : position + _LARGE_BYTES]
    return int32_at(head, opcode_at(head)) in WITH_PARTS
