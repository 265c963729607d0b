"""What a seed of a campaign aims at: its workload, its engine, and a profile of faults.

Faults drawn from all kinds rarely meet in the order that a subtle rule needs, and they hide the
faults of clients behind those of the cluster. So half of the seeds use one of the profiles with
which the mutants are caught.

Invariant: any ``len(ROUND)`` consecutive seeds run every workload.
"""

from typing import NamedTuple

from quorate.consensus.registry import DEFAULT_ENGINE, ENGINES
from quorate.lab.simulation.faults import disaster_plan
from quorate.lab.simulation.workloads.catalogue import workload_names
from quorate.lab.simulation.world import Rng

_SHARES = {"cells": 12, "tree": 4, "locks": 2}
"""Seeds per round; other workloads get one. All stand on consensus, and ``cells`` is cheapest."""

_IN_PLACE_OF_CELLS = {
    2: "idempotency",
    3: "feeds",
    4: "idempotency-in-groups",
    6: "operated-jobs",
    9: "feeds-in-groups",
    10: "caches-in-groups",
}
"""These take such places in the round, so that all other seeds keep their workloads."""

_NAMES = [name for name in workload_names() if name not in _IN_PLACE_OF_CELLS.values()]
_PLACES = [name for name in _NAMES for _ in range(_SHARES.get(name, 1))]

ROUND = tuple(_IN_PLACE_OF_CELLS.get(place, name) for place, name in enumerate(_PLACES))
"""Its length is a prime, so a workload meets all that ``plan.py`` takes from a seed's number."""

_STRIDE = 12
_STUDY_SHARES = {"cells": 0.5}
_STUDY_SHARE = 0.2
PROFILE_SHARE = 0.5
PAGING_SHARE = 0.25
SHORT_US = 10_000_000
LONG_SHARE = 0.1


class Profile(NamedTuple):
    """Constraints as in ``ScenarioOptions``; ``faults`` of None is all kinds."""

    faults: tuple[str, ...] | None = None
    leases: bool | None = None
    append_bytes_max: int = 0


QUIET = Profile(())
"""Only clients fail, so the deadlines that excuse a fault of the cluster stay in force."""

_OF_CONSENSUS = (
    *[Profile(("ambush:figure-8",), append_bytes_max=1)] * 2,
    Profile(("ambush:overwritten",)),
    Profile(("ambush:rivals",)),
    Profile(("ambush:behind-its-back", "clogging")),
    Profile(("ambush:earlier-lives", "distance")),
    Profile(("ambush:half-installed",)),
    Profile(("ambush:half-saved",)),
    Profile(("ambush:last-two",)),
    Profile(("ambush:stood-still", "ambush:late-echoes", "ambush:clocks-apart"), leases=True),
    Profile(("ambush", "unrest", "distance")),
    Profile(("pause", "partition", "unrest", "clocks", "transfer"), leases=True),
    Profile(("disk", "distance")),
    Profile(("pause", "distance")),
    Profile(("disk", "crash", "unrest")),
    Profile(("damage", "crash")),
    Profile(("repair",)),
    Profile(("load",)),
    Profile(("identity",)),
)
_OF_DISASTERS = Profile(("disaster", "crash", "blackout", "transfer"))
_OF_RAFT = (
    *[Profile(("membership",))] * 3,
    Profile(("membership", "unrest", "ambush")),
    Profile(("ambush:left-alone",), leases=True),
    Profile(("revert",)),
    Profile(("revert", "unrest", "links")),
)


def workload_of_seed(seed: int) -> str:
    """The workload of a seed; neighbours differ."""
    return ROUND[seed * _STRIDE % len(ROUND)]


def draw_engine(seed: int, workload: str) -> str:
    """Mostly the engine that serves users."""
    rng = Rng(seed, "engine")
    if not rng.chance(_STUDY_SHARES.get(workload, _STUDY_SHARE)):
        return DEFAULT_ENGINE
    return rng.pick([name for name in ENGINES if name != DEFAULT_ENGINE])


def draw_profile(seed: int, workload: str, engine: str) -> Profile:
    """All kinds of fault, or those of one profile."""
    rng = Rng(seed, "profile")
    if not rng.chance(PROFILE_SHARE):
        return Profile()
    if workload in disaster_plan.WORKLOADS and Rng(seed, "disaster profile").chance(0.3):
        return _OF_DISASTERS
    if workload != "cells" and rng.chance(0.5):
        return QUIET
    return rng.pick(_OF_CONSENSUS + (_OF_RAFT if engine == DEFAULT_ENGINE else ()))


def draw_log_memory_bytes(seed: int) -> int:
    """So little that a leader reads what a follower lacks from its disk, or 0: no limit."""
    rng = Rng(seed, "paging")
    return rng.pick((1, 300, 2_000)) if rng.chance(PAGING_SHARE) else 0


def draw_duration_us(seed: int, usual_us: int) -> int:
    """Mostly short: short runs find as much per second of CPU, and vary more."""
    return usual_us if Rng(seed, "duration").chance(LONG_SHARE) else min(usual_us, SHORT_US)
