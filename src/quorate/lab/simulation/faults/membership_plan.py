"""Fault plan for membership changes: spare machines and the operator's requests.

The operator adds, replaces, removes (the leader too), promotes and demotes members, sets priorities
and transfers leadership in mid-change. Some new machines fail while they catch up. Some changes
reach only an isolated leader and are rolled back.

The plan uses its own random stream, so the seed's other faults are the same with and without it.
"""

from collections.abc import Callable
from typing import Any

from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.world import Rng

MS = 1_000
SECOND = 1_000_000
SPARES_MAX = 3


class _Schedule:
    """A membership schedule under construction."""

    def __init__(self, rng: Rng, nodes: int, spares: int, duration_us: int) -> None:
        self.rng = rng
        self.voters = list(range(1, nodes + 1))
        self.spares = list(range(nodes + 1, nodes + spares + 1))
        self.duration_us = duration_us
        self.actions: list[Action] = []
        self.busy_until_us = 0  # no other request before this time

    def add(self, at_us: int, name: str, *arguments: Any) -> None:
        """Add an action."""
        if at_us < self.duration_us:
            self.actions.append(Action(at_us, name, arguments))

    def any(self) -> int:
        """Any machine."""
        return self.rng.pick([*self.voters, *self.spares])


def _grow(schedule: _Schedule, at_us: int) -> None:
    rng, node = schedule.rng, schedule.any()
    names = ("add-member", "add-member", "add-member", "add-learner", "add-witness")
    schedule.add(at_us, rng.pick(names), node)
    if rng.chance(0.3):  # the new node fails during the change
        schedule.add(at_us + rng.between(MS, 500 * MS), rng.pick(("crash", "kill", "pause")), node)
        back_us = at_us + rng.between(500 * MS, 6 * SECOND)
        schedule.add(back_us, "restart", node)
        schedule.add(back_us, "resume", node)


def _shrink(schedule: _Schedule, at_us: int) -> None:
    schedule.add(at_us, "remove-member", schedule.any())


def _replace(schedule: _Schedule, at_us: int) -> None:
    rng = schedule.rng
    count = 1 + rng.draw(len(schedule.spares))
    old, new = rng.some(schedule.voters, count), rng.some(schedule.spares, count)
    schedule.add(at_us, "replace-members", tuple(sorted(old)), tuple(sorted(new)))
    back_us = at_us + rng.between(500 * MS, 6 * SECOND)
    if rng.chance(0.6):
        schedule.add(back_us, "replace-members", tuple(sorted(new)), tuple(sorted(old)))


def _change_role(schedule: _Schedule, at_us: int) -> None:
    schedule.add(at_us, schedule.rng.pick(("promote-member", "demote-member")), schedule.any())


def _prefer(schedule: _Schedule, at_us: int) -> None:
    schedule.add(at_us, "prefer", schedule.any(), schedule.rng.draw(3))


def _transfer(schedule: _Schedule, at_us: int) -> None:
    for node in (*schedule.voters, *schedule.spares):
        schedule.add(at_us, "transfer", node)


def _change_leader(schedule: _Schedule, at_us: int) -> None:
    """Leadership moves or is lost during a change."""
    rng = schedule.rng
    _replace(schedule, at_us)
    soon_us = at_us + rng.between(MS, 200 * MS)
    if rng.chance(0.5):
        _transfer(schedule, soon_us)
    else:
        fault = rng.pick(("crash", "kill", "isolate"))
        schedule.add(soon_us, "strike-leader", fault, rng.between(50 * MS, 3 * SECOND))


def _repeat_request(schedule: _Schedule, at_us: int) -> None:
    """The leader fails, and a script repeats a request to its successor."""
    rng = schedule.rng
    fault = rng.pick(("crash", "kill", "isolate", "isolate-outbound"))
    schedule.add(at_us, "strike-leader", fault, rng.between(100 * MS, SECOND))
    old, new = rng.pick(schedule.voters), rng.pick(schedule.spares)
    for _ in range(10 + rng.draw(30)):
        at_us += rng.between(MS, 40 * MS)
        if rng.chance(0.7):
            schedule.add(at_us, "remove-member", old)
        else:
            schedule.add(at_us, "replace-members", (old,), (new,))


def _rolled_back(schedule: _Schedule, at_us: int) -> None:
    """A change reaches only a leader that is cut off; rolled back, that node leads again (ra #609).

    No other change is requested meanwhile, so no later configuration hides a bug.
    """
    rng = schedule.rng
    away_us = rng.between(300 * MS, 2 * SECOND)
    schedule.add(at_us, "strike-leader", rng.pick(("isolate", "isolate-outbound")), away_us)
    name = rng.pick(("remove-member", "remove-member", "demote-member"))
    schedule.add(at_us + rng.between(MS, 50 * MS), name, schedule.any())
    at_us += away_us
    for _ in range(2 + rng.draw(4)):
        at_us += rng.between(50 * MS, 800 * MS)
        if rng.chance(0.5):
            _transfer(schedule, at_us)
        else:
            fault = rng.pick(("crash", "kill"))
            schedule.add(at_us, "strike-leader", fault, rng.between(50 * MS, 500 * MS))
    schedule.busy_until_us = at_us


_REQUESTS: tuple[Callable[[_Schedule, int], None], ...] = (
    _grow, _grow, _grow, _shrink, _shrink, _replace, _replace, _change_role, _prefer,
    _change_leader, _repeat_request, _rolled_back,
)  # fmt: skip


def draw_membership(rng: Rng, nodes: int, duration_us: int) -> tuple[int, list[Action]]:
    """Draw how many spare machines there are, and what the operator does, by time."""
    spares = 1 + rng.draw(SPARES_MAX)
    schedule = _Schedule(rng, nodes, spares, duration_us)
    gap_us = rng.pick((300 * MS, SECOND, 3 * SECOND))
    at_us = rng.between(0, 2 * SECOND)
    while at_us < duration_us:
        rng.pick(_REQUESTS)(schedule, at_us)
        at_us = max(at_us, schedule.busy_until_us) + rng.between(50 * MS, 2 * gap_us)
    return spares, sorted(schedule.actions, key=lambda action: action.at_us)
