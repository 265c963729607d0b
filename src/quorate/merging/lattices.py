"""The lattices: values that only grow, with the questions whose answer True stays true.

A *leaf* is one row of the stored form. A set is a map of flags, and a bag is a map of counts. A
lattice stands alone, or it has a ``Store`` and belongs to a replica. Then a leaf keeps its *fresh*
updates beside its value, until ``state.py`` takes them into a delta.

Invariants:
    * a leaf with fresh updates is in ``Store.updated``; the store admits the first of them
    * a map lists a key only while its value is not empty, so questions take no memory
"""

import operator
import sys
from _thread import RLock
from abc import ABC, abstractmethod
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import fields, is_dataclass
from functools import partial, reduce
from typing import (
    Any,
    ClassVar,
    Final,
    NamedTuple,
    NoReturn,
    Self,
    TypeAliasType,
    TypeVar,
    get_args,
    get_origin,
    get_type_hints,
)
from weakref import WeakValueDictionary

from quorate.errors import InvalidClass, UsageError
from quorate.merging.items import Items
from quorate.merging.store import THREAD, Store
from quorate.protocol import merging_rows as rows

T = TypeVar("T")
K = TypeVar("K")
V = TypeVar("V", bound="Lattice")

AMOUNT_MAX: Final = 2**63 - 1
_QUICK_AMOUNTS: Final = 2**30 - 1 if getattr(sys, "_is_gil_enabled", lambda: True)() else 0


class Shape(NamedTuple):
    """What an annotation says: the lattice, the codec of its items, and the shape of its values."""

    kind: type[Lattice]
    items: Any = None
    inner: Shape | None = None

    def __str__(self) -> str:
        return f"Map[{self.inner}]" if self.kind is Map else self.kind.__name__

    def make(self, store: Store | None = None, path: bytes = b"") -> Any:
        """An empty lattice."""
        made = object.__new__(self.kind)
        made._set_up(self, store, path)
        return made


def shape_of(annotation: Any, field: str) -> Shape:
    """Read an annotation; raises ``InvalidClass`` unless it names a lattice."""
    kind, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if isinstance(kind, TypeAliasType):
        value, given = kind.__value__, dict(zip(kind.__type_params__, arguments, strict=False))
        wanted = tuple(given.get(each, Any) for each in getattr(value, "__parameters__", ()))
        return shape_of(value[wanted] if given and wanted else value, field)
    if kind not in (Flag, Max, Min, Count, Set, Bag, Map, Versioned):
        raise InvalidClass(
            f"{field}: {getattr(kind, '__name__', kind)} does not merge; use Flag, Max, Min, "
            "Count, Set, Bag, Map or Versioned of quorate.merging"
        )
    if kind is Map and not arguments:
        raise InvalidClass(f"{field}: a Map needs the types of its items, as in Map[str, Count]")
    try:
        items = Items(arguments[0] if arguments else Any, field, are_keys=kind is not Versioned)
    except TypeError as error:
        raise InvalidClass(f"{field}: {error}") from None
    return Shape(kind, items, shape_of(arguments[1], field) if kind is Map else kind._INNER)


class Lattice(ABC):
    """A value that only grows. Any number of threads may update it."""

    _INNER: ClassVar[Shape | None] = None

    def __init__(self) -> None:
        self._set_up(Shape(type(self), None, self._INNER), None, b"")

    def _set_up(self, shape: Shape, store: Store | None, path: bytes) -> None:
        self._shape, self._store, self._path = shape, store, path
        self._lock = RLock() if store is None else store.lock
        self._place: tuple[_Keyed[Any, Any], Any] | None = None  # its map, and its key there

    @abstractmethod
    def so_far(self) -> Any:
        """What is known now, as plain Python values. Another replica may know more."""

    @abstractmethod
    def _merge(self, other: Self) -> None:
        """Grow to the least upper bound of both; this one stands alone."""

    def _empty(self) -> Self:
        made: Self = self._shape.make()
        return made

    def _detach(self) -> None:
        """Stand alone from now on."""
        self._store = None

    def _appear(self) -> None:
        if self._place is not None:
            above, key = self._place
            above._items[key] = self
            above._appear()

    def _vanish(self) -> None:
        if self._place is not None:
            above, key = self._place
            if above._items.pop(key, None) is not None and not above._items:
                above._vanish()

    def __copy__(self, _memo: object = None) -> Self:
        made = self._empty()
        made._merge(self)
        return made

    __deepcopy__ = __copy__
    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        if isinstance(other, (int, float, set, dict)):
            raise TypeError(f"{self!r:.80} may still grow; ask a threshold, or compare so_far()")
        return isinstance(other, type(self)) and self.so_far() == other.so_far()

    def __bool__(self) -> NoReturn:
        raise TypeError(f"{self!r:.80} is neither true nor false; ask a threshold, or so_far()")

    def __reduce__(self) -> NoReturn:
        raise TypeError("a merging value cannot be pickled; pass on its so_far()")

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.so_far()!r})"


class Leaf(Lattice):
    """A lattice with one row."""

    _WORD: ClassVar[bytes]
    _BOTTOM: ClassVar[Any] = None

    def _set_up(self, shape: Shape, store: Store | None, path: bytes) -> None:
        super()._set_up(shape, store, path)
        self._value: Any = self._BOTTOM
        self._fresh: Any = b""
        self._rows: rows.Rows = {}
        self._key, self._size_bytes = b"%b [%b]" % (self._WORD, path), 0

    @abstractmethod
    def _join(self, value: Any) -> Any:
        """The least upper bound of its value and this one."""

    @abstractmethod
    def _read(self, row: bytes) -> Any:
        """The value that a row stands for."""

    def _merge(self, other: Self) -> None:
        if other._value != self._BOTTOM:
            self._update(other._value, b"")

    def _update(self, value: Any, row: bytes) -> None:
        with THREAD.flag, self._lock:
            grown = self._join(value)
            self._begin(len(row))
            self._value, self._fresh = grown, rows.join(self._key, self._fresh, row)

    def _begin(self, row_bytes: int) -> None:
        """Precedes an update, under the lock. A row may always gain some digits."""
        if (store := self._store) is not None:
            size_bytes = len(self._key) + row_bytes + 2
            store.admit(size_bytes - self._size_bytes - (40 if self._size_bytes else 0))
            if size_bytes > self._size_bytes:
                self._resize(store, size_bytes)
            if not self._fresh:
                store.stir()
                store.updated.append(self)
        self._appear()

    def _resize(self, store: Store, size_bytes: int) -> None:
        store.size_bytes += size_bytes - self._size_bytes
        self._size_bytes, store.leaves[self._key] = size_bytes, self

    def _fresh_row(self) -> bytes:
        """What the fresh updates add to ``_value``."""
        return bytes(self._fresh)

    def _take(self) -> bytes:
        """Hand over the fresh updates."""
        with self._lock:
            fresh, self._fresh = self._fresh, b""
        return bytes(fresh)

    def _show(self, store: Store, key: bytes, row: bytes, *, may_shrink: bool) -> None:
        """Take on all that is known of a row. Equal keys, such as 1 and 1.0, have one each."""
        with self._lock:
            self._rows[key] = row
            if len(self._rows) > 1:
                row = reduce(partial(rows.join, key), self._rows.values())
            if not self._rows[key]:
                del self._rows[key]
            if row := rows.join(self._key, row, self._fresh_row()):
                self._value = self._read(row) if may_shrink else self._join(self._read(row))
                self._resize(store, len(self._key) + len(row) + 2)
                self._appear()
            elif may_shrink:
                self._value = self._BOTTOM
                self._resize(store, 0)
                self._vanish()
                del store.leaves[self._key]


class Flag(Leaf):
    """False until somebody sets it."""

    _WORD, _BOTTOM = b"set", False

    def set(self) -> None:
        """Make it true."""
        if not self._fresh:
            self._update(True, b"1")

    def is_set(self) -> bool:
        """Whether it is known to be set."""
        return bool(self._value)

    def so_far(self) -> bool:
        """As ``is_set``."""
        return self.is_set()

    def _join(self, value: Any) -> Any:
        return value

    def _read(self, row: bytes) -> Any:
        return bool(row)


class _Extreme[T](Leaf):
    _reaches: ClassVar[Any]
    _offered: Any = None  # the best of the fresh offers

    def offer(self, value: T) -> None:
        """Keep this value if it is beyond all others."""
        if value is None or value != value:
            raise UsageError(f"{type(self).__name__} cannot order {value!r}")
        with THREAD.flag, self._lock:
            if not self._fresh or not self._reaches(self._offered, value):
                row = self._shape.items.encode_ordered(value) if self._store else b""
                self._update(value, row)
                self._offered = value

    def so_far(self) -> T | None:
        """The best offer that is known; None before the first."""
        value: T | None = self._value
        return value

    def _is_beyond(self, bound: T) -> bool:
        return (value := self._value) is not None and bool(self._reaches(value, bound))

    def _join(self, value: Any) -> Any:
        return self._value if self._is_beyond(value) else value

    def _read(self, row: bytes) -> Any:
        return self._shape.items.decode(row)


class Max(_Extreme[T]):
    """The highest of all offers."""

    _WORD, _reaches = b"max", operator.ge

    def at_least(self, bound: T) -> bool:
        """Whether it is known to have reached this bound."""
        return self._is_beyond(bound)


class Min(_Extreme[T]):
    """The lowest of all offers."""

    _WORD, _reaches = b"min", operator.le

    def at_most(self, bound: T) -> bool:
        """Whether it is known to have reached this bound."""
        return self._is_beyond(bound)


class Count(Leaf):
    """The sum of all additions.

    One that stands alone remembers where each share was added, so that no merge counts it twice.

    The sum is ``_value`` and ``_fresh`` together. Reads and most additions take no lock, which
    would double their time: under the GIL, no other thread runs in a line without a call or a loop.
    """

    _WORD, _BOTTOM = b"sum", 0

    def _set_up(self, shape: Shape, store: Store | None, path: bytes) -> None:
        super()._set_up(shape, store, path)
        self._origin = object() if store is None else (store.path, path)
        self._merged: dict[object, int] = {}

    def add(self, amount: int = 1) -> None:
        """Add a whole number that is not negative."""
        if type(amount) is int and amount > 0 and amount < _QUICK_AMOUNTS:
            try:
                self._fresh += amount
                return
            except TypeError:  # it is no number before the first update of a delta
                pass
        if not hasattr(amount, "__index__") or not 0 <= amount <= AMOUNT_MAX:
            raise UsageError(
                f"a count grows by whole numbers from 0 to 2**63 - 1, not {amount!r:.80}; "
                "count in a smaller unit, and what is taken back in a second count"
            )
        if amount := int(amount):
            with THREAD.flag, self._lock:
                self._begin(1)
                self._fresh = (self._fresh or 0) + amount

    def at_least(self, bound: float) -> bool:
        """Whether it is known to have reached this bound."""
        return self.so_far() >= bound

    def so_far(self) -> int:
        """A lower bound of the sum."""
        if _QUICK_AMOUNTS:
            total: int = self._value + (self._fresh or 0)
            return total
        with THREAD.flag, self._lock:
            return int(self._value + (self._fresh or 0))

    def _take(self) -> bytes:
        with self._lock:
            fresh, self._fresh, self._value = self._fresh, b"", self._value + (self._fresh or 0)
        return b"%d" % min(fresh, rows.SUM_MAX) if fresh else b""

    def _join(self, value: Any) -> Any:
        return max(self._value, value)

    def _read(self, row: bytes) -> Any:
        return int(row)

    def _fresh_row(self) -> bytes:
        return b"0" if self._fresh else b""

    def _detach(self) -> None:
        self._store, self._merged, self._origin = None, {self._origin: self._value}, object()

    def _merge(self, other: Self) -> None:
        own = other.so_far() - sum(other._merged.values())
        for origin, share in [*other._merged.items(), (other._origin, own)]:
            if (more := share - self._merged.get(origin, 0)) > 0:
                self._merged[origin] = share
                self._update(self._value + more, b"")


class Versioned[T](Leaf):
    """A register that keeps concurrent writes side by side, as Dynamo does.

    Its value is a vector clock: by writer, the number of its last write, whether that is replaced,
    and what was written.
    """

    _WORD, _BOTTOM = b"versions", {}

    def _set_up(self, shape: Shape, store: Store | None, path: bytes) -> None:
        super()._set_up(shape, store, path)
        self._writer, self._writes = object(), 0

    def write(self, value: T) -> None:
        """Replace the siblings that this replica knows by now."""
        store = self._store
        text = self._shape.items.encode(value) if store else b""
        with THREAD.flag, self._lock:
            seen = {who: (each[0], True, None) for who, each in self._value.items() if not each[1]}
            if store is None:
                self._writes += 1
                self._update({**seen, self._writer: (self._writes, False, deepcopy(value))}, b"")
            else:
                store.writes += 1
                entries = [(who, seen[who][0], True, b"") for who in seen if who != store.writer]
                row = rows.write_versions([*entries, (store.writer, store.writes, False, text)])
                self._update(self._read(row), row)

    def siblings(self) -> list[T]:
        """Copies of the writes that no known write has replaced, in the same order everywhere."""
        return sorted((deepcopy(each[2]) for each in self._value.values() if not each[1]), key=repr)

    def so_far(self) -> list[T]:
        """As ``siblings``."""
        return self.siblings()

    def _join(self, value: Any) -> Any:
        own = self._value
        return own | {who: each for who, each in value.items() if each[:2] > own.get(who, ())[:2]}

    def _read(self, row: bytes) -> Any:
        return {
            writer: (number, is_replaced, None if is_replaced else self._shape.items.decode(text))
            for writer, number, is_replaced, text in rows.read_versions(row)
        }


class _Keyed[K, V: Lattice](Lattice):
    def _set_up(self, shape: Shape, store: Store | None, path: bytes) -> None:
        super()._set_up(shape, store, path)
        self._items: dict[K, V] = {}
        self._alive: WeakValueDictionary[K, V] = WeakValueDictionary()  # also empty ones in use

    def _inner(self) -> Shape:
        assert self._shape.inner is not None
        return self._shape.inner

    def _at(self, key: K, text: bytes = b"") -> V:
        if (value := self._items.get(key)) is not None:
            return value
        if self._store is not None:
            text = self._path + b"," + (text or self._shape.items.encode(key))
        made: V = self._inner().make(self._store, text)
        made._place = (self, key)
        with THREAD.flag, self._lock:
            return self._alive.setdefault(key, made)

    def _merge(self, other: Self) -> None:
        for key, value in other._items.copy().items():
            self._at(key)._merge(value)

    def _detach(self) -> None:
        self._store = None
        for value in self._items.values():
            value._detach()

    def size_at_least(self, bound: int) -> bool:
        """Whether it is known to have this many different keys or elements."""
        return len(self._items) >= bound

    def __contains__(self, key: K) -> bool:
        return key in self._items

    def __len__(self) -> int:
        return len(self._items)

    def __iter__(self) -> Iterator[K]:
        return iter(self._items.copy())


class Set(_Keyed[T, Flag]):
    """All elements that were added."""

    _INNER = Shape(Flag)

    def add(self, element: T) -> None:
        """Add an element."""
        self._at(element).set()

    def sum_at_least(self: Set[Any], bound: float) -> bool:
        """Whether the positive numbers in it are known to add up to this bound."""
        return bool(sum(each for each in self if each > 0) >= bound)

    def so_far(self) -> set[T]:
        """The elements that are known."""
        return set(self)


class Bag(_Keyed[T, Count]):
    """All elements that were added, and how often."""

    _INNER = Shape(Count)

    def add(self, element: T, times: int = 1) -> None:
        """Add an element."""
        self._at(element).add(times)

    def count_at_least(self, element: T, bound: int) -> bool:
        """Whether the element is known to have been added this often."""
        return self._at(element).at_least(bound)

    def so_far(self) -> dict[T, int]:
        """The known count of each element."""
        return {element: count.so_far() for element, count in self._items.copy().items()}


class Map(_Keyed[K, V]):
    """A lattice for each key. A missing key has an empty one."""

    def __init__(self) -> None:
        super().__init__()
        # ``default_factory=Map`` names no lattice for the values; the field's annotation does.
        caller = sys._getframe(1)
        self._owner = caller.f_locals.get("self") if caller.f_code.co_name == "__init__" else None

    def __getitem__(self, key: K) -> V:
        try:
            return self._items[key]
        except KeyError:
            pass
        return self._at(key)

    def items(self) -> list[tuple[K, V]]:
        """The keys that are known, with their lattices."""
        return list(self._items.copy().items())

    def keys(self) -> list[K]:
        """The keys that are known."""
        return list(self)

    def values(self) -> list[V]:
        """Their lattices."""
        return list(self._items.copy().values())

    def so_far(self) -> dict[K, Any]:
        """What is known of each key."""
        return {key: value.so_far() for key, value in self.items()}

    def _inner(self) -> Shape:
        if self._shape.inner is None:
            annotation, owner = getattr(self, "__orig_class__", Map), self._owner
            for each in fields(owner) if is_dataclass(owner) else ():
                if getattr(owner, each.name, None) is self:
                    annotation = get_type_hints(type(owner))[each.name]
            self._shape = shape_of(annotation, "Map()")
        return super()._inner()

    def _empty(self) -> Self:
        self._inner()
        return super()._empty()
