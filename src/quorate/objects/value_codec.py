"""Encodes and decodes the arguments and results that pass between a caller and a node.

A value goes in plain form (``plain_form.py``) if that gives the receiver what was sent, or what
the annotation asks for, such as a list for a tuple. Otherwise it goes in *exact form*: ``EXACT``,
a byte that msgpack never uses, and then the encoding of ``values.Packer``. Enums and NamedTuples
always do: their plain forms are numbers and positions, to which an edit gives another meaning.
"""

from __future__ import annotations

import sys
from collections import abc
from contextlib import suppress
from enum import Enum
from functools import cached_property
from itertools import islice
from types import ModuleType
from typing import Any, Final, get_args, get_origin

import msgspec

from quorate.errors import InvalidClass
from quorate.objects import codec
from quorate.objects.declare import DROPS
from quorate.objects.own_files import code_of
from quorate.objects.plain_form import (
    TEXTS,
    UNKNOWN,
    Shape,
    TooLarge,
    Writer,
    records_in,
    shape_of,
    unknown_field,
)
from quorate.objects.values import EQUAL_HASHES_MAX, Packer, Unfit, check_collisions, plain_packed
from quorate.objects.values.format import MISFIT, renamed

EXACT: Final = b"\xc1"

_MEMBERS_MAX: Final = 256
_VIEWS: Final = (abc.KeysView, abc.ValuesView, abc.ItemsView, range)
_ITERABLES: Final = (abc.Iterable, abc.Collection, abc.Reversible)


class ValueCodec:
    """Encodes and decodes the values of one parameter of a method, or of its result.

    Args:
        hint: the type annotation of the parameter or result.
        where: how error messages name the parameter or result.
        owner: the replicated class; values may be instances of any class in its source files.
        is_level_2: it is for calls that run in every node, and so does what release 0.2 does.

    Attributes:
        is_plain: msgspec can decode the annotation, so feature level 1 accepts it.
        needs_names: although it can, values go in exact form.
        flat_record: the annotated class, if ``pack_flat`` can take its instances; else None.
        keys: decoders for the types of dict keys and set members that are open to hash flooding.

    Raises:
        InvalidClass: no value of this annotation can be sent.
    """

    def __init__(self, hint: Any, where: str, owner: type, *, is_level_2: bool = False) -> None:
        self.hint, self._where, self.owner, self.is_level_2 = hint, where, owner, is_level_2
        self.is_plain = not codec.why_unfit(hint, where, may_be_any=True)
        self.shape = shape_of(hint) if self.is_plain else UNKNOWN
        self.decode = codec.decoder(hint).decode if self.is_plain else self._packer.from_plain
        self.keys = [codec.decoder(it).decode for it in _key_hints(hint)] if self.is_plain else []
        self.needs_names = self.shape.needs_names and not is_level_2
        is_flat = _is_flat_record(self.shape) and not self.needs_names
        self.flat_record = self.shape.mapping if is_flat else None
        self._packed_members: dict[int, bytes] = {}
        self._members: dict[bytes, Any] = {}
        self._takes_iterable = (get_origin(hint) or hint) in _ITERABLES

    @cached_property
    def _packer(self) -> Packer:
        return Packer(self.hint, self._where, modules_of(self.owner), is_level_2=self.is_level_2)

    def _note_member(self, value: Any, data: bytes) -> None:
        """Cache the encoding of a value that is just an enum member."""
        if isinstance(value, Enum) and len(self._members) < _MEMBERS_MAX and len(data) < 500:
            self._members[data] = value

    # ---- sending -------------------------------------------------------------------------------

    def pack(
        self, value: Any, size_max: int, *, prefers_exact: bool = False, is_result: bool = False
    ) -> bytes:
        """Encode a value as plain msgpack if that suffices, else with its types. Raises Unfit."""
        if (
            self.needs_names
            and 0 < len(data := self._packed_members.get(id(value), b"")) <= size_max
        ):
            return data
        data = b""
        if self.is_plain:
            data, writer = self._encode_plain(value, size_max, is_untyped=self.hint is Any)
            if data and (writer.is_coerced or (writer.is_exact and not prefers_exact)):
                # A dict that stands for an instance must not look like one of an edited class.
                is_loose = writer.is_coerced and is_result and self.shape.has_fields
                if (self.needs_names and value is not None) or (is_loose and not self.is_level_2):
                    if self.shape.has_fields and not is_result:
                        self.decode(data)
                        self.check_fields(codec.decode(data))
                    return self._by_names(value, data, size_max, is_result, writer.is_coerced)
                return data
        elif self._takes_iterable and isinstance(value, _VIEWS):
            value = list(islice(value, size_max))
        try:
            return self.pack_exact(value, size_max)
        except Unfit:
            if not data:
                raise
        # Fall back to the annotated type: a subclass that only the sender has becomes its base.
        if self.needs_names:
            return self._by_names(value, data, size_max, is_result, True)
        if self.shape.has_fields and unknown_field(codec.decode(data), self.shape):
            with suppress(*codec.UNFIT):
                return self.plain(self.decode(data), size_max) or data
        return data

    def _by_names(
        self, value: Any, plain: bytes, size_max: int, is_result: bool, is_coerced: bool
    ) -> bytes:
        """Encode exactly what a receiver with this code would make of the plain form."""
        try:
            taken = self.decode(plain)
        except codec.UNFIT:
            if not is_result:
                raise
            with suppress(Unfit):  # a wrong annotation does not fail a command
                return self.pack_exact(value, size_max, is_checked=False)
            return self.pack_exact(codec.decode(plain), size_max, is_checked=False)
        if self.shape.has_hook and not is_coerced and self.plain(taken, size_max) != plain:
            taken = value  # ``__post_init__`` has changed it a second time
        data = self.pack_exact(taken, size_max, is_checked=False)
        self._note_member(taken, data)
        if data in self._members:
            self._packed_members[id(taken)] = data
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

    def pack_exact(self, value: Any, size_max: int, *, is_checked: bool = True) -> bytes:
        """Encode a value in the exact form, which preserves all of its types. Raises Unfit."""
        try:
            return EXACT + self._packer.pack(value, size_max - 1, is_checked=is_checked)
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
                return self._unpack_exact(data)
            except Unfit:  # the caller may run another version of the class
                return self._packer.convert(data[1:], may_drop=False)
        codec.check_depth(data)
        self.check_keys(data)
        value = self.decode(data)
        if self.shape.has_fields:
            self.check_fields(codec.decode(data))
        return value

    def _unpack_exact(self, data: bytes) -> Any:
        value = self._members.get(data) if self._members else None
        if value is None:
            value = self._packer.unpack(data[1:])
            if self.needs_names:
                self._note_member(value, data)
            elif isinstance(value, Enum) and self.shape.is_closed and not self.is_level_2:
                value = self._packer.convert(data[1:], may_drop=False)  # this code takes its value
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
        """Decode a method's result; one that only violates its annotation is returned as it is.

        Raises:
            Unfit: it comes from other code, and would have another meaning in this one.
        """
        if data[:1] == EXACT:
            return self._exact_result(data)
        try:
            value = self.decode(data)
        except (msgspec.DecodeError, Unfit) as error:
            self._check_result(value := codec.decode(data))
            if type(error) is Unfit and error.reason != MISFIT:
                raise
            return value
        if self.shape.has_defaults and not _encodes_as(value, data):
            self._check_result(codec.decode(data))
        return value

    def _exact_result(self, data: bytes) -> Any:
        try:
            with suppress(Unfit):
                return self._unpack_exact(data)
            return self._packer.convert(data[1:], may_drop=True)
        except InvalidClass:  # a part of the annotation that only msgspec knows
            return untyped(data)
        except Unfit:
            with suppress(Unfit):
                return self._packer.unpack(data[1:], is_checked=False)
            raise

    def _check_result(self, decoded: Any) -> None:
        """Raise if a plain result lacks a field that has no default or may have been renamed."""
        unknown, missing, needed = set[str](), set[str](), set[str]()
        for given, shape in records_in(decoded, self.shape):
            if shape.mapping and given.keys() != (fields := (shape.fields or {}).keys()):
                name, dropped = shape.mapping.__name__, getattr(shape.mapping, DROPS, ())
                unknown.update(f"{name}.{it}" for it in given.keys() - fields if it not in dropped)
                missing.update(f"{name}.{it}" for it in fields - given.keys())
                needed.update(f"{name}.{it}" for it in shape.required if it not in given)
        if unknown and missing:
            raise renamed(min(unknown), min(missing), self._where)
        if needed:
            raise Unfit(f"lacks the field {min(needed)}; give it a default", self._where)


def _encodes_as(value: Any, data: bytes) -> bool:
    try:
        return codec.encode(value) == data
    except codec.UNFIT:
        return False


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
