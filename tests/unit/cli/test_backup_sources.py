"""``quorate snapshot save`` against scripted nodes: which one it asks, and what it believes."""

import json
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from quorate.cli.cluster.api import Cluster
from quorate.cli.snapshot.save import command
from quorate.cli.snapshot.status import inspect_backup
from quorate.consensus.configuration import Configuration
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.snapshots import encode_header
from quorate.tree.tree import Tree

PAYLOAD = b"".join([encode_header(LogState(1), AppliedBatches()), *Tree().snapshot()])


def page(node: int, **changes: Any) -> dict[str, Any]:
    progress = {"serving": True, "epoch": 4, "applied_index": 9, "report_age_ms": 0}
    return {"node_id": node, "cluster_id": "cc" * 16, **progress, **changes}


@dataclass
class Scripted:
    """A node. ``refusals``: codes with which it answers the next requests that begin so."""

    status: dict[str, Any]
    refusals: dict[str, list[int]] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)

    def answer(self, line: str) -> tuple[int, bytes]:
        self.asked.append(line)
        for begin, codes in self.refusals.items():
            if line.startswith(begin) and codes:
                return codes.pop(), b"refused"
        if "offset" in line:
            return 200, PAYLOAD
        content = self.status
        if line != "GET /status":
            members = Configuration.of([1, 2, 3]).encode().hex()
            content = {**content, "index": content["applied_index"], "configuration": members}
            content |= {"bytes": len(PAYLOAD), "compressed": False}
        return 200, json.dumps(content).encode()


@pytest.fixture
def save(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    def run(nodes: list[Scripted], *options: str) -> Result:
        def request(_: Cluster, address: Any, method: str, target: str, *__: Any) -> Any:
            return nodes[address.port - 1].answer(f"{method} {target}")

        monkeypatch.setattr(Cluster, "request", request)
        monkeypatch.setattr(time, "sleep", lambda _: None)
        admin = ",".join(f"127.0.0.1:{port + 1}" for port in range(len(nodes)))
        return CliRunner().invoke(command, [str(tmp_path / "backup"), "--admin", admin, *options])

    return run


@pytest.mark.parametrize(
    "refusals",
    [{"GET /status": [401]}, {"POST": [503]}, {"POST": [507]}, {"GET /snapshot?": [500] * 3}],
)
def test_the_next_node_is_tried(save: Any, tmp_path: Path, refusals: dict[str, list[int]]) -> None:
    """Whichever step fails. Only the node that gave the backup is told of it."""
    first, second = Scripted(page(1), refusals=refusals), Scripted(page(2))
    assert save([first, second]).exit_code == 0
    found = inspect_backup(tmp_path / "backup")
    assert (found["node_id"], found["freshness"]) == (2, "fresh")
    assert ["POST /snapshot?saved=1" in node.asked for node in (first, second)] == [False, True]


def test_a_download_begins_again_when_its_snapshot_is_replaced(save: Any) -> None:
    """A busy node takes snapshots of its own."""
    assert save([Scripted(page(1), refusals={"GET /snapshot?": [410, 410]})]).exit_code == 0


def test_a_failure_gives_the_reason_of_every_node(save: Any, tmp_path: Path) -> None:
    """And leaves no file."""
    nodes = [Scripted(page(1), refusals={"POST": [503]}), Scripted(page(2, witnesses=[2]))]
    message = str(save(nodes).exception)
    assert "127.0.0.1:1: refused; 127.0.0.1:2: it is a witness" in message
    assert not list(tmp_path.iterdir())


def test_addresses_of_two_clusters_are_refused(save: Any) -> None:
    """Which of them is saved must not depend on which node fails."""
    nodes = [Scripted(page(1)), Scripted(page(1, cluster_id="dd" * 16))]
    assert "different clusters" in str(save(nodes).exception)


def test_a_node_of_a_release_before_0_3_0_is_refused(save: Any) -> None:
    """It might ignore the request for a fresh snapshot."""
    node = Scripted(page(1))
    del node.status["report_age_ms"]
    assert "upgrade them together" in str(save([node]).exception)
    assert node.asked == ["GET /status"]
