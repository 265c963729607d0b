"""``quorate snapshot restore`` of a backup of all groups: an operator's mistakes."""

import json
import zipfile
from pathlib import Path

import pytest

from quorate.cli.common.new_directory import describe_member
from quorate.cli.snapshot.bundle import MANIFEST
from quorate.cli.snapshot.restore import restore_member
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import SnapshotMeta
from quorate.errors import UsageError
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.snapshots import encode_header
from quorate.storage.backup import BackupHead, write_backup
from quorate.storage.identity import load_identity
from quorate.storage.read_only import ReadOnlyDisk
from quorate.tree.tree import Tree
from support.group_trees import Namespace

MEMBERS = "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3"


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    """Of two groups whose logs are equally long."""
    file, groups = tmp_path / "backup", {}
    meta = SnapshotMeta(42, 1, Configuration.of([1]).encode())
    with zipfile.ZipFile(file, "w") as archive:
        for number, tree in Namespace(Tree(), Tree()).trees.items():
            head = BackupHead(meta, str(number) * 32, 1, "2024-05-01T12:00:00Z")
            groups[number] = {"cluster_id": head.cluster_id, "index": 42, "forgotten": []}
            with archive.open(f"group-{number}", "w") as out:
                header = encode_header(LogState(1), AppliedBatches())
                write_backup(out, head, [header, *tree.snapshot()])
        archive.writestr(MANIFEST, json.dumps({"key": "ab" * 16, "groups": groups}))
    return file


def test_a_member_that_got_another_group_is_of_another_cluster(backup: Path, tmp_path: Path):
    """Else it would vote, and could send that group's tree to its peers."""
    found = []
    for node, group in enumerate((1, 1, 2), 1):
        restore_member(backup, group, tmp_path / str(node), describe_member(node, MEMBERS))
        identity = load_identity(ReadOnlyDisk(tmp_path / str(node)))
        found.append((identity.files_id, identity.founding))
    assert found[0] == found[1] != found[2]


def test_a_group_that_the_backup_lacks_is_refused(backup: Path, tmp_path: Path):
    """Nothing is written."""
    with pytest.raises(UsageError, match="holds the groups 1, 2"):
        restore_member(backup, 3, tmp_path / "data", describe_member(1, MEMBERS))
    assert not (tmp_path / "data").exists()
