"""Membership requests travel over the simulated network, and their answers are true."""

import pytest

from quorate.consensus.member_change import Change
from quorate.lab.simulation.model.links import LinkQuality

from .test_addresses import SECOND, run_of


def test_a_lost_request_or_answer_has_an_unknown_outcome():
    """Other requests are accepted meanwhile."""
    run = run_of(*(f"at {2000 + 50 * n}ms prefer 1 {n % 2}" for n in range(20)), seconds=4)
    run.world.at(2 * SECOND, lambda: run.cluster.link_quality(LinkQuality(loss=0.2)))
    run.run()
    assert {202, 504} <= set(run.checkers.requests.codes)


@pytest.mark.parametrize(("fault", "voters"), [("heal", (1, 2, 3)), ("kill 2", (1, 3, 4))])
def test_a_node_at_the_logged_address_of_a_member_replaces_it_only_if_it_is_dead(fault, voters):
    """The member has moved, and the log does not have its new address yet."""
    run = run_of("at 2s move 2 4", f"at 8s {fault}", "at 9s add-member 4", spares=1, seconds=11)
    run.run()
    assert run.cluster.hosts[1].configuration().voters == voters


@pytest.mark.sampled
@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_request_is_not_carried_out_by_a_cluster_that_has_the_leaders_old_address(node):
    """It was recovered from a copy, so it has a member with that id too."""
    requests = [f"at {2000 + 20 * n}ms prefer {node} 1" for n in range(1, 10)]
    run = run_of(f"at 2s recover 1 {node}", *requests, seconds=3)
    run.run()
    (recovered,) = [host for host in run.cluster.ports.machines.values() if host.number == 101]
    assert recovered.configuration().priorities == ()


def test_a_node_that_is_removed_just_after_it_joined_leaves_as_a_removed_one():
    """Its joining task has never seen it as a member, and must not ask again."""
    run = run_of("at 2s add-member 4", spares=1, seconds=5)

    def remove_at_once():
        leader = next(host for host in run.cluster.living() if host.replica.leadership.established)
        now = leader.replica.engine.statistics().membership
        if 4 in leader.configuration().voters and not now.in_progress and now.is_committed:
            run.cluster.operator.change(Change(remove=(4,)))
        else:
            run.world.after(100, remove_at_once)

    run.world.at(2 * SECOND, remove_at_once)
    run.run()
    assert run.cluster.hosts[4].is_removed
