"""The leader's next entry: what gathers for it, and when it goes.

While an entry is on its way to this disk the next one gathers; when the disk is idle, or everything
proposed has been committed by the others, what gathered goes at once. A stalled disk of the leader
therefore does not stop commits. ``group_commit.py`` makes an exception for clients that take turns.

Refuses to know the engine: it gives payloads, and is told how many of them were committed.

Invariants:
    * times of entries never fall; a leadership begins with one that is not before the last entry
      applied (``timekeeper.py``)
    * ``in_flight`` counts entries of this leadership only
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.replication.batch import encode_entry, encode_note
from quorate.replication.group_commit import GroupCommitDelay
from quorate.replication.intake import Intake
from quorate.replication.origins import AppliedBatches


class Proposer:
    """Makes entries of what this leader's intake holds.

    Args:
        intake_bytes_max: most bytes that may wait.
        entry_bytes_max: about the most payload of one entry.
    """

    __slots__ = (
        "_entry_bytes_max",
        "_gathering",
        "_time_ms",
        "_waited_at_tick",
        "in_flight",
        "intake",
    )

    def __init__(self, intake_bytes_max: int, entry_bytes_max: int) -> None:
        self.intake = Intake(intake_bytes_max)
        self.in_flight = 0  # entries proposed and not delivered yet
        self._entry_bytes_max = entry_bytes_max
        self._gathering = GroupCommitDelay()
        self._time_ms = 0
        self._waited_at_tick = 0

    def begin(self, applied: AppliedBatches) -> None:
        """Leadership is established: admit what was held, and what comes."""
        self._gathering.begin()
        self.intake.open(applied)

    def end(self) -> None:
        """Another leadership: nothing of this one counts."""
        self.intake.close()
        self.in_flight = 0

    def is_due(self, *, is_disk_idle: bool, is_alone: bool) -> bool:
        """Whether what gathered should go now.

        Args:
            is_disk_idle: whether all that this node's disk was given is durable.
            is_alone: a cluster of one has no clients elsewhere to wait for.
        """
        if not self.intake or (self.in_flight and not is_disk_idle):
            return False
        return is_alone or self._gathering.is_enough(
            self.intake.bytes_gathered, is_round_over=not self.in_flight
        )

    def entries(self, now_ms: int) -> Iterator[bytes]:
        """Everything that gathered, as payloads of entries with this time or a later one."""
        while self.intake:
            self._time_ms = max(now_ms, self._time_ms)
            payload = encode_entry(self._time_ms, self.intake.take(self._entry_bytes_max))
            self.in_flight += 1
            self._gathering.proposed(len(payload))
            yield payload

    def note(self, now_ms: int, note: bytes) -> bytes:
        """The payload of an entry for a note, with this time or a later one."""
        self._time_ms = max(now_ms, self._time_ms)
        payload = encode_note(self._time_ms, note)
        self.in_flight += 1
        self._gathering.proposed(len(payload))
        return payload

    def committed(self, sizes_bytes: list[int]) -> None:
        """Entries of this leadership with payloads of these sizes were delivered."""
        if sizes_bytes:
            self.in_flight -= len(sizes_bytes)
            assert self.in_flight >= 0
            self._gathering.committed(sum(sizes_bytes), self.intake.bytes_gathered)
            if not self.in_flight:
                self._gathering.round_over()

    # ---- waiting for more ----------------------------------------------------------------------

    @property
    def needs_a_moment(self) -> bool:
        """Whether what gathered is not due, no commit will change that, and nobody was asked to."""
        return bool(self.intake) and not self.in_flight and not self._gathering.waiting

    def wait(self) -> int:
        """Begin to wait; ``stop_waiting`` is to be called with this number in a moment."""
        return self._gathering.wait()

    def stop_waiting(self, wait: int) -> None:
        """The moment is over: what there is goes."""
        self._gathering.give_up(wait)

    def tick(self) -> None:
        """End a wait that the last tick saw already: nobody called in a moment."""
        self._gathering.give_up(self._waited_at_tick)
        self._waited_at_tick = self._gathering.waiting
