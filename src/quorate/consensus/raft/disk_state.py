"""What a node has submitted to its disk, and what the disk has confirmed.

Memory is ahead of the disk. All changes of one turn are submitted as one numbered persistence step,
which records the last index that it makes durable. A truncation lowers that index in all
unconfirmed steps, so that a late confirmation never covers removed entries.

Invariant: ``durable_index <= submitted_index``.
"""

from collections import deque

from quorate.consensus.entry import SnapshotChunk


class DiskState:
    """The persistence steps under way, and the changes for the next one."""

    def __init__(self) -> None:
        self.submitted_index = 0
        self.durable_index = 0
        self.sequence = 0  # of the last step that was submitted
        self.persisted_sequence = 0
        self.hard_sequence = 0  # the step that carries the latest term and vote
        self.unconfirmed: deque[list[int]] = deque()  # [sequence, last index it makes durable]

        # For the next step.
        self.is_hard_dirty = False
        self.truncate_from: int | None = None
        self.compact_to: int | None = None
        self.pending_chunk: SnapshotChunk | None = None
        self.is_repair_done = False

        self.is_full = False  # ``space.py``
        self.reject_not_before_ms = 0  # limits rejections while it is full

    @property
    def is_hard_durable(self) -> bool:
        """Whether term and vote as they are now are on disk."""
        return not self.is_hard_dirty and self.persisted_sequence >= self.hard_sequence

    def truncate(self, index: int) -> None:
        """The log lost the entries from ``index`` on: no step makes them durable any more."""
        end = index - 1
        if self.submitted_index > end:
            self.submitted_index = end
            before = self.truncate_from
            self.truncate_from = index if before is None else min(before, index)
        self.durable_index = min(self.durable_index, end)
        for step in self.unconfirmed:
            step[1] = min(step[1], end)

    def confirm(self, sequence: int) -> bool:
        """The steps up to ``sequence`` are durable; return whether that is new."""
        assert sequence <= self.sequence, "confirmed a step that was never submitted"
        if sequence <= self.persisted_sequence:
            return False
        self.persisted_sequence = sequence
        unconfirmed = self.unconfirmed
        while unconfirmed and unconfirmed[0][0] <= sequence:
            self.durable_index = max(self.durable_index, unconfirmed.popleft()[1])
        assert self.durable_index <= self.submitted_index, "more durable than was submitted"
        return True
