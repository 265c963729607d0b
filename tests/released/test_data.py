"""This release opens what earlier ones stored: data directories and backups, with nothing missing.

``stored.py`` made them.
"""

import json
import re
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest
from click.testing import CliRunner

import quorate
from quorate.cli.main import cli
from released.opened import OpenedNodes
from released.stored import MovedCluster, listing
from support.releases import LAST

HERE = Path(__file__).parent
ARCHIVES = sorted(HERE.glob("*/*.zip"))
NAMES = [f"{path.parent.name}-{path.stem}" for path in ARCHIVES]
BACKUPS = [path for path in ARCHIVES if path.stem == "restored"]
SHORT = HERE / LAST / "single.zip"
CONFIG = "/zookeeper/config"
MEMBER = re.compile(r"server\.(\d+)=.*:([a-z]+)")


def expected(archive: Path) -> Any:
    """The state of its nodes when they stopped."""
    found = json.loads((archive.parent / "stored.json").read_text(encoding="utf-8"))
    return found[archive.stem]


@pytest.mark.parametrize("archive", ARCHIVES, ids=NAMES)
def test_directories_of_a_release_open_whole(archive: Path, tmp_path: Path) -> None:
    """Every znode, the last zxid and the digest are what they were, on every node.

    A snapshot of it has the same bytes: a leader sends it to followers of the older release.
    """
    ZipFile(archive).extractall(tmp_path)
    opened = OpenedNodes(tmp_path)
    for node in opened.nodes.values():
        assert node.writes_snapshot_that_it_read()
    opened.run_until_settled()
    for node in opened.nodes.values():
        assert node.state() == expected(archive)
    opened.close()
    again = OpenedNodes(tmp_path)  # including what this release has written
    again.run_until_settled()
    assert [node.state() for node in again.nodes.values()] == [expected(archive)] * len(again.nodes)
    again.close()


@pytest.mark.parametrize("archive", BACKUPS, ids=lambda path: path.parent.name)
def test_a_backup_of_a_release_can_be_restored(archive: Path, tmp_path: Path) -> None:
    """``quorate snapshot restore`` makes a directory with the state at the time of the backup."""
    backup, data = ZipFile(archive).extract("backup.q", tmp_path), tmp_path / "node-1" / "data"
    arguments = ["snapshot", "restore", backup, "--data", str(data), "--id", "1"]
    done = CliRunner().invoke(cli, [*arguments, "--cluster", "1=127.0.0.1:2281"])
    assert done.exit_code == 0, done.output
    opened = OpenedNodes(tmp_path)
    opened.run_until_settled()
    assert opened.nodes[1].state() == expected(archive)
    opened.close()


@pytest.mark.process
@pytest.mark.parametrize(
    "archive",
    [pytest.param(it, marks=[pytest.mark.short] if it == SHORT else []) for it in ARCHIVES],
    ids=NAMES,
)
def test_real_nodes_go_on_in_directories_of_a_release(archive: Path, tmp_path: Path) -> None:
    """Clients find every znode, ephemerals included, and sequential names go on."""
    ZipFile(archive).extractall(tmp_path)
    node_ids = tuple(int(path.name.removeprefix("node-")) for path in tmp_path.glob("node-*"))
    with MovedCluster(tmp_path, node_ids) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.servers, auth=("super", "test")) as client:
            client.sync("/")
            found, then = listing(client), expected(archive)
            del then["zxid"], then["digest"]
            members = found.pop(CONFIG)[0], then.pop(CONFIG)[0]  # it soon has the new addresses
            assert MEMBER.findall(members[0]) == MEMBER.findall(members[1]) != []
            assert found == then
            taken = max(path for path in then if path.startswith("/queue/"))
            assert client.create("/queue/q-", sequential=True) > taken
