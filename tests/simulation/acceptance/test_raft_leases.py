"""RA-8: reads by lease are never stale while clocks keep to the drift bound, and may be beyond it.

Engines first: each story also runs without the rule that it is about, and must fail then. Then
whole servers under drifting clocks, checked by the linearizability checker.
"""

from dataclasses import replace

import pytest

from quorate.checking.history import UNKNOWN_RETURN, History, Operation
from quorate.checking.linearizability import check
from quorate.checking.models.catalogue import model_named
from quorate.checking.verdict import Answer, Budget
from quorate.consensus.engine import PeerClosed, Received
from quorate.consensus.member_change import Change, NewMember
from quorate.consensus.raft import leases
from quorate.consensus.raft.lease_state import LeaderLeases, Promise
from quorate.consensus.raft.messages import (
    AppendReply,
    Heartbeat,
    LeaseGrant,
    LeasePromise,
    LeaseRequest,
    Promised,
    PromiseRequest,
    ReadReply,
    ReadRequest,
    TermNotice,
    TimeoutNow,
    VoteRequest,
)
from quorate.consensus.raft.state import RaftState
from quorate.consensus.settings import EngineSettings
from quorate.errors import InvariantBroken
from quorate.lab.mutants.mutant import Patches
from quorate.lab.simulation.checks.consensus import EngineChecker
from quorate.lab.simulation.model.links import LinkQuality
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get, set_data
from quorate.replication.turn import ReplicaSettings
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from support.ensemble import SimulatedEnsemble
from support.ensemble_stories import cut_off, others, settle
from support.mutants import catches, rewritten
from support.raft_cluster import RaftCluster
from support.virtual_client import Client

PROMISE_MS = 400
"""Ten times the default, so that a story has time to go wrong."""
LEASE_MS = leases.lease_ms(PROMISE_MS, 110)
STALE = "stale read"


def led_by_1(voters: int = 3, learners: int = 0, promise_ms: int = PROMISE_MS) -> RaftCluster:
    settings = EngineSettings(lease_reads=True, promise_ms=promise_ms)
    cluster = RaftCluster(voters, learners=learners, settings=settings)
    cluster.elect(1)
    cluster.propose(1, "a")
    cluster.run(200)
    return cluster


def held_by(node: int, voters: int = 3, learners: int = 0) -> RaftCluster:
    """Node 1 leads, and this node has just got a lease."""
    cluster = led_by_1(voters, learners)
    cluster.get_lease(node)
    return cluster


def read(cluster: RaftCluster, node: int) -> bool:
    """Whether a read is answered without a message; a stale answer raises."""
    index = cluster.nodes[node].engine.leased_index(cluster.now_ms)
    committed = max(each.state.commit_index for each in cluster.nodes.values() if each.is_up)
    assert not 0 < index < committed, f"{STALE} on arrival"
    token = f"r{len(cluster.reads)}"
    cluster.read(node, token)
    return token in cluster.reads_done


def write_elsewhere_and_read(cluster: RaftCluster, node: int, ms: int = 1_500) -> None:
    for _ in range(ms // 10):
        for other, each in cluster.nodes.items():
            if other != node and each.is_up and each.leadership.established:
                cluster.propose(other, "newer")
        cluster.settle()
        read(cluster, node)
        cluster.run(10)
    assert any("newer" in each.applied for each in cluster.nodes.values())


def elects_another(cluster: RaftCluster) -> int:
    """Let time pass for all but node 1, until one of them leads and has written; its id."""
    rest = [node for node in cluster.nodes if node != 1]
    for _ in range(300):
        cluster.advance(10, only=rest)
        cluster.settle()
        for node in rest:
            if cluster.nodes[node].leadership.established:
                cluster.propose(node, "newer")
                cluster.settle()
                return node
    raise AssertionError("nobody is elected")


def counts(cluster: RaftCluster, node: int = 1):
    return cluster.nodes[node].engine.statistics().leases


# ---- what a lease gives, and what it costs -----------------------------------------------------


def test_ra_8_every_member_reads_without_a_message() -> None:
    """The leader, followers and a learner, once they have a lease."""
    cluster = led_by_1(voters=5, learners=1)
    for node in cluster.nodes:
        cluster.get_lease(node)
        assert cluster.nodes[node].engine.leased_index(cluster.now_ms) > 0
        assert read(cluster, node)
        assert not cluster.network
        assert counts(cluster, node).obtained


@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("node", [1, 2])
def test_frequent_reads_keep_the_lease(voters: int, node: int) -> None:
    """It is renewed before it ends, so no read waits."""
    cluster = led_by_1(voters, promise_ms=40)
    cluster.get_lease(node)
    for _ in range(200):
        cluster.advance(3)
        cluster.settle()
        assert read(cluster, node)
        cluster.settle()


@pytest.mark.parametrize("node", [1, 2])
def test_ra_8_a_node_that_is_cut_off_answers_until_its_lease_ends(node: int) -> None:
    """And not a millisecond longer."""
    cluster = held_by(node)
    until_ms = cluster.now_ms + LEASE_MS
    cluster.isolate()
    while cluster.now_ms < until_ms + 30:
        cluster.advance(1)
        assert read(cluster, node) == (cluster.now_ms < until_ms)


def test_nothing_is_promised_for_rare_reads() -> None:
    """So they do not lengthen a failover."""
    cluster = led_by_1()
    for _ in range(3):
        read(cluster, 1)
        read(cluster, 2)
        cluster.run(1_000)
    assert not any(isinstance(each, PromiseRequest | LeaseGrant) for each in cluster.delivered)


def test_no_lease_is_asked_for_before_the_feature_level_allows_it() -> None:
    """A node of 0.3.0 would close the link."""
    cluster = led_by_1()
    for node in cluster.nodes.values():
        node.state.may_ask_for_leases = False
    for node in (1, 1, 2, 2):
        assert not read(cluster, node)
        cluster.settle()
    assert not any(isinstance(each, PromiseRequest | LeaseRequest) for each in cluster.delivered)


def test_a_leader_and_one_follower_of_three_need_no_round() -> None:
    """Also without leases."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.run(100)
    cluster.delivered.clear()
    cluster.read(2, "r")
    cluster.settle()
    assert [type(message) for message in cluster.delivered] == [ReadRequest, ReadReply]
    assert "r" in cluster.reads_done


def test_a_sole_voter_needs_no_clock() -> None:
    """Its reads are current in every mode."""
    cluster = RaftCluster(1)
    cluster.run(100)
    assert cluster.nodes[1].engine.leased_index(1 << 50) == cluster.nodes[1].state.commit_index


def test_nodes_without_leases_promise_and_grant_nothing() -> None:
    """Their clocks may be untrustworthy. Nor does the heartbeat reply of 0.3.0 give a lease."""
    cluster = led_by_1()
    cluster.settings = replace(cluster.settings, lease_reads=False)
    for node in (2, 3):
        cluster.crash(node)
        cluster.start(node)
    cluster.run(200)
    state = cluster.nodes[1].state
    for _ in range(3):
        assert not read(cluster, 1)
        cluster.settle()
        cluster.step(1, Received(2, LeasePromise(state.term, state.round, 500)))
    cluster.transfer(1, 2)
    cluster.run(200)
    for _ in range(3):
        assert not read(cluster, 1)
        cluster.settle()
    assert counts(cluster, 2).refused == 1


@pytest.mark.parametrize("reader", [1, 2])
def test_a_dead_leader_costs_one_short_promise_more(reader: int) -> None:
    """The voters wait for it, although they know that the leader is gone."""
    cluster = led_by_1(voters=5, promise_ms=40)
    cluster.get_lease(reader)
    cluster.crash(1)
    cluster.tell_closed(1)
    begin_ms = cluster.now_ms
    elects_another(cluster)
    assert 40 <= cluster.now_ms - begin_ms <= 70


def test_a_silent_holder_delays_writes_once() -> None:
    """It gets no further lease, and the leader counts both."""
    cluster = led_by_1(promise_ms=40)
    cluster.get_lease(2)
    cluster.drop_if = lambda letter: letter.sender == 2 and isinstance(letter.message, AppendReply)
    waited = 0
    for _ in range(90):
        cluster.propose(1, "b")
        read(cluster, 2)
        cluster.run(10)
        waited += cluster.nodes[1].state.commit_index < cluster.nodes[1].state.log.last_index
    assert 0 < waited <= 4
    assert 0 < counts(cluster).delayed_commits <= 4 < counts(cluster).refused


def run_far(cluster: RaftCluster, far: set[int], readers: list[int]) -> dict[int, float]:
    """Messages to and from these nodes take 40 ms. Returns each reader's share of leased reads."""
    leased, under_way = dict.fromkeys(readers, 0), []
    for step in range(1_000):
        cluster.advance(2)
        for node in readers:
            leased[node] += read(cluster, node) and step >= 500
        while cluster.network or (under_way and under_way[0][0] <= cluster.now_ms):
            if not cluster.network:
                cluster.network.append(under_way.pop(0)[1])
            elif far & {cluster.network[0].sender, cluster.network[0].to}:
                under_way.append((cluster.now_ms + 40, cluster.network.pop(0)))
                continue
            cluster.deliver_one()
    return {node: count / 500 for node, count in leased.items()}


@pytest.mark.parametrize("voters", [3, 5])
def test_leases_grow_with_the_distance_between_all_nodes(voters: int) -> None:
    """With round trips of 80 ms, no read needs a message."""
    cluster = led_by_1(voters, promise_ms=40)
    assert run_far(cluster, set(cluster.nodes), [1, 2]) == {1: 1.0, 2: 1.0}


def test_one_distant_follower_gets_no_lease_and_so_delays_no_write() -> None:
    """Its reads ask the leader."""
    cluster = led_by_1(promise_ms=40)
    assert run_far(cluster, {3}, [1, 2, 3]) == {1: 1.0, 2: 1.0, 3: 0.0}
    assert list(cluster.nodes[1].state.leading.leases.holders) == [2]


# ---- the leader's lease ------------------------------------------------------------------------


@catches("judges-leases-by-the-last-tick", match=STALE)
def test_the_leader_is_paused() -> None:
    """Another leads and has committed; then a read comes before any tick."""
    cluster = held_by(1)
    cluster.isolate([1], [2, 3])
    elects_another(cluster)
    assert not read(cluster, 1)


@catches("leases-from-the-echo", match=STALE)
def test_promises_come_late() -> None:
    """The lease is as old as the request."""
    cluster = led_by_1()
    cluster.drop_if = lambda letter: isinstance(letter.message, Promised)
    for _ in range(2):
        read(cluster, 1)
        cluster.settle()
    late = next(message for message in cluster.delivered if isinstance(message, Promised))
    cluster.isolate([1], [2, 3])
    cluster.tell_closed(1)
    cluster.run(PROMISE_MS - 50)
    cluster.step(1, Received(2, late))
    write_elsewhere_and_read(cluster, 1)


@catches("keeps-leases-across-a-hand-over", match=STALE)
def test_the_leader_hears_nothing_of_its_successor() -> None:
    """It has given up its lease before the transfer."""
    cluster = held_by(1)
    cluster.transfer(1, 2)
    cluster.drop_if = lambda letter: letter.to == 1
    write_elsewhere_and_read(cluster, 1, ms=200)


def only_dropped_at_a_transfer(patches: Patches) -> None:
    patches.put(LeaderLeases, "bar", lambda self: setattr(self, "until_ms", 0))


@catches(only_dropped_at_a_transfer, match=STALE)
@pytest.mark.parametrize("reader", [1, 3])
def test_an_order_to_campaign_is_held_up(reader: int) -> None:
    """The transfer is given up, and the leader leads on; much later its order arrives."""
    cluster = led_by_1()
    cluster.drop_if = lambda letter: isinstance(letter.message, TimeoutNow)
    cluster.transfer(1, 2)
    cluster.run(750)
    assert cluster.nodes[1].leadership.established
    for _ in range(2):
        read(cluster, reader)
        cluster.settle()
    cluster.isolate([node for node in cluster.nodes if node != reader])
    cluster.step(2, Received(1, TimeoutNow(cluster.nodes[1].state.term)))
    cluster.settle()
    write_elsewhere_and_read(cluster, reader, ms=200)


@catches("hints-end-promises", match=STALE)
def test_the_connections_of_a_living_leader_close() -> None:
    """The voters keep their promises."""
    cluster = held_by(1)
    cluster.isolate([1], [2, 3])
    for node in (2, 3):
        cluster.step(node, PeerClosed(1))
    write_elsewhere_and_read(cluster, 1)


def promised_only_by_2() -> RaftCluster:
    """Node 3 has not heard of the leader for long, and would vote."""
    cluster = led_by_1()
    cluster.isolate([1, 2], [3])
    cluster.run(700)
    cluster.get_lease(1)
    cluster.isolate([1], [2, 3])
    return cluster


@catches("voters-start-without-a-promise", match=STALE)
def test_a_voter_restarts() -> None:
    """It keeps the promise of its earlier life."""
    cluster = promised_only_by_2()
    cluster.crash(2)
    cluster.start(2)
    cluster.nodes[3].state.timer.deadline_ms = cluster.now_ms
    write_elsewhere_and_read(cluster, 1, ms=2_000)


@catches("candidates-are-not-bound", match=STALE)
def test_the_voter_that_promised_wants_to_lead() -> None:
    """Its own vote is bound too."""
    cluster = promised_only_by_2()
    cluster.nodes[2].state.timer.deadline_ms = cluster.now_ms
    write_elsewhere_and_read(cluster, 1)


@catches("promises-from-the-last-tick", match=STALE)
def test_a_voter_promises_after_a_pause() -> None:
    """The promise does not count from its last tick."""
    cluster = led_by_1()
    cluster.isolate([1, 2], [3])
    cluster.run(700)
    cluster.advance(PROMISE_MS - 10, only=[1, 3])
    cluster.network.clear()
    cluster.get_lease(1)
    cluster.isolate([1], [2, 3])
    cluster.tell_closed(1)
    write_elsewhere_and_read(cluster, 1)


def new_terms_end_promises(patches: Patches) -> None:
    original = RaftState.set_vote

    def forget(self: RaftState, term: int, voted_for: int) -> None:
        if term > self.term:
            self.promise = Promise(self.promise.length_ms, self.now_ms)
        original(self, term, voted_for)

    patches.put(RaftState, "set_vote", forget)


@catches(new_terms_end_promises)
def test_a_promise_binds_in_later_terms() -> None:
    """Hearing of one does not end it."""
    cluster = promised_only_by_2()
    state = cluster.nodes[2].state
    term = state.term
    cluster.step(2, Received(3, TermNotice(term + 1)))
    request = VoteRequest(term + 2, state.log.last_index, term, is_pre_vote=False, is_forced=False)
    cluster.step(2, Received(3, request))
    assert (state.voted_for, state.term) == (0, term + 1)


@catches(
    rewritten(RaftState._act_on_configuration, "self.leading.leases.recount(self.quorum)", "pass")
)
def test_a_sole_voter_that_gets_company_needs_promises() -> None:
    """Its lease without an end goes with the old configuration."""
    cluster = led_by_1(voters=1)
    for node in (2, 3):
        cluster.join(node)
    cluster.run_change(1, Change(add=(NewMember(2), NewMember(3))))
    cluster.isolate([1], [2, 3])
    elects_another(cluster)
    assert not read(cluster, 1)


@pytest.mark.long
@pytest.mark.parametrize("is_transfer", [True, False])
def test_sp_8_leases_are_disjoint(is_transfer: bool) -> None:
    """After no message or millisecond of a transfer or a partition do two leaders hold a lease."""
    cluster = held_by(1)
    holders: list[int] = []

    def look() -> None:
        leaders = {node: each.state.leading for node, each in cluster.nodes.items()}
        now = [node for node, it in leaders.items() if it and it.leases.until_ms > cluster.now_ms]
        assert len(now) <= 1
        holders.extend(node for node in now if holders[-1:] != now)

    look()
    if is_transfer:
        cluster.transfer(1, 2)
    else:
        cluster.isolate([1], [2, 3])
    for _ in range(2_500):
        for node, each in cluster.nodes.items():
            if each.leadership.established:
                read(cluster, node)
        while cluster.network:
            cluster.deliver_one()
            look()
        cluster.advance(1)
        look()
    assert holders == [1, cluster.leader()]


# ---- the leases of followers -------------------------------------------------------------------


@catches("commits-without-the-holder", match=STALE)
def test_a_holder_is_cut_off() -> None:
    """The leader commits only after the lease."""
    cluster = held_by(2)
    cluster.isolate([1, 3], [2])
    write_elsewhere_and_read(cluster, 2)


@catches("holders-read-what-they-know-committed", match=STALE)
def test_a_holder_misses_the_commit() -> None:
    """Its reads wait for what it has acknowledged."""
    cluster = held_by(2)
    cluster.drop_if = lambda letter: letter.to == 2 and isinstance(letter.message, Heartbeat)
    write_elsewhere_and_read(cluster, 2, ms=100)


@catches(
    "holders-trust-the-last-tick",
    rewritten(leases.read_as_follower, "state.clock_ms", "state.now_ms"),
    match=STALE,
)
def test_a_holder_is_paused() -> None:
    """A read that comes before its next tick finds the lease over."""
    cluster = held_by(2)
    cluster.isolate([1, 3], [2])
    cluster.advance(PROMISE_MS + 20, only=[1, 3])
    write_elsewhere_and_read(cluster, 2, ms=100)


@catches("leases-from-the-grant", match=STALE)
def test_a_grant_comes_late() -> None:
    """The lease is as old as the request."""
    cluster = led_by_1()
    cluster.drop_if = lambda letter: isinstance(letter.message, LeaseGrant)
    for _ in range(2):
        read(cluster, 2)
        cluster.settle()
    (grant,) = (message for message in cluster.delivered if isinstance(message, LeaseGrant))
    cluster.isolate([1, 3], [2])
    cluster.run(PROMISE_MS - 50)
    cluster.step(2, Received(1, grant))
    write_elsewhere_and_read(cluster, 2)


@catches("transfers-while-followers-hold-leases", match=STALE)
def test_leadership_is_transferred() -> None:
    """The successor knows nothing of the holder, so the transfer waits."""
    cluster = held_by(2)
    cluster.isolate([1, 3], [2])
    cluster.transfer(1, 3)
    write_elsewhere_and_read(cluster, 2)
    assert cluster.leader() == 3


def test_a_transfer_outlasts_the_longest_lease() -> None:
    """That lease is as long as an election timeout, after which a transfer is given up."""
    cluster = led_by_1(promise_ms=500)
    cluster.get_lease(2)
    cluster.transfer(1, 3)
    cluster.drop_if = lambda letter: isinstance(letter.message, TimeoutNow)
    cluster.run(600)
    assert cluster.nodes[1].state.leading.transfer.is_ordered


@catches("grants-without-a-promise", match=STALE)
def test_the_leader_is_deposed() -> None:
    """It keeps the promise that it gave with the grant."""
    cluster = held_by(2)
    cluster.isolate([1, 3], [2])
    for node, sender in (1, 3), (3, 1):
        cluster.step(node, Received(sender, TermNotice(9)))
    write_elsewhere_and_read(cluster, 2)


@catches("voters-start-without-a-promise", match=STALE)
def test_the_leader_restarts() -> None:
    """It has forgotten the holder, so it waits."""
    cluster = held_by(2)
    cluster.isolate([1, 3], [2])
    cluster.crash(1)
    cluster.tell_closed(1, only=[3])
    cluster.start(1)
    write_elsewhere_and_read(cluster, 2, ms=2_000)


@catches("the-only-voter-starts-without-a-promise", match=STALE)
def test_the_only_voter_restarts() -> None:
    """It waits for the lease of its learner."""
    cluster = held_by(2, voters=1, learners=1)
    cluster.isolate([1], [2])
    cluster.crash(1)
    cluster.start(1)
    write_elsewhere_and_read(cluster, 2)


@catches(rewritten(leases.grant, "state.log.last_index", "state.commit_index"), match=STALE)
def test_a_holder_has_acknowledged_in_an_earlier_life() -> None:
    """The floor of the grant covers that entry."""
    cluster = led_by_1(voters=5)
    cluster.drop_if = lambda letter: letter.sender > 2 and isinstance(letter.message, AppendReply)
    cluster.propose(1, "b")
    cluster.settle()
    cluster.crash(2)
    cluster.start(2)
    leader = cluster.nodes[1].state
    cluster.step(2, Received(1, Heartbeat(leader.term, 0, 0)))
    cluster.get_lease(2)
    cluster.isolate([1, 3, 4, 5], [2])
    cluster.step(1, Received(3, AppendReply(leader.term, leader.log.last_index)))
    assert "b" in cluster.nodes[1].applied
    assert not read(cluster, 2)


@catches("holders-keep-leases-across-configurations", match=STALE)
def test_the_voters_are_replaced() -> None:
    """The holder drops its lease, on which the new voters have promised nothing."""
    cluster = held_by(2)
    for node in 4, 5:
        cluster.join(node)
    cluster.change(1, "c", Change(add=(NewMember(4), NewMember(5)), remove=(1, 2)))
    while cluster.nodes[1].state.configuration.is_voter(1):
        if cluster.network:
            cluster.deliver_one()
        else:
            cluster.advance(10)
    leader = cluster.nodes[1].state
    cluster.step(2, Received(1, Heartbeat(leader.term, leader.commit_index, 0)))
    cluster.isolate([1, 3, 4, 5], [2])
    cluster.drop_if = lambda letter: letter.to == 1
    cluster.settle()
    cluster.isolate([3, 4, 5])
    cluster.tell_closed(1, only=[3, 4, 5])
    write_elsewhere_and_read(cluster, 2)


@catches("releases-uncommitted-barriers")
def test_a_read_fails_if_its_barrier_may_be_replaced() -> None:
    """The replica then asks the next leader."""
    cluster = held_by(2, voters=5)
    cluster.isolate([1, 2], [3, 4, 5])
    cluster.propose(1, "lost", "lost", "lost")
    cluster.settle()
    assert not read(cluster, 2)
    cluster.step(2, Received(3, TermNotice(9)))
    assert cluster.reads_failed == [list(cluster.reads)[-1]]


def test_a_holder_asks_a_leader_that_cannot_commit() -> None:
    """Reads go on while writes cannot."""
    cluster = held_by(2, voters=5)
    cluster.drop_if = lambda letter: letter.sender > 2 and isinstance(letter.message, AppendReply)
    cluster.propose(1, "stuck")
    cluster.settle()
    assert not read(cluster, 2)
    cluster.run(PROMISE_MS + 20)
    assert list(cluster.reads)[-1] in cluster.reads_done


@catches("any-two-nodes-are-a-quorum", match=STALE)
def test_a_minority_asks_its_old_leader() -> None:
    """Two of five are no quorum."""
    cluster = led_by_1(voters=5)
    cluster.isolate([1, 2], [3, 4, 5])
    cluster.tell_closed(1, only=[3, 4, 5])
    write_elsewhere_and_read(cluster, 2)


# ---- whole servers, drifting clocks, and the checker -------------------------------------------

DRIFT_PPM = 100_000
"""A tenth too slow on the leader, a tenth too fast elsewhere: a factor of 1.22 between them."""
WITHIN, BEYOND = 123, 100


def history_under_drift(seed: int, drift_percent: int) -> History:
    """One key, read by lease through a slow leader that is cut off, written on the fast side.

    The history begins shortly before the cut, so that the search is short.
    """
    engine = EngineSettings(
        election_timeout_ms=150,
        election_timeout_spread_ms=10,
        heartbeat_ms=50,
        lease_reads=True,
        promise_ms=150,
        clock_drift_percent=drift_percent,
    )
    settings = ServerSettings(
        engine=engine,
        replica=ReplicaSettings(resend_ms=20),
        service=ServiceSettings(fresh_reads=True),
    )
    ensemble = SimulatedEnsemble(seed, settings=settings)
    ensemble.cluster.link_quality(LinkQuality(ordered=True))
    ensemble.start()
    settle(ensemble)
    leader = ensemble.leader()
    for node, host in ensemble.hosts.items():
        host.clock.drift(-DRIFT_PPM if node == leader else DRIFT_PPM)
    reader = Client(ensemble, leader, timeout_ms=40_000).ready()
    writers = [
        Client(ensemble, node, timeout_ms=40_000).ready() for node in others(ensemble, leader)
    ]
    writers[0].call(create(b"/r", b"0"))
    ensemble.world.run(200_000 + ensemble.world.draw(60_000))
    for _ in range(3):  # for a lease
        reader.call(get(OpCode.GET_DATA, b"/r"))
    cut_off(ensemble, leader)
    calls: list[tuple[Client, int, str, int | None, int]] = []
    returned: dict[tuple[int, int], int] = {}
    written, waiting = 0, [0, 0]

    def poll() -> None:
        for client in (reader, *writers):
            client.poll()
            for xid in client.replies:
                returned.setdefault((id(client), xid), ensemble.world.now_us)

    for _ in range(700):
        ensemble.world.run(500)
        poll()
        if not reader.connection.closed:
            xid = reader.send(get(OpCode.GET_DATA, b"/r"))
            calls.append((reader, xid, "read", None, ensemble.world.now_us))
        for place, writer in enumerate(writers):
            if waiting[place] == 0 or waiting[place] in writer.replies:
                written += 1
                waiting[place] = writer.send(set_data(b"/r", b"%d" % written))
                calls.append((writer, waiting[place], "write", written, ensemble.world.now_us))
    poll()
    operations = [Operation("before the cut", "write", None, 0, None, -2, -1)]
    for number, (client, xid, function, argument, invoked) in enumerate(calls):
        reply, at = client.replies.get(xid), returned.get((id(client), xid), UNKNOWN_RETURN)
        if reply is None and function == "read":
            continue
        result = int(reply.data() or b"") if reply and function == "read" else None
        operations.append(Operation(number, function, None, argument, result, invoked, at))
    return History(sorted(operations, key=lambda each: each.invoked))


def is_linearizable(history: History) -> bool:
    verdict = check(history, model_named("register"), budget=Budget(configurations_max=300_000))
    assert verdict.answer is not Answer.UNDECIDED
    return verdict.answer is Answer.LINEARIZABLE


@pytest.mark.long
def test_ra_8_reads_by_lease_are_linearizable_while_clocks_keep_to_the_bound() -> None:
    """RA-8: clocks as far apart as the bound allows, and a leader that is cut off."""
    went_on = 0
    for seed in range(8):
        history = history_under_drift(seed, WITHIN)
        of_reads = [each for each in history.operations if each.function == "read"]
        assert len(of_reads) > 20, "the lease outlives the cut for a while"
        written = sum(
            each.function == "write" and not each.is_unknown for each in history.operations
        )
        went_on += written > 20
        assert is_linearizable(history)
    assert went_on >= 4, "on most seeds the others elect and write while the old leader reads"


@pytest.fixture
def _only_the_checker_looks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn off the checks that see leases overlap before anybody reads."""
    monkeypatch.setattr(EngineChecker, "leases_end_before_another_leads", lambda *_: None)
    monkeypatch.setattr(EngineChecker, "lease_holders_wait_for_it", lambda *_: None)


@pytest.mark.long
@pytest.mark.usefixtures("_only_the_checker_looks")
def test_ra_8_beyond_the_bound_a_read_by_lease_is_stale_and_the_checker_sees_it() -> None:
    """RA-8: the bound is what it rests on: with clocks further apart than it says, it breaks."""
    assert not all(is_linearizable(history_under_drift(seed, BEYOND)) for seed in range(8))


def test_ra_8_beyond_the_bound_the_checker_of_engines_sees_leases_overlap() -> None:
    """RA-8: another leads while a lease runs: a property of every simulated run."""
    with pytest.raises(InvariantBroken, match=r"leases end before another|lease holders wait"):
        for seed in range(8):
            history_under_drift(seed, BEYOND)


@pytest.mark.usefixtures("_only_the_checker_looks")
def test_ra_8_lease_without_a_drift_bound_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """RA-8 can fail: a lease as long as the promise is too long for clocks that drift."""
    monkeypatch.setattr("quorate.consensus.raft.leases.lease_ms", lambda timeout_ms, _: timeout_ms)
    assert not all(is_linearizable(history_under_drift(seed, WITHIN)) for seed in range(8))
