"""Where clients' writes wait when they ask for more than the log takes.

What is in the log's pipeline goes in the order in which it came, and whoever comes last waits for
all of it. So not much may be there: enough that disks and interpreters never run dry, and no more.
The rest waits here, where the order can still be chosen: each connection gets an equal share of the
bytes. A client that asks for little passes those who ask for much, and waits for the pipeline only.

The order is start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996): a connection's turn is
due when all others have sent as much as it has; the earliest goes first. Whoever used less than his
share has credit, and goes before a thousand others who did not. Nobody starves: with every turn the
time moves on, and whoever waits is due in the end.

In its turn a connection sends all that waits, up to a bound. What is applied together is answered
together, and then the client's next requests come together: in crumbs a write costs twice as much.

How much is enough for the pipeline: a request costs time by itself, and bytes cost time at the
disk. Either bound alone would be wrong for tiny requests or for large ones.

Knows nothing of clients' state; is empty, and costs nothing, while there is no crowd.

Invariants:
    * runs of one connection leave in the order in which they came
    * a connection with runs here has one place in the order; others are remembered only while they
      have no full credit, or a little longer
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from heapq import heappop, heappush
from struct import Struct
from typing import Final

from quorate.service.batch import FRAMES, FRAMES_HEAD, read_run

PIPELINE_REQUESTS_MAX: Final = 4_096
"""Some 40 ms of work for each node, several times what a disk takes."""

PIPELINE_CROWDS_MAX: Final = 8
"""Its bytes, in multiples of what is a crowd."""

TURN_BYTES: Final = 16 << 10
"""About what a connection sends in its turn; at least one run."""

CREDIT_BYTES: Final = 64 << 10
"""So much of an unused share is remembered."""

_IDLE_MAX: Final = 1_000
_LENGTH: Final = Struct(">i")


class FairQueue:
    """Runs that wait for room in the log.

    Args:
        crowd_bytes: with less than this unanswered there is no crowd, and everything goes at once.

    Attributes:
        is_crowded: whether what clients write must come here; else it need not.
        count: how many runs wait.
        size_bytes: of their frames; a run that opens a session has none.
    """

    __slots__ = (
        "_crowd_bytes",
        "_has_shared",
        "_number",
        "_order",
        "_pipeline_bytes",
        "_sent",
        "_time",
        "_waiting",
        "count",
        "is_crowded",
        "size_bytes",
    )

    def __init__(self, crowd_bytes: int) -> None:
        self.is_crowded = False
        self.count = 0
        self.size_bytes = 0
        self._waiting: dict[int, deque[tuple[bytes, bytes]]] = {}  # runs by connection
        self._order: list[tuple[int, int, int]] = []  # a heap: due, number, connection
        self._sent: dict[int, int] = {}  # when connections that do not wait would be due
        self._time = 0  # in bytes that each connection could have sent
        self._number = 0
        self._crowd_bytes = self._pipeline_bytes = crowd_bytes
        self._has_shared = False  # in this turn

    def next_batch(self, runs: list[tuple[bytes, bytes]], unanswered_bytes: int) -> bytes | None:
        """Take new runs out of the list; give what goes now, or nothing, which ends the turn.

        One batch a turn: the next one is stored while this one is applied.
        """
        self.add(runs)
        runs.clear()
        self.is_crowded = self.count > 0
        self._has_shared = not self._has_shared and self.has_capacity(unanswered_bytes)
        return b"".join(self.take(unanswered_bytes)) if self._has_shared else None

    def add(self, runs: Iterable[tuple[bytes, bytes]]) -> None:
        """Let runs wait, as heads and frames."""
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
        """Whether something should go now: what is unanswered is here or in the pipeline.

        With less than a quarter of the pipeline empty it would go in crumbs. So there are two
        batches in it: one is applied while the other is stored.
        """
        in_flight_bytes = unanswered_bytes - self.size_bytes
        return self.count > 0 and in_flight_bytes * 4 <= self._pipeline_bytes * 3

    def take(self, unanswered_bytes: int) -> list[bytes]:
        """Heads and frames of what goes now: one turn at least, about half a pipeline at most."""
        taken: list[bytes] = []
        in_flight_bytes = unanswered_bytes - self.size_bytes
        room = min(self._pipeline_bytes - in_flight_bytes, self._pipeline_bytes // 2)
        size = requests = 0
        while self._order and size < room and requests < PIPELINE_REQUESTS_MAX // 2:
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
            crowd_bytes = self._crowd_bytes
            self._pipeline_bytes = min(
                max(enough, crowd_bytes // 4), crowd_bytes * PIPELINE_CROWDS_MAX
            )
        if len(self._sent) > 2 * len(self._order) + _IDLE_MAX:
            self._forget_the_idle()
        return taken

    def _queue_up(self, connection: int, due: int) -> None:
        self._number += 1
        heappush(self._order, (due, self._number, connection))

    def _forget_the_idle(self) -> None:
        """Connections with full credit are as good as new ones."""
        since = self._time - CREDIT_BYTES
        self._sent = {connection: due for connection, due in self._sent.items() if due > since}


def _connection_of(head: bytes) -> int:
    """Whose run it is; 0 for this node's own."""
    if head[0] == FRAMES:
        _kind, _session_id, connection, _length = FRAMES_HEAD.unpack_from(head)
        return int(connection)
    run, _end = read_run(head, 0)
    return getattr(run, "connection", 0)


def _count(frames: bytes) -> int:
    """How many requests there are."""
    count = position = 0
    end = len(frames)
    while position < end:
        position += 4 + _LENGTH.unpack_from(frames, position)[0]
        count += 1
    return count
