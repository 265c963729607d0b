"""What a group remembers of moves (docs/internals/groups-protocol.md).

A *stray* is a znode in the tree that the group does not own, and that is no shell: one that is
staged for a move to this group, or left from a move and not yet swept. No client sees one.

Invariants:
    * each stray is within the top of ``incoming`` or of one of ``sweeps``, or is above such a top
    * the top of ``incoming`` is neither above, at nor below that of a sweep
    * ``outgoing`` and ``incoming`` end when the map changes above, at or below their tops
"""

from collections.abc import Iterator
from typing import Final

from quorate.fast_zlib import crc32
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import (
    Move,
    Progress,
    Reshard,
    encode_move,
    encode_progress,
    encode_reshard,
    map_after,
    read_move,
    read_progress,
    read_reshard,
)
from quorate.protocol.shards import ShardMap, is_within
from quorate.tree.sessions.sessions import Owner

IMPORT_IDLE_MS: Final = 5_000
"""After this long without a slice, the target gives a move up."""


def overlap(top: bytes, other: bytes) -> bool:
    """Whether one of two paths is at or below the other."""
    return is_within(top, other) or is_within(other, top)


class Shard:
    """The paths that a move gives another owner."""

    def __init__(self, move: Move, shards: ShardMap) -> None:
        self.move = move
        self.top = move.path
        self._before = shards
        self._after = map_after(shards, move)

    def has(self, path: bytes) -> bool:
        """Whether this path is one of them, whether or not it exists."""
        if not is_within(path, self.top):
            return False
        return self._before.owner_of(path) != self._after.owner_of(path)

    def seals(self, path: bytes) -> bool:
        """Whether a request for this path waits for the hand-over."""
        return path == self.top or self.has(path)


class Moves:
    """The moves of one group.

    Attributes:
        requests: what clients have asked for, by path.
        progress: of those, and of the last that were withdrawn.
        number: of this group's last move.
        outgoing: that move, until it is over.
        fences: by source, the number of the newest move to this group.
        incoming: what is being staged; ``staged_ms`` is the log's time of its last piece.
        pieces: of its unfinished slice.
        sealed: the shard of the hand-over that is prepared here.
        sweeps: the tops below which strays are left, by serial.
        serial: of the last sweep.
        walk: this node's search for strays, and the connection, sweep and position to go on.
        listed: by spread path, what its counters lack of its listed children; a cache.
        dismissed: the connections that the service has yet to close (``adoption.py``); not state.
    """

    def __init__(self) -> None:
        self.requests: dict[bytes, Reshard] = {}
        self.progress: dict[bytes, Progress] = {}
        self.number = self.staged_ms = self.serial = 0
        self.outgoing: Shard | None = None
        self.fences: dict[int, int] = {}
        self.incoming: Shard | None = None
        self.pieces: list[bytes] = []
        self.sealed: Shard | None = None
        self.sweeps: dict[int, bytes] = {}
        self.walk: tuple[Iterator[bytes], tuple[Owner, int, int]] | None = None
        self.listed: dict[bytes, int] = {}
        self.dismissed: list[Owner] = []

    def is_abandoned(self, time_ms: int) -> bool:
        """Whether the mover of ``incoming`` seems to be gone."""
        return self.incoming is not None and time_ms - self.staged_ms >= IMPORT_IDLE_MS

    def is_sweeping(self, top: bytes) -> bool:
        """Whether strays may be left above, at or below this path."""
        return any(overlap(top, each) for each in self.sweeps.values())

    def add_sweep(self, top: bytes) -> None:
        """Have the strays of this top removed."""
        self.serial += 1
        self.sweeps[self.serial] = top

    def rows(self, *, for_digest: bool = False) -> list[bytes]:
        """For a snapshot, or with checksums in place of the pieces."""
        numbers = (self.number, self.staged_ms, self.serial)
        rows = [LONG.pack(number) for number in numbers]
        shards = (self.outgoing, self.incoming, self.sealed)
        rows += [b"\0" if each is None else b"\1" + encode_move(each.move) for each in shards]
        rows.append(INT.pack(len(self.requests)))
        rows += [encode_reshard(path, request) for path, request in self.requests.items()]
        rows.append(INT.pack(len(self.progress)))
        rows += [encode_progress(each) for each in self.progress.values()]
        rows.append(INT.pack(len(self.fences)))
        rows += [INT.pack(source) + LONG.pack(number) for source, number in self.fences.items()]
        rows.append(INT.pack(len(self.sweeps)))
        rows += [LONG.pack(serial) + encode_buffer(top) for serial, top in self.sweeps.items()]
        rows.append(INT.pack(len(self.pieces)))
        for piece in self.pieces:
            rows += (INT.pack(len(piece)), LONG.pack(crc32(piece)) if for_digest else piece)
        return rows

    def read(self, reader: Reader, shards: ShardMap) -> None:
        """Add what ``rows`` made; raises ``RemoteProtocolError`` if it is malformed."""
        self.number, self.staged_ms, self.serial = reader.int64(), reader.int64(), reader.int64()
        self.outgoing, self.incoming, self.sealed = [
            Shard(read_move(reader), shards) if reader.boolean() else None for _ in range(3)
        ]
        self.requests.update([read_reshard(reader) for _ in range(reader.count(13))])
        for _ in range(reader.count(32)):
            progress = read_progress(reader)
            self.progress[progress.path] = progress
        self.fences.update([(reader.int32(), reader.int64()) for _ in range(reader.count(12))])
        self.sweeps.update([(reader.int64(), reader.string()) for _ in range(reader.count(12))])
        self.pieces = reader.strings()
