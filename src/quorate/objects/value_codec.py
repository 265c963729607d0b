"""Encodes and decodes the arguments and results that pass between a caller and a node.

A value goes in plain form (``plain_form.py``) if that gives the receiver what was sent, or what
the annotation asks for, such as a list for a tuple. Otherwise it goes in *exact form*: ``EXACT``,
a byte that msgpack never uses, and then the encoding of ``values.Packer``.
"""

from __future__ import annotations

import sys
from collections import abc
from contextlib import suppress
from functools import cached_property
from itertools import islice
from types import ModuleType
from typing import Any, Final, get_args, get_origin

from quorate.errors import InvalidClass
from quorate.objects import codec
from quorate.objects.own_files import code_of
from quorate.objects.plain_form import (
    TEXTS,
    UNKNOWN,
    Shape,
    TooLarge,
    Writer,
    shape_of,
    unknown_field,
)
from quorate.objects.values import EQUAL_HASHES_MAX, Packer, Unfit, check_collisions, plain_packed

EXACT: Final = b"\xc1"

_VIEWS: Final = (abc.KeysView, abc.ValuesView, abc.ItemsView, range)
_ITERABLES: Final = (abc.Iterable, abc.Collection, abc.Reversible)


class ValueCodec:
    """Encodes and decodes the values of one parameter of a method, or of its result.

    Args:
        hint: the type annotation of the parameter or result.
        where: how error messages name the parameter or result.
        owner: the replicated class; values may be instances of any class in its source files.

    Attributes:
        is_plain: msgspec can decode the annotation, so feature level 1 accepts it.
        flat_record: the annotated class, if ``pack_flat`` can take its instances; else None.
        keys: decoders for the types of dict keys and set members that are open to hash flooding.

    Raises:
        InvalidClass: no value of this annotation can be sent.
    """

    def __init__(self, hint: Any, where: str, owner: type) -> None:
        self.hint, self._where, self._owner = hint, where, owner
        self.is_plain = not codec.why_unfit(hint, where, may_be_any=True)
        self.shape = shape_of(hint) if self.is_plain else UNKNOWN
        self.decode = codec.decoder(hint).decode if self.is_plain else self._packer.from_plain
        self.keys = [codec.decoder(it).decode for it in _key_hints(hint)] if self.is_plain else []
        self.flat_record = self.shape.mapping if _is_flat_record(self.shape) else None
        self._takes_iterable = (get_origin(hint) or hint) in _ITERABLES

    @cached_property
    def _packer(self) -> Packer:
        return Packer(self.hint, self._where, modules_of(self._owner))

    # ---- sending -------------------------------------------------------------------------------

    def pack(self, value: Any, size_max: int, *, prefers_exact: bool = False) -> bytes:
        """Encode a value as plain msgpack if that suffices, else with its types. Raises Unfit."""
        data = b""
        if self.is_plain:
            data, writer = self._encode_plain(value, size_max, is_untyped=self.hint is Any)
            if data and (writer.is_coerced or (writer.is_exact and not prefers_exact)):
                return data
        elif self._takes_iterable and isinstance(value, _VIEWS):
            value = list(islice(value, size_max))
        try:
            return self.pack_exact(value, size_max)
        except Unfit:
            if not data:
                raise
        # Fall back to the annotated type: a subclass that only the sender has becomes its base.
        if self.shape.has_fields and unknown_field(codec.decode(data), self.shape):
            with suppress(*codec.UNFIT):
                return self.plain(self.decode(data), size_max) or data
        return data

    def pack_flat(self, value: Any, size_max: int) -> bytes:
        """Fast path of ``pack`` for a dataclass of scalars; return ``b""`` if it does not apply."""
        found = {}
        try:
            for name in self.shape.fields or ():
                each = found[name] = getattr(value, name)
                kind = type(each)
                if kind not in codec.SCALARS or (kind in TEXTS and len(each) > size_max):
                    return b""
            data = codec.encode(found)
        except (*codec.UNFIT, AttributeError):
            return b""
        return data if len(data) <= size_max else b""

    def pack_exact(self, value: Any, size_max: int) -> bytes:
        """Encode a value in the exact form, which preserves all of its types. Raises Unfit."""
        try:
            return EXACT + self._packer.pack(value, size_max - 1)
        except InvalidClass:  # a part of the annotation that only msgspec knows
            raise Unfit("has a value that cannot be encoded", self._where) from None

    def pack_argument(self, value: Any, size_max: int) -> bytes:
        """Like ``pack``, but send an iterator or set as a list if any iterable is accepted."""
        if self._takes_iterable and isinstance(value, (abc.Iterator, abc.Set)):
            value = list(islice(value, size_max))
        return self.pack(value, size_max)

    def pack_plain(self, value: Any, size_max: int) -> bytes:
        """Encode a value for a receiver that may only read plain msgpack, such as an old release.

        The exact form is used only if the value has no plain form.
        """
        return (
            self.plain(value, size_max)
            or self._encode_plain(value, size_max, is_untyped=False)[0]
            or self.pack(value, size_max)
        )

    def plain(self, value: Any, size_max: int) -> bytes:
        """Encode a value as plain msgpack, even if types are lost; ``b""`` if that fails."""
        return self._encode_plain(value, size_max, is_untyped=self.hint is Any)[0]

    def _encode_plain(self, value: Any, size_max: int, *, is_untyped: bool) -> tuple[bytes, Writer]:
        writer = Writer(size_max)
        try:
            data = codec.encode(
                writer.untyped(value) if is_untyped else writer.typed(value, self.shape)
            )
            if len(data) <= size_max:
                return data, writer
        except TooLarge:
            pass
        except (*codec.UNFIT, AttributeError):
            return b"", writer
        raise Unfit(f"would be larger than {size_max:,} bytes", self._where, size_max + 1)

    # ---- receiving -----------------------------------------------------------------------------

    def unpack_argument(self, data: bytes) -> Any:
        """Decode an untrusted argument; raise if it has the wrong type or unknown fields."""
        if data[:1] == EXACT:
            try:
                return self._packer.unpack(data[1:])
            except Unfit:  # the caller may run another version of the class
                return self._packer.convert(data[1:], may_drop=False)
        codec.check_depth(data)
        self.check_keys(data)
        value = self.decode(data)
        if self.shape.has_fields:
            self.check_fields(codec.decode(data))
        return value

    def check_keys(self, data: bytes) -> None:
        """Guard against hash flooding: raise if many keys or set members in ``data`` collide."""
        pending = [codec.decode(data)] if self.keys and len(data) > EQUAL_HASHES_MAX else []
        while pending:
            it = pending.pop()
            if type(it) not in (list, tuple, dict):
                continue
            pending += [*it, *it.values()] if type(it) is dict else it
            for decode in self.keys if len(it) > EQUAL_HASHES_MAX else ():
                keys = []
                with suppress(Exception):  # decoding the set would stop there too
                    for each in it:
                        hash(key := decode(codec.encode(each)))
                        keys.append(key)
                try:
                    check_collisions(keys)
                except Unfit as error:
                    raise error.under(self._where) from None

    def check_fields(self, decoded: Any) -> None:
        """Raise if a decoded plain argument has a field that its annotated class lacks."""
        if path := unknown_field(decoded, self.shape):
            raise Unfit("is not a field", self._where + path[:100])

    def unpack_result(self, data: bytes) -> Any:
        """Decode a method's result; if it does not match the annotation, return built-in values.

        The command has already taken effect, so a mismatch must not look like a failed call.
        """
        if data[:1] == EXACT:
            with suppress(Unfit, InvalidClass):
                return self._packer.unpack(data[1:])
            with suppress(Unfit, InvalidClass):
                return self._packer.convert(data[1:], may_drop=True)
            data = plain_packed(data[1:])
            with suppress(Unfit, *codec.UNFIT):
                return self.decode(data)
        return codec.decode(data)


def untyped(data: bytes) -> Any:
    """Decode a value in plain or exact form into built-in types, without the user's classes."""
    return codec.decode(plain_packed(data[1:]) if data[:1] == EXACT else data)


def _is_flat_record(shape: Shape) -> bool:
    if shape.fields is None or shape.mapping is dict or shape.has_hook:
        return False
    return not any(each.fitting for each in shape.fields.values())


def _key_hints(hint: Any) -> list[Any]:
    found: list[Any] = []
    for _, each in codec.walk_hint(hint, ""):
        while hasattr(each, "__supertype__"):
            each = each.__supertype__
        origin = get_origin(each)
        if isinstance(origin, type) and issubclass(origin, (abc.Set, abc.Mapping)):
            found += [it for it in get_args(each)[:1] if it not in (*codec.SCALARS, *found)]
    return found


def modules_of(cls: type) -> tuple[ModuleType, ...]:
    """Return the project modules that a class depends on; just its own if it has no source."""
    try:
        return code_of(cls).modules
    except InvalidClass:  # a caller needs no source
        return (sys.modules[cls.__module__],) if cls.__module__ in sys.modules else ()
