"""Syntax of the ``groups`` workload's steps, and the znodes that they name.

A short name is a letter and the number of the group that owns the znode.
docs/internals/workloads.md describes the verbs.
"""

from functools import cache
from itertools import count
from typing import Final

from quorate.lab.simulation.units import parse_whole
from quorate.lab.simulation.workloads.syntax import Syntax, at_least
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
_PROCESS_USAGES: Final = {
    "settings": "timeout= hangup= request= patience= entry=",
    **dict.fromkeys(CLIENT_FAULTS, "for= in= when="),
    **dict.fromkeys(NODE_FAULTS, "for= in= when= group="),
}
_USAGES: Final = {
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
    "gather": "PARENT",
    "recall": "FOLDER",
    "move": "SPREAD NUMBER NUMBER",
    "protect": "PROTECTED NUMBER...",
    **dict.fromkeys(("add", "remove"), f"NUMBER for= in= when= {' '.join(OPERATOR_FAULTS)}"),
    "watch": "TOP flat",
    "zookeeper": "NUMBER CELL CELL...",
}
_PARENTS: Final = {"a": BANK, "b": BANK, "l": LOCKS}


def _parse_point(text: str) -> int:
    """The position of a point in ``ALL_POINTS``."""
    if text not in ALL_POINTS:
        raise ValueError(f"when is one of {', '.join(ALL_POINTS)}")
    return ALL_POINTS.index(text)


SETTINGS_AND_FAULTS: Final = Syntax(
    _PROCESS_USAGES,
    when=_parse_point,
    **_KINDS,
    **dict.fromkeys(("entry", "group"), at_least("0", parse_whole)),
    **dict.fromkeys(("timeout", "request"), at_least("1ms")),
    **dict.fromkeys(("hangup", "patience", "think", "age", "for", "in"), at_least("0s")),
)
parse_step: Final = SETTINGS_AND_FAULTS.extended(_USAGES)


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
