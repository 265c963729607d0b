"""Fault plan for node identity: bootstrap, joins, address changes and wrong data directories.

These runs start with empty data directories (``set founding 1``). The plan uses its own random
stream, so the seed's other faults are the same with and without it.
"""

from collections.abc import Callable
from dataclasses import replace

from quorate.consensus.registry import DEFAULT_ENGINE
from quorate.lab.simulation.faults.actions import LISTS, Action
from quorate.lab.simulation.faults.draft import MS, SECOND, Draft
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.world import Rng

_SUCCESSIONS = ("recover", "restore")
CLONES_SHARE = 0.1
"""Share of runs with clones, among those without other kinds of fault."""
REQUESTS_SHARE = 0.7
"""Share of runs with one of the stories of membership requests."""

AUTO_IDS_SHARE = 0.25
"""Share of runs with ``--id auto``, among those in which no operator adds members."""

_AUTO_IDS_MAX = 4


def draw_identity(rng: Rng, scenario: Scenario, *, is_alone: bool) -> tuple[Scenario, list[Action]]:
    """Split the nodes into founders and joiners, and draw identity faults.

    Args:
        rng: the random stream.
        scenario: nodes, spares and settings of a run.
        is_alone: whether there are no other faults.
    """
    election_us = scenario.settings.election_timeout_ms * MS
    draft = Draft(rng, scenario.nodes, scenario.duration_us, election_us)
    may_join = scenario.engine == DEFAULT_ENGINE
    if may_join and not scenario.spares and rng.chance(AUTO_IDS_SHARE):
        _replace_disks(draft)
        settings = replace(scenario.settings, founding=1, auto_ids=1)
        return replace(scenario, spares=_AUTO_IDS_MAX, settings=settings), draft.actions
    founders = min(scenario.nodes, rng.pick((9, 9, 1, 2, 3)))
    allowed = _KINDS
    if not may_join:
        founders = scenario.nodes
        allowed = tuple(kind for kind in _KINDS if kind is not _reinstall)
    machines = scenario.nodes + scenario.spares
    for node in range(founders + 1, scenario.nodes + 1):
        draft.add(rng.between(0, 4 * SECOND), "add-member", node)
    scenario = replace(
        scenario,
        nodes=founders,
        spares=machines - founders,
        settings=replace(scenario.settings, founding=1),
    )
    if is_alone and rng.chance(CLONES_SHARE):
        _clone(draft)
        return scenario, draft.actions
    if is_alone and founders == 1 and scenario.settings.hints and rng.chance(0.5):
        _unmount_sole_founder(draft)
        return scenario, draft.actions
    kinds = rng.some(allowed, 1 + rng.draw(len(allowed)))
    gap_us = rng.pick((SECOND, 4 * SECOND, 12 * SECOND))
    at_us = rng.pick((rng.between(0, 100 * MS), rng.between(0, 4 * SECOND)))
    while at_us < draft.duration_us:
        kind = rng.pick(kinds)
        kind(draft, at_us, founders)
        at_us += rng.between(50 * MS, 2 * gap_us)
    if scenario.engine == DEFAULT_ENGINE and rng.chance(REQUESTS_SHARE):
        story = rng.pick(_REQUESTS)
        story(draft, rng.draw(draft.duration_us // 2), machines + 1)
        scenario = replace(scenario, spares=scenario.spares + (story is _join_at_old_address))
    return scenario, draft.actions


# ---- addresses -----------------------------------------------------------------------------------


def _move(draft: Draft, at_us: int, _: int) -> None:
    """One machine changes its address, or two swap theirs."""
    rng = draft.rng
    one, other = draft.pair()
    if rng.chance(0.3) and one != other:
        draft.add(at_us, "move", one, other)
    else:
        draft.add(at_us, "move", one)
    _correct(draft, at_us)


def _move_all(draft: Draft, at_us: int, _: int) -> None:
    """All machines get new addresses, at once or one after the other."""
    rng = draft.rng
    apart_us = rng.pick((0, draft.span(MS, 5 * SECOND)))
    for node in rng.some(draft.nodes, len(draft.nodes)):
        draft.add(at_us, "move", node)
        at_us += apart_us
    _correct(draft, at_us)


def _move_while_peer_is_down(draft: Draft, at_us: int, _: int) -> None:
    """A machine moves while another is down, and a third dies when that one is back."""
    rng = draft.rng
    down, *others = rng.some(draft.nodes, len(draft.nodes))
    back_us = at_us + draft.span(100 * MS, 8 * SECOND)
    draft.add(at_us, rng.pick(("crash", "kill")), down)
    draft.add(back_us, "restart", down)
    if others:
        draft.add(at_us + draft.span(MS, 100 * MS), "move", others.pop())
    if others:
        later_us = back_us + draft.span(10 * MS, 2 * SECOND)
        draft.add(later_us, rng.pick(("crash", "kill")), others[0])
        draft.add(later_us + draft.span(SECOND, 8 * SECOND), "restart", others[0])


def _correct(draft: Draft, at_us: int) -> None:
    """The operator rewrites the address list of some nodes, and usually restarts them."""
    rng = draft.rng
    for node in rng.some(draft.nodes, rng.draw(len(draft.nodes) + 1)):
        then_us = at_us + draft.span(MS, 3 * SECOND)
        draft.add(then_us, "settings", node, rng.pick((LISTS[0], *LISTS)))
        if rng.chance(0.7):
            draft.add(then_us, "kill", node)
            draft.add(then_us + draft.span(MS, 500 * MS), "restart", node)


# ---- directories ---------------------------------------------------------------------------------


def _unmount(draft: Draft, at_us: int, founders: int) -> None:
    """The volumes of some machines are missing for a while; perhaps all others are down then."""
    rng = draft.rng
    # A sole founder may have no peer to tell it that the cluster exists.
    nodes = [node for node in draft.nodes if founders > 1 or node != 1]
    missing = rng.some(nodes, 1 + rng.draw(max(1, len(nodes) - 1)))
    others = [node for node in draft.nodes if node not in missing]
    if rng.chance(0.5):
        for node in others:
            draft.add(at_us, "kill", node)
            draft.add(at_us + draft.span(SECOND, 5 * SECOND), "restart", node)
    for node in missing:
        draft.add(at_us + rng.draw(100 * MS), "unmount", node)
        draft.add(at_us + draft.span(100 * MS, 8 * SECOND), "mount", node)


def _unmount_sole_founder(draft: Draft) -> None:
    """The only founder loses its volume; the members that joined it run, and notice at once."""
    at_us = 6 * SECOND
    while at_us < draft.duration_us:
        draft.add(at_us, "unmount", 1)
        at_us += draft.span(SECOND, 4 * SECOND)
        draft.add(at_us, "mount", 1)
        at_us += draft.span(2 * SECOND, 4 * SECOND)


def _wrong_volume(draft: Draft, at_us: int, _: int) -> None:
    """A machine runs for a while on the volume of a single node of another cluster."""
    node = draft.node()
    draft.add(at_us, "wrong-volume", node)
    draft.add(at_us + draft.span(100 * MS, 15 * SECOND), "mount", node)


def _replace_disks(draft: Draft) -> None:
    """Machines get empty disks; some lose power while they start, or are removed while down."""
    rng = draft.rng
    at_us = rng.pick((rng.between(0, 2 * SECOND), rng.between(0, 6 * SECOND)))
    while at_us < draft.duration_us:
        node = draft.node()
        if rng.chance(0.25):
            draft.add(at_us, "kill", node)
            draft.add(at_us + SECOND, "remove-member", node)
            at_us += draft.span(SECOND, 5 * SECOND)
            draft.add(at_us, "restart", node)
            at_us += 4 * SECOND
        if rng.chance(0.5):  # its peers notice at once
            draft.add(at_us, "kill", node)
        draft.add(at_us, "replace-disk", node)
        if rng.chance(0.3):  # the first new node gets its id, but cannot catch up
            draft.add(at_us, "stall-disk", len(draft.nodes) + 1, draft.span(4 * SECOND, 9 * SECOND))
        if rng.chance(0.4):
            at_us += draft.span(MS, SECOND)
            draft.add(at_us, "crash", node)
            draft.add(at_us, "restart-and-crash", node, rng.draw(12))
            draft.add(at_us + SECOND, "restart", node)
        at_us += draft.span(500 * MS, 8 * SECOND)


def _old_copy(draft: Draft, at_us: int, _: int) -> None:
    """A node restarts several times; then an old backup replaces its directory."""
    node = draft.node()
    for _start in range(4):
        draft.add(at_us, "kill", node)
        draft.add(at_us + 50 * MS, "restart", node)
        at_us += draft.span(300 * MS, SECOND)
    if draft.rng.chance(0.5):
        for other in draft.nodes:
            draft.add(at_us, "kill", other)
            draft.add(at_us, "restart", other)
        at_us += draft.span(300 * MS, 2 * SECOND)
    draft.add(at_us, "old-copy", node)
    draft.add(at_us + draft.span(100 * MS, 5 * SECOND), "mount", node)


def _reinstall(draft: Draft, at_us: int, _: int) -> None:
    """A member is removed; its machine comes back with an empty disk and its old command line."""
    node = draft.node()
    draft.add(at_us, "remove-member", node)
    for _again in range(3):
        at_us += draft.span(500 * MS, 3 * SECOND)
        draft.add(at_us, "reinstall", node)
        draft.add(at_us, "add-member", node)


def _recover(draft: Draft, at_us: int, _: int) -> None:
    """A second cluster is recovered from one node's directory, and the old nodes come back."""
    if any(action.name in _SUCCESSIONS for action in draft.actions):
        return
    rng = draft.rng
    members = rng.some(draft.nodes, 1 + rng.draw(len(draft.nodes)))
    draft.add(at_us, rng.pick(_SUCCESSIONS), draft.node(), tuple(sorted(members)))
    _correct(draft, at_us)


def _clone(draft: Draft) -> None:
    """Running machines are copied, and nothing else happens.

    A peer can tell a clone from its original only after it has met both.
    """
    at_us = 6 * SECOND
    while at_us < draft.duration_us:
        draft.add(at_us, "clone", draft.node(), draft.span(100 * MS, 5 * SECOND))
        at_us += draft.span(100 * MS, 5 * SECOND)


# ---- membership requests -------------------------------------------------------------------------


def _lose_requests(draft: Draft, at_us: int, _: int) -> None:
    """Connections break while nodes forward requests to the leader."""
    draft.add(at_us, "link-quality", LinkQuality(loss=0.2))
    for _request in range(20):
        at_us += draft.span(20 * MS, 100 * MS)
        draft.add(at_us, "prefer", draft.node(), draft.rng.draw(100))
    draft.add(at_us, "link-quality", LinkQuality())


def _remove_unseen(draft: Draft, at_us: int, _: int) -> None:
    """A member is removed while it is cut off or disks stall; then it is to be added again."""
    node, away_us = draft.node(), draft.span(SECOND, 3 * SECOND)
    is_cut_off = draft.rng.draw(2)
    draft.add(at_us, "demote-member", node)  # then its removal is one entry
    at_us += 2 * SECOND
    if is_cut_off:
        draft.add(at_us, "isolate", node)
    for other in () if is_cut_off else draft.nodes:
        draft.add(at_us, "stall-disk", other, 600 * MS)
    draft.add(at_us + MS, "remove-member", node)
    draft.add(at_us + away_us, "heal")
    draft.add(at_us + away_us, "add-member", node)


def _recover_at_leader(draft: Draft, at_us: int, _: int) -> None:
    """A recovered cluster takes the leader's address while followers still forward there."""
    if any(action.name in _SUCCESSIONS for action in draft.actions):
        return
    node = draft.node()
    draft.add(at_us, "prefer", node, 1)
    at_us += 2 * SECOND
    draft.add(at_us, "recover", node, (node,))
    for delay_ms in range(20, 140, 20):
        draft.add(at_us + delay_ms * MS, "prefer", node, 2)


def _join_at_old_address(draft: Draft, at_us: int, spare: int) -> None:
    """A node asks to join at the address that the log still has for a member."""
    draft.add(at_us, "move", draft.node(), spare)
    draft.add(at_us + draft.rng.between(SECOND, 12 * SECOND), "add-member", spare)


_REQUESTS = (_lose_requests, _remove_unseen, _recover_at_leader, _join_at_old_address)
_KINDS: tuple[Callable[[Draft, int, int], None], ...] = (
    _move, _move_all, _move_while_peer_is_down, _unmount, _old_copy, _reinstall, _recover,
    _wrong_volume,
)  # fmt: skip
