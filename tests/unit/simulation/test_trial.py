"""Verdicts of seeds: their JSON form, and the limits on events and real time."""

import json
import signal
import threading

import pytest

from quorate.errors import InvariantBroken
from quorate.lab.campaigns.trial import Failure, attempt_seed, verdict_of
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.workloads.cells import Cells
from quorate.lab.simulation.world import World
from quorate.lab.user_classes.specification import MachineTest
from quorate.lab.user_classes.workload import workload_of_test

SHORT = ScenarioOptions(duration_us=1_000_000, nodes=3)


def through_json(verdict):
    return verdict_of(json.loads(json.dumps(verdict.as_dict())))


def test_an_outcome_survives_json_and_leaves_no_timer():
    """The limit of a run that has ended cannot hit the next one."""
    outcome = attempt_seed(1, SHORT)
    assert signal.getitimer(signal.ITIMER_REAL) == (0, 0)
    assert not isinstance(outcome, Failure)
    assert through_json(outcome) == outcome


def test_too_many_events_are_a_failure_that_survives_json(monkeypatch):
    """Property, detail, time and scenario come back."""
    monkeypatch.setattr("quorate.lab.simulation.world.EVENTS_MAX", 100)
    failure = attempt_seed(1, SHORT)
    assert "no end after 100 events" in failure.detail
    assert through_json(failure) == failure


def test_a_run_that_takes_too_long_is_a_failure(monkeypatch):
    """It is aborted in the middle of a call that never returns."""
    monkeypatch.setattr(World, "run", lambda *_: threading.Event().wait())
    assert attempt_seed(1, SHORT, seconds_max=0.3).broken.name == "runs come to an end"


def test_commands_that_never_end_are_a_failure_of_their_seed():
    """The report names the line that hangs."""
    test = MachineTest(Cells, commands=lambda _: threading.Event().wait())
    failure = attempt_seed(3, ScenarioOptions("mine"), workload_of_test(test), 0.3)
    assert (failure.seed, failure.broken.name) == (3, "runs come to an end")
    assert "before it began, in " in failure.detail
    assert "test_trial.py:" in failure.detail


def test_events_are_bounded_over_several_calls():
    """The bound is on the whole run, however it is divided."""
    world = World(1)
    world.events_max = 10

    def again():
        world.after(1, again)

    again()
    world.run(6)
    with pytest.raises(InvariantBroken):
        world.run(6)
    assert world.events == 11
