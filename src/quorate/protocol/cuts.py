"""The requests behind snapshots: a cut, and reads in its view (docs/internals/groups-protocol.md).

    cut        long number | int wait ms         -> boolean accepted | long mark | int retry ms
    in view    long number | int opcode | body   -> what that read answers

``cut`` is a write, which ``once`` may wrap. Its answer:

    accepted               the group has a view with this number, which is now its mark
    refused, no retry ms   the mark is this number or higher; try again above it
    refused, retry ms      the last cut was too recent; try again after so long

A view takes getData, exists, getChildren, getChildren2, getACL, getAllChildrenNumber, multiRead and
ask, and ignores their watch flags. In a group it also takes list, count and

    map        nothing                           -> the shard map

Besides the errors of that read, which follow from the map as of the cut, it may answer:

    VIEW_PENDING      this node has not applied enough of the log; sync, and ask again
    VIEW_MISSING      this node never had the view; another may
    VIEW_EXPIRED      this node has dropped it, and most likely all have
    OBJECT_NOT_KEPT   this node's copy of the object was in doubt at the cut
"""

from struct import Struct
from typing import Final, NamedTuple

from quorate.protocol.jute import Reader

SHORT_WAIT_MS: Final = 100
"""The longest commit wait, unless a round trip was measured as longer."""

WAIT_MS_MAX: Final = 1_000
"""The longest commit wait. More is BAD_ARGUMENTS; a single cluster takes any wait for 0."""

GAP_FACTOR: Final = 10
GAP_MS_MIN: Final = 50
"""After a cut, a group accepts the next in ``GAP_FACTOR`` times its wait, and at least this."""

VIEW_IDLE_MS: Final = 10_000
"""A node drops a view that nobody has read there for so long."""

VIEWS_BYTES_MAX: Final = 64 << 20
"""With more in all its views, a node drops the oldest."""

VIEWS_MAX: Final = 2_000
"""The same for their number, since a read looks through all later ones; unread ones are fewer."""

_CUT: Final = Struct(">qi")
_ANSWER: Final = Struct(">?qi")


class CutAnswer(NamedTuple):
    """What a group says to a cut.

    Attributes:
        mark: the highest cut that it knows of, after this request.
        retry_ms: if the cut came too early, the log's time until the next may come; else 0.
    """

    is_accepted: bool
    mark: int
    retry_ms: int


def wait_to_cover(trip_ms: int) -> int:
    """The commit wait for groups that take so long to answer, with room for drift and jitter."""
    return trip_ms * 5 // 4 + 30


def encode_cut(number: int, wait_ms: int) -> bytes:
    """The body of a ``cut``."""
    return _CUT.pack(number, wait_ms)


def encode_answer(answer: CutAnswer) -> bytes:
    """The body of its reply."""
    return _ANSWER.pack(answer.is_accepted, answer.mark, answer.retry_ms)


def read_answer(reader: Reader) -> CutAnswer:
    """Decode that; raises ``RemoteProtocolError`` if it is malformed."""
    return CutAnswer(reader.boolean(), reader.int64(), reader.int32())


def encode_in_view(number: int, opcode: int, body: bytes) -> bytes:
    """The body of an ``in view`` around a read."""
    return _CUT.pack(number, opcode) + body
