"""A mutant of the CALM analysis. No workload runs the analysis, so it is not in the catalogue."""

from typing import Any

from quorate.lab.mutants.mutant import Group
from quorate.merging.calm import programs

GROUP = Group("The CALM analysis")


@GROUP.mutant(programs, "_reasons", "Alvaro et al., CIDR 2011")
def analysis_misses_a_negation(original: Any, rule: Any, passing: list[str]) -> Any:
    """A rule that negates or aggregates a collection is a point of order."""
    return original(rule._replace(whole=()), passing)
