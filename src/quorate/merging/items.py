"""Keys, elements and values as JSON. What another replica would read differently is refused."""

import json
import re
from datetime import UTC, date, datetime
from enum import Enum
from inspect import isabstract
from types import UnionType
from typing import Annotated, Any, Final, Unpack, get_origin, is_protocol

import msgspec
from msgspec.inspect import CustomType, type_info

from quorate.errors import RemoteProtocolError, UsageError
from quorate.objects.values.annotations import parts_of
from quorate.objects.values.models import is_model
from quorate.objects.values.records import is_declared
from quorate.objects.values.specs import is_table
from quorate.protocol.merging_rows import split

ITEM_BYTES_MAX: Final = 16_384
DEPTH_MAX: Final = 200
"""Of an item with names, so that its translation fits on the client's stack."""

_PATH: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode
_FOREIGN: Final = re.compile(rb'\{"\$(?:member|code|bit|tuple|fields)":').search  # spelling.py
_FORMS: Final = (object, Any, Annotated, UnionType)
_UNFIT: Final = (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError)


def _fields_of_model(item: Any) -> dict[str, Any]:
    if not is_model(type(item)):
        raise TypeError(f"Encoding objects of type {type(item).__name__} is unsupported")
    return {name: getattr(item, name) for name in type(item).model_fields}


def _model_of(cls: Any, found: Any) -> Any:
    """Build a model without its validators, which have run once and may change a value."""
    if not is_model(cls) or type(found) is not dict:
        return found  # msgspec checks its type
    fields = {}
    for name, each in cls.model_fields.items():
        if name in found:
            text = _ENCODE(found[name])
            fields[name] = msgspec.json.decode(text, type=each.annotation, dec_hook=_model_of)
        elif each.is_required():
            raise ValueError(f"{cls.__name__}.{name} is missing")
    return cls.model_construct(**fields)


_ENCODE: Final = msgspec.json.Encoder(order="deterministic", enc_hook=_fields_of_model).encode


def plain_json(item: object) -> Any:
    """An item as dicts, lists and scalars; raises ``TypeError`` if it cannot be written."""
    return msgspec.json.decode(_ENCODE(item))


class Items:
    """The codec for one annotation; with ``are_keys``, an array of no known type is a tuple."""

    def __init__(self, annotation: Any, field: str, *, are_keys: bool) -> None:
        self.annotation, self.has_names = annotation, False
        try:
            _check_annotation(annotation)
            self._decode = msgspec.json.Decoder(annotation, dec_hook=_model_of).decode
        except RuntimeError:  # from msgspec, for ``takes_self`` of attrs
            raise TypeError("a default depends on self; set it in __attrs_post_init__") from None
        except (NameError, SyntaxError) as error:
            raise TypeError(f"in an annotation, {error}; write a valid type") from None
        self._field, self._are_keys = field, are_keys

    def decode(self, text: bytes) -> Any:
        """Read an item; as plain JSON if it was written with another annotation."""
        try:
            item = self._decode(text)
            # A class whose fields all have defaults would take a foreign record for its own.
            if text[-1] in b"]}" and _FOREIGN(text) and not _FOREIGN(_ENCODE(item)):
                item = msgspec.json.decode(text)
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
        if self.has_names and _is_too_deep(text):
            raise self._refusal(item, f"it is nested more than {DEPTH_MAX} levels deep")
        if (read := self.decode(text)) != item:
            raise self._refusal(item, f"other replicas would read {read!r:.80}; annotate its type")
        return text

    def _refusal(self, item: object, reason: str) -> UsageError:
        return UsageError(f"{self._field} cannot take {item!r:.80}: {reason}")


def _check_annotation(annotation: Any) -> None:
    """Raise ``TypeError`` for a part of an annotation that no item could fit."""
    for hint, where, _, is_cycle in parts_of(annotation, "its item"):
        cls = get_origin(hint) or hint
        if is_cycle or cls is Unpack:
            raise TypeError(f"{where} is recursive or variadic; use a frozen dataclass")
        is_class = isinstance(cls, type) and cls not in _FORMS and "._" not in where
        if not is_class or is_model(cls) or isabstract(cls) or is_protocol(cls):
            continue
        if not (is_declared(cls) or is_table(cls) or issubclass(cls, (tuple, Enum))) and (
            isinstance(type_info(cls), CustomType)
        ):
            advice = "use strings, numbers, dates, tuples, enums and frozen dataclasses"
            raise TypeError(f"{where} cannot be a {cls.__name__}; {advice}")


def path_of(key: bytes) -> list[bytes]:
    """The field and the keys of maps that a row's key names, each as JSON."""
    return [bytes(each) for each in _PATH(key.partition(b" ")[2])]


def _is_too_deep(text: bytes) -> bool:
    if text.count(b"[") + text.count(b"{") <= DEPTH_MAX:
        return False
    level = [msgspec.json.decode(text)]
    for _ in range(DEPTH_MAX):
        parts = [
            it.values() if type(it) is dict else it for it in level if type(it) in (dict, list)
        ]
        level = [each for part in parts for each in part]
    return bool(level)


def _scalar(item: object) -> object:
    if isinstance(item, datetime):
        return (item.astimezone(UTC) if item.tzinfo else item).isoformat(timespec="microseconds")
    return item.isoformat() if isinstance(item, date) else item


def _hashable(item: Any) -> Any:
    if type(item) is dict:
        item = list(item.items())
    return tuple(map(_hashable, item)) if type(item) in (list, tuple) else item
