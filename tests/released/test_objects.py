"""Replicated objects that a release stored have the same values in this one.

``stored_objects.py`` made them. A node stores calls and runs them again, so these tests fail if a
call, a shipped class, ``quorate.now()`` or ``quorate.random()`` gives another result than it gave.
"""

import json
import re
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest
from click.testing import CliRunner

from quorate.cli.main import cli
from released.opened import open_store
from released.stored import MovedCluster
from released.stored_objects import shell, values
from support.harness import PATIENCE, wait_until

RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/objects"))
each_release = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
CALL_HEAD_BYTES = 24  # log time, date and seed
RECORD_MARK = b"\xff" * 4
METHOD = re.compile(rb"[a-z_]{3,20}")


def unpack(release: Path, directory: Path) -> Any:
    """Returns what is expected."""
    with ZipFile(release / "objects" / "data.zip") as archive:
        archive.extractall(directory)
    return json.loads((release / "objects" / "expected.json").read_text(encoding="utf-8"))


def options(expected: Any, directory: Path) -> list[str]:
    return [option.format(directory=directory) for option in expected["nodes"]["options"]]


def check(cluster: MovedCluster, then: dict[str, Any], afterwards: list[list[Any]]) -> None:
    """Every node has the recorded values, and further calls go on from them."""
    for node in cluster.nodes.values():
        assert values(node.server, then) == then
    answers = shell(cluster.servers, "".join(f"call {call}\n" for call, _ in afterwards))
    assert [answer["result"] for answer in answers] == [result for _, result in afterwards]


def sized(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def first_methods(snapshot: bytes, class_name: str) -> Iterator[bytes]:
    """The method of the first stored call of each object of a class.

    A record has the class, the base and the calls, each behind its size.
    """
    for rest in snapshot.split(sized(class_name.encode()))[1:]:
        call = rest[4 + int.from_bytes(rest[:4]) :][4 + CALL_HEAD_BYTES :]
        yield call.partition(b" ")[0]


@each_release
def test_calls_lie_in_the_snapshot_and_in_the_log_after_it(release: Path, tmp_path: Path) -> None:
    """On every node, each large object is in both places, and so a restart reads both."""
    calls = unpack(release, tmp_path)["calls"]
    directories = sorted(tmp_path.glob("node-*/data"))
    assert len(directories) == 3
    for directory in directories:
        disk, store, recovered = open_store(directory)
        snapshot = b"".join(store.open_snapshot(recovered.snapshot))
        log = [bytes(e.payload) for e in recovered.entries if e.index > recovered.snapshot.index]
        store.close()
        disk.close()
        for path, (class_name, method) in calls.items():
            if release.name == "7f81bcd":
                assert any(map(METHOD.fullmatch, first_methods(snapshot, class_name))), path
            else:  # from feature level 2 on, a snapshot has the state and no calls
                assert path.encode() + RECORD_MARK in snapshot, path
            asked = f"{class_name}{method} ".encode()
            assert any(sized(path.encode()) in entry and asked in entry for entry in log), path


@pytest.mark.process
@each_release
def test_nodes_go_on_with_the_objects_of_a_release(release: Path, tmp_path: Path) -> None:
    """Three nodes find every field of every object, and serve the calls that were parked."""
    expected = unpack(release, tmp_path)
    with MovedCluster(tmp_path, (1, 2, 3), options(expected, tmp_path)) as cluster:
        cluster.start()
        check(cluster, expected["cluster"], expected["afterwards"]["cluster"])


@pytest.mark.process
def test_classes_leave_level_1_although_a_member_is_down(tmp_path: Path) -> None:
    """Otherwise the nodes themselves would run their calls, and a slow one would stop them."""
    expected = unpack(Path(__file__).parent / "7f81bcd", tmp_path)
    with MovedCluster(tmp_path, (1, 2, 3), options(expected, tmp_path)) as cluster:
        for number in (1, 2):
            cluster.nodes[number].start()
        cluster.wait_serving()

        def has_no_switch_due() -> bool:
            """But for that to a new shipped text, which comes after the class has left level 1."""
            return all(
                not it["waiting"] or it["waiting"].startswith(f"version {it['version'] + 1} waits")
                for it in cluster.leader().status()["objects"]
            )

        wait_until(has_no_switch_due, PATIENCE, "no class waits for node 3")
        cluster.start()
        check(cluster, expected["cluster"], expected["afterwards"]["cluster"])


@pytest.mark.process
@each_release
def test_objects_are_restored_from_a_backup_of_a_release(release: Path, tmp_path: Path) -> None:
    """A restored node has the objects and the parked call of the time of the backup."""
    expected = unpack(release, tmp_path)
    with MovedCluster(tmp_path / "restored", (1,), options(expected, tmp_path)) as cluster:
        arguments = ["snapshot", "restore", str(tmp_path / "backup.q"), "--id", "1"]
        arguments += ["--data", str(cluster.nodes[1].data), "--cluster", cluster.members]
        arguments.append("--skip-wait")
        done = CliRunner().invoke(cli, arguments)
        assert done.exit_code == 0, done.output
        cluster.start()
        check(cluster, expected["backup"], expected["afterwards"]["backup"])
