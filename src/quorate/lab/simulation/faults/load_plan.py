"""Fault plan for overload: limited bandwidth, slow processors and simultaneous disk stalls.

Retries can turn a short stall into a long one, but only if messages have a cost. The plan uses its
own random stream, so the seed's other faults are the same with and without it.
"""

from dataclasses import replace

from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.scenario import RunSettings
from quorate.lab.simulation.world import Rng

SHARE = 0.15


def draw_load(draft: Draft, rng: Rng, settings: RunSettings, *, certain: bool) -> RunSettings:
    """Draw message costs and disk stalls, in all runs or in some."""
    if not (certain or rng.chance(SHARE)):
        return settings
    draft.rng = rng
    gap_us = rng.pick((2 * SECOND, 8 * SECOND, 20 * SECOND))
    at_us = rng.between(0, 3 * SECOND)
    while at_us < draft.duration_us:
        _stall_together(draft, at_us)
        at_us += rng.between(SECOND, 2 * gap_us)
    return replace(
        settings,
        link_bytes_per_ms=rng.pick((50, 200, 1_000)),
        message_us=rng.pick((0, 50, 300)),
    )


def _stall_together(draft: Draft, at_us: int) -> None:
    """Stall a majority of the disks, as when virtual machines share one."""
    rng, nodes = draft.rng, draft.nodes
    count = len(nodes) // 2 + 1 + rng.draw(len(nodes) - len(nodes) // 2)
    duration_us = draft.span(300 * MS, 8 * SECOND)
    for node in rng.some(nodes, count):
        draft.add(at_us + rng.draw(20 * MS), "stall-disk", node, duration_us)
