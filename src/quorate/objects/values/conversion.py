"""Migrates a state saved by other code to the current classes; never drops data silently."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection, Iterable
from enum import Enum, IntEnum
from typing import Any, Final

from quorate.objects.declare import DROPS
from quorate.objects.values import format as f
from quorate.objects.values.defaults import complete, required_fields
from quorate.objects.values.factories import Template, constant_defaults, default_item
from quorate.objects.values.format import SCALARS, Unfit
from quorate.objects.values.keys import Keys
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.lineage import FieldInfo, is_default, is_same
from quorate.objects.values.plain_decoder import annotated_atom, new_mapping
from quorate.objects.values.plain_encoder import class_for_keys, plain_atom
from quorate.objects.values.reader import StoredFactory, StoredMember, View, template
from quorate.objects.values.records import ABSENT, Catalog, Record, member_names, plain_value
from quorate.objects.values.specs import ANY, Spec
from quorate.objects.values.writer import Writer

_BYTES_MAX: Final = 1 << 24
_ADVICE: Final = "write a class method upgrade"


class Change(IntEnum):
    """Whether the annotation of a field, or the kind of its default, has changed."""

    NO = 0
    PERHAPS = 1
    YES = 2


class Lost(Unfit):
    """A conversion would discard a stored field, class or enum member that the new code lacks."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} would be lost; {_ADVICE}, or name it in @quorate.drops")

    def under(self, step: str) -> Unfit:  # noqa: ARG002
        return self


class _Dropped(Exception):
    """A value's class or enum member is in ``@drops``; the field or item holding it is omitted."""


class Converter:
    """Deep-copies one state, turning ``View`` objects and old instances into current classes.

    Args:
        catalog: the present classes.
        field_info: for the stored shape (None if no longer known) and for the current shape.
        orders: by id, the members of each stored set in their stored order.
        previous: the classes of the version that ``@upgrades`` names.
        is_lenient: prepare the input of ``upgrade``: coerce nothing, and keep mismatches as views.
        drops_fields: omit the fields that the current classes lack; used for methods' results.
    """

    def __init__(
        self,
        catalog: Catalog,
        field_info: tuple[FieldInfo | None, FieldInfo],
        orders: dict[int, list[Any]],
        previous: Catalog | None = None,
        *,
        is_lenient: bool = False,
        drops_fields: bool = False,
    ) -> None:
        self._catalog, self._previous, self._orders = catalog, previous, orders
        self._old_info, self._field_info = field_info
        self._is_lenient, self._drops_fields = is_lenient, drops_fields
        self._converted: dict[int, Any] = {}
        self._held: list[Any] = []
        self._root = next(iter(catalog.by_class.values()))
        self._depth = 0

    def root(self, old: Any, spec: Spec, place: str, *aliases: Any) -> Any:
        """Convert a whole object. References to any of ``aliases`` will point to the new object.

        Raises:
            Unfit: data would be lost, or a field has neither a value nor a default.
        """
        name, state = self._stored(old)
        # The facts of a shape list the class of the object first, whatever its name was.
        name = name or next(iter(self._old_info or ()), "")
        try:
            if self._is_lenient:
                return self._view(old, f.RECORD, name, state)
            return self._instance(old, name, state, self._root, spec, aliases)
        except Unfit as error:
            raise error.under(place) from None
        except _Dropped as error:
            raise Unfit(f"needs a value in place of {error}; {_ADVICE}", place) from None

    def value(self, old: Any, spec: Spec) -> Any:
        """Convert an argument or a result from other code to the annotation ``spec``."""
        return self._convert(old, spec, ABSENT, Change.PERHAPS)

    def check_unread(self, old: View, read: Collection[str], new: Any) -> None:
        """Raise ``Unfit`` if ``upgrade`` has lost the value of a field that it has not read."""
        if "__dict__" in read:
            return
        field_info = next(iter((self._old_info or {}).values()), {})
        dropped, state = getattr(self._root.cls, DROPS, ()), self._root.state(new)
        for field, value in vars(old).items():
            if field in read or field in dropped:
                continue
            if is_default(value, field_info.get(field, (b"", b""))[0], self._catalog):
                continue
            if field not in state or not is_same(value, state[field], self._catalog):
                raise Unfit(
                    f"the field {self._root.cls.__name__}.{field} would be lost; pass old.{field} "
                    f'on in upgrade, or write @quorate.drops("{field}")'
                )

    def _stored(self, value: Any) -> tuple[str, dict[str, Any]]:
        """Return the class name and the attributes of a ``View`` or an instance."""
        if type(value) is View:
            return value.__quorate_form__[1], vars(value)
        record = self._record_of(value)
        assert record is not None
        return record.name, record.state(value)

    def _record_of(self, value: Any) -> Record | None:
        older = self._previous and self._previous.by_class.get(type(value))
        return older or self._catalog.by_class.get(type(value))

    def _named(self, name: str) -> Record | None:
        return self._catalog.by_name.get(name) or self._catalog.by_name.get(name.partition("#")[0])

    def _current_class(self, value: Any, name: str) -> Record | None:
        """Return the class to convert a value to, such as ``Account`` for an ``AccountV1``."""
        record = self._catalog.by_class.get(type(value))
        is_older = self._previous is not None and type(value) in self._previous.by_class
        return self._named(name) or record if is_older else record or self._named(name)

    def _loss(self, what: str, name: str, record: Record) -> Exception:
        dropped = getattr(record.cls, DROPS, ())
        return _Dropped(what) if name in dropped else Lost(what)

    def _convert(self, value: Any, spec: Spec, default: Any, change: Change) -> Any:
        kind = type(value)
        if kind in SCALARS or kind in LEAVES:
            if not change or spec.is_any or value is None or kind in spec.atoms:
                return value
            return annotated_atom(plain_atom(value, self._catalog), spec, self._catalog)
        if kind is StoredMember or (isinstance(value, Enum) and self._record_of(value)):
            return self._member(value, spec, change)
        if id(value) in self._converted:
            return self._converted[id(value)]
        if not (kind in f.TAGS or kind is View or self._record_of(value)):
            return value
        if self._depth >= f.DEPTH_MAX:
            raise Unfit(f.TOO_DEEP)
        self._depth += 1
        self._held.append(value)
        try:
            if kind in f.MAPPINGS:
                made = self._mapping(value, spec, default, change)
            elif kind in f.COLLECTIONS:
                made = self._collection(value, spec, default, change)
            else:
                made = self._any_instance(value, spec, change)
        except _Dropped:
            self._converted.pop(id(value), None)
            raise
        finally:
            self._depth -= 1
        self._converted[id(value)] = made
        return made

    def _member(self, value: Any, spec: Spec, change: Change) -> Any:
        stored = value
        if type(value) is not StoredMember:
            old = self._record_of(value)
            assert old is not None
            stored = StoredMember(old.name, member_names(value), plain_value(value))
        record = self._current_class(value, stored.enum)
        found = ABSENT
        if record is not None and record.kind == f.MEMBER:
            found = record.member(stored.names, stored.value)
        if found is ABSENT and self._previous is not None and not self._is_lenient:
            found = annotated_atom(stored.value, spec, self._catalog)  # by value, as at level 1
            found = found if isinstance(found, Enum) else ABSENT
        if found is not ABSENT:
            if change and not spec.is_any and not isinstance(found, tuple(spec.records)):
                return annotated_atom(stored.value, spec, self._catalog)
            return found
        if self._is_lenient:
            return value
        if record is None:
            raise self._loss(f"the class {stored.enum}", stored.enum, self._root)
        known = record.cls.__members__ if record.kind == f.MEMBER else {}
        gone = [name for name in stored.names if name not in known] or [stored.name]
        errors = [self._loss(f"the member {record.name}.{name}", name, record) for name in gone]
        rest = [name for name in stored.names if name in known]
        lost = [error for error in errors if isinstance(error, Lost)]
        if lost or not rest:
            raise (lost or errors)[0]
        return record.member(rest, None)  # the other bits of a flag

    # ---- instances -----------------------------------------------------------------------------

    def _any_instance(self, value: Any, spec: Spec, change: Change) -> Any:
        name, state = self._stored(value)
        record = self._current_class(value, name)
        record = record if record and record.kind != f.MEMBER else None
        is_constant = record and record.cls is type(value) and id(value) in self._catalog.labels
        if record and is_constant and spec.fields_of(record) is not None:
            return value
        if self._is_lenient:
            if record is None or not self._fits(name, state, record):
                return self._view(value, value.__quorate_form__[0], name, state)
            return self._instance(value, name, state, record, spec)
        is_mismatch = record is None or spec.fields_of(record) is None
        is_older = record is not None and record.name.partition("#")[0] != record.name
        if is_mismatch and (self._previous is not None or is_older or (change and record)):
            record = class_for_keys(spec, state, self._catalog) or record
        if record is None:
            raise self._loss(f"the class {name}", name, self._root)
        return self._instance(value, name, state, record, spec)

    def _can_hold(self, old_name: str, field: str, record: Record) -> bool:
        if field in record.attributes:
            return True
        if not record.has_dict or not (record.is_plain or "*" in record.attributes):
            return False
        if self._old_info is not None and old_name in self._old_info:
            return field not in self._old_info[old_name]  # other code has set it
        return "*" in record.attributes or field in self._catalog.assigned

    def _fits(self, name: str, state: dict[str, Any], record: Record) -> bool:
        has_all = state.keys() >= required_fields(record, self._catalog)
        return has_all and all(self._can_hold(name, field, record) for field in state)

    def _view(self, value: Any, kind: int, name: str, state: dict[str, Any]) -> View:
        view = self._converted[id(value)] = View(kind, name)
        vars(view).update({k: self._convert(it, ANY, ABSENT, Change.NO) for k, it in state.items()})
        return view

    def _instance(
        self,
        value: Any,
        name: str,
        state: dict[str, Any],
        record: Record,
        spec: Spec,
        aliases: Iterable[Any] = (),
    ) -> Any:
        is_present = type(value) is record.cls
        old = {} if is_present else (self._old_info or {}).get(name, {})
        it = object.__new__(record.cls) if record.kind == f.RECORD else None
        if it is not None:
            self._converted.update(dict.fromkeys(map(id, (value, *aliases)), it))
        specs = spec.fields_of(record) or record.specs
        defaults = constant_defaults(record, self._catalog)
        kept: dict[str, Any] = {}
        for field, each in state.items():
            default_hash, kind = old.get(field, (b"", b""))
            if not is_present and not self._can_hold(name, field, record):
                if self._drops_fields:
                    continue
                error = self._loss(f"the field {record.name}.{field}", field, record)
                if isinstance(error, Lost) and not is_default(
                    each, default_hash, self._previous or self._catalog
                ):
                    raise error
                continue
            inner = specs.get(field, ANY)
            if self._is_lenient or (is_present and inner.is_any):
                change = Change.NO
            elif kind and field in self._field_info[record.name]:
                change = (
                    Change.NO if kind == self._field_info[record.name][field][1] else Change.YES
                )
            else:
                change = Change.PERHAPS
            try:
                kept[field] = self._convert(each, inner, defaults.get(field, ABSENT), change)
            except _Dropped:
                if field in required_fields(record, self._catalog):
                    raise
            except Unfit as error:
                raise error.under(f".{field}") from None
        absent = record.attributes if is_present else old.keys() - state.keys() - {"*"}
        return complete(it, record, kept, self._catalog, absent)

    # ---- containers ----------------------------------------------------------------------------

    def _all(self, items: Collection[Any], spec: Spec, default: Any, change: Change) -> list[Any]:
        """Convert each item; an item that ``@drops`` discards becomes ABSENT."""
        kinds = set(map(type, items))
        if kinds <= SCALARS and (not change or spec.is_any or kinds <= set(spec.atoms)):
            return list(items)
        found = []
        for each in items:
            try:
                found.append(self._convert(each, spec, default, change))
            except _Dropped:
                found.append(ABSENT)
            except Unfit as error:
                raise error.under("[]") from None
        return found

    def _collection(self, value: Any, spec: Spec, default: Any, change: Change) -> Any:
        old = kind = type(value)
        maxlen = getattr(value, "maxlen", None)
        if change:
            for record in map(self._catalog.by_class.__getitem__, spec.records):
                if (
                    record.kind == f.NAMED_TUPLE
                    and spec.positions
                    and len(value) == len(record.fields)
                ):
                    state = dict(zip(record.fields, value, strict=True))
                    return self._instance(value, "", state, record, spec)
            if spec.is_any or spec.is_abstract:
                follows_default = change is Change.YES and type(default) in f.COLLECTIONS
                kind = type(default) if follows_default else old
            else:
                kind = spec.collection or old
            if type(default) is deque and (change is Change.YES or old is not deque):
                maxlen = default.maxlen
        if kind is deque and maxlen is not None and len(value) > maxlen:
            raise Unfit(f"has more items than its new maxlen; {_ADVICE}")
        it: Any = deque(maxlen=maxlen) if kind is deque else kind() if kind in (list, set) else None
        if it is not None:
            self._converted[id(value)] = it
        items = self._ordered(value) if old in (set, frozenset) else value
        if spec.positions is not None and len(items) == len(spec.positions):
            pairs = zip(items, spec.positions, strict=True)
            found = [self._convert(each, inner, ABSENT, change) for each, inner in pairs]
        else:
            found = self._all(items, spec.items or ANY, ABSENT, change)
            found = [each for each in found if each is not ABSENT]
        if kind in (set, frozenset):
            _check_distinct(found)
        if it is None:
            return kind(found)
        it.update(found) if kind is set else it.extend(found)
        return it

    def _ordered(self, members: Any) -> list[Any]:
        stored = self._orders.get(id(members))
        if stored is not None:
            return stored
        try:
            return Keys(self._previous or self._catalog, _BYTES_MAX).in_order(members)
        except Unfit:  # they are views, which have no order
            return sorted(members, key=repr)

    def _mapping(self, value: Any, spec: Spec, default: Any, change: Change) -> Any:
        kind = type(value)
        record = class_for_keys(spec, value, self._catalog) if change else None
        if record is not None and set(map(type, value)) <= {str}:
            return self._instance(value, "", value, record, spec)
        it = new_mapping(spec, default) if change else {}
        is_alike = kind is type(it) and not (type(default) is defaultdict and change is Change.YES)
        if is_alike or type(it) is dict:  # every kind is a dict
            is_defaulting = kind is defaultdict
            it = defaultdict(self._factory(value.default_factory)) if is_defaulting else kind()
        self._converted[id(value)] = it
        keys = self._all(value, spec.keys or ANY, ABSENT, change)
        if spec.named:
            specs = [spec.named.get(key, ANY) for key in value]
            pairs = zip(value.values(), specs, strict=True)
            values = [self._all([each], inner, ABSENT, change)[0] for each, inner in pairs]
        else:
            below = default_item(it) if change and type(default) is defaultdict else ABSENT
            values = self._all(value.values(), spec.values or ANY, below, change)
        if not SCALARS.issuperset(map(type, keys)) or change:
            _check_distinct([key for key in keys if key is not ABSENT])
        for key, each in zip(keys, values, strict=True):
            if key is not ABSENT and each is not ABSENT:
                it[key] = each
        return it

    def _factory(self, factory: Any) -> Any:
        if type(factory) is Template:
            if self._is_lenient:
                return factory
            try:
                made = self._convert(factory(), ANY, ABSENT, Change.NO)
            except _Dropped:
                return None
            return template(Writer(self._catalog, _BYTES_MAX).pack(made, ""), self._catalog)
        older = self._previous and self._previous.by_class.get(factory)
        if factory in self._catalog.by_class and not older:
            return factory
        name = factory.name if type(factory) is StoredFactory else older and older.name
        if not name:
            return factory
        if record := self._named(name):
            return record.cls
        error = self._loss(f"the class {name}", name, self._root)
        if isinstance(error, Lost) and not self._is_lenient:
            raise error
        return factory if self._is_lenient else None


def _check_distinct(keys: list[Any]) -> None:
    try:
        is_distinct = len(set(keys)) == len(keys)
    except (TypeError, AttributeError):
        raise Unfit(f"would have keys or members without a hash; {_ADVICE}") from None
    if not is_distinct:
        raise Unfit(f"would lose keys or members that are equal; {_ADVICE}")
