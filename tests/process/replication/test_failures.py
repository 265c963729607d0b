"""Nodes are killed and fed rubbish; clients and data must not notice."""

import resource
import signal
import socket
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from faults.clients import Clients
from faults.nemesis import Nemesis
from faults.workloads.steady import SteadyWrites, steady_writes
from faults.workloads.writers import Pipelines
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, wait_until
from support.kazoo_client import client
from support.ports import HOST

pytestmark = pytest.mark.process

# A failover within half of this election timeout did not wait for it. How long one takes is
# measured by ``python bench leader-loss``.
ELECTION_SECONDS = 40
GAP_MS_MAX = ELECTION_SECONDS * 1000 / 2
PATIENT_STOP = ("--drain-timeout", "10m")


def change_leaders(directory: Path, depose: Callable[[Node], None]) -> None:
    """Depose three leaders in a row; a client on a follower must see neither error nor timeout."""
    with SteadyCluster(directory, election_seconds=ELECTION_SECONDS) as cluster:
        for _ in range(3):
            cluster.start()
            with steady_writes(cluster.followers()[0].server) as writer:
                writer.mark()
                depose(cluster.leader())
                writer.wait_answers(50)
            assert writer.errors == []
            assert writer.gap_ms < GAP_MS_MAX


@pytest.mark.short
def test_losing_the_leader_is_invisible_on_surviving_nodes(tmp_path: Path) -> None:
    """kill -9 of the leader: a client on a follower sees no error and waits for no timeout."""
    change_leaders(tmp_path, Node.kill)


def test_ra_10_leadership_moves_on_request_without_a_gap(tmp_path: Path) -> None:
    """RA-10: asked through the admin API, leadership moves; a client on a follower sees nothing."""

    def transfer(leader: Node) -> None:
        assert leader.post("/cluster/transfer") == 200

    change_leaders(tmp_path, transfer)


def test_a_hung_leader_is_replaced_and_comes_back_as_follower(tmp_path: Path) -> None:
    """PL-10: SIGSTOP of the leader: the others go on without an error; SIGCONT disturbs nobody."""
    with SteadyCluster(tmp_path, election_seconds=3) as cluster:
        cluster.start()
        hung = cluster.leader()
        with steady_writes(cluster.followers()[0].server) as writer:
            hung.send(signal.SIGSTOP)
            writer.wait_answers(50)
            hung.send(signal.SIGCONT)
            wait_until(
                lambda: (hung.status() or {}).get("role") == "follower", PATIENCE, "it follows"
            )
            writer.wait_answers(50)
        assert writer.errors == []
        assert cluster.leader() is not hung


def test_no_acknowledged_write_is_lost_and_none_applied_twice(tmp_path: Path) -> None:
    """RA-4: after kill -9 of all nodes under load, everything acknowledged is there, once."""
    rounds = []
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        nemesis = Nemesis(cluster, seed=7)
        for _ in range(3):
            with Clients(cluster.servers.split(","), [SteadyWrites, Pipelines]) as clients:
                clients.wait_answers(50)
                time.sleep(nemesis.rng.uniform(0, 0.5))
                with nemesis.fault("kill all"):
                    clients.stop.set()
            rounds.append(clients)
            assert [problem for each in rounds for problem in each.check()] == []


def test_a_clean_stop_of_the_leader_transfers_leadership(tmp_path: Path) -> None:
    """SIGTERM of the leader exits 0, and a client on a follower sees neither error nor gap."""
    with SteadyCluster(tmp_path, 3, PATIENT_STOP, ELECTION_SECONDS) as cluster:
        cluster.start()
        leader = cluster.leader()
        with steady_writes(cluster.followers()[0].server) as writer:
            writer.mark()
            assert leader.terminate() == 0
            writer.wait_answers(50)
            assert writer.gap_ms < GAP_MS_MAX
        assert writer.errors == []
        assert "transferred leadership to node" in leader.log


RUBBISH = [
    b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    b"\xff\xff\xff\xff" + bytes(64),
    b"\x7f\xff\xff\xff" + b"x" * 1000,
    b"\x00\x00\x00\x04\x00\x00\x00\x00" * 100,
    bytes(range(256)) * 64,
    b"\x00",
]


def test_rubbish_hurts_nobody_else(tmp_path: Path) -> None:
    """Garbage, huge frames and half-open connections on every port: the others go on."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        leader = cluster.leader()
        with steady_writes(leader.server) as writer:
            half_open = [
                socket.create_connection((HOST, port), timeout=PATIENCE)
                for port in _ports(leader)
                for _ in range(20)
            ]
            for port in _ports(leader):
                for rubbish in RUBBISH:
                    _throw(port, rubbish)
            writer.wait_answers(100)
            for sock in half_open:
                sock.close()
        assert writer.errors == []
        assert cluster.leader() is leader
        assert all(node.is_running for node in cluster.nodes.values())


def _ports(node: Node) -> tuple[int, int, int]:
    return node.client_port, node.peer_port, node.admin_port


def _throw(port: int, rubbish: bytes) -> None:
    """Send and leave, whatever the node does with it."""
    with socket.create_connection((HOST, port), timeout=PATIENCE) as sock:
        try:
            sock.sendall(rubbish)
            sock.shutdown(socket.SHUT_WR)
            sock.settimeout(0.2)
            while sock.recv(65536):
                pass
        except OSError:
            return


def test_a_failed_disk_stops_the_node_and_the_others_go_on(tmp_path: Path) -> None:
    """When a write fails, the node exits with 4 and says so; nobody else notices."""
    with SteadyCluster(tmp_path, options=["--segment-size", "4MiB"]) as cluster:
        cluster.start()
        victim = cluster.nodes[3].process
        assert victim is not None
        limit = 3 << 20  # larger files cannot be written: write() fails with EFBIG
        resource.prlimit(victim.pid, resource.RLIMIT_FSIZE, (limit, limit))
        with client(cluster.nodes[1].server) as kazoo:
            for number in range(60):
                kazoo.create(f"/big-{number}", bytes(100_000))
            assert cluster.nodes[3].wait() == 4
            kazoo.create("/after", b"")
        assert "CRITICAL node 3: the disk cannot be used any more" in cluster.nodes[3].log


def test_without_free_descriptors_those_who_are_connected_go_on(tmp_path: Path) -> None:
    """When accept fails for want of descriptors, old clients work and new ones come in later."""
    with Cluster(tmp_path, size=1) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        assert node.process is not None
        with steady_writes(node.server) as writer:
            open_files = len(list(Path(f"/proc/{node.process.pid}/fd").iterdir()))
            limits = (open_files + 4, 4096)
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
            crowd = [socket.create_connection((HOST, node.client_port)) for _ in range(20)]
            writer.wait_answers(100)
            for sock in crowd:
                sock.close()
            with client(node.server) as kazoo:
                kazoo.create("/late", b"")
        assert writer.errors == []
        assert node.terminate() == 0


def test_a_second_signal_quits_at_once(tmp_path: Path) -> None:
    """While a clean stop waits for a quorum that never comes, a second SIGTERM ends it."""
    with SteadyCluster(tmp_path, 3, PATIENT_STOP, ELECTION_SECONDS) as cluster:
        cluster.start()
        leader, (first, second) = cluster.leader(), cluster.followers()
        for node in (first, second):
            node.send(signal.SIGSTOP)  # linked, but silent
        leader.send(signal.SIGTERM)
        wait_until(lambda: "SIGTERM; stopping" in leader.log, PATIENCE, "the first signal is heard")
        leader.send(signal.SIGTERM)
        assert leader.wait() == 1
        assert "quitting at once" in leader.log


def test_a_stopping_leader_passes_over_a_peer_that_has_just_stopped(tmp_path: Path) -> None:
    """That peer has the whole log and the lowest id, and answered within the election timeout."""
    # The stop gives up before a transfer to the wrong peer would be tried again.
    with SteadyCluster(tmp_path, 3, ("--drain-timeout", "20s"), ELECTION_SECONDS) as cluster:
        cluster.start()
        leader = cluster.leader()
        stopped = cluster.followers()[0]
        assert stopped.terminate() == 0
        leader.send(signal.SIGTERM)  # its successor has no majority, and would notice that late
        assert leader.wait() == 0
        assert "transferred leadership to node" in leader.log
