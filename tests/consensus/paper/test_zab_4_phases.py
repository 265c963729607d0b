"""ZAB §IV: discovery, synchronisation and broadcast."""

import pytest

from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.messages import TermNotice
from quorate.consensus.study.zab.engine import ZabEngine
from quorate.consensus.study.zab.messages import AckEpoch, AckNewLeader, Diff, NewEpoch, NewLeader
from support.mutants import catches
from support.raft_cluster import RaftCluster
from support.study_cluster import answers, kinds, led_by_1, propose_to, restart, sent, take_over


def test_zb_2_the_messages_of_the_three_phases_come_in_order():
    """CEPOCH, NEWEPOCH, ACK-E, NEWLEADER, ACK-LD and COMMIT-LD precede PROPOSE, ACK and COMMIT."""
    cluster = led_by_1("zab")
    assert [kind for kind in kinds(cluster) if "Heartbeat" not in kind] == [
        *("Canvass", "CurrentEpoch", "NewEpoch", "AckEpoch"),
        *("Diff", "AckDiff", "NewLeader", "AckNewLeader", "Commit"),
    ]
    propose_to(cluster, [1, 2, 3], "a")
    assert list(kinds(cluster).items()) == [("Proposal", 2), ("Ack", 2), ("Commit", 2)]


def test_zb_2_f_1_2_the_promised_epoch_is_durable_before_ack_e():
    """After a restart, f.p still excludes older epochs, and the same epoch from another node."""
    cluster = RaftCluster(engine="zab", instant_disk=False)
    assert answers(cluster, 1, 3, NewEpoch(5, is_forced=False)) == []
    cluster.persist(3)
    assert [type(message) for message in sent(cluster)] == [AckEpoch]
    restart(cluster, 3)
    for epoch in (4, 5):
        assert answers(cluster, 2, 3, NewEpoch(epoch, is_forced=False)) == [TermNotice(5)]


@pytest.mark.parametrize("writes", [0, 1, 2])
def test_zb_2_f_2_1_history_then_accepted_epoch_then_ack(writes):
    """At no crash, even with a full disk, is f.a ahead of the history, or ACK-LD ahead of f.a."""
    cluster = RaftCluster(engine="zab", instant_disk=False)
    answers(cluster, 1, 3, Diff(5, 0, 0, 0, [Entry(1, 2, EntryKind.BATCH, b"a")]))
    answers(cluster, 1, 3, NewLeader(5, 1, 2))
    cluster.persist_without_space(3)
    for _ in range(writes):
        cluster.persist(3)
    is_acknowledged = AckNewLeader(5, 1) in sent(cluster)
    restart(cluster, 3)
    found = (cluster.terms(3), cluster.nodes[3].engine.accepted_epoch, is_acknowledged)
    assert found == [([], 0, False), ([2], 0, False), ([2], 5, True)][writes]


@catches("zab-ranks-by-zxid-alone")
def test_zb_3_l_1_2_a_later_accepted_epoch_beats_a_later_zxid():
    """A prospective leader drops its own longer history for one with a later f.a."""
    cluster = led_by_1("zab")
    propose_to(cluster, [1], "lost")
    take_over(cluster, 2, 3)
    take_over(cluster, 1, 3)
    assert (cluster.leader(), cluster.terms(1), cluster.nodes[1].applied) == (1, [1], [])


def test_zb_3_l_2_2_uncommitted_proposals_are_committed_before_the_leader_is_ready():
    """With equal f.a the longer history wins; ACK-LD commits it, and no entry is added."""
    cluster = led_by_1("zab")
    propose_to(cluster, [1], "a")
    take_over(cluster, 2, 1, lose=lambda message: isinstance(message, AckNewLeader))
    assert (cluster.leader(), cluster.nodes[2].applied) == (0, [])
    cluster.run(200)
    assert (cluster.leader(), cluster.nodes[2].applied, cluster.terms(2)) == (2, ["a"], [1, 1])


@pytest.mark.parametrize("truncates", [True, False])
def test_zb_3_f_2_1_a_follower_drops_what_the_initial_history_lacks(monkeypatch, truncates):
    """Otherwise a proposal that one established leader skipped is delivered by the next."""
    if not truncates:
        monkeypatch.setattr(ZabEngine, "truncate_after", lambda *_: None)
    cluster = led_by_1("zab")
    propose_to(cluster, [1], "skipped")
    take_over(cluster, 2, 3)
    cluster.heal()
    cluster.run(300)
    take_over(cluster, 3, 1)
    assert cluster.nodes[3].applied == ([] if truncates else ["skipped"])
