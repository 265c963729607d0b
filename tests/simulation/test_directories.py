"""Missing, old, copied and recovered data directories neither enter the cluster nor disturb it."""

import pytest

from quorate.lab.mutants.catalogue import mutant_named
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import FORMAT, parse_scenario
from support.mutants import catches

WRITES = [f"client 1 at {number}s write a {number}" for number in range(2, 40)]  # once founded


def run_of(*lines, nodes=3, seconds=12, seed=5, **head):
    """A run with these actions in which a client writes once a second."""
    text = [FORMAT, f"seed {seed}", "workload cells", f"nodes {nodes}", f"duration {seconds}s"]
    text += [f"{name} {value}" for name, value in head.items()]
    writes = WRITES[: seconds - 2]
    return Run(parse_scenario("\n".join([*text, "set founding 1", *lines, *writes]), "story"))


@pytest.mark.sampled
@pytest.mark.parametrize("nodes", [2, 3, 5])
def test_a_founder_whose_volume_is_missing_founds_nothing(nodes):
    """It is refused by the founded nodes, and serves again once its volume is mounted."""
    run = run_of("at 3s unmount 1", "at 9s mount 1", nodes=nodes)
    run.cluster.world.at(8_900_000, lambda: seen.append(run.cluster.outsiders.at(1).retired))
    seen = []
    run.run()
    assert "was founded with another data directory of node 1" in seen[0]
    assert run.cluster.hosts[1].alive


def test_two_volumes_of_three_are_missing():
    """The third founder is enough to know better, even if it comes late."""
    lines = ["at 3s kill 3", "at 3s unmount 1", "at 3s unmount 2", "at 8s restart 3"]
    run = run_of(*lines)
    run.run()
    assert run.cluster.hosts[1].alive


def test_a_member_that_joined_and_whose_volume_is_missing_stays_out():
    """Its id is used."""
    run = run_of("at 2s add-member 4", "at 6s unmount 4", "at 11s mount 4", spares=1, seconds=14)
    run.cluster.world.at(10_900_000, lambda: seen.append(run.cluster.outsiders.at(4).retired))
    seen = []
    run.run()
    assert "node id 4 " in seen[0]
    assert run.cluster.hosts[4].alive


@pytest.mark.long
@catches("links-to-old-copies")
def test_an_old_copy_is_refused_although_all_others_were_started_again():
    """The log knows newer starts of it."""
    starts = [f"at {at}s {word} 2" for at in (3, 5, 7, 9) for word in ("kill", "restart")]
    others = [f"at 12s {word} {node}" for node in (1, 3) for word in ("kill", "restart")]
    run = run_of(*starts, *others, "at 15s old-copy 2", "at 20s mount 2", seconds=24)
    run.cluster.world.at(19_900_000, lambda: seen.append(run.cluster.outsiders.at(2).retired))
    seen = []
    run.run()
    assert "old copy" in str(seen[0])
    assert run.cluster.hosts[2].alive


@pytest.mark.sampled
@pytest.mark.parametrize("seed", [2, 5, 7])
def test_an_old_copy_that_deceives_a_damaged_peer_is_stopped_by_an_intact_one(seed):
    """Node 3 has lost the entries about node 2's later starts, so only node 1 can refuse it."""
    starts = [f"at {at}s {word} 2" for at in (2, 3, 4, 5) for word in ("kill", "restart")]
    copy = ["at 6s partition 2 1,3", "at 7s old-copy 2"]
    damage = ["at 8s kill 3", *["at 8s rot 3 wal"] * 8, "at 8s partition 1 2,3", "at 9s restart 3"]
    run = run_of(*starts, *copy, *damage, "at 11s heal", "at 20s mount 2", seconds=22, seed=seed)
    run.cluster.world.at(19_900_000, lambda: seen.append(run.cluster.outsiders.at(2).retired))
    seen = []
    run.run()
    assert "old copy" in seen[0]


def test_a_clone_of_a_running_machine_waits_outside():
    """Whoever is linked to the original does not let it in, and the original runs on."""
    run = run_of("at 4s clone 2 5s")
    outcome = run.run()
    assert outcome.figures["acknowledged"] == 10


@pytest.mark.sampled
@pytest.mark.parametrize("members", ["1", "1,2", "1,2,3"])
@pytest.mark.parametrize("word", ["recover", "restore"])
def test_a_recovered_cluster_and_old_nodes_that_come_back_leave_each_other_alone(word, members):
    """Both are led, although the new nodes are where the old ones were."""
    run = run_of(f"at 8s {word} 2 {members}", "set snapshot_bytes_min 100", seconds=16)
    run.run()
    assert run.cluster.leaderless() == []
    clusters = {}
    for host in run.cluster.links.machines.values():
        if host.alive:
            clusters.setdefault(host.identity.cluster_id, set()).add(host.node_id)
    assert clusters.pop(run.cluster.hosts[1].identity.cluster_id) == {1, 2, 3}
    (successors,) = clusters.values()
    assert successors == {*map(int, members.split(",")), min(3, len(members.split(",")) + 1)}


RETURNS = ["at 2s add-member 4", "at 6s remove-member 4", "at 9s reinstall 4"]


def test_the_id_of_a_removed_node_is_closed_to_a_machine_with_an_empty_disk():
    """Its old command line asks to join, and is refused."""
    run = run_of(*RETURNS, spares=1)
    run.cluster.world.at(11_900_000, lambda: seen.append(run.cluster.hosts[4].retired))
    seen = []
    run.run()
    assert "node id 4 " in seen[0]


def test_an_id_that_is_given_to_a_second_directory_is_seen():
    """The checker of this rule objects when nobody keeps it."""
    run = run_of(*RETURNS, spares=1, seconds=16, seed=2)
    with mutant_named("gives-a-used-id-away").applied(), pytest.raises(Violation) as caught:
        run.run()
    assert caught.value.property.name == "removed ids never return"


def test_a_founder_that_was_alone_founds_nothing_once_it_had_company():
    """The members that joined it dial its address."""
    lines = ["at 1s add-member 2", "at 2s add-member 3", "at 6s unmount 1", "at 9s mount 1"]
    run = run_of(*lines, nodes=1, spares=2)
    run.cluster.world.at(8_900_000, lambda: seen.append(run.cluster.outsiders.at(1).retired))
    seen = []
    run.run()
    assert "looks for a member at 10.0.0.1:2281" in seen[0]


def test_nobody_can_take_a_removed_member_back():
    """Its id is closed: nothing that it writes would ever arrive."""
    lines = ["at 2s isolate 3", "at 3s remove-member 3", "at 6s heal", "at 6s add-member 3"]
    run = run_of(*lines, spares=1)
    run.run()
    assert run.cluster.hosts[1].configuration().members == (1, 2)


def test_no_disk_is_harmed_that_the_members_of_the_moment_cannot_do_without():
    """Of three founders one is removed: then two are left, and both are needed."""
    run = run_of("at 3s remove-member 1", "at 6s wipe 2", "at 7s restart 2", seconds=9)
    assert run.run().figures["acknowledged"] == 7


def test_a_single_founder_whom_nobody_expects_keeps_its_disk():
    """Its list, with an empty directory, would found a cluster, as it should."""
    lines = ["at 1s add-member 2", "at 2s add-member 3", "at 7s remove-member 1", "at 9s wipe 1"]
    run = run_of(*lines, "at 10s restart 1", nodes=1, spares=2)
    run.run()
    assert run.cluster.hosts[1].is_removed


def test_an_old_copy_of_a_removed_member_is_no_stranger():
    """It may be linked until it has heard that it was removed."""
    starts = [f"at {at}s {word} 3" for at in (2, 3, 4, 5) for word in ("kill", "restart")]
    run_of(*starts, "at 6s remove-member 3", "at 9s old-copy 3", "at 9s restart 3").run()
