"""Two-phase commit between replicated groups, with a crash at each of its moments."""

import pytest

from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import parse_scenario

SCENARIO = """\
quorate scenario 1
seed 1
workload groups
groups 2
nodes 3
duration 4s
client 1 at 1500ms transfer a1 a2 1
client 1 at 2s kill in={client_us}us
client 1 at 2s transfer a1 a2 4
client 2 at 3500ms balance a1
client 2 at 3500ms balance a2
at {leader_us}us group {group} strike-leader crash 500ms
"""
BEFORE, AFTER = ("99", "101"), ("95", "105")
MOMENTS_US = range(0, 15_000, 1_000)


class Balances(Observer):
    def __init__(self):
        self.seen = ()

    def on_answer(self, client, text):
        self.seen += (text.split()[-1],) * (client == 2)


def balances(group, leader_us, client_us):
    text = SCENARIO.format(group=group, leader_us=2_000_000 + leader_us, client_us=client_us)
    run, observer = Run(parse_scenario(text, "script")), Balances()
    run.world.observers.append(observer)
    run.run()
    return observer.seen


@pytest.mark.long
@pytest.mark.parametrize("group", [1, 2])
def test_sp_4_a_commit_survives_the_crash_of_either_leader_at_any_moment(group):
    """Its client finishes it, once."""
    assert {balances(group, moment, 1_400_000) for moment in MOMENTS_US} == {AFTER}


@pytest.mark.long
@pytest.mark.parametrize("group", [1, 2])
def test_sp_4_rc_8_one_outcome_if_the_client_dies_with_the_leader(group):
    """The moments span the whole commit: early ones abort it, and late ones find it done."""
    assert {balances(group, moment, moment) for moment in MOMENTS_US} == {BEFORE, AFTER}
