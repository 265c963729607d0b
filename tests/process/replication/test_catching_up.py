"""A node that was away for long gets entries from the others' disks, or a snapshot."""

from contextlib import suppress
from pathlib import Path

import pytest

from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process

VALUE = b"x" * 20_000
BOUND_BYTES = 32 << 20
OPTIONS = ("--snapshot-every", "1MiB", "--segment-size", "1MiB")


def test_ra_6_zb_7_node_too_far_behind_catches_up_by_snapshot(tmp_path: Path) -> None:
    """RA-6, ZB-7: the log stays bounded, and who missed what was compacted gets a snapshot."""
    with SteadyCluster(tmp_path, options=OPTIONS) as cluster:
        cluster.start()
        leader, (away, other) = cluster.leader(), cluster.followers()
        away.kill()
        with client(other.server) as zk:
            zk.create("/n")
            version = 0
            while version < 20_000 and not (is_compacted(other) and is_compacted(leader)):
                pending = [zk.set_async("/n", VALUE) for _ in range(100)]
                version = max(answer.get(timeout=PATIENCE).version for answer in pending)
        assert is_compacted(other)
        assert version * len(VALUE) > BOUND_BYTES
        wait_until(lambda: log_bytes(other) < BOUND_BYTES, PATIENCE, "the log is within its bound")
        away.start()
        applied = (other.status() or {})["applied_index"]
        wait_until(
            lambda: (away.status() or {}).get("applied_index", 0) >= applied, PATIENCE, "caught up"
        )
        assert list(away.data.glob("snapshot-*.q")), "it did not come by snapshot"
        with client(away.server) as zk:
            data, stat = zk.get("/n")
        assert (data, stat.version) == (VALUE, version)


def log_bytes(node: Node) -> int:
    total = 0
    for path in node.data.glob("wal-*.q"):
        with suppress(FileNotFoundError):  # the node has just deleted it
            total += path.stat().st_size
    return total


def is_compacted(node: Node) -> bool:
    """Whether much of the log is gone; 16 MiB stay behind a snapshot."""
    numbers = [int(path.stem.removeprefix("wal-")) for path in node.data.glob("wal-*.q")]
    return min(numbers) > 24


def test_ra_6_a_node_is_served_from_a_log_that_is_longer_than_memory(tmp_path: Path) -> None:
    """RA-6: 8 MB of log, 1 MiB of it in memory: it catches up without a snapshot."""
    options = ("--snapshot-every", "64MiB", "--segment-size", "1MiB", "--log-memory", "1MiB")
    with SteadyCluster(tmp_path, options=options) as cluster:
        cluster.start()
        away, other = cluster.followers()
        away.kill()
        with client(other.server) as zk:
            zk.create("/n")
            for _ in range(4):
                pending = [zk.set_async("/n", VALUE) for _ in range(100)]
                version = max(answer.get(timeout=PATIENCE).version for answer in pending)
        away.start()
        applied = (other.status() or {})["applied_index"]
        wait_until(
            lambda: (away.status() or {}).get("applied_index", 0) >= applied, PATIENCE, "caught up"
        )
        assert not list(away.data.glob("snapshot-*.q"))
        assert (cluster.leader().status() or {})["first_index"] == 1
        with client(away.server) as zk:
            data, stat = zk.get("/n")
        assert (data, stat.version) == (VALUE, version)
