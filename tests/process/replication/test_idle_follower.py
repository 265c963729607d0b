"""A snapshot needs no write to reach a follower."""

import pytest

import quorate
from support.harness import SteadyCluster

pytestmark = pytest.mark.process


def test_sp_8_an_idle_follower_serves_a_snapshot(tmp_path):
    """With a quiet log, a client of one follower reads the last write in a snapshot."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.leader().server) as writer:
            writer.create("/a", b"last")
        with quorate.connect_sync(cluster.followers()[0].server) as reader:
            cluster.wait_quiet_log()
            with reader.snapshot() as then:
                assert then.get("/a").data == b"last"
