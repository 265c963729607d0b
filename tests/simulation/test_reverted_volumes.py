"""A node whose volume was reverted is found by the log's marks, and repaired before it votes."""

import pytest

from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import FORMAT, parse_scenario
from quorate.replication.marks import decode_marks
from quorate.replication.replica import Replica
from support.mutants import catches

WRITES = [f"client 3 at {number}00ms write a {number}" for number in range(18, 60, 4)]
AWAY = ["at 4s kill 3", "at 6s pause 1", "at 6s revert 2", "at 7s restart 3", "at 10s resume 1"]


def run_of(*lines, seconds=12, writes=WRITES):
    """Node 1 leads, and has a client."""
    head = [FORMAT, "seed 5", "workload cells", "nodes 3", f"duration {seconds}s"]
    lead = [f"at 1500ms transfer {node}" for node in (2, 3)] + ["at 1600ms prefer 1 1"]
    return Run(parse_scenario("\n".join([*head, "set founding 1", *lead, *lines, *writes]), "it"))


def look(run, at_seconds, what):
    seen = []
    run.world.at(int(at_seconds * 1e6), lambda: seen.append(what()))
    return seen


def role_of(host):
    return host.replica.engine.statistics().role


@pytest.mark.sampled
@pytest.mark.parametrize(
    "copy",
    [
        ["at 2s snapshot-volume 2"],
        ["at 2s kill 2", "at 2s snapshot-volume 2", "at 2s restart 2"]
        + [f"at {at}s {word} 2" for at in (6.2, 6.4) for word in ("kill", "restart")],
    ],
    ids=["running", "cold"],
)
@catches("knows-only-applied-marks")
def test_a_reverted_node_elects_nobody_with_a_node_that_is_behind(copy):
    """Node 3 has just started, and has its evidence from the log; node 1's return heals all."""
    run = run_of(*copy, *AWAY)
    hosts = run.cluster.hosts
    seen = look(run, 9.9, lambda: (role_of(hosts[2]), hosts[3].replica.leadership.leader))
    later = look(run, 11.9, lambda: role_of(hosts[2]))  # an election may follow the faults
    run.run()
    assert seen == [("repairing", 0)]
    assert later == ["follower"]


@catches("reuses-a-reverted-incarnation")
def test_a_reverted_node_uses_no_incarnation_twice():
    """Its lost starts have sent batches that the log still knows."""
    starts = [f"at {at}s {word} 2" for at in (2.5, 3, 3.5) for word in ("kill", "restart")]
    writes = [f"client 1 at {number}00ms write a {number}" for number in range(10, 90, 3)]
    lines = ["at 2s snapshot-volume 2", *starts, "at 6s revert 2", *writes]
    text = "\n".join([FORMAT, "seed 5", "workload cells", "nodes 3", "duration 9s", *lines])
    run = Run(parse_scenario(text, "it"))
    host = run.cluster.hosts[2]
    before = look(run, 5.9, lambda: host.identity.incarnation)
    lives = look(run, 5.9, lambda: host.life)
    assert "revert-found" in run.run().situations
    assert host.life == lives[0] + 2, "one start finds the revert, and the next is past them all"
    assert host.identity.incarnation > before[0]


def takes_forgotten_batches_for_its_own(patches):
    patches.put(Replica, "_check_own_batches", lambda _self: True)


@pytest.mark.long
@catches(takes_forgotten_batches_for_its_own)
def test_a_copy_from_during_a_repair_uses_no_incarnation_twice():
    """No peer tells it, since it knows that its log is short; it finds its lost batches there."""
    first = ["at 2s snapshot-volume 2", "at 4s kill 3", "at 4.1s revert 2"]
    second = ["at 6s snapshot-volume 2", "at 6.1s restart 3", "at 9s kill 2", "at 9s restart 2"]
    writes = [f"client {n % 4 + 1} at {n}00ms write a {n}" for n in range(10, 160)]
    lines = [*first, *second, "at 10s kill 2", "at 10s restart 2", "at 13s revert 2", *writes]
    text = "\n".join([FORMAT, "seed 5", "workload cells", "nodes 3", "duration 16s", *lines])
    run = Run(parse_scenario(text, "it"))
    host = run.cluster.hosts[2]
    was_repairing = look(run, 5.99, lambda: host.knows_of_revert)
    before = look(run, 12.9, lambda: host.identity.incarnation)
    run.run()
    assert was_repairing == [True]
    assert host.identity.incarnation > before[0]


def test_an_idle_cluster_records_its_last_write_and_falls_quiet():
    """One note follows it, and covers it for every member."""
    run = run_of(writes=["client 3 at 4s write a 1"])
    leader = run.cluster.hosts[1]
    indexes = [look(run, at, lambda: leader.replica.applied_index) for at in (4.02, 5.5, 11.9)]
    run.run()
    [written], [noted], [last] = indexes
    marks = decode_marks(leader.replica.log_state.marks, 0)
    assert written <= noted == last <= written + 1
    assert [marks[node].last for node in (1, 2, 3)] == [last - 1] * 3


def test_marks_of_another_era_accuse_nobody():
    """After a restore, an old id may belong to a new directory."""
    run = run_of(seconds=4, writes=WRITES[:3])
    run.run()
    note = run.cluster.hosts[1].replica.log_state.marks
    assert decode_marks(note, 0)
    assert not decode_marks(note, 1)
