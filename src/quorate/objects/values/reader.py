"""Decodes the format that ``writer.py`` encodes. The input may be untrusted."""

import logging
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from enum import Enum
from functools import partial
from itertools import repeat
from typing import Any, Final

from msgspec.msgpack import Ext

from quorate.objects.values import format as f
from quorate.objects.values.factories import BUILT_IN, Template
from quorate.objects.values.format import DEPTH_MAX, SCALARS, TOO_DEEP, Unfit
from quorate.objects.values.keys import check_collisions, is_by_identity
from quorate.objects.values.leaves import LEAF_BY_TAG, LEAVES
from quorate.objects.values.names import StoredName
from quorate.objects.values.records import ABSENT, KEPT, Catalog, Record, member_form, member_names

_MAPPINGS: Final[dict[int, Callable[[], Any]]] = {
    f.DICT: dict,
    f.DEFAULTDICT: defaultdict,
    f.COUNTER: Counter,
    f.ORDERED: OrderedDict,
}
_NUMBERS: Final = SCALARS - {str, bytes}
_MANY: Final = 8
_HASHED_MAX: Final = 1 << 20
_EXPANDED_MAX: Final = 1 << 22
_TEXT_BYTES_PER_VALUE: Final = 16

StampOf = Callable[[str], str | None] | None


class View:
    """A placeholder for an instance decoded without its class; has the stored attributes."""

    __slots__ = ("__dict__", "__quorate_form__", "__quorate_read__")
    __quorate_read__: set[str]
    __quorate_form__: tuple[int, str]

    def __init__(self, kind: int, name: str) -> None:
        self.__quorate_form__ = kind, name

    def __repr__(self) -> str:
        return f"<stored {self.__quorate_form__[1]}>"

    def __getitem__(self, index: Any) -> Any:
        if self.__quorate_form__[0] != f.NAMED_TUPLE:
            raise TypeError(f"{self!r} is not a tuple")
        return tuple(vars(self).values())[index]


class _WatchedView(View):
    __slots__ = ()

    def __getattribute__(self, name: str) -> Any:
        object.__getattribute__(self, "__quorate_read__").add(name)
        return object.__getattribute__(self, name)


@contextmanager
def reads_of(view: View) -> Iterator[set[str]]:
    """Collect the names of the attributes read from ``view``; ``vars`` counts as ``__dict__``."""
    view.__quorate_read__ = set()
    view.__class__ = _WatchedView
    try:
        yield view.__quorate_read__
    finally:
        view.__class__ = View


class StoredMember:
    """A placeholder for an enum member that was decoded without its class."""

    __slots__ = ("enum", "name", "names", "value")

    def __init__(self, enum: str, names: Sequence[str], value: Any) -> None:
        self.enum, self.names, self.name = enum, tuple(names), "|".join(names)
        self.value = tuple(value) if type(value) is list else value

    def __repr__(self) -> str:
        return f"<stored {self.enum}.{self.name}>"


class StoredFactory:
    """A placeholder for a class that is a stored defaultdict's factory; calling it raises."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __call__(self) -> Any:
        raise Unfit(f"the class {self.name} is gone")


class Reader:
    """Decodes one value that ``Writer`` has encoded.

    Args:
        catalog: the classes that may be constructed.
        as_views: return placeholders such as ``View`` instead of instances of these classes.
        is_untrusted: the data comes from a client. Refuse unknown loggers, and values that are slow
            to hash or compare, because that work is not metered.
        stamp_of: returns the stamp of a class, by its name, if the data has none.

    Attributes:
        forms: the class layouts and enum members that occurred, like the keys of ``Writer.forms``.
        stamps: those in the data, by the name of the class.
        numbered: the mutable values, by their numbers.
        orders: with views, the members of each set in their stored order, by its id.
    """

    def __init__(
        self,
        catalog: Catalog,
        *,
        as_views: bool = False,
        is_untrusted: bool = False,
        stamp_of: StampOf = None,
    ) -> None:
        self._stamp_of = stamp_of
        self.stamps: dict[str, str] = {}
        self._catalog, self._as_views = catalog, as_views
        self._is_foreign = is_untrusted
        self._hashed = self._size = self._repeated = 0
        self._sizes: dict[int, int] = {}
        self.numbered: list[Any] = []
        self._forms: list[tuple[Any, Any, Any]] = []
        self._unfilled: list[tuple[Any, list[Any]]] = []
        self._depth = 1
        self.orders: dict[int, list[Any]] = {}
        self.forms: list[Any] = []
        self.is_untyped = self.has_keyed_records = False

    def base(self, tree: Any, record: Record | None, place: str) -> Any:
        """Build a replicated object from its saved state, which msgpack has parsed to ``tree``."""
        return self._guarded(place, self._root, tree, record)

    def unpack(self, data: bytes, place: str = "") -> Any:
        """Decode a single value from ``Writer.pack``; ``place`` names the value in errors."""
        return self._guarded(place, self._unpack, f.parsed(data, place))

    def _guarded(self, place: str, read: Callable[..., Any], *arguments: Any) -> Any:
        try:
            found = read(*arguments)
            # Fill sets and dicts last: a key can be hashed only when all its parts are complete.
            for container, items in self._unfilled:
                self._note_keys(items if type(container) is set else items[::2])
                if type(container) is set:
                    container.update(items)
                else:
                    for key, value in zip(items[::2], items[1::2], strict=True):
                        container[key] = value
        except Unfit as error:
            raise error.under(place) from None
        except Exception as error:
            raise Unfit("cannot be decoded", place) from error
        return found

    def _note_keys(self, keys: list[Any]) -> None:
        level = list(keys) if self._is_foreign and self._forms else []
        while level:  # hashing visits a shared part once per reference to it
            key = level.pop()
            record = self._catalog.by_class.get(type(key))
            if record is not None and record.kind == f.RECORD and not is_by_identity(record.cls):
                key = tuple(record.state(key).values())
            elif type(key) is View:  # it may be converted to such a record
                key = tuple(vars(key).values())
            if isinstance(key, tuple):
                level += key
                self._hashed += len(key)
            if self._hashed > _HASHED_MAX:
                raise Unfit("has keys that take too long to hash")
        if self._is_foreign:
            check_collisions(list(map(_as_key, keys)) if self._as_views else keys)
        while keys and not self.has_keyed_records:
            kinds = set(map(type, keys)) - SCALARS
            records = filter(None, map(self._catalog.by_class.get, kinds))
            self.has_keyed_records = any(record.kind != f.MEMBER for record in records)
            keys = [each for key in keys if type(key) is tuple for each in key] if kinds else []

    def _root(self, tree: dict[Any, Any], record: Record | None) -> Any:
        self._read_forms(tree.pop(f.FORMS, ()))
        self.is_untyped = tree.pop(f.UNTYPED, ABSENT) is not ABSENT
        if record is not None:
            record.check(tuple(tree))
        return self._instance((f.RECORD, record or "", tuple(tree)), list(tree.values()), 1)

    def _unpack(self, tree: Any) -> Any:
        if type(tree) is not list:
            raise TypeError
        self._read_forms(tree[1:])
        return self._value(tree[0], self._depth)

    def _read_forms(self, table: Sequence[Any]) -> None:
        for kind, name, names, *value in table:
            if not self._catalog.is_level_2:
                for stamp in (
                    names.values() if type(names) is dict else value[:1] * (kind != f.MEMBER)
                ):
                    self.stamps[name] = stamp
            names = tuple(names)
            if self._as_views:
                name = self._stamped(name)
                member = kind == f.MEMBER and StoredMember(name, names, *value)
                self._forms.append((kind, name, member or names))
                continue
            record = self._record(name)
            if record.kind != kind or (kind == f.NAMED_TUPLE and names != record.fields):
                raise Unfit(f"has a {record.name} of another kind than in this code")
            if kind != f.MEMBER:
                record.check(names)
            elif (names := record.member(names, *value)) is ABSENT:
                raise Unfit(f"has a member of {record.name} that this code lacks")
            self._forms.append((kind, record, names))
            self.forms.append(member_form(record, names) if kind == f.MEMBER else (record, names))

    def _stamped(self, name: str) -> str:
        stamp = self.stamps.get(name) or (self._stamp_of and self._stamp_of(name))
        return StoredName(name, stamp) if stamp else name

    def _record(self, name: str) -> Record:
        catalog = self._catalog
        record = catalog.by_name.get(name)
        if record is None or self.stamps.get(name, record.stamp) != record.stamp:
            record = catalog.find(name := self._stamped(name))
        if record is None:
            advice = "" if catalog.is_level_2 else f"; {catalog.advice_for(name)}"
            raise Unfit(f"has an instance of {name[:100]}, a class that this code lacks{advice}")
        return record

    def _value(self, tree: Any, depth: int) -> Any:
        kind = type(tree)
        if kind in SCALARS:
            return tree
        if kind is Ext:
            self._catalog.has_sharing = True
            return self.numbered[int.from_bytes(tree.data)]
        if kind is dict:
            self.numbered.append(tree)
            return self._fill_map(tree, tree, depth)
        tag, *rest = tree
        if tag >= f.FIRST_FORM:
            form = self._forms[tag - f.FIRST_FORM]
            return form[2] if form[0] == f.MEMBER else self._instance(form, rest, depth)
        if tag == f.CONSTANT:
            return self._constant(rest[0], rest[1], depth)
        if tag >= f.FIRST_LEAF:
            return LEAF_BY_TAG[tag].build(*rest)
        if tag == f.LOGGER:
            name = self._catalog.logger_name(*rest)
            return self._catalog.logger(name) if self._is_foreign else logging.getLogger(name)
        if tag == f.BYTEARRAY:
            self.numbered.append(bytearray(memoryview(*rest)))
            return self.numbered[-1]
        return (
            self._mapping(tag, rest, depth) if tag in _MAPPINGS else self._items(tag, rest, depth)
        )

    def _untrusted_value(self, tree: Any, depth: int) -> Any:
        """Decode an untrusted value, refusing shared references that expand to too many values."""
        number, before = len(self.numbered), self._size
        it = self._value(tree, depth)
        if type(tree) is Ext:
            size = self._sizes.get(id(it), 0)  # 0 in a cycle, at which a comparison fails
            self._size += size
            self._repeated += size
            if self._repeated > _EXPANDED_MAX:
                raise Unfit(f"has shared values that stand for more than {_EXPANDED_MAX:,} values")
        elif type(it) in (str, bytes, bytearray):
            self._size += len(it) // _TEXT_BYTES_PER_VALUE
        elif type(it) in self._catalog.by_class and is_by_identity(type(it)):
            self._size = before
        if len(self.numbered) > number and self.numbered[number] is it:
            self._sizes[id(it)] = self._size - before
        return it

    def _constant(self, label: bytes, tree: list[Any], depth: int) -> Any:
        """Decode a value; return the module's constant with this label instead if it is equal."""
        if tree[0] < f.FIRST_FORM:
            raise ValueError
        number, it = len(self.numbered), self._value(tree, depth)
        constant = self._catalog.constants.get(label)
        if constant is None:
            return it
        record = self._catalog.by_class[type(constant)]
        kind, name = it.__quorate_form__ if type(it) is View else (None, "")
        if kind == record.kind and self._catalog.find(name) is record:
            state = vars(it)
        elif type(it) is record.cls:
            state = record.state(it)
        else:
            return it
        if not _is_same(tuple(state.items()), tuple(record.state(constant).items())):
            return it
        if record.kind == f.RECORD:
            self.numbered[number] = constant
        return constant

    def _instance(self, form: Any, values: list[Any], depth: int) -> Any:
        kind, record, names = form
        if kind == f.NAMED_TUPLE and not self._as_views:
            if len(values) != len(names):
                raise ValueError
            return tuple.__new__(record.cls, self._all(values, depth))
        it = View(kind, record) if self._as_views else object.__new__(record.cls)
        if kind == f.RECORD:
            self.numbered.append(it)
        state = zip(names, self._all(values, depth), strict=True)
        if self._as_views:
            vars(it).update(state)
        elif record.can_keep and KEPT in names:
            found = dict(state)
            kept = found.pop(KEPT)
            record.fill(it, found.items())
            record.keep(it, kept)
        else:
            record.fill(it, state)
        return it

    def _items(self, tag: int, rest: list[Any], depth: int) -> Any:
        if tag == f.TUPLE:
            return tuple(self._all(rest, depth))
        if tag == f.FROZENSET:
            items = self._all(rest, depth)
            self._note_keys(items)
            return self._note_order(frozenset(items), items)
        if tag not in (f.LIST, f.SET, f.DEQUE):
            raise ValueError
        it: Any = [] if tag == f.LIST else set() if tag == f.SET else deque(maxlen=rest.pop(0))
        self.numbered.append(it)
        items = self._all(rest, depth)
        if tag == f.SET:
            self._unfilled.append((self._note_order(it, items), items))
        else:
            it.extend(items)
        return it

    def _note_order(self, members: Any, items: list[Any]) -> Any:
        if self._as_views:
            self.orders[id(members)] = items
        return members

    def _mapping(self, tag: int, rest: list[Any], depth: int) -> Any:
        it = _MAPPINGS[tag]()
        self.numbered.append(it)
        if tag == f.DEFAULTDICT:
            it.default_factory = self.factory(rest.pop(0), depth)
        if len(rest) == 1:
            return self._fill_map(it, rest[0], depth)
        self._unfilled.append((it, self._all(rest, depth)))
        return it

    def _fill_map(self, it: Any, tree: dict[Any, Any], depth: int) -> Any:
        if self._is_foreign and not SCALARS.issuperset(map(type, tree)):
            raise TypeError
        if self._is_foreign:
            self._all(list(tree), depth)  # for their size
        values = list(tree.values())
        found = self._all(values, depth)
        if found is not values or it is not tree:
            update = OrderedDict.update if type(it) is OrderedDict else dict.update
            update(it, zip(list(tree), found, strict=True))
        return it

    def factory(self, written: Any, depth: int) -> Any:
        """Decode the ``default_factory`` of a defaultdict; inverse of ``Writer.factory``."""
        if written is None or type(written) is str:
            return written and BUILT_IN[written]
        if type(written) is list:
            (name,) = written
            return StoredFactory(self._stamped(name)) if self._as_views else self._record(name).cls
        if self._is_foreign:  # the template must be readable when it is used
            inner = Reader(self._catalog, is_untrusted=True)
            inner._depth, inner._repeated = depth + 1, self._repeated
            inner.unpack(written)
            self._repeated = inner._repeated
        return template(written, self._catalog, as_views=self._as_views, stamp_of=self._stamp_of)

    def _all(self, trees: list[Any], depth: int) -> list[Any]:
        """Decode the items of a container; return ``trees`` itself if all are scalars."""
        if depth > DEPTH_MAX:
            raise Unfit(TOO_DEEP)
        kinds = set(map(type, trees))
        if self._is_foreign:
            self._size += len(trees)
            if not kinds <= _NUMBERS:
                return list(map(self._untrusted_value, trees, repeat(depth + 1)))
        if kinds <= SCALARS:
            return trees
        if len(trees) >= _MANY and kinds == {list} and depth < DEPTH_MAX:
            rows = self._rows(trees)
            if rows is not None:
                return rows
        return list(map(self._value, trees, repeat(depth + 1)))

    def _rows(self, trees: list[Any]) -> list[Any] | None:
        """Fast path: decode uniform tuples or records of scalars by column; else return None."""
        tag = trees[0][0]
        if (tag != f.TUPLE and tag < f.FIRST_FORM) or len(set(map(len, trees))) > 1:
            return None
        tags, *columns = zip(*trees, strict=True)
        if not columns or tags.count(tag) < len(tags):
            return None
        if not all(SCALARS.issuperset(map(type, column)) for column in columns):
            return None
        if tag == f.TUPLE:
            return list(zip(*columns, strict=True))
        kind, record, names = self._forms[tag - f.FIRST_FORM]
        if kind != f.RECORD or self._as_views or KEPT in names:
            return None
        made = list(map(object.__new__, repeat(record.cls, len(trees))))
        for name, column in zip(names, columns, strict=True):
            record.fill_column(made, name, column)
        self.numbered += made
        return made


def _as_key(value: Any) -> Any:
    """Return a value that hashes as ``value`` will once its views become frozen dataclasses."""
    if type(value) is View:
        value = tuple(vars(value).values())
    if type(value) is tuple:
        return tuple(map(_as_key, value))
    return None if type(value).__hash__ is None else value


def _is_same(stored: Any, present: Any) -> bool:
    """Whether a decoded value equals a module's constant exactly, including its types."""
    kind = type(present)
    if stored is present:
        return True
    if type(stored) is StoredMember:
        return isinstance(present, Enum) and stored.names == member_names(present)
    if type(stored) is not kind:
        return False
    if kind is frozenset:
        return len(stored) == len(present) and _members(stored) == _members(present)
    if kind is tuple:
        return len(stored) == len(present) and all(map(_is_same, stored, present))
    if kind in LEAVES:
        return _is_same(LEAVES[kind].parts(stored), LEAVES[kind].parts(present))
    return kind in SCALARS and (
        repr(stored) == repr(present) if kind is float else stored == present
    )


def _members(members: frozenset[Any]) -> set[Any]:
    """Return the set with each enum member or ``StoredMember`` replaced by its names."""
    return {
        it.names if type(it) is StoredMember else member_names(it) if isinstance(it, Enum) else it
        for it in members
    }


def _read(catalog: Catalog, as_views: bool, stamp_of: StampOf, data: bytes) -> Any:
    return Reader(catalog, as_views=as_views, stamp_of=stamp_of).unpack(data)


def template(
    data: bytes, catalog: Catalog, *, as_views: bool = False, stamp_of: StampOf = None
) -> Template:
    """Return a defaultdict factory that decodes a new copy of ``data`` on each call."""
    return Template(data, partial(_read, catalog, as_views, stamp_of))
