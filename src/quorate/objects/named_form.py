"""Gives names to the members and positions of a plain form, and takes them off again.

The *named form* is an exact form (``value_codec.py``) that begins with ``NAMED``. Release 0.2 reads
it like any other. This release translates it to the plain form of the receiver's annotation, so
the annotation decides the classes, and their names do not matter.
"""

from enum import Flag
from itertools import chain, cycle, repeat
from typing import Any, Final

from msgspec import Raw

from quorate.objects import codec
from quorate.objects.declare import DROPS
from quorate.objects.plain_form import ANY, TEXTS, Shape, TooLarge, Writer
from quorate.objects.values import format as f
from quorate.objects.values.leaves import LEAF_BY_TAG, LEAVES
from quorate.objects.values.records import ABSENT, Catalog, member_names, member_of, plain_value

NAMED: Final = b"\xc1\xdd"
"""``EXACT``, and the head of an array with a length of 32 bits, which no other value needs."""

_ARRAYS: Final = (list, tuple, set, frozenset)
_FORMS_MAX: Final = 1024
_EXPANDED_BYTES_MAX: Final = 32 << 20  # the plain form repeats a name for each use
_NO_CLASS: Final = f.encode((f.RECORD, "", ()))
"""Makes release 0.2 convert the value, which runs ``__post_init__`` and ``_missing_``."""


class NoNamedForm(Exception):
    """The value must take a slower way."""


class NamedWriter:
    """Encodes one value.

    Args:
        catalog: has the names of the classes.
        cache: encoded forms, shared by the writers for this catalog.
        size_max: bounds the work. The caller has to check the encoded size too.
        is_decoded: msgspec has made the value; otherwise it must have exactly the annotated types.
    """

    __slots__ = ("_cache", "_catalog", "_is_decoded", "_left", "_tags")

    def __init__(
        self, catalog: Catalog, cache: dict[Any, bytes], size_max: int, *, is_decoded: bool
    ) -> None:
        self._catalog, self._cache, self._left = catalog, cache, size_max
        self._is_decoded = is_decoded
        self._tags: dict[bytes, int] = {}

    def pack(self, value: Any, shape: Shape) -> bytes:
        """Return the named form; ``b""`` if there is none."""
        try:
            tree = f.encode(self._value(value, shape, 1))
        except (NoNamedForm, TooLarge, f.Unfit, AttributeError, KeyError, *codec.UNFIT):
            return b""
        return b"".join((NAMED, (len(self._tags) + 1).to_bytes(4), tree, *self._tags))

    def _value(self, value: Any, shape: Shape, depth: int) -> Any:
        kind = type(value)
        self._left -= len(value) + 1 if kind in TEXTS else 1
        if self._left < 0 or depth > f.DEPTH_MAX:
            raise TooLarge
        if kind in shape.scalars:
            return value
        if kind in shape.enums:
            return self._member(value)
        if kind is shape.mapping and kind is not dict:
            return self._record(value, shape.fields or {}, depth + 1)
        if kind is dict and (self._is_decoded or (shape.mapping is dict and shape.fields is None)):
            return self._map(value, shape, depth + 1)
        if kind is shape.array or (self._is_decoded and kind in _ARRAYS):
            return self._array(value, shape, depth + 1)
        if not self._is_decoded:
            raise NoNamedForm
        if kind is bytearray:
            return (f.BYTEARRAY, value)
        return value if kind in f.SCALARS else (LEAVES[kind].tag, *LEAVES[kind].parts(value))

    def _tag(self, form: bytes) -> int:
        return self._tags.setdefault(form, f.FIRST_FORM + len(self._tags))

    def _encoded(self, key: Any, *form: Any) -> bytes:
        if len(self._cache) >= _FORMS_MAX:
            self._cache.clear()
        data = self._cache[key] = f.encode(form)
        return data

    def _class_tag(self, *key: Any) -> int:
        if not (form := self._cache.get(key)):
            record = self._catalog.by_class[key[0]]
            form = self._encoded(key, record.kind, record.name, key[1:], record.stamp)
        return self._tag(form)

    def _member(self, member: Any) -> Any:
        if not (form := self._cache.get(key := (kind := type(member), member._value_))):
            if not isinstance(member, Flag) and kind.__members__.get(member._name_) is not member:
                self._tag(_NO_CLASS)
                return member._value_  # ``_missing_`` has made it, so it has no name
            record = self._catalog.by_class[kind]
            names = dict.fromkeys(member_names(member), record.stamp)
            form = self._encoded(key, f.MEMBER, record.name, names, plain_value(member))
        if not member._value_ and isinstance(member, Flag):
            for other in list(type(member))[:1]:
                self._member(other)  # an empty flag has no room for the stamp
        return (self._tag(form),)

    def _record(self, value: Any, fields: dict[str, Shape], depth: int) -> Any:
        found = {}
        for name, inner in fields.items():
            each = getattr(value, name)
            if self._is_decoded and each is None and type(None) not in inner.scalars:
                continue  # a default that does not fit, as in ``note: str = None``
            found[name] = self._value(each, inner, depth)
        if len(getattr(value, "__dict__", ())) > len(fields):
            if not self._is_decoded:
                raise NoNamedForm
            self._tag(_NO_CLASS)
        return (self._class_tag(type(value), *found), *found.values())

    def _map(self, value: dict[Any, Any], shape: Shape, depth: int) -> Any:
        keys = list(map(self._value, value, repeat(shape.key), repeat(depth)))
        shapes = map((shape.fields or {}).get, value, repeat(shape.value))
        pairs = zip(keys, map(self._value, value.values(), shapes, repeat(depth)), strict=True)
        return (f.DICT, *chain(*pairs)) if tuple in map(type, keys) else dict(pairs)

    def _array(self, value: Any, shape: Shape, depth: int) -> Any:
        kind = type(value)
        if shape.places is not None and len(shape.places) != len(value):
            raise NoNamedForm
        if kind is set or kind is frozenset:
            value = sorted(value, key=lambda it: codec.encode(codec.ordered(it)))
        tag = f.TAGS[kind] if kind in _ARRAYS else self._class_tag(kind, *value._fields)
        return (tag, *map(self._value, value, shape.places or repeat(shape.item), repeat(depth)))


class NamedReader:
    """Translates one exact form, which may be untrusted.

    Attributes:
        has_other_fields: some instance may lack an annotated field, or have another.
    """

    __slots__ = ("_forms", "_left", "_members", "_sizes", "has_other_fields")

    def __init__(self) -> None:
        self._forms: list[Any] = []
        self._members: dict[tuple[int, Shape], Any] = {}
        self._sizes: list[int] = []
        self._left, self.has_other_fields = _EXPANDED_BYTES_MAX, False

    def plain(self, data: bytes, shape: Shape) -> bytes:
        """Return the plain form that has this meaning for ``shape``; ``b""`` if there is none."""
        try:
            tree, *self._forms = f.decode(data[1:])
            self._sizes = list(map(len, map(f.encode, self._forms)))
            return codec.encode(self._value(tree, shape, 1))
        except Exception:  # ``Packer`` will say what is wrong
            return b""

    def _value(self, tree: Any, shape: Shape, depth: int) -> Any:
        if type(tree) in f.SCALARS:
            return tree
        if depth > f.DEPTH_MAX:
            raise NoNamedForm
        if type(tree) is dict:
            self.has_other_fields |= shape.fields is not None
            return self._map(tree, shape, depth + 1)
        tag, *rest = tree
        if tag >= f.FIRST_FORM:
            self._left -= self._sizes[tag - f.FIRST_FORM]
            if self._left < 0:
                raise TooLarge
            kind, _, names, *more = self._forms[tag - f.FIRST_FORM]
            if kind == f.MEMBER:
                if (key := (tag, shape)) not in self._members:
                    self._members[key] = _member_value(tuple(names), more[0], shape)
                return self._members[key]
            state = dict(zip(names, rest, strict=True))
            if kind == f.RECORD:
                self.has_other_fields |= state.keys() != (shape.fields or state).keys()
                return self._map(state, shape, depth + 1)
            rest = _positions(state, shape.array) if hasattr(shape.array, "_fields") else rest
        elif tag >= f.FIRST_LEAF:
            return Writer(1 << 24).typed(LEAF_BY_TAG[tag].build(*rest), shape)
        elif tag == f.DICT:  # no dict is built, as its keys might flood it
            parts = map(self._value, rest, cycle((shape.key, shape.value)), repeat(depth + 1))
            pairs, odd = divmod(len(rest), 2)
            if odd or shape.fields is not None:
                raise NoNamedForm
            return Raw(b"".join((b"\xdf", pairs.to_bytes(4), *map(codec.encode, parts))))
        elif tag == f.BYTEARRAY:
            return memoryview(*rest)
        elif not f.LIST <= tag <= f.FROZENSET:
            raise NoNamedForm
        shapes = chain(shape.places or (), repeat(shape.item))
        return tuple(map(self._value, rest, shapes, repeat(depth + 1)))

    def _map(self, tree: dict[Any, Any], shape: Shape, depth: int) -> Any:
        for key, each in tree.items():
            if type(each) not in f.SCALARS:
                inner = shape.value if shape.fields is None else shape.fields.get(key, ANY)
                tree[key] = self._value(each, inner, depth)
        return tree


def _positions(state: dict[str, Any], cls: Any) -> list[Any]:
    if len(state) > len(cls._fields):
        raise NoNamedForm
    return [state[name] for name in cls._fields[: len(state)]]


def _member_value(names: tuple[str, ...], value: Any, shape: Shape) -> Any:
    """The value of the annotated member with these names; ``value`` if no enum is annotated."""
    enums: list[Any] = shape.enums
    if len(enums) + len(shape.scalars - {type(None)}) > 1:  # a union has one type for texts
        enums = [it for it in enums if type(next(iter(it))._value_) is type(value)]
        if shape.enums and not enums and type(value) not in shape.scalars:
            raise NoNamedForm
    if not enums:
        return value
    if (found := member_of(enums[0], names, value)) is not ABSENT:
        return found._value_
    if type(value) is str and names[0] not in getattr(enums[0], DROPS, ()):
        return enums[0](value)._value_  # a text is a name too
    raise NoNamedForm
