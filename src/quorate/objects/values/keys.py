"""Sorts set members deterministically, and detects dict keys whose hashes can change."""

from collections import Counter
from collections.abc import Collection, Iterable
from enum import Enum
from hashlib import blake2b
from itertools import chain, repeat
from operator import itemgetter
from typing import Any, Final, NamedTuple

from quorate.objects.values import format as f
from quorate.objects.values.format import DEPTH_MAX, SCALARS, TOO_DEEP, Unfit, encode
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.records import Catalog, member_names, plain_value

CHANGED_KEY: Final = "has a key that was changed after it was put in; remove it first"

EQUAL_HASHES_MAX: Final = 64

_FLAT: Final = frozenset({*SCALARS, *LEAVES})


class SortKey(NamedTuple):
    """A set member's sort key, whether that covers all that ``==`` compares, and its depth."""

    data: bytes
    is_whole: bool
    height: int = 0


class Keys:
    """Checks the dict keys and set members that occur while one value is encoded.

    Attributes:
        has_records: a key contains an instance that is not an enum member or a tuple.
        has_unstable: the hash or equality of some key depends on more than immutable contents.
    """

    def __init__(self, catalog: Catalog, size_max: int) -> None:
        self._catalog, self._size_max = catalog, size_max
        self._sort_keys: dict[int, SortKey] = {}
        self._size_bytes = 0
        self.has_records = self.has_unstable = False

    def note(self, keys: Collection[Any]) -> None:
        """Update ``has_records`` and ``has_unstable`` for the keys of a dict."""
        kinds = set(map(type, keys))
        if kinds == {tuple} and sum(map(len, keys)) <= self._size_max:
            kinds = set(map(type, chain.from_iterable(keys)))
        if not kinds <= _FLAT:
            self.note_members(key for key in keys if not is_by_identity(type(key)))

    def note_members(self, members: Iterable[Any]) -> None:
        """Update ``has_records`` and ``has_unstable`` for the members of a set."""
        for each in members:
            self.has_unstable |= not self._sort_key(each, 0).is_whole

    def check(self, mapping: Any) -> None:
        """Raise if a key no longer has the hash under which it was put in."""
        self.note(mapping)
        if self.has_records:
            _check_hashes(dict(mapping))

    def in_order(self, members: Collection[Any]) -> list[Any]:
        """The members of a set, in an order that is the same on every node."""
        if len(members) > self._size_max:
            raise f.too_large(len(members), self._size_max, "")
        kinds = set(map(type, members))
        if len(kinds) == 1 and kinds <= {str, int, bytes}:
            return sorted(members)
        keyed = [(*self._sort_key(each, 0), each) for each in members]
        keyed.sort(key=itemgetter(0))
        if self.has_records:
            _check_hashes(members)
        if not all(map(itemgetter(1), keyed)):
            self.has_unstable = True
            if len(set(map(itemgetter(0), keyed))) < len(keyed):
                raise Unfit(
                    "has members that no immutable attribute tells apart, so they have no order; "
                    "give each a name or number, or use a list"
                )
        return list(map(itemgetter(3), keyed))

    def _sort_key(self, value: Any, depth: int) -> SortKey:
        """Return a sort key. Accepts any type, or the first error would depend on set order."""
        kind: Any = type(value)
        if kind in _FLAT:
            return self._flat(value)
        record = self._catalog.by_class.get(kind)
        name = record.name if record else kind.__name__
        if isinstance(value, Enum):
            return SortKey(encode([name, member_names(value), plain_value(value)]), True)
        self.has_records |= record is not None and record.kind == f.RECORD
        is_opaque = depth and (kind.__hash__ is None or is_by_identity(kind))
        if is_opaque or not (record or kind is tuple or kind is frozenset):
            return SortKey(name.encode(), False)
        found = self._sort_keys.get(id(value))
        if depth + (found.height if found else 1) > DEPTH_MAX:
            raise Unfit(TOO_DEEP)
        if found is None:
            inner = record.state(value).values() if record else value
            parts = list(map(self._sort_key, inner, repeat(depth + 1)))
            encoded = [part.data for part in (sorted(parts) if kind is frozenset else parts)]
            is_whole = record is None or record.is_value or kind.__hash__ is tuple.__hash__
            found = self._sort_keys[id(value)] = SortKey(
                blake2b(encode([name, encoded]), digest_size=16).digest(),
                is_whole and all(map(itemgetter(1), parts)),
                1 + max(map(itemgetter(2), parts), default=0),
            )
        return found

    def _flat(self, value: Any) -> SortKey:
        leaf = LEAVES.get(type(value))
        try:
            data = encode((leaf.tag, *leaf.parts(value)) if leaf else value)
        except (Unfit, *f.UNENCODABLE):
            data = type(value).__name__.encode()
        self._size_bytes += len(data)
        if self._size_bytes > self._size_max:
            raise f.too_large(self._size_max + 1, self._size_max, "")
        return SortKey(data, True)


def is_by_identity(kind: Any) -> bool:
    """Whether an instance equals only itself, whatever it holds."""
    return kind.__hash__ is object.__hash__ and kind.__eq__ is object.__eq__


def check_collisions(keys: Collection[Any]) -> None:
    """Guard against hash flooding: raise ``Unfit`` if too many keys have the same hash."""
    if len(keys) <= EQUAL_HASHES_MAX or SCALARS.issuperset(map(type, keys)):
        return  # few numbers share a hash, and the hashes of strings are randomized
    try:
        hashes = list(map(hash, keys))
    except TypeError:  # refuse now: a set would do the slow inserts before it fails
        raise Unfit(f.MISFIT) from None
    crowded: dict[int, list[Any]] = {
        each: [] for each, count in Counter(hashes).items() if count > EQUAL_HASHES_MAX
    }
    for key, each in zip(keys, hashes, strict=True) if crowded else ():
        if each in crowded and key not in crowded[each]:
            crowded[each].append(key)
            if len(crowded[each]) > EQUAL_HASHES_MAX:
                raise Unfit(f"has more than {EQUAL_HASHES_MAX} keys or members with one hash")


def _check_hashes(container: Any) -> None:
    """Raise ``Unfit`` if the hash of a key of a dict or set has changed since its insertion.

    ``set(container)`` reuses the stored hashes, whereas ``set(iter(container))`` computes them.
    """
    try:
        stored = set(container)
        is_intact = len(stored) == len(container) and set(iter(container)) == stored
    except Exception:
        is_intact = False
    if not is_intact:
        raise Unfit(CHANGED_KEY)
