"""The rules that a student can switch off: mutants whose lack shows after a few commands."""

from __future__ import annotations

from typing import NamedTuple

from quorate.lab.lessons.story import mutant_of
from quorate.lab.mutants import elections, logs, paxos, reads, zab
from quorate.lab.mutants.mutant import Mutant


class Rule(NamedTuple):
    """A rule, and how to break a cluster of three with seed 0 that lacks it.

    Attributes:
        solution: commands, separated by semicolons.
    """

    mutant: Mutant
    engines: tuple[str, ...]
    hint: str
    solution: str


_RAFT, _PAXOS, _ZAB = ("raft",), ("paxos",), ("zab",)
_ALL = _RAFT + _PAXOS + _ZAB
_LEADS = "timeout 1; wait 200ms"
# Node 3 times out while nobody hears it, so that its timer cannot race that of node 2.
_LAGS = (
    f"{_LEADS}; cut 1 2; write 1 x 1; wait 30ms; isolate 1; cut 2 3; wait 1s; timeout 3; "
    "wait 50ms; mend 2 3; timeout 2; wait 200ms"
)
_LAGS_HINT = (
    "Let a node miss a write. Cut the leader off as soon as it has answered, and let that node "
    "be the next candidate."
)
_RIVALS = "cut 1 3; timeout 1; timeout 3"
_RIVALS_HINT = "Let two nodes time out at the same moment, before there is a leader."
_DEPOSED = f"{_LEADS}; pause 1; isolate 1; wait 1s"

RULES = (
    Rule(
        mutant_of(elections.GROUP, "votes-for-everybody"),
        _RAFT,
        _RIVALS_HINT,
        f"{_RIVALS}; wait 200ms",
    ),
    Rule(
        mutant_of(elections.GROUP, "wins-with-less-than-a-majority"),
        _ALL,
        "Commit a write while one node is cut off, and wait for that node's timer.",
        f"{_LEADS}; isolate 3; write 1 x 1; wait 1s",
    ),
    Rule(mutant_of(elections.GROUP, "votes-for-outdated-logs"), _RAFT, _LAGS_HINT, _LAGS),
    Rule(
        mutant_of(elections.GROUP, "forgets-whom-it-voted-for"),
        _RAFT,
        "Restart a node between the requests of two candidates. `hold` delays one of them.",
        f"{_RIVALS}; wait 20ms; hold 3 2; wait 20ms; kill 2; restart 2; mend 2 3; wait 100ms",
    ),
    Rule(
        mutant_of(logs.GROUP, "accepts-entries-without-the-consistency-check"),
        _RAFT,
        "Cut a leader off with a write that only it has. Let it meet the leader after the next.",
        f"{_LEADS}; isolate 1; write 1 x 1; wait 1s; kill 2; restart 2; kill 3; restart 3; "
        "heal; timeout 2; wait 1s",
    ),
    Rule(
        mutant_of(reads.GROUP, "reads-whatever-is-here"),
        _ALL,
        "Cut a node off, write at the leader, and then read at that node.",
        f"{_LEADS}; isolate 3; write 1 x 1; wait 100ms; read 3 x",
    ),
    Rule(
        mutant_of(reads.GROUP, "reads-without-a-quorum"),
        _ALL,
        "Pause the leader and cut it off. Write at its successor, then wake it and read there.",
        f"{_DEPOSED}; write 2 x 1; wait 200ms; read 1 x; resume 1",
    ),
    Rule(
        mutant_of(paxos.GROUP, "paxos-shares-ballots"),
        _PAXOS,
        _RIVALS_HINT,
        f"{_RIVALS}; wait 200ms",
    ),
    Rule(mutant_of(paxos.GROUP, "paxos-ignores-accepted-values"), _PAXOS, _LAGS_HINT, _LAGS),
    Rule(
        mutant_of(paxos.GROUP, "paxos-accepts-below-its-promise"),
        _PAXOS,
        "Let two nodes compete. Hold the first Accept until its receiver has promised "
        "a higher ballot.",
        f"{_RIVALS}; wait 20ms; hold 3 2; wait 20ms; hold 1 2; wait 20ms; mend 2 3; wait 5ms; "
        "step; step; hold 3 2; mend 1 2; wait 100ms",
    ),
    Rule(
        mutant_of(zab.GROUP, "zab-promises-an-epoch-twice"),
        _ZAB,
        _RIVALS_HINT,
        f"{_RIVALS}; wait 200ms",
    ),
    Rule(mutant_of(zab.GROUP, "zab-keeps-its-own-history"), _ZAB, _LAGS_HINT, _LAGS),
)
