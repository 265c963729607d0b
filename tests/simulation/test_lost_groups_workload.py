"""Groups that lose their disks in the simulator: each remedy, the waits, and random runs."""

import pytest

from quorate.client.core.groups import reconciling, write_off
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.groups.loss_plan import REMEDIES
from support.seeded_runs import must_break, run_seed, scripted

OPTIONS = ScenarioOptions(workload="lost-groups", duration_us=6_000_000)
HEAD = "workload lost-groups; groups 2; duration 4s; 1 1s give d1 2; "


@pytest.mark.sampled
@pytest.mark.parametrize("group", [1, 2])
@pytest.mark.parametrize("remedy", REMEDIES)
def test_the_other_group_keeps_its_writes(remedy, group):
    """The lost one is first started empty, and its copy is from before the move."""
    script = f"{HEAD}1 0.9s copy {group}; 1 1.5s put d1 d2; 1 2s lose {group} {remedy} empty for=1s"
    figures = Run(scripted(script, seed=1)).run().figures
    assert (figures["groups_wiped"], figures["writes_kept"]) == (1, 1 + (remedy == "mount"))


@pytest.mark.long
def test_a_write_off_waits_for_the_leases():
    """The empty group answers at once, so nothing else delays the next holder."""

    def does_not_wait(patches):
        patches.put(write_off, "await_leases", lambda *_: iter(()))

    script = (
        f"{HEAD}2 0s settings timeout=2s hangup=0s; 2 1.9s hold d1 for=3s; "
        "1 2s lose 2 write-off empty; 3 2.1s hold d1"
    )
    must_break("no two sure holders", does_not_wait, scripted(script, seed=1))


@pytest.mark.long
def test_groups_that_are_all_recovered_wait_for_the_last_ones_leases():
    """The first has ended its own wait, and neither remembers the move."""

    def does_not_wait(patches):
        patches.put(reconciling, "awaited_for_leases", lambda _: [])

    script = (
        "workload lost-groups; groups 3; duration 9s; 1 0.9s copy 1; 1 0.9s copy 2; 1 0.9s copy 3; "
        "1 1s give d1 2; 2 0s settings entry=2 timeout=2s hangup=0s; 1 2001ms lose 1 restore; "
        "1 2s lose 3 restore empty for=4s; 2 5.8s hold d1 for=3s; 1 5.9s lose 2 restore; "
        "3 7s hold d1"
    )
    must_break("no two sure holders", does_not_wait, scripted(script, seed=1))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_random_runs_keep_all_properties(seed):
    """Writes, locks and moves go on under faults, while groups are lost."""
    assert run_seed(seed, OPTIONS).figures["requests"]
