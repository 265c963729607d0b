"""Machines and their coordinator, over real clusters in virtual time."""

from dataclasses import replace
from functools import partial
from statistics import mean

import pytest

from quorate.client.core import requests
from quorate.client.core.groups.procedure import Role, Send
from quorate.client.errors import NoAuth
from quorate.client.values import OPEN_ACL
from quorate.errors import QuorateError
from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.machines import trials
from quorate.lab.simulation.machines.fleet import Fleet
from quorate.lab.simulation.properties import Violation
from quorate.machines.agent import Agent, Key
from quorate.machines.coordinator import Coordinator
from quorate.machines.placement import first_plan
from quorate.machines.records import PLAN, Lead, Machine, Replica, Report, Stage, Verb, Wish, encode
from quorate.machines.rounds import Rounds
from quorate.protocol.shards import first_map
from support import fleet_trials
from support.mutants import catches

pytestmark = pytest.mark.long


def settled(zones="abcd", groups=2, rebuild_after_ms=1_000, **options):
    fleet = Fleet(1, zones, groups, rebuild_after_ms=rebuild_after_ms, **options)
    assert fleet.run_until(lambda: not fleet.flaws(), 50), fleet.flaws()
    return fleet


def is_rebuilding(fleet):
    return any(group.leaving for group in fleet.plan.groups.values())


def founds_again(patches):
    patches.put(Agent, "_may_found", lambda *_: True)


def deletes_what_is_not_wanted(patches):
    def has_left(_self, plan, key):
        return key.node not in plan.groups[key.group].wanted

    def placed(self):
        found = original(self).items()
        return {group: node for group, node in found if node in self.plan.groups[group].wanted}

    patches.put(Agent, "_has_left", has_left)
    original = patches.put(Agent, "placed", placed)


def follows_any_plan(patches):
    patches.put(Rounds, "_is_by_a_machine", lambda *_: True)


def writes_without_its_term(patches):
    original = patches.put(Rounds, "_write", lambda *arguments: original(*arguments)[1:])


@pytest.mark.parametrize("seed", range(20))
def test_groups_survive_faults_of_machines(seed):
    """Whatever happens to machines and coordinators, no write is lost and all groups end whole."""
    trials.run_seed(seed)


def test_rc_6_a_rebuild_outlives_its_coordinator():
    """One of 5 machines dies, then the coordinator: writes resume in 1 s, and all is rebuilt."""
    pause_ms, seconds = fleet_trials.lose_machine_and_coordinator(1)
    assert pause_ms < 1_000
    assert seconds < 30


@pytest.mark.timeout(1_800)
@pytest.mark.lasts(seconds=300)
def test_rc_4_a_rebuild_is_faster_on_more_machines():
    """Four machines rebuild three times as fast as one, and keep writes and deletes."""
    # With less data, the fixed time around the copy brings the ratio to about three.
    one, four = (fleet_trials.rebuild_seconds(targets, 3_600_000) for targets in (1, 4))
    assert one >= 3 * four


@pytest.mark.timeout(1_800)
@pytest.mark.lasts(seconds=110)
def test_writes_grow_with_groups():
    """Saturated, with a core for each replica, 16 groups take 12 times the writes of one."""
    one, many = fleet_trials.saturate(1, seconds=4), fleet_trials.saturate(16, seconds=1)
    for found in (one, many):
        assert found.busy > 0.9
        assert min(found.halves) > 0.9 * max(found.halves)
    assert many.rate >= 12 * one.rate


def test_sp_11_a_soft_kill_costs_less_than_a_hard_one():
    """A hard kill stops the machine's groups for an election; after a transfer writes go on."""
    hard, soft = (fleet_trials.writes_around_kill(is_soft=each) for each in (False, True))
    assert mean(hard[10:14]) < 0.75 * mean(hard[:10])
    assert mean(soft[10:14]) > 0.85 * mean(soft[:10])
    assert mean(hard[20:]) > 0.85 * mean(hard[:10])


def test_rc_7_a_replaced_machine_serves_nothing():
    """A machine that was only cut off cannot serve once replaced, and deletes its replica later."""
    fleet = settled(groups=1)
    zombie = fleet.holders(1)[0]
    ((key, host),) = zombie.hosts.items()
    fleet.isolate(zombie, 20 * SECOND)
    assert fleet.run_until(lambda: key.node not in fleet.plan.groups[1].replicas, 18)
    assert host.alive
    assert not host.core.can_commit()
    assert not host.core.service.connections.clients
    assert fleet.run_until(lambda: key not in zombie.hosts, 40)


@catches(deletes_what_is_not_wanted)
def test_a_drain_keeps_three_voters_running():
    """While a machine is drained, each group always has three voters that run."""
    for machine in ("m1", "m2"):  # whether the plan or the removal comes first is a race
        drain(settled(), machine)


def drain(fleet, machine):
    trials.ask(fleet, Wish(Verb.DRAIN, machine))

    def is_drained():
        for number in fleet.plan.groups:
            if leader := fleet.leader(number):
                hosts = fleet.clusters[number].hosts
                assert sum(hosts[node].alive for node in leader.configuration().voters) == 3
        return not fleet.machines[machine].hosts

    try:
        assert fleet.run_until(is_drained, 20)
    except Violation as error:
        pytest.fail(str(error))


@catches(founds_again)
def test_a_group_that_lost_every_disk_is_not_founded_again():
    """Its machines do not start it on empty directories, and the coordinator says so."""
    fleet = settled()
    for host in fleet.clusters[2].living():
        host.kill()
        host.disk.wipe()
    try:
        fleet.world.run(5 * SECOND)
    except Violation as error:
        pytest.fail(str(error))
    assert not fleet.clusters[2].living()
    assert fleet.plan.waits == ["group 2 has no known leader"]


@catches(writes_without_its_term)
def test_a_deposed_coordinator_changes_nothing(monkeypatch):
    """A plan is refused if the coordinator's znode went while that plan was made."""
    fleet = settled()
    rounds, written = fleet.coordinator.rounds, fleet.plan.version

    def step(self, plan, *arguments):
        new = original(self, plan, *arguments)
        new.waits = ["deposed"]
        return new

    def coordinate(term):
        return Rounds._coordinate(rounds, term._replace(mzxid=term.mzxid - 1))

    original = Coordinator.step
    with monkeypatch.context() as patch:
        patch.setattr(Coordinator, "step", step)
        patch.setattr(rounds, "_coordinate", coordinate)
        fleet.world.run(2 * SECOND)
    assert fleet.plan.version == written


@catches(follows_any_plan)
def test_a_plan_of_someone_else_is_refused():
    """A client without the secret cannot change the plan, and one that it creates is ignored."""
    fleet = settled(groups=1)
    forged, answers = replace(fleet.plan, version=1_000, drained=["m1"]), []
    path = PLAN.encode()

    def send(request, _router):
        answers.extend((yield [Send(1, Role.MAIN, request)]))

    def ask(request, **who):
        fleet.client(f"client {len(answers)}", partial(send, request), **who)
        fleet.world.run(2 * SECOND)
        return answers[-1]

    assert isinstance(ask(requests.set_data(path, PLAN, encode(forged), None)), NoAuth)
    assert isinstance(ask(requests.delete(path, PLAN, None)), NoAuth)
    # Anyone may create the records before the machines do. Here a machine's client makes room.
    copied = ask(requests.get_acl(path, PLAN)).entries
    part = requests.create_part(path, encode(forged), (*copied, *OPEN_ACL))
    swap = requests.Multi([requests.delete(path, PLAN, None), requests.create(part, path, PLAN)])
    assert not isinstance(ask(swap, is_machine=True), QuorateError)
    assert fleet.plan.version < forged.version
    assert "not written by a machine with this secret" in fleet.said[-1]
    assert not fleet.flaws()


def test_a_leader_stays_while_it_sends_a_snapshot():
    """The coordinator wants another leader, but that one would begin the copy again."""
    fleet = settled(groups=1)
    fleet.world.run(4 * SECOND)
    machine, launch = fleet.placed[fleet.leader(1)]
    agent, asked = machine.agent, []
    machine.ask = lambda _key, request: asked.append(request["ask"])
    lead = machine.lead(launch.key)
    agent.plan.groups[1].leader = launch.key.node % 3 + 1
    agent.plan.groups[1].wanted[4], agent.plan.groups[1].last_node = "m4-0", 4
    for caught_up, expected in (([1, 2, 3], []), ([1, 2, 3, 4], ["change"])):
        now = replace(lead, learners=[4], answering=[1, 2, 3, 4], caught_up=caught_up)
        agent.steer(Report(machine.machine, {1: Replica(launch.key.node, "", now)}), 1 << 40)
        assert asked == expected
    now = replace(now, voters=[1, 2, 3, 4], learners=[])
    agent.steer(Report(machine.machine, {1: Replica(launch.key.node, "", now)}), 1 << 40)
    assert asked == ["change", "transfer"]


def test_machines_say_that_the_plan_is_gone_and_keep_their_replicas():
    """A super user can delete it; nobody stores an old one in its place."""
    fleet = settled(groups=1)
    held = [list(each.hosts) for each in fleet.machines.values()]

    def delete(_router):
        yield [Send(1, Role.MAIN, requests.delete(PLAN.encode(), PLAN, None))]

    fleet.client("super", delete, is_machine=True)
    assert fleet.run_until(lambda: f"it has no {PLAN}" in "".join(fleet.said), 5)
    fleet.world.run(3 * SECOND)
    assert held == [list(each.hosts) for each in fleet.machines.values()]


def test_a_restart_of_all_machines_replaces_nothing():
    """After a long outage of all machines, each replica is where it was."""
    fleet = settled()
    for machine in fleet.machines.values():
        machine.crash()
        fleet.world.after(30 * SECOND, machine.boot)
    fleet.world.run(40 * SECOND)
    assert [group.last_node for group in fleet.plan.groups.values()] == [3, 3]
    assert not fleet.flaws()


def test_a_rebuild_goes_elsewhere_if_its_target_dies():
    """The root group, too, ends whole on the machines that are left."""
    fleet = settled("abcde", 1)
    fleet.holders(1)[0].crash()
    assert fleet.run_until(lambda: is_rebuilding(fleet), 10)
    fleet.holders(1)[-1].crash()
    assert fleet.run_until(lambda: not fleet.flaws(), 40), fleet.flaws()
    assert [each.machine.name for each in fleet.holders(1)] == ["m2", "m3", "m5"]


@pytest.mark.parametrize("has_joined", [False, True])
def test_a_replica_that_returns_is_kept_if_its_rebuild_has_no_target(has_joined):
    """The group ends whole on its first three nodes, and the target later deletes its replica."""
    fleet = settled("abcd", 1, rebuild_after_ms=5_000)
    old, target = fleet.machines["m1"], fleet.machines["m4"]
    old.crash()
    assert fleet.run_until(lambda: is_rebuilding(fleet), 10)
    while has_joined and not fleet.leader(1).configuration().learners:
        fleet.world.run(1_000)
    target.crash()
    assert fleet.run_until(lambda: "add a machine" in "".join(fleet.plan.waits), 15)
    old.boot()
    assert fleet.run_until(lambda: not fleet.flaws() and not fleet.plan.waits, 10), fleet.flaws()
    assert sorted(fleet.plan.groups[1].wanted) == [1, 2, 3]
    target.boot()
    fleet.world.run(5 * SECOND)
    assert not target.hosts
    assert not fleet.flaws()


@pytest.mark.parametrize("dead", ["m1", "m4"])
def test_groups_are_founded_without_a_dead_founder(dead):
    """The root and the other first groups serve, and end whole on the other machines."""
    trials.Writers(settled("abcd", 2, dead=dead), 100).check()


def test_a_dead_founder_without_a_substitute_keeps_its_seat():
    """With three machines the root serves on two, and is whole once the third is back."""
    fleet = Fleet(1, "abc", 1, dead="m3", rebuild_after_ms=5_000)
    assert fleet.run_until(lambda: fleet.coordinator, 40)
    fleet.machines["m3"].boot()
    assert fleet.run_until(lambda: not fleet.flaws(), 20), fleet.flaws()
    assert set(fleet.machines["m3"].hosts) == {Key(1, 3)}


def test_a_late_founder_takes_its_place():
    """It needs no rebuild, although its group is founded by the time that it gets a plan."""
    fleet = Fleet(1, "abcd", 2, dead="m4", rebuild_after_ms=60_000)
    assert fleet.run_until(lambda: fleet.plan.groups[2].stage is Stage.SERVING, 10)
    fleet.machines["m4"].boot(fleet.plan)
    assert fleet.run_until(lambda: not fleet.flaws(), 10), fleet.flaws()
    fleet.world.run(SECOND)
    assert [(each.last_node, each.late) for each in fleet.plan.groups.values()] == [(3, [])] * 2


def test_a_founder_stays_late_although_a_new_leader_counts_it_as_answering():
    """Otherwise its machine would take its data for lost, and never start it."""
    machines = [Machine(name, name, name, name, 2181) for name in "abc"]
    lead = Lead(1, [1, 2, 3], [], True, answering=[1, 2, 3], caught_up=[1, 2])
    reports = {"a": Report(machines[0], {1: Replica(1, lead=lead)})}
    plan = Coordinator(1_000).step(first_plan(machines, [1], 3), reports, [], first_map(1), 0)
    assert plan.groups[1].late == [3]


def test_a_founder_that_is_being_replaced_still_makes_a_majority():
    """It has never run, and another founder dies before the substitute has its seat."""
    fleet = Fleet(1, "abcde", 2, dead="m4")
    assert fleet.run_until(lambda: fleet.plan.groups[2].stage is Stage.SERVING, 10)
    fleet.machines["m1"].is_barren = fleet.machines["m2"].is_barren = True
    assert fleet.run_until(lambda: fleet.plan.groups[2].leaving, 10)
    fleet.world.run(SECOND)
    fleet.machines["m5"].crash()
    fleet.machines["m1"].is_barren = fleet.machines["m2"].is_barren = False
    fleet.machines["m4"].boot(fleet.plan)
    assert fleet.run_until(lambda: not fleet.flaws(), 60), fleet.flaws()


def test_a_wiped_machine_gets_new_replicas_at_its_old_address():
    """With three machines the coordinator waits and says so, until the wiped one is back."""
    # Above the session timeout, or the dead machine still counts as a place for a rebuild.
    fleet = settled("abc", rebuild_after_ms=5_000)
    fleet.machines["m2"].wipe()
    assert fleet.run_until(lambda: "add a machine" in "".join(fleet.plan.waits), 15)
    fleet.machines["m2"].boot()
    assert fleet.run_until(lambda: not fleet.flaws(), 30), fleet.flaws()
    assert set(fleet.machines["m2"].hosts) == {Key(1, 4), Key(2, 4)}


def test_a_group_is_added_and_removed():
    """The shard map and the directory follow, and the removed group's directories are deleted."""
    fleet = settled()

    def root():
        return fleet.clusters[1].living()[0].core.service.tree.state.group

    trials.ask(fleet, Wish(Verb.ADD))
    assert fleet.run_until(lambda: 3 in fleet.plan.groups and not fleet.flaws(), 20), fleet.said
    fleet.world.run(SECOND)
    assert root().shards.groups == [1, 2, 3]
    assert root().directory[3].hosts == fleet.plan.servers(3)
    trials.ask(fleet, Wish(Verb.REMOVE, group=2))
    assert fleet.run_until(lambda: not fleet.clusters[2].living(), 20), fleet.said
    fleet.world.run(SECOND)
    assert root().shards.groups == [1, 3]
    assert not [key for each in fleet.machines.values() for key in each.hosts if key.group == 2]
