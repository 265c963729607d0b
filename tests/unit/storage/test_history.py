"""Reading archive and log while their node goes on, and where a rewind stops."""

from dataclasses import replace
from itertools import count

import pytest

from quorate.consensus.entry import Entry, EntryKind, Persist, SnapshotChunk, SnapshotMeta
from quorate.errors import UsageError
from quorate.lab.mutants.mutant import replacing
from quorate.lab.simulation.model.disk import VirtualDisk, VirtualFile
from quorate.recording.rewind import BEGINNING, Rewind, Until
from quorate.replication.batch import encode_entry, encode_note
from quorate.replication.log_state import date_note
from quorate.storage.history import History
from quorate.storage.store import Store
from quorate.tree.tree import Tree
from support.mutants import catches
from support.rewinds import ARCHIVING, history_of


class Writer:
    """A node's disk, with about three entries in a segment."""

    def __init__(self, archive_bytes=1 << 20):
        self.disk, self.entries = VirtualDisk(), []
        settings = replace(ARCHIVING, segment_bytes=4_096, archive_bytes=archive_bytes)
        self.store, _ = Store.open(
            self.disk,
            node_id=1,
            cluster_id=b"c" * 16,
            new_directory_id=b"d" * 16,
            settings=settings,
        )

    def append(self, *payloads, kind=EntryKind.NOOP):
        for payload in payloads:
            self.entries.append(Entry(len(self.entries) + 1, 1, kind, payload))
            self.store.persist([Persist(1, entries=self.entries[-1:])])

    def go_on(self):
        self.store.begin_snapshot(SnapshotMeta(len(self.entries), 1, b"")).finish()
        self.store.persist([Persist(1, compact_to=len(self.entries))])
        self.append(*[bytes(1_100)] * 7)


@pytest.mark.parametrize("archive_bytes", [1 << 20, 0])
def test_the_node_may_append_and_move_segments_before_any_read(archive_bytes, monkeypatch):
    """With an archive no entry is missed. Without, the loss is named, and never called damage."""
    read = VirtualFile.read
    for moment in count():
        writer, reads = Writer(archive_bytes), count(-moment)
        writer.append(*[bytes(1_100)] * 7)

        def interrupted(*given, writer=writer, reads=reads):
            if next(reads) == 0:
                writer.go_on()
                writer.go_on()
            return read(*given)

        monkeypatch.setattr(VirtualFile, "read", interrupted)
        history = history_of(writer.disk)
        try:
            found, gap = list(history.entries(0)), history.gap_after(history.reach(0))
        except UsageError as error:
            found, gap = [], str(error)
        monkeypatch.undo()
        assert found == writer.entries[: len(found)]
        assert (len(found) >= 7 and not gap) or (gap and not archive_bytes), (moment, gap)
        assert "damaged" not in gap, moment
        if len(writer.entries) == 7:
            break
    assert moment > 30


def _keeps_the_tail(original, history, *problem):
    committed, history.committed = history.committed, 1 << 60
    original(history, *problem)
    history.committed = committed


@catches(replacing(History, "_note_gap", _keeps_the_tail))
def test_entries_that_a_snapshot_has_replaced_are_a_gap():
    """A deposed leader's last entries get no truncation record if it catches up that way."""
    writer = Writer()
    writer.append(b"committed")
    writer.go_on()
    chunk = SnapshotChunk(SnapshotMeta(20, 2, b""), 0, b"state", last=True, discard_log=True)
    writer.store.persist([Persist(1, chunk=chunk), Persist(2, entries=[Entry(21, 2, 0, b"")])])
    history = history_of(writer.disk)
    assert list(history.entries(0)) == writer.entries[:1]
    assert "lacks the entries 2 to 20 (the node got a snapshot" in history.gap_after(1)


def test_damage_in_the_newest_segment_does_not_pass_for_the_end():
    """Later groups tell it from a write in progress."""
    writer = Writer()
    writer.append(bytes(1_000), bytes(1_000))
    writer.disk.flip(f"wal-{1:016}.q", 500)
    assert "0001.q is damaged at byte" in history_of(writer.disk).gap_after(0)


def test_a_rewind_stops_before_the_first_later_date():
    """After the date has stepped back, only an index reaches the later entries."""
    writer, back = Writer(), encode_note(900_001, date_note(-800_000))
    first, second, third = (encode_entry(time_ms, []) for time_ms in (200_000, 900_000, 900_002))
    writer.append(first, second, back, third, kind=EntryKind.BATCH)
    for until, stop in ((Until(date_ms=200_000), (1, 200_000)), (Until(4), (4, 100_002))):
        rewind = Rewind(BEGINNING, history_of(writer.disk), Tree())
        list(rewind.run(until))
        assert (rewind.index, rewind.date_ms) == stop
