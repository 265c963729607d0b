"""Fault plan for wall-clock errors: which nodes, by how much and for how long.

It models a date set by hand, a resumed virtual machine or a bad time server, on one node, a
minority or all nodes. No guarantee may depend on wall clocks.

It uses its own random stream, so the seed's other faults are the same with and without it.
"""

from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.world import Rng

SHARE = 0.2
HOUR_US = 3_600 * SECOND
DAY_US = 24 * HOUR_US


def add_wrong_clocks(draft: Draft, rng: Rng, *, certain: bool) -> None:
    """Add wrong clocks to the draft, in all runs or in some."""
    if not (certain or rng.chance(SHARE)):
        return
    draft.rng = rng
    gap_us = rng.pick((SECOND, 4 * SECOND, 15 * SECOND))
    at_us = rng.between(0, 2 * SECOND)
    while at_us < draft.duration_us:
        _set_wrong(draft, at_us)
        at_us += rng.between(100 * MS, 2 * gap_us)


def _set_wrong(draft: Draft, at_us: int) -> None:
    """Offset some clocks at about the same time, by equal or different amounts."""
    rng, nodes = draft.rng, draft.nodes
    minority = (len(nodes) - 1) // 2
    count = rng.pick((1, max(1, minority), len(nodes)))
    is_alike = rng.chance(0.5)
    error_us, duration_us = _error_us(draft), _duration_us(draft)
    for node in rng.some(nodes, count):
        if not is_alike:
            error_us, duration_us = _error_us(draft), _duration_us(draft)
        begin_us = at_us + (0 if is_alike else rng.draw(SECOND))
        limit = (duration_us,) if duration_us else ()
        draft.add(begin_us, "jump-clock", node, error_us, *limit)


def _error_us(draft: Draft) -> int:
    rng = draft.rng
    amount_us = rng.pick((draft.span(MS, 10 * SECOND), HOUR_US, 400 * DAY_US))
    return amount_us if rng.chance(0.6) else -amount_us


def _duration_us(draft: Draft) -> int:
    """Duration of the error; 0: until the clock is corrected."""
    return 0 if draft.rng.chance(0.2) else draft.span(200 * MS, 20 * SECOND)
