"""Finds the source lines at which two processes that apply the same commands begin to differ.

Each process records its variables before every line of user code. A line is a suspect if a variable
differs after it that did not before, or if the processes continue at different lines.
"""

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, NamedTuple
from zlib import crc32

from quorate.lab.user_classes.state_text import attributes_of, leaves_of, parts_of
from quorate.lab.user_classes.user_code import is_users, statement_at
from quorate.objects.context import HERE

EVENTS_MAX = 500
"""Maximum number of lines recorded for one command."""


class Event(NamedTuple):
    """A process just before a line.

    Attributes:
        sums: checksums of the variables.
        sets: the variables and attributes that hold a set.
        addresses: the variables that hold a text with a memory address.
        reads: since the event before, what was read of the surroundings, and by which function.
    """

    file: str
    line: int
    function: str
    sums: dict[str, int]
    sets: list[str]
    addresses: list[str]
    reads: dict[str, str]


class Suspect(NamedTuple):
    """A line that made two processes differ, and what its statement was seen to do."""

    file: str
    line: int
    function: str
    sets: list[str]
    has_address: bool
    reads: dict[str, str]


class Tracer:
    """Records the lines of user code.

    Args:
        module: of the state machine, which is the user's even if it is installed.
        take_reads: returns ``Event.reads``.
    """

    def __init__(self, module: str, take_reads: Callable[[], dict[str, str]]) -> None:
        self.steps: list[list[Event]] = []
        self._module = "" if module.startswith("quorate.") else module
        self._take_reads = take_reads

    @contextmanager
    def step(self, *, is_on: bool) -> Iterator[None]:
        """Record the block as one step."""
        if is_on:
            self.steps.append([])
            self._take_reads()
            sys.settrace(self._on_event)
        try:
            yield
        finally:
            sys.settrace(None)

    def _on_event(self, frame: FrameType, event: str, returned: Any) -> Any:
        if len(self.steps[-1]) >= EVENTS_MAX or not self._is_users(frame):
            return None
        # Metered functions have variables of their own, with names that no source can spell.
        values = {name: each for name, each in frame.f_locals.items() if name.isidentifier()}
        values |= {f"self.{k}": v for k, v in attributes_of(values.pop("self", None)).items()}
        if event == "return":
            values["return"] = returned
        meter, HERE.meter = HERE.meter, None  # a __repr__ is no part of the call
        self._record(frame, values)
        HERE.meter = meter
        if event == "return":  # the rest of the caller's line runs next
            caller = frame.f_back
            while caller and not self._is_users(caller) and "/metering/" in _file(caller):
                caller = caller.f_back
            if caller and self._is_users(caller):
                self._record(caller, {})
        return self._on_event

    def _is_users(self, frame: FrameType) -> bool:
        return is_users(_file(frame), self._module)

    def _record(self, frame: FrameType, values: dict[str, Any]) -> None:
        sums = {name: checksum(value) for name, value in values.items()}
        sets, addresses = set(), []
        named = {k: frame.f_globals[k] for k in frame.f_code.co_names if k in frame.f_globals}
        for name, value in (named | values).items():
            for inner, part in parts_of(name.removeprefix("self."), value):
                if isinstance(part, (set, frozenset)):
                    sets.add(inner)
                elif isinstance(part, str) and re.search(r" at 0x[0-9a-f]+>", part):
                    addresses.append(name)
        place = _file(frame), frame.f_lineno or 0, frame.f_code.co_name
        self.steps[-1].append(Event(*place, sums, sorted(sets), addresses, self._take_reads()))


def _file(frame: FrameType) -> str:
    return frame.f_code.co_filename


def checksum(value: Any) -> int:
    """Of all that a variable holds; the same in every process for equal values."""
    return crc32(ascii(leaves_of("", value)).encode())


def suspects(one: list[list[Any]], other: list[list[Any]]) -> Iterator[Suspect]:
    """The lines that made two traces differ, in order."""
    known: set[str] = set()
    for ours, theirs in zip(one, other, strict=False):
        before: Event | None = None
        statement = None
        reads: dict[str, str] = {}
        sets: set[str] = set()
        for here, there in zip(*(map(Event._make, each) for each in (ours, theirs)), strict=False):
            differing = {name for name in here.sums if here.sums[name] != there.sums.get(name)}
            has_parted = here[:2] != there[:2]
            reads |= here.reads | there.reads
            sets.update(here.sets)
            if before is not None and (has_parted or differing - known):
                has_address = not differing.isdisjoint(here.addresses)
                yield Suspect(
                    before.file,
                    before.line,
                    before.function,
                    sorted(sets),
                    has_address,
                    dict(reads),
                )
            if has_parted:
                break
            known |= differing - {"return"}
            if statement != (statement := (here.file, statement_at(here.file, here.line)[0])):
                reads = {}
            before = here
