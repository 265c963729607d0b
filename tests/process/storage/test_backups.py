"""Backups of real nodes are fresh or say otherwise, and fences rise across restores."""

import json
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

import quorate
from support.harness import HOST, Cluster, Node, SteadyCluster, run_quorate

pytestmark = pytest.mark.process


def save(target: Path, nodes: list[Node], *options: str) -> subprocess.CompletedProcess[str]:
    admin = ",".join(f"{HOST}:{node.admin_port}" for node in nodes)
    return run_quorate("snapshot", "save", str(target), "--admin", admin, *options)


def status(file: Path) -> Any:
    return json.loads(run_quorate("snapshot", "status", str(file), "--json").stdout)


def saved_seconds(node: Node) -> int:
    _, text = node.page("/metrics")
    return int(text.partition("\nquorate_backup_timestamp_seconds ")[2].split()[0])


def fence(node: Node) -> int:
    with quorate.connect_sync(node.server) as client, client.lock("/locks/invoice") as hold:
        return hold.fence


def handshake(node: Node, session: tuple[int, bytes], seen: int = 0) -> tuple[int, bytes]:
    """Open or resume a session, and hang up; return its id (0: expired) and password."""
    with socket.create_connection((HOST, node.client_port), timeout=20) as sock:
        sock.sendall(struct.pack(">iiqiqi16s", 44, 0, seen, 40_000, session[0], 16, session[1]))
        reply = struct.unpack(">iiiqi16s", sock.recv(40, socket.MSG_WAITALL))
    return reply[3], reply[5]


def refill(cluster: Cluster, *command: str) -> None:
    for node in cluster.nodes.values():
        member = "--id", str(node.node_id), "--cluster", cluster.members, "--skip-wait"
        done = run_quorate(*command, str(node.data), *member)
        assert done.returncode == 0, done.stderr
    cluster.start()


def test_a_backup_is_fresh_or_fails_or_says_that_it_is_stale(tmp_path: Path) -> None:
    """A follower that has missed writes saves them. Without a quorum only --stale saves."""
    directory = tmp_path / "backups"
    directory.mkdir()
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        leader, (lagging, other) = cluster.leader(), cluster.followers()
        assert save(directory, [lagging], "--keep", "1").returncode == 0
        (first,) = directory.iterdir()
        znodes = status(first)["znodes"]
        lagging.kill()
        with quorate.connect_sync(leader.server) as client:
            for number in range(20):
                client.create(f"/item-{number}")
        cluster.start()
        assert saved_seconds(lagging) == 0
        began = int(time.time())
        assert save(directory, [lagging], "--keep", "1").returncode == 0
        (fresh,) = directory.iterdir()
        found = status(fresh)
        assert (found["znodes"], found["freshness"]) == (znodes + 20, "fresh")
        assert saved_seconds(lagging) >= began

        lagging.kill()
        other.send(signal.SIGSTOP)
        refused = save(directory, [lagging, leader], "--keep", "1")
        assert (refused.returncode, list(directory.iterdir())) == (1, [fresh])
        assert "no quorum" in refused.stderr
        assert "marked as stale" in save(directory, [leader], "--keep", "1", "--stale").stdout
        (stale,) = set(directory.iterdir()) - {fresh}
        assert (fresh.exists(), status(stale)["freshness"]) == (True, "stale")
        assert saved_seconds(leader) == 0
    member = "--data", str(tmp_path / "new"), "--id", "1", "--cluster", f"1={HOST}:1"
    assert "is stale" in run_quorate("snapshot", "restore", str(stale), *member).stderr


def test_fences_rise_across_two_restores_of_one_backup_and_a_recovery(tmp_path: Path) -> None:
    """No old session can be resumed, also after a snapshot and a restart."""
    backup = tmp_path / "backup"
    restore = "snapshot", "restore", str(backup), "--data"
    with Cluster(tmp_path / "old", size=1) as old:
        old.start()
        session = handshake(old.nodes[1], (0, bytes(16)))
        assert save(backup, [old.nodes[1]]).returncode == 0
        fences = [fence(old.nodes[1]) for _ in range(5)]
    lost = fences[-1]
    with Cluster(tmp_path / "first", size=1) as first:
        refill(first, *restore)
        node = first.nodes[1]
        fences += [fence(node) for _ in range(5)]
        assert handshake(node, session, lost)[0] == 0
        assert save(tmp_path / "again", [node]).returncode == 0
        node.kill()
        first.start()
        assert handshake(node, session, lost)[0] == 0
        assert handshake(node, session, session[0])[0] == 0
    with SteadyCluster(tmp_path / "second") as second:
        refill(second, *restore)
        fences += [fence(node) for node in second.nodes.values()]
        survivor, other = second.followers()
        survivor.kill()
        fences += [fence(other) for _ in range(5)]
    with Cluster(tmp_path / "third", size=1) as third:
        refill(third, "cluster", "recover", str(survivor.data), "--force", "--yes", "--to")
        fences.append(fence(third.nodes[1]))
        assert handshake(third.nodes[1], session, fences[-2])[0] == 0
    assert fences == sorted(set(fences))
    assert fences[-1] < 2**53


def test_the_zxid_jumps_once_although_all_nodes_crash_after_the_floor(tmp_path: Path) -> None:
    """No snapshot has the floor yet, so the next start replays it."""
    backup = tmp_path / "backup"
    with Cluster(tmp_path / "old", size=1) as old:
        old.start()
        session = handshake(old.nodes[1], (0, bytes(16)))
        assert save(backup, [old.nodes[1]]).returncode == 0
        lost = fence(old.nodes[1])
    with SteadyCluster(tmp_path / "new") as new:
        node = new.nodes[1]
        refill(new, "snapshot", "restore", str(backup), "--data")
        first = fence(node)
        assert node.terminate() == 0
        new.kill_all()
        new.start()
        assert lost < first < fence(node) < first + 100
        assert handshake(node, session, lost)[0] == 0
