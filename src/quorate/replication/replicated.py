"""The replicated state of a ``Replica``: state machine, deduplication table and log metadata.

Only log entries change it, so equal entries give equal state, snapshots and digests on every node.
It never depends on a clock, a peer, a disk or the current leader.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from quorate.consensus.configuration import Configuration
from quorate.fast_zlib import crc32
from quorate.replication import removals
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.snapshots import encode_header, split_header
from quorate.replication.state_machine import ApplyContext, StateMachine


class Replicated:
    """State machine, applied batches, time, date and feature level.

    Args:
        state_machine: the state machine.
        level_max: the highest feature level that this release can apply.
    """

    def __init__(self, state_machine: StateMachine, level_max: int) -> None:
        self.state_machine = state_machine
        self.log_state = LogState()
        self._applied = AppliedBatches()
        self._context = ApplyContext()
        self._level_max = level_max
        self._members = Configuration(()).encode()  # as of the last applied entry

    def incarnation_of(self, node: int) -> int:
        """The newest incarnation of this node that the log knows; 0: none."""
        return self._applied.incarnation(node)

    def digest(self) -> int:
        """64-bit digest of everything replicated."""
        own = crc32(self._applied.encode(), self.log_state.time_ms & 0xFFFFFFFF)
        own = crc32(self.log_state.encode(), own)
        return self.state_machine.digest() ^ (own * 0x9E3779B97F4A7C15 & 0xFFFFFFFFFFFFFFFF)

    def export(self) -> tuple[bytes, Iterator[bytes]]:
        """The encoded members and a whole snapshot, as of the last applied entry."""
        return self._members, chain([self._encode_header()], self.state_machine.snapshot())

    def _encode_header(self) -> bytes:
        """The snapshot header, which precedes the state machine's chunks."""
        self.log_state.removed = removals.still_open(self.log_state.removed, self._applied)
        return encode_header(self.log_state, self._applied)

    def _replace(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state with a snapshot.

        Raises:
            CorruptData: the bytes are not a snapshot; the state is undefined.
            ReleaseTooOld: this release cannot apply what follows.
        """
        state, applied, rest = split_header(chunks)
        assert state.time_ms >= self.log_state.time_ms
        self.log_state, self._applied = state, applied
        self._adopt_level()
        self.state_machine.restore(rest)

    def _take_members(self, payload: bytes) -> None:
        """Apply a configuration entry."""
        before, after = Configuration.decode(self._members), Configuration.decode(payload)
        state, self._members = self.log_state, payload
        state.removed = removals.after_change(state.removed, before, after, self._applied)

    def _take_note(self, note: bytes) -> None:
        """Apply a note of a leader."""
        self.log_state.take(note)
        self._adopt_level()

    def _adopt_level(self) -> None:
        self._context.level = self.log_state.level
        self.log_state.refuse_above(self._level_max)
