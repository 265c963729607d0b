"""Encoding of BATCH entries: the leader's time and numbered sub-batches of client requests.

A *sub-batch* is what the clients of one node sent in one turn of that node. Its origin encodes it
once; the leader joins sub-batches into an entry without decoding them; every node splits them
at apply. So the bytes a client sent are the bytes in the peer message, in the write-ahead
log and at apply: they are never re-encoded.

    entry payload = time_ms u64, then sub-batches to the end
    sub-batch     = node u32, incarnation u64, number u64, length u32, payload

Instead of sub-batches an entry may hold one *note* of the leader (``log_state.py``). It is shorter
than any sub-batch, which tells the two apart. Releases without notes stop at one, because skipping
it would change the meaning of all later entries.

Invariants:
    * ``number`` counts 1, 2, 3 ... within one incarnation of one node
    * entry times never decrease (see Replica)
"""

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from quorate.errors import RemoteProtocolError

_TIME: Final = struct.Struct(">Q")
_TIME_BYTES: Final = _TIME.size
_HEADER: Final = struct.Struct(">IQQI")
HEADER_BYTES: Final = _HEADER.size
_ENTRY_BYTES_MIN: Final = _TIME_BYTES + HEADER_BYTES


@dataclass(slots=True, init=False)
class SubBatch:
    """One decoded sub-batch."""

    node: int
    incarnation: int
    number: int
    payload: bytes

    def __init__(self, node: int, incarnation: int, number: int, payload: bytes) -> None:
        self.node = node
        self.incarnation = incarnation
        self.number = number
        self.payload = payload

    @property
    def raw(self) -> bytes:
        """The encoded form, header included."""
        return encode_sub_batch(self.node, self.incarnation, self.number, self.payload)


def encode_sub_batch(node: int, incarnation: int, number: int, payload: bytes) -> bytes:
    """Encode one sub-batch, header first."""
    return _HEADER.pack(node, incarnation, number, len(payload)) + payload


def read_sub_batch(data: bytes, offset: int) -> SubBatch:
    """Decode the sub-batch at ``offset``.

    Raises:
        RemoteProtocolError: it is cut short.
    """
    body = offset + HEADER_BYTES
    if body > len(data):
        raise RemoteProtocolError("a sub-batch header is cut short")
    header: tuple[int, int, int, int] = _HEADER.unpack_from(data, offset)
    node, incarnation, number, length = header
    if body + length > len(data):
        raise RemoteProtocolError(f"a sub-batch of {length} bytes is cut short")
    return SubBatch(node, incarnation, number, data[body : body + length])


def iterate_sub_batches(data: bytes, offset: int = 0) -> Iterator[SubBatch]:
    """Decode concatenated sub-batches.

    Raises:
        RemoteProtocolError: the lengths do not add up. Sub-batches yielded earlier are intact.
    """
    while offset < len(data):
        sub = read_sub_batch(data, offset)
        yield sub
        offset += HEADER_BYTES + len(sub.payload)


def origins_of(payload: bytes) -> Iterator[tuple[int, int]]:
    """Node and incarnation of each sub-batch of an entry, without decoding the payloads.

    Raises:
        RemoteProtocolError: the lengths do not add up.
    """
    if note_in(payload):
        return
    offset, end = _TIME_BYTES, len(payload)
    while offset + HEADER_BYTES <= end:
        node, incarnation, _, length = _HEADER.unpack_from(payload, offset)
        yield node, incarnation
        offset += HEADER_BYTES + length
    if offset != end:
        raise RemoteProtocolError("a sub-batch is cut short")


def encode_entry(time_ms: int, sub_batches: Sequence[bytes]) -> bytes:
    """Join encoded sub-batches into the payload of one entry."""
    return b"".join([_TIME.pack(time_ms), *sub_batches])


def encode_note(time_ms: int, note: bytes) -> bytes:
    """The payload of an entry with a note and nothing else; a long one is a batch of node 0."""
    assert note
    is_short = len(note) < HEADER_BYTES
    return _TIME.pack(time_ms) + (note if is_short else encode_sub_batch(0, 0, 0, note))


def decode_entry(payload: bytes) -> tuple[int, list[SubBatch]]:
    """Return the leader's time in ms and the sub-batches of an entry.

    A note is returned as a batch of the reserved node id 0; it must not reach the state machine.

    Raises:
        RemoteProtocolError: the lengths do not add up.
    """
    if len(payload) < _ENTRY_BYTES_MIN:
        if len(payload) < _TIME_BYTES:
            raise RemoteProtocolError("an entry payload is cut short")
        note = note_in(payload)
        return _TIME.unpack_from(payload)[0], [SubBatch(0, 0, 0, note)] if note else []
    found: list[SubBatch] = []
    offset = _TIME_BYTES
    while offset < len(payload):
        sub = read_sub_batch(payload, offset)
        found.append(sub)
        offset += HEADER_BYTES + len(sub.payload)
    return _TIME.unpack_from(payload)[0], found


def time_of(payload: bytes) -> int:
    """The leader's time in an entry's payload."""
    return int.from_bytes(payload[:_TIME_BYTES], "big")


def first_note_in(payload: bytes) -> bytes:
    """The batch of node 0 with which an entry's payload begins; empty if there is none."""
    if len(payload) < _ENTRY_BYTES_MIN or _HEADER.unpack_from(payload, _TIME_BYTES)[0]:
        return b""
    return read_sub_batch(payload, _TIME_BYTES).payload


def note_in(payload: bytes) -> bytes:
    """The note in an entry's payload; empty if there is none."""
    return payload[_TIME_BYTES:] if len(payload) < _ENTRY_BYTES_MIN else b""
