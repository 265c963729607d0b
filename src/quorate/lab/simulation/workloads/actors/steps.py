"""Syntax of the ``actors`` workload's steps: a verb, accounts and options.

docs/workloads.md describes the verbs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.lab.simulation.checks.actors import ACCOUNTS, LEGS_MAX
from quorate.lab.simulation.units import parse_duration_us, parse_whole

PROCESS_FAULTS: Final = ("kill", "crash", "pause", "cut", "stall", "deafen", "lag", "reset")
CONNECTION_FAULTS: Final = ("delay", "mute", "drop", "strand", "sever")
CALLS: Final = ("get", "deposit", "transfer", "post", "promise", "poison")

_SYNTAX: Final = {  # the least and the most accounts, and the options
    "settings": (0, 0, "timeout= hangup= request= patience= idle= quiet= entry= caller old port"),
    "get": (1, 1, ""),
    "deposit": (1, 1, "down= fail mail"),
    "transfer": (2, LEGS_MAX, "think= nested fail mail"),
    "post": (2, LEGS_MAX, "down= fail mail"),
    "promise": (1, 1, "after= times= mail"),
    "poison": (1, 1, "mail"),
    "set": (1, 1, ""),
    "depose": (1, 1, ""),
    "clock": (0, 1, "ahead= behind="),
    **dict.fromkeys(("term", *PROCESS_FAULTS, *CONNECTION_FAULTS), (0, 1, "for=")),
    "lag": (0, 1, "for= by="),
}
_COUNTS: Final = ("times", "entry")
_ANY_LENGTH: Final = ("for", "by", "think", "down", "after", "hangup", "ahead", "behind")


class ActorStep(NamedTuple):
    """A parsed step. Durations are in milliseconds, and a flag has the value 1."""

    verb: str
    keys: list[str]
    options: dict[str, int]


def parse_step(words: Sequence[str]) -> ActorStep:
    """Parse a step."""
    verb, *rest = words
    if verb not in _SYNTAX:
        raise ValueError(f"unknown step {verb!r}; known: {', '.join(_SYNTAX)}")
    least, most, known = _SYNTAX[verb]
    keys, options = [word for word in rest if word in ACCOUNTS], {}
    for name, equals, text in (word.partition("=") for word in rest if word not in ACCOUNTS):
        if name + equals not in known.split():
            raise ValueError(f"{verb} has no option {name + equals!r}; known: {known or 'none'}")
        options[name] = _value(name, text) if equals else 1
    if not least <= len(keys) <= most:
        raise ValueError(f"{verb} takes {least} to {most} of the accounts {' '.join(ACCOUNTS)}")
    return ActorStep(verb, keys, options)


def _value(name: str, text: str) -> int:
    value = parse_whole(text) if name in _COUNTS else parse_duration_us(text) // 1_000
    if value < (name not in _ANY_LENGTH) or (name in _COUNTS and value >= LEGS_MAX):
        raise ValueError(f"{name}={text} is out of range")
    return value
