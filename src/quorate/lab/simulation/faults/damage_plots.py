"""Scripted fault sequences that damage a log at the worst moment.

Random damage usually hits old data on a node with healthy peers and is repaired before it matters.
Safety depends on repair only if a majority needs the lost data at that moment; each plot here
arranges that. The plots use their own random stream, so the seed's other faults stay the same.

Invariant: only the draft's victims are damaged, so the plots keep to its fault budget.
"""

from quorate.lab.simulation.faults.actions import ROT_AT_END, ROT_IN_LAST_WRITE
from quorate.lab.simulation.faults.ambush import ELECTED
from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.faults.plots import DEATHS
from quorate.lab.simulation.world import Rng

SHARE = 0.25


def add_damage_plots(draft: Draft, rng: Rng, *, certain: bool) -> None:
    """Add plots to the draft, in all runs or in some."""
    if not (certain or rng.chance(SHARE)) or len(draft.nodes) < 3:
        return
    draft.rng = rng
    draft.victims = draft.victims or rng.some(draft.nodes, (len(draft.nodes) - 1) // 2)
    gap_us = rng.pick((500 * MS, 1500 * MS, 4 * SECOND))
    at_us = rng.between(200 * MS, 2 * SECOND)
    while at_us < draft.duration_us:
        at_us = max(at_us, rng.pick(PLOTS)(draft, at_us)) + rng.between(100 * MS, 2 * gap_us)
    if rng.chance(0.5):
        _nobody_to_ask(draft, rng.draw(draft.duration_us))


def _rot(draft: Draft, at_us: int, victim: int) -> None:
    where = draft.rng.pick(("wal", ROT_IN_LAST_WRITE))
    for _ in range(1 + draft.rng.draw(4 if where == "wal" else 2)):
        draft.add(at_us, "rot", victim, where)


def _lost_majority(draft: Draft, at_us: int) -> int:
    """Entries are on a bare majority; one holder loses them and is then asked for its vote.

    The other holders are down, so counting the damaged node's vote elects a leader that lacks
    committed entries (protocol-aware recovery, FAST '18).
    """
    rng, nodes, election_us = draft.rng, draft.nodes, draft.election_us
    victim = rng.pick(draft.victims)
    others = rng.some([node for node in nodes if node != victim], len(nodes) - 1)
    split = (len(nodes) - 1) // 2
    late, rest = sorted(others[:split]), others[split:]
    draft.add(at_us, "partition", tuple(late), tuple(sorted([victim, *rest])))
    at_us += draft.span(2 * election_us, 6 * election_us)
    _rot(draft, at_us, victim)
    for node in (victim, *rest):
        draft.add(at_us, rng.pick(DEATHS), node)
    draft.add(at_us, "heal")
    up_us = at_us + draft.span(MS, 100 * MS)
    draft.add(up_us, "restart", victim)
    if rng.chance(0.5):  # that start has overwritten what it cut
        draft.add(up_us + 1, rng.pick(DEATHS), victim)
        draft.add(up_us + 2, "restart", victim)
    back_us = at_us + draft.span(3 * election_us, 8 * election_us)
    for node in rest:
        draft.add(back_us, "restart", node)
    return back_us


def _nobody_to_ask(draft: Draft, at_us: int) -> None:
    """A backfill fails: the node is still cut off, or the others have compacted what it lost."""
    victim = draft.rng.pick(draft.victims)
    draft.add(at_us, "isolate", victim)
    at_us += draft.span(200 * MS, 6 * SECOND)
    _rot(draft, at_us, victim)
    draft.add(at_us, "kill", victim)
    draft.add(at_us + MS, "restart", victim)
    draft.add(at_us + draft.rng.pick((0, 9 * SECOND)), "heal")


def _old_acknowledgements(draft: Draft, at_us: int) -> int:
    """A follower loses entries that it had acknowledged to the current leader.

    The leader resends them only if it learns of the loss (etcd #10166).
    """
    victim = draft.rng.pick(draft.victims)
    _rot(draft, at_us, victim)
    draft.add(at_us, draft.rng.pick(DEATHS), victim)
    back_us = at_us + draft.span(MS, 300 * MS)
    draft.add(back_us, "restart", victim)
    return back_us + draft.span(SECOND, 8 * SECOND)


def _forgotten_vote(draft: Draft, at_us: int) -> int:
    """A voter loses the vote that elected a leader, then hears from the previous leader.

    Leadership is transferred while the old leader receives nothing. The new leader is isolated as
    it is elected, and its majority depends on the lost vote (Paxos Made Live §5.1: a replica with a
    corrupted disk must not break its promises).
    """
    rng, election_us = draft.rng, draft.election_us
    if len(draft.nodes) != 3:
        return _lost_majority(draft, at_us)
    victim = rng.pick(draft.victims)
    for node in draft.nodes:
        draft.add(at_us, "transfer", node)
    deaf_us = draft.span(5 * MS, 40 * MS)
    draft.add(at_us + draft.span(50, 600), "strike-leader", "isolate-inbound", deaf_us)
    away_us = draft.span(3 * election_us, 6 * election_us)
    all_nodes = tuple(draft.nodes)
    draft.add(at_us, "strike-when", ELECTED, all_nodes, "isolate", rng.draw(200), away_us)
    lost_us = at_us + draft.span(3 * MS, deaf_us)
    draft.add(lost_us, "rot", victim, rng.pick((ROT_AT_END, ROT_IN_LAST_WRITE)))
    draft.add(lost_us, "crash", victim)
    draft.add(lost_us + draft.span(MS, 50 * MS), "restart", victim)
    return lost_us + away_us


def _torn_everywhere(draft: Draft, at_us: int) -> int:
    """The power fails on all machines, and tears a write on most. No disk is damaged."""
    back_us = at_us
    for node in draft.nodes:
        draft.add(at_us, "tear" if draft.rng.chance(0.8) else "crash", node)
        up_us = at_us + draft.span(MS, 3 * draft.election_us)
        draft.add(up_us, "restart", node)
        back_us = max(back_us, up_us)
    return back_us + 2 * draft.election_us


PLOTS = (_lost_majority, _lost_majority, _old_acknowledgements, _forgotten_vote, _torn_everywhere)
