"""Wire encoding of the study engines' messages, derived from their fields.

One byte of kind, then each field as big-endian u64 values; a table begins with its number of rows.
A message with ``entries`` has the layout of ``raft/codec.py``'s Append.

Invariants:
    * ``decode(encode(m)) == m``
    * ``decode`` of anything else raises RemoteProtocolError
"""

import struct
from collections.abc import Iterator, Mapping
from dataclasses import fields
from itertools import chain, pairwise
from typing import Any

from quorate.consensus.engine import Message
from quorate.consensus.raft import codec as raft
from quorate.consensus.raft.messages import Append
from quorate.consensus.study.history import History
from quorate.consensus.study.messages import Abstain, Canvass, Fetch, Fetched
from quorate.errors import RemoteProtocolError

_NUMBER_BYTES = 8
_RAFT_KINDS = (*range(5, 14), 15, 40, 41, 60, 61)
"""The messages of Raft that these engines use too: not its votes, appends or removal notices."""


def pack_numbers(numbers: list[int]) -> bytes:
    """Encode numbers as u64 values."""
    return struct.pack(f">{len(numbers)}Q", *numbers)


def unpack_numbers(data: bytes) -> tuple[int, ...]:
    """Inverse of ``pack_numbers``; raises ``struct.error`` for a partial number."""
    return struct.unpack(f">{len(data) // _NUMBER_BYTES}Q", data)


def as_append(message: Message) -> Append:
    """A message with entries, in the form that ``raft/`` stores."""
    return Append(*[getattr(message, name) for name in message.__slots__])


def from_append(cls: type[Any], append: Append) -> Message:
    """Inverse of ``as_append``."""
    return cls(
        append.term, append.prev_index, append.prev_term, append.commit_index, append.entries
    )


class Codec:
    """Encodes one engine's messages, given by their kind bytes, and the shared ones."""

    def __init__(self, own: Mapping[int, type[Any]]) -> None:
        self._classes = {64: Canvass, 65: Fetch, 66: Fetched, 67: Abstain, **own}
        self._kinds = {cls: bytes([kind]) for kind, cls in self._classes.items()}

    def encode(self, message: Message) -> bytes:
        """Turn a message into bytes."""
        kind = self._kinds.get(type(message))
        if kind is None:
            return raft.encode(message)
        if "entries" in message.__slots__:
            return kind + raft.encode_append(as_append(message))[1:]
        numbers: list[int] = []
        for name in message.__slots__:
            value = getattr(message, name)
            if isinstance(value, int):
                numbers.append(value)
            else:
                rows = value.ends if isinstance(value, History) else value
                numbers += (len(rows), *chain.from_iterable(rows))
        return kind + pack_numbers(numbers)

    def decode(self, data: bytes) -> Message:
        """Turn bytes into a message.

        Raises:
            RemoteProtocolError: the bytes are not a valid message; nothing happened.
        """
        if not data:
            raise RemoteProtocolError("an empty message")
        cls = self._classes.get(data[0])
        if cls is None:
            if data[0] not in _RAFT_KINDS:
                raise RemoteProtocolError(f"unknown kind of message {data[0]}")
            return raft.decode(data)
        if "entries" in cls.__annotations__:
            return from_append(cls, raft.decode_append(data))
        try:
            numbers = iter(unpack_numbers(data[1:]))
            values = [_read(str(field.type), numbers) for field in fields(cls)]
        except struct.error, StopIteration:
            raise RemoteProtocolError(f"{cls.__name__} of {len(data)} bytes is cut off") from None
        if next(numbers, None) is not None:
            raise RemoteProtocolError(f"trailing bytes after {cls.__name__}")
        return cls(*values)


def _read(annotation: str, numbers: Iterator[int]) -> Any:
    """Read one field: a number, a flag, a History or a table of pairs."""
    number = next(numbers)
    if annotation == "int":
        return number
    if annotation == "bool":
        if number > 1:
            raise RemoteProtocolError(f"a flag of {number}")
        return bool(number)
    rows = [(next(numbers), next(numbers)) for _ in range(number)]
    if annotation != "History":
        return tuple(rows)
    if not rows or any(a[0] >= b[0] or a[1] > b[1] for a, b in pairwise(rows)):
        raise RemoteProtocolError("a history that is empty or out of order")
    return History(tuple(rows))
