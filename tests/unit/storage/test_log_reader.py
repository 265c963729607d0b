"""Entries are read back from the files of a log that is written, cut and compacted meanwhile."""

import random

import pytest

from quorate.consensus.entry import Entry, Persist, SnapshotChunk, SnapshotMeta
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage import marks
from quorate.storage.gaps import EntryRange, Place
from support.small_log import open_store


def entry(index: int, epoch: int) -> Entry:
    return Entry(index, epoch, 1, b"%d of %d" % (index, epoch) * 3)


@pytest.mark.sampled
@pytest.mark.parametrize("mark_bytes", [0, 150, 64 << 10])
@pytest.mark.parametrize("seed", range(6))
def test_what_is_read_back_is_the_log_as_it_is_or_nothing(seed, mark_bytes, monkeypatch):
    """Random appends, truncations, snapshots and restarts; read from every entry on."""
    monkeypatch.setattr(marks, "MARK_BYTES", mark_bytes)
    rng, disk = random.Random(seed), VirtualDisk()
    store, _ = open_store(disk)
    log: list[Entry] = []
    first, sequence, kept = 1, 0, 0
    for epoch in range(1, 60):
        steps = []
        for _ in range(rng.choice((1, 1, 3))):
            sequence += 1
            cut = None
            if rng.random() < 0.3 and log and kept < log[-1].index:
                cut = rng.randint(kept + 1, log[-1].index)
                log = [known for known in log if known.index < cut]
            last = log[-1].index if log else first - 1
            fresh = [entry(last + 1 + n, epoch) for n in range(rng.randint(0, 4))]
            log += fresh
            steps.append(Persist(sequence, b"%d" % epoch, cut, fresh))
        store.persist(steps)
        if rng.random() < 0.1 and log and log[-1].index > kept:
            kept = rng.randint(kept + 1, log[-1].index)
            writer = store.begin_snapshot(SnapshotMeta(kept, log[kept - first].epoch, b""))
            writer.write(b"state")
            writer.finish()
            sequence += 1
            store.persist([Persist(sequence, compact_to=kept)])
        elif rng.random() < 0.03 and log:
            meta = SnapshotMeta(log[-1].index + 5, epoch, b"")
            sequence += 1
            store.persist([Persist(sequence, chunk=SnapshotChunk(meta, 0, b"s", True, True))])
            log, first, kept = [], meta.index + 1, meta.index
        elif rng.random() < 0.1:
            store.close()
            store, _ = open_store(disk)
            sequence = 0
        check(store, log, first, kept)


def check(store, log: list[Entry], first: int, kept: int) -> None:
    """From each entry on: all that follow, in parts; only compacted ones may be gone."""
    end = first + len(log) - 1
    for index in range(first, end + 1):
        found = store.read_log(index, end, 1 << 20)
        assert found == (log[index - first :] if found else [])
        assert found or index <= kept
        if found:
            part = store.read_log(index, end, 40)
            assert part == log[index - first :][: len(part)]
            assert 1 <= len(part) <= 3
    assert store.read_log(end + 1, end + 9, 100) == []
    assert store.read_log(max(0, first - 3), first - 1, 100) == []


def test_parts_of_two_logs_are_never_handed_out_as_one(monkeypatch):
    """Entries are replaced while another node's gap is being read: it is read once more."""
    monkeypatch.setattr("quorate.storage.store._READ_BYTES", 1)
    store, _ = open_store(VirtualDisk())
    store.persist([Persist(1, b"vote", entries=[entry(1, 1), entry(2, 1), entry(3, 2)])])
    wanted = EntryRange(Place(1, 1), Place(5, 3))
    cut = Persist(2, None, 3, [entry(3, 3), entry(4, 3), entry(5, 3)])
    read = store.read_log

    def read_and_cut(first, last, bytes_max):
        found = read(first, last, bytes_max)
        if first == 3 and found[0].epoch == 2:
            store.persist([cut])
        return found

    monkeypatch.setattr(store, "read_log", read_and_cut)
    assert store.entries_between(wanted) == [entry(2, 1), entry(3, 3), entry(4, 3)]
