"""Paxos Made Simple §2: choosing one value."""

from itertools import combinations

import pytest

from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.messages import TermNotice
from quorate.consensus.study.paxos import synod
from quorate.consensus.study.paxos.messages import Accept, Accepted, Prepare, Promise
from support.raft_cluster import RaftCluster
from support.study_cluster import answers, led_by_1, propose_to, restart, sent, take_over

ACCEPTORS = range(3)


def successors(state, rounds):
    """Every next state. A message is never removed: it may arrive at any time, twice or never."""
    acceptors, promises, proposals, votes = state
    for who, (promised, accepted) in enumerate(acceptors):
        before, after = acceptors[:who], acceptors[who + 1 :]
        for ballot, _ in rounds:
            if synod.may_promise(promised, ballot):
                changed = (*before, (ballot, accepted), *after)
                yield changed, promises | {(ballot, who, accepted)}, proposals, votes
        for proposal in proposals:
            if synod.may_accept(promised, proposal.ballot):
                changed = (*before, (max(promised, proposal.ballot), proposal), *after)
                yield changed, promises, proposals, votes | {(who, proposal)}
    for ballot, proposed in rounds:
        if all(proposal.ballot != ballot for proposal in proposals):
            heard = [promise[1:] for promise in promises if promise[0] == ballot]
            for majority in (*combinations(heard, 2), *combinations(heard, 3)):
                binding = synod.binding_proposal(each for _, each in majority if each)
                proposal = synod.Proposal(ballot, binding.value if binding else proposed)
                yield acceptors, promises, proposals | {proposal}, votes


def search(ballots=3):
    """The sets of values that can be chosen, and the number of states; stops at a conflict."""
    rounds = [(1, "p"), (2, "q"), (3, "p")][:ballots]
    todo = [(((0, None),) * 3, frozenset(), frozenset(), frozenset())]
    seen, outcomes = set(todo), set()
    for state in todo:
        *_, proposals, votes = state
        chosen = {p.value for p in proposals if sum((a, p) in votes for a in ACCEPTORS) >= 2}
        outcomes.add("".join(sorted(chosen)))
        if len(chosen) > 1:
            break
        new = set(successors(state, rounds)) - seen
        seen |= new
        todo += new
    return outcomes, len(seen)


@pytest.mark.long
def test_px_1_2_2_no_order_of_messages_chooses_two_values():
    """With three acceptors, two proposers and three ballots, either value is chosen, never both."""
    assert search() == ({"", "p", "q"}, 69_568)


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "without"),
    [
        ("may_promise", lambda promised, ballot: ballot != promised),
        ("may_accept", lambda *_: True),
        ("binding_proposal", lambda _: None),
        ("binding_proposal", lambda accepted: min(accepted, default=None)),
    ],
)
def test_px_1_2_2_the_search_finds_a_missing_rule(monkeypatch, rule, without):
    """Without any one rule, some order chooses both values."""
    monkeypatch.setattr(synod, rule, without)
    assert "pq" in search(2)[0] or "pq" in search(3)[0]


def test_px_2_2_5_an_acceptor_stores_before_it_answers():
    """Promise and acceptance leave only after their write, and still hold after a restart."""
    cluster = RaftCluster(engine="paxos", instant_disk=False)
    assert answers(cluster, 2, 3, Prepare(5, is_forced=False)) == []
    cluster.persist(3)
    assert [type(message) for message in sent(cluster)] == [Promise]
    restart(cluster, 3)
    assert answers(cluster, 1, 3, Prepare(4, is_forced=False)) == [TermNotice(5)]
    value = [Entry(1, 4, EntryKind.BATCH, b"v")]
    assert answers(cluster, 1, 3, Accept(4, 0, 0, 0, value)) == [TermNotice(5)]
    assert answers(cluster, 2, 3, Accept(5, 0, 0, 0, value)) == []
    cluster.persist(3)
    assert sent(cluster) == [Accepted(5, 1)]
    restart(cluster, 3)
    assert (5, 1) in cluster.nodes[3].engine.report().acceptances


def test_px_2_2_5_a_full_disk_neither_loses_nor_invents_an_acceptance():
    """If the hard state is written without its entries, the previous acceptance stands."""
    cluster = RaftCluster(engine="paxos")
    first, second = (Entry(slot, 1, EntryKind.BATCH, b"v") for slot in (1, 2))
    assert answers(cluster, 1, 3, Accept(4, 0, 0, 0, [first])) == [Accepted(4, 1)]
    cluster.instant_disk = False
    answers(cluster, 1, 3, Accept(7, 1, 1, 0, [second]))
    cluster.persist_without_space(3)
    assert answers(cluster, 1, 3, Accept(7, 1, 1, 0, [])) == [Accepted(7, 0)]
    restart(cluster, 3)
    promise = cluster.nodes[3].engine.report()
    assert (promise.ballot, max(promise.acceptances)) == (7, (4, 1))


def test_px_3_2_5_ballots_are_disjoint_and_never_used_again():
    """Proposers share no ballot, and store one before they send it."""
    own = [{synod.next_ballot(above, rank, 3) for above in range(7)} for rank in (1, 2, 3)]
    assert own == [{1, 4, 7}, {2, 5, 8}, {3, 6, 9}]
    cluster = RaftCluster(engine="paxos", instant_disk=False)
    for ballot in (2, 5):
        cluster.campaign(2)
        cluster.settle()
        assert cluster.nodes[1].state.term == 0
        cluster.persist(2)
        assert sent(cluster) == [Prepare(ballot, is_forced=False)] * 2
        cluster.network.clear()
        restart(cluster, 2)


def test_px_4_2_4_a_duel_chooses_nothing_until_timeouts_are_random():
    """Two proposers whose accepts always come after the other's prepare never succeed."""
    cluster = RaftCluster(engine="paxos")
    late = []
    for proposer in (1, 2) * 10:
        cluster.delivered.clear()
        take_over(cluster, proposer, 3, lose=lambda message: isinstance(message, Accept))
        for accept in late:
            ballot = cluster.nodes[proposer].state.term
            assert answers(cluster, 3 - proposer, 3, accept) == [TermNotice(ballot)]
        late = [message for message in cluster.delivered if isinstance(message, Accept)]
        assert late
        assert [node.state.commit_index for node in cluster.nodes.values()] == [0, 0, 0]
    cluster.heal()
    restart(cluster, 1, 2, 3)
    cluster.run(1500)
    assert all(node.state.commit_index for node in cluster.nodes.values())


def test_px_5_2_3_a_learner_finds_the_value_by_proposing():
    """A node that missed every message about a chosen value learns it from its own phase 1."""
    cluster = led_by_1("paxos")
    propose_to(cluster, [1, 2], "v")
    assert cluster.nodes[3].applied == []
    take_over(cluster, 3, 2)
    assert (cluster.leader(), cluster.nodes[3].applied) == (3, ["v"])
