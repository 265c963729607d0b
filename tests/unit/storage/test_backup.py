"""Backup files and directories made from them: whole, or refused."""

import io
from dataclasses import replace
from hashlib import sha256

import pytest

from quorate.consensus.entry import Entry, EntryKind, SnapshotMeta
from quorate.errors import BadInput, UsageError
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.backup import BackupHead, read_backup, write_backup
from quorate.storage.identity import load_identity, save_identity
from quorate.storage.settings import StorageSettings
from quorate.storage.store import Store
from quorate.storage.transplant import NewDirectory, Source, transplant

HEAD = BackupHead(SnapshotMeta(42, 7, b"members"), "cc" * 16, 3, "2024-05-01T12:00:00+00:00")
CHUNKS = [b"first", b"", b"second" * 10, b"third"]
NEW = NewDirectory(2, b"d" * 16, b"new members")


def backup() -> bytes:
    file = io.BytesIO()
    assert write_backup(file, HEAD, CHUNKS) == 70
    return file.getvalue()


def read(data: bytes) -> tuple[BackupHead, list[bytes]]:
    head, chunks = read_backup(io.BytesIO(data), "backup.q")
    return head, list(chunks)


def test_what_is_saved_reads_back():
    """Head and chunks, the empty one left out."""
    assert read(backup()) == (HEAD, [b"first", b"second" * 10, b"third"])


def test_every_flip_is_refused():
    """No byte may change unnoticed."""
    data = backup()
    for at in range(len(data)):
        for mask in (0x01, 0xFF):
            damaged = bytearray(data)
            damaged[at] ^= mask
            with pytest.raises(BadInput):
                read(bytes(damaged))


def test_every_cut_and_every_addition_is_refused():
    """A copy that broke off, or two files in one."""
    data = backup()
    for size in range(len(data)):
        with pytest.raises(BadInput):
            read(data[:size])
    with pytest.raises(BadInput):
        read(data + b"x")


OLD = b"o" * 16
CLUSTER = b"c" * 16


def open_store(disk: VirtualDisk) -> tuple[Store, object]:
    """As at the first start, once the founders have agreed on a cluster id."""
    identity = load_identity(disk)
    assert identity is not None
    assert not identity.is_founded
    save_identity(disk, identity.founded(CLUSTER, [(1, b"p" * 16)]))
    return Store.open(
        disk,
        node_id=2,
        cluster_id=CLUSTER,
        new_directory_id=b"x" * 16,
        settings=StorageSettings(),
    )


def test_a_directory_from_a_backup_opens_as_the_new_member_with_the_new_members():
    """Another identity, a much higher incarnation, the snapshot, the new configuration."""
    disk = VirtualDisk()
    assert transplant(disk, NEW, Source(OLD, HEAD.meta, CHUNKS, incarnation=1 << 40)) == 42
    store, recovered = open_store(disk)
    meta = SnapshotMeta(42, 7, b"new members")
    assert (recovered.snapshot, recovered.entries, recovered.damage) == (meta, [], None)
    assert b"".join(store.open_snapshot(meta)) == b"".join(CHUNKS)
    identity = load_identity(disk)
    assert identity is not None
    assert identity.directory_id == NEW.directory_id
    assert identity.incarnation == (1 << 40) + 1
    assert identity.is_transplanted


def test_founders_that_an_earlier_release_restored_have_another_source():
    """They would not raise the zxid, so no cluster is founded with them."""
    earlier = f"quorate source 1\n{OLD.hex()} (42, 7) 0\n".encode() + NEW.configuration
    digest = Source(OLD, HEAD.meta, CHUNKS).digest(NEW.configuration)
    assert digest != sha256(earlier).digest()[:16]


def test_entries_behind_the_snapshot_end_with_the_new_membership():
    """Whatever the old entries said about members, the last word counts."""
    old = [Entry(index, 7, EntryKind.BATCH, b"x") for index in range(40, 46)]
    disk = VirtualDisk()
    assert transplant(disk, NEW, Source(OLD, HEAD.meta, CHUNKS, old, b"vote")) == 46
    _, recovered = open_store(disk)
    assert [entry.index for entry in recovered.entries] == [43, 44, 45, 46]
    assert recovered.entries[-1] == Entry(46, 7, EntryKind.CONFIGURATION, b"new members")
    assert recovered.hard_state == b"vote"


def test_what_was_made_from_the_same_source_is_known_by_it():
    """Directories of several members agree, whatever their ids; other ends and members do not."""
    end = Entry(43, 7, EntryKind.BATCH, b"x")
    source = Source(OLD, HEAD.meta, CHUNKS, [end])
    same = Source(OLD, HEAD.meta, [], [end])
    assert source.digest(b"members") == same.digest(b"members")
    others = [
        Source(b"x" * 16, HEAD.meta, CHUNKS, [end]),
        Source(OLD, HEAD.meta, CHUNKS),
        Source(OLD, HEAD.meta, CHUNKS, [replace(end, epoch=8)]),
        Source(OLD, HEAD.meta, CHUNKS, [end], incarnation=1 << 40),
    ]
    digests = {other.digest(b"members") for other in others} | {source.digest(b"other members")}
    assert len(digests - {source.digest(b"members")}) == 5


def test_a_directory_that_holds_something_is_refused():
    """Nothing is overwritten by mistake."""
    disk = VirtualDisk()
    transplant(disk, NEW, Source(OLD, HEAD.meta, CHUNKS))
    before = disk.counts().operations
    with pytest.raises(UsageError, match="not empty"):
        transplant(disk, NEW, Source(OLD, HEAD.meta, CHUNKS))
    assert disk.counts().operations == before
