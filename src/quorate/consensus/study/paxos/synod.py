"""Single-decree Paxos: the rules by which one value is chosen (Paxos Made Simple §2).

    phase 1   a proposer takes a new ballot and asks the acceptors to promise it
    phase 2   with promises from a majority, it asks them to accept one value in that ballot

A value is chosen once a majority has accepted it in the same ballot. The rules know nothing of
slots, disks or time. ``engine.py`` applies them to every slot of the log, and the tests search all
their runs with three acceptors and three ballots.

Invariant (P2): if a value is chosen, every higher ballot proposes that value.
"""

from collections.abc import Iterable
from typing import NamedTuple


class Proposal[Value](NamedTuple):
    """A value, and the ballot in which it was proposed."""

    ballot: int
    value: Value


def next_ballot(above: int, rank: int, proposers: int) -> int:
    """The lowest ballot above ``above`` that belongs to the proposer of this rank, from 1.

    Proposers use disjoint sets of ballots, so a ballot has at most one value (§2.5).
    """
    return above + 1 + (rank - above - 1) % proposers


def may_promise(promised: int, ballot: int) -> bool:
    """Phase 1b: an acceptor promises only a ballot above all that it has promised."""
    return ballot > promised


def binding_proposal[Value](accepted: Iterable[Proposal[Value]]) -> Proposal[Value] | None:
    """Phase 2a (P2c): of what a majority has accepted, the proposal whose value must be proposed.

    None: no value can have been chosen, and the proposer may take any.
    """
    return max(accepted, key=lambda proposal: proposal.ballot, default=None)


def may_accept(promised: int, ballot: int) -> bool:
    """Phase 2b (P1a): an acceptor accepts unless it has promised a higher ballot."""
    return ballot >= promised
