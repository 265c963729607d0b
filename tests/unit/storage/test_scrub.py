"""Reading through what nobody reads: what is damage, and what is none."""

import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorate.consensus.entry import Entry, Persist, SnapshotMeta
from quorate.errors import CorruptData, OutOfResources
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.disk import Disk
from quorate.storage.real_disk import RealDisk
from quorate.storage.settings import StorageSettings
from quorate.storage.store import Store


def filled(disk: Disk, *, entries: int) -> Store:
    """A store with a segment for each entry, and a snapshot."""
    settings = StorageSettings(segment_bytes=700, preallocate_bytes=0)
    store, _ = Store.open(
        disk, node_id=1, cluster_id=b"c" * 16, new_directory_id=b"d" * 16, settings=settings
    )
    for index in range(1, entries + 1):
        store.persist([Persist(index, entries=[Entry(index, 1, 1, b"p" * 400)])])
    writer = store.begin_snapshot(SnapshotMeta(1, 1, b"members"))
    writer.write(b"state")
    writer.finish()
    return store


@contextmanager
def no_descriptors() -> Iterator[None]:
    """This process can open nothing meanwhile."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    lowest = os.dup(0)
    os.close(lowest)
    resource.setrlimit(resource.RLIMIT_NOFILE, (lowest, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.parametrize("entries", [1, 3], ids=["snapshot", "log"])
def test_too_many_open_files_are_no_rot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, entries: int
) -> None:
    """What cannot be opened for want of descriptors may be as good as ever."""
    monkeypatch.setattr("quorate.storage.real_disk.sleep", lambda _: None)
    disk = RealDisk(tmp_path)
    store = filled(disk, entries=entries)
    with no_descriptors(), pytest.raises(OutOfResources, match="Too many open files"):
        list(store.scrub())
    assert set(store.scrub()) <= {None}
    store.close()
    disk.close()


def test_a_snapshot_that_somebody_removed_is_damage() -> None:
    """As a file of the log is; else the next start would be the first to know."""
    disk = VirtualDisk()
    store = filled(disk, entries=1)
    name = next(name for name in disk.names() if name.startswith("snapshot-"))
    disk.remove(name)
    assert [damage.path for damage in store.scrub() if damage is not None] == [name]


def test_every_block_of_the_snapshot_is_read() -> None:
    """One changed byte is found."""
    disk = VirtualDisk()
    store = filled(disk, entries=1)
    file = disk.open(next(name for name in disk.names() if name.startswith("snapshot-")))
    byte = file.read(70, 1)
    file.write(70, bytes([byte[0] ^ 1]))
    assert [type(damage) for damage in store.scrub() if damage is not None] == [CorruptData]
