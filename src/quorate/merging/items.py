"""Keys, elements and values as JSON. What another replica would read differently is refused."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from typing import Any, Final

import msgspec

from quorate.errors import RemoteProtocolError, UsageError
from quorate.protocol.merging_rows import split

ITEM_BYTES_MAX: Final = 16_384

_ENCODE: Final = msgspec.json.Encoder(order="deterministic").encode
_PATH: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode
_UNFIT: Final = (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError)


class Items:
    """The codec for one annotation; with ``are_keys``, an array of no known type is a tuple."""

    def __init__(self, annotation: Any, field: str, *, are_keys: bool) -> None:
        self._decode = msgspec.json.Decoder(annotation).decode
        self._field, self._are_keys = field, are_keys

    def decode(self, text: bytes) -> Any:
        """Read an item; as plain JSON if it was written with another annotation."""
        try:
            item = self._decode(text)
        except Exception:  # also those of its class
            item = msgspec.json.decode(text)
        return _hashable(item) if self._are_keys else item

    def encode(self, item: object) -> bytes:
        """Write an item; raises ``UsageError`` unless it fits the annotation."""
        try:
            text = _ENCODE(self._decode(_ENCODE(item)))  # 1 and 1.0 are one key among floats
        except _UNFIT as error:
            raise self._refusal(item, str(error)) from None
        return self._checked(item, text)

    def encode_ordered(self, item: object) -> bytes:
        """Write an item so that nodes order it as Python does."""
        try:
            plain = [*map(_scalar, item)] if isinstance(item, tuple) else _scalar(item)
            text = json.dumps(plain, separators=(",", ":")).encode()
            split(b"max x\t" + text)
            self._decode(b"0" if isinstance(item, float) else text)
        except (*_UNFIT, RemoteProtocolError):
            reason = "it takes int, finite float, str, dates or flat tuples of those, as annotated"
            raise self._refusal(item, reason) from None
        return self._checked(item, text)

    def _checked(self, item: object, text: bytes) -> bytes:
        if len(text) > ITEM_BYTES_MAX:
            raise self._refusal(item, f"it has more than {ITEM_BYTES_MAX:,} bytes as JSON")
        if (read := self.decode(text)) != item:
            raise self._refusal(item, f"other replicas would read {read!r:.80}; annotate its type")
        return text

    def _refusal(self, item: object, reason: str) -> UsageError:
        return UsageError(f"{self._field} cannot take {item!r:.80}: {reason}")


def path_of(key: bytes) -> list[bytes]:
    """The field and the keys of maps that a row's key names, each as JSON."""
    return [bytes(each) for each in _PATH(key.partition(b" ")[2])]


def _scalar(item: object) -> object:
    if isinstance(item, datetime):
        return (item.astimezone(UTC) if item.tzinfo else item).isoformat(timespec="microseconds")
    return item.isoformat() if isinstance(item, date) else item


def _hashable(item: Any) -> Any:
    if type(item) is dict:
        item = list(item.items())
    return tuple(map(_hashable, item)) if type(item) in (list, tuple) else item
