"""Syntax of the ``locks`` workload's steps: a verb, perhaps a path, and options.

docs/workloads.md describes the verbs.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.lab.simulation.units import parse_duration_us, parse_whole

FAULTS: Final = ("kill", "crash", "close", "pause", "cut", "stall", "deafen", "pin", "lag", "reset")

_CONTENDING: Final = ("hold=", "stop=", "delay=", "guarded")
_OPTIONS: Final[dict[str, tuple[str, ...]]] = {
    "settings": ("timeout=", "hangup=", "request=", "proxy", "unnumbered"),
    "lock": (*_CONTENDING, "wait=", "permits=", "shared", "try"),
    "lead": _CONTENDING,
    "meet": ("parties=", "wait="),
    "release": (),
    "cancel": (),
    "delete": ("place=",),
    "litter": (),
    **dict.fromkeys(FAULTS, ("for=",)),
    "lag": ("for=", "by="),
}
_COUNTS: Final = ("permits", "parties", "place")
_AT_LEAST: Final = {**dict.fromkeys(_COUNTS, "1"), "timeout": "1ms", "request": "1ms"}
PATH: Final = re.compile(r"/(?!zookeeper$)[A-Za-z0-9_-]+")


class LockStep(NamedTuple):
    """A parsed step. Durations are in microseconds, and a flag has the value 1."""

    verb: str
    path: str
    options: dict[str, int]


def parse_step(words: Sequence[str]) -> LockStep:
    """Parse a step."""
    verb, *rest = words
    if verb not in _OPTIONS:
        raise ValueError(f"unknown step {verb!r}; known: {', '.join(_OPTIONS)}")
    path = rest.pop(0) if verb != "settings" and rest and rest[0].startswith("/") else ""
    if (path or verb not in ("settings", *FAULTS)) and not PATH.fullmatch(path):
        raise ValueError(f"{verb} takes a path directly below the root, such as /lock")
    options = {}
    for word in rest:
        name, equals, text = word.partition("=")
        if name + equals not in _OPTIONS[verb]:
            known = ", ".join(_OPTIONS[verb]) or "none"
            raise ValueError(f"{verb} has no option {word!r}; known: {known}")
        options[name] = _value(name, text) if equals else 1
    if options.get("permits", 1) > 1 and ("shared" in options or "delay" in options):
        raise ValueError("permits cannot be combined with shared or delay")
    return LockStep(verb, path, options)


def _value(name: str, text: str) -> int:
    parse = parse_whole if name in _COUNTS else parse_duration_us
    least = _AT_LEAST.get(name, "0s")
    if parse(text) < parse(least):
        raise ValueError(f"{name} must be at least {least}")
    return parse(text)
