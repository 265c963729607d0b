"""The rules that a student can switch off: mutants whose lack shows after a few commands."""

from __future__ import annotations

from typing import NamedTuple

from quorate.learn.story import mutant_of
from quorate.mutants import elections
from quorate.mutants.mutant import Mutant


class Rule(NamedTuple):
    """A rule, and how to break a cluster of three with seed 0 that lacks it.

    Attributes:
        solution: commands, separated by semicolons.
    """

    mutant: Mutant
    engines: tuple[str, ...]
    hint: str
    solution: str


_RAFT, _ALL = ("raft",), ("raft", "paxos", "zab")
_LEADS = "timeout 1; wait 200ms"
_MISSES = f"{_LEADS}; cut 1 2; write 1 x 1; wait 30ms; kill 1; pause 3; wait 400ms"

RULES = (
    Rule(
        mutant_of(elections.GROUP, "votes-for-everybody"),
        _RAFT,
        "Let two nodes time out at the same moment.",
        "timeout 1; timeout 3; wait 200ms",
    ),
    Rule(
        mutant_of(elections.GROUP, "wins-with-less-than-a-majority"),
        _ALL,
        "Cut a node off before the first election.",
        "isolate 1; wait 2s",
    ),
)
