"""The ballot in which an acceptor last accepted each slot (Paxos Made Simple §2.5).

An acceptor accepts a prefix of its leader's log. An entry of ballot b in the log therefore proves
that all slots before it were accepted in b, and in steady state the log is the only record. Only
while a leader proposes *older* entries again does the ballot need a record of its own, a mark in
the hard state. The entries are not rewritten.

A full disk may write the hard state ahead of the entries. So a mark counts only while the log holds
its entry, and is dropped only when a mark or an entry that supersedes it is durable.
"""

from typing import NamedTuple

from quorate.consensus.log import Log
from quorate.consensus.raft.state import RaftState


class Mark(NamedTuple):
    """The entry at ``slot`` with this ``epoch``, and all before it, were accepted in ``ballot``."""

    ballot: int
    slot: int
    epoch: int


def acceptances(marks: list[Mark], log: Log, last: int) -> tuple[tuple[int, int], ...]:
    """Each ballot with the last slot accepted in it, as far as the log up to ``last`` proves it."""
    proven = {log.epoch_at(last) or 0: last}
    for ballot, slot, epoch in marks:
        if slot <= last and log.epoch_at(slot) == epoch:
            proven[ballot] = max(slot, proven.get(ballot, 0))
    return tuple(sorted(proven.items()))


def durably_accepted(marks: list[Mark], state: RaftState) -> int:
    """The last slot accepted in the current ballot, by the entries on disk and these marks."""
    return dict(acceptances(marks, state.log, state.disk.durable_index)).get(state.term, 0)


def still_needed(marks: list[Mark], state: RaftState) -> list[Mark]:
    """The marks that nothing durable supersedes."""
    newest = state.log.epoch_at(state.disk.durable_index) or 0
    accepted = durably_accepted(marks, state)
    return [
        mark
        for mark in marks
        if mark.ballot > newest and (mark.slot, mark.ballot) >= (accepted, state.term)
    ]
