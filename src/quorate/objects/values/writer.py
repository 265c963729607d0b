"""Encodes values losslessly, with the same bytes on every node. It ignores annotations."""

from collections import defaultdict, deque
from collections.abc import Collection, Sequence
from enum import Enum
from itertools import chain, count, repeat
from logging import Logger, RootLogger
from typing import Any, Final

from msgspec.msgpack import Ext

from quorate.objects.values import format as f
from quorate.objects.values.factories import BUILT_IN, Template, is_constant
from quorate.objects.values.format import DEPTH_MAX, SCALARS, TOO_DEEP, Unfit, encode
from quorate.objects.values.keys import CHANGED_KEY, Keys
from quorate.objects.values.leaves import LEAVES, UNKNOWN_ZONE
from quorate.objects.values.models import is_parsed_zone, is_secret
from quorate.objects.values.reader import template
from quorate.objects.values.records import (
    Catalog,
    Record,
    columns_of,
    kind_of,
    member_form,
    member_names,
    plain_value,
    runs_of,
)

_TEXTS: Final = frozenset({str, bytes})
_MANY: Final = 8  # from this many items on, encoding by column is faster
_TEMPLATE_BYTES_MAX: Final = 65_536
_TEMPLATES_MAX: Final = 1_024


class Writer:
    """Encodes one value. Work and memory are bounded by a multiple of ``size_max``.

    Args:
        catalog: the classes that may occur.
        size_max: the limit on the encoding, in bytes.
        known: the ids of values to encode as back references, as if already written.

    Attributes:
        forms: the tag of each *form* (class layout or enum member) written so far.
        numbers: by ``id``, the number of each mutable value that was written.
        tagged: how many values have a form.
        keys: what was found out about keys and members of sets.
        shares_globals: the value contains a mutable object that the user's modules also hold.
    """

    def __init__(self, catalog: Catalog, size_max: int, known: Collection[int] = ()) -> None:
        self._catalog, self._size_max, self._known = catalog, size_max, known
        self.numbers: dict[int, int] = {}
        self._least_bytes = 0
        self._locates_error = self._is_state = False
        self._table: list[tuple[Any, ...]] = []
        self.forms: dict[tuple[Any, ...], int] = {}
        self.tagged = 0
        self.keys = Keys(catalog, size_max)
        self._has_tuples = self.shares_globals = False

    def base(self, it: Any, record: Record, place: str) -> bytes:
        """Encode an object's state. Replaces its defaultdicts' lambdas by ``Template`` objects."""
        self._is_state = True
        return self._bytes(place, it, record)

    def pack(self, value: Any, place: str) -> bytes:
        """Encode a single value, followed by the table of the classes and enum members it uses."""
        return self._bytes(place, value, None)

    def _bytes(self, place: str, value: Any, record: Record | None) -> bytes:
        try:
            if record is None:
                tree = self.value(value, 1)
                data = encode([tree, *self._table])
            else:
                data = encode(self._root(value, record))
        except Unfit as error:
            error.place = place + error.place
            raise
        except f.UNENCODABLE:
            if self._locates_error:
                raise Unfit("has a value that cannot be encoded", place) from None
            locator = Writer(self._catalog, self._size_max)  # checks each scalar, to name the field
            locator._locates_error = True
            return locator._bytes(place, value, record)
        if len(data) > self._size_max:
            raise f.too_large(len(data), self._size_max, place)
        return data

    def _root(self, it: Any, record: Record) -> dict[Any, Any]:
        self.numbers[id(it)] = 0
        state = record.state(it)
        record.check(tuple(state))
        self._spend(sum(map(len, state)))
        tree: dict[Any, Any] = dict(zip(state, self._attributes(state, 2), strict=True))
        if self._catalog.last_form:
            self._table.append(self._catalog.last_form)
        if self._table:
            tree[f.FORMS] = self._table
        if record.is_plain and self._has_tuples:
            tree[f.UNTYPED] = None
        return tree

    def size_of(self, values: Sequence[Any], keys: Sequence[Any]) -> int:
        """Return an upper bound on the bytes that these values and keys add to an encoded state.

        Like ``base``, this replaces the lambdas of defaultdicts by ``Template`` objects.
        """
        self._is_state = True
        self.keys.note(keys)
        tree = self._all([*values, *keys], 1)
        return len(encode([tree, self._table])) + 2 * self.tagged

    def _spend(self, size_bytes: int) -> None:
        self._least_bytes += size_bytes
        if self._least_bytes > self._size_max:
            raise f.too_large(self._least_bytes, self._size_max, "")

    def value(self, value: Any, depth: int) -> Any:
        """Convert a value at this nesting depth to the tagged lists that msgspec then encodes."""
        kind = type(value)
        if kind in SCALARS:
            if kind in _TEXTS:
                self._spend(len(value))
            if self._locates_error:
                _check_scalar(value)
            return value
        if kind in LEAVES:
            if self._catalog.is_level_2 and is_parsed_zone(getattr(value, "tzinfo", None)):
                raise Unfit(UNKNOWN_ZONE)
            leaf = LEAVES[kind]
            parts = leaf.parts(value)
            self._spend(len(parts[0]) if type(parts[0]) is str else 1)
            return (leaf.tag, *parts)
        record = self._catalog.by_class.get(kind)
        if record is not None and record.kind == f.MEMBER:
            return (self._member(record, value),)
        if kind is Logger or kind is RootLogger:
            self._spend(len(parts := self._catalog.logger_parts(value.name)) + len(parts[0]))
            return (f.LOGGER, *parts)
        if not (kind is frozenset or issubclass(kind, tuple)):
            key = id(value)
            if key in self.numbers or key in self._known:
                self._catalog.has_sharing |= key in self.numbers
                return Ext(0, self.numbers.get(key, 0).to_bytes(4))
            self.numbers[key] = len(self.numbers)
            self.shares_globals |= key in self._catalog.mutable_globals
        if kind is bytearray:
            self._spend(len(value))
            return (f.BYTEARRAY, value)
        if depth > DEPTH_MAX:
            raise Unfit(TOO_DEEP)
        if record is not None:
            state = record.state(value)
            self._has_tuples |= record.kind == f.NAMED_TUPLE
            tag = self._form(record, tuple(state), 1)
            written = [tag, *self._attributes(state, depth + 1)]
            label = self._catalog.labels.get(id(value))
            return written if label is None else (f.CONSTANT, label, written)
        if kind not in f.TAGS:
            raise Unfit(f"has a value that cannot be encoded: {_described(kind, self._catalog)}")
        return self._mapping(value, depth) if kind in f.MAPPINGS else self._collection(value, depth)

    def _attributes(self, state: dict[str, Any], depth: int) -> list[Any]:
        self._spend(len(state))
        written = []
        for name, each in state.items():
            try:
                written.append(self.value(each, depth))
            except Unfit as error:
                raise error.under(f".{name}") from None
        return written

    def _form(self, record: Record, names: tuple[str, ...], uses: int) -> int:
        self.tagged += uses
        tag = self.forms.get((record, names))
        if tag is None:
            record.check(names)
            self._spend(sum(map(len, names)))
            tag = self.forms[record, names] = f.FIRST_FORM + len(self.forms)
            form = (record.kind, record.name, names)
            self._table.append((*form, record.stamp) if self._catalog.writes_stamps else form)
        return tag

    def _member(self, record: Record, member: Any) -> int:
        self.tagged += 1
        key = member_form(record, member)
        if key not in self.forms:
            names: Collection[str] = member_names(member)
            if self._catalog.writes_stamps:
                for other in () if names else list(record.cls)[:1]:
                    self._member(record, other)  # an empty flag has no room for the stamp
                names = dict.fromkeys(names, record.stamp)
            self.forms[key] = f.FIRST_FORM + len(self.forms)
            self._table.append((f.MEMBER, record.name, names, plain_value(member)))
        return self.forms[key]

    # ---- containers ----------------------------------------------------------------------------

    def _collection(self, value: Any, depth: int) -> list[Any]:
        kind = type(value)
        self._has_tuples |= kind is not list
        if kind is deque:
            return [f.DEQUE, value.maxlen, *self._all(value, depth + 1)]
        items = self.keys.in_order(value) if kind is set or kind is frozenset else value
        return [f.TAGS[kind], *self._all(items, depth + 1)]

    def _mapping(self, value: Any, depth: int) -> Any:
        kind = type(value)
        head = [f.TAGS[kind]]
        if kind is defaultdict:
            head.append(written := self.factory(value.default_factory))
            if (
                self._is_state
                and type(written) is bytes
                and type(value.default_factory) is not Template
            ):
                # A node that has loaded the state has the template, and must count the same steps.
                value.default_factory = template(written, self._catalog)
        elif kind is not dict and vars(value):
            raise Unfit(f"has a {kind.__name__} with attributes; use a class of your own")
        try:
            keys, values = list(value), list(value.values())
        except KeyError:  # an OrderedDict looks its keys up
            raise Unfit(CHANGED_KEY) from None
        kinds = set(map(type, keys))
        if kinds <= SCALARS:
            self._all(keys, depth + 1, kinds)
            written = self._all(values, depth + 1)
            if kind is dict and written is values:
                return value
            tree = dict(zip(keys, written, strict=True))
            return tree if kind is dict else [*head, tree]
        self.keys.check(value)
        pairs = list(chain.from_iterable(zip(keys, values, strict=True)))
        return [*head, *self._all(pairs, depth + 1)]

    def _all(self, values: Collection[Any], depth: int, kinds: set[type] | None = None) -> Any:
        """Convert the items of a container; return ``values`` itself if all are scalars."""
        self._spend(len(values))
        kinds = kinds or set(map(type, values))
        if not self._locates_error:
            if kinds <= SCALARS:
                self._spend(_text_bytes(values, kinds))
                return values
            if len(values) >= _MANY and len(kinds) == 1 and depth <= DEPTH_MAX:
                rows = self._rows(values, next(iter(kinds)))
                if rows is not None:
                    return rows
                record = self._catalog.by_class.get(next(iter(kinds)))
                if record is not None and len(runs := runs_of(record, values)) > 1:
                    self._least_bytes -= len(values)  # each run spends its share again
                    return [row for run in runs for row in self._all(run, depth, kinds)]
        try:
            return list(map(self.value, values, repeat(depth)))
        except Unfit as error:
            raise error.under("[]") from None

    def _rows(self, values: Collection[Any], kind: type) -> list[Any] | None:
        """Fast path: convert uniform tuples or records of scalars by column; else return None."""
        record = self._catalog.by_class.get(kind)
        if kind is tuple:
            sizes = set(map(len, values))
            if len(sizes) > 1 or len(values) * sizes.pop() > self._size_max:
                return None
            columns: Sequence[Any] = list(zip(*values, strict=True))
        elif record is not None and record.kind == f.RECORD and not self._known:
            numbers = dict(zip(map(id, values), count(len(self.numbers))))
            if len(numbers) < len(values) or not self.numbers.keys().isdisjoint(numbers):
                return None
            for own in (self._catalog.labels, self._catalog.mutable_globals):
                if not own.keys().isdisjoint(numbers.keys()):
                    return None
            names, columns = columns_of(record, values)
        else:
            return None
        size_bytes = len(values) * len(columns)
        for column in columns:
            if not (kinds := set(map(type, column))) <= SCALARS:
                return None
            size_bytes += _text_bytes(column, kinds)
        if not columns or self._least_bytes + size_bytes > self._size_max:
            return None
        self._spend(size_bytes)
        if record is None:
            self._has_tuples = True
            return list(zip(repeat(f.TUPLE), *columns))
        try:
            tag = self._form(record, names, len(values))
        except Unfit as error:
            raise error.under("[]") from None
        self.numbers.update(numbers)
        return list(zip(repeat(tag), *columns))

    def factory(self, factory: Any) -> Any:
        """Encode a defaultdict's factory: a type by its name, a function by its result."""
        if factory is None:
            return None
        if type(factory) is Template:
            self._spend(len(factory.data))
            return factory.data
        if isinstance(factory, type):
            if BUILT_IN.get(factory.__name__) is factory:
                return factory.__name__
            if record := self._catalog.by_class.get(factory):
                if self._catalog.writes_stamps and record.kind != f.MEMBER:
                    self._form(record, record.fields, 0)  # only a form has room for the stamp
                return [record.name]
        templates, key = self._catalog.templates, getattr(factory, "__code__", None)
        data = templates.get(key)
        if data is None:
            data = template_of(factory, self._catalog)
            if key is not None and len(templates) < _TEMPLATES_MAX:
                templates[key] = data
        self._spend(len(data))
        return data


def _check_scalar(value: Any) -> None:
    if type(value) is int and value not in f.INTS:
        raise Unfit("has a value that cannot be encoded: an int of more than 64 bits")
    try:
        encode(value)
    except UnicodeError:
        raise Unfit("has a value that cannot be encoded: a str with a lone surrogate") from None


def _text_bytes(scalars: Collection[Any], kinds: set[type]) -> int:
    if kinds.isdisjoint(_TEXTS):
        return 0
    if kinds <= _TEXTS:
        return sum(map(len, scalars))
    return sum([len(each) for each in scalars if type(each) in _TEXTS])


def _described(kind: type, catalog: Catalog) -> str:
    """Describe an unencodable type for an error; avoid names that vary by library version."""
    if kind.__name__ in ("function", "generator", "object", "type", "method", "module"):
        return f"a value of the type {kind.__name__}"
    for base in (dict, list, tuple, set, frozenset, deque, str, int, float, bytes):
        if issubclass(kind, base) and not (issubclass(kind, Enum) or hasattr(kind, "_fields")):
            return f"a subclass of {base.__name__}; keep the data in an attribute instead"
    if is_secret(kind) and not catalog.is_level_2:
        return "a secret, which would be stored as clear text; if that is meant, use a str"
    if issubclass(kind, BaseException):
        return "an exception; keep its text or its arguments instead"
    if catalog.is_own(kind) and kind_of(kind) is None:
        return "its class has a built-in base, whose state cannot be read"
    return "its class is neither in an annotation nor at the top of the object's own files"


def template_of(factory: Any, catalog: Catalog) -> bytes:
    """Call a defaultdict's factory and return its encoded result.

    Raises:
        Unfit: the factory is not known to return the same small value each time.
    """
    refusal = Unfit(
        "has a defaultdict whose factory cannot be encoded; "
        "use a type, or a lambda that builds a small constant"
    )
    if not (callable(factory) and is_constant(factory, catalog)):
        raise refusal
    try:
        return Writer(catalog, _TEMPLATE_BYTES_MAX).pack(factory(), "")
    except Exception as error:
        raise refusal from error
