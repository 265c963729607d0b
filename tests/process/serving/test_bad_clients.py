"""Clients that send nonsense, or only themselves in great numbers, beside one that works.

The table of nonsense is the one that the pure service is tested with; here are sockets, a real log
and the operating system's limits.
"""

import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path
from struct import unpack

import pytest

from faults.workloads.steady import steady_writes
from support.bad_input import (
    AFTER_THE_HANDSHAKE,
    BEFORE_THE_HANDSHAKE,
    CLOSED,
    WAITS,
    XID,
    Case,
    handshake,
)
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, wait_until
from support.kazoo_client import client
from support.ports import HOST

pytestmark = pytest.mark.process


def test_whatever_one_client_sends_the_others_are_served(tmp_path: Path) -> None:
    """Each kind of nonsense gets what it should from a real node, and a writer sees no error."""
    with Cluster(tmp_path, size=1) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        with steady_writes(node.server, rate=100) as writer:
            for case in BEFORE_THE_HANDSHAKE:
                assert outcome(node, case, shake_hands=False) == case.outcome, case.name
            for case in AFTER_THE_HANDSHAKE:
                assert outcome(node, case, shake_hands=True) == case.outcome, case.name
            writer.wait_answers(50)
        assert writer.errors == []
        node.wait_logged("it speaks HTTP, which is for the admin address")
        assert "Traceback" not in node.log
        assert node.terminate() == 0


def outcome(node: Node, case: Case, *, shake_hands: bool) -> str | int:
    """Send it, and return the outcome as the table names it."""
    with socket.create_connection((HOST, node.client_port), timeout=PATIENCE) as sock:
        if shake_hands:
            sock.sendall(handshake())
            next(frames(sock))
        try:
            sock.sendall(case.sent)
            if case.outcome is WAITS:
                sock.settimeout(0.05)
            for frame in frames(sock):
                xid, _zxid, error = unpack(">iqi", frame[:16])
                if xid == XID:
                    return int(error)
        except TimeoutError:
            return WAITS
        except ConnectionError:  # closed while we were still sending
            return CLOSED
        return CLOSED


def frames(sock: socket.socket) -> Iterator[bytes]:
    """Frames until the other side closes."""
    data = b""
    while True:
        while len(data) >= 4 and len(data) >= 4 + unpack(">i", data[:4])[0]:
            end = 4 + unpack(">i", data[:4])[0]
            yield data[4:end]
            data = data[end:]
        chunk = sock.recv(65536)
        if not chunk:
            return
        data += chunk


def test_floods_of_connections_leave_those_who_work_alone(tmp_path: Path) -> None:
    """Idle ones beyond the limits and a thousand short ones: refused, and told a few times."""
    limits = ["--connections-max", "200", "--handshake-timeout", "5s"]
    with Cluster(tmp_path, size=1, options=limits) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        with steady_writes(node.server, rate=100) as writer:
            idle = [socket.create_connection((HOST, node.client_port)) for _ in range(400)]
            node.wait_logged("200 connections are open")
            for _ in range(1_000):
                socket.create_connection((HOST, node.client_port)).close()
            writer.wait_answers(50)
            wait_until(lambda: connections(node) < 10, PATIENCE, "idle ones are let go")
            with client(node.server) as kazoo:
                kazoo.create("/late", b"")
            for sock in idle:
                sock.close()
        assert writer.errors == []
        page = node.status() or {}
        assert page["connections_refused"] > 200
        assert page["connections_closed"]["no handshake in time"] > 100
        assert 1 <= node.log.count("200 connections are open") <= 10
        assert 1 <= node.log.count("no handshake in time") <= 10


def connections(node: Node) -> int:
    return int((node.status() or {"connections": 0})["connections"])


def test_a_node_with_few_descriptors_serves_those_it_has(tmp_path: Path) -> None:
    """ulimit -n 200, and 300 clients: fewer are taken, and log, links and snapshots have theirs."""
    with SteadyCluster(tmp_path, options=["--snapshot-every", "1MiB"]) as cluster:
        poor = cluster.nodes[1]
        poor.files_max = 200
        cluster.start()
        with steady_writes(poor.server, rate=100) as writer:
            crowd = []
            for _ in range(300):
                with contextlib.suppress(OSError):
                    crowd.append(
                        socket.create_connection((HOST, poor.client_port), timeout=PATIENCE)
                    )
            with client(cluster.nodes[2].server) as kazoo:
                for number in range(40):  # more than a snapshot's worth of log
                    kazoo.create(f"/big-{number}", bytes(100_000))
            wait_until(lambda: (poor.status() or {}).get("snapshots_saved"), PATIENCE, "a snapshot")
            wait_until(lambda: sorted(poor.status()["linked"]) == [2, 3], PATIENCE, "both links")
            assert poor.status()["connections"] < 100
            for sock in crowd:
                sock.close()
            with client(poor.server) as kazoo:
                kazoo.sync("/")
                assert kazoo.exists("/big-39")
        assert writer.errors == []
        assert "the open-file limit of 200 allows only 72 clients" in poor.log
        assert poor.terminate() == 0
