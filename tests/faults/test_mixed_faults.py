"""A short run of mixed_faults.py: every kind of client, and faults that leave no doubt."""

from pathlib import Path

import pytest

from faults.mixed_faults import KINDS, WEIGHTS, Plan, play_round
from support.harness import Cluster

pytestmark = pytest.mark.process

PARTS = 3


@pytest.mark.parametrize("part", range(PARTS))
def test_zk_2_zk_6_zk_7_zk_8_clients_of_all_kinds_under_faults(tmp_path: Path, part: int) -> None:
    """ZK-2, ZK-6, ZK-7, ZK-8: locks, queues, watches, ephemerals while nodes are killed."""
    faults = list(WEIGHTS)[part::PARTS]
    plan = Plan(182, seconds=0, rate=5, calm_seconds=1.5, faults=faults, faults_min=4)
    with Cluster(tmp_path, options=["--snapshot-every", "1MiB"]) as cluster:
        cluster.start()
        result = play_round(cluster, 1, plan)
    assert result.problems == []
    assert sum(result.faults.values()) >= plan.faults_min
    assert set(result.faults) == set(faults)
    assert set(result.acknowledged) == {kind.name for kind in KINDS}
    assert all(count > 0 for count in result.acknowledged.values())
