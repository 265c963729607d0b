"""When an operator's directory replaces the replicas of a group, without any node."""

from copy import deepcopy
from dataclasses import replace
from unittest.mock import Mock

import pytest

from quorate.machines.agent import Agent, Installation, Key
from quorate.machines.coordinator import Coordinator
from quorate.machines.placement import first_plan
from quorate.machines.records import Stage, Verb, Wish
from quorate.machines.restoring import PATIENCE_MS_MIN, Restorer
from quorate.machines.room import Capacity
from quorate.protocol.shards import first_map
from support.mutants import catches

from .test_machine_plans import machines, reports


def restores_a_group_with_a_leader(patches):
    patches.put(Restorer, "_is_led", lambda *_: False)


def starts_beside_old_replicas(patches):
    patches.put(Restorer, "_has_stopped", lambda *_: True)


def offered(number=2, *, is_led=False):
    """A plan, and reports in which m1 offers node 10."""
    plan = first_plan(machines("abc"), [1, 2], 3)
    for group in plan.groups.values():
        group.stage = Stage.SERVING
    seen = reports(plan, machines("abcd"), is_led=is_led)
    plan.machines["m4"] = seen["m4"].machine
    seen["m1"].offers[number] = 10
    return plan, {at: replace(report, disk_bytes=1) for at, report in seen.items()}


def wait(plan, seen):
    restorer = Restorer(1)
    return [restorer.step(plan, 2, seen, now_ms) for now_ms in (0, PATIENCE_MS_MIN)][-1]


@catches(restores_a_group_with_a_leader)
def test_an_offer_for_a_group_with_a_leader_never_counts():
    """Not in a later outage either."""
    plan, seen = offered(is_led=True)
    wait(plan, seen)
    wait(plan, offered()[1])
    assert list(plan.groups[2].wanted) == [1, 2, 3]


def test_an_offer_beside_a_second_one_waits_for_the_operator():
    """The coordinator names both machines."""
    plan, seen = offered()
    assert "only one of m1, m2" in wait(plan, seen | {"m2": replace(seen["m2"], offers={2: 11})})
    assert not plan.groups[2].restored


def test_replicas_that_return_get_time_to_elect_a_leader():
    """However long the offer has waited for their machines."""
    (plan, seen), restorer = offered(), Restorer(60_000)
    assert "start m2, m3" in restorer.step(plan, 2, {"m1": seen["m1"]}, 0)
    for now_ms in range(100_000, 160_001, 1_000):
        assert not plan.groups[2].restored
        restorer.step(plan, 2, seen, now_ms)
    assert plan.groups[2].wanted == {10: "m1"}


@catches(starts_beside_old_replicas)
def test_the_new_replica_starts_after_the_old_ones_have_stopped_for_good():
    """Their machines have saved the plan and ended the processes, or are forgotten."""
    plan, seen = offered()
    disk = Mock(
        Installation, offers=lambda: {2: 10}, directories=list, capacity=lambda: Capacity(0, 1)
    )
    disk.has_data.return_value = False
    agent = Agent(seen["m1"].machine, disk, None)
    plan.forgotten = [seen.pop("m3").machine.id]
    saved, ended = {"plan_version": 1}, {"replicas": {}}
    for change in ({}, saved, ended, saved | ended):
        disk.take_offer.assert_not_called()
        wait(plan, {at: replace(report, **change) for at, report in seen.items()})
        agent.adopt(plan := replace(plan, version=plan.version + 1))
        agent.tick(0)
    disk.take_offer.assert_called_once_with(Key(2, 10))


@pytest.mark.parametrize("fate", ["restored", "written off", "moved"])
def test_an_obsolete_replica_gets_no_time_to_answer_its_clients(fate):
    """If it won an election while it drains, it would acknowledge writes that nobody keeps."""
    plan, seen = offered()
    disk = Mock(Installation, offers=dict, directories=list, capacity=lambda: Capacity(0, 1))
    disk.sight.return_value = disk.lead.return_value = disk.ending.return_value = None
    agent = Agent(seen["m1"].machine, disk, None)
    agent.adopt(plan)
    agent.tick(0)
    key, plan = Key(2, agent.placed()[2]), deepcopy(replace(plan, version=plan.version + 1))
    if fate == "restored":
        wait(plan, seen)
    elif fate == "written off":
        del plan.groups[2]
        plan.written_off = [2]
    else:
        del plan.groups[2].wanted[key.node]
    agent.adopt(plan)
    agent.tick(1)
    disk.stop.assert_called_once_with(key, may_drain=fate == "moved")


def test_the_root_is_restored_only_with_word_from_all_machines():
    """One that held no replica of it may have the newest plan."""
    (plan, seen), restorer = offered(1), Restorer(1)
    holders = {at: seen[at] for at in ("m2", "m3")}
    assert "start m4" in restorer.step_root(plan, seen["m1"], holders, 0)
    restorer.step_root(plan, seen["m1"], seen, 0)
    new = restorer.step_root(plan, seen["m1"], seen, PATIENCE_MS_MIN)
    assert (new.groups[1].former, new.groups[1].restored) == (list(seen), new.version)
    assert new.groups[2] == plan.groups[2]


def test_time_that_nobody_has_watched_does_not_count_for_an_offer():
    """The group may be about to elect a leader after a pause of all machines."""
    (plan, seen), restorer = offered(), Restorer(60_000)
    for now_ms in (0, 60_000):
        restorer.step(plan, 2, seen, now_ms)
    assert not plan.groups[2].restored


def test_a_group_that_has_handed_nothing_over_keeps_its_directories():
    """One that the map never knew, and one that is written off while it is being removed."""
    plan, seen = offered()
    wishes = [Wish(Verb.REMOVE, group=2)]
    assert Coordinator(60_000).step(plan, seen, wishes, first_map(1), 0).written_off == [2]
    plan, seen = offered(is_led=True)
    plan.groups[2].stage = Stage.REMOVING
    for report in seen.values():
        if (own := report.replicas.get(2)) and own.lead:
            report.replicas[2] = replace(
                own, lead=replace(own.lead, why_not_serving="it is behind")
            )
    without = first_map(2).with_groups([1])
    assert Coordinator(60_000).step(plan, seen, [], without, 0).written_off == [2]
