"""Explains why two processes that applied the same commands differ.

A cause is named only on evidence: the line was seen to read a clock, the difference vanishes in one
time zone, a variable differs. The text of the line adds the name of the call.
"""

import re
from collections.abc import Iterator
from typing import Any

from quorate.lab.user_classes.divergence_lines import Suspect, suspects
from quorate.lab.user_classes.user_code import source_line, statement_at

LINES_SHOWN = 2
_OBSERVED = {
    "clock": (
        r"\b(?!quorate)\w+\.(?:today|now|utcnow)|\btime\.\w+|(?<![\w.])(?:time|monotonic)(?:_ns)?",
        "reads this node's clock; use {clock}",
    ),
    "random": (
        r"\b(?:random|secrets)\.\w+|\b(?:uuid\.)?uuid[147]|\b(?:os\.)?urandom",
        "differs on each node; {random}",
    ),
    "host": (
        r"\b(?:\w+\.)?(?:getpid|gethostname)|\bplatform\.node",
        "differs on each node; pass the value in the command",
    ),
    "environment": (
        r"\b(?:os\.)?(?:getenv|environ\.get)",
        "reads this node's environment; pass the value in the command",
    ),
    "zone": (
        r"\b(?:fromtimestamp|astimezone|timestamp|localtime|mktime)",
        "uses this node's time zone unless you pass one",
    ),
}
_WRITTEN = {
    r"(?<![\w.])hash": "of a str or bytes differs in each process; use zlib.crc32()",
    r"(?<![\w.])id": "is a memory address; number objects with a counter in the state",
    r"\b(?:random\.)?Random(?=\(\))": "differs on each node; {random}",
}
_ADDRESS = "the default repr of an object has its memory address; give its class a __repr__"
_SET = "the order of a set differs {}; use sorted(), or a dict"
_IDENTITY = "`is` tells equal values apart, and a restart makes new ones; use =="


def between_processes(
    one: dict[str, Any], other: dict[str, Any], advice: dict[str, str]
) -> list[str]:
    """The first lines that made two processes differ, each with its cause if that is known."""
    unequal = {
        name: f"{place} is set differently in each process when its module is imported"
        for place, (name, checksum) in one["shared"].items()
        if other["shared"].get(place, [name, checksum])[1] != checksum
    }

    def causes(suspect: Suspect, source: str) -> Iterator[str]:
        for kind, name in {**suspect.reads, **({"zone": ""} if one["is_zone"] else {})}.items():
            pattern, message = _OBSERVED[kind]
            found = re.search(rf"({pattern})\(", source)
            what = f"{name}, reached through an alias or a library," if name else "this line"
            yield f"{f'{found[1]}()' if found else what} {message.format(**advice)}"
        yield from _mentioned(unequal, source)
        for pattern, message in _WRITTEN.items():
            if found := re.search(rf"({pattern})\(", source):
                yield f"{found[1]}() {message.format(**advice)}"
        if suspect.has_address:
            yield _ADDRESS
        if _has_set(suspect, source):
            yield _SET.format("in each process")

    unknown = "a library or an alias may use hash(), id(), a set or random numbers of its own"
    return _explained(one["trace"], other["trace"], causes, [*unequal.values(), unknown][:1])


def after_a_restart(running: dict[str, Any], restarted: dict[str, Any]) -> list[str]:
    """Likewise for a process that ran on and one that was restarted."""
    outside = {name: lines[-1] for name, lines in running["outside"].items()}

    def causes(suspect: Suspect, source: str) -> Iterator[str]:
        yield from _mentioned(outside, source)
        if re.search(r"\bis (?!(not )?(None|True|False)\b)", source):
            yield _IDENTITY
        if _has_set(suspect, source):
            yield _SET.format("after a restart")

    unknown = "something outside the object remembers earlier calls; keep it in a field"
    others = [line for lines in [*running["outside"].values()][:LINES_SHOWN] for line in lines]
    # The states were equal before the last command, whatever a cache has done until then.
    return _explained(running["trace"][-1:], restarted["trace"][-1:], causes, others or [unknown])


def _explained(one: list[Any], other: list[Any], causes: Any, otherwise: list[str]) -> list[str]:
    found: dict[str, str] = {}
    for suspect in suspects(one, other):
        place = source_line(suspect.file, suspect.line, suspect.function)
        source = statement_at(suspect.file, suspect.line)[1]
        found[place] = found.get(place) or next(causes(suspect, source), "")
    lines: list[str] = []
    for place, cause in found.items():
        if cause and cause not in lines:  # else the line only passes the difference on
            lines += [place, cause]
    return lines[: 2 * LINES_SHOWN] or [*list(found)[:LINES_SHOWN], *otherwise]


def _mentioned(by_name: dict[str, str], source: str) -> Iterator[str]:
    names = set(re.findall(r"\w+", source))
    return (text for name, text in by_name.items() if name in names)


def _has_set(suspect: Suspect, source: str) -> bool:
    names = dict.fromkeys(("set", "frozenset", *suspect.sets), "a set")
    is_restored = re.search(
        r"\.(keys|items)\(\) *[-&|^] |(?<!f['\"])\{[^:{}]*(,| for )[^:{}]*\}", source
    )
    return any(_mentioned(names, source)) or bool(is_restored)
