"""Draws disasters (``model/disasters.py``): a restore or a recovery under running clients.

The source is often cut off for a while beforehand, so that the new cluster lacks holds and runs
that clients still know of. The other faults of the run go on in the new cluster.
"""

from dataclasses import replace
from typing import Final

from quorate.lab.simulation.faults.actions import DISASTER, DISASTER_WAYS
from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.world import Rng
from quorate.protocol.job_record import SKEW_MAX_MS

WORKLOADS: Final = ("locks", "jobs", "operated-jobs", "caches", "feeds")
"""Those whose checks know that time can be missing."""

TIMEOUT_MAX_MS: Final = 4_000
"""The longest session timeout in a run with a disaster, and so the wait after it."""

COPIES_WAIT_MS: Final = 500
"""For runs without caches. The usual wait would keep all clients out until holds are granted."""


def has_disaster(scenario: Scenario) -> bool:
    """Whether the cluster is lost in this run."""
    return any(action.name == DISASTER for action in scenario.actions)


def with_disasters(rng: Rng, scenario: Scenario) -> Scenario:
    """Add one disaster or two. Two floors are in order only if the clocks are right."""
    draft = Draft(rng, scenario.nodes, scenario.duration_us, 0)
    has_wrong_clocks = any(action.name == "jump-clock" for action in scenario.actions)
    for _ in range(1 if has_wrong_clocks else rng.pick((1, 1, 2))):
        at_us, source = rng.between(scenario.duration_us // 5, scenario.duration_us), draft.node()
        if len(draft.nodes) > 1 and rng.chance(0.7):
            draft.add(max(0, at_us - draft.span(100 * MS, 5 * SECOND)), "isolate", source)
        draft.add(at_us, DISASTER, source, rng.pick(DISASTER_WAYS))
        draft.add(at_us, "heal")
        for node in draft.nodes:
            draft.add(at_us + draft.span(MS, 300 * MS), "restart", node)
    actions = sorted([*scenario.actions, *draft.actions], key=lambda action: action.at_us)
    rest_us = SKEW_MAX_MS * MS if "jobs" in scenario.workload else 0  # no occurrence runs so long
    return replace(scenario, actions=tuple(actions), calm_us=scenario.calm_us + rest_us)
