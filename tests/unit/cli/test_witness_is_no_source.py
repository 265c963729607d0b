"""A witness keeps no data: nothing can be recovered or restored from what it has."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from quorate.cli.cluster.recover import recover
from quorate.cli.snapshot.restore import command as restore
from quorate.consensus.entry import WITHHELD_BODY, Entry, EntryKind, Persist, SnapshotMeta
from quorate.errors import QuorateError
from quorate.storage.backup import BackupHead, write_backup
from quorate.storage.real_disk import RealDisk
from quorate.storage.settings import StorageSettings
from quorate.storage.store import Store

META = SnapshotMeta(2, 7, b"")


def ask(command, *arguments: object) -> Result:
    """What a command says; its error is that of the command line."""
    return CliRunner().invoke(command, [*map(str, arguments), "--id", "1", "--cluster", "1=a:1"])


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_nothing_is_recovered_from_a_witness(tmp_path: Path, has_snapshot: bool) -> None:
    """Whether its log still goes back to the beginning or not."""
    disk = RealDisk(tmp_path / "witness")
    ids = {"cluster_id": b"c" * 16, "new_directory_id": b"d" * 16}
    store, _ = Store.open(disk, node_id=3, settings=StorageSettings(), **ids)
    kinds = [EntryKind.BATCH] * 2 if has_snapshot else [EntryKind.WITHHELD] * 2
    entries = [Entry(index, 7, kind, b"") for index, kind in enumerate(kinds, 1)]
    store.persist([Persist(1, hard_state=bytes(12), entries=entries)])
    if has_snapshot:
        writer = store.begin_snapshot(META)
        writer.write(WITHHELD_BODY)
        writer.finish()
    store.close()
    disk.close()
    target = tmp_path / "new"
    result = ask(recover, tmp_path / "witness", "--to", target, "--force", "--yes")
    assert isinstance(result.exception, QuorateError)
    assert "is the directory of a witness" in str(result.exception)
    assert not target.exists()


def test_nothing_is_restored_from_the_backup_of_a_witness(tmp_path: Path) -> None:
    """It would be a cluster whose nodes end when they start."""
    backup, target = tmp_path / "backup.q", tmp_path / "new"
    with backup.open("wb") as file:
        head = BackupHead(META, "cc" * 16, 3, "2024-05-01T12:00:00+00:00")
        write_backup(file, head, iter([WITHHELD_BODY]))
    result = ask(restore, backup, "--data", target)
    assert isinstance(result.exception, QuorateError)
    assert "saved from a witness" in str(result.exception)
    assert not target.exists()
