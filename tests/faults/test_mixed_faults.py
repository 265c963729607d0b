"""A short run of mixed_faults.py: every kind of client, and faults that leave no doubt."""

import random
from pathlib import Path

import pytest

from faults.mixed.rounds import KINDS, Plan, play_round
from support.harness import Cluster

pytestmark = pytest.mark.process


def test_zk_2_zk_6_zk_7_zk_8_clients_of_all_kinds_under_faults(tmp_path: Path) -> None:
    """ZK-2, ZK-6, ZK-7, ZK-8: locks, queues, watches, ephemerals while nodes are killed."""
    seed = random.randrange(1 << 24)
    print("seed", seed)
    with Cluster(tmp_path, options=["--snapshot-every", "1MiB"]) as cluster:
        cluster.start()
        result = play_round(cluster, 1, Plan(seed, seconds=20, rate=5, calm_seconds=1.5))
    assert result.problems == []
    assert sum(result.faults.values()) >= 2
    assert set(result.acknowledged) == {kind.name for kind in KINDS}
    assert all(count > 0 for count in result.acknowledged.values())
