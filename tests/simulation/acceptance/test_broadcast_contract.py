"""Primary-order broadcast: the contract that Raft, Multi-Paxos and ZAB keep alike.

Figure 1 of the ZAB paper is played on Raft here, and on the other two in ``consensus/paper``.
"""

import itertools
from dataclasses import replace
from typing import Any

import pytest

from quorate.consensus.engine import Effects, Engine, Event, Leadership, Propose
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.messages import Append
from quorate.consensus.registry import ENGINES
from quorate.consensus.settings import EngineSettings
from quorate.consensus.study.paxos.engine import WINDOW
from quorate.errors import InvariantBroken
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.model.host import WrapEngine
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get, set_data
from quorate.service.server import ServerSettings
from support.ensemble import SimulatedEnsemble
from support.ensemble_stories import (
    BUSY,
    SMALL_SNAPSHOTS,
    agree,
    crash_and_restart,
    followers,
    settle,
    started,
    trees,
)
from support.raft_cluster import RaftCluster
from support.study_cluster import led_by_1, propose_to, take_over
from support.tiers import sweep
from support.virtual_client import Client

each_engine = pytest.mark.parametrize("engine", ENGINES)


def started_on(engine: str, seed: int, settings: ServerSettings) -> SimulatedEnsemble:
    """Three servers that run this engine."""
    ensemble = started(seed, settings=replace(settings, engine_name=engine))
    assert {host.replica.statistics().engine.engine for host in ensemble.hosts.values()} == {engine}
    return ensemble


# ---- ZB-3 --------------------------------------------------------------------------------------


@each_engine
def test_zb_3_a_new_leader_commits_the_best_history_and_others_drop_the_rest(engine: str) -> None:
    """What one node of the new majority holds is delivered; what only the old leader holds goes."""
    cluster = led_by_1(engine)
    cluster.drop_if = lambda letter: letter.to == 1
    propose_to(cluster, [1, 2], "on two nodes")
    propose_to(cluster, [1], "on one node")
    assert [node.applied for node in cluster.nodes.values()] == [[], [], []]
    take_over(cluster, 3, 2)  # the node with the shorter history campaigns first
    cluster.run(3_000, step_ms=20)
    assert cluster.nodes[3].applied == ["on two nodes"]
    cluster.heal()
    cluster.run(1_000, step_ms=20)
    for node in cluster.nodes.values():
        stored = [entry.payload for entry in node.disk.entries if entry.kind == EntryKind.BATCH]
        assert (node.applied, stored) == (["on two nodes"], [b"on two nodes"])


# ---- ZB-4 --------------------------------------------------------------------------------------

SEEDS = 4


class PrimaryIntegrity:
    """Watches one engine: when it is established, and what is proposed before and after.

    Attributes:
        established: how many times any engine was, over all runs; tests reset it.
    """

    established = 0

    def __init__(self, engine: Engine) -> None:
        self.inner = engine
        self.leadership = Leadership(0, 0, established=False)
        self.log: dict[int, int] = {}  # index -> epoch, of what this life stored
        self.found = engine.statistics().last_index  # what earlier lives stored, all of it older
        self.delivered = engine.statistics().commit_index  # the snapshot that it starts from

    def step(self, event: Event) -> None:
        """Nothing is proposed to an engine that is not established."""
        if isinstance(event, Propose) and not self.leadership.established:
            raise InvariantBroken("proposed before leadership was established")
        self.inner.step(event)

    def take(self) -> Effects:
        """Whoever is established has delivered everything of earlier epochs."""
        effects = self.inner.take()
        if effects.install is not None:
            self.delivered = effects.install.index
        if effects.committed:
            self.delivered = effects.committed[-1].index
        if effects.persist is not None:
            self.note_stored(effects.persist.truncate_from, effects.persist.entries)
        if effects.leadership is not None:
            self.note_leadership(effects.leadership)
        return effects

    def note_stored(self, truncate_from: int | None, entries: list[Entry]) -> None:
        """Keep the epochs of the log; commands of our epoch come after the establishment."""
        if truncate_from is not None:
            self.log = {i: epoch for i, epoch in self.log.items() if i < truncate_from}
            self.found = min(self.found, truncate_from - 1)
        for entry in entries:
            self.log[entry.index] = entry.epoch
            leads = self.leadership.leader != 0 and self.leadership.epoch == entry.epoch
            if leads and entry.kind == EntryKind.BATCH and self.is_mine and not self.is_ready:
                raise InvariantBroken(f"command at {entry.index} before its epoch was ready")

    def note_leadership(self, leadership: Leadership) -> None:
        """Check the news."""
        if leadership.established and not self.leadership.established:
            PrimaryIntegrity.established += 1
            last = max([self.found, *(i for i, e in self.log.items() if e < leadership.epoch)])
            if last > self.delivered:
                raise InvariantBroken(f"epoch {leadership.epoch}: {last} is undelivered")
        self.leadership = leadership

    @property
    def is_mine(self) -> bool:
        """Whether this very node leads."""
        return self.inner.statistics().role == "leader"

    @property
    def is_ready(self) -> bool:
        """Whether it is or was established in its epoch."""
        return self.leadership.established

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)


def run(engine: str, seed: int, wrap: WrapEngine = PrimaryIntegrity) -> None:
    """One run under drawn faults with every engine watched."""
    options = ScenarioOptions(duration_us=15_000_000, engine=engine)
    Run(draw_scenario(seed, options, workload_named), wrap_engine=wrap).run()


@pytest.mark.long
@each_engine
def test_zb_4_established_means_that_earlier_epochs_are_delivered(
    engine: str, pytestconfig: pytest.Config
) -> None:
    """ZB-4: under faults, on every node, at every change of leadership."""
    PrimaryIntegrity.established = 0
    for seed in sweep(pytestconfig, range(SEEDS), lambda: PrimaryIntegrity.established > 2 * SEEDS):
        run(engine, seed)
    assert PrimaryIntegrity.established > 2 * SEEDS, "leadership changed often enough to matter"


class Hasty:
    """Mutant: an engine that calls itself established as soon as it is elected."""

    def __init__(self, engine: Engine) -> None:
        self.inner = engine

    def take(self) -> Effects:
        """Hand out good news too early."""
        effects = self.inner.take()
        news = effects.leadership
        if news is not None and self.inner.statistics().role == "leader":
            effects.leadership = news._replace(established=True)
        return effects

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)


@pytest.mark.sampled
@each_engine
def test_zb_4_hasty_engine_is_caught(engine: str) -> None:
    """ZB-4 can fail: an engine that is established when it is elected lacks deliveries."""

    def complaint(seed: int) -> str:
        try:
            run(engine, seed, lambda engine: PrimaryIntegrity(Hasty(engine)))
        except InvariantBroken as error:  # it also loses writes, which another check may see first
            return str(error)
        return ""

    assert any("is undelivered" in complaint(seed) for seed in range(40))


# ---- ZB-5 --------------------------------------------------------------------------------------


def causes_before_effects(delivered: list[str]) -> bool:
    """Of one primary, the second proposal is never delivered without the first before it."""
    if "B" not in delivered:
        return True
    return "A" in delivered and delivered.index("A") < delivered.index("B")


def figure_1(lost: tuple[bool, ...], first: int, second: int) -> RaftCluster:
    """P1 proposes A and B, some of whose messages are lost; ``first``, then ``second`` lead.

    In the figure slots 27 and 28 are proposed to by P1 (A, B), P2 (C at 27) and recovered by P3,
    which learns of C and B. Here every subset of P1's messages gets lost, and every order of
    successors is tried.
    """
    cluster = RaftCluster(3, settings=EngineSettings(append_bytes_max=1))
    cluster.elect(1)
    cluster.propose(1, *(f"{slot}" for slot in range(1, 4)))
    cluster.settle()
    pattern = itertools.chain(lost, itertools.repeat(True))
    cluster.drop_if = lambda letter: isinstance(letter.message, Append) and next(pattern)
    cluster.propose(1, "A", "B")
    cluster.settle()
    succeed(cluster, 1, first, "C")
    succeed(cluster, first, second, "D")
    cluster.drop_if = lambda _: False
    cluster.heal()
    cluster.run(3_000, step_ms=20)
    return cluster


def succeed(cluster: RaftCluster, old: int, new: int, payload: str) -> None:
    """The old primary falls silent; the new one leads, if it can, and its proposal reaches nobody.

    It cannot when its log is behind that of the only other node left: that one leads then.
    """
    cluster.network.clear()
    alive = [node for node in cluster.nodes if node != old]
    cluster.isolate([old], alive)
    cluster.drop_if = lambda _: False
    for node in alive:
        cluster.nodes[node].state.timer.is_leader_gone = True
        cluster.nodes[node].state.become_follower(cluster.nodes[node].state.term, 0)
    cluster.campaign(new)
    cluster.settle()
    cluster.run(1_200, step_ms=20)
    leader = cluster.leader()
    assert leader in alive
    cluster.drop_if = lambda letter: isinstance(letter.message, Append)
    cluster.propose(leader, payload)
    cluster.settle()


@pytest.mark.long
@pytest.mark.parametrize(("first", "second"), [(2, 3), (3, 2), (2, 1), (3, 1)])
def test_zb_5_figure_1_of_the_zab_paper_never_delivers_b_without_a(first: int, second: int) -> None:
    """ZB-5: whichever of P1's messages are lost and whoever recovers, B needs A before it."""
    outcomes = set()
    for lost in itertools.product((False, True), repeat=4):
        cluster = figure_1(lost, first, second)
        delivered = [node.applied for node in cluster.nodes.values()]
        assert all(log == delivered[0] for log in delivered)
        assert causes_before_effects(delivered[0]), (lost, delivered[0])
        outcomes.add("".join(name for name in delivered[0] if name in "AB"))
    assert outcomes >= {"", "AB"}, "the runs differ in what survives"


# ---- ZB-6 --------------------------------------------------------------------------------------


@each_engine
def test_zb_6_primary_has_many_proposals_outstanding_and_they_commit_in_order(engine: str) -> None:
    """Before any answer, a follower is sent fifty proposals, or Multi-Paxos' whole window."""
    cluster = led_by_1(engine, append_bytes_max=1)
    proposals = [f"p{number}" for number in range(50)]
    cluster.propose(1, *proposals)
    messages = [letter.message for letter in cluster.network if letter.to == 2]
    sent = [entry.payload.decode() for each in messages for entry in getattr(each, "entries", ())]
    assert sent == (proposals[:WINDOW] if engine == "paxos" else proposals)
    cluster.run(200)
    assert [node.applied for node in cluster.nodes.values()] == [proposals] * 3


@pytest.mark.sampled
@each_engine
@pytest.mark.parametrize("seed", range(2))
def test_zb_6_order_of_each_client_is_kept_among_many(engine: str, seed: int) -> None:
    """ZB-6: nine clients pipeline on two followers over a leader crash; each keeps its order."""
    ensemble = started_on(engine, seed, BUSY)
    nodes = list(ensemble.hosts)
    leader = ensemble.leader()
    places = [node for node in nodes if node != leader]
    clients = [Client(ensemble, places[i % 2], timeout_ms=40_000).ready() for i in range(9)]
    clients[0].call(create(b"/log"))
    ensemble.world.run(5_000)
    xids: list[list[int]] = [[] for _ in clients]
    for turn in range(60):
        for number, client in enumerate(clients):
            name = b"/log/%d-%03d-" % (number, turn)
            xids[number].append(client.send(create(name, flags=2)))
        ensemble.world.run(ensemble.world.draw(600))
        if turn == 30:
            crash_and_restart(ensemble, leader, 700_000)
    for number, client in enumerate(clients):
        client.wait(xids[number][-1])
        replies = [client.replies[xid] for xid in xids[number]]
        places = [int(reply.path()[-10:]) for reply in replies]
        assert places == sorted(places), "a client's own writes took effect in another order"
        assert [xid for xid in client.order if xid in set(xids[number])] == xids[number]
    settle(ensemble)
    agree(ensemble)
    names = Client(ensemble, ensemble.leader()).ready()
    assert len(names.call(get(OpCode.GET_CHILDREN, b"/log")).names()) == 9 * 60


# ---- ZB-7 --------------------------------------------------------------------------------------


@pytest.mark.sampled
@each_engine
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(("writes", "needs_snapshot"), [(4, False), (200, True)])
def test_zb_7_a_late_follower_gets_entries_or_a_snapshot(
    engine: str, seed: int, writes: int, needs_snapshot: bool
) -> None:
    """ZB-7, RA-6: it gets a snapshot only if the leader's log lacks what it missed."""
    ensemble = started_on(engine, seed, SMALL_SNAPSHOTS)
    leader, away = ensemble.leader(), followers(ensemble)[0]
    client = Client(ensemble, leader).ready()
    client.call(create(b"/n"))
    stored = ensemble.hosts[away].replica.statistics().engine.last_index
    ensemble.crash(away)
    for number in range(1, writes + 1):
        assert client.call(set_data(b"/n", b"%d" % number * 20)).error == 0
    first_kept = ensemble.hosts[leader].replica.statistics().engine.first_index
    assert (first_kept > stored + 1) == needs_snapshot
    agree(ensemble)
    assert (ensemble.hosts[away].replica.statistics().snapshots_installed > 0) == needs_snapshot
    reply = Client(ensemble, away).ready().call(get(OpCode.GET_DATA, b"/n"))
    assert (reply.data(), reply.stat().version) == (b"%d" % writes * 20, writes)


# ---- ZB-8 --------------------------------------------------------------------------------------


@pytest.mark.sampled
@each_engine
@pytest.mark.parametrize("has_snapshot", [False, True], ids=["whole log", "snapshot and tail"])
def test_zb_8_entries_delivered_again_after_a_restart_count_once(
    engine: str, has_snapshot: bool
) -> None:
    """All nodes restart twice and replay writes that each raise a version; no version changes."""
    ensemble = started_on(engine, 1, SMALL_SNAPSHOTS if has_snapshot else BUSY)
    client = Client(ensemble, ensemble.leader(), timeout_ms=40_000).ready()
    client.call(create(b"/n"))
    for _ in range(100):
        assert client.call(set_data(b"/n", b"x" * 40)).error == 0
    agree(ensemble)
    before = trees(ensemble)
    for _ in range(2):
        for node in ensemble.hosts:
            ensemble.crash(node)
        for node, host in ensemble.hosts.items():
            ensemble.restart(node)
            assert (host.replica.applied_index > 0) == has_snapshot
        agree(ensemble)
        assert all(host.replica.statistics().batches_applied for host in ensemble.hosts.values())
        assert trees(ensemble) == before
    reply = Client(ensemble, ensemble.leader()).ready().call(get(OpCode.GET_DATA, b"/n"))
    assert reply.stat().version == 100
