"""Builds an object's state from the plain msgpack that a client writes with ``set``.

The format is in ``plain_encoder.py``. Mismatched values pass through, for ``save`` to refuse.
"""

import contextlib
import logging
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from fractions import Fraction
from typing import Any, Final
from uuid import UUID

import msgspec
from msgspec.msgpack import Ext

from quorate.objects.declare import DROPS
from quorate.objects.values import format as f
from quorate.objects.values import models
from quorate.objects.values.defaults import complete
from quorate.objects.values.factories import BUILT_IN, constant_defaults, default_item
from quorate.objects.values.format import SCALARS, Unfit, encode
from quorate.objects.values.keys import check_collisions
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.plain_encoder import (
    CLASS,
    EXTENSIONS,
    MAP,
    TYPE,
    UP,
    class_for_keys,
    is_typed_by_default,
)
from quorate.objects.values.reader import Reader
from quorate.objects.values.records import ABSENT, UNKNOWN_LOGGER, Catalog, Record, plain_value
from quorate.objects.values.specs import ANY, Spec

_BY_MSGSPEC: Final = (datetime, date, time, timedelta, UUID, Decimal, bytearray)
_LOGGERS: Final = {"Logger": logging.Logger, "RootLogger": logging.Logger}


def atom(kind: type, data: Any, catalog: Catalog) -> Any:
    """Decode plain data as a non-container type such as UUID; ABSENT if it is not valid."""
    if issubclass(kind, logging.Logger) and type(data) is str:
        stem, dot, rest = data.partition(".")
        return catalog.loggers.get(catalog.logger_name(dot + rest, stem), ABSENT)
    with contextlib.suppress(Exception):
        if issubclass(kind, Enum):
            data = tuple(data) if type(data) is list else data
            found = [it for it in kind if encode(plain_value(it)) == encode(data)]
            return kind(data) if issubclass(kind, Flag) or not found else found[0]
        if kind in _BY_MSGSPEC:
            return msgspec.msgpack.decode(encode(data), type=kind)
        if kind is Fraction:
            return Fraction(*map(int, data.split("/")))
        if kind is timezone:
            return timezone(timedelta(seconds=data))
        return LEAVES[kind].build(*(data if type(data) in (list, tuple) else [data]))
    return ABSENT


def annotated_atom(data: Any, spec: Spec, catalog: Catalog) -> Any:
    """Convert plain data to a non-container type that ``spec`` allows; else return it as is."""
    kind = type(data)
    if kind in spec.atoms or any(type(it) is kind and it == data for it in spec.literals):
        return data
    if kind is int and float in spec.atoms:
        return data
    kinds = {*spec.atoms, *spec.records, *map(type, spec.literals)} - SCALARS
    for each in sorted(kinds, key=lambda it: it.__name__):
        if (found := atom(each, data, catalog)) is not ABSENT:
            return found
    return data


def new_mapping(spec: Spec, default: Any) -> Any:
    """Return an empty mapping of the type that a field's default or annotation implies."""
    kind = type(default) if type(default) in f.MAPPINGS - {dict} else spec.mapping or dict
    if kind is not defaultdict:
        return kind()
    if type(default) is defaultdict:
        return defaultdict(default.default_factory)
    values = spec.values or ANY
    kinds = [it for it in (*values.atoms, values.collection, values.mapping) if it]
    is_clear = len(kinds) == 1 and kinds[0] is not defaultdict and kinds[0].__name__ in BUILT_IN
    return defaultdict(kinds[0] if is_clear else None)


class PlainDecoder:
    """Builds one typed value from parsed plain msgpack, guided by annotations and defaults."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._ancestors: list[Any] = []
        self._refuses_ties = False

    def root(self, data: Any, record: Record, spec: Spec, place: str) -> Any:
        """Build a whole replicated object from a parsed map of its fields. Raises Unfit."""
        if type(data) is not dict:
            raise Unfit("must be given as a map of its fields", place)
        try:
            return self._instance(data, record, spec)
        except Unfit as error:
            raise error.under(place) from None
        except Exception as error:
            raise Unfit("cannot be built from these values", place) from error

    def value(self, data: Any, spec: Spec) -> Any:
        """Build an argument or a result; refuse a map that matches several classes of a union."""
        self._refuses_ties = True
        return self._value(data, spec)

    def _value(self, data: Any, spec: Spec, default: Any = ABSENT) -> Any:
        kind, catalog = type(data), self._catalog
        if kind is tuple and data[:1] == (MAP,):
            data, kind = dict(zip(data[1::2], data[2::2], strict=False)), dict
        if len(self._ancestors) > f.DEPTH_MAX:  # ``save`` counts exactly
            raise Unfit(f.TOO_DEEP)
        if kind is dict:
            return self._map(data, spec, default)
        if kind is Ext:
            if not 0 <= data.code < len(EXTENSIONS):
                raise Unfit("has an unknown extension of msgpack")
            return self._collection(EXTENSIONS[data.code], spec, *f.parsed(data.data, ""))
        record = catalog.by_class.get(type(default))
        if is_typed_by_default(spec, default, catalog) and (
            record is None or record.kind == f.MEMBER
        ):
            found = atom(type(default), data, catalog) if data is not None else ABSENT
            if found is not ABSENT:
                return found
        if kind in (list, tuple):
            return self._array(data, spec, default)
        return data if spec.is_any or data is None else annotated_atom(data, spec, catalog)

    def _all(self, items: Collection[Any], spec: Spec, default: Any = ABSENT) -> list[Any]:
        kinds = set(map(type, items))
        if default is ABSENT and kinds <= SCALARS and (spec.is_any or kinds <= set(spec.atoms)):
            return list(items)
        try:
            return [self._value(each, spec, default) for each in items]
        except Unfit as error:
            raise error.under("[]") from None

    def _array(self, data: Any, spec: Spec, default: Any) -> Any:
        classes = [type(default)] if spec.is_any else list(spec.records) * (not spec.collection)
        for record in filter(None, map(self._catalog.by_class.get, classes)):
            if record.kind == f.NAMED_TUPLE and len(data) <= len(record.fields):
                return self._instance(dict(zip(record.fields, data, strict=False)), record, spec)
        if spec.is_any:
            return self._collection(type(data), spec, data)
        if spec.collection is None:
            return annotated_atom(data, spec, self._catalog)
        kind = deque if type(default) is deque and spec.is_abstract else spec.collection
        if type(data) is tuple:  # in a key
            kind = frozenset if kind in (set, frozenset) else tuple
        return self._collection(kind, spec, data, getattr(default, "maxlen", None))

    def _collection(self, kind: type, spec: Spec, items: Any, maxlen: Any = None) -> Any:
        it: Any = deque(maxlen=maxlen) if kind is deque else [] if kind is list else None
        self._ancestors.append(it)
        if spec.positions is not None and len(items) <= len(spec.positions):
            found = list(map(self._value, items, spec.positions))
        else:
            found = self._all(items, spec.items or ANY)
        self._ancestors.pop()
        if kind in (set, frozenset):
            check_collisions(found)
        if it is None:
            return kind(found)
        if kind is deque and maxlen is not None and len(found) > maxlen:
            raise Unfit("has more items than its maxlen")
        it.extend(found)
        return it

    def _map(self, data: dict[Any, Any], spec: Spec, default: Any) -> Any:
        catalog = self._catalog
        if UP in data:
            levels = data[UP]
            if not 0 < levels <= len(self._ancestors) or self._ancestors[-levels] is None:
                raise Unfit(f"has an {UP} that leads to no list, dict or instance")
            return self._ancestors[-levels]
        if TYPE in data:
            return self._typed(data[TYPE], data["value"], data, spec)
        if CLASS in data:
            record = catalog.by_name.get(data[CLASS])
            if record is None or record.kind == f.MEMBER:
                raise Unfit(f"has a {CLASS} that this code lacks")
            return self._instance({k: it for k, it in data.items() if k != CLASS}, record, spec)
        record = (
            catalog.by_class.get(type(default))
            if spec.is_any
            else class_for_keys(spec, data, catalog)
        )
        if record is not None and record.kind == f.RECORD:
            if self._refuses_ties and len(spec.records) > 1:
                self._check_tie(data, spec)
            return self._instance(data, record, spec)
        return self._mapping(new_mapping(spec, default), data, spec)

    def _check_tie(self, data: dict[Any, Any], spec: Spec) -> None:
        names = sorted(
            record.name
            for record in map(self._catalog.by_class.__getitem__, spec.records)
            if record.kind == f.RECORD
            and record.attributes.union(record.model or ())
            >= data.keys()
            >= set(record.fields) - record.defaults.keys()
        )
        if len(names) > 1:
            raise Unfit(f'could be {" or ".join(names)}; add "{CLASS}": "{names[0]}"')

    def _typed(self, name: str, value: Any, data: dict[Any, Any], spec: Spec) -> Any:
        record = self._catalog.by_name.get(name)
        kind = record.cls if record else (BUILT_IN | _LOGGERS).get(name)
        if kind in SCALARS:
            return value
        if kind is defaultdict:
            factory = Reader(self._catalog, is_untrusted=True).factory(data["factory"], 1)
            return self._mapping(defaultdict(factory), value, spec)
        if kind in (dict, Counter, OrderedDict):
            return self._mapping(kind(), value, spec)
        if kind in EXTENSIONS:
            return self._collection(kind, spec, *value)
        found = ABSENT if kind is None else atom(kind, value, self._catalog)
        if found is ABSENT and kind is logging.Logger:
            raise Unfit(UNKNOWN_LOGGER)
        if found is ABSENT:
            raise Unfit(f"has a value that is not of its {TYPE}")
        return found

    def _mapping(self, it: Any, data: dict[Any, Any], spec: Spec) -> Any:
        self._ancestors.append(it)
        keys = self._all(data, spec.keys or ANY)
        check_collisions(keys)
        if spec.named:
            values = [self._field(key, each, spec.named, {}) for key, each in data.items()]
        else:
            values = self._all(data.values(), spec.values or ANY, default_item(it))
        self._ancestors.pop()
        for key, value in zip(keys, values, strict=True):
            it[key] = value
        return it

    def _field(self, name: Any, data: Any, specs: dict[str, Spec], defaults: dict[str, Any]) -> Any:
        try:
            return self._value(data, specs.get(name, ANY), defaults.get(name, ABSENT))
        except Unfit as error:
            raise error.under(f".{name}") from None

    def _instance(self, data: dict[Any, Any], record: Record, spec: Spec) -> Any:
        if self._refuses_ties and not self._catalog.is_level_2:
            dropped = set(getattr(record.cls, DROPS, ())) - {
                *record.attributes,
                *(record.model or ()),
            }
            data = {name: it for name, it in data.items() if name not in dropped}
        if record.model is not None and models.GIVEN not in data:  # not what ``get`` has returned
            return self._validated(data, record)
        for name in data:
            if type(name) is not str:
                raise Unfit("has a field whose name is not a str")
            if name not in record.attributes and not self._may_have(record, name):
                raise Unfit("is not a field of the class", f".{name[:100]}")
        specs = spec.fields_of(record) or record.specs
        defaults = constant_defaults(record, self._catalog)
        it = object.__new__(record.cls) if record.kind == f.RECORD else None
        self._ancestors.append(it)
        state = {name: self._field(name, each, specs, defaults) for name, each in data.items()}
        self._ancestors.pop()
        return complete(it, record, state, self._catalog)

    def _validated(self, data: dict[Any, Any], record: Record) -> Any:
        cls = record.cls
        known = {key for name, it in cls.model_fields.items() for key in (name, it.alias)}
        for name in () if cls.model_config.get("extra") == "allow" else data:
            if name not in known:
                raise Unfit("is not a field of the class", f".{name}"[:100])
        aliases = {name: it.alias for name, it in cls.model_fields.items() if it.alias}
        try:
            return cls(**{aliases.get(name, name): it for name, it in data.items()})
        except ValueError as error:
            raise Unfit(f"is not valid: {error}"[:500]) from None

    def _may_have(self, record: Record, name: str) -> bool:
        """Whether code that is not a method of the class could have set this attribute."""
        if record.is_plain and record.has_dict:
            return not self._catalog.assigned.isdisjoint((name, "*")) or "*" in record.attributes
        return "*" in record.attributes
