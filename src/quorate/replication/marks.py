"""Marks: the log's record of what each member has acknowledged.

A member's *mark* is a committed entry that it had on its disk. Peers find a reverted data directory
by it (``consensus/raft/forgetting.py``). The leader writes all marks as one note, at most once a
second. Acknowledgements of these notes alone cause no further one, so an idle cluster falls quiet.

    note = a sub-batch of node 0 with: kind u8 (9), era u32, then node u32, epoch u64, index u64 ...

A mark is true whether or not its note is ever committed, so a node that starts uses the last one in
its log. Marks of another era (``replication/incarnations.py``) are about other directories.
"""

from collections.abc import Sequence
from struct import Struct
from typing import Final

from quorate.consensus.engine import NO_MARK, EngineStatistics, Mark
from quorate.consensus.entry import Entry, EntryKind
from quorate.replication.batch import first_note_in

MARK_EVERY_MS: Final = 1_000
MARKS_MAX: Final = 1_000
"""So many fit into a snapshot's header."""

_KIND: Final = 9
_HEAD: Final = Struct(">BI")
_ROW: Final = Struct(">IQQ")


def is_marks_note(note: bytes) -> bool:
    """Whether a batch of node 0 holds marks."""
    return len(note) > _HEAD.size and note[0] == _KIND and len(note) % _ROW.size == _HEAD.size


def encode_marks(era: int, marks: dict[int, Mark]) -> bytes:
    """The note for these marks."""
    rows = [_ROW.pack(node, *marks[node]) for node in sorted(marks)[:MARKS_MAX]]
    return b"".join([_HEAD.pack(_KIND, era), *rows])


def decode_marks(note: bytes, era: int) -> dict[int, Mark]:
    """The marks in a note by node; none if it is empty or of another era."""
    if not is_marks_note(note) or _HEAD.unpack_from(note)[1] != era:
        return {}
    return {node: Mark(epoch, last) for node, epoch, last in _ROW.iter_unpack(note[_HEAD.size :])}


def highest_mark(note: bytes) -> int:
    """The highest index in a note with marks, of whichever era; 0 for any other note."""
    if not is_marks_note(note):
        return 0
    return max(mark.last for mark in decode_marks(note, _HEAD.unpack_from(note)[1]).values())


def last_marks_note(entries: Sequence[Entry]) -> bytes:
    """The newest note with marks in these entries; empty if there is none."""
    for entry in reversed(entries):
        if entry.kind == EntryKind.BATCH and is_marks_note(note := first_note_in(entry.payload)):
            return note
    return b""


class MarkWriter:
    """Decides when the leader writes marks.

    Args:
        node_id: this node.
        era: the cluster's.

    Attributes:
        due_ms: when to call ``note``.
    """

    def __init__(self, node_id: int, era: int) -> None:
        self.era = era
        self.due_ms = 0
        self._node_id = node_id
        self._is_in_flight = False
        self._first_index = 0  # entries from here on are of this node's leadership
        self._note_index = 0  # of the last note that was applied
        self._other_index = 0  # of the last other entry before it

    def lead(self, now_ms: int, applied_index: int) -> None:
        """Start leading; the first entry of the epoch has been applied."""
        self.due_ms = now_ms + MARK_EVERY_MS
        self._is_in_flight = False
        self._first_index = applied_index

    def noted(self, index: int) -> None:
        """The entry at this index, a note with marks, was applied."""
        self._is_in_flight = False
        if index != self._note_index + 1:
            self._other_index = index - 1
        self._note_index = index

    def note(self, engine: EngineStatistics, recorded: bytes, applied_index: int) -> bytes:
        """The note for an established leader to propose now; empty: none.

        Args:
            engine: the leader's.
            recorded: the last note that was applied.
            applied_index: the leader's.
        """
        if self._is_in_flight or not engine.peers:
            return b""
        held = {peer.node_id: peer.match_index for peer in engine.peers}
        held[self._node_id] = engine.durable_index
        wanted = self._other_index if applied_index == self._note_index else applied_index
        before = decode_marks(recorded, self.era)
        marks: dict[int, Mark] = {}
        for node, index in held.items():
            mark, last = before.get(node, NO_MARK), min(index, engine.commit_index)
            if last > mark.last and last >= self._first_index:
                self._is_in_flight |= mark.last < wanted
                mark = Mark(engine.epoch, last)
            if mark.last:
                marks[node] = mark
        return encode_marks(self.era, marks) if self._is_in_flight else b""
