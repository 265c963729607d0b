"""The zxid floor: how a restored or recovered cluster gets above the zxids of the one before.

The old cluster went on after the backup, and nobody knows how far. So the first entry with a batch
in a new era (``incarnations.py``) begins with a *floor*, the leader's clock in
microseconds since 1970, and the zxid jumps to it. No cluster commits a million writes per second,
so a zxid never overtakes the clock: the floor is above every zxid that was given before, also in
another cluster made from the same backup. It goes through the log, so members that were restored
separately agree on it. The floor also begins the wait for the old leases (``restore_wait.py``).

Each of these is a sub-batch of node 0:

    floor             kind u8 (4), microseconds u64, milliseconds to wait u64
    end of the wait   kind u8 (5)
    plain floor       kind u8 (3), microseconds u64; only in stored logs, and without a wait

The skipped zxids are a *gap*. A client that has seen one of them has seen a lost history.
"""

from struct import Struct
from typing import Final

from quorate.replication.batch import encode_sub_batch
from quorate.replication.incarnations import era_of

FLOOR_MAX: Final = 7 << 49
"""The year 2094. Zxids must stay below 2**52, because objects shift them into 64-bit seeds."""

BLIND_STEP: Final = 1 << 40
"""The jump if the clock is behind the zxid: a year of 35,000 writes per second."""

BEHIND_MS_MAX: Final = 60_000
"""A clock that is further before the log's date is wrong."""

_SPREAD_MS: Final = 86_400_000

END_OF_WAIT: Final = b"\5"

_KIND: Final = 4
_FLOOR: Final = Struct(">BQQ")
_PLAIN_KIND: Final = 3
_PLAIN_FLOOR: Final = Struct(">BQ")


def is_floor_due(incarnation: int, newest_applied: int) -> bool:
    """Whether a leader of this incarnation is in an era of which no batch has been applied."""
    return era_of(incarnation) > era_of(newest_applied)


def encode_floor(wall_ms: int, date_ms: int, wait_ms: int) -> bytes:
    """The sub-batch of a floor. The log's date guards against a clock that is before the backup.

    That date is the same in every restore of one backup. A wrong clock still runs, so its time of
    day keeps their floors apart.
    """
    floor_ms = max(wall_ms, date_ms, 0)
    if wall_ms < date_ms - BEHIND_MS_MAX:
        floor_ms += wall_ms % _SPREAD_MS
    return encode_sub_batch(0, 0, 0, _FLOOR.pack(_KIND, min(floor_ms * 1000, FLOOR_MAX), wait_ms))


def floor_in(note: bytes) -> tuple[int, int | None] | None:
    """The floor in a batch of node 0, and its wait (None: plain); None if it is no floor."""
    if len(note) == _FLOOR.size and note[0] == _KIND:
        _, floor, wait_ms = _FLOOR.unpack(note)
        return floor, wait_ms
    if len(note) == _PLAIN_FLOOR.size and note[0] == _PLAIN_KIND:
        return _PLAIN_FLOOR.unpack(note)[1], None
    return None


def raised(zxid: int, floor: int) -> int:
    """The zxid after a floor."""
    return floor if floor > zxid else zxid + BLIND_STEP
