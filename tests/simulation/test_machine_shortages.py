"""Machines that lack memory or disk, or hang, over real clusters in virtual time."""

import pytest

from quorate.client.errors import QuotaExceeded
from quorate.errors import DiskFull
from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.machines import trials
from quorate.lab.simulation.machines.fleet import Fleet
from quorate.lab.simulation.model.client_process import sleep
from quorate.machines.agent import Agent
from quorate.machines.records import TOP, Verb, Wish
from quorate.machines.stalls import Stalls
from quorate.service.limits import growth
from support.mutants import catches

pytestmark = pytest.mark.long


def settled(zones, groups):
    fleet = Fleet(1, zones, groups, rebuild_after_ms=2_000)
    assert fleet.run_until(lambda: not fleet.flaws(), 50), fleet.flaws()
    return fleet


def whole_on(fleet, seconds, group=1):
    assert fleet.run_until(lambda: not fleet.flaws(), seconds), fleet.flaws()
    return sorted(each.machine.name for each in fleet.holders(group))


def run(fleet, program):
    process = fleet.connect(program.__name__)
    task = process.spawn(lambda: program(process.client))
    assert fleet.run_until(task.done, 60)
    task.result()


def caps_the_records(patches):
    patches.put(growth, "_is_machines_record", lambda *_: False)


def waits_for_any_rebuild(patches):
    patches.put(Stalls, "is_stalled", lambda *_: False)


def leaves_a_leader_unattended(patches):
    patches.put(Agent, "relieve", lambda *_: None)


@catches(caps_the_records)
def test_a_full_root_stops_no_rebuild_and_no_request():
    """Other clients are refused meanwhile, also below the machines' path."""
    fleet = settled("abcd", 1)
    fleet.caps[1] = 1
    fleet.machines["m1"].crash()
    assert whole_on(fleet, 15) == ["m2", "m3", "m4"]
    trials.ask(fleet, Wish(Verb.ADD))
    assert fleet.run_until(lambda: 2 in fleet.plan.groups and not fleet.flaws(), 20), fleet.said

    async def write(client):
        with pytest.raises(QuotaExceeded):
            await client.create(f"{TOP}/mine")

    run(fleet, write)


def test_one_group_may_use_the_memory_that_the_others_leave():
    """Then locks and a small group go on, and the rebuild of a full group refuses no lock."""
    fleet = settled("abcd", 2)
    for machine in fleet.machines.values():
        machine.budget_bytes = 400_000

    async def fill(client):
        await client.place("/large", group=2)
        with pytest.raises(QuotaExceeded):
            for number in range(200):
                await client.create(f"/large/{number}", bytes(3_000))
                await sleep(SECOND // 8)

    async def go_on(client):
        await client.create("/small")
        for _ in range(60):
            async with client.lock("/large/lock"):
                await sleep(SECOND // 10)

    run(fleet, fill)
    assert 350_000 < sum(fleet.tree(group).state.size_bytes for group in (1, 2)) < 410_000
    trials.ask(fleet, Wish(Verb.DRAIN, "m1"))
    run(fleet, go_on)
    assert whole_on(fleet, 20, group=2) == ["m2", "m3", "m4"]


def test_a_machine_that_cannot_save_the_plan_still_frees_its_disk():
    """It saves the plan once there is space."""
    fleet = settled("abcd", 1)
    full = fleet.machines["m1"]

    def refuse(_memory):
        raise DiskFull("no space")

    full.fill_disk()
    full.save = refuse
    assert fleet.run_until(lambda: not full.hosts, 25)
    assert full.agent.report().plan_version < full.agent.plan.version
    del full.save
    full.fill_disk(is_full=False)
    assert fleet.run_until(lambda: full.agent.report().plan_version == fleet.plan.version, 2)


@catches(waits_for_any_rebuild)
def test_a_stuck_rebuild_goes_elsewhere():
    """A full machine is not tried, and one whose node runs but never joins is tried once."""
    fleet = settled("abcaab", 1)
    fleet.machines["m4"].fill_disk()
    fleet.machines["m5"].is_barren = True
    fleet.machines["m1"].crash()
    assert whole_on(fleet, 35) == ["m2", "m3", "m6"]
    fleet.world.run(3 * SECOND)
    assert fleet.plan.groups[1].last_node == 5


@catches(leaves_a_leader_unattended)
def test_a_hung_machine_blocks_no_rebuild():
    """Its node leads, and goes on serving; another takes over, and the group leaves the machine."""
    fleet = settled("abcd", 1)
    fleet.world.run(4 * SECOND)
    hung = fleet.placed[fleet.leader(1)][0]
    hung.hang(100 * SECOND)
    assert hung.machine.name not in whole_on(fleet, 20)


def test_a_lost_group_holds_up_no_other():
    """The root is drained from one machine and rebuilt from another, and clients are told."""
    fleet = settled("abcde", 2)
    for host in fleet.clusters[2].living():
        host.kill()
        host.disk.wipe()
    trials.ask(fleet, Wish(Verb.ADD), Wish(Verb.REMOVE, group=2))
    trials.ask(fleet, Wish(Verb.DRAIN, "m1"))
    fleet.machines["m2"].crash()

    def is_moved():
        return {*fleet.plan.groups[1].replicas.values()} == {"m3-0", "m4-0", "m5-0"}

    assert fleet.run_until(is_moved, 25)
    fleet.world.run(6 * SECOND)
    assert fleet.tree(1).state.group.directory[1].hosts == fleet.plan.servers(1)
