"""Bytes of logs flip: found, repaired by the others, nothing lost, even if all are damaged at once.

No person does anything: once the node is killed and started by whoever watches it, once it finds
the damage itself while it runs.
"""

from pathlib import Path

import pytest

from faults.clients import Clients
from faults.workloads.steady import SteadyWrites
from faults.workloads.writers import Pipelines
from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process

OPTIONS = ["--segment-size", "256KiB", "--snapshot-every", "64MiB"]


def flip_in_the_middle(node: Node, part: float = 0.5) -> str:
    """Change one byte of the oldest file of the log, so far in; it is not the one in use."""
    segments = sorted(node.data.glob("wal-*.q"))
    assert len(segments) > 2, segments
    with segments[0].open("r+b") as file:
        file.seek(int(segments[0].stat().st_size * part))
        byte = file.read(1)
        file.seek(-1, 1)
        file.write(bytes([byte[0] ^ 0x10]))
    return segments[0].name


def fill(server: str, count: int) -> None:
    """Enough log for several files."""
    with client(server) as kazoo:
        for number in range(count):
            kazoo.create(f"/fill-{number}", bytes(20_000))


def is_repaired(node: Node) -> bool:
    page = node.status()
    return bool(page and page["serving"] and page["role"] in ("follower", "leader"))


@pytest.mark.parametrize("is_found_running", [False, True], ids=["at-restart", "while-running"])
def test_pl_4_a_flipped_byte_in_the_log_is_repaired_from_peers_under_load(
    tmp_path: Path, *, is_found_running: bool
) -> None:
    """The damaged node comes back whole; every acknowledged write is there, once."""
    options = [*OPTIONS, "--scrub-every", "500ms" if is_found_running else "1h"]
    with SteadyCluster(tmp_path, options=options) as cluster:
        cluster.start()
        fill(cluster.nodes[1].server, 60)
        cluster.wait_quiet_log()  # the victim must have the files
        victim = cluster.followers()[0]
        others = [node.server for node in cluster.nodes.values() if node is not victim]
        with Clients(others, [SteadyWrites, Pipelines], rate=100) as clients:
            name = flip_in_the_middle(victim)
            if not is_found_running:
                victim.kill()
                victim.start()
            wait_until(lambda: f"{name} is damaged at byte" in victim.log, PATIENCE, "it is found")
            wait_until(lambda: "the log is repaired" in victim.log, PATIENCE, "it is repaired")
            wait_until(lambda: is_repaired(victim), PATIENCE, "it serves")
            clients.wait_answers(50)
        assert clients.check(others) == []
        assert not (victim.data / "repair.q").exists()
        # It counts again: with another node gone the two that are left are a majority.
        gone = next(node for node in cluster.nodes.values() if node is not victim)
        gone.kill()
        rest = next(node for node in cluster.nodes.values() if node not in (victim, gone))
        assert clients.check([rest.server]) == []
        with client(victim.server) as kazoo:
            kazoo.create("/after", b"")
            assert len(kazoo.get("/fill-0")[0]) == 20_000


def test_pl_4_a_follower_whose_last_group_looks_torn_catches_up(tmp_path: Path) -> None:
    """The same leader sends again what the follower had acknowledged and cut at its start."""
    with SteadyCluster(tmp_path, options=OPTIONS) as cluster:
        cluster.start()
        leader, victim = cluster.leader(), cluster.followers()[0]
        with client(leader.server) as kazoo:
            kazoo.create("/before", b"kept")
        cluster.wait_quiet_log()
        before = leader.status()
        victim.kill()
        (segment,) = victim.data.glob("wal-*.q")
        with segment.open("r+b") as file:
            file.seek(len(file.read().rstrip(b"\0")) - 1)
            file.write(b"\0")
        victim.start()
        wait_until(lambda: is_repaired(victim), PATIENCE, "it serves again")
        with client(victim.server) as kazoo:
            kazoo.sync("/")
            assert kazoo.get("/before")[0] == b"kept"
        assert "is damaged" not in victim.log
        assert leader.status()["epoch"] == before["epoch"]


@pytest.mark.parametrize("is_clean_stop", [True, False], ids=["stopped", "killed"])
def test_ra_4_all_logs_damaged_at_different_places_come_back_without_a_person(
    tmp_path: Path, *, is_clean_stop: bool
) -> None:
    """A majority at once, and no node whole: each gets the entries that it lacks from another."""
    with SteadyCluster(tmp_path, options=OPTIONS) as cluster:
        cluster.start()
        fill(cluster.nodes[1].server, 60)
        with Clients(cluster.servers.split(","), [SteadyWrites, Pipelines], rate=100) as clients:
            clients.wait_answers(100)
        cluster.wait_quiet_log()
        for node in cluster.nodes.values():
            if is_clean_stop:
                node.terminate()
            else:
                node.kill()
        before = {node: log_of(node) for node in cluster.nodes.values()}
        for node, part in zip(cluster.nodes.values(), (0.2, 0.5, 0.8), strict=True):
            flip_in_the_middle(node, part)
            assert log_of(node) != before[node]
        cluster.start(60)
        for node in cluster.nodes.values():
            node.wait_logged("the log is repaired")
            assert "does not vote until its peers" not in node.log
            assert not (node.data / "repair.q").exists()
            assert clients.check([node.server]) == []
        oldest = min(before[cluster.nodes[1]])
        assert all(log_of(node)[oldest] == before[node][oldest] for node in before)


def test_a_founder_that_was_alone_is_repaired_by_those_who_came_later(tmp_path: Path) -> None:
    """Its log begins with itself alone, and just that part cannot be read any more."""
    with SteadyCluster(tmp_path, size=1) as cluster:
        cluster.start()
        for number in (2, 3):
            later = cluster.newcomer(number)
            later.start()
            cluster.wait_member(later)
        first = cluster.nodes[1]
        with client(first.server) as kazoo:
            kazoo.create("/before", b"")
        assert first.terminate() == 0
        (segment,) = sorted(first.data.glob("wal-*.q"))[:1]
        with segment.open("r+b") as file:
            file.write(bytes(512))
        first.start()
        wait_until(lambda: is_repaired(first), PATIENCE, "it serves again")
        with client(first.server) as kazoo:
            kazoo.sync("/")
            assert kazoo.exists("/before")


def log_of(node: Node) -> dict[str, bytes]:
    """The files of its log."""
    return {path.name: path.read_bytes() for path in node.data.glob("wal-*.q")}
