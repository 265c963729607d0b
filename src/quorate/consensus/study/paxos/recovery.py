"""What a new leader proposes for the slots of earlier leaders (Paxos Made Simple §3).

``recover`` is the paper's rule: each slot is a separate instance of single-decree Paxos, and a slot
without a value is a gap, to be filled with a no-op. That can keep a primary's second value and lose
its first (ZAB, Fig. 1), so ``without_orphans`` also turns such values into gaps.

An orphan was never chosen. Acceptors accept slots in order, so a majority that accepted it in one
ballot also accepted its predecessor in that ballot, and ``recover`` would have kept both.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from quorate.consensus.study.paxos import synod
from quorate.consensus.study.paxos.messages import Promise
from quorate.consensus.study.paxos.synod import Proposal


class Found(NamedTuple):
    """An accepted entry: its epoch, that of its predecessor, and an acceptor that has it."""

    epoch: int | None
    prev_epoch: int | None
    acceptor: int


def accepted_by(acceptor: int, promise: Promise, first: int) -> dict[int, Proposal[Found]]:
    """What a promise reports for each slot from ``first`` on."""
    history = promise.history
    return {
        slot: Proposal(
            max((ballot for ballot, last in promise.acceptances if slot <= last), default=0),
            Found(history.epoch_at(slot), history.epoch_at(slot - 1), acceptor),
        )
        for slot in range(first, history.last_index + 1)
    }


def recover[Value](
    first: int, majority: Sequence[Mapping[int, Proposal[Value]]]
) -> list[Value | None]:
    """The value for each slot from ``first`` to the last one in use; None for a gap."""
    last = max((slot for accepted in majority for slot in accepted), default=0)
    values: list[Value | None] = []
    for slot in range(first, last + 1):
        binding = synod.binding_proposal(each[slot] for each in majority if slot in each)
        values.append(None if binding is None else binding.value)
    return values


def without_orphans(prev_epoch: int | None, values: Sequence[Found | None]) -> list[Found]:
    """The values before the first gap, or the first value whose predecessor was not kept."""
    kept = []
    for value in values:
        if value is None or value.prev_epoch != prev_epoch:
            break
        kept.append(value)
        prev_epoch = value.epoch
    return kept
