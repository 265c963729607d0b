"""What a group remembers of transactions across groups: those prepared here, and outcomes.

Invariants:
    * ``locks`` is the sum of the locks of the prepared transactions; at most one is a hand-over
    * a transaction that counts as aborted does so until its commit session ends
    * all of it is bounded by constants, which are equal on all nodes
"""

from typing import Final, NamedTuple

from quorate.fast_zlib import crc32
from quorate.protocol.groups import (
    OpenTransaction,
    TransactionId,
    encode_id,
    encode_longs,
    read_id,
    read_longs,
)
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.tree.access.acl import Identities

EXCLUSIVE: Final = -1

PREPARED_MAX: Final = 4_000
PREPARED_BYTES_MAX: Final = 16 << 20
"""Of all prepared transactions; the last one admitted may exceed it. A prepare cannot wait for
room, so this suits the smallest nodes.
"""

COMMITTED_MAX: Final = 20_000
ABORTED_MAX: Final = 32
"""Numbers kept for one session. With so many, all lower ones count as aborted too."""

LISTED_MAX: Final = 1_000


class Prepared(NamedTuple):
    """A transaction that can no longer fail.

    Attributes:
        session_id, identities: of the session that prepared it, which may have ended since.
        time_ms: of the log.
        parts: as the client sent them.
        exclusive, shared: the paths that it locks. A hand-over locks one name.
        mark: the group's at that time; the transaction's own is at least as high.
    """

    session_id: int
    identities: Identities
    time_ms: int
    parts: bytes
    exclusive: list[bytes]
    shared: list[bytes]
    is_hand_over: bool
    mark: int


class Committed(NamedTuple):
    """A transaction whose home this is, and that ``others`` may not have finished yet."""

    time_ms: int
    others: bytes
    mark: int


class Ledger:
    """The open transactions of one group, oldest first.

    Attributes:
        locks: by path, ``EXCLUSIVE`` or how many transactions share it; always the same object.
        handing: what the prepared hand-over locks; else empty.
        aborted: by commit session, numbers in ascending order; those of pins by arrival.
    """

    __slots__ = ("aborted", "committed", "handing", "locks", "prepared", "prepared_bytes")

    def __init__(self) -> None:
        self.locks: dict[bytes, int] = {}
        self.handing = b""
        self.prepared: dict[TransactionId, Prepared] = {}
        self.prepared_bytes = 0
        self.committed: dict[TransactionId, Committed] = {}
        self.aborted: dict[int, list[int]] = {}

    @property
    def is_full(self) -> bool:
        """Whether no further transaction can be prepared."""
        return len(self.prepared) >= PREPARED_MAX or self.prepared_bytes >= PREPARED_BYTES_MAX

    def add(self, txn: TransactionId, prepared: Prepared) -> None:
        """Keep a transaction, and take its locks."""
        self.prepared[txn] = prepared
        self.prepared_bytes += size_of(prepared)
        for path in prepared.exclusive:
            self.locks[path] = EXCLUSIVE
            if prepared.is_hand_over:
                self.handing = path
        for path in prepared.shared:
            self.locks[path] = self.locks.get(path, 0) + 1

    def release(self, txn: TransactionId) -> None:
        """Drop a prepared transaction and its locks."""
        prepared = self.prepared.pop(txn)
        self.prepared_bytes -= size_of(prepared)
        if prepared.is_hand_over:
            self.handing = b""
        for path in prepared.exclusive + prepared.shared:
            count = self.locks.pop(path, 0)
            if count > 1:
                self.locks[path] = count - 1

    def record_abort(self, txn: TransactionId) -> None:
        """Keep a ``decide`` that is still on its way from committing."""
        if not self.is_aborted(txn):
            numbers = [*self.aborted.get(txn.session, []), txn.number]
            self.aborted[txn.session] = sorted(numbers)[-ABORTED_MAX:]

    def record_given_up(self, pin: TransactionId) -> None:
        """Note that a pin may end. Its client repeats that, so the newest notes are kept."""
        others = [each for each in self.aborted.get(pin.session, []) if each != pin.number]
        self.aborted[pin.session] = [*others, pin.number][-ABORTED_MAX:]

    def is_aborted(self, txn: TransactionId) -> bool:
        """Whether it is too late to commit this transaction."""
        numbers = self.aborted.get(txn.session, [])
        return txn.number in numbers or (len(numbers) == ABORTED_MAX and txn.number < numbers[0])

    def open_transactions(self, time_ms: int) -> list[OpenTransaction]:
        """The oldest first. Those that wait for a group that is down do not hide the others."""
        found: list[OpenTransaction] = []
        homes: dict[int, int] = {}
        for txn, each in self.prepared.items():
            homes[txn.home] = homes.get(txn.home, 0) + 1
            if homes[txn.home] <= LISTED_MAX:
                locks = len(each.exclusive) + len(each.shared)
                found.append(OpenTransaction(txn, time_ms - each.time_ms, b"", locks))
        others: dict[bytes, int] = {}
        for txn, done in self.committed.items():
            others[done.others] = others.get(done.others, 0) + 1
            if others[done.others] <= LISTED_MAX:
                found.append(
                    OpenTransaction(txn, time_ms - done.time_ms, done.others, 0, done.mark)
                )
        return sorted(found, key=lambda each: -each.age_ms)

    def rows(self, *, for_digest: bool = False) -> list[bytes]:
        """For a snapshot, without a copy of the parts; or with checksums in their place."""
        rows = [INT.pack(len(self.prepared))]
        for txn, each in self.prepared.items():
            texts = [text.encode() for identity in each.identities for text in identity]
            rows += (encode_id(txn), LONG.pack(each.session_id), encode_strings(texts))
            parts = LONG.pack(crc32(each.parts)) if for_digest else each.parts
            rows += (LONG.pack(each.time_ms), INT.pack(len(parts)), parts)
            rows += (encode_strings(each.exclusive), encode_strings(each.shared))
            rows.append(bytes([each.is_hand_over]) + LONG.pack(each.mark))
        rows.append(INT.pack(len(self.committed)))
        for txn, done in self.committed.items():
            rows += (encode_id(txn), LONG.pack(done.time_ms), encode_buffer(done.others))
            rows.append(LONG.pack(done.mark))
        rows.append(INT.pack(len(self.aborted)))
        rows += [LONG.pack(key) + encode_longs(numbers) for key, numbers in self.aborted.items()]
        return rows

    def read(self, reader: Reader) -> None:
        """Add what ``rows`` made; raises ``RemoteProtocolError`` if it is malformed."""
        for _ in range(reader.count(53)):
            txn, session_id = read_id(reader), reader.int64()
            texts = [text.decode() for text in reader.strings()]
            identities = tuple(zip(texts[::2], texts[1::2], strict=False))
            time_ms, parts = reader.int64(), reader.string()
            exclusive, shared = reader.strings(), reader.strings()
            is_hand_over, mark = reader.boolean(), reader.int64()
            asker = (session_id, identities, time_ms)
            self.add(txn, Prepared(*asker, parts, exclusive, shared, is_hand_over, mark))
        for _ in range(reader.count(32)):
            txn = read_id(reader)
            self.committed[txn] = Committed(reader.int64(), reader.string(), reader.int64())
        for _ in range(reader.count(12)):
            session_id = reader.int64()
            self.aborted[session_id] = read_longs(reader)


def size_of(prepared: Prepared) -> int:
    """What a transaction counts towards ``PREPARED_BYTES_MAX``."""
    paths = sum([len(path) for path in prepared.exclusive + prepared.shared])
    return len(prepared.parts) + paths + sum([len(name) for _, name in prepared.identities])
