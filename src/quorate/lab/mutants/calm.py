"""A mutant of the CALM analysis. No workload runs the analysis, so it is not in the catalogue."""

from __future__ import annotations

from quorate.lab.mutants.mutant import Group, Patches
from quorate.merging.calm import programs

GROUP = Group("The CALM analysis")


@GROUP.mutant("Alvaro et al., CIDR 2011")
def analysis_misses_a_negation(patches: Patches) -> None:
    """A rule that negates or aggregates a collection is a point of order."""
    real = programs._reasons
    patches.put(programs, "_reasons", lambda rule, passing: real(rule._replace(whole=()), passing))
