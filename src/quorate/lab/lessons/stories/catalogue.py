"""All stories, in the order in which to take them.

A story's module is imported when the story is used: a browser has less than some of them need.
"""

from importlib import import_module

from quorate.errors import UsageError
from quorate.lab.lessons.story import Story

STORY_MODULES = {
    "election": "elections",
    "split-vote": "elections",
    "log-repair": "logs",
    "figure-8": "logs",
    "membership": "logs",
    "partition": "partitions",
    "stale-read": "partitions",
    "flp": "elections",
    "cap": "partitions",
    "paxos": "engines",
    "duel": "engines",
    "zab": "engines",
    "two-phase-commit": "transactions",
    "calm": "calm",
}


def story_named(name: str) -> Story:
    """The story with this name.

    Raises:
        UsageError: there is none, or this Python lacks a package that it needs.
    """
    if name not in STORY_MODULES:
        raise UsageError(f"there is no story {name!r}; there are {', '.join(STORY_MODULES)}")
    try:
        module = import_module(f"quorate.lab.lessons.stories.{STORY_MODULES[name]}")
    except ModuleNotFoundError as error:
        raise UsageError(
            f"the story {name} needs the module {error.name}, which is missing here; "
            f"run `quorate learn play --story {name}` in a terminal"
        ) from error
    story: Story = getattr(module, name.upper().replace("-", "_"))
    return story
