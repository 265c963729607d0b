"""Arguments and results in *plain form*: msgpack that every release and language can read.

It does not say what types it holds; the receiver's annotation does. A ``Writer`` therefore notes
whether the receiver would get back what was sent.

Invariants:
    * equal values give equal bytes in every process
    * the work for a value is bounded by the size that it may have
"""

import dataclasses
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from datetime import UTC, datetime, time, timezone
from itertools import chain, repeat
from typing import Any, Final, get_origin

from msgspec import Struct, msgpack
from msgspec import inspect as info

from quorate.objects.codec import EXTENSIONS, SCALARS, encode, walk_hint
from quorate.objects.declare import DROPS

_DEPTH_MAX: Final = 100  # a result may wrap the deepest state
_TOO_DEEP: Final = f"a value is nested more than {_DEPTH_MAX} levels deep"
TEXTS: Final = frozenset({str, bytes})
_NUMBERS: Final = SCALARS - TEXTS
_HOOKS: Final = ("__post_init__", "__attrs_post_init__")
_ARRAYS: Final[dict[type, type]] = {
    info.ListType: list,
    info.VarTupleType: tuple,
    info.SetType: set,
    info.FrozenSetType: frozenset,
}
_SCALARS: Final[dict[type, type]] = {
    info.NoneType: type(None),
    info.BoolType: bool,
    info.IntType: int,
    info.FloatType: float,
    info.StrType: str,
    info.BytesType: bytes,
}
_LIMITS: Final = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length")


class TooLarge(Exception):
    """The encoded value would exceed the size limit of its ``Writer``."""


class Shape:
    """Describes the Python types to which an annotation decodes msgpack arrays and maps.

    Attributes:
        array, mapping: the class that an array or a map is decoded to; None if it is refused.
        fitting: the classes whose instances fit the annotation as they are.
        scalars, enums: the annotated scalar types, and the enums.
        places: the shape of each item of a fixed-length tuple.
        fields: the shape of each field of a dataclass, an attrs class or a TypedDict.
        required: the fields without a default.
        has_fields: there are fields at some depth.
        is_repeated: the type occurs more than once in the annotation, perhaps recursively.
        is_flat: the type has fields, but their types have none.
        is_closed: the annotation bounds the nesting depth; set for a whole annotation only.
        has_hook: decoding runs a ``__post_init__`` at some depth; set for a whole annotation only.
        has_limits: ``msgspec.Meta`` constrains some part; set for a whole annotation only.
        has_defaults: a dataclass at some depth has one; set for a whole annotation only.
        has_field_infos: a dataclass is of pydantic, whose defaults msgspec misreads; likewise.
        needs_names: the plain form has numbers or positions for names; likewise.
    """

    def __init__(self) -> None:
        self.array: type | None = None
        self.mapping: type | None = None
        self.fitting: tuple[type, ...] = (object,)
        self.item = self.key = self.value = self
        self.places: list[Shape] | None = None
        self.fields: dict[str, Shape] | None = None
        self.has_hook = self.has_fields = self.is_flat = self.is_closed = self.is_repeated = False
        self.required: list[str] = []
        self.has_defaults = self.needs_names = self.has_limits = self.has_field_infos = False
        self.scalars: frozenset[type] = frozenset()
        self.enums: list[type] = []


UNKNOWN: Final = Shape()
"""The shape of a value that no annotation describes; its parts have this shape too."""

ANY: Final = Shape()
ANY.array, ANY.mapping, ANY.scalars = list, dict, frozenset(SCALARS)


def shape_of(hint: Any, origins: Collection[Any] = ()) -> Shape:
    """Build the ``Shape`` of a msgspec annotation; ``origins`` has the abstract classes in it."""
    known: dict[int, Shape] = {}
    root = _shape(info.type_info(hint), known)
    # msgspec does not tell a Sequence from a list.
    is_abstract = any((get_origin(each) or each) is Sequence for _, each in walk_hint(hint, ""))
    is_abstract |= Sequence in origins or Collection in origins
    root.is_closed = root is not ANY
    for shape in known.values():
        parts = (shape.item, shape.key, shape.value, *(shape.places or ()))
        fields = (shape.fields or {}).values()
        if shape.is_repeated or ANY in (*parts, *fields) or hasattr(shape.mapping, DROPS):
            root.is_closed = False
        shape.is_flat = shape.fields is not None and not any(it.has_fields for it in fields)
        shape.fitting += (tuple,) * (is_abstract and shape.array is list)
        shape.fitting += (frozenset,) * (AbstractSet in origins and shape.array is set)
        root.has_hook |= any(hasattr(shape.mapping, name) for name in _HOOKS)
        root.has_defaults |= shape.mapping is not dict and len(shape.required) < len(fields)
        root.needs_names |= shape.needs_names
        root.has_limits |= shape.has_limits
        root.has_field_infos |= hasattr(shape.mapping, "__pydantic_fields__")
    return root


def _shape(found: info.Type, known: dict[int, Shape]) -> Shape:
    options = list(_options(found))
    if any(isinstance(each, info.AnyType) for each in options):
        return ANY
    if id(found) in known:  # only a record can contain itself
        known[id(found)].has_fields = known[id(found)].is_repeated = True
        return known[id(found)]
    shape = known[id(found)] = Shape()
    shape.item = shape.key = shape.value = UNKNOWN
    for each in options:
        shape.needs_names |= _needs_names(each)
        shape.has_limits |= any(getattr(each, name, None) is not None for name in _LIMITS)
        if type(each) in _SCALARS:
            shape.scalars |= {_SCALARS[type(each)]}
        elif isinstance(each, info.LiteralType) and None in each.values:
            shape.scalars |= {type(None)}
        elif isinstance(each, info.EnumType):
            shape.enums.append(each.cls)
        elif isinstance(each, info.CollectionType):
            shape.array, shape.item = _ARRAYS[type(each)], _shape(each.item_type, known)
        elif isinstance(each, info.TupleType):
            shape.array, shape.places = tuple, [_shape(item, known) for item in each.item_types]
        elif isinstance(each, info.NamedTupleType):
            shape.array = get_origin(each.cls) or each.cls
            shape.places = [_shape(field.type, known) for field in each.fields]
        elif isinstance(each, info.DictType):
            shape.mapping = dict
            shape.key, shape.value = _shape(each.key_type, known), _shape(each.value_type, known)
        elif isinstance(each, (info.DataclassType, info.TypedDictType)):
            cls = get_origin(each.cls) or each.cls
            shape.mapping = dict if isinstance(each, info.TypedDictType) else cls
            shape.fields = {field.name: _shape(field.type, known) for field in each.fields}
            shape.required = [field.name for field in each.fields if field.required]
    shape.fitting = tuple(filter(None, (shape.array, shape.mapping)))
    inner = (shape.item, shape.value, *(shape.places or ()))
    shape.has_fields |= shape.fields is not None or any(each.has_fields for each in inner)
    return shape


def _needs_names(found: info.Type) -> bool:
    if isinstance(found, info.DataclassType):  # msgspec would take ``Field(...)`` for the default
        return hasattr(get_origin(found.cls) or found.cls, "__pydantic_fields__")
    return isinstance(found, (info.EnumType, info.NamedTupleType))


def _options(found: info.Type) -> list[info.Type]:
    if isinstance(found, info.Metadata):
        return _options(found.type)
    if isinstance(found, info.UnionType):
        return [option for each in found.types for option in _options(each)]
    return [found]


def unknown_field(decoded: Any, shape: Shape) -> str:
    """Return the path, such as ``[].price``, of a field that the annotation lacks; else ""."""
    if type(decoded) is not dict:
        for at, each in enumerate(decoded if type(decoded) is list else ()):
            inner = shape.item if shape.places is None else shape.places[at]
            if inner.has_fields and (path := unknown_field(each, inner)):
                return f"[]{path}"
    elif shape.fields is None:
        for each in decoded.values() if shape.value.has_fields else ():
            if path := unknown_field(each, shape.value):
                return f"[]{path}"
    elif not (shape.is_flat and decoded.keys() <= shape.fields.keys()):
        for name, each in decoded.items():
            field = shape.fields.get(name)
            if field is None:
                if name not in getattr(shape.mapping, DROPS, ()):
                    return f".{name}"
            elif field.has_fields and (path := unknown_field(each, field)):
                return f".{name}{path}"
    return ""


def records_in(decoded: Any, shape: Shape) -> Iterator[tuple[dict[Any, Any], Shape]]:
    """Yield each map that stands for an instance, with its shape. The value need not fit."""
    parts: Iterable[tuple[Any, Shape]] = ()
    if type(decoded) is list:
        parts = zip(decoded, shape.places or repeat(shape.item), strict=False)
    elif type(decoded) is dict and shape.fields is None:
        parts = zip(decoded.values(), repeat(shape.value))
    elif type(decoded) is dict and shape.fields is not None:
        parts = ((decoded.get(name), inner) for name, inner in shape.fields.items())
        if shape.mapping is not dict:
            yield decoded, shape
    for each, inner in parts:
        if inner.has_fields:
            yield from records_in(each, inner)


def pin_defaults(value: Any, shape: Shape) -> None:
    """Set the fields that msgspec has left to their class, where an edit would change them."""
    parts: Iterable[tuple[Any, Shape]] = ()
    if isinstance(value, (list, tuple, set, frozenset)):
        parts = zip(value, shape.places or repeat(shape.item), strict=False)
    elif type(value) is dict:
        parts = ((it, (shape.fields or {}).get(key, shape.value)) for key, it in value.items())
    elif type(value) is shape.mapping and shape.fields:
        found = {name: getattr(value, name) for name in shape.fields}
        if hasattr(value, "__dict__") and not getattr(value, "__slots__", ()):
            vars(value).update(found | vars(value))
        parts = zip(found.values(), shape.fields.values(), strict=True)
    for each, inner in parts:
        if inner.has_fields:
            pin_defaults(each, inner)


class Writer:
    """Prepares values for ``codec.encode``; raises ``TooLarge``, or one of ``codec.UNFIT``.

    Args:
        size_max: the limit in bytes for all values together. The count is a lower bound, so the
            caller has to check the encoded size too.
        is_level_2: take every ``time`` for exact, as release 0.2 does; nodes compare results.

    Attributes:
        is_exact: the receiver will get values of the same types.
        is_coerced: a value is not of its annotated class, and decoding will convert it.
        has_more_keys, has_more_attributes: a TypedDict or an instance has more than its fields.
    """

    __slots__ = (
        "_is_level_2",
        "_left",
        "has_more_attributes",
        "has_more_keys",
        "is_coerced",
        "is_exact",
    )

    def __init__(self, size_max: int, *, is_level_2: bool = False) -> None:
        self._left, self._is_level_2 = size_max, is_level_2
        self.is_exact, self.is_coerced = True, False
        self.has_more_keys = self.has_more_attributes = False

    def typed(self, value: Any, shape: Shape, depth: int = 0) -> Any:
        """Prepare a value for a receiver that decodes it with the annotation ``shape``."""
        kind = type(value)
        if kind in _NUMBERS:
            return value
        if kind in TEXTS:
            self._count(len(value), 0)
            return value
        if kind is shape.mapping and kind is not dict and shape.fields is not None:
            return self._record(value, shape.fields, depth)
        if isinstance(value, (list, tuple, set, frozenset)):
            if kind is not shape.array:
                self._note_change(value, shape)
            return self._array(value, shape, depth)
        if isinstance(value, dict):
            if kind is not shape.mapping:
                self._note_change(value, shape)
            elif shape.fields is not None and not self._is_level_2:
                self.has_more_keys |= not value.keys() <= shape.fields.keys()
            return self._map(value, shape, depth)
        if (names := _field_names(kind)) is not None:
            self._note_change(value, shape)
            return self._map({name: getattr(value, name) for name in names}, shape, depth)
        return self._leaf(value, shape)

    def _note_change(self, value: Any, shape: Shape) -> None:
        self.is_exact = False
        self.is_coerced |= not isinstance(value, shape.fitting)

    def _record(self, value: Any, fields: dict[str, Shape], depth: int) -> Any:
        found, size_bytes = {}, len(fields)
        if depth > _DEPTH_MAX:
            raise ValueError(_TOO_DEEP)
        if len(getattr(value, "__dict__", ())) > size_bytes:
            self.has_more_attributes = not self._is_level_2
        for name, inner in fields.items():
            each = found[name] = getattr(value, name)
            if type(each) in TEXTS:
                size_bytes += len(each)
            elif type(each) not in _NUMBERS:
                found[name] = self.typed(each, inner, depth + 1)
        self._count(size_bytes, 0)
        return found

    def _are_scalars(self, values: Iterable[Any]) -> bool:
        """Whether all values are scalars; if so, also count their size against the limit."""
        size_bytes = 0
        for each in values:
            if type(each) in TEXTS:
                size_bytes += len(each)
            elif type(each) not in _NUMBERS:
                return False
        self._count(size_bytes, 0)
        return True

    def _array(self, value: Collection[Any], shape: Shape, depth: int) -> Any:
        self._count(len(value), depth)
        if self._are_scalars(value):
            items = tuple(value)
        else:
            places = shape.places or ()
            shapes = places if len(places) == len(value) else repeat(shape.item)
            items = tuple(map(self.typed, value, shapes, repeat(depth + 1)))
        return tuple(sorted(items, key=encode)) if isinstance(value, (set, frozenset)) else items

    def _map(self, value: dict[Any, Any], shape: Shape, depth: int) -> Any:
        self._count(2 * len(value), depth)
        if type(value) is dict and self._are_scalars(chain(value, value.values())):
            return value
        typed, fields, depth = self.typed, shape.fields or {}, depth + 1
        return {
            typed(key, shape.key, depth): typed(each, fields.get(key, shape.value), depth)
            for key, each in value.items()
        }

    def _leaf(self, value: Any, shape: Shape) -> Any:
        if isinstance(value, Struct):
            raise TypeError("a msgspec.Struct cannot be replicated; use a dataclass")
        if isinstance(value, (datetime, time)) and not self._is_level_2:
            self.is_exact &= _is_bare_offset(value.tzinfo)
        if shape is ANY:
            self.is_exact &= type(value) is datetime and value.tzinfo is UTC
        elif isinstance(value, datetime):
            self.is_exact &= not value.fold and isinstance(value.tzinfo, timezone | None)
            if offset := value.utcoffset():  # msgpack's timestamps have none
                if offset.seconds % 60 == 0 and not offset.microseconds:
                    return self.typed(value.isoformat(), shape)
                self.is_exact = False
        elif isinstance(value, time) and not self._is_level_2:
            self.is_exact &= not value.fold and isinstance(value.tzinfo, timezone | None)
        self._count(len(encode(value)), 0)
        return value

    def untyped(self, value: Any, depth: int = 0) -> Any:
        """Prepare an unannotated value like ``codec.tagged``, but within the size limit."""
        kind = type(value)
        if kind in SCALARS or (kind is datetime and value.tzinfo):
            return self.typed(value, ANY)
        if kind is dict:
            self._count(2 * len(value), depth)
            return {
                self._key(key, depth + 1): self.untyped(each, depth + 1)
                for key, each in value.items()
            }
        if kind is not list and kind not in EXTENSIONS:
            raise TypeError(f"a {kind.__name__} cannot be encoded without an annotation")
        self._count(len(value), depth)
        items = [self.untyped(each, depth + 1) for each in value]
        if kind is list:
            return items
        if kind in (set, frozenset):
            items.sort(key=encode)
        arguments = [items, value.maxlen] if kind is deque else [items]
        return msgpack.Ext(EXTENSIONS.index(kind), encode(arguments))

    def _key(self, key: Any, depth: int) -> Any:
        if type(key) is tuple:
            self._count(len(key), depth)
            return tuple(self._key(each, depth + 1) for each in key)
        if type(key) not in SCALARS:
            raise TypeError(f"a {type(key).__name__} cannot be a key without an annotation")
        return self.typed(key, ANY)

    def _count(self, size_bytes: int, depth: int) -> None:
        self._left -= size_bytes
        if self._left < 0:
            raise TooLarge
        if depth > _DEPTH_MAX:
            raise ValueError(_TOO_DEEP)


def _is_bare_offset(zone: Any) -> bool:
    """Whether the plain form says all about a zone: it has no name, and whole minutes."""
    if type(zone) is not timezone:
        return zone is None
    offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
    return not (name or offset.seconds % 60 or offset.microseconds)


def _field_names(cls: type) -> list[str] | None:
    if dataclasses.is_dataclass(cls):
        return [each.name for each in dataclasses.fields(cls)]
    fields = getattr(cls, "__attrs_attrs__", None)
    return None if fields is None else [each.name for each in fields]
