"""Encodes and decodes the arguments and results that pass between a caller and a node.

A value goes in plain form (``plain_form.py``) if that gives the receiver what was sent, or what
the annotation asks for, such as a list for a tuple. Otherwise it goes in *exact form*: ``EXACT``,
a byte that msgpack never uses, and then the encoding of ``values.Packer``. Enums and NamedTuples
always do (``named_form.py``): an edit would give another meaning to numbers and positions.

A plain result with instances begins with a length of 32 bits if they have all the fields of the
sender's classes. If the receiver misses one, the cause is then an edit, and no wrong annotation.
"""

import sys
from collections import abc
from contextlib import suppress
from datetime import datetime, time
from enum import Enum
from functools import cached_property
from itertools import islice
from types import ModuleType
from typing import Any, Final, get_args, get_origin

import msgspec

from quorate.errors import InvalidClass
from quorate.objects import codec
from quorate.objects.declare import DROPS
from quorate.objects.misread import has_recursive_alias, is_misbound, is_misread, origins_in
from quorate.objects.named_form import NAMED, NamedReader, NamedWriter
from quorate.objects.own_files import code_of
from quorate.objects.plain_form import (
    TEXTS,
    UNKNOWN,
    Shape,
    TooLarge,
    Writer,
    pin_defaults,
    records_in,
    shape_of,
    unknown_field,
)
from quorate.objects.values import EQUAL_HASHES_MAX, Packer, Unfit, check_collisions, plain_packed
from quorate.objects.values.annotations import refusals
from quorate.objects.values.conversion import ClassLost
from quorate.objects.values.format import MISFIT, renamed
from quorate.objects.values.records import ABSENT, Catalog
from quorate.objects.values.specs import UNREADABLE
from quorate.objects.wire import ANSWER_BYTES_MAX

EXACT: Final = b"\xc1"

_NAMES_BYTES_MAX: Final = 80 << 10
"""How far names may take a command's result beyond its limit, which applies to the plain form."""

_WIDE_HEADS: Final = {
    **{0x80 + n: (b"\xdf" + n.to_bytes(4)) for n in range(16)},
    **{0x90 + n: (b"\xdd" + n.to_bytes(4)) for n in range(16)},
    0xDE: b"\xdf\0\0",
    0xDC: b"\xdd\0\0",
}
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
        is_stub: the method has no body, so the other side has classes that this one never had.

    Attributes:
        is_plain: msgspec can decode the annotation, so feature level 1 accepts it.
        needs_names: although it can, values go in exact form.
        marks_results: plain results may begin with a length of 32 bits.
        has_zones: it is plain, and has a type whose time zone the plain form may lose.
        flat_record: the annotated class, if ``pack_flat`` can take its instances; else None.
        keys: decoders for the types of dict keys and set members that are open to hash flooding.

    Raises:
        InvalidClass: no value of this annotation can be sent.
    """

    def __init__(
        self, hint: Any, where: str, owner: type, *, is_level_2: bool = False, is_stub: bool = False
    ) -> None:
        self.is_stub = is_stub
        self.hint, self._where, self.owner, self.is_level_2 = hint, where, owner, is_level_2
        self.is_plain = _is_plain(hint)
        origins = origins_in(hint) if self.is_plain and not is_level_2 else []
        self.shape = shape_of(hint, origins) if self.is_plain else UNKNOWN
        self._is_misbound = any(map(is_misbound, origins))
        self._is_misread = self._is_misbound or any(map(is_misread, origins))
        self.has_zones = datetime in origins or time in origins
        self.decode = codec.decoder(hint).decode if self.is_plain else self._packer.from_plain
        self.keys = [codec.decoder(it).decode for it in _key_hints(hint)] if self.is_plain else []
        self.needs_names = self.shape.needs_names and not is_level_2
        is_flat = _is_flat_record(self.shape) and not (self.needs_names or self._is_misread)
        self.flat_record = self.shape.mapping if is_flat else None
        self._forms: dict[Any, bytes] = {}
        self._is_direct = self.needs_names and not (self.shape.has_hook or self.shape.has_limits)
        self._is_direct &= not self._is_misread
        self.marks_results = self.shape.has_fields and not is_level_2
        self._members: dict[bytes, Any] = {}
        self._takes_iterable = (get_origin(hint) or hint) in _ITERABLES

    @cached_property
    def _packer(self) -> Packer:
        return Packer(self.hint, self._where, modules_of(self.owner), is_level_2=self.is_level_2)

    @cached_property
    def catalog(self) -> Catalog:
        """The classes that its values may have."""
        try:
            return self._packer.catalog
        except InvalidClass:  # a part of the annotation that only msgspec knows
            return Catalog(())

    @cached_property
    def _can_name(self) -> bool:
        try:
            return self.needs_names and bool(self._packer)
        except InvalidClass:  # a part of the annotation that only msgspec knows
            return False

    def refusals(self) -> list[str]:
        """Why new code must not have this annotation, although stored calls can be decoded."""
        return refusals(self.hint, self._where, lambda: self.catalog)

    # ---- sending -------------------------------------------------------------------------------

    def pack(
        self, value: Any, size_max: int, *, prefers_exact: bool = False, is_result: bool = False
    ) -> bytes:
        """Encode a value as plain msgpack if that suffices, else with its types. Raises Unfit."""
        if self._is_direct and value is not None:
            data = self._named(value, size_max, is_decoded=False)
            if 0 < len(data) <= size_max:
                return data
        data = b""
        if self.is_plain and not self._is_misbound:
            data, writer = self._encode_plain(value, size_max, is_untyped=self.hint is Any)
            prefers_exact |= self._is_misread or (is_result and writer.has_more_keys)
            if data and writer.has_more_attributes and not (prefers_exact or writer.is_coerced):
                prefers_exact = not self._survives(value, data, size_max)
            if data and (writer.is_coerced or (writer.is_exact and not prefers_exact)):
                if self.needs_names and value is not None:
                    if self.shape.has_fields and not is_result:
                        self.decode(data)
                        self.check_fields(codec.decode(data))
                    return self._by_names(value, data, size_max, is_result, writer.is_coerced)
                if is_result and self.marks_results:
                    return self.marked_result(data, size_max, writer.is_coerced)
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

    def _survives(self, value: Any, plain: bytes, size_max: int) -> bool:
        """Whether decoding restores the attributes that are no fields, as a hook may."""
        try:
            return self.pack_exact(self.decode(plain), size_max) == self.pack_exact(value, size_max)
        except (Unfit, *codec.UNFIT):
            return True  # the exact form is no better

    def _by_names(
        self, value: Any, plain: bytes, size_max: int, is_result: bool, is_coerced: bool
    ) -> bytes:
        """Encode exactly what a receiver with this code would make of the plain form."""
        try:
            taken = self.decode(plain)
        except codec.UNFIT:
            if not is_result:
                raise
            return plain  # a wrong annotation does not fail a command
        size_max += _NAMES_BYTES_MAX if size_max <= ANSWER_BYTES_MAX else 0
        data = b""
        if not self.shape.has_hook or self._is_settled(taken, size_max):
            data = self._named(taken, size_max, is_decoded=True)
        if self.shape.has_hook and not is_coerced and self.plain(taken, size_max) != plain:
            taken, data = value, b""  # ``__post_init__`` has changed it a second time
        if 0 < len(data) <= size_max:
            return data
        try:
            return self.pack_exact(taken, size_max, is_checked=False)
        except Unfit as error:
            if error.size_bytes:
                raise
        return plain  # only msgspec can carry it

    def _named(self, value: Any, size_max: int, *, is_decoded: bool) -> bytes:
        if not self._can_name:
            return b""
        writer = NamedWriter(self._packer.catalog, self._forms, size_max, is_decoded=is_decoded)
        return writer.pack(value, self.shape)

    def _is_settled(self, value: Any, size_max: int) -> bool:
        """Whether ``__post_init__`` may run again."""
        plain = self.plain(value, size_max)
        try:
            return self.plain(self.decode(plain), size_max) == plain
        except Exception:
            return False

    def marked_result(self, data: bytes, size_max: int, is_coerced: bool) -> bytes:
        """Mark a plain result if its instances are of the annotated classes."""
        if not is_coerced:
            wide = _WIDE_HEADS.get(data[0], data[:1]) + data[1:]
            return wide if len(wide) <= size_max else data
        try:
            self._check_result(codec.decode(data))
        except Unfit:  # a dict that stands for an instance must not look like an edited one
            with suppress(Unfit, *codec.UNFIT):
                return self.pack_exact(self.decode(data), size_max, is_checked=False)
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
        if len(getattr(value, "__dict__", ())) > len(found) and not self.is_level_2:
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
        """Encode a value for a caller that has sent plain msgpack, and may read only that.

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
        writer = Writer(size_max, is_level_2=self.is_level_2)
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
            if data[:2] == NAMED and (value := self._unpack_named(data, False)) is not ABSENT:
                return value
            try:
                return self._packer.unpack(data[1:])
            except Unfit:  # the caller may run another version of the class
                is_named = data[:2] == NAMED and not self.is_level_2
                return self._packer.convert(data[1:], may_drop=False, by_annotation=is_named)
        codec.check_depth(data)
        self.check_keys(data)
        value = self.decode(data)
        if self.shape.has_fields:
            self.check_fields(codec.decode(data))
            self.pin_defaults(value)
        return value

    def pin_defaults(self, value: Any) -> None:
        """Give a decoded argument the defaults of the fields that its sender lacks."""
        if self.shape.has_defaults and not self.is_level_2:
            pin_defaults(value, self.shape)

    def _unpack_named(self, data: bytes, is_result: bool) -> Any:
        """Decode an exact form as the annotation alone asks; ABSENT if it does not fit."""
        if self._members and data in self._members:
            return self._members[data]
        if self.is_level_2 or not self.is_plain:
            return ABSENT
        reader = NamedReader()
        if not (plain := reader.plain(data, self.shape)):
            return ABSENT
        if self.keys and not is_result:
            self.check_keys(plain)
        try:
            value = self.decode(plain)
            if reader.has_other_fields:
                if self.shape.has_field_infos:
                    return ABSENT
                (self._check_result if is_result else self.check_fields)(codec.decode(plain))
                pin_defaults(value, self.shape)
        except (Unfit, msgspec.DecodeError) as error:
            if error.__cause__ and self.shape.has_hook and not is_result:
                raise  # ``__post_init__`` has refused it
            return ABSENT
        if isinstance(value, Enum) and len(self._members) < _MEMBERS_MAX and len(data) < 500:
            self._members[data] = value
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
            value = codec.decode(data)
            if data[0] in b"\xdd\xdf" and not self.is_stub:
                self._check_result(value)
            if type(error) is Unfit and error.reason != MISFIT:
                raise
            return value
        if self.shape.has_defaults and not _encodes_as(value, data):
            self._check_result(codec.decode(data))
        return value

    def _exact_result(self, data: bytes) -> Any:
        if data[:2] == NAMED and (value := self._unpack_named(data, True)) is not ABSENT:
            return value
        try:
            with suppress(Unfit):
                return self._packer.unpack(data[1:])
            return self._packer.convert(data[1:], may_drop=True, by_annotation=data[:2] == NAMED)
        except InvalidClass:  # a part of the annotation that only msgspec knows
            return untyped(data)
        except Unfit as error:
            with suppress(Unfit):
                return self._packer.unpack(data[1:], is_checked=False)
            if not (self.is_stub and isinstance(error, ClassLost)):
                raise
            if not self.is_plain:
                return self._packer.convert(data[1:], may_drop=True, by_annotation=True)
            if not self.needs_names:
                return self.unpack_result(plain_packed(data[1:]))
            if (value := self._unpack_named(data, True)) is ABSENT:
                raise
            return value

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


def _is_plain(hint: Any) -> bool:
    try:
        return not (has_recursive_alias(hint) or codec.why_unfit(hint, "", may_be_any=True))
    except UNREADABLE:  # ``Packer`` says what is wrong, and where
        return False


def _encodes_as(value: Any, data: bytes) -> bool:
    try:
        plain = codec.encode(value)
        return data in (plain, _WIDE_HEADS.get(plain[0], b"") + plain[1:])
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
