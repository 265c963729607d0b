"""The zxid floor: how a restored or recovered cluster gets above the zxids of the one before.

The old cluster went on after the backup, and nobody knows how far. So the first entry with a batch
in a new era (``cluster/incarnations.py``) begins with a *floor*, the leader's clock in
microseconds since 1970, and the zxid jumps to it. No cluster commits a million writes per second,
so a zxid never overtakes the clock: the floor is above every zxid that was given before, also in
another cluster made from the same backup. It goes through the log, so members that were restored
separately agree on it.

    floor = a sub-batch of node 0 with: kind u8 (3), microseconds u64

The floor needs no feature level: earlier releases cannot open a founder's directory until it has a
snapshot from after the floor (``Identity.awaits_floor``), and no later entry is a floor. Unlike a
note it has a sub-batch's header, so they would meet it only by applying it; a snapshot right after
it lets a cluster below level 2 go back to them.

The skipped zxids are a *gap*. A client that has seen one of them has seen a lost history.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from quorate.replication.batch import encode_sub_batch

ERA_SHIFT: Final = 40
"""An incarnation's era is in the bits above these."""

FLOOR_MAX: Final = 7 << 49
"""The year 2094. Zxids must stay below 2**52, because objects shift them into 64-bit seeds."""

BLIND_STEP: Final = 1 << 40
"""The jump if the clock is behind the zxid: a year of 35,000 writes per second."""

_KIND: Final = 3
_FLOOR: Final = Struct(">BQ")


def is_floor_due(incarnation: int, newest_applied: int) -> bool:
    """Whether a leader of this incarnation is in an era of which no batch has been applied."""
    return incarnation >> ERA_SHIFT > newest_applied >> ERA_SHIFT


def encode_floor(wall_ms: int, date_ms: int) -> bytes:
    """The sub-batch of a floor. The log's date guards against a clock that is before the backup."""
    floor = min(max(wall_ms, date_ms, 0) * 1000, FLOOR_MAX)
    return encode_sub_batch(0, 0, 0, _FLOOR.pack(_KIND, floor))


def floor_in(note: bytes) -> int | None:
    """The floor in a batch of node 0; None if that is an ordinary note."""
    if len(note) != _FLOOR.size or note[0] != _KIND:
        return None
    return int(_FLOOR.unpack(note)[1])


def raised(zxid: int, floor: int) -> int:
    """The zxid after a floor."""
    return floor if floor > zxid else zxid + BLIND_STEP
