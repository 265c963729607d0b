"""Disk space policy: when a disk counts as full, and what may still be written to it.

A disk that is really full leaves half-written files and no way back. So a node stops taking writes
while there is still a *reserve*, and spends that on what keeps it in the cluster:

    free space            what is written
    above the reserve     everything
    below it              votes, terms, configurations; no clients' writes, no snapshots
    below an eighth       votes and terms only; other pending steps wait in memory

The driver decides when to measure free space.

Persistence steps are written in order, as far as they fit. Only the hard state (Raft: term and
vote) may be written ahead of steps that wait for space. This is safe, because

    * a node that starts with the hard state and without these steps is one that lost its power
      before it stored them: they were never reported durable
    * the hard state written ahead is the newest that was handed over, so its term is not below that
      of any entry on the disk
    * older ones that still wait are dropped: written later, they would take its place

Nothing is written ahead of a hard state: others may have been told of a vote.

Invariant: a disk that is full stays so until a quarter more than the reserve is free, so that the
state does not flap.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from quorate.consensus.entry import Persist

MARGIN_DIVISOR: Final = 8
"""The reserve divided by this is kept for votes and terms."""

_GROUP_BYTES: Final = 224
"""Upper bound on a segment header, and two group headers, each with the header of a hard state."""

_STEP_BYTES: Final = 160
"""Upper bound on one step's truncation and compaction records, and the header of its hard state."""

_RECORD_BYTES: Final = 32
_CHUNK_BYTES: Final = 2_048
"""Upper bound on the overhead of a snapshot chunk."""


class SpaceGauge:
    """Tracks a disk's last measured free space and, with hysteresis, whether it is full."""

    def __init__(self, reserve_bytes: int) -> None:
        self._reserve_bytes = reserve_bytes
        self.is_full = False
        self.free_bytes = 0

    def update(self, free_bytes: int) -> bool:
        """Record a measurement; return whether ``is_full`` changed."""
        was_full, self.free_bytes = self.is_full, free_bytes
        enough = self._reserve_bytes
        if was_full:
            enough += enough // 4
        self.is_full = free_bytes < enough
        return self.is_full is not was_full


@dataclass(slots=True, init=False)
class Need:
    """How much space steps of persistence take, at most."""

    log_bytes: int
    beside_log_bytes: int  # for an incoming snapshot
    is_small: bool  # only hard state, truncation and compaction

    def __init__(self, log_bytes: int, beside_log_bytes: int, is_small: bool) -> None:
        self.log_bytes = log_bytes
        self.beside_log_bytes = beside_log_bytes
        self.is_small = is_small


def need_of(steps: Sequence[Persist], hard_state: bytes | None) -> Need:
    """How much space these steps take, at most, in a log that has this hard state."""
    log, beside, is_small = _GROUP_BYTES, 0, True
    for step in steps:
        log += _STEP_BYTES
        if step.hard_state is not None:
            hard_state = step.hard_state
            log += len(hard_state)
        for entry in step.entries:
            log += _RECORD_BYTES + len(entry.payload)
            is_small = False
        if step.chunk is not None:
            beside += _CHUNK_BYTES + len(step.chunk.data)
            is_small = False
    if hard_state is not None:  # every group repeats it, and that of Paxos has no fixed size
        log += 2 * len(hard_state)
    return Need(log, beside, is_small)


class Write(NamedTuple):
    """What is written next."""

    steps: list[Persist]  # empty: nothing fits now
    is_ahead: bool  # a hard state alone, ahead of steps that still wait


def next_write(waiting: list[Persist], has_capacity: Callable[[Sequence[Persist]], bool]) -> Write:
    """Dequeue what fits: all waiting steps, else the first, else the newest hard state.

    Raises:
        DiskFailed: free space could not be measured; nothing was dequeued.
    """
    if has_capacity(waiting):
        steps = waiting[:]
        waiting.clear()
        return Write(steps, is_ahead=False)
    if len(waiting) > 1 and has_capacity(waiting[:1]):
        return Write([waiting.pop(0)], is_ahead=False)
    for step in reversed(waiting):
        if step.hard_state is None:
            continue
        ahead = Persist(step.sequence, hard_state=step.hard_state)
        if not has_capacity([ahead]):
            break
        waiting[:] = [replace(each, hard_state=None) for each in waiting]
        return Write([ahead], is_ahead=True)
    return Write([], is_ahead=False)
