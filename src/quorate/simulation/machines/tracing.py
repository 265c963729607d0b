"""Finds the source lines at which two processes that apply the same commands begin to differ.

Each process records its variables before every line of user code. A line is to blame if a variable
differs after it that did not before, or if the processes continue at different lines.
"""

from __future__ import annotations

import linecache
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Any
from zlib import crc32

from quorate.simulation.machines.fields import attributes_of, leaves_of
from quorate.simulation.machines.user_code import is_users

EVENTS_MAX = 500
"""Maximum number of lines recorded for one command."""
LINES_SHOWN = 2
_CAUSES = {
    r"(?<![\w.])hash": "of a str or bytes differs in each process; use zlib.crc32()",
    r"(?<![\w.])id": "is a memory address; number objects with a counter in the state",
    r"\b(?!quorate)\w+\.(?:today|now|utcnow)|\btime\.\w+|(?<![\w.])(?:time|monotonic)(?:_ns)?": (
        "reads this node's clock; use {clock}"
    ),
    r"\b(?:random|secrets)\.\w+|\b(?:uuid\.)?uuid[147]|\b(?:os\.)?urandom": (
        "differs on each node; {random}"
    ),
    r"\b(?:\w+\.)?(?:getpid|gethostname)|\bplatform\.node": (
        "differs on each node; pass the value in the command"
    ),
    r"\b(?:fromtimestamp|astimezone)": "uses this node's time zone unless you pass one",
}


class Tracer:
    """Records lines and checksums of variables.

    Attributes:
        steps: for each step, its events: file, line, function, checksums, names of sets.
    """

    def __init__(self, machine: Any) -> None:
        self.steps: list[list[Any]] = []
        module = getattr(machine, "__module__", "")
        self._module = "" if module.startswith("quorate.") else module

    @contextmanager
    def step(self, *, is_on: bool) -> Iterator[None]:
        """Record the block as one step."""
        if is_on:
            self.steps.append([])
            sys.settrace(self._on_event)
        try:
            yield
        finally:
            sys.settrace(None)

    def _on_event(self, frame: FrameType, event: str, returned: Any) -> Any:
        code = frame.f_code
        if len(self.steps[-1]) >= EVENTS_MAX or not is_users(code.co_filename, self._module):
            return None
        values = dict(frame.f_locals)
        values |= {f"self.{k}": v for k, v in attributes_of(values.pop("self", None)).items()}
        if event == "return":
            values["return"] = returned
        sums = {name: _checksum(value) for name, value in values.items()}
        sets = [name for name, value in values.items() if isinstance(value, (set, frozenset))]
        self.steps[-1].append([code.co_filename, frame.f_lineno or 0, code.co_name, sums, sets])
        caller = frame.f_back
        if event == "return" and caller and is_users(caller.f_code.co_filename, self._module):
            # The rest of the caller's line runs next.
            outer = caller.f_code
            self.steps[-1].append([outer.co_filename, caller.f_lineno, outer.co_name, {}, []])
        return self._on_event


def _checksum(value: Any) -> int:
    return crc32(ascii(leaves_of("", value)).encode())


def blame(one: list[list[Any]], other: list[list[Any]], advice: dict[str, str]) -> list[str]:
    """The first lines that made two traces differ, each with its cause if that is known."""
    sets = {name for step in one for event in step for name in event[4]}
    causes: dict[str, str] = {}
    for file, number, function, *_ in _suspects(one, other):
        source = linecache.getline(file, number).strip()
        place = f"{Path(file).name}:{number} in {function}: {source[:100]}"
        causes[place] = _cause(source, sets).format(**advice)
    shown = [place for place in causes if causes[place]] or list(causes)
    return [line for place in shown[:LINES_SHOWN] for line in (place, causes[place]) if line]


def _suspects(one: list[list[Any]], other: list[list[Any]]) -> Iterator[Any]:
    known: set[str] = set()
    for ours, theirs in zip(one, other, strict=False):
        before = None
        for here, there in zip(ours, theirs, strict=False):
            differing = {name for name in here[3] if here[3][name] != there[3].get(name)}
            has_parted = here[:2] != there[:2]
            if before is not None and (has_parted or differing - known):
                yield before
            if has_parted:
                break
            known |= differing - {"return"}
            before = here


def _cause(source: str, sets: set[str]) -> str:
    for pattern, words in _CAUSES.items():
        if found := re.search(rf"({pattern})\(", source):
            return f"{found[1]}() {words}"
    if any(re.search(rf"\b{re.escape(name)}\b", source) for name in {*sets, "set"} - {"return"}):
        return "the order of a set differs in each process; use sorted(), or a dict"
    return ""
