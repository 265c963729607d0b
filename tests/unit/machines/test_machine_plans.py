"""Placement, the coordinator's step and the changes of members, without any node."""

from collections import Counter
from dataclasses import replace

import pytest

from quorate.errors import RemoteProtocolError
from quorate.machines import agent
from quorate.machines.coordinator import LEAVING_MAX, Coordinator
from quorate.machines.description import describe
from quorate.machines.placement import first_plan, loads
from quorate.machines.records import Lead, Machine, Plan, Replica, Report, decode, encode
from quorate.machines.rounds import Overview
from quorate.protocol.shards import first_map
from support.mutants import catches


def machines(zones):
    return [Machine(f"m{at}", f"m{at}", zone, f"h{at}", 2181) for at, zone in enumerate(zones, 1)]


def reports(plan, alive, *, is_led=True):
    """Each group's first living node leads, and hears the living ones."""
    found = {each.id: Report(each, {}) for each in alive}
    for number, group in plan.groups.items():
        up = [node for node, at in group.wanted.items() if at in found]
        lead = Lead(1, list(group.wanted), [], True, up, up) if is_led else None
        for node in up:
            replica = Replica(node, "", lead if node == up[0] else None)
            found[group.wanted[node]].replicas[number] = replica
    return found


def step(coordinator, plan, alive, now_ms, **options):
    shards = first_map(len(plan.groups))
    return coordinator.step(plan, reports(plan, alive, **options), [], shards, now_ms)


def touches_a_group_without_a_leader(patches):
    patches.put(Coordinator, "_may_change", lambda *_: True)


def counts_time_that_it_has_not_seen(patches):
    patches.put(Coordinator, "_seen_ms", lambda _self, now_ms: now_ms)


def forgets_a_replica_before_it_has_left(patches):
    patches.put(Coordinator, "_is_complete", lambda *_: True)


def trusts_machines_with_old_plans(patches):
    patches.put(Coordinator, "_is_known", lambda *_: True)


def test_or_11_replicas_go_to_unused_zones_first():
    """Each group is in three zones however unequal these are, and equal machines share equally."""
    plan = first_plan(machines("aaaabbc"), range(1, 9), 3)
    for group in plan.groups.values():
        assert sorted(plan.machines[at].zone for at in group.wanted.values()) == ["a", "b", "c"]
    assert sorted(loads(plan).values()) == [2, 2, 2, 2, 4, 4, 8]
    assert plan == first_plan(machines("aaaabbc")[::-1], range(1, 9), 3)


def test_a_new_machine_gets_its_share_and_leaders_are_spread():
    """It takes at most one replica of a group, and each machine leads as many groups."""
    plan = first_plan(machines("aaa"), range(1, 13), 3)
    led = step(Coordinator(1), plan, machines("aaa"), 0).groups.values()
    assert set(Counter(group.wanted[group.leader] for group in led).values()) == {4}
    plan = step(Coordinator(1), plan, machines("aaaa"), 0)
    assert set(loads(plan).values()) == {9}
    assert max(len(group.leaving) for group in plan.groups.values()) == 1


@catches(counts_time_that_it_has_not_seen)
def test_only_observed_silence_counts():
    """An hour in which the coordinator made no step is not an hour of a machine's silence."""
    plan, coordinator = first_plan(machines("abcd"), [1], 3), Coordinator(5_000)
    for now_ms in (0, 3_600_000):
        plan = step(coordinator, plan, machines("abcd")[1:], now_ms)
    assert not plan.groups[1].leaving
    for now_ms in range(3_601_000, 3_605_000, 1_000):
        plan = step(coordinator, plan, machines("abcd")[1:], now_ms)
    assert plan.groups[1].leaving == {1: "m1"}


@pytest.mark.parametrize(("led_from_ms", "is_rebuilt"), [(2_000, True), (8_000, False)])
def test_a_dead_machines_replicas_are_rebuilt_together(led_from_ms, is_rebuilt):
    """Also that of a group whose leader reported late, but not of one that is only just back."""
    plan, coordinator = first_plan(machines("abc"), [1, 2], 3), Coordinator(10_000)
    plan = step(coordinator, plan, machines("abc"), 0)
    for now_ms in range(0, 11_000, 1_000):
        assert not plan.groups[1].leaving
        seen = reports(plan, machines("abcd")[1:])
        for report in seen.values() if now_ms < led_from_ms else ():
            report.replicas.pop(2, None)
        plan = coordinator.step(plan, seen, [], first_map(2), now_ms)
    assert [bool(group.leaving) for group in plan.groups.values()] == [True, is_rebuilt]


@catches(touches_a_group_without_a_leader)
def test_a_group_without_a_majority_is_left_alone():
    """Not even the replicas of forgotten machines are replaced."""
    plan = first_plan(machines("abcde"), [1], 3)
    plan.forgotten = ["m1", "m2"]
    plan = step(Coordinator(1), plan, machines("abcde")[2:], 0, is_led=False)
    assert plan.groups[1].last_node == 3
    assert "start m1, m2" in plan.waits[0]


@catches(forgets_a_replica_before_it_has_left)
def test_a_leaving_replica_stays_while_it_votes():
    """It is dropped from the plan, and so deleted, only once its group is seen without it."""
    plan = first_plan(machines("abcd"), [1], 3)
    plan.drained, before = ["m1"], reports(plan, machines("abcd"))
    for now_ms in (0, 100):
        plan = Coordinator(1_000).step(plan, before, [], first_map(1), now_ms)
        assert plan.groups[1].leaving == {1: "m1"}
    assert not step(Coordinator(1_000), plan, machines("abcd"), 200).groups[1].leaving


def taken_back():
    """Node 4 was to replace node 1, but its machine is gone. Also the reports of nodes 1 to 3."""
    plan = first_plan(machines("abcd"), [1], 3)
    plan.drained, before = ["m1"], reports(plan, machines("abc"))
    plan = step(Coordinator(1), plan, machines("abcd"), 0)
    plan.drained, plan.forgotten = [], ["m4"]
    plan = Coordinator(1).step(plan, before, [], first_map(1), 0)
    assert (plan.groups[1].leaving, plan.waits) == ({4: "m4"}, [])
    return plan, before


@catches(trusts_machines_with_old_plans)
def test_an_abandoned_replica_stays_while_an_old_plan_could_promote_it():
    """It is dropped only when all machines of the group know that the old one is wanted again."""
    plan, seen = taken_back()
    for at in ("m1", "m2", "m3"):
        assert Coordinator(1).step(plan, seen, [], first_map(1), 0).groups[1].leaving
        seen[at] = replace(seen[at], plan_version=plan.version + 1)
    assert not Coordinator(1).step(plan, seen, [], first_map(1), 0).groups[1].leaving


def test_a_replica_that_an_old_plan_has_removed_is_not_waited_for():
    """If node 4 was promoted after all, node 1 counts as lost although its process runs."""
    plan, seen = taken_back()
    seen["m2"].replicas[1] = Replica(2, "", Lead(2, [2, 3, 4], [], True, [2, 3, 4], [2, 3, 4]))
    seen["m4"] = Report(machines("abcd")[3], {1: Replica(4)})
    coordinator = Coordinator(100)
    for now_ms in (0, 100):
        plan = coordinator.step(plan, seen, [], first_map(1), now_ms)
    assert 1 in plan.groups[1].leaving
    assert 4 in plan.groups[1].replicas


@pytest.mark.parametrize(("voter", "learners", "wanted"), [(2, [], 3), (1, [], 1), (2, [1], 1)])
def test_a_replica_that_was_taken_back_too_late_is_replaced_at_once(voter, learners, wanted):
    """A drain of its substitute does not wait for it. One that has only crashed keeps its place."""
    first, second = machines("ab")
    plan = first_plan([first, second], [1], 1)
    group, plan.drained = plan.groups[1], ["m2"]
    group.leaving, group.last_node, group.taken_back = {2: "m2"}, 2, {1: 1}
    lead = Lead(2, [voter], learners, True, [voter], [voter])
    seen = {
        "m1": Report(first, {1: Replica(1, "ended")}),
        "m2": Report(second, {1: Replica(2, "", lead)}),
    }
    group = Coordinator(60_000).step(plan, seen, [], first_map(1), 0).groups[1]
    assert (group.wanted, group.leaving[2]) == ({wanted: "m1"}, "m2")


def test_a_voter_leaves_only_for_a_learner_that_has_caught_up():
    """And a plan that does not know every member changes nothing."""
    plan = first_plan(machines("abcd"), [1], 3)
    plan.drained = ["m1"]
    plan = step(Coordinator(1), plan, machines("abcd"), 0)

    def change(voters, learners, caught_up):
        return agent.next_change(plan, 1, Lead(1, voters, learners, True, [1, 2, 3, 4], caught_up))

    assert not change([1, 2, 3], [4], [1, 2, 3])
    assert change([1, 2, 3], [4], [1, 2, 3, 4]) == {"promote": [4], "remove": [1]}
    assert not change([2, 3, 5], [4], [2, 3, 4, 5])


@pytest.mark.parametrize("data", [b"", b"[]", b"{}", b'{"origin": 1}'])
def test_records_are_read_back_or_refused(data):
    """A plan equals its copy, and anything malformed is a protocol error."""
    plan = first_plan(machines("abc"), [1, 3], 3)
    assert decode(Plan, encode(plan)) == plan
    with pytest.raises(RemoteProtocolError):
        decode(Plan, data)


def run_for(seconds, coordinator, plan, seen, start_ms=0):
    """Steps in which the reports are ``seen(plan)``."""
    for now_ms in range(start_ms, start_ms + 1_000 * seconds, 1_000):
        plan = coordinator.step(plan, seen(plan), [], first_map(1), now_ms)
    return plan


def without_node_3(alive, failure=""):
    """Nodes 1 and 2 run; the other machines that are alive have a process that does not answer."""

    def seen(plan):
        group, found = plan.groups[1], {each.id: Report(each, {}) for each in alive}
        voters = [1, 2, 3] if 3 in group.wanted else [1, 2]
        for node, at in group.wanted.items():
            lead = Lead(1, voters, [], True, [1, 2], [1, 2]) if node == 1 else None
            if at in found:
                found[at].replicas[1] = Replica(node, failure if node > 2 else "", lead)
        return found

    return seen


def test_a_machine_that_returns_before_it_is_replaced_keeps_its_replicas():
    """They get time to start, although it reports first; if they do not, they are replaced."""
    plan, coordinator = first_plan(machines("abc"), [1], 3), Coordinator(5_000)
    plan = run_for(20, coordinator, plan, without_node_3(machines("ab")))
    plan = run_for(4, coordinator, plan, without_node_3(machines("abc")), 20_000)
    assert not plan.groups[1].leaving
    plan = run_for(4, coordinator, plan, without_node_3(machines("abc")), 24_000)
    assert plan.groups[1].leaving == {3: "m3"}


def test_a_group_is_rebuilt_after_any_number_of_failed_attempts():
    """A machine's nodes have failed to start for long; a new machine still gets the replica."""
    plan, coordinator = first_plan(machines("abc"), [1], 3), Coordinator(2_000)
    plan = run_for(200, coordinator, plan, without_node_3(machines("abc"), "port in use"))
    assert len(plan.groups[1].leaving) <= LEAVING_MAX
    alive = [*machines("ab"), machines("abcd")[3]]
    plan = run_for(10, coordinator, plan, without_node_3(alive), 200_000)
    assert "m4" in plan.groups[1].wanted.values()


def test_the_description_says_why_a_node_does_not_run():
    """And it names a machine once, however often that was tried."""
    seen = without_node_3(machines("abc"), "ended with exit code 2")
    plan = run_for(20, Coordinator(2_000), first_plan(machines("abc"), [1], 3), seen)
    assert describe(Overview(plan, seen(plan), "m1"))["doing"] == [
        "the node of group 1 on m3: ended with exit code 2; see its machine's log",
        "rebuilding group 1 on m3, in place of m3",
    ]


def after_ill_health(zones, unhealthy):
    """The plan before and after the nodes of one group had these conditions for too long."""
    alive, coordinator = machines(zones), Coordinator(2_000)
    before = plan = step(coordinator, first_plan(alive, [1], 3), alive, 0)
    for now_ms in range(1_000, 5_000, 1_000):
        seen = reports(before, alive)
        replicas = seen[before.groups[1].wanted[1]].replicas
        replicas[1] = replace(replicas[1], lead=replace(replicas[1].lead, unhealthy=unhealthy))
        if not plan.groups[1].leaving:
            plan = coordinator.step(plan, seen, [], first_map(1), now_ms)
    return before.groups[1], plan.groups[1], describe(Overview(plan, seen, ""))


@pytest.mark.parametrize("condition", ["disk_full", "disk_stalled", "stuck"])
def test_a_failing_replica_is_rebuilt_elsewhere(condition):
    """Never in its own place; meanwhile it does not count as up, and does not lead."""
    before, after, _ = after_ill_health("aaaa", {3: condition})
    assert after.leaving == {3: before.wanted[3]}
    assert before.wanted[3] not in after.wanted.values()
    before, after, seen = after_ill_health("aaa", {1: condition})
    assert (after.wanted, after.leaving, seen["groups"][0]["up"]) == (before.wanted, {}, 2)
    assert before.leader == 1 != after.leader


@pytest.mark.parametrize("unhealthy", [{3: "lagging"}, {2: "disk_full", 3: "disk_full"}])
def test_a_replica_that_recovers_or_is_needed_for_a_majority_stays(unhealthy):
    """A new copy would only begin again, or could not be made."""
    before, after, _ = after_ill_health("aaaaa", unhealthy)
    assert (after.wanted, after.leaving) == (before.wanted, {})
