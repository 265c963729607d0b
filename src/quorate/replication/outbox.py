"""Outbox: batches that this node has submitted but not yet applied, and their retransmission.

Every node, including the leader, numbers its batches and keeps them until they are applied
*locally*. After a leader change or a reconnect it resends them all in order, and ``AppliedBatches``
discards duplicates. So a leader change is invisible to clients of surviving nodes.

A timeout may mean a lost batch or stalled disks, and resending everything would only add load. So
the outbox probes with the oldest batch alone, with backoff. If only that batch is applied, the
leader may lack the rest too, since it accepts nothing out of order; they follow in a growing
window. If more are applied, nothing was lost.

On a slow link, a timeout may also mean that the batches are still on their way. So if much is
pending, the probe waits for read barriers, which queue behind them in both directions.

There, resent batches also delay this node's votes, and its answers to a leader that does not count
batches as answers (``consensus/raft/busy.py``). That leader steps down, and the next one gets the
same batches. So once several leaders in a row have applied nothing, the next one gets only the
probe.

Invariants:
    * numbers are 1, 2, 3 ... ; pending ones are consecutive
    * the batches sent to the current leader are a prefix of the pending ones
    * while nothing is applied, only the oldest batch is resent to the same leader
"""

from collections import deque
from itertools import islice
from typing import Final

from quorate.replication.batch import encode_sub_batch

WAITS_MAX: Final = 4
"""Maximum backoff between probes, in resend intervals."""

FEW_BYTES_MAX: Final = 16 << 10
"""With no more than this pending, a probe waits for no read barrier."""

BARRIERS: Final = 2
"""The first arrives behind a batch, but its answer may leave before the batch is committed."""

GROWTH: Final = 4
"""Factor by which the resend window grows each time all of it has been applied."""

FRUITLESS_MAX: Final = 8
"""How often in a row everything is sent again while nothing is applied."""

_NO_LIMIT: Final = 1 << 60


class Outbox:
    """Numbered batches on their way to the log.

    Args:
        node_id: this node.
        incarnation: which start of this node.
        resend_ms: time without progress before the first probe.
    """

    def __init__(self, node_id: int, incarnation: int, resend_ms: int = 500) -> None:
        self._node_id = node_id
        self._incarnation = incarnation
        self._resend_ms = self._wait_ms = resend_ms
        self._pending: deque[tuple[int, bytes]] = deque()
        self._sent = 0  # number of pending batches sent to the current leader
        self._limit = _NO_LIMIT  # window: maximum number of batches in flight
        self._number_sent = 0  # newest batch sent before the window was limited
        self._fruitless = 0  # resends since a batch was last applied
        self._now_ms = self._progress_ms = self._barrier_ms = 0
        self._barriers_since_ms = -1  # the ``_progress_ms`` to which the next field applies
        self._barriers_due = 0
        self.awaits_barrier = False
        self.number_last = 0
        self.bytes_pending = 0

    def __len__(self) -> int:
        return len(self._pending)

    @property
    def has_unsent(self) -> bool:
        """Whether ``take_unsent`` would return something."""
        return self._sent < len(self._pending) and self._sent < self._limit

    @property
    def number_settled(self) -> int:
        """Number of the newest batch that is no longer pending."""
        return self.number_last - len(self._pending)

    def tick(self, now_ms: int) -> bool:
        """Probe for lost batches if none has been applied for too long.

        Returns:
            Whether to ask for a read barrier, and to call ``on_barrier`` once it is released.
        """
        self._now_ms = now_ms
        if not self._pending or now_ms - self._progress_ms < self._wait_ms:
            return False
        if self._barriers_since_ms != self._progress_ms:  # a new wait: earlier ones prove nothing
            self._barriers_since_ms = self._progress_ms
            self._barriers_due = BARRIERS + self.awaits_barrier
        if self.bytes_pending <= FEW_BYTES_MAX:
            self._probe()
        elif self._barriers_due:
            is_asked, self.awaits_barrier = self.awaits_barrier, True
            return not is_asked
        elif now_ms - self._barrier_ms >= self._resend_ms // 2:  # barriers wait for no disk
            self._probe()
        return False

    def on_barrier(self) -> None:
        """The read barrier that ``tick`` asked for is released."""
        self.awaits_barrier = False
        self._barriers_due -= 1
        self._barrier_ms = self._now_ms

    def submit(self, payload: bytes) -> int:
        """Queue a batch; return its number."""
        if not self._pending:
            self._progress_ms = self._now_ms
        self.number_last += 1
        raw = encode_sub_batch(self._node_id, self._incarnation, self.number_last, payload)
        self._pending.append((self.number_last, raw))
        self.bytes_pending += len(raw)
        return self.number_last

    def applied(self, number: int) -> None:
        """Forget the oldest batch: it was applied on this node."""
        first, raw = self._pending.popleft()
        assert first == number, f"applied batch {number}, but {first} is the oldest pending"
        self.bytes_pending -= len(raw)
        self._progress_ms = self._now_ms
        self._wait_ms = self._resend_ms
        self._fruitless = 0
        if self._limit != _NO_LIMIT:
            self._learn(number)
        if self._sent:
            self._sent -= 1

    def settle(self, number: int) -> None:
        """Forget all batches up to ``number``: a snapshot says that they were applied."""
        while self._pending and self._pending[0][0] <= number:
            self.applied(self._pending[0][0])

    def resend(self) -> None:
        """Mark all pending batches as unsent, after a leader change or a reconnect."""
        if self._sent:
            self._fruitless += 1
        self._sent = self._number_sent = 0
        self._limit = 1 if self._fruitless > FRUITLESS_MAX else _NO_LIMIT
        self._progress_ms = self._now_ms
        self._wait_ms = self._resend_ms

    def take_unsent(self) -> list[tuple[int, bytes]]:
        """Return (number, encoded sub-batch) to send to the present leader, oldest first."""
        count = len(self._pending)
        if count <= self._limit:
            self._limit = _NO_LIMIT
        else:
            count = self._limit
        if count == self._sent + 1:
            fresh = [self._pending[self._sent]]
        else:
            fresh = list(islice(self._pending, self._sent, count))
        self._sent = count
        return fresh

    # ---- retransmission ------------------------------------------------------------------------

    def _probe(self) -> None:
        """Send the oldest batch again, and nothing else before something is applied."""
        number_sent = self.number_settled + self._sent
        if self._limit != _NO_LIMIT:
            number_sent = max(number_sent, self._number_sent)
        self._wait_ms = min(2 * self._wait_ms, WAITS_MAX * self._resend_ms)
        self._progress_ms = self._now_ms
        self._number_sent, self._sent, self._limit = number_sent, 0, 1

    def _learn(self, number: int) -> None:
        """Adjust the window when a batch is applied after a probe."""
        if self._sent > 1:
            return
        if self._sent == 1:  # the leader seems to have only the resent batches
            self._limit *= GROWTH
        else:  # the leader has more than was resent
            self._limit = _NO_LIMIT
            self._sent = max(0, self._number_sent - number + 1)
