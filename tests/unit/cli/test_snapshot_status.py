"""``quorate snapshot status``: a backup is read to its end before it is called whole."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from quorate.cli.main import cli
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import SnapshotMeta
from quorate.errors import BadInput, UsageError
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.snapshots import encode_header
from quorate.storage.backup import BackupHead, write_backup
from quorate.tree.tree import Tree

HEAD = BackupHead(
    SnapshotMeta(42, 7, Configuration.of([1, 2, 3]).encode()), "cc" * 16, 3, "2024-05-01T12:00:00Z"
)


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    file = tmp_path / "backup.q"
    with file.open("wb") as out:
        write_backup(out, HEAD, [encode_header(LogState(1), AppliedBatches()), *Tree().snapshot()])
    return file


def status(file: Path, *options: str) -> Result:
    return CliRunner().invoke(cli, ["snapshot", "status", str(file), *options])


def test_what_is_in_a_backup(backup: Path) -> None:
    """For people by name, for programs as JSON; the digest is that of the tree."""
    found = json.loads(status(backup, "--json").output)
    assert (found["index"], found["epoch"], found["members"]) == (42, 7, [1, 2, 3])
    assert (found["cluster_id"], found["node_id"]) == ("cc" * 16, 3)
    assert (found["znodes"], found["sessions"]) == (len(Tree().znodes), 0)
    assert found["digest"] == f"{Tree().digest():x}"
    assert (found["bytes"], found["format_version"]) == (backup.stat().st_size, 1)
    assert "cluster id      cccc" in status(backup).output


def test_what_cannot_be_restored_is_refused(backup: Path, tmp_path: Path) -> None:
    """With the cause: damaged, cut short, something else, or not there."""
    data = backup.read_bytes()
    for changed, message in (
        (data[:-1], "cut short"),
        (data[:-30] + b"x" + data[-29:], "damaged"),
        (data[:9], "cut short"),
        (b"", "not a quorate backup"),
        (b"PK", "not a quorate backup"),
        (b"\x1f\x8b" + data, "not a quorate backup"),
    ):
        backup.write_bytes(changed)
        result = status(backup)
        assert isinstance(result.exception, BadInput), message
        assert message in str(result.exception)
    with pytest.raises(UsageError, match="No such file"):
        raise status(tmp_path / "gone").exception or AssertionError


def test_good_bytes_that_are_no_tree_are_refused(backup: Path) -> None:
    """Whoever wrote them: a restored node would not start."""
    with backup.open("wb") as out:
        write_backup(out, HEAD, [encode_header(LogState(1), AppliedBatches()), b"nonsense"])
    assert "damaged" in str(status(backup).exception)
