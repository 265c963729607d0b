"""Encodes an object's state as the plain msgpack that clients read with ``get``.

Instances are maps of their attributes, collections are arrays, and the annotations restore the
types. In a plain class, tuples, sets and deques are the extensions 0 to 3. Where ``set`` could not
tell what a value was, a map says so:

    {"__class__": name, ...attributes}    an instance
    {"__type__": name, "value": ...}      another value; a defaultdict also has "factory"
    {"__up__": n}                         a cycle: the container n levels further out
    {"__exact__": base}                   the whole state, if it has no plain form

A map cannot be a key, so there it is an array of ``"__map__"``, keys and values.
"""

from collections import defaultdict, deque
from collections.abc import Iterable
from datetime import date, datetime, time, timedelta, timezone
from enum import Enum
from fractions import Fraction
from itertools import chain, repeat
from logging import Logger
from typing import Any, Final
from uuid import UUID

from msgspec.msgpack import Ext

from quorate.objects.values import format as f
from quorate.objects.values.factories import constant_defaults, default_item
from quorate.objects.values.format import SCALARS, encode
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.models import GIVEN
from quorate.objects.values.reader import StoredMember, View
from quorate.objects.values.records import ABSENT, Catalog, Record, columns_of, plain_value
from quorate.objects.values.specs import ANY, Spec
from quorate.objects.values.writer import Writer

CLASS, TYPE, UP, EXACT, MAP = "__class__", "__type__", "__up__", "__exact__", "__map__"
EXTENSIONS: Final = (tuple, set, frozenset, deque)  # the position is the code

_WORK_MAX: Final = 1 << 21
_REPEAT_WORK: Final = 64  # a shared value costs no bytes in the base, but time here
_NATIVE: Final = (datetime, date, time, timedelta, UUID)


class NoPlainForm(Exception):
    """Plain msgpack cannot express a state: it expands too far, or a key has mutable parts."""


def plain_atom(value: Any, catalog: Catalog) -> Any:
    """Convert a non-container value, such as an enum member, to one that msgspec can encode."""
    kind = type(value)
    if isinstance(value, Enum):
        return plain_value(value)
    if kind is StoredMember:
        return value.value
    if isinstance(value, Logger):
        return "".join(reversed(catalog.logger_parts(value.name)))
    if kind is Fraction:
        return str(value)
    if kind is timezone:
        return value.utcoffset(None).total_seconds()
    if kind in LEAVES and kind not in _NATIVE:
        parts = LEAVES[kind].parts(value)
        return parts[0] if len(parts) == 1 else parts
    return bytes(value) if kind is bytearray else value


def class_for_keys(spec: Spec, names: Iterable[Any], catalog: Catalog) -> Record | None:
    """Return the class in ``spec`` whose fields best match a map's keys; None for a mapping."""
    given = set(names)
    options = [
        record
        for record in catalog.by_class.values()
        if record.kind == f.RECORD and issubclass(record.cls, tuple(spec.records))
    ]
    if spec.mapping is not None:
        return None

    def distance(record: Record) -> tuple[int, int, int, bool]:
        if record.model is not None and GIVEN not in given:
            fields = record.model.keys()
            return len(given - fields), 0, len(fields - given), record.cls not in spec.records
        missing = (set(record.fields) or record.attributes) - given
        unknown, needed = given - record.attributes, missing - record.defaults.keys()
        return len(unknown), len(needed), len(missing), record.cls not in spec.records

    return min(options, key=distance, default=None)


def only_atom(spec: Spec) -> Any:
    """Return the only non-container type that ``spec`` allows besides None; else None."""
    enums = [cls for cls in spec.records if issubclass(cls, Enum)]
    found = {*spec.atoms, *enums, *map(type, spec.literals)} - {type(None)}
    return found.pop() if len(found) == 1 else None


def is_typed_by_default(spec: Spec, default: Any, catalog: Catalog) -> bool:
    """Whether a field has no useful annotation, so its type is inferred from its default."""
    kind = type(default)
    is_typed = kind in LEAVES or kind in catalog.by_class or kind in (*f.MAPPINGS, bytearray)
    return spec.is_any and kind is not dict and (is_typed or isinstance(default, Logger))


def factory_of(mapping: Any, catalog: Catalog) -> Any:
    """Return the ``default_factory`` of a defaultdict, encoded as in a saved state."""
    return Writer(catalog, _WORK_MAX).factory(mapping.default_factory)


class PlainEncoder:
    """Converts one state to plain values, with type markers where annotations are ambiguous."""

    def __init__(self, catalog: Catalog, *, is_untyped: bool) -> None:
        self._catalog, self._is_untyped = catalog, is_untyped
        self._ancestors: list[int] = []
        self._seen: set[int] = set()
        self._work, self._is_key = 0, False
        self._choices: dict[Any, Record | None] = {}

    def to_plain(self, value: Any, spec: Spec | None, default: Any = ABSENT) -> Any:
        """Convert a value for msgspec; with ``spec`` None, add no type markers."""
        kind: Any = type(value)
        if kind in SCALARS:
            self._spend(len(value) if kind is str or kind is bytes else 0)
            if (
                default is ABSENT
                or value is None
                or not (spec and is_typed_by_default(spec, default, self._catalog))
            ):
                return value
            return {TYPE: kind.__name__, "value": value}
        record = self._catalog.by_class.get(kind)
        if not (kind in f.TAGS or kind is View or (record and record.kind != f.MEMBER)):
            return self._atom(value, spec, default)
        if self._is_key and (kind.__hash__ is None or id(value) in self._ancestors):
            raise NoPlainForm
        if id(value) in self._ancestors and not isinstance(value, (tuple, frozenset)):
            return {UP: len(self._ancestors) - self._ancestors.index(id(value))}
        if len(self._ancestors) >= f.DEPTH_MAX:
            raise NoPlainForm
        if not isinstance(value, (tuple, frozenset)):
            self._spend(_REPEAT_WORK * (id(value) in self._seen))
            self._seen.add(id(value))
        self._ancestors.append(id(value))
        if kind in f.MAPPINGS:
            found = self._mapping(value, spec, default)
        elif kind in f.COLLECTIONS:
            found = self._collection(value, spec, default)
        else:
            found = self._instance(value, record, spec, default)
        self._ancestors.pop()
        return found

    def _spend(self, work: int) -> None:
        self._work += work
        if self._work > _WORK_MAX:
            raise NoPlainForm

    def _all(self, values: Any, spec: Spec | None, default: Any = ABSENT) -> Any:
        self._spend(len(values))
        kinds = set(map(type, values))
        if spec is not None and is_typed_by_default(spec, default, self._catalog):
            return list(map(self.to_plain, values, repeat(spec), repeat(default)))
        if kinds <= {int, float, bool, type(None)}:
            return values
        if kinds <= {str, bytes}:
            self._spend(sum(map(len, values)))
            return values
        rows = self._rows(values, kinds, spec) if spec and len(values) > 8 else None
        return rows or list(map(self.to_plain, values, repeat(spec), repeat(default)))

    def _rows(self, values: Any, kinds: set[type], spec: Spec) -> list[Any] | None:
        """Fast path: convert uniform records of scalars to dicts by column; else return None."""
        record = self._catalog.by_class.get(next(iter(kinds)))
        if len(kinds) > 1 or record is None or record.kind != f.RECORD:
            return None
        names, columns = columns_of(record, values)
        if not names or not all(SCALARS.issuperset(map(type, each)) for each in columns):
            return None
        if any(it.is_any for it in (spec, *record.specs.values())) or record.is_plain:
            return None
        if tuple(self.to_plain(values[0], spec)) != names:
            return None
        rows = zip(*[self._all(each, None) for each in columns], strict=True)
        return list(map(dict, map(zip, repeat(names), rows)))

    def _atom(self, value: Any, spec: Spec | None, default: Any) -> Any:
        kind, found = type(value), plain_atom(value, self._catalog)
        self._spend(len(found) if type(found) in (str, bytes) else 0)
        if spec is None:
            return found
        is_aware = kind is datetime and value.tzinfo is not None
        if spec.is_any:
            is_clear = is_aware or (
                kind is type(default) and is_typed_by_default(spec, default, self._catalog)
            )
        elif (
            kind in _NATIVE or kind.__name__ in ("Decimal", "bytearray") or isinstance(value, Enum)
        ):
            # As at feature level 1, unless the place has another type that looks the same.
            rivals = [it for it in (*spec.atoms, *spec.records) if it is not kind]
            is_named = len(rivals) < len(spec.atoms) + len(spec.records)
            is_clear = not is_named or is_aware or not any(_looks_like(it, found) for it in rivals)
        else:
            is_clear = only_atom(spec) in (kind, Logger) and not (spec.items or spec.positions)
        if is_clear:
            return found
        record = self._catalog.by_class.get(kind)
        return {TYPE: record.name if record else kind.__name__, "value": found}

    def _collection(self, value: Any, spec: Spec | None, default: Any) -> Any:
        kind = type(value)
        if spec is not None and spec.positions is not None:
            self._spend(len(value))
            items = list(map(self.to_plain, value, spec.positions))
        else:
            items = self._all(list(value), spec and (spec.items or ANY))
        if kind in (set, frozenset):
            items = sorted(items, key=encode)
        if kind is list:
            return items
        if self._is_untyped if spec is None else spec.is_any:
            arguments = [items, value.maxlen] if kind is deque else [items]
            if self._is_untyped and not self._is_key:
                return Ext(EXTENSIONS.index(kind), encode(arguments))
            return items if spec is None else {TYPE: kind.__name__, "value": arguments}
        if spec is not None and kind is deque and value.maxlen != getattr(default, "maxlen", None):
            return {TYPE: kind.__name__, "value": [items, value.maxlen]}
        return items

    def _mapping(self, value: Any, spec: Spec | None, default: Any) -> Any:
        kind, keys = type(value), list(value)
        if not SCALARS.issuperset(map(type, keys)):
            keys = [self._key(key, spec and (spec.keys or ANY)) for key in keys]
        else:
            self._all(keys, None)
        if spec is not None and spec.named:
            self._spend(len(value))
            values = [self.to_plain(it, spec.named.get(key, ANY)) for key, it in value.items()]
        else:
            below = ABSENT if spec is None else default_item(value)
            values = self._all(list(value.values()), spec and (spec.values or ANY), below)
        found = dict(zip(keys, values, strict=True))
        if len(found) < len(keys):
            raise NoPlainForm
        if spec is None:
            return found
        is_clear = found.keys().isdisjoint((CLASS, TYPE, UP, EXACT))
        if kind is defaultdict:
            factory = factory_of(value, self._catalog)
            is_same = type(default) is kind and factory == factory_of(default, self._catalog)
            if not (is_clear and is_same):
                return {TYPE: kind.__name__, "value": found, "factory": factory}
        elif spec.is_any or spec.mapping is not dict:
            expected = type(default) if type(default) in f.MAPPINGS else spec.mapping or dict
            is_clear &= kind is expected or kind is dict
            is_clear &= not (
                kind is dict and type(default) in self._catalog.by_class and spec.is_any
            )
        return found if is_clear else {TYPE: kind.__name__, "value": found}

    def _key(self, key: Any, spec: Spec | None) -> Any:
        if type(key) is tuple and (spec is None or spec.is_any):
            self._spend(len(key))
            if len(self._ancestors) >= f.DEPTH_MAX:
                raise NoPlainForm
            self._ancestors.append(id(key))
            found = tuple([self._key(each, spec) for each in key])
            self._ancestors.pop()
            return found
        self._is_key = True
        plain = self.to_plain(key, spec)
        self._is_key = False
        return _as_key(plain)

    def _instance(self, value: Any, record: Record | None, spec: Spec | None, default: Any) -> Any:
        if record is None or spec is None:
            state = record.state(value) if record else vars(value)
            items = self._all(list(state.values()), None)
            is_tuple = (record.kind if record else value.__quorate_form__[0]) == f.NAMED_TUPLE
            return items if is_tuple else dict(zip(state, items, strict=True))
        state, is_root = record.state(value), len(self._ancestors) == 1
        if len(state) < len(record.fields):
            shown = [name for name in record.fields if name in state or name not in record.sparse]
            state = {name: getattr(value, name) for name in shown} | state
        fields = spec.fields_of(record) or record.specs
        defaults = constant_defaults(record, self._catalog)
        self._spend(len(state))
        found = {
            name: self.to_plain(it, fields.get(name, ANY), defaults.get(name, ABSENT))
            for name, it in state.items()
        }
        if spec.is_any:
            is_clear = type(default) is record.cls
        elif record.kind == f.NAMED_TUPLE:
            is_clear = record.cls not in spec.records or spec.positions is not None
        else:
            key = (spec, tuple(state))
            if key not in self._choices:
                self._choices[key] = class_for_keys(spec, state, self._catalog)
            is_clear = is_root or self._choices[key] is record or spec.fields_of(record) is None
        if not is_clear:
            return {CLASS: record.name, **found}
        return list(found.values()) if record.kind == f.NAMED_TUPLE else found


def _looks_like(kind: type, plain: Any) -> bool:
    """Whether the plain value ``plain`` could be mistaken for an encoded value of ``kind``."""
    is_number = type(plain) in (int, float)
    if issubclass(kind, Enum):
        return any(plain_value(each) == plain for each in kind)
    if kind in (int, float):
        return is_number
    if kind in (bytes, bytearray):
        return type(plain) is bytes
    return (kind is str or kind in LEAVES) and not is_number and type(plain) is not bytes


def _as_key(plain: Any) -> Any:
    if type(plain) is dict:
        return (MAP, *map(_as_key, chain.from_iterable(plain.items())))
    return tuple(map(_as_key, plain)) if type(plain) is list else plain
