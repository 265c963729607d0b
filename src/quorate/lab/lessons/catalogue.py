"""All lessons, in the order in which to take them."""

from difflib import get_close_matches

from quorate.errors import UsageError
from quorate.lab.lessons.experiment import Experiment
from quorate.lab.lessons.experiments import (
    checkers,
    engine_comparison,
    linearizability,
    liveness,
    state_machines,
    true_time,
    why,
)
from quorate.lab.lessons.stories.catalogue import STORY_MODULES, story_named
from quorate.lab.lessons.story import Story

STORIES = tuple(map(story_named, STORY_MODULES))
EXPERIMENTS = (
    why.WHY,
    liveness.TIMEOUTS,
    liveness.BIVALENCE,
    liveness.STABILISATION,
    liveness.AVAILABILITY,
    linearizability.CHECKER,
    linearizability.ANOMALIES,
    linearizability.MODELS,
    state_machines.DETERMINISM,
    state_machines.REPLAY,
    checkers.PROPERTIES,
    checkers.ALWAYS_42,
    checkers.SMALL_RUNS,
    engine_comparison.ENGINES,
    true_time.TRUE_TIME,
)
LESSONS: tuple[Story | Experiment, ...] = (EXPERIMENTS[0], *STORIES, *EXPERIMENTS[1:])


def lesson_named(name: str) -> Story | Experiment:
    """The lesson with this name or acceptance point; case, spaces and hyphens do not matter.

    Raises:
        UsageError: there is none.
    """
    for lesson in LESSONS:
        if _plain(name) in (_plain(lesson.name), _plain(lesson.point or lesson.name)):
            return lesson
    close = get_close_matches(name.lower(), [lesson.name for lesson in LESSONS], n=1)
    hint = f"did you mean {close[0]}? " if close else ""
    raise UsageError(f"there is no lesson {name!r}; {hint}`quorate learn` lists all")


def _plain(name: str) -> str:
    return "".join(filter(str.isalnum, name.lower()))
