"""Directories made from an old one or from a backup begin above every incarnation in it."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from quorate.cli.cluster.recover import recover
from quorate.cli.snapshot.restore import command as restore
from quorate.consensus.entry import Entry, EntryKind, Persist, SnapshotMeta
from quorate.replication.batch import encode_entry, encode_sub_batch
from quorate.replication.incarnations import era_of, start_of
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.snapshots import encode_header
from quorate.storage.backup import BackupHead, write_backup
from quorate.storage.identity import Identity, load_identity, save_identity
from quorate.storage.real_disk import RealDisk
from quorate.storage.settings import StorageSettings
from quorate.storage.store import Store
from quorate.tree.tree import Tree

MEMBERS = "1=a:1,2=b:2"
META = SnapshotMeta(5, 7, b"")


def snapshot(*incarnations: int) -> Iterator[bytes]:
    """A state whose table names these incarnations, of nodes 1, 2, ..."""
    applied = AppliedBatches()
    for node, incarnation in enumerate(incarnations, 1):
        applied.record(node, incarnation, 1)
    yield encode_header(LogState(1), applied)
    yield from Tree().snapshot()


def batch(index: int, incarnation: int) -> Entry:
    payload = encode_entry(1, [encode_sub_batch(2, incarnation, 1, b"x")])
    return Entry(index, 7, EntryKind.BATCH, payload)


def directory(path: Path, *, own: int = 1, saved: int = 1, logged: int = 1) -> Path:
    """A stopped node's, with incarnations at the three places where there are any."""
    disk = RealDisk(path)
    save_identity(disk, Identity(b"c" * 16, 3, b"d" * 16, own - 1))
    store, _ = Store.open(
        disk,
        node_id=3,
        cluster_id=b"c" * 16,
        new_directory_id=b"d" * 16,
        settings=StorageSettings(),
    )
    store.persist([Persist(1, hard_state=bytes(12), entries=[batch(n, 1) for n in range(1, 7)])])
    writer = store.begin_snapshot(META)
    for chunk in snapshot(1, saved):
        writer.write(chunk)
    writer.finish()
    store.persist([Persist(2, entries=[batch(7, logged)])])
    store.close()
    disk.close()
    return path


def recovered(source: Path, target: Path, node_id: int = 1) -> Identity:
    arguments = [str(source), "--to", str(target), "--id", str(node_id), "--cluster", MEMBERS]
    result = CliRunner().invoke(recover, [*arguments, "--force", "--yes"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return identity_of(target)


def identity_of(path: Path) -> Identity:
    disk = RealDisk(path)
    identity = load_identity(disk)
    disk.close()
    assert identity is not None
    return identity


@pytest.mark.parametrize(
    "places",
    [{}, {"own": 5 << 40}, {"saved": (5 << 40) + 1}, {"logged": (5 << 40) + 9}],
    ids=["nowhere", "identity", "snapshot", "log"],
)
def test_recovery_begins_the_next_era(places: dict[str, int], tmp_path: Path) -> None:
    """Wherever the highest incarnation is; all members that are made from it begin alike."""
    source = directory(tmp_path / "old", **places)
    first = recovered(source, tmp_path / "one", 1)
    second = recovered(source, tmp_path / "two", 2)
    assert first.incarnation == second.incarnation
    assert era_of(first.incarnation) == (6 if places else 1)
    assert start_of(first.incarnation) == 0  # so the first start is start 1
    again = recovered(tmp_path / "one", tmp_path / "again")
    assert era_of(again.incarnation) == era_of(first.incarnation) + 1


def test_a_backup_begins_the_next_era(tmp_path: Path) -> None:
    """The table in the backup says which eras there were."""
    backup = tmp_path / "backup.q"
    head = BackupHead(META, "cc" * 16, 3, "2024-05-01T12:00:00+00:00")
    with backup.open("wb") as file:
        write_backup(file, head, snapshot(1, (3 << 40) + 7, 2))
    made = [tmp_path / "one", tmp_path / "two"]
    for node_id, path in enumerate(made, 1):
        arguments = ["--data", str(path), "--id", str(node_id), "--cluster", MEMBERS]
        result = CliRunner().invoke(restore, [str(backup), *arguments], catch_exceptions=False)
        assert result.exit_code == 0, result.output
    assert {identity_of(path).incarnation for path in made} == {4 << 40}
