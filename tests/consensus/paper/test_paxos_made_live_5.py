"""Paxos Made Live §5: master leases, churn, epoch numbers and snapshots."""

import pytest

from quorate.consensus.settings import EngineSettings
from quorate.consensus.study.paxos.engine import WINDOW, PaxosEngine
from quorate.consensus.study.paxos.messages import Prepare
from support.mutants import catches
from support.raft_cluster import RaftCluster
from support.study_cluster import answers, led_by_1, propose_to


@catches("paxos-promises-during-a-lease")
def test_pl_2_5_2_the_master_reads_locally_while_no_other_can_be_elected():
    """Reads renew the lease; it ends before the acceptors promise another ballot."""
    cluster = RaftCluster(engine="paxos", settings=EngineSettings(lease_reads=True, promise_ms=500))
    cluster.run(3000)
    master = cluster.leader()
    rival, acceptor = (node for node in cluster.nodes if node != master)
    cluster.get_lease(master)
    cluster.isolate([rival, acceptor])
    cluster.tell_closed(master)
    cluster.read(master, "during")
    assert "during" in cluster.reads_done
    assert not cluster.network
    lease = cluster.nodes[master].state.leading.leases
    prepare = Prepare(30 + rival, is_forced=False)
    while cluster.now_ms < lease.until_ms:
        cluster.run(10)
        assert answers(cluster, rival, acceptor, prepare) == []
    cluster.read(master, "after")
    cluster.run(1000)
    assert "after" in cluster.reads_failed
    assert cluster.leader() in (rival, acceptor)


@pytest.mark.parametrize("has_canvass", [True, False])
def test_pl_3_5_2_a_flapping_node_does_not_displace_the_master(monkeypatch, has_canvass):
    """A node that is cut off cannot raise its ballot, so the master need not boost its own."""
    cluster = led_by_1("paxos")
    if not has_canvass:
        monkeypatch.setattr(
            PaxosEngine, "canvass", lambda self: self.campaign(self.state.term, is_forced=False)
        )
    ballots = set()
    for _ in range(3):
        cluster.isolate([2, 3])
        cluster.run(2500, step_ms=25)
        cluster.heal()
        cluster.run(1500, step_ms=25)
        ballots.add(cluster.nodes[2].state.term)
    assert len(ballots) == (1 if has_canvass else 3)


def test_pl_5_5_3_the_epoch_changes_when_mastership_was_lost():
    """A master that returns has another epoch, and drops what it had not yet proposed."""
    cluster = led_by_1("paxos")
    master = cluster.nodes[1]
    epoch = master.leadership.epoch
    cluster.run(1000)
    assert master.leadership == (epoch, 1, True)
    propose_to(cluster, [1], *["proposed"] * WINDOW, "waiting")
    cluster.run(1200)
    cluster.heal()
    cluster.elect(1)
    assert master.leadership.epoch > epoch
    assert master.applied == ["proposed"] * WINDOW
    assert set(cluster.terms(1)[:-1]) == {epoch}  # so a state machine can use the epoch as a guard


@pytest.mark.parametrize("engine", ["paxos", "zab"])
def test_pl_7_5_5_catching_up_survives_the_sender_and_a_newer_snapshot(engine):
    """A handle truncates nothing; a lagging node gets some peer's snapshot, then the log."""
    cluster = led_by_1(engine, log_keep_entries=0, snapshot_chunk_bytes=2)
    propose_to(cluster, [1, 2], "a", "b")
    handle = cluster.nodes[1].engine.snapshot_meta(3)
    assert (handle.index, handle.configuration) == (3, cluster.configuration.encode())
    propose_to(cluster, [1, 2], "c")
    assert len(cluster.nodes[1].disk.entries) == 4
    cluster.take_snapshot(1)
    assert cluster.nodes[1].disk.entries == []
    propose_to(cluster, [1, 2], "d")
    cluster.take_snapshot(2)
    propose_to(cluster, [1, 2], "e")
    cluster.heal()
    cluster.tell_opened(1, 3)
    while not cluster.nodes[3].disk.incoming:
        cluster.deliver_one()
    cluster.crash(1)
    cluster.run(2000)
    assert cluster.nodes[3].disk.snapshot.index == 5
    assert cluster.nodes[3].applied == list("abcde")
