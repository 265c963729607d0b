"""The simulator's check of plain writes in the blocks of holds."""

import pytest

from quorate.lab.mutants.catalogue import mutant_named
from simulation.test_locks_workload import scenario
from support.seeded_runs import must_break


@pytest.mark.sampled
@pytest.mark.parametrize("step", ["lock /l stop=1s", "lead /l"])
def test_a_paused_holder_writes_late_only_without_its_guard(step):
    """Its session has expired, and the next holder has entered."""
    script = f"duration 12s; 1 0s {step} hold=9s guarded; 1 2s pause for=4s; 2 3s lock /l"
    patch = mutant_named("guards-no-block").patch
    must_break("blocks of lost holds write nothing", patch, scenario(script))
