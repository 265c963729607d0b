"""Fault plan for reverted volumes: snapshots of running nodes, and cold copies.

The plan uses its own random stream, so the seed's other faults are the same with and without it.
"""

from dataclasses import replace

from quorate.cluster.addresses import start_wait_ms
from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.scenario import RunSettings
from quorate.lab.simulation.world import Rng

REVERTS_SHARE = 0.4
"""Share of the runs with other kinds of fault that also get reverted volumes."""


def add_reverts(draft: Draft, rng: Rng, settings: RunSettings, *, certain: bool) -> RunSettings:
    """Add stories of reverts to some runs, or to this one if ``certain``; return its settings."""
    if len(draft.nodes) < 3 or not (certain or rng.chance(REVERTS_SHARE)):
        return settings
    draft.rng = rng
    at_us = rng.between(300 * MS, 2 * SECOND)
    while at_us < draft.duration_us:
        at_us = _revert(draft, at_us) + draft.span(100 * MS, 4 * SECOND)
    return replace(settings, start_wait_ms=start_wait_ms(settings.election_timeout_ms))


def _revert(draft: Draft, at_us: int) -> int:
    """Some nodes fall behind, the others go away, and a reverted node meets those that are left."""
    rng = draft.rng
    nodes = rng.some(draft.nodes, len(draft.nodes))
    minority = (len(nodes) - 1) // 2
    count = 1 + rng.draw(minority)
    reverted, behind, away = nodes[:count], nodes[count:][:minority], nodes[count:][minority:]
    for node in reverted:
        is_cold = rng.chance(0.3)
        if is_cold:
            draft.add(at_us, "kill", node)
        draft.add(at_us, "snapshot-volume", node)
        if is_cold:
            draft.add(at_us + draft.span(MS, 300 * MS), "restart", node)
    at_us += rng.pick((draft.span(MS, 2 * SECOND), rng.between(1500 * MS, 4 * SECOND)))
    behind = behind if rng.chance(0.8) else []
    for node in behind:  # at different times, so that only some may have a record
        draft.add(at_us, rng.pick(("kill", "crash", "isolate")), node)
        at_us += draft.span(10 * MS, 1500 * MS)
    away = away if rng.chance(0.7) else []
    for node in away:
        draft.add(at_us, rng.pick(("pause", "kill", "crash")), node)
    for node in reverted:
        draft.add(at_us, "revert", node)
    for _lonely_start in range(rng.pick((0, 0, 1, 3))):
        at_us += draft.span(10 * MS, 400 * MS)
        draft.add(at_us, rng.pick(("kill", "crash")), reverted[0])
        draft.add(at_us, "restart", reverted[0])
    at_us += draft.span(MS, 300 * MS)
    draft.add(at_us, "heal")
    for node in behind:
        draft.add(at_us + draft.span(MS, 300 * MS), "restart", node)
    at_us += rng.between(300 * MS, 2500 * MS)
    for node in away:
        draft.add(at_us, "resume", node)
        draft.add(at_us, "restart", node)
    at_us += rng.between(300 * MS, 2 * SECOND)
    for node in reverted:
        draft.add(at_us, "mount", node)
    return at_us
