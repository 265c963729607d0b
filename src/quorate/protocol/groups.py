"""The requests with which clients and supervisors work across groups.

Writes; ``once`` may wrap each. *Parts* and *results* are those of a multi, with its end mark.

    prepare    id | parts                        -> results of a trial | mark
    decide     id | buffer others | longs forget | parts | mark  -> results | mark
    finish     id | boolean commit | mark        -> results, if this request applied the parts
    outcome    id                                -> boolean committed | mark
    publish    directory                         -> nothing
    forget     long session | longs numbers      -> nothing
    claim      long map version | strings passwords | strings paths
               -> a ``Presence`` byte for each path | with passwords: long zxid of the last lapse

Reads:

    list       string path | buffer cursor       -> page
    count      string path                       -> long map version | long owned descendants
    roster     nothing                           -> buffer roster
    pending    nothing, or a byte                -> pending | after a byte: losses

Further parts:

    unchanged  string path | long mzxid | long pzxid          in any multi
    setACL     as the request                                 in prepare and decide
    regroup    string path | int group | buffer roster        the same
    hand over  see ``moves.py``                               the same

    id         int home | long session | long number
    mark       a long (``cuts.py``); left out if it is 0, or the parts were refused

A prepare or decide that was refused as a whole has ``MOVED``, ``CONFLICT`` or ``ACROSS_SHARDS`` in
its header, and so has a multi. The error of a single part is in the results, as always.

See docs/internals/groups-protocol.md.
"""

from enum import IntEnum
from hashlib import sha256
from struct import Struct
from typing import Final, NamedTuple

from quorate.protocol.jute import INT, LONG, Reader, encode_buffer

SUPERVISOR_SCHEME: Final = "supervisor"
"""The scheme of an ``auth`` request with the groups' secret, and of the identity that it gives.

``outcome``, ``export``, a hand-over, and another session's ``finish`` or ``forget`` need it.
"""

TRANSACTION_GROUPS_MAX: Final = 16
"""Groups in one transaction of a caller."""

TRANSACTION_AGE_MS_MAX: Final = 1_000
"""A supervisor settles a transaction that has been prepared, or not forgotten, for this long."""

ANY_ZXID: Final = -1
"""In ``unchanged``: this zxid is not compared."""

ABSENT_ZXID: Final = -2
"""In ``unchanged``, as the mzxid: the znode must be missing."""

SPREAD: Final = 0
"""In ``reshard`` and a hand-over, in place of a group: spread the path's children."""

STAT_CURSOR: Final = b"stat"
"""In ``list``: asks for a last page without names, for the sake of its Stat and map version."""

NUMBER_BITS: Final = 37
_SIGNED: Final = 3 << 61  # above the unsigned numbers, which stored ledgers may have

_ID: Final = Struct(">iqq")


class TransactionId(NamedTuple):
    """Names a transaction across groups.

    Attributes:
        home: the group that decides it.
        session: the client's commit session there; no other may send the ``decide``.
        number: unique in that session; under an access policy it is ``signed``. It is negative for
            a pin (``client/core/groups/pins.py``), which names the main session instead.
    """

    home: int
    session: int
    number: int


def signed(number: int, password: bytes) -> int:
    """A number of ``NUMBER_BITS`` with a tag that only the owner of this commit session can make.

    Any team can prepare any id, whose home then records it as aborted, and in the end all lower
    ones too. Signed numbers are out of that reach: they are secret, and above all others.
    """
    tag = int.from_bytes(sha256(b"quorate transaction\0" + password).digest()[:3], "big")
    return _SIGNED | tag << NUMBER_BITS | number


def unsigned(number: int) -> int:
    """A transaction's number without its tag, as it may be shown."""
    return number % (1 << NUMBER_BITS) if number >= _SIGNED else number


def is_forged(number: int, password: bytes) -> bool:
    """Whether a number is signed, but not with this password."""
    return number >= _SIGNED and number != signed(unsigned(number), password)


def name_of(txn: TransactionId) -> str:
    """What logs and status pages call a transaction."""
    return f"{txn.home}-{txn.session:x}-{unsigned(txn.number)}"


def encode_id(txn: TransactionId) -> bytes:
    """Encode an id."""
    return _ID.pack(txn.home, txn.session, txn.number)


def read_id(reader: Reader) -> TransactionId:
    """Decode an id. Like every reader here, it raises ``RemoteProtocolError`` if malformed."""
    return TransactionId(reader.int32(), reader.int64(), reader.int64())


def encode_mark(mark: int) -> bytes:
    """Encode the mark at the end of a request or reply."""
    return LONG.pack(mark) if mark else b""


def read_mark(reader: Reader) -> int:
    """Decode it."""
    return reader.int64() if reader.at < reader.end else 0


def encode_longs(numbers: list[int]) -> bytes:
    """A count, then the numbers."""
    return INT.pack(len(numbers)) + b"".join([LONG.pack(number) for number in numbers])


def read_longs(reader: Reader) -> list[int]:
    """Decode what ``encode_longs`` made."""
    return [reader.int64() for _ in range(reader.count(8))]


class Presence(IntEnum):
    """What a ``claim`` has found at a path."""

    GONE = 0
    OWN = 1  # an ephemeral znode of the sender, which no move has sealed
    UNSURE = 2  # it is being moved or changed, is in another group, or has another owner


class Page(NamedTuple):
    """Some of the children that one group lists under a path. The path's Stat there follows it.

    Attributes:
        map_version: of the group's map.
        ranges: a byte for each range that the group owns; all of them unless the path is spread.
        names: in no order. A child that exists during a whole listing is on at least one page;
            a cursor that the node does not know starts the listing again.
        cursor: asks for the next page; empty on the last.
    """

    map_version: int
    ranges: bytes
    names: list[bytes]
    cursor: bytes


def encode_page(page: Page) -> bytes:
    """Encode a page."""
    names = INT.pack(len(page.names)) + b"".join([encode_buffer(name) for name in page.names])
    head = LONG.pack(page.map_version) + encode_buffer(page.ranges)
    return head + names + encode_buffer(page.cursor)


def read_page(reader: Reader) -> Page:
    """Decode a page; the reader is then at the Stat."""
    return Page(reader.int64(), reader.string(), reader.strings(), reader.string())


class OpenTransaction(NamedTuple):
    """A transaction that a group still has to finish, or to forget.

    Attributes:
        txn: its id.
        age_ms: since it was prepared or decided here, in the log's time.
        others: at its home, a byte for each other group in it; empty where it is prepared.
        locks: how many paths it locks here.
        mark: at its home, what each ``finish`` must carry.
    """

    txn: TransactionId
    age_ms: int
    others: bytes
    locks: int
    mark: int = 0


class Pending(NamedTuple):
    """The work that a group has for supervisors; the oldest first.

    Attributes:
        transactions: prepared here, or committed here and not forgotten. At most 1,000 with the
            same home or the same other groups.
        reshards: the group, or ``SPREAD``, that clients have asked for, by path.
        has_strays: moves have left znodes to sweep.
    """

    transactions: list[OpenTransaction]
    reshards: dict[bytes, int]
    has_strays: bool = False


def encode_pending(pending: Pending) -> bytes:
    """Encode the reply to ``pending``."""
    rows = [INT.pack(len(pending.transactions))]
    for txn, age_ms, others, locks, mark in pending.transactions:
        rows.append(encode_id(txn) + LONG.pack(age_ms) + encode_buffer(others) + INT.pack(locks))
        rows.append(LONG.pack(mark))
    rows.append(INT.pack(len(pending.reshards)))
    rows += [encode_buffer(path) + INT.pack(group) for path, group in pending.reshards.items()]
    return b"".join(rows) + bytes([pending.has_strays])


def read_pending(reader: Reader) -> Pending:
    """Decode the reply to ``pending``."""
    pending = Pending([], {})
    for _ in range(reader.count(44)):
        each = OpenTransaction(read_id(reader), reader.int64(), reader.string(), reader.int32())
        pending.transactions.append(each._replace(mark=reader.int64()))
    for _ in range(reader.count(8)):
        path = reader.string()
        pending.reshards[path] = reader.int32()
    return pending._replace(has_strays=reader.boolean())
