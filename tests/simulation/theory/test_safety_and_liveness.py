"""When a run reports a violation: safety at the step that breaks it, liveness at a deadline."""

from dataclasses import replace

import pytest

from quorate.consensus.engine import Received
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Kind, Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named

CALM = ScenarioOptions(workload="cells", nodes=3, duration_us=2_000_000, faults=())
SCENARIO = replace(draw_scenario(1, CALM, workload_named), calm_us=1_000_000)


class Repeating:
    """Mutant: an engine that delivers entries twice from the fifth on, and notes when."""

    def __init__(self, engine, note):
        self.inner = engine
        self.note = note

    def take(self):
        effects = self.inner.take()
        if effects.committed and effects.committed[-1].index >= 5:
            effects.committed = [*effects.committed, effects.committed[-1]]
            self.note()
        return effects

    def __getattr__(self, name):
        return getattr(self.inner, name)


def test_th_12_a_safety_violation_ends_the_run_at_its_step():
    """An entry that is delivered twice is reported before any more virtual time passes."""
    times_us = []

    def wrap(engine):
        return Repeating(engine, lambda: times_us.append(run.world.now_us))

    run = Run(SCENARIO, wrap_engine=wrap)
    with pytest.raises(Violation, match=r"^state machine safety") as caught:
        run.run()
    assert caught.value.property.kind is Kind.SAFETY
    assert times_us == [run.world.now_us]
    assert run.world.now_us < SCENARIO.duration_us


class Deaf:
    """Mutant: an engine that ignores every message."""

    def __init__(self, engine):
        self.inner = engine

    def step(self, event):
        if not isinstance(event, Received):
            self.inner.step(event)

    def __getattr__(self, name):
        return getattr(self.inner, name)


def test_th_12_liveness_fails_only_when_its_time_after_the_faults_has_passed():
    """A node that never gets entries is reported at the deadline, and not while the run lasts."""
    engines = []

    def wrap(engine):
        engines.append(engine)
        return Deaf(engine) if len(engines) == 3 else engine

    run = Run(SCENARIO, wrap_engine=wrap)
    with pytest.raises(Violation, match=r"^replicas come to agree") as caught:
        run.run()
    assert caught.value.property.kind is Kind.LIVENESS
    assert run.world.now_us == SCENARIO.duration_us + SCENARIO.calm_us
