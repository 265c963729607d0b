"""Shares of memory, room for replicas, stalled rebuilds and lost groups, without any node."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from quorate.errors import DiskFull
from quorate.machines.agent import BACKOFF_MS_MIN, Agent, Installation, Memory
from quorate.machines.coordinator import Coordinator
from quorate.machines.description import describe
from quorate.machines.placement import first_plan
from quorate.machines.records import Lead, Replica, Stage, Verb, Wish, encode
from quorate.machines.room import Capacity, shares
from quorate.machines.rounds import Overview
from quorate.protocol.shards import first_map

from .test_machine_plans import machines, reports, run_for, step

MIB = 1 << 20


@pytest.mark.parametrize("sizes", [[0], [0] * 8, [900, 0, 0, 0], [400, 400, 199]])
def test_all_replicas_may_grow_until_they_fill_the_budget_together(sizes):
    """However unequal they are."""
    caps = shares(1_000 * MIB, {n: size * MIB for n, size in enumerate(sizes)}, {})
    assert all(caps[n] > size * MIB for n, size in enumerate(sizes))
    assert 1_000 * MIB <= sum(caps.values()) <= 1_125 * MIB


def test_no_share_rises_on_a_full_machine():
    """Locks may pass a cap, and must not pull it along; a small group keeps some room."""
    assert shares(1_600, {1: 1_690, 2: 10}, {1: 1_590, 2: 100}) == {1: 1_590, 2: 100}


def test_a_full_disk_holds_back_only_the_replica_that_is_not_noted_yet():
    """It starts as soon as there is space."""
    disk = Mock(Installation, offers=dict, directories=list, capacity=lambda: Capacity(0, 0))
    disk.save.side_effect = DiskFull("full")
    disk.sight.return_value = disk.ending.return_value = None
    plan = first_plan(machines("abc"), [1, 2], 3)
    plan.version = 1
    agent = Agent(machines("abc")[0], disk, encode(Memory(plan, [1])))
    for now_ms, started in ((0, [1]), (BACKOFF_MS_MIN, [1, 2])):
        agent.tick(now_ms)
        assert [call.args[0].key.group for call in disk.start.call_args_list] == started
        disk.save.side_effect = None


def with_capacity(plan, alive, size_bytes, **capacity):
    seen = reports(plan, alive)
    for report in seen.values():
        for number, replica in report.replicas.items():
            report.replicas[number] = replace(replica, size_bytes=size_bytes)
    return seen | {"m4": replace(seen["m4"], **capacity)}


@pytest.mark.parametrize(
    ("capacity", "said"),
    [
        ({"disk_bytes": 0}, "the disk of m4 is full"),
        ({"budget_bytes": 50}, "m4 has too little memory"),
        ({"disk_bytes": 200}, "rebuilding group 1 on m4"),
        ({"budget_bytes": 90}, "rebuilding group 1 on m4"),
    ],
)
def test_room_counts_before_zones(capacity, said):
    """A tight machine gets a replica only for a rebuild that has no other; a full one never."""
    plan, everyone = first_plan(machines("aab"), [1], 3), machines("aabca")

    def after(alive):
        seen = with_capacity(plan, alive, 100, **capacity)
        return Overview(Coordinator(1).step(plan, seen, [], first_map(1), 0), seen, "")

    assert not after(everyone).plan.groups[1].leaving
    plan.forgotten = ["m1"]
    assert after(everyone[1:]).plan.groups[1].wanted[4] == "m5"
    assert said in "".join(describe(after(everyone[1:4]))["doing"])


def rebuilt(zones, seconds, offset_at):
    """The group after m1 was drained for so long, while its learners had these snapshot offsets."""
    first, clock = first_plan(machines("abc"), [1], 3), iter(range(seconds))
    first.drained = ["m1"]

    def seen(plan):
        found, node = reports(first, machines(zones)), plan.groups[1].last_node
        if node > 3:
            copied = {node: [0, offset_at(next(clock))]}
            lead = Lead(1, [1, 2, 3], [node], True, [1, 2, 3, node], [1, 2, 3], {}, copied)
            found["m1"].replicas[1] = Replica(1, "", lead)
            found[plan.groups[1].wanted[node]].replicas[1] = Replica(node)
        return found

    return run_for(seconds, Coordinator(2_000), first, seen).groups[1]


@pytest.mark.parametrize(
    ("offset_at", "is_kept"),
    [
        (lambda second: second // 8, True),
        (lambda second: second % 40, True),
        (lambda second: second % 5, False),
        (lambda _second: 7, False),
    ],
    ids=["slow", "begun twice", "begun again and again", "stuck"],
)
def test_only_a_rebuild_without_progress_is_given_up(offset_at, is_kept):
    """Although its node answers."""
    assert (4 in rebuilt("abcde", 70, offset_at).wanted) == is_kept


def test_each_machine_gets_a_try_and_each_try_more_time():
    """Two machines in the best zone do not pass a rebuild back and forth."""
    group = rebuilt("abcaab", 125, lambda _second: 0)
    assert (group.leaving, group.wanted[6]) == ({1: "m1", 4: "m4", 5: "m5"}, "m6")


def without_a_leader_of_group_2(stage):
    plan = step(Coordinator(1), first_plan(machines("abc"), [1, 2], 3), machines("abc"), 0)
    plan.groups[2].stage, seen = stage, reports(plan, machines("abc"))
    for report in seen.values():
        report.replicas[2] = replace(report.replicas[2], lead=None)
    return plan, seen


@pytest.mark.parametrize("stage", list(Stage))
def test_a_lost_group_leaves_the_plan_only_once_it_is_out_of_the_map(stage):
    """Until then its directories stay, even if an operator asks for its removal."""
    (plan, seen), wishes = without_a_leader_of_group_2(stage), [Wish(Verb.REMOVE, group=2)]
    assert 2 in Coordinator(1).step(plan, seen, wishes, first_map(2), 0).groups
    assert 2 not in Coordinator(1).step(plan, seen, wishes, first_map(1), 0).groups
    shards, coordinator = first_map(1), Coordinator(500)
    shards.last_group = 2
    plan = coordinator.step(plan, seen, [], shards, 0)
    assert (2 in plan.groups) == (stage is Stage.REMOVING)  # it may only be electing
    assert 2 not in coordinator.step(plan, seen, [], shards, 500).groups


def test_a_first_group_that_was_never_founded_keeps_no_other_from_being_planned():
    """It is in the map already, so it is not ahead of the new one."""
    plan, seen = without_a_leader_of_group_2(Stage.FOUNDING)
    assert 3 in Coordinator(1).step(plan, seen, [Wish(Verb.ADD)], first_map(2), 0).groups
