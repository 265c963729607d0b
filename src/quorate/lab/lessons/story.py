"""A story: a narrated run of the real engine, then a run of a mutant that lacks the story's rule.

A script is a generator. It acts on the run and yields steps, and the run continues until each
step's condition holds.

Invariant: a step is told only at a moment when its condition holds; otherwise the story fails.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from copy import deepcopy
from dataclasses import replace
from itertools import islice
from typing import Any, NamedTuple, TypeAlias

from quorate.errors import InvariantBroken
from quorate.lab.lessons.run_state import Node, Request
from quorate.lab.lessons.scripted_run import LATENCY_US, ScriptedRun, scenario_for
from quorate.lab.lessons.words import Standing
from quorate.lab.mutants.mutant import Group, Mutant
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.scenario import Scenario
from quorate.runpage.writer import RunWriter


class Step(NamedTuple):
    """What happens and why, in a sentence each, and the condition that makes it true."""

    what: str
    why: str
    holds: Callable[[], bool]


class Breach(NamedTuple):
    """The last step of a mutant's run: the checkers report a violation of ``property``."""

    what: str
    why: str
    property: str
    holds: Callable[[], bool]


Script: TypeAlias = Iterator[Step | Breach]


class Story(NamedTuple):
    """A lesson that narrates; ``point`` is its id in acceptance.md, if it has one."""

    name: str
    title: str
    script: Callable[[Any], Script]
    mutant: Mutant
    mutant_script: Callable[[Any], Script]
    scenario: Scenario = scenario_for(3)
    point: str = ""
    run: type[ScriptedRun] = ScriptedRun  # what its scripts get


class Moment(NamedTuple):
    """A step as it happened, with the requests that are open or have ended since the last one."""

    at_us: int
    what: str
    why: str
    nodes: list[Node]
    requests: list[Request]
    holdings: dict[int, str]
    standings: dict[int, Standing]


class Narration(NamedTuple):
    """One finished run of a story; ``labels`` is that of ``RunState``."""

    moments: list[Moment]
    labels: dict[tuple[int, ...], str]
    writer: RunWriter
    violation: Violation | None


def mutant_of(group: Group, name: str) -> Mutant:
    """A mutant by name. The catalogue of mutants would import more than a browser has."""
    return next(mutant for mutant in group.mutants if mutant.name == name)


def tell(story: Story, seed: int = 1, latency_us: int = LATENCY_US) -> tuple[Narration, Narration]:
    """Run a story with its rule and without. The mutant needs modules that are not compiled.

    Raises:
        InvariantBroken: a run does not do what a step says.
    """
    scenario, mutant = replace(story.scenario, seed=seed), story.mutant
    real = narrate(story.run(scenario, latency_us), story.script)
    with mutant.applied():
        broken = narrate(story.run(scenario, latency_us), story.mutant_script)
    again = f"quorate learn {story.name}"
    for told, before in ((real, 0), (broken, len(real.moments))):
        told.writer.head.update(
            play=f"quorate learn play --story {story.name}", steps_before=before
        )
    real.writer.head.update(title=story.title, tab="The story", again=again)
    broken.writer.head.update(title=story.title, tab="Without the rule", again=again)
    broken.writer.note(
        "What breaks without this rule?",
        f'"{mutant.removes}" This run uses the mutant {mutant.name}, which lacks it.',
        at_us=0,
    )
    return real, broken


def narrate(run: ScriptedRun, script: Callable[[ScriptedRun], Script]) -> Narration:
    """Run one script to its end."""
    with closing(run.world):
        moments, violation = tell_steps(run, script(run))
        if violation is None:
            run.wait(50)  # let the last messages arrive
        run.recorder.finish(violation)
    return Narration(moments, run.labels, run.writer, violation)


def tell_steps(run: ScriptedRun, script: Script) -> tuple[list[Moment], Violation | None]:
    """Run steps and note them in the recording; return them, and what the last one violates."""
    moments: list[Moment] = []
    ended: set[int] = set()
    violation = None
    for step in script:
        violation = _reach(run, step)
        requests = [each for number, each in enumerate(run.requests) if number not in ended]
        ended = {number for number, each in enumerate(run.requests) if not each.is_waiting}
        state = deepcopy((list(run.nodes.values()), requests, run.holdings()))
        moments.append(Moment(run.world.now_us, step.what, step.why, *state, run.standings()))
        held = " ".join(f"Group {group} holds {text}." for group, text in state[2].items())
        run.writer.note(step.what, f"{step.why}\n{held}".strip())
    return moments, violation


def skip(run: ScriptedRun, script: Script, steps: int) -> None:
    """Run the first steps of a script without telling them."""
    for step in islice(script, steps):
        _reach(run, step)


def _reach(run: ScriptedRun, step: Step | Breach) -> Violation | None:
    try:
        run.until(step.holds if isinstance(step, Step) else lambda: False, repr(step.what))
    except Violation as violation:
        if isinstance(step, Step) or violation.property.name != step.property:
            raise
        run.update()
        if not step.holds():
            raise InvariantBroken(f"the run never reached {step.what!r}") from violation
        return violation
    return None
