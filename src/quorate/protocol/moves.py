"""The requests that move a shard to another group (docs/internals/groups-protocol.md).

A client's, to the *source*, which owns the path or the ranges:

    reshard    string path | request                        -> after STOP, boolean cancelled
    moves      nothing                                      -> int count | progress ...

A supervisor's. ``export`` and ``strays`` are reads, and only one node can continue each walk:

    begin      string path                                  -> move, if there is one
    note       long number | progress                       -> nothing
    export     move | long position | int bytes | id seal   -> slice
    stage      move | int piece | buffer bytes              -> string refusal | boolean open
                                                               | for OPEN: true
    strays     long position | int bytes                    -> sweep
    sweep      sweep                                        -> nothing
    hand over  move | long map version | buffer top            a part of prepare and decide

    request    buffer ranges | boolean force | int group
    move       string path | int source | long number | int target | buffer ranges

A negative group or target is an amendment (``tree/groups/amendments.py``), or ``STOP``.

BAD_VERSION says that the move or the walk is not the present one, and CONFLICT that it must wait.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.protocol.shards import SHARDS_MAX, ShardMap
from quorate.protocol.zookeeper import MULTI_END, MULTI_HEADER, OpCode

WAITING: Final = "waiting"
COPYING: Final = "copying"
CATCHING_UP: Final = "catching up"
WITHDRAWN: Final = "withdrawn"
"""The phases of a request. One that is done is no longer listed."""

CANCELLED: Final = "another call has cancelled or undone it"
TOO_MANY: Final = f"at most {SHARDS_MAX:,} paths can be spread or placed; spread a common parent"
UNFINISHED_UPGRADE: Final = "the upgrade of a group is unfinished; finish it (`quorate status`)"
"""Reasons to withdraw a request."""

PIN: Final = -1
"""Place a path in the group that has it."""
UNPIN: Final = -2
"""Let it move with its parent again; unless forced, only if it has been deleted."""
UNSPREAD: Final = -3
"""Make a spread path ordinary, once its owner has all ranges; it includes ``COLLECT``."""
COLLECT: Final = -4
"""Give a spread path's owner the counters of the copies without ranges."""
STOP: Final = -5
"""Cancel the request for a path; with ranges, only one that may move any of them."""

OPEN: Final = 0
PIECE: Final = 1
LAST_PIECE: Final = 2
CANCEL: Final = 3
"""In ``stage``. A slice comes in pieces, since one znode may be larger than a request."""


def outcome_of(target: int) -> str:
    """In words, what a path is after a move with this target or amendment."""
    words = ("spread", "pinned", "unpinned", "no longer spread", "counted by its owner")
    return words[-target] if COLLECT <= target <= SPREAD else f"placed with group {target}"


class Reshard(NamedTuple):
    """What a client has asked for a path.

    Attributes:
        group: the target, ``SPREAD``, an amendment or ``STOP``.
        ranges: a byte for each range of its children that moves; empty: the subtree moves.
        is_forced: ephemerals move even if their clients cannot follow.
    """

    group: int
    ranges: bytes = b""
    is_forced: bool = False


def encode_reshard(path: bytes, request: Reshard) -> bytes:
    """Encode a request."""
    tail = bytes([request.is_forced]) + INT.pack(request.group)
    return encode_buffer(path) + encode_buffer(request.ranges) + tail


def read_reshard(reader: Reader) -> tuple[bytes, Reshard]:
    """Decode one. Like every reader here, it raises ``RemoteProtocolError`` if malformed."""
    path, ranges, is_forced = reader.string(), reader.string(), reader.boolean()
    return path, Reshard(reader.int32(), ranges, is_forced)


class Move(NamedTuple):
    """One attempt to change the map.

    Attributes:
        number: rises with each attempt of its source.
        target: ``SPREAD`` shares out the ranges of a path without children, and copies nothing.
        amendment: what happens in place of that, if anything; the target is then ``SPREAD``.
    """

    path: bytes
    source: int
    number: int
    target: int
    ranges: bytes
    amendment: int = 0


def map_after(shards: ShardMap, move: Move) -> ShardMap:
    """The map that this move leads to."""
    if move.amendment:
        return _amended(shards, move)
    if move.target == SPREAD:
        return shards.spreading(move.path)
    if move.ranges:
        return shards.moving(move.path, move.ranges, move.target)
    return shards.placing(move.path, move.target)


def _amended(shards: ShardMap, move: Move) -> ShardMap:
    placed, spread = dict(shards.placed), dict(shards.spread)
    if move.amendment == PIN:
        placed[move.path] = move.source
    elif move.amendment == UNPIN:
        placed.pop(move.path, None)
    elif move.amendment == UNSPREAD:
        spread.pop(move.path, None)
    return shards.with_shards(placed, spread)


def encode_counters(cversion: int, sequence: int) -> bytes:
    """The results of a prepare that gives up counters; they stand where a created path would."""
    text = encode_buffer(b"%d %d" % (cversion, sequence))
    return MULTI_HEADER.pack(OpCode.CREATE, False, 0) + text + MULTI_END


def summed_counters(results: Iterable[object]) -> bytes:
    """What the ``decide`` appends to its top, from the results of all prepares; mostly nothing."""
    given = [each.split() for each in results if isinstance(each, str)]
    sums = [sum([int(each[at]) for each in given]) for at in range(2 if given else 0)]
    return b"".join([LONG.pack(min(each, (1 << 63) - 1)) for each in sums])


def encode_move(move: Move) -> bytes:
    """Encode a move."""
    target = move.amendment or move.target
    numbers = INT.pack(move.source) + LONG.pack(move.number) + INT.pack(target)
    return encode_buffer(move.path) + numbers + encode_buffer(move.ranges)


def read_move(reader: Reader) -> Move:
    """Decode a move."""
    path, source, number, target = reader.string(), reader.int32(), reader.int64(), reader.int32()
    return Move(path, source, number, max(target, SPREAD), reader.string(), min(target, 0))


class Progress(NamedTuple):
    """How far a request has come.

    Attributes:
        group: as asked.
        znodes, size_bytes: copied by the present attempt; a znode counts again after a change.
        reason: why it was withdrawn.
    """

    path: bytes
    group: int
    phase: str = WAITING
    znodes: int = 0
    size_bytes: int = 0
    reason: str = ""


def encode_progress(each: Progress) -> bytes:
    """Encode one request's progress."""
    head = encode_buffer(each.path) + INT.pack(each.group) + encode_buffer(each.phase.encode())
    counts = LONG.pack(each.znodes) + LONG.pack(each.size_bytes)
    return head + counts + encode_buffer(each.reason.encode())


def read_progress(reader: Reader) -> Progress:
    """Decode one request's progress."""
    path, group, phase = reader.string(), reader.int32(), _text(reader)
    return Progress(path, group, phase, reader.int64(), reader.int64(), _text(reader))


DATA_HEAD: Final = Struct(">qq")
"""The source's zxid and time, which precede the rows of a slice's data."""


class Slice(NamedTuple):
    """The reply to ``export``.

    Attributes:
        refusal: why the shard cannot move; empty if it can.
        is_walked: every znode has been exported once.
        changed: how many paths have to be exported again.
        is_final: nothing is left, and nothing can change under the seal.
        map_version, top: for the hand-over.
        znodes, data: how many there are, and what the target has to stage.
        policy_version: of the source's access policy; left out if it has none.
    """

    refusal: str
    is_walked: bool
    changed: int
    is_final: bool
    map_version: int
    top: bytes
    znodes: int
    data: bytes
    policy_version: int = 0


def encode_slice(each: Slice) -> bytes:
    """Encode a slice."""
    head = encode_buffer(each.refusal.encode()) + bytes([each.is_walked]) + INT.pack(each.changed)
    middle = bytes([each.is_final]) + LONG.pack(each.map_version) + encode_buffer(each.top)
    policy = LONG.pack(each.policy_version) if each.policy_version else b""
    return head + middle + INT.pack(each.znodes) + encode_buffer(each.data) + policy


def restored_row(zxid: int) -> bytes:
    """The first row of a slice's data after a reconciliation; it has no path."""
    return encode_buffer(b"") + encode_buffer(LONG.pack(zxid)) + encode_buffer(b"")


def split_restored(data: bytes) -> tuple[int, bytes]:
    """The zxid in that row, or 0; and the data without the row."""
    reader = Reader(data, DATA_HEAD.size)
    if not data.startswith(encode_buffer(b""), reader.at):
        return 0, data
    _, record, _ = reader.string(), reader.string(), reader.string()
    return Reader(record).int64(), data[: DATA_HEAD.size] + data[reader.at :]


def read_slice(reader: Reader) -> Slice:
    """Decode a slice."""
    head = (_text(reader), reader.boolean(), reader.int32(), reader.boolean())
    body = (reader.int64(), reader.string(), reader.int32(), reader.string())
    return Slice(*head, *body, reader.int64() if reader.at < reader.end else 0)


class Sweep(NamedTuple):
    """Some znodes that a group has and does not own, children first.

    Attributes:
        serial: names what is swept; 0: there is nothing, unless an import was abandoned.
        is_last: no more are left of that.
    """

    serial: int
    is_last: bool
    paths: list[bytes]


def encode_sweep(sweep: Sweep) -> bytes:
    """Encode a sweep."""
    return LONG.pack(sweep.serial) + bytes([sweep.is_last]) + encode_strings(sweep.paths)


def read_sweep(reader: Reader) -> Sweep:
    """Decode a sweep."""
    return Sweep(reader.int64(), reader.boolean(), reader.strings())


def _text(reader: Reader) -> str:
    return reader.string().decode(errors="replace")
