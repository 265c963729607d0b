"""How a contender asks its node whether it may hold a lock (design.md has the reasons).

    request   string lockPath | string name
    reply     int verdict | string name
    event     of type ``VERDICT_EVENT`` + verdict, at the contender's path

A request that is sent right behind the create has the name without its number, and means the newest
child. Unless the verdict is ``UNDECIDED``, the reply has the whole name, and the node has set a
one-shot data watch on that znode. After ``BLOCKED``, one event with another verdict follows, unless
that watch fires first. The event leaves the watch in place.

When a znode is broken, a data watch of its owner first gets an event with the verdict ``DEPOSED``.
So a client that deletes the znode of its own hold has lost that hold when the reply arrives.
"""

from typing import Final, NamedTuple

from quorate.protocol.jute import INT, Reader, encode_buffer

UNDECIDED: Final = 0
"""The node cannot tell; the contender must list the queue, as it does on ZooKeeper."""
BLOCKED: Final = 1
GRANTED: Final = 2
DEPOSED: Final = 3

VERDICT_EVENT: Final = 0x7180

_new: Final = tuple.__new__  # in half the time of the constructor


class Ruling(NamedTuple):
    """A node's verdict on the contender with this name."""

    verdict: int
    name: str


NO_RULING: Final = Ruling(UNDECIDED, "")


def encode_ruling(verdict: int, name: bytes) -> bytes:
    """The body of the reply."""
    return INT.pack(verdict) + encode_buffer(name)


def parse_ruling(frame: bytes, at: int) -> Ruling:
    """Read the body of the reply that begins at ``at``."""
    reader = Reader(frame, at)
    return _new(Ruling, (reader.int32(), reader.string().decode()))
