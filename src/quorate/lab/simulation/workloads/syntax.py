"""Parses the steps of a workload by a table. workloads.md describes each workload's steps.

The table gives each verb a usage such as ``"ACCOUNT ACCOUNT... think= fail"``:

    KIND        a word that the pattern or the parser of this kind accepts
    KIND?       the same, or nothing
    KIND...     any number of such words
    name=       an option with a value, which is a duration unless the name has its own parser
    name        a flag
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from quorate.lab.simulation.units import parse_duration_us

_FOR_THE_CLIENT = ("wait", "delay", "idle", "patience", "timeout", "hangup", "request")
_CLIENT_US_MAX = parse_duration_us("24d")
"""The client refuses a duration that is much longer. No run lasts so long."""


class ParsedStep(NamedTuple):
    """A verb, its words and its options. Durations are in microseconds, and a flag is 1."""

    verb: str
    names: tuple[str, ...]
    options: dict[str, int]

    @property
    def name(self) -> str:
        """The first word after the verb that is no option, or ""."""
        return self.names[0] if self.names else ""


class Syntax:
    """The steps of one workload. Calling it parses a step, or raises a ValueError with advice.

    Args:
        usages: by verb.
        parts: the pattern or parser of each kind of word, and of each option that has its own.
            An error shows a pattern's comment, if it has one, in place of the pattern.
    """

    def __init__(self, usages: Mapping[str, str], **parts: str | Callable[[str], int]) -> None:
        self._usages, self._parts = usages, parts

    def extended(self, usages: Mapping[str, str], **parts: str | Callable[[str], int]) -> Syntax:
        """This syntax with further verbs."""
        return Syntax({**self._usages, **usages}, **{**self._parts, **parts})

    def __call__(self, words: Sequence[str]) -> ParsedStep:
        verb, *rest = words
        if verb not in self._usages:
            raise ValueError(f"unknown step {verb!r}; known: {', '.join(self._usages)}")
        usage, advice = self._usages[verb].split(), f"write {verb} {self._usages[verb]}".rstrip()
        names, options = [], {}
        for word in rest:
            name, equals, text = word.partition("=")
            if name + equals in usage and name.islower():
                parse = self._parts.get(name) or at_least("0s")
                options[name] = parse(text) if equals and callable(parse) else 1
                if name in _FOR_THE_CLIENT:
                    options[name] = min(options[name], _CLIENT_US_MAX)
            else:
                names.append(word)
        kinds = [kind for kind in usage if kind.isupper()]
        if kinds and kinds[-1].endswith("..."):
            kinds += kinds[-1:] * (len(names) - len(kinds))
        if len(names) > len(kinds):
            raise ValueError(f"{verb} has no option {names[len(kinds)]!r}; {advice}")
        if any(kind[-1] not in "?." for kind in kinds[len(names) :]):
            raise ValueError(advice)
        for name, kind in zip(names, (kind.rstrip("?.") for kind in kinds), strict=False):
            pattern, _, meaning = str(part := self._parts[kind]).partition("  # ")
            if callable(part):
                part(name)
            elif not re.fullmatch(pattern, name):
                raise ValueError(f"{name!r} is no {kind} ({meaning or pattern}); {advice}")
        return ParsedStep(verb, tuple(names), options)


def at_least(least: str, parse: Callable[[str], int] = parse_duration_us) -> Callable[[str], int]:
    """A parser for the value of an option that has a minimum."""

    def parse_value(text: str) -> int:
        if parse(text) < parse(least):
            raise ValueError(f"{text} is too small; it must be at least {least}")
        return parse(text)

    return parse_value
