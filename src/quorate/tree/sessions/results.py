"""Stored replies of exactly-once commands, used to answer retries.

One ``Results`` per session that uses them (dissertation §6.3; RIFL, SOSP '15) maps a serial number
to its first reply, from the zxid field on. Every command carries the client's lowest unanswered
serial. Replies below it are discarded, and commands below it are refused, because their outcome is
no longer known. The log entry that ends the session discards them all.

This is replicated state, so all limits are constants, equal on all nodes.

Invariants:
    * every serial kept is at or above ``first_unanswered``, which never falls
    * a serial's answer never changes while it is kept
    * ``size_bytes`` and ``total`` are sums over the stored results
"""

from struct import Struct
from typing import Final, NamedTuple

from quorate.errors import RemoteProtocolError
from quorate.tree.store.znode import hash_record

RESULTS_MAX: Final = 1_024
"""Maximum results stored per session; further commands are refused without being executed."""

RESULT_BYTES_MAX: Final = 256 * 1024
"""Maximum bytes of replies stored per session; the last one admitted may exceed it."""

AUDITED: Final = b"\xff"
"""Precedes an answer that may show an object, and so differ by node; no zxid begins like this."""

_MASK: Final = 2**64 - 1
_HEAD: Final = Struct(">qqII")  # session, first unanswered serial, number of results, size
_RESULT: Final = Struct(">qII")  # serial, checksum of the command, length of the answer
_DIGEST: Final = Struct(">qQI")


class Result(NamedTuple):
    """One answer.

    Attributes:
        checksum: CRC-32 of the command, to tell a retry from another command.
        answer: zxid, error and body of the reply.
    """

    checksum: int
    answer: bytes


class Results:
    """The replies to commands that one session may still retry.

    Attributes:
        first_unanswered: as last reported by the client; serials below are settled.
        by_serial: results by serial.
        size_bytes: of all answers.
        total: sum of the results' hashes, for the digest.
    """

    __slots__ = ("by_serial", "first_unanswered", "size_bytes", "total")

    def __init__(self) -> None:
        self.first_unanswered = 1
        self.by_serial: dict[int, Result] = {}
        self.size_bytes = 0
        self.total = 0

    @property
    def is_full(self) -> bool:
        """Whether the client must acknowledge replies before it sends a new command."""
        return len(self.by_serial) >= RESULTS_MAX or self.size_bytes >= RESULT_BYTES_MAX

    def settle(self, first_unanswered: int) -> None:
        """Discard the replies below this serial, which the client has acknowledged."""
        if first_unanswered <= self.first_unanswered:
            return
        self.first_unanswered = first_unanswered
        for serial in [serial for serial in self.by_serial if serial < first_unanswered]:
            result = self.by_serial.pop(serial)
            self.size_bytes -= len(result.answer)
            self.total = (self.total - _hash(serial, result)) & _MASK

    def keep(self, serial: int, result: Result) -> None:
        """Remember the first answer to a command."""
        assert serial >= self.first_unanswered, "a settled command is refused"
        assert serial not in self.by_serial, "a command is done once"
        self.by_serial[serial] = result
        self.size_bytes += len(result.answer)
        self.total = (self.total + _hash(serial, result)) & _MASK

    def digest_record(self) -> bytes:
        """The contribution of these results to the session's hash."""
        return _DIGEST.pack(self.first_unanswered, self.total, len(self.by_serial))


def _hash(serial: int, result: Result) -> int:
    if result.answer.startswith(AUDITED):
        return serial ^ result.checksum
    head = _RESULT.pack(serial, result.checksum, len(result.answer))
    return hash_record(head + result.answer)


def encode_results(session_id: int, results: Results) -> bytes:
    """Encode one session's results for a snapshot."""
    parts: list[bytes] = []
    for serial, (checksum, answer) in results.by_serial.items():
        parts += (_RESULT.pack(serial, checksum, len(answer)), answer)
    tail = b"".join(parts)
    count = len(results.by_serial)
    return _HEAD.pack(session_id, results.first_unanswered, count, len(tail)) + tail


def decode_results(data: bytes, at: int) -> tuple[int, Results, int]:
    """Read a record at ``data[at:]``: session, results, and where the next one begins.

    Raises:
        struct.error, RemoteProtocolError: the record is malformed.
    """
    session_id, first_unanswered, count, size = _HEAD.unpack_from(data, at)
    at += _HEAD.size
    end = at + size
    if first_unanswered < 1 or end > len(data):
        raise RemoteProtocolError("a record of results has an invalid serial or size")
    results = Results()
    results.first_unanswered = first_unanswered
    for _ in range(count):
        serial, checksum, length = _RESULT.unpack_from(data, at)
        at += _RESULT.size
        stop = at + length
        if stop > end or serial < first_unanswered or serial in results.by_serial:
            raise RemoteProtocolError("a record of results has an invalid result")
        results.keep(serial, Result(checksum, data[at:stop]))
        at = stop
    if at != end:
        raise RemoteProtocolError("a record of results is longer than its results")
    return session_id, results, end
