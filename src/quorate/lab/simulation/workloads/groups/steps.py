"""Syntax of the ``groups`` workload's steps, and the znodes that they name.

A short name is a letter and the number of the group that owns the znode. docs/workloads.md
describes the verbs.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache
from itertools import count
from typing import Final, NamedTuple

from quorate.lab.simulation.units import parse_duration_us, parse_whole
from quorate.protocol.shards import first_map

BANK: Final = "/bank"
CELLS: Final = "/cells"
LOCKS: Final = "/locks"
SPREAD_PATHS: Final = (BANK, CELLS, LOCKS)
FOLDERS: Final = ("d1", "d2")
"""Steps place or spread them during the run."""

NODE_FAULTS: Final = ("unseat", "outage", "starve")
CLIENT_FAULTS: Final = ("kill", "crash", "close", "pause", "cut", "deafen", "reset")
FAULTS: Final = (*CLIENT_FAULTS, *NODE_FAULTS)
OPERATOR_FAULTS: Final = ("kill", "crash", "pause", "cut", "unseat", "outage")
POINTS: Final = ("prepare", "prepared", "decide", "decided", "finish")
"""Of a commit: a request has just been sent, or has been answered and the next is about to be."""

ALL_POINTS: Final = (*POINTS, "cutting")
"""The last: a cut has been sent to its first group."""

_KINDS: Final = {
    "ACCOUNT": r"[ab][1-9]",
    "CELL": r"[kxye][1-9]|d[12](/[xy])?",
    "VOLATILE": r"[xy][1-9]|d[12]/[xy]",
    "EPHEMERAL": r"e[1-9]",
    "LOCK": r"l[1-9]|d2",
    "FOLDER": r"d[12]",
    "SPREAD": r"bank|cells",
    "PARENT": r"cells|d[12]",
    "PROTECTED": r"bank|cells|d[12]",
    "TOP": r"cells|d[12]|/",
    "NUMBER": r"[1-9][0-9]{0,5}",
}
_SYNTAX: Final = {
    "settings": "timeout= hangup= request= patience= entry=",
    "transfer": "ACCOUNT ACCOUNT NUMBER",
    "balance": "ACCOUNT",
    "audit": "",
    "snapshot": "PARENT... think= age=",
    "straggle": "for=",
    "drift": "NUMBER slow",
    "get": "CELL",
    "sync": "CELL",
    "list": "PARENT",
    "set": "CELL CELL...",
    "update": "CELL think=",
    "create": "VOLATILE",
    "delete": "VOLATILE",
    "ephemeral": "EPHEMERAL",
    "both": "CELL CELL",
    "race": "CELL CELL think=",
    "copy": "CELL CELL think=",
    "toggle": "VOLATILE CELL think=",
    "census": "PARENT CELL think= stat",
    "lock": "LOCK CELL think= plain",
    "place": "FOLDER NUMBER",
    "spread": "FOLDER",
    "move": "SPREAD NUMBER NUMBER",
    "protect": "PROTECTED NUMBER...",
    **dict.fromkeys(("add", "remove"), f"NUMBER for= in= when= {' '.join(OPERATOR_FAULTS)}"),
    "watch": "TOP flat",
    "zookeeper": "NUMBER CELL CELL...",
    **dict.fromkeys(CLIENT_FAULTS, "for= in= when="),
    **dict.fromkeys(NODE_FAULTS, "for= in= when= group="),
}
_PARENTS: Final = {"a": BANK, "b": BANK, "l": LOCKS}


class GroupStep(NamedTuple):
    """A parsed step. Durations are in microseconds, a flag is 1, and a point is its position."""

    verb: str
    names: tuple[str, ...]
    options: dict[str, int]


def parse_step(words: Sequence[str]) -> GroupStep:
    """Parse a step."""
    verb, *rest = words
    if verb not in _SYNTAX:
        raise ValueError(f"unknown step {verb!r}; known: {', '.join(_SYNTAX)}")
    syntax, usage = _SYNTAX[verb].split(), f"write {verb} {_SYNTAX[verb]}".rstrip()
    names, options = [], {}
    for word in rest:
        name, equals, text = word.partition("=")
        if name + equals in syntax and name.islower():
            options[name] = _value(name, text) if equals else 1
        else:
            names.append(word)
    kinds = [kind for kind in syntax if kind.isupper()]
    if kinds and kinds[-1].endswith("..."):
        repeated = kinds.pop().removesuffix("...")
        kinds += [repeated] * (len(names) - len(kinds))
    if len(names) != len(kinds):
        raise ValueError(usage)
    for name, kind in zip(names, kinds, strict=True):
        if not re.fullmatch(_KINDS[kind], name):
            raise ValueError(f"{name!r} is no {kind} ({_KINDS[kind]}); {usage}")
    return GroupStep(verb, tuple(names), options)


def _value(name: str, text: str) -> int:
    if name == "when":
        if text not in ALL_POINTS:
            raise ValueError(f"when is one of {', '.join(ALL_POINTS)}")
        return ALL_POINTS.index(text)
    value = parse_whole(text) if name in ("entry", "group") else parse_duration_us(text)
    if value < (1_000 if name in ("timeout", "request") else 0):
        raise ValueError(f"{name} is too small")
    return value


def group_among(number: int, groups: int) -> int:
    """The group that a number means; in a run with fewer groups it counts on from the first."""
    return (number - 1) % groups + 1


@cache
def path_of(name: str, groups: int) -> str:
    """The path for a name in a step. It may get a suffix, so that it falls to the right group."""
    if name in ("/", "bank", "cells", *FOLDERS):
        return "/" + name.strip("/")
    folder, _, child = name.rpartition("/")
    parent = "/" + folder if folder else _PARENTS.get(name[0], CELLS)
    group = group_among("xy".index(child) + 1 if folder else int(name[1]), groups)
    shards = first_map(groups).spreading(parent.encode())
    paths = (f"{parent}/{child}-{number}".removesuffix("-0") for number in count())
    return next(path for path in paths if shards.owner_of(path.encode()) == group)


def names_of(letters: str, groups: int) -> list[str]:
    """The short names with these letters, in all groups."""
    return [f"{letter}{group}" for letter in letters for group in range(1, groups + 1)]
