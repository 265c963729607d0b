"""What status says of tolerated failures is true, soon, and cheap."""

from dataclasses import replace

import pytest

from quorate.consensus.configuration import Configuration
from quorate.lab.simulation.model.links import LinkQuality
from quorate.replication import reporter, tolerance
from quorate.replication.controls import LinkClosed, LinkFailed, NoteIncarnation
from quorate.replication.report import REPORT
from quorate.replication.turn import ReplicaSettings
from quorate.service.server import ServerSettings
from support.ensemble import SimulatedEnsemble
from support.tolerance_trials import check_promise, survives_one_more

SOON_US = 100_000
NOTICED_US = 5_000_000

# ---- the promise against the truth ---------------------------------------------------------------


def keep_promises(seeds):
    for seed in seeds:
        outcome = check_promise(seed)
        assert outcome.is_kept, outcome.story


def test_promises_are_kept():
    """After as many failures as status promised, writes go on."""
    keep_promises([0])


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 2_000, 50))
def test_promises_are_kept_in_2000_seeds(first):
    """The same, for every engine and every kind of weakness."""
    keep_promises(range(first, first + 50))


@pytest.mark.long
def test_little_is_promised_too_little():
    """In at most about a third of the trials would every set of one more failure be survived."""
    modest = {seed: survives_one_more(seed) for seed in range(40)}
    while len(modest) > 14:  # in turn, because most trials fail at one of their first sets
        survived = {seed: next(runs, None) for seed, runs in modest.items()}
        assert set(survived.values()) != {None}, list(modest)
        modest = {seed: runs for seed, runs in modest.items() if survived[seed] is not False}


ALL_BUT_ABSENT = [each for each in tolerance.CONDITIONS if each != "absent"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("conditions", "links", "seed"),
    [
        pytest.param(ALL_BUT_ABSENT, True, 13, id="counts-only-answering-voters"),
        pytest.param([], True, 12, id="ignores-links"),
        pytest.param(["disk_stalled"], False, 49, id="ignores-stalled-disks"),
        pytest.param(["disk_full"], False, 57, id="ignores-full-disks"),
    ],
)
def test_a_verdict_that_ignores_something_is_caught(conditions, links, seed, monkeypatch):
    """A trial breaks a promise of each mutant; its seed is a hint."""

    def blind(voter):
        condition = "" if voter.condition in conditions else voter.condition
        return replace(voter, condition=condition, unlinked=() if links else voter.unlinked)

    def mutant(facts, decide=tolerance.decide):
        return decide(replace(facts, voters=tuple(map(blind, facts.voters))))

    monkeypatch.setattr(tolerance, "decide", mutant)
    broken = next((each for each in (seed, *range(600)) if not check_promise(each).is_kept), None)
    assert broken is not None
    monkeypatch.undo()
    keep_promises([broken])


# ---- the exchange of reports ---------------------------------------------------------------------


def started(nodes=3, witnesses=()):
    """The ensemble, its leader and its followers, soon after the first election."""
    settings = ServerSettings(replica=ReplicaSettings(report_ms=reporter.INTERVAL_MS_MIN))
    ensemble = SimulatedEnsemble(1, nodes=nodes, settings=settings)
    ensemble._configuration = Configuration.of(ensemble.hosts, witnesses=witnesses)
    ensemble.start()
    ensemble.run_until(lambda: ensemble.leader() > 0)
    ensemble.world.run(SOON_US)
    leader = ensemble.leader()
    return ensemble, leader, [node for node in ensemble.hosts if node != leader]


def health(ensemble, node):
    return ensemble.hosts[node].core.health()


def told(ensemble, after_us=SOON_US):
    """The verdict, on which all running nodes must agree."""
    ensemble.world.run(after_us)
    pages = [host.core.health() for host in ensemble.cluster.living()]
    ((tolerates, weaknesses),) = {
        (page["tolerates"], tuple((each["kind"], *each["nodes"]) for each in page["weaknesses"]))
        for page in pages
    }
    return tolerates, list(weaknesses)


def count_reports(ensemble):
    """The (sender, receiver) of every report from now on."""
    seen = []

    def note(core, sender, _channel, payload):
        if payload.startswith(REPORT):
            seen.append((sender, core.node_id))

    for host in ensemble.hosts.values():
        host.on_read = note
    return seen


def test_every_node_is_right_soon_after_a_change():
    """After the start, a transfer, a crash and a return; no interval must pass."""
    ensemble, leader, (one, _) = started()
    assert told(ensemble, 0) == (1, [])
    ensemble.cluster.transfer(leader)
    assert told(ensemble) == (1, [])
    one = leader if ensemble.leader() == one else one
    ensemble.crash(one)
    assert told(ensemble) == (0, [("absent", one)])
    ensemble.restart(one)
    assert told(ensemble) == (1, [])


def test_a_silent_cut_between_followers_is_found_and_forgotten():
    """Also if it is one-way and closes no connection."""
    ensemble, leader, (one, other) = started()
    ensemble.cluster.cut(one, other)
    assert told(ensemble, NOTICED_US) == (0, [("link", one, other)])
    assert [health(ensemble, node)["missing"] for node in (leader, other)] == [[], [one]]
    assert health(ensemble, leader)["failures_tolerated"] == 0
    ensemble.cluster.heal()
    assert told(ensemble, 1_500_000) == (1, [])


def test_a_link_too_slow_for_an_election_does_not_count():
    """A link between continents does."""
    ensemble, _, (one, other) = started()
    ensemble.network.set_link(one, other, LinkQuality((250_000, 250_000), ordered=True))
    assert told(ensemble, NOTICED_US) == (1, [])
    ensemble.network.set_link(one, other, LinkQuality((600_000, 600_000), ordered=True))
    assert told(ensemble, NOTICED_US) == (0, [("link", one, other)])
    assert "election_timeout" in health(ensemble, one)["missing_reasons"][str(other)]


def test_a_voter_that_is_farther_away_than_the_witness_counts():
    """The leader's last entry may reach only the witness, which then passes it on."""
    ensemble, leader, (one, _) = started(witnesses=[3])
    assert told(ensemble, NOTICED_US) == (1, [])
    ensemble.cluster.slow_node(one, LinkQuality((50_000, 50_000), ordered=True))
    assert told(ensemble, NOTICED_US) == (1, [])
    ensemble.hosts[leader].call(lambda server: server.control(NoteIncarnation(9, 1)))  # any entry
    ensemble.world.run(20_000)
    ensemble.cluster.isolate(leader)
    ensemble.world.run(NOTICED_US)
    assert ensemble.leader() == one


def test_the_reason_for_a_missing_link_reaches_every_node():
    """From the follower that knows it, through the leader, to the other follower."""
    ensemble, _, (one, other) = started()
    ensemble.hosts[one].call(lambda server: server.control(LinkClosed(other)))
    ensemble.hosts[one].call(lambda server: server.control(LinkFailed(other, "unknown CA")))
    assert told(ensemble) == (0, [("link", one, other)])
    (weakness,) = health(ensemble, other)["weaknesses"]
    assert weakness["message"].endswith(f"node {one} says: unknown CA")


def test_a_voter_that_answers_but_does_not_report_promises_nothing():
    """Its last report was good, but is stale."""
    ensemble, leader, (one, _) = started()
    ensemble.hosts[one].core.replica.reporter.check = lambda *_: []
    tolerates, weaknesses = told(ensemble, NOTICED_US)
    assert (tolerates, weaknesses[0]) == (0, ("unreported", one))
    assert all(member["active"] for member in health(ensemble, leader)["members"])


def test_a_voter_that_trails_the_leader_does_not_count():
    """It answers and says that all is well, but acknowledges nothing for over an interval."""
    ensemble, leader, (one, _) = started()
    quiet = ensemble.hosts[one].core.replica.reporter
    check = quiet.check
    quiet.check = lambda engine, now_ms, at: check(engine, now_ms, at._replace(issued=at.durable))
    ensemble.cluster.stall_disk(one, 3_000_000)
    ensemble.hosts[leader].call(lambda server: server.control(NoteIncarnation(9, 1)))  # any entry
    assert told(ensemble, 500_000) == (1, [])
    assert told(ensemble, 1_500_000) == (0, [("lagging", one)])
    assert told(ensemble, 1_000_000 + SOON_US) == (1, [])


def test_without_a_leader_there_is_no_verdict_but_a_list_of_the_missing():
    """The last verdict is not kept."""
    ensemble, leader, (one, other) = started()
    ensemble.crash(leader)
    ensemble.crash(one)
    assert told(ensemble, NOTICED_US) == (None, [])
    assert health(ensemble, other)["missing"] == sorted((leader, one))


def test_an_idle_cluster_stays_idle():
    """One report per link and second, and nothing in the log."""
    ensemble, leader, _ = started(5)
    ensemble.world.run(NOTICED_US)
    seen, before = count_reports(ensemble), ensemble.hosts[leader].core.progress()["last_index"]
    ensemble.world.run(10_000_000)
    assert len(seen) <= 10 * 5 * 4
    assert ensemble.hosts[leader].core.progress()["last_index"] == before
