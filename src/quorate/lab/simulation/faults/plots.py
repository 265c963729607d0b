"""Plots: scripted fault sequences, each aimed at one class of bug.

A random schedule rarely does five things in the right order. A plot fixes the order, taken from a
paper or bug report, and draws the nodes, faults, delays and durations. The first paragraph of its
docstring is its help text.
"""

from collections.abc import Callable

from quorate.lab.simulation.faults.ambush import (
    ASKS,
    COMMITS,
    ELECTED,
    FORWARDS,
    INSTALLS,
    PROMISED,
    PROMISES,
    SAVES,
    SNAPSHOTS,
    SPREADS,
)
from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.model.clocks import DRIFT_PPM_MAX
from quorate.lab.simulation.model.links import LinkQuality

LOSSES = ("crash", "kill", "isolate", "isolate-outbound")
DEATHS = ("crash", "kill")
LEFT_ALONE = "left-alone"
"""Name of the plot that belongs to changes of members."""

MUTINGS = ("isolate", "isolate-outbound", "isolate-outbound")


def add_plot(draft: Draft, at_us: int, names: tuple[str, ...] = ()) -> None:
    """Add one plot, drawn from these or from all, to the draft."""
    PLOTS[draft.rng.pick(names or _ALL)](draft, at_us)


def claim(name: str) -> str:
    """A plot's one-sentence description."""
    return " ".join((PLOTS[name].__doc__ or "").split("\n\n")[0].split())


def _add_ambush(
    draft: Draft, at_us: int, moment: str, fault: str, after_us: int, away_us: int, *nodes: int
) -> None:
    """One ambush, for these nodes or for all."""
    whom = tuple(sorted(nodes)) or tuple(draft.nodes)
    draft.add(at_us, "strike-when", moment, whom, fault, after_us, away_us)


def _soon_us(draft: Draft) -> int:
    """At the moment itself, or a few messages later."""
    return draft.span(100, 30 * MS) if draft.rng.chance(0.5) else draft.rng.draw(100)


def _fence_leader_off(draft: Draft, at_us: int, away_us: int) -> None:
    """Cut the leader's outbound links, then its inbound ones before it learns of a successor.

    Until then it accepts writes, so it ends up with many entries that no other node has.
    """
    draft.add(at_us, "strike-leader", "isolate-outbound", away_us)
    hears_us = min(away_us - 1, draft.span(draft.election_us // 4, draft.election_us))
    draft.add(at_us + hears_us, "strike-leader", "isolate", away_us - hears_us)


def _succession(draft: Draft, at_us: int) -> None:
    """Leaders are lost one after the other, each at its election or its first commit.

    Raft §5.4.2: what a leader of an earlier term left behind is settled by a later one.
    """
    rng = draft.rng
    draft.add(at_us, "strike-leader", rng.pick(LOSSES), draft.span(100 * MS, 2 * SECOND))
    for _ in range(2 + rng.draw(8)):
        moment, fault = rng.pick((ELECTED, ELECTED, COMMITS)), rng.pick(LOSSES)
        away_us = draft.span(50 * MS, 2 * SECOND)
        _add_ambush(draft, at_us, moment, fault, _soon_us(draft), away_us)


def _overwritten(draft: Draft, at_us: int) -> None:
    """A returning leader replicates old entries to a majority; another leader overwrites them.

    Raft Fig. 8: (a) leader 1 fails with entries that only it has, (b) so does leader 2, (c) leader
    1 is re-elected, replicates its entry to a majority and fails, (d) leader 2 returns. Each is
    down until the others have moved on. If leader 2 fails only after a commit, leader 1's longer
    log competes with a newer one (§5.4.1); if the third node is then wiped, these two must elect a
    leader.
    """
    rng, election_us = draft.rng, draft.election_us
    away_us = draft.span(2 * election_us, 3 * election_us)
    if rng.chance(0.5):
        _fence_leader_off(draft, at_us, away_us)
    else:
        draft.add(at_us, "strike-leader", rng.pick(MUTINGS), away_us)
    is_last = bool(draft.victims) and rng.chance(0.15)
    second = COMMITS if is_last else rng.pick((ELECTED, ELECTED, COMMITS))
    for moment in (second, COMMITS):
        away_us = draft.span(3 * election_us, 5 * election_us)
        _add_ambush(draft, at_us, moment, rng.pick(MUTINGS), rng.draw(100), away_us)
    if is_last:
        lost_us = at_us + draft.span(2 * election_us, 3 * election_us)
        draft.add(lost_us, "wipe", rng.pick(draft.victims))


def _figure_8(draft: Draft, at_us: int) -> None:
    """A leader returns with old entries, and is lost once a majority has only these.

    Raft Fig. 8 again: ``overwritten`` waits for a commit, which correct code does not make at that
    moment. From here Paxos continues another log than Raft.
    """
    election_us = draft.election_us
    stages = ((COMMITS, "isolate-outbound", 2), (ELECTED, "isolate", 3), (SPREADS, "isolate", 4))
    for moment, fault, timeouts in stages:
        away_us = draft.span(timeouts * election_us, (timeouts + 1) * election_us)
        _add_ambush(draft, at_us, moment, fault, 0, away_us)


def _rivals(draft: Draft, at_us: int) -> None:
    """Two candidates of one epoch, cut off from each other, ask a third node for its vote.

    The third node was their leader; both ask it as it restarts. Either it crashes while voting and
    is asked after the restart by the candidate with the slow disk, or the winner crashes before its
    own vote is durable and gets the loser's request after the restart.
    """
    rng = draft.rng
    if len(draft.nodes) < 3:
        return
    voter, one, other = rng.some(draft.nodes, 3)
    is_winner_to_die = rng.chance(0.5)
    slow = (one, other) if is_winner_to_die else (other,)
    for node in slow:
        draft.add(at_us, "slow-disk", node, draft.span(2, 40))
    draft.add(at_us, "cut", one, other)
    draft.add(at_us, rng.pick(("clog", "clog", "cut")), other, one)
    at_us += draft.span(20 * MS, 100 * MS)
    for node in draft.nodes:
        if node != voter:
            draft.add(at_us, "transfer", node)
    at_us += draft.span(50 * MS, 200 * MS)
    draft.add(at_us, "kill", voter)
    # long enough for both to campaign: after a closed connection, or after their timeouts
    is_noticed, election_us = rng.chance(0.6), draft.election_us
    low_us, high_us = (25 * MS, 80 * MS) if is_noticed else (2 * election_us, 3 * election_us)
    back_us = at_us + draft.span(low_us, high_us)
    draft.add(back_us, "restart", voter)
    for _ in range(1 + rng.draw(3)):
        moment = ELECTED if is_winner_to_die else rng.pick((PROMISES, PROMISED))
        whom = (one, other) if is_winner_to_die else (voter,)
        fault, again_us = rng.pick(DEATHS), draft.span(500, 5 * MS)
        _add_ambush(draft, back_us, moment, fault, rng.draw(150), again_us, *whom)
    over_us = back_us + draft.span(2 * MS, 60 * MS)
    draft.add(over_us, "heal")
    for node in slow:
        draft.add(over_us, "slow-disk", node, 1)


def _broken_promises(draft: Draft, at_us: int) -> None:
    """Voters crash while or just after persisting a vote, and restart in the same election.

    Raft Fig. 2: term and vote are durable before any message reveals them.
    """
    rng = draft.rng
    for _ in range(1 + rng.draw(3)):
        draft.add(at_us, "strike-leader", rng.pick(DEATHS), draft.span(MS, SECOND))
        for _ in range(1 + rng.draw(4)):
            moment = rng.pick((PROMISES, PROMISES, PROMISED, ELECTED))
            after_us = rng.draw(200) if rng.chance(0.7) else _soon_us(draft)
            back_us = draft.span(MS, 40 * MS)
            _add_ambush(draft, at_us, moment, rng.pick(DEATHS), after_us, back_us)
        at_us += draft.span(20 * MS, 600 * MS)


def _behind_its_back(draft: Draft, at_us: int) -> None:
    """A leader's incoming messages are held while it is replaced, then arrive at once.

    The replies that confirm its leadership are stale (dissertation §6.4). It is replaced because
    its connections closed, or by its own leadership transfer.
    """
    rng, election_us = draft.rng, draft.election_us
    over_us = draft.span(election_us // 3, election_us)
    if rng.chance(0.1):  # any node, not necessarily the leader
        node = draft.node()
        draft.add(at_us, "clog-inbound", node)
        draft.add(at_us + over_us // 2, "reset-links", node)
        draft.add(at_us + over_us, "heal")
        return
    order_us = at_us + draft.span(2 * MS, election_us // 3)
    way = rng.draw(10)
    if way < 5:
        draft.add(order_us, "strike-leader", "reset-links", over_us)
    else:
        for node in draft.nodes:
            draft.add(order_us if way < 7 else at_us, "transfer", node)
    if way >= 7:
        at_us += draft.span(100, 3 * MS)
    draft.add(at_us, "strike-leader", "clog-inbound", over_us)


def _earlier_lives(draft: Draft, at_us: int) -> None:
    """Nodes crash with reads and batches in flight, restart at once and send new ones.

    Late messages belong to the previous incarnation (dissertation §6.3 and §6.4).
    """
    rng = draft.rng
    for _ in range(2 + rng.draw(10)):
        moment, back_us = rng.pick((ASKS, FORWARDS)), draft.span(500, 5 * MS)
        _add_ambush(draft, at_us, moment, rng.pick(DEATHS), _soon_us(draft), back_us)


def _half_installed(draft: Draft, at_us: int) -> None:
    """A node falls far behind and crashes while it installs a snapshot.

    If it was an isolated leader, its log conflicts with the snapshot (Raft Fig. 13, rule 7),
    provided that the others have not advanced far beyond it.
    """
    rng, node, election_us = draft.rng, draft.node(), draft.election_us
    if rng.chance(0.4):
        away_us = draft.span(300 * MS, 4 * SECOND)
        draft.add(at_us, "crash", node)
        draft.add(at_us + away_us, "restart", node)
    else:
        _fence_leader_off(draft, at_us, draft.span(2 * election_us, 4 * election_us))
        away_us = draft.span(election_us, 3 * election_us)
        _add_ambush(draft, at_us, SAVES, rng.pick(LOSSES), rng.draw(300), away_us)
    for _ in range(rng.draw(4)):
        after_us = rng.draw(300) if rng.chance(0.8) else _soon_us(draft)
        _add_ambush(draft, at_us, INSTALLS, "crash", after_us, draft.span(MS, 500 * MS))


def _half_saved(draft: Draft, at_us: int) -> None:
    """Disks fill up, or nodes crash, while they write a snapshot."""
    for _ in range(1 + draft.rng.draw(4)):
        fault = draft.rng.pick(("fill", "fill", *DEATHS))
        _add_ambush(draft, at_us, SNAPSHOTS, fault, draft.rng.draw(300), draft.span(MS, SECOND))


def _last_two(draft: Draft, at_us: int) -> None:
    """Of the last two nodes one has the longer log and the other the newer one (§5.4.1).

    A leader is isolated with entries that only it has. Its successor is elected by a third node,
    which soon loses its disk (hashicorp/raft stalls in this case).
    """
    election_us = draft.election_us
    voter = draft.rng.pick(draft.victims or draft.nodes)
    draft.add(at_us, "transfer", voter)
    at_us += draft.span(5 * MS, 100 * MS)
    _fence_leader_off(draft, at_us, draft.span(5 * election_us, 8 * election_us))
    soon_us = draft.span(500, 30 * MS)
    _add_ambush(draft, at_us, PROMISED, "crash", soon_us, 10 * election_us, voter)
    if draft.victims:
        draft.add(at_us + 4 * election_us, "wipe", voter)


def _told_twice(draft: Draft, at_us: int) -> None:
    """Many messages are duplicated during a partition.

    One voter of a minority that answers twice is still one voter (known bug of PySyncObj).
    """
    if len(draft.nodes) == 1:
        return
    over_us = at_us + draft.span(2 * draft.election_us, 8 * draft.election_us)
    twice = LinkQuality(duplication=draft.rng.pick((0.3, 0.6)), delay_us=draft.span(1, 20 * MS))
    draft.add(at_us, "link-quality", twice)
    draft.add(at_us, "partition", *draft.halves())
    draft.add(over_us, "link-quality", LinkQuality())
    draft.add(over_us, "heal")


def _stood_still(draft: Draft, at_us: int) -> None:
    """All processes pause together, like virtual machines on one host, and resume one by one.

    They handle recent messages with a stale clock reading (etcd #20418). The leader resumes first
    and fails once a follower may have replied.
    """
    rng, election_us = draft.rng, draft.election_us
    on_us = at_us + draft.span(election_us // 3, 4 * election_us)
    draft.add(at_us, "strike-leader", "pause", on_us - at_us)
    late_us = [draft.span(300, 15 * MS) for _ in draft.nodes]
    for node, after_us in zip(draft.nodes, late_us, strict=True):
        draft.add(at_us, "pause", node)
        draft.add(on_us + after_us, "resume", node)
    if rng.chance(0.6):
        draft.add(at_us, "partial", *draft.pair())
    lost_us = on_us + max(late_us) + draft.span(400, 10 * MS)
    draft.add(lost_us, "strike-leader", rng.pick(("isolate", "isolate", "pause")), 3 * election_us)
    draft.add(lost_us + 3 * election_us, "heal")


def _late_echoes(draft: Draft, at_us: int) -> None:
    """The replies to a leader's last heartbeat round arrive late; then it is isolated.

    They prove a quorum as of when the round was sent, not as of now (dissertation §6.4.1).
    """
    election_us = draft.election_us
    late_us = draft.span(election_us // 3, election_us * 4 // 5)
    mute_us = min(late_us, draft.span(15 * MS, 60 * MS))
    alone_us = draft.span(2 * election_us, 4 * election_us)
    draft.add(at_us, "strike-leader", "clog-inbound", late_us)
    draft.add(at_us + mute_us, "strike-leader", "isolate-outbound", alone_us)
    draft.add(at_us + late_us + draft.span(400, 5 * MS), "strike-leader", "isolate", alone_us)


def _clocks_apart(draft: Draft, at_us: int) -> None:
    """One clock drifts slow and the others fast, at the limit, while leaders fail.

    A leader with a slow clock trusts its lease longest (dissertation §6.4.1).
    """
    rng, election_us, slow = draft.rng, draft.election_us, draft.node()
    for node in draft.nodes:
        ppm = -DRIFT_PPM_MAX if node == slow else DRIFT_PPM_MAX
        draft.add(at_us, "drift-clock", node, ppm)
    for _ in range(2 + rng.draw(6)):
        at_us += draft.span(election_us, 4 * election_us)
        away_us = draft.span(2 * election_us, 3 * election_us)
        draft.add(at_us, "strike-leader", "reset-links", away_us)
        draft.add(at_us, "strike-leader", rng.pick(("isolate", "isolate", "pause")), away_us)
    for node in draft.nodes:
        draft.add(at_us + 3 * election_us, "drift-clock", node, 0)


def _left_alone(draft: Draft, at_us: int) -> None:
    """All voters but one are removed, and that one starts again before the last leader knows.

    It can elect itself while the removed leader still reads under a lease that it granted
    (dissertation §6.4.1). At the end all nodes are added back.
    """
    left, *others = draft.rng.some(draft.nodes, len(draft.nodes))
    for node in draft.nodes:  # appends are acknowledged late, heartbeats at once
        draft.add(at_us, "slow-disk", node, draft.span(20, 100))
    for node in others:
        at_us += draft.span(200 * MS, SECOND)
        draft.add(at_us, "transfer", left)
        at_us += draft.span(100 * MS, 400 * MS)
        draft.add(at_us, "remove-member", node)
    at_us += draft.span(30 * MS, 500 * MS)
    draft.add(at_us, "isolate", left)
    at_us += draft.span(5 * MS, 100 * MS)
    draft.add(at_us, "kill", left)
    at_us += draft.span(MS, 20 * MS)
    draft.add(at_us, "restart", left)
    at_us += 3 * draft.election_us
    draft.add(at_us, "heal")
    for node in others:
        draft.add(at_us, "slow-disk", node, 1)
        at_us += draft.span(300 * MS, 2 * SECOND)
        draft.add(at_us, "add-member", node)


PLOTS: dict[str, Callable[[Draft, int], None]] = {
    "succession": _succession,
    "overwritten": _overwritten,
    "rivals": _rivals,
    "broken-promises": _broken_promises,
    "behind-its-back": _behind_its_back,
    "earlier-lives": _earlier_lives,
    "half-installed": _half_installed,
    "last-two": _last_two,
    "told-twice": _told_twice,
    "stood-still": _stood_still,
    "late-echoes": _late_echoes,
    "clocks-apart": _clocks_apart,
    LEFT_ALONE: _left_alone,
    "figure-8": _figure_8,
    "half-saved": _half_saved,
}
"""All plots by name."""

_APART = (LEFT_ALONE, "figure-8", "half-saved")
"""``plan.py`` adds the first with membership faults; the others are profiles of ``aims.py``."""

_ALL = (*(name for name in PLOTS if name not in _APART), "overwritten", "rivals")
"""Plots that rarely succeed appear twice."""
