"""Figure 7 of the Raft paper: six logs that differ from the leader's in every way a log can.

Figure 8 is a story in ``consensus/traces/raft``.
"""

import pytest

from quorate.consensus.settings import EngineSettings
from support.mutants import must_fail
from support.raft_cluster import Generator, RaftCluster

LEADER_LOG = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6]
DIVERGENT = {
    "a": [1, 1, 1, 4, 4, 5, 5, 6, 6],
    "b": [1, 1, 1, 4],
    "c": [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
    "d": [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
    "e": [1, 1, 1, 4, 4, 4, 4],
    "f": [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
}


def leader_of_term_8(settings: EngineSettings, *logs: list[int]) -> RaftCluster:
    """The leader of the figure is n1, its followers have the given logs; it has won term 8."""
    cluster = RaftCluster(1 + len(logs), settings=settings)
    cluster.prepare(1, LEADER_LOG, term=7)
    for node, log in enumerate(logs, start=2):
        cluster.prepare(node, log)
    cluster.elect(1)
    assert cluster.nodes[1].state.term == 8
    return cluster


def assert_logs_are_equal(cluster: RaftCluster) -> None:
    """Every follower's log is the leader's: same indexes, terms and contents, all durable."""
    wanted = cluster.nodes[1].state.log.entries
    assert [entry.epoch for entry in wanted] == [*LEADER_LOG, 8]
    for node in cluster.nodes.values():
        assert node.state.log.entries == wanted, cluster.describe()
        assert node.disk.entries == wanted
        assert node.applied == cluster.nodes[1].applied


def repair(log: list[int], settings: EngineSettings) -> None:
    """Beside the divergent follower there is one whose vote makes the leader."""
    cluster = leader_of_term_8(settings, log, LEADER_LOG)
    cluster.run(1_000)
    assert_logs_are_equal(cluster)


@pytest.mark.sampled
@pytest.mark.parametrize("append_bytes_max", [1, 5, 1_000])
@pytest.mark.parametrize("name", DIVERGENT)
def test_ra_2_leader_repairs_each_log_of_figure_7(name: str, append_bytes_max: int) -> None:
    """RA-2: each of the logs (a) to (f) becomes the leader's, entry by entry or all at once."""
    repair(DIVERGENT[name], EngineSettings(append_bytes_max=append_bytes_max))


def test_ra_2_all_six_are_repaired_at_the_same_time() -> None:
    """RA-2, ZB-3: the cluster of seven in the figure; (a), (b), (e) and (f) make the majority."""
    cluster = leader_of_term_8(EngineSettings(), *DIVERGENT.values())
    cluster.run(1_000)
    assert_logs_are_equal(cluster)


@pytest.mark.parametrize("seed", range(20))
def test_ra_2_lost_doubled_and_reordered_messages_only_delay_the_repair(seed: int) -> None:
    """RA-2: on a bad network the six logs still become the leader's, and no commit is undone."""
    cluster = leader_of_term_8(EngineSettings(append_bytes_max=4), *DIVERGENT.values())
    draw = Generator(seed).draw
    cluster.drop_if = lambda letter: letter.to != 1 and draw(5) == 0
    for _ in range(150):
        cluster.advance(10)
        for _ in range(draw(30)):
            if cluster.network:
                cluster.deliver_one(draw(len(cluster.network)), copy=draw(8) == 0)
    cluster.drop_if = lambda _: False
    cluster.run(1_500)
    if cluster.leader() == 1 and cluster.nodes[1].state.term == 8:
        assert_logs_are_equal(cluster)
    logs = [node.state.log.entries for node in cluster.nodes.values()]
    assert all(log == logs[0] for log in logs), cluster.describe()


@pytest.mark.parametrize("name", "ef")
def test_ra_2_follower_that_keeps_conflicts_is_caught(name: str) -> None:
    """RA-2 can fail: without removing conflicting entries (e) and (f) are not repaired."""
    must_fail("keeps-conflicting-entries", lambda: repair(DIVERGENT[name], EngineSettings()))
