"""The requests of merging values (docs/guides/merging.md); ``merging_rows.py`` has the lines.

    exchange    string path | int step | delta                through the log; reply: boolean sealed
    changes     string path | long since | boolean watch
    relay       string path | long since | deltas given | deltas known, without their lines
    their reply long version | buffer lines [ | deltas, to a relay ]
    delta       buffer replica | long joined | long number | long revision | buffer lines

A *version* is the mzxid of the znode. The lines of a reply are what has changed since the version
``since``; or the whole value, which begins with ``HEAD``. Every request is safe to send again.

A replica sends ``changes`` right behind an ``exchange``. A node can hold back reads while a
client's buffer is full, which it cannot do with the replies to writes.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.merging_rows import REPLICA

JOIN: Final = 1
"""Gives the replica its row, unless a field among the lines has another lattice."""
ADD: Final = 2
LEAVE: Final = 3
"""Removes the replica's row, which says that the value has all of its updates."""
SEAL: Final = 4
"""Marks the value as closing, or as sealed if no replica is open."""

CHECKS_LOSSES: Final = 1
"""The number of a seal's delta if its client looks for losses in the sealed value."""

LABEL: Final = "__replica__"
"""An open replica has an ephemeral child with its id before this label."""


class Delta(NamedTuple):
    """Updates of one replica.

    Attributes:
        joined: a version that has the replica's row. If a later one lacks it, the delta is void.
        revision: a delta grows until it is sent to the log, and may be relayed before that.
    """

    replica: bytes = b""
    joined: int = 0
    number: int = 0
    revision: int = 0
    lines: bytes = b""


class Answer(NamedTuple):
    """A reply."""

    version: int
    lines: bytes
    deltas: list[Delta]


def rows_of_children(names: Iterable[bytes]) -> dict[bytes, None]:
    """The keys of the replicas that have their znodes among these children of a value."""
    prefixes = [name.rpartition(LABEL.encode())[0] for name in names]
    return {REPLICA + prefix[-16:]: None for prefix in prefixes if prefix}


def encode_delta(delta: Delta) -> bytes:
    """One delta."""
    numbers = LONG.pack(delta.joined) + LONG.pack(delta.number) + LONG.pack(delta.revision)
    return encode_buffer(delta.replica) + numbers + encode_buffer(delta.lines)


def read_delta(reader: Reader) -> Delta:
    """Read one; raises ``RemoteProtocolError`` if it is malformed."""
    return Delta(reader.string(), reader.int64(), reader.int64(), reader.int64(), reader.string())


def encode_deltas(deltas: list[Delta]) -> bytes:
    """A list of deltas."""
    return INT.pack(len(deltas)) + b"".join([encode_delta(each) for each in deltas])


def read_deltas(reader: Reader) -> list[Delta]:
    """Read a list."""
    return [read_delta(reader) for _ in range(reader.count(32))]


def parse_answer(frame: bytes, at: int) -> Answer:
    """Read the body of a reply."""
    reader = Reader(frame, at)
    version, lines = reader.int64(), reader.string()
    return Answer(version, lines, read_deltas(reader) if reader.at < len(frame) else [])
