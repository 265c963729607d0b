"""Clusters found themselves on empty disks, and find themselves again when machines have moved."""

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import FORMAT, parse_scenario
from quorate.storage.identity import load_identity
from support.seeded_runs import run_seed

SECOND = 1_000_000
WRITES = [f"client 1 at {number}s write a {number}" for number in range(1, 40)]


def run_of(*lines, nodes=3, seconds=20, workload="cells", **head):
    """A run with these actions in which a client writes once a second."""
    text = [FORMAT, "seed 3", f"workload {workload}", f"nodes {nodes}", f"duration {seconds}s"]
    text += [f"{name} {value}" for name, value in head.items()]
    writes = WRITES[: seconds - 1] if workload == "cells" else []
    return Run(parse_scenario("\n".join([*text, "set founding 1", *lines, *writes]), "story"))


def addresses(run):
    """Where members are, as the logs say."""
    living = run.cluster.living()
    assert living
    (known,) = {host.configuration().addresses for host in living}
    return dict(known)


@pytest.mark.sampled
@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
def test_a_cluster_founds_itself_and_agrees_on_its_id(nodes):
    """Empty directories and equal lists are all that it takes."""
    run = run_of(nodes=nodes, seconds=5)
    outcome = run.run()
    identities = [load_identity(host.disk) for host in run.cluster.hosts.values()]
    assert len({identity.cluster_id for identity in identities}) == 1
    assert all(identity.is_founded for identity in identities)
    assert outcome.figures["acknowledged"] >= 3


def test_who_founds_waits_for_the_last_founder():
    """Nobody serves before all have answered, and nobody needs to be told."""
    run = run_of("at 0s kill 2", "at 3s restart 2", seconds=8)
    elections = []  # the end of the faults may bring another one
    engine = run.cluster.checkers.engine
    for at_us in (3 * SECOND, 8 * SECOND - 1_000):
        run.cluster.world.at(at_us, lambda: elections.append(engine.elections))
    outcome = run.run()
    assert elections == [0, 1]
    assert 3 <= outcome.figures["acknowledged"] <= 5


@pytest.mark.long
def test_a_new_machine_joins_and_a_removed_one_never_returns():
    """However often it is started, and although everybody else is new since."""
    lines = ["at 2s add-member 4", "at 6s remove-member 1", "at 9s replace-members 2,3 5,6"]
    starts = [f"at {second}s restart 1" for second in range(8, 14)]
    run = run_of(*lines, *starts, seconds=20, spares=3)
    outcome = run.run()
    configuration = run.cluster.hosts[4].configuration()
    assert configuration.members == (4, 5, 6)
    removed = [run.cluster.hosts[node] for node in (1, 2, 3)]
    assert all(host.is_removed and not host.alive for host in removed)
    assert removed[0].life >= 6
    assert outcome.figures["acknowledged"] >= 14


@pytest.mark.long
def test_machines_that_move_are_found_and_the_log_says_where_they_are():
    """One after the other, with all settings as they were."""
    run = run_of("at 2s move 1", "at 4s move 2", seconds=30)
    outcome = run.run()
    machines = run.cluster.hosts.values()
    assert addresses(run) == {host.node_id: host.address for host in machines}
    assert outcome.figures["unknown"] <= 2


@pytest.mark.long
def test_two_machines_that_take_each_others_address_are_told_apart():
    """Whoever answers at an address says who it is."""
    outcome = run_of("at 2s move 1 2", seconds=25).run()
    assert outcome.figures["unknown"] <= 1
    assert outcome.elections <= 3


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("knowing", [1, 2, 3])
def test_one_right_list_is_enough_when_all_machines_have_moved(nodes, knowing):
    """Whoever has it, and however far behind it is."""
    moves = [f"at 5s move {node}" for node in range(1, nodes + 1)]
    behind = [f"at 2s isolate {knowing}", "at 5s heal"]
    corrected = [f"at 5s settings {knowing} corrected", f"at 5s kill {knowing}"]
    back = f"at 5100ms restart {knowing}"
    run = run_of(*behind, *moves, *corrected, back, nodes=nodes, seconds=35)
    outcome = run.run()
    assert outcome.figures["acknowledged"] >= 20
    assert addresses(run) == {host.node_id: host.address for host in run.cluster.hosts.values()}


def test_a_loss_of_power_just_before_the_end_is_noticed_in_time():
    """Nobody says that its connections have ended, so it is linked again only after a while."""
    outcome = run_of("at 9999ms move 1", nodes=2, seconds=10).run()
    assert outcome.virtual_us > 15_000_000


@pytest.mark.long
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(295, id="a member moves while all others are replaced"),
        pytest.param(2299, id="writes are still stalled when the faults end"),
        pytest.param(2459, id="an addition is rolled back"),
    ],
)
def test_seeds_with_rare_coincidences(seed):
    """No healthy node stops, and the cluster recovers."""
    faults = ("identity", "wall-clocks", "load", "membership")
    assert run_seed(seed, ScenarioOptions(duration_us=20 * SECOND, faults=faults)).elections


@pytest.mark.long
def test_a_rollback_removes_a_node_that_cannot_ask_again():
    """An operator has added two nodes at once, and the other one is out of reach."""
    assert run_seed(293, ScenarioOptions(workload="caches", duration_us=5 * SECOND)).elections


@pytest.mark.long
def test_a_node_that_has_lost_its_log_dials_the_nodes_in_its_settings():
    """All machines have moved, and the only corrected list is on a node that knows no members."""
    assert run_seed(3041, ScenarioOptions(duration_us=20 * SECOND)).elections


@pytest.mark.long
def test_a_founder_that_missed_the_beginning_may_return_with_corrected_addresses():
    """Node 2 is killed after it has accepted the cluster id, and then node 1 moves."""
    assert run_seed(868, ScenarioOptions(duration_us=8 * SECOND, engine="zab")).elections
