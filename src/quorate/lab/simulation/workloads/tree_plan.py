"""Generates the tree workload's steps: contended znodes, pipelines and client faults.

Each run draws its own profile (swarm testing): the znodes, the pace, the share of pipelines, and
whether clients sleep, die and move. Exactly-once writes are chosen last, so that enabling them
changes no other draw.

Invariant: the same rng and scenario give the same steps.
"""

from collections.abc import Callable
from typing import Final

from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.units import format_duration
from quorate.lab.simulation.world import Rng

TIMEOUTS_US: Final = (600 * MS, 1 * SECOND, 2 * SECOND, 4 * SECOND)
PACES_US: Final = (500 * MS, 1 * SECOND, 2 * SECOND)
PARENTS: Final = ("/a", "/b")
QUEUE: Final = "/q"
PLAIN: Final = ("/a", "/b", "/c", "/a/x", "/a/y", "/b/x", "/d")

_WRITES: Final = ("create", "set", "delete", "multi")

Words = tuple[str, ...]


class _Profile:
    """The workload profile of one run."""

    def __init__(self, rng: Rng) -> None:
        self.paths = rng.some(PLAIN, 2 + rng.draw(len(PLAIN) - 1))
        self.locks = ("/l", "/m")[: 1 + rng.draw(2)]
        self.pace_us = rng.pick(PACES_US)
        self.pipelines = rng.pick((0.1, 0.3, 0.6))
        self.watch_share = rng.pick((0.2, 0.5, 0.9))
        self.fault_share = rng.pick((0.0, 0.02, 0.08))
        self.together_share = rng.pick((0.2, 0.6, 0.9))
        self.values = 0

    def value(self) -> str:
        self.values += 1
        return str(self.values)


def draw_steps(rng: Rng, scenario: Scenario) -> list[Step]:
    """Draw the steps of all clients, by time."""
    profile = _Profile(rng)
    moments = _moments(rng, profile.pace_us, scenario.duration_us)
    steps: list[Step] = []
    for client in range(1, scenario.clients + 1):
        steps.append(Step(0, client, ("open", format_duration(rng.pick(TIMEOUTS_US)))))
        steps += [Step(0, client, ("create", path, profile.value())) for path in (*PARENTS, QUEUE)]
        alone = iter(_moments(rng, profile.pace_us, scenario.duration_us))
        for together_us in moments:
            at_us = together_us + rng.draw(2 * MS)
            if not rng.chance(profile.together_share):
                at_us = next(alone, together_us)
            steps += [Step(at_us, client, _step(rng, profile)) for _ in range(1 + rng.draw(3))]
    percent = scenario.settings.once_percent
    if percent:
        steps = [each._replace(words=_once(rng, each.words, percent)) for each in steps]
    return sorted(steps)


def _once(rng: Rng, words: Words, percent: int) -> Words:
    """Ask for some of these writes exactly once."""
    asked: list[str] = []
    for before, word in zip((";", *words), words, strict=False):
        if before == ";" and word in _WRITES and rng.draw(100) < percent:
            asked.append("once")
        asked.append(word)
    return tuple(asked)


def _moments(rng: Rng, pace_us: int, until_us: int) -> list[int]:
    """Draw times of activity; clients share them to cause conflicts."""
    moments: list[int] = []
    at_us = rng.between(0, pace_us)
    while at_us < until_us:
        moments.append(at_us)
        at_us += rng.between(pace_us // 2, 2 * pace_us)
    return moments


def _step(rng: Rng, profile: _Profile) -> Words:
    if rng.chance(profile.fault_share):
        return _client_fault(rng)
    if not rng.chance(profile.pipelines):
        return _request(rng, profile)
    count = 2 + rng.draw(4) if rng.chance(0.8) else 8 + rng.draw(20)
    words: list[str] = []
    for _ in range(count):
        words += [*((";",) if words else ()), *_request(rng, profile)]
    return tuple(words)


def _client_fault(rng: Rng) -> Words:
    kind = rng.draw(8)
    if kind < 3:
        return ("move",)
    if kind < 5:
        return ("sleep", format_duration(rng.between(100, 6_000) * MS))
    return ("die",) if kind < 7 else ("close",)


def _request(rng: Rng, profile: _Profile) -> Words:
    total = sum(weight for weight, _ in _KINDS)
    place = rng.draw(total)
    for weight, make in _KINDS:
        if place < weight:
            return make(rng, profile)
        place -= weight
    raise AssertionError("weights do not add up")


def _watching(rng: Rng, profile: _Profile) -> Words:
    return ("watch",) if rng.chance(profile.watch_share) else ()


def _expecting(rng: Rng) -> Words:
    kind = rng.draw(6)
    if kind < 3:
        return ("seen",)
    return () if kind < 5 else (str(rng.draw(4)),)


def _read(rng: Rng, profile: _Profile) -> Words:
    path = rng.pick((*profile.paths, *profile.paths, *profile.locks))
    return (rng.pick(("get", "exists", "get")), path, *_watching(rng, profile))


def _children(rng: Rng, profile: _Profile) -> Words:
    return ("children", rng.pick(("/", QUEUE, *PARENTS)), *_watching(rng, profile))


def _fresh_read(rng: Rng, profile: _Profile) -> Words:
    path = rng.pick(profile.paths)
    return ("sync", path, ";", rng.pick(("get", "get", "exists")), path)


def _set(rng: Rng, profile: _Profile) -> Words:
    return ("set", rng.pick(profile.paths), profile.value(), *_expecting(rng))


def _create(rng: Rng, profile: _Profile) -> Words:
    return ("create", rng.pick(profile.paths), profile.value())


def _delete(rng: Rng, profile: _Profile) -> Words:
    return ("delete", rng.pick(profile.paths), *_expecting(rng))


def _lock(rng: Rng, profile: _Profile) -> Words:
    path = rng.pick(profile.locks)
    if rng.chance(0.3):
        return ("delete", path)
    return ("create", path, profile.value(), "ephemeral")


def _queue(rng: Rng, profile: _Profile) -> Words:
    kind = ("ephemeral", "sequential") if rng.chance(0.7) else ("sequential",)
    return ("create", f"{QUEUE}/n-", profile.value(), *kind)


def _multi(rng: Rng, profile: _Profile) -> Words:
    first, second = (*rng.some(profile.paths, 2), profile.paths[0])[:2]
    kind = rng.draw(4)
    if kind == 0:
        return ("multi", "check", first, "seen", "+", "set", second, profile.value())
    if kind == 1:
        swap = ("multi", "set", first, profile.value(), "seen")
        return (*swap, "+", "set", second, profile.value(), "seen")
    if kind == 2:
        return ("multi", "delete", first, "+", "create", first, profile.value())
    return ("multi", "create", first, profile.value(), "+", "delete", second)


def _publish(rng: Rng, profile: _Profile) -> Words:
    """Paper §2.3: take the ready znode away, change the others, put it back."""
    ready, *rest = profile.paths
    words = ["delete", ready]
    for path in rng.some(rest, 2):
        words += [";", "set", path, profile.value()]
    return (*words, ";", "create", ready, profile.value())


_KINDS: Final[tuple[tuple[int, Callable[[Rng, _Profile], Words]], ...]] = (
    (7, _read),
    (3, _children),
    (7, _fresh_read),
    (8, _set),
    (4, _create),
    (3, _delete),
    (4, _lock),
    (3, _queue),
    (3, _multi),
    (1, _publish),
)
