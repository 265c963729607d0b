"""Paxos Made Simple §3: one instance per slot; and Figure 1 of the ZAB paper."""

from contextlib import nullcontext

import pytest

from quorate.consensus.study.paxos import recovery
from quorate.consensus.study.paxos.engine import WINDOW
from quorate.consensus.study.paxos.messages import Accept
from quorate.consensus.study.paxos.synod import Proposal
from quorate.lab.mutants.catalogue import mutant_named
from support.mutants import catches
from support.study_cluster import kinds, led_by_1, propose_to, take_over


def test_px_6_pl_1_3_a_command_costs_one_round_and_one_write_per_node():
    """After one phase 1, a command takes one accept round; the leader sends before it writes."""
    cluster = led_by_1("paxos")
    assert kinds(cluster)["Prepare"] == 2
    before = [node.state.disk.sequence for node in cluster.nodes.values()]
    for number in range(100):
        propose_to(cluster, [1, 2, 3], str(number))
    assert kinds(cluster) == {"Accept": 200, "Accepted": 200, "Chosen": 200}
    assert [node.state.disk.sequence - 100 for node in cluster.nodes.values()] == before
    cluster.instant_disk = False
    propose_to(cluster, [1, 2, 3], "last")
    assert [len(node.pending) for node in cluster.nodes.values()] == [1, 1, 1]


def test_px_7_3_the_recovery_of_slots_135_to_140():
    """Phase 1 finds 135 and 140, the leader has 138 and 139, and 136 and 137 become no-ops."""
    leader = {138: Proposal(1, "138"), 139: Proposal(1, "139")}
    other = {135: Proposal(1, "135"), 140: Proposal(1, "140")}
    assert recovery.recover(135, [leader, other]) == ["135", None, None, "138", "139", "140"]


def test_px_8_3_at_most_alpha_commands_are_unchosen():
    """Commands beyond the window wait, and follow in order."""
    cluster = led_by_1("paxos")
    commands = [str(number) for number in range(3 * WINDOW)]
    cluster.propose(1, *commands)
    state, unchosen = cluster.nodes[1].state, []
    while cluster.network:
        unchosen.append(state.log.last_index - state.commit_index)
        cluster.deliver_one()
    assert max(unchosen) == WINDOW
    assert cluster.nodes[3].applied == commands


@catches("paxos-reports-the-first-ballot")
def test_3_an_old_value_is_chosen_by_a_new_ballot_and_stays_chosen():
    """In the run of Raft's Fig. 8, the old entry commits without a new one, and survives."""
    cluster = led_by_1("paxos", append_bytes_max=1)
    propose_to(cluster, [1], "old")
    take_over(cluster, 2, 3, lose=lambda message: isinstance(message, Accept))
    take_over(cluster, 1, 3, lose=lambda m: isinstance(m, Accept) and len(cluster.terms(3)) == 2)
    assert (cluster.terms(2), cluster.terms(3)) == ([1, 2], [1, 1])
    assert cluster.nodes[1].applied == ["old"]
    take_over(cluster, 2, 3)
    assert cluster.nodes[2].applied == ["old"]
    assert cluster.nodes[2].engine.marks == cluster.nodes[3].engine.marks == []


@pytest.mark.parametrize(
    ("engine", "mutant", "delivered"),
    [("paxos", "", ["C"]), ("zab", "", ["C"]), ("paxos", "paxos-keeps-orphans", ["C", "B"])],
)
def test_zb_5_figure_1_b_is_not_delivered_without_a(engine, mutant, delivered):
    """The third primary finds C in the slot of A, and B after it; only plain Paxos delivers B."""
    with mutant_named(mutant).applied() if mutant else nullcontext():
        cluster = led_by_1(engine)
        propose_to(cluster, [1], "in the slot of the next leader's no-op", "A", "B")
        take_over(cluster, 2, 3)
        propose_to(cluster, [2, 3], "C")
        take_over(cluster, 3, 1)
    assert cluster.nodes[1].applied == cluster.nodes[3].applied == delivered
