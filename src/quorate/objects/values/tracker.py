"""Checks a state against its annotations once, and then checks each change incrementally.

The check records a *location* for each mutable value: the annotation that applies to it, and its
depth. A value that is shared between two annotations has two locations. The depth is that of the
longest path to the value, because the tracker is not told when a shorter path is removed. Locations
are never dropped, and their values are kept alive, so that no ``id`` is reused.

Invariant: if ``growth`` does not return -1, ``save`` would accept the state except for its size,
and the sum of the results since the last ``save`` is at least the growth of the encoded state.
"""

from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Sequence
from itertools import chain, repeat
from operator import contains, methodcaller
from typing import Any, Final

from quorate.objects.values import format as f
from quorate.objects.values.format import DEPTH_MAX, MISFIT, SCALARS, Unfit, encode
from quorate.objects.values.records import ABSENT, Catalog, Record, columns_of, runs_of
from quorate.objects.values.specs import ANY, Spec
from quorate.objects.values.writer import Writer

_GROWTH_BYTES_MAX: Final = 1 << 21
_HEAD_BYTES: Final = 5
"""The longest msgpack header of a container or a string."""
_NUMBER_BYTES: Final = 9
_NUMBERS: Final = frozenset({int, float, bool, type(None)})
_INT_MIN: Final = -(2**63)
_INT_MAX: Final = 2**64 - 1
_values_of: Final = methodcaller("values")

Pending = deque[tuple[Collection[Any], Spec, int, str]]


class Location:
    """The annotation and depth at which a value occurs; ``other`` links further occurrences."""

    __slots__ = ("depth", "fields", "other", "record", "spec")

    def __init__(
        self, spec: Spec, depth: int, record: Record | None, other: Location | None
    ) -> None:
        self.spec, self.depth, self.record, self.other = spec, depth, record, other
        fields = spec.fields_of(record) if record else None
        self.fields = spec.named if fields is None else fields

    def is_like(self, other: Location) -> bool:
        """Whether both locations impose the same type checks on a value."""
        return self.fields is other.fields if self.record else self.spec is other.spec


class Tracker:
    """Validates the changes to a live object and bounds its growth, without encoding all of it.

    Pass every committed change to ``growth``, and call ``invalidate`` if one of them is undone.
    Once ``growth`` has returned -1 it always does; ``save`` and ``load`` return a new tracker.

    Attributes:
        numbers: by ``id``, the numbers that the mutable values had when the state was saved.
        shares_globals: the saved state shares a mutable value with the user's modules. Reload it
            before the next call, or that call could modify a global.
    """

    __slots__ = (
        *("_catalog", "_counted", "_counted_ints", "_flat_locations", "_forms", "_held"),
        *("_locations", "_needs_full_save", "_owed_bytes", "_required", "_revisits", "_root"),
        *("numbers", "shares_globals"),
    )

    def __init__(self, catalog: Catalog, root: Any, location: Location | None = None) -> None:
        self._catalog, self._root = catalog, root
        self._locations: dict[int, Location] = {id(root): location} if location else {}
        self.numbers = {id(root): 0}
        self._held: list[Any] = []
        self._forms: set[Any] = set()
        self._counted: dict[Any, int] = {}
        self._counted_ints: dict[Any, None] = {}  # root fields already counted as a 64-bit int
        self._required: dict[str, list[Any]] = {}
        self._flat_locations: dict[Any, Location] = {}
        self._owed_bytes = self._revisits = 0
        self._needs_full_save = self.shares_globals = False

    def start(
        self, spec: Spec, place: str, forms: Iterable[Any], writer: Writer | None = None
    ) -> None:
        """Check the whole state, just saved or loaded, against ``spec``. Raises Unfit."""
        self._forms.update(forms)
        if writer is not None:
            self.numbers, self.shares_globals = writer.numbers, writer.shares_globals
            self._needs_full_save = writer.keys.has_unstable or writer.shares_globals
            self._owed_bytes = 2 * writer.tagged * (len(self._forms) > f.NARROW_FORMS)
        self._check_all(deque([([self._root], spec, 1, place)]))

    def check(self, values: Collection[Any], spec: Spec, place: str) -> None:
        """Check values that are no state against ``spec``. Raises Unfit."""
        self._check_all(deque([(values, spec, 1, place)]))

    # ---- changes -------------------------------------------------------------------------------

    def growth(self, touched: Iterable[tuple[Any, Any]]) -> int:
        """Return an upper bound on the bytes that changes add; -1 if a full save must decide."""
        if self._needs_full_save:
            return -1
        locations, total = self._locations, self._owed_bytes
        general: dict[tuple[int, int], Any] = {}
        try:
            for pair in touched:
                it, key = pair
                if it is self._root and key in self._counted_ints:
                    value = it.__dict__.get(key)
                    if type(value) is int and _INT_MIN <= value <= _INT_MAX:
                        continue
                location = locations.get(id(it))
                if location is None:
                    if isinstance(it, tuple):  # is not tracked, but a subclass can have attributes
                        return self.invalidate()
                    continue
                if location.other is not None:
                    size_bytes = -1
                elif location.record is None:
                    size_bytes = self._item_growth(it, key, location)
                else:
                    size_bytes = self._attribute_growth(it, key, location, location.record)
                if size_bytes < 0:
                    general[id(it), id(key)] = pair
                else:
                    total += size_bytes
                    if total > _GROWTH_BYTES_MAX:
                        return self.invalidate()
            if general:
                total += self._general_growth(general.values(), touched)
        except Exception:
            return self.invalidate()
        if self._required and not self._has_required():
            return self.invalidate()
        self._owed_bytes = 0
        return total

    @property
    def needs_full_save(self) -> bool:
        """Whether changes cannot be tracked, so that a command must encode the whole state."""
        return self._needs_full_save

    def invalidate(self) -> int:
        """Stop tracking and release the values. Return -1, as ``growth`` will from now on."""
        self._needs_full_save = True
        self._locations, self._held, self._required = {}, [], {}
        return -1

    def _has_required(self) -> bool:
        return all(all(map(contains, its, repeat(key))) for key, its in self._required.items())

    def _attribute_growth(self, it: Any, key: Any, location: Location, record: Record) -> int:
        """Fast path: bound the bytes that a scalar in an attribute adds; -1 for other values."""
        is_root = it is self._root
        state = it.__dict__ if is_root and not record.slots else record.state(it)
        value = state.get(key, ABSENT)
        kind = type(value)
        if kind not in SCALARS or kind not in location.fields.get(key, ANY).types:
            return -1
        if not is_root:
            is_known = not record.is_value and (record, tuple(state)) in self._forms
            return len(encode(value)) + _HEAD_BYTES if is_known else -1
        if kind is int and not _INT_MIN <= value <= _INT_MAX:
            return -1
        counted_bytes = self._counted.get(key)
        if counted_bytes is None:
            if not (key in location.fields or (record.is_plain and type(key) is str)):
                return -1
            counted_bytes = -len(encode(key)) - _HEAD_BYTES
        if kind is int and not record.slots:
            self._counted_ints[key] = None
        size_bytes = _NUMBER_BYTES if kind in _NUMBERS else len(encode(value))
        if size_bytes <= counted_bytes:
            return 0
        self._counted[key] = size_bytes
        return size_bytes - counted_bytes

    def _item_growth(self, it: Any, key: Any, location: Location) -> int:
        """Fast path: bound the bytes that a new item in a container adds; -1 if not simple."""
        kind, spec = type(it), location.spec
        if kind in f.MAPPINGS:
            if type(key) not in SCALARS or spec.named or not (kind is dict or _is_item(it, key)):
                return -1
            value = it.get(key, ABSENT)
            if value is ABSENT:
                return 0
            keys, values = spec.keys or ANY, spec.values or ANY
            if type(key) not in keys.types:
                return -1
            if type(value) not in SCALARS:
                return self._flat_growth(value, values, location.depth + 1, key)
            if type(value) in values.types:
                return len(encode((key, value))) + _HEAD_BYTES
        elif kind is bytearray:
            counted_bytes = self._counted.get(id(it), 0)
            self._counted[id(it)] = max(counted_bytes, len(it) + _HEAD_BYTES)
            return self._counted[id(it)] - counted_bytes
        elif len(key) == 1:
            items = spec.items or ANY
            if type(key[0]) not in SCALARS:
                return -1 if kind is set else self._flat_growth(key[0], items, location.depth + 1)
            if type(key[0]) in items.types:
                return len(encode(key)) + _HEAD_BYTES
        return -1

    def _flat_growth(self, it: Any, spec: Spec, depth: int, key: Any = None) -> int:
        """Fast path: bound the bytes that a new instance of only scalars adds; -1 for other values.

        ``_general_growth`` covers this case too, but such commands would take twice the CPU.
        """
        catalog, number = self._catalog, id(it)
        record = catalog.by_class.get(type(it))
        if record is None or record.kind != f.RECORD or number in self._locations:
            return -1
        if number in catalog.labels or number in catalog.mutable_globals:
            return -1
        state = record.state(it)
        cache_key = (id(spec), depth, record, *state, *map(type, state.values()))
        location = self._flat_locations.get(cache_key)
        if location is None:
            fields = spec.fields_of(record)
            if fields is None or depth > DEPTH_MAX or (record, tuple(state)) not in self._forms:
                return -1
            for name, value in state.items():
                if type(value) not in SCALARS or type(value) not in fields.get(name, ANY).types:
                    return -1
            location = self._flat_locations[cache_key] = Location(spec, depth, record, None)
        self._locations[number] = location
        self._held.append(it)
        return len(encode((key, *state.values()))) + 3 * _HEAD_BYTES

    def _general_growth(
        self, pairs: Iterable[tuple[Any, Any]], touched: Iterable[tuple[Any, Any]]
    ) -> int:
        """Validate arbitrary changes and bound the bytes they add; raise if a save must decide."""
        writer = Writer(self._catalog, _GROWTH_BYTES_MAX, self._locations)
        pending: Pending = deque()
        values: list[Any] = []
        keys: list[Any] = []
        total = 2 * _HEAD_BYTES  # for the keys FORMS and UNTYPED
        for it, key in pairs:
            location: Location | None = self._locations[id(it)]
            assert location is not None
            record, put = location.record, key
            if record is not None:
                state = record.state(it)
                record.check(tuple(state))
                if it is not self._root and (record, tuple(state)) not in self._forms:
                    total += len(encode([record.name, *state])) + 2 * _HEAD_BYTES
                    self._add_forms([(record, tuple(state))])
                self._needs_full_save |= record.is_value or key in ("__class__", "__dict__")
                put = [state[key]] if key in state else []
                values += [key] if it is self._root else []
            elif type(it) in f.MAPPINGS:
                self._needs_full_save |= not _is_item(it, key)
                keys.append(key)  # also if it seems to be gone: its hash may have changed
                put = [it[key]] if key in it else []
            elif type(it) is bytearray:
                total += len(it)
            elif type(it) is set:
                writer.keys.note_members(put)
            values += put
            total += _HEAD_BYTES
            while location is not None and put:
                pending += [
                    (*each, location.depth + 1, "") for each in _inserted(it, key, put, location)
                ]
                location = location.other
        total += writer.size_of(values, keys)
        self._add_forms(writer.forms)
        self._needs_full_save |= writer.keys.has_unstable or writer.shares_globals
        if writer.keys.has_records:  # one of them may have changed after it was put in
            records = (self._catalog.by_class.get(type(it)) for it, _ in touched)
            self._needs_full_save |= any(record and record.is_value for record in records)
        self._check_all(pending)
        if self._needs_full_save:
            raise Unfit("")
        return total

    def _add_forms(self, forms: Iterable[Any]) -> None:
        was_narrow = len(self._forms) <= f.NARROW_FORMS
        before = len(self._forms)
        self._forms.update(forms)
        is_wide = len(self._forms) > f.NARROW_FORMS
        self._needs_full_save |= is_wide and (was_narrow or len(self._forms) > before)

    # ---- checks --------------------------------------------------------------------------------

    def _check_all(self, pending: Pending) -> None:
        """Type-check values breadth first, in batches of one type, and record their locations."""
        self._revisits = 0
        self._counted_ints.clear()  # the root may get a second location
        while pending:
            values, spec, depth, place = pending.popleft()
            kinds = set(map(type, values))
            if kinds <= spec.types and bytearray not in kinds:
                continue
            # Sorted, so that all nodes name the same place whatever the order of their sets.
            for kind in sorted(kinds, key=lambda each: each.__name__):
                alike = values if len(kinds) == 1 else [it for it in values if type(it) is kind]
                record = self._catalog.by_class.get(kind)
                if kind in f.TAGS or (record is not None and record.kind != f.MEMBER):
                    self._needs_full_save |= depth > DEPTH_MAX
                    if not (kind is frozenset or issubclass(kind, tuple)):
                        alike = self._locate(alike, spec, depth, record, pending, place)
                    if alike:
                        found = self._parts(alike, kind, record, spec, place)
                        pending += [(its, inner, depth + 1, path) for its, inner, path in found]
                    continue
                if kind not in spec.types and not all(map(spec.accepts, alike)):
                    raise Unfit(MISFIT, place)
                if kind is bytearray:
                    self._needs_full_save |= bool(spec.limits) or not (
                        spec.is_any or kind in spec.types
                    )
                    self._locate(alike, spec, 0, None, pending, place)

    def _locate(
        self,
        values: Collection[Any],
        spec: Spec,
        depth: int,
        record: Record | None,
        pending: Pending,
        place: str,
    ) -> Collection[Any]:
        """Record that ``values`` occur under ``spec`` at ``depth``; return those yet to check."""
        locations, first = self._locations, Location(spec, depth, record, None)
        new = dict.fromkeys(map(id, values), first)
        if len(new) == len(values) and locations.keys().isdisjoint(new):
            locations.update(new)
            self._held += values
            return values
        fresh = []
        for it in values:
            location = head = locations.get(id(it))
            while location is not None and not location.is_like(first):
                location = location.other
            if it is self._root and depth > 1:  # it is always written first
                if location is None:
                    pending.append(([it], spec, 1, place))
                continue
            if location is not None:
                if location.depth >= depth or self._needs_full_save:
                    continue
                self._revisits += 1
                self._needs_full_save |= self._revisits > 4 * len(locations) + DEPTH_MAX  # a cycle
            other = head.other if head is not None and head is location else head
            locations[id(it)] = first if other is None else Location(spec, depth, record, other)
            fresh.append(it)
        self._held += fresh
        return fresh

    def _parts(
        self, alike: Collection[Any], kind: type, record: Record | None, spec: Spec, place: str
    ) -> Sequence[tuple[Collection[Any], Spec, str]]:
        """Return the children of values of one type, as ``(children, spec, path)`` groups."""
        if record is not None:
            fields = spec.fields_of(record)
            if fields is None and _is_compatible(record, spec):
                fields = spec.named
            if fields is not None:
                columns = _columns(record, alike)
                return [(its, fields.get(k, ANY), f"{place}.{k}") for k, its in columns]
            if record.kind == f.RECORD:
                raise Unfit(MISFIT, place)
        is_mutable = not (kind is frozenset or issubclass(kind, tuple))
        if spec.lengths is not None:
            self._needs_full_save |= is_mutable
            if not all(spec.lengths[0] <= len(it) <= spec.lengths[1] for it in alike):
                raise Unfit(MISFIT, place)
        if kind in f.MAPPINGS:
            return self._entries(alike, spec, place)
        if spec.items is not None:
            return [(_joined(alike), spec.items, f"{place}[]")]
        if spec.positions is None or kind in (set, frozenset):
            raise Unfit(MISFIT, place)
        if not all(spec.positions_min <= size <= len(spec.positions) for size in map(len, alike)):
            raise Unfit(MISFIT, place)
        self._needs_full_save |= is_mutable
        return [
            ([it[index] for it in alike if len(it) > index], inner, f"{place}[]")
            for index, inner in enumerate(spec.positions)
        ]

    def _entries(self, alike: Collection[Any], spec: Spec, place: str) -> list[Any]:
        if spec.keys is None or spec.values is None:
            raise Unfit(MISFIT, place)
        for key in sorted(spec.required):
            if not all(map(contains, alike, repeat(key))):
                raise Unfit("has no value", f"{place}.{key}")
            self._required.setdefault(key, []).extend(alike)
        found = [(_joined(alike), spec.keys, f"{place}[]")]
        if not spec.named:
            values = _joined(list(map(_values_of, alike)))
            return [*found, (values, spec.values, f"{place}[]")]
        others = [value for it in alike for key, value in it.items() if key not in spec.named]
        for key, inner in spec.named.items():
            found.append(([it[key] for it in alike if key in it], inner, f"{place}.{key}"))
        return [*found, (others, spec.values, f"{place}[]")]


def _is_compatible(record: Record, spec: Spec) -> bool:
    """Whether a class, such as ``AccountV1``, has the fields to pass for the annotated one."""
    fields = set(record.fields)
    return not fields.isdisjoint(spec.named) and spec.required <= fields


def _joined(containers: Collection[Any]) -> Collection[Any]:
    if len(containers) == 1:
        return next(iter(containers))  # type: ignore[no-any-return]
    return list(chain.from_iterable(containers))


def _columns(record: Record, alike: Collection[Any]) -> Iterable[tuple[str, Collection[Any]]]:
    """Group the attribute values of instances of one class by attribute name."""
    if record.kind == f.RECORD and len(alike) > 1:
        names, columns = columns_of(record, alike)
        if names:
            return sorted(zip(names, columns, strict=True))
    found: dict[str, list[Any]] = defaultdict(list)
    if len(runs := runs_of(record, alike)) > 1:
        for name, column in chain.from_iterable(_columns(record, run) for run in runs):
            found[name] += column
    else:
        for it in alike:
            for name, value in record.state(it).items():
                found[name].append(value)
    return sorted(found.items())


def _inserted(it: Any, key: Any, put: Any, location: Location) -> list[tuple[Any, Spec]]:
    """Return the keys and values that a change has inserted, with the specs they must satisfy."""
    spec = location.spec
    if location.record is not None:
        return [(put, location.fields.get(key, ANY))]
    if type(it) in f.MAPPINGS:
        return [([key], spec.keys or ANY), (put, spec.named.get(key) or spec.values or ANY)]
    return [(put, spec.items or ANY)]


def _is_item(mapping: Any, key: Any) -> bool:
    """Whether a journalled change of ``key`` must mean ``mapping[key]``, not an attribute."""
    if type(mapping) is defaultdict:
        return not (type(key) is str and key == "default_factory")
    return type(mapping) is dict or not vars(mapping)
