"""The steps of the ``objects`` workload: their syntax, and how a seed draws them.

docs/internals/workloads.md describes the verbs.

Invariant: the same rng and scenario give the same steps.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.workloads.programs import PATH
from quorate.lab.simulation.workloads.syntax import ParsedStep, Syntax, at_least
from quorate.lab.simulation.world import Rng

FAULTS: Final = ("kill", "pause", "deafen")
INSTALLS: Final = ("downgrade", "upgrade", "edit")
"""In the order of ``object_classes.TEXTS``."""
HARMS: Final = ("slow", "hang", "crash")
"""What a call does to its runner."""
EFFECTS: Final = ("value", "refusal", "wait", "spin", *HARMS)
WHENS: Final = ("live", "replay", "always")
USAGE: Final = {
    **dict.fromkeys(("put", "take", "grab"), "PATH ITEM COUNT"),
    "hold": "PATH MILLISECONDS",
    "pad": "PATH BYTES",
    **dict.fromkeys(("seal", "look", "withdraw", "spin", "stare", "split"), "PATH"),
    **dict.fromkeys(("set", "forbid", "permit", "nest"), "PATH"),
    "note": "PATH",
    **dict.fromkeys(("shaky", "first"), "PATH ITEM COUNT NODES EFFECT WHEN"),
    "gaze": "PATH NODES HARM",
    **dict.fromkeys(FAULTS, "TIME"),
    **dict.fromkeys((*INSTALLS, "renew"), "NODE TIME"),  # saved scenarios may have renew
}
_NUMBERS: Final = ("COUNT", "MILLISECONDS", "BYTES", "NODE")
STEPS: Final = Syntax(
    USAGE,
    PATH=PATH,
    ITEM=".+",
    TIME=at_least("0s"),
    NODES="[0-9]{1,5}(,[0-9]{1,5})*  # ids, such as 1,3",
    HARM="|".join(HARMS),
    EFFECT="|".join(EFFECTS),
    WHEN="|".join(WHENS),
    **dict.fromkeys(_NUMBERS, "0*([0-9]{1,5}|100000)  # 0 to 100000"),
)

_PATHS: Final = ("/a", "/a", "/b")


def arguments_of(step: ParsedStep) -> list[Any]:
    """The words after the verb, with counts as integers."""
    words = zip(USAGE[step.verb].split(), step.names, strict=True)
    return [int(word) if kind in _NUMBERS else word for kind, word in words]


def draw_steps(rng: Rng, scenario: Scenario) -> list[Step]:
    """Draw calls, faults of clients, rolling restarts with other code, and faults of the class."""
    steps: list[Step] = []
    duration_us = scenario.duration_us

    def add(at_us: int, *texts: str) -> None:
        if scenario.clients and at_us < duration_us:
            client = rng.between(1, scenario.clients)
            steps.extend(Step(at_us, client, tuple(text.split())) for text in texts)

    def times(*gaps_ms: int) -> list[int]:
        return [rng.draw(duration_us) for _ in range(duration_us // (rng.pick(gaps_ms) * MS))]

    add(0, f"pad /a {rng.pick((0, 1_000, 1_000))}")
    for at_us in times(100, 200):
        add(at_us, *(_call(rng) for _ in range(rng.between(1, 3))))
    for at_us in times(500, 2_000):
        fault = f"{rng.pick((*FAULTS, 'deafen'))} {rng.draw(rng.pick((100, 500, 2_000)))}ms"
        add(at_us, _call(rng), fault, f"withdraw {rng.pick(_PATHS)}")
    nodes = range(1, scenario.nodes + scenario.spares + 1)

    def roll(verb: str, quarter: int) -> None:
        for place, node in enumerate(rng.some(nodes, len(nodes)), quarter * len(nodes)):
            add(place * duration_us // (4 * len(nodes)), f"{verb} {node} {rng.draw(100)}ms")

    roll(rng.pick(("upgrade", "upgrade", "edit")), 1)
    for quarter in (2, 3):
        if rng.chance(0.4):
            roll(rng.pick(INSTALLS), quarter)
    if rng.chance(0.3):
        add(rng.between(duration_us // 2, duration_us), f"downgrade {rng.pick(nodes)} 10ms")
    if rng.chance(0.1):
        add(duration_us // 4, "seal /b")
        add(duration_us // 2 + rng.draw(SECOND), "seal /b")
    for at_us, texts in _mishaps(rng, scenario):
        add(at_us, *texts)
    add(max(0, duration_us - 100 * MS), "hold /b 200", "hold /b 1")  # only a timer can wake this
    return sorted(steps, key=lambda step: step.at_us)


def _mishaps(rng: Rng, scenario: Scenario) -> Iterator[tuple[int, list[str]]]:
    """Runaways, changes by an operator, and calls that differ or do harm on any set of nodes."""
    moment = partial(rng.draw, max(1, scenario.duration_us))
    for verb in ("spin", "stare", "set", "split"):
        for _ in range(rng.pick((0, 0, 0, 1, 2))):
            yield moment(), [f"{verb} {rng.pick(_PATHS)}"] * rng.between(1, 2)
    if rng.chance(0.3):
        yield (at_us := moment()), ["hold /a 100", "hold /a 1", "forbid /a"]
        yield at_us + rng.draw(SECOND // 2), ["permit /a"]
    everyone, effects = range(1, scenario.nodes + scenario.spares + 1), rng.some(EFFECTS, 4)

    def nodes() -> str:
        return ",".join(map(str, sorted(rng.some(everyone, rng.between(1, len(everyone))))))

    for number in range(scenario.duration_us * rng.pick((0, 1, 1, 4, 4)) // (2 * SECOND)):
        what = f"{rng.pick(_PATHS)} {rng.pick('xy')} {rng.pick((0, 0, 1, 9))}"
        when = rng.pick(WHENS)
        yield moment(), [f"shaky {what} {nodes()} {rng.pick(effects)} {when}"]
        if rng.chance(0.3):
            yield moment(), [f"first /new{number} x 0 {nodes()} {rng.pick(effects)} {when}"]
        if rng.chance(0.3):
            yield moment(), [f"gaze {rng.pick(_PATHS)} {nodes()} {rng.pick(HARMS)}"]
    for number in range(rng.pick((0, 1, 1, 2))):
        # Writes behind a command that is put off: its session has waited, or its parent is missing.
        slow = f"shaky {rng.pick(_PATHS)} x 0 {','.join(map(str, everyone))} slow always"
        first = [f"nest /nest{number}"] if rng.chance(0.5) else [slow] * 3
        later = [rng.pick((_call(rng), "put /a x 1", "note /a")) for _ in range(rng.between(2, 5))]
        fault = [f"deafen {rng.draw(300)}ms"] if rng.chance(0.3) else []
        yield moment(), [*first, *later, *fault]


def _call(rng: Rng) -> str:
    verb = rng.pick(("put", "put", "take", "take", "take", "grab", "hold", "look", "withdraw"))
    text = f"{verb} {rng.pick(_PATHS)}"
    if verb in ("put", "take", "grab"):
        item = rng.pick("xy" if verb == "put" else "xxyyz")
        return f"{text} {item} {rng.between(1, 3)}"
    return f"{text} {rng.pick((20, 200))}" if verb == "hold" else text
