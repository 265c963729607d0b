"""The leader's proposal queue: turns the batches that nodes forward into log entries.

Batches queue up while an entry is being written. They are proposed when the disk is idle or the
other members have committed everything, so a stalled disk on the leader does not stop commits.
``group_commit.py`` may add a short delay.

The proposer starts from the table of applied batches when leadership is established and admits only
the next number of each node, so the entries of one epoch have neither duplicates nor gaps. Batches
that arrive between the election and that moment are held, so that their senders need no timer.

Does not know the engine: it returns payloads, and is told how many of them were committed.

Invariants:
    * nothing is admitted before ``open``; nothing survives ``close``
    * held and queued bytes are bounded; what does not fit is dropped, and its origin resends it
    * the times of entries never decrease, across leaders too (``timekeeper.py``)
    * ``in_flight`` counts entries of this leadership only
"""

from collections import deque
from collections.abc import Callable

from quorate.replication.batch import (
    HEADER_BYTES,
    encode_entry,
    encode_note,
    iterate_sub_batches,
    read_sub_batch,
)
from quorate.replication.group_commit import GroupCommitDelay
from quorate.replication.origins import AppliedBatches


class Proposer:
    """Orders and de-duplicates forwarded batches, and makes entries of them.

    Args:
        queued_bytes_max: maximum size of the queue.
        entry_bytes_max: approximate maximum payload of one entry.

    Attributes:
        foresee: is shown each batch that is queued; true if another is about to follow from it.
    """

    def __init__(self, queued_bytes_max: int, entry_bytes_max: int) -> None:
        self.delay = GroupCommitDelay()
        self.foresee: Callable[[bytes], bool] | None = None
        self.dropped = 0
        self.in_flight = 0  # entries proposed and not delivered yet
        self.queued_bytes = 0
        self._queued_bytes_max = queued_bytes_max
        self._entry_bytes_max = entry_bytes_max
        self._admitted: AppliedBatches | None = None  # None: leadership is not established
        self._held: list[bytes] = []
        self._held_bytes = 0
        self._queue: deque[bytes] = deque()
        self._time_ms = 0
        self._wait_at_last_tick = 0

    @property
    def is_open(self) -> bool:
        """Whether this node is the established leader and admits batches."""
        return self._admitted is not None

    def open(self, applied: AppliedBatches) -> None:
        """Begin to admit batches; all entries of earlier leaders must have been applied."""
        assert self._admitted is None
        assert not self._queue
        self.delay.begin()
        self._time_ms = 0  # its last entry may be lost, and the log's time behind that entry's
        self._admitted = applied.copy()
        held, self._held, self._held_bytes = self._held, [], 0
        for data in held:
            self.admit(data)

    def admitted(self, applied: AppliedBatches) -> AppliedBatches:
        """A copy of this table that also has the batches that were admitted."""
        return (self._admitted or applied).copy()

    def close(self) -> None:
        """Drop all batches when leadership changes; their origins resend them."""
        self._admitted = None
        self._held.clear()
        self._queue.clear()
        self._held_bytes = self.queued_bytes = self.in_flight = 0

    def admit(self, data: bytes) -> None:
        """Queue concatenated sub-batches.

        Raises:
            RemoteProtocolError: malformed; the sub-batches before the damage were admitted.
        """
        admitted = self._admitted
        if admitted is None:
            for _ in iterate_sub_batches(data):
                pass  # validate now, while the error can still be blamed on the sender
            if self._held_bytes + len(data) > self._queued_bytes_max:
                self.dropped += 1
                return
            self._held.append(data)
            self._held_bytes += len(data)
            return
        offset = 0
        while offset < len(data):
            sub = read_sub_batch(data, offset)
            raw = data[offset : offset + HEADER_BYTES + len(sub.payload)]
            offset += len(raw)
            if not admitted.is_next(sub.node, sub.incarnation, sub.number) or (
                self.queued_bytes + len(raw) > self._queued_bytes_max and self._queue
            ):
                self.dropped += 1
                continue
            admitted.record(sub.node, sub.incarnation, sub.number)
            self._enqueue(raw)

    def admit_own(self, node: int, incarnation: int, number: int, raw: bytes) -> None:
        """``admit`` for this node's own next sub-batch, which needs no decoding."""
        admitted = self._admitted
        if admitted is None or not admitted.is_next(node, incarnation, number):
            self.admit(raw)
            return
        admitted.record(node, incarnation, number)
        self._enqueue(raw)

    def _enqueue(self, raw: bytes) -> None:
        self._queue.append(raw)
        self.queued_bytes += len(raw)
        if self.foresee is not None and self.foresee(raw[HEADER_BYTES:]):
            self.delay.hold(self.queued_bytes)

    def put_first(self, raw: bytes) -> None:
        """Queue a sub-batch of node 0 before all others."""
        self._queue.appendleft(raw)
        self.queued_bytes += len(raw)

    def is_due(self, *, is_disk_idle: bool, is_alone: bool) -> bool:
        """Whether the queue should be proposed now.

        Args:
            is_disk_idle: whether everything given to this node's disk is durable.
            is_alone: a cluster of one has no clients on other nodes to wait for.
        """
        if not self._queue or self.delay.is_held or (self.in_flight and not is_disk_idle):
            return False
        return is_alone or self.delay.is_enough(self.queued_bytes, is_round_over=not self.in_flight)

    @property
    def needs_timer(self) -> bool:
        """Whether batches are queued that neither a commit nor a running delay will release."""
        return bool(self._queue) and not self.in_flight and not self.delay.waiting

    def entries(self, now_ms: int) -> list[bytes]:
        """Empty the queue into entry payloads with this time or a later one."""
        payloads: list[bytes] = []
        while self.queued_bytes:
            self._time_ms = max(now_ms, self._time_ms)
            payload = encode_entry(self._time_ms, self.take(self._entry_bytes_max))
            self.in_flight += 1
            self.delay.proposed(len(payload))
            payloads.append(payload)
        return payloads

    def take(self, bytes_max: int) -> list[bytes]:
        """Dequeue the sub-batches of one entry; only the first may exceed ``bytes_max``."""
        taken: list[bytes] = []
        size = 0
        while self._queue and (not taken or size + len(self._queue[0]) <= bytes_max):
            raw = self._queue.popleft()
            size += len(raw)
            taken.append(raw)
        self.queued_bytes -= size
        return taken

    def note(self, now_ms: int, note: bytes) -> bytes:
        """The entry payload for a note, with this time or a later one."""
        self._time_ms = max(now_ms, self._time_ms)
        payload = encode_note(self._time_ms, note)
        self.in_flight += 1
        self.delay.proposed(len(payload))
        return payload

    def committed(self, sizes_bytes: list[int]) -> None:
        """Record that entries of this leadership with these payload sizes were delivered."""
        if sizes_bytes:
            self.in_flight -= len(sizes_bytes)
            assert self.in_flight >= 0
            self.delay.committed(sum(sizes_bytes), self.queued_bytes)
            if not self.in_flight:
                self.delay.round_over()

    def tick(self) -> None:
        """End a delay that has lasted since the last tick: the driver's timer did not fire."""
        self.delay.give_up(self._wait_at_last_tick)
        self._wait_at_last_tick = self.delay.waiting
