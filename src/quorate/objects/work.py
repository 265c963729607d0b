"""The messages between a node and its runners, and what the log records of them; all msgpack.

    node -> runner   Work       calls, with the objects that the runner lacks
    runner -> node   Done       the effects of commands, and the answers to queries
    leader -> log    Outcome    those effects, and the sessions whose commands they are

A *key* is the hash of a request, by which a node finds its effect (``tree/objects/effects.py``).
``Outcome`` and its parts are stored, and so belong to feature level 3.
"""

from functools import cache
from hashlib import blake2b
from struct import Struct
from typing import Any, Final, NamedTuple, TypeAlias

from quorate.late_imports import late_import

SLICE_MS: Final = 50
"""A runner begins no further request of its work after this time, or after ``SLICE_BYTES``."""
SLICE_BYTES: Final = 1 << 20
SETS_BYTES_MAX: Final = 16 << 20
"""For the states that one transaction sets; they all go into one entry of the log."""
SLOW_MS: Final = 100
"""A call that takes longer is reported, and the next ones of its method go to the slow runner."""

FAST, SLOW = LANES = range(2)
CPU_MS_MAX: Final = (500, 3_000)
"""By lane, after how much CPU time a runner is ended; ``WALL_MS_MAX`` is for calls that wait."""
WALL_MS_MAX: Final = (1_500, 10_000)

# The items of work. Each is a tuple that begins with one of these and a path.
DROP: Final = 0  # is_for_queries
LOAD: Final = 1  # is_for_queries, class, Carried or None
FOLLOW: Final = 2  # is_for_queries, changes
OPEN: Final = 3  # class, Opening: begins the transcript of an object
COMMAND: Final = 4  # key, asked
SET: Final = 5  # key, class, data, clock offset, whether the request has more of them
QUERY: Final = 6  # key, class, call, whether it asks for the present state
TRY: Final = 7  # key, class, Carried: a conversion on trial

Item: TypeAlias = tuple[Any, ...]

_COMMAND_HEAD: Final = Struct(">qq")


class ClassRow(NamedTuple):
    """The replicated fields of an ``ActiveClass``."""

    name: bytes
    version: int
    fingerprint: int
    shape: int
    since: bytes
    lineage: bytes
    behaviour: int


class Carried(NamedTuple):
    """An object's state. With the shape 0, ``base`` is a record of feature level 1."""

    shape: int
    version: int
    clock_offset_ms: int
    base: bytes
    changes: list[bytes]


class Opening(NamedTuple):
    """What the commands of an object depend on, besides its state.

    Attributes:
        is_counted: a quota covers it.
        must_convert: its state is not yet in the form that the active code stores.
        kinds, waiting: what its parked calls ask; and for each, oldest first, the index of that.
        wakes_first: they are due to be tried.
    """

    size_max: int
    is_counted: bool
    must_convert: bool
    kinds: list[bytes]
    waiting: list[int]
    wakes_first: bool


class Moment(NamedTuple):
    """The replicated state that work was planned in. Call number n has the seed ``seed + n``."""

    time_ms: int
    date_ms: int
    seed: int
    zxid: int
    floor: int
    withholds: bool


class Work(NamedTuple):
    """Items, to be done in order. ``verdicts`` says, by key, how a request has ended a runner."""

    moment: Moment
    classes: list[ClassRow]
    items: list[Item]
    verdicts: dict[int, str]


class Effect(NamedTuple):
    """What one try of a command did.

    Attributes:
        number: of the call, for its seed.
        answer: empty if the object could not be created.
        change: empty if the state is as before; with ``is_base`` it is the whole state.
        size_bytes: at least the size of the changed state.
        has_changed, retry_ms, refused_bytes: as in ``Instance``.
    """

    key: int
    number: int
    answer: bytes
    change: bytes = b""
    is_base: bool = False
    size_bytes: int = 0
    has_changed: bool = False
    retry_ms: int | None = None
    refused_bytes: int = 0


class Transcript(NamedTuple):
    """The effects on one object, in order; each may depend on all before it.

    Attributes:
        version: of the class in the cluster's table.
        exists: whether the object did at the start.
        conversion: the base that it was converted to first, if it was.
        size_max, wakes_first: as in its ``Opening``.
    """

    path: bytes
    name: bytes
    version: int
    exists: bool
    conversion: bytes
    size_max: int
    wakes_first: bool
    effects: list[Effect]


class Done(NamedTuple):
    """A runner's answer to work.

    Attributes:
        items_done: how many; it does the others if it is given them again.
        answers: by key: of queries; of commands that were not run; and why a trial has failed.
        sets: by key, the base that the data of a setData stands for; empty if it does not fit.
        unconvertible: the paths whose conversion has failed.
        slow: the item and key of each request that took long.
        used: the verdicts that it has passed on.
        reports: events for the node's log.
    """

    items_done: int
    transcripts: list[Transcript]
    answers: dict[int, bytes]
    sets: dict[int, bytes]
    unconvertible: list[bytes]
    slow: list[tuple[int, int]]
    used: list[int]
    reports: list[tuple[str, dict[str, Any]]]


class Outcome(NamedTuple):
    """Effects for the parked writes of ``sessions``; ``refusals`` are answers without any."""

    moment: Moment
    sessions: list[int]
    transcripts: list[Transcript]
    refusals: dict[int, bytes]
    sets: dict[int, bytes]


def _key(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=8).digest())


def command_key(session_id: int, token: int, path: bytes, asked: bytes) -> int:
    """The key of a new command."""
    return _key(b"".join((b"c", _COMMAND_HEAD.pack(session_id, token), path, b"\0", asked)))


def waiting_key(path: bytes, asked: bytes) -> int:
    """The key of a parked call; equal calls get equal answers."""
    return _key(b"".join((b"w", path, b"\0", asked)))


def set_key(path: bytes, row: Any, data: bytes) -> int:
    """The key of a setData of an object, under this ``ActiveClass``."""
    return _key(b"s%d %b\0%b\0%b" % (row.version, row.name, path, data))


def conversion_key(path: bytes) -> int:
    """The key of an object's conversion."""
    return _key(b"u" + path)


@cache
def _msgpack() -> Any:
    with late_import():  # nodes without classes do not need it
        from msgspec import msgpack  # noqa: PLC0415

    return msgpack


@cache
def _decoder(kind: Any) -> Any:
    return _msgpack().Decoder(kind)


def encode(message: Work | Done | Outcome) -> bytes:
    """The bytes of a message."""
    data: bytes = _msgpack().encode(message)
    return data


def decode(kind: Any, data: bytes) -> Any:
    """The message of this type; raises ``msgspec.DecodeError``."""
    return _decoder(kind).decode(data)
