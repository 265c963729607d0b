"""Promises of the coordination service on real processes; the simulator shows the others."""

import random
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import (
    BadVersionError,
    NoChildrenForEphemeralsError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
)

from faults import failure_graph
from faults.wire_session import WireSession
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.protocol.zookeeper_client import create, get
from support.harness import PATIENCE, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process
SHORT_MS = 8_000


@pytest.mark.short
def test_zk_1_all_calls_in_both_forms_with_versions_and_errors(tmp_path: Path) -> None:
    """ZK-1: create, delete, exists, getData, setData, getChildren, sync; at once and later."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        with client(cluster.servers) as kazoo:
            for call in (_at_once, _later):
                _use_everything(kazoo, call)


def _at_once(kazoo: KazooClient, name: str, *args: Any, **more: Any) -> Any:
    return getattr(kazoo, name)(*args, **more)


def _later(kazoo: KazooClient, name: str, *args: Any, **more: Any) -> Any:
    return getattr(kazoo, f"{name}_async")(*args, **more).get(timeout=PATIENCE)


def _use_everything(kazoo: KazooClient, form: Callable[..., Any]) -> None:
    def call(name: str, *args: Any, **more: Any) -> Any:
        return form(kazoo, name, *args, **more)

    assert call("create", "/a", b"0") == "/a"
    assert call("create", "/a/n-", b"", sequence=True) == "/a/n-0000000000"
    assert call("create", "/a/e", b"", ephemeral=True) == "/a/e"
    assert call("exists", "/a").numChildren == 2
    assert call("exists", "/nothing") is None
    assert call("set", "/a", b"1", version=0).version == 1
    assert call("set", "/a", b"2").version == 2
    call("sync", "/a")
    assert call("get", "/a")[0] == b"2"
    assert sorted(call("get_children", "/a")) == ["e", "n-0000000000"]
    for error, name, *args in (
        (NodeExistsError, "create", "/a", b""),
        (NoNodeError, "create", "/b/c", b""),
        (NoNodeError, "get", "/b"),
        (NoNodeError, "set", "/b", b""),
        (NoNodeError, "get_children", "/b"),
        (BadVersionError, "set", "/a", b"", 1),
        (BadVersionError, "delete", "/a/e", 7),
        (NotEmptyError, "delete", "/a"),
        (NoChildrenForEphemeralsError, "create", "/a/e/c", b""),
    ):
        with pytest.raises(error):
            call(name, *args)
    call("delete", "/a/e", version=0)
    call("delete", "/a/n-0000000000")
    call("delete", "/a")
    assert call("exists", "/a") is None


def test_zk_6_a_session_lives_by_its_heartbeats_moves_and_ends_once(tmp_path: Path) -> None:
    """ZK-6: a client that pings after a third of its timeout and moves after two thirds keeps all.

    Its node stands still, so nothing tells the client but the silence. When the client itself falls
    silent, its ephemeral stays for the timeout and goes once.
    """
    reports: list[str] = []
    with SteadyCluster(tmp_path, 3, ["--session-timeout-min", "8s"], election_seconds=2) as cluster:
        cluster.start()
        hung, *others = (node.server for node in cluster.followers())
        others.append(cluster.leader().server)
        session = WireSession([hung], random.Random(1), reports.append, SHORT_MS)
        session.ask(create(b"/here"), create(b"/here/me", flags=1))
        # This client counts its two thirds from the ping, real ones from the last reply.
        session.timeout_seconds *= 0.75
        session.listen(1.2 * SHORT_MS / 1000)
        assert session.connections == 1
        identity, session.servers = session.identity, others
        standing = next(node for node in cluster.nodes.values() if node.server == hung)
        standing.send(signal.SIGSTOP)
        try:
            wait_until(lambda: session.listen(0.1) or session.connections > 1, PATIENCE, "it moves")
            assert session.connections == 2
            assert session.read(get(OpCode.EXISTS, b"/here/me")).stat().ephemeral_owner == identity
        finally:
            standing.send(signal.SIGCONT)
        witness = WireSession(others, random.Random(2), reports.append)
        silent_since = time.monotonic()  # the node hears the request below after this
        session.ask(get(OpCode.EXISTS, b"/here"))
        session.leave()

        def is_gone() -> bool:
            return witness.read(get(OpCode.EXISTS, b"/here/me")).error == ErrorCode.NO_NODE

        wait_until(is_gone, PATIENCE, "the ephemeral goes with its session")
        assert time.monotonic() - silent_since >= SHORT_MS / 1000
        changes = witness.read(get(OpCode.EXISTS, b"/here")).stat().cversion
        assert changes == 2  # it came once and went once
        witness.close()
    assert reports == []


def test_zk_10_killed_nodes_recover_from_snapshot_and_log_and_remove_old_files(
    tmp_path: Path,
) -> None:
    """ZK-10: with everything killed, what was written before and after the snapshots is there."""
    options = ("--snapshot-every", "1MiB", "--segment-size", "1MiB")
    with SteadyCluster(tmp_path, options=options) as cluster:
        cluster.start()
        node = cluster.leader()
        with client(cluster.servers) as kazoo:
            kazoo.create("/n", b"")
            version = 0
            while version < 3_000 and not _has_removed_files(node.data):
                pending = [kazoo.set_async("/n", bytes(20_000)) for _ in range(100)]
                version = max(answer.get(timeout=PATIENCE).version for answer in pending)
            kazoo.create("/newest", b"behind every snapshot")
        wait_until(lambda: _has_removed_files(node.data), PATIENCE, "old files are removed")
        cluster.kill_all()
        cluster.start()
        for number, restarted in cluster.nodes.items():
            with client(restarted.server) as kazoo:
                kazoo.sync("/")
                assert kazoo.get("/n")[1].version == version, f"node {number}"
                assert kazoo.get("/newest")[0] == b"behind every snapshot"


def _has_removed_files(data: Path) -> bool:
    """Whether a snapshot was taken and the log does not begin at its beginning any more."""
    segments = [int(path.stem.removeprefix("wal-")) for path in data.glob("wal-*.q")]
    return bool(list(data.glob("snapshot-*.q"))) and min(segments) > 1


def test_zk_11_throughput_never_stays_at_zero(tmp_path: Path) -> None:
    """ZK-11: of five nodes followers, the leader, two followers and the leader again are killed."""
    # The faults go on only when writes do; ``python tests/faults failure-graph`` limits the pause.
    load, marks = failure_graph.measure(tmp_path, nodes=5, callers=5, window=4, seconds_each=0.1)
    assert [mark.label for mark in marks[::2]] == [
        "a follower killed",
        "a follower killed",
        "the leader killed",
        "two followers killed",
        "the leader killed",
    ]
    assert sum(load.writes.values()) > 500
