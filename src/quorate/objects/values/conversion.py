"""Migrates a state saved by other code to the current classes; never drops data silently."""

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from enum import Enum, IntEnum
from typing import Any, Final

from quorate.objects.declare import DROPS
from quorate.objects.values import format as f
from quorate.objects.values import models
from quorate.objects.values.defaults import complete, required_fields
from quorate.objects.values.factories import Template, constant_defaults, default_item
from quorate.objects.values.format import SCALARS, Unfit
from quorate.objects.values.keys import Keys
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.lineage import FieldInfo, is_default, is_same
from quorate.objects.values.model_check import check_models
from quorate.objects.values.names import UNKNOWN, StoredName
from quorate.objects.values.plain_decoder import annotated_atom, new_mapping
from quorate.objects.values.plain_encoder import class_for_keys, plain_atom
from quorate.objects.values.reader import StoredFactory, StoredMember, View, template
from quorate.objects.values.records import ABSENT, Catalog, Record, member_names, plain_value
from quorate.objects.values.specs import ANY, Spec
from quorate.objects.values.writer import Writer

_BYTES_MAX: Final = 1 << 24
_ADVICE: Final = "write a class method upgrade"
_NO_ROOT: Final = Record(object)

Keep = Callable[[Any, str, Record, Any], bool]
"""Takes a view, a field of it, and the record and instance that lack it; says if it is kept."""


class Change(IntEnum):
    """Whether the annotation of a field, or the kind of its default, has changed."""

    NO = 0
    PERHAPS = 1
    YES = 2


class Lost(Unfit):
    """A conversion would discard a stored field, class or enum member that the new code lacks."""

    def under(self, step: str) -> Unfit:  # noqa: ARG002
        return self


class ClassLost(Lost):
    """This code lacks a whole class."""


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
        is_call: the value is an argument or a result, which no ``upgrade`` can convert.
        by_annotation: a class that this code lacks means the only one that is annotated.
        keeps_types: the annotations are those of the writer, so coerce nothing.
        keep: is offered each stored field of a nested instance that would be lost.

    Attributes:
        omitted, defaulted: the fields that ``drops_fields`` has omitted, and that had no value.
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
        is_call: bool = False,
        by_annotation: bool = False,
        keeps_types: bool = False,
        keep: Keep | None = None,
    ) -> None:
        self._keep = keep
        self._by_annotation, self._keeps_types = by_annotation, keeps_types
        self.omitted: set[str] = set()
        self.defaulted: set[str] = set()
        self._is_call, self._is_level_2 = is_call, catalog.is_level_2
        self._found: dict[tuple[str, str, Spec], Record | None] = {}
        self._catalog, self._previous, self._orders = catalog, previous, orders
        self._old_info, self._field_info = field_info
        self._is_lenient, self._drops_fields = is_lenient, drops_fields
        self._converted: dict[int, Any] = {}
        self._held: list[Any] = []
        records = iter(catalog.by_class.values())
        self._root = next(records) if catalog.is_level_2 or not is_call else _NO_ROOT
        self._depth = 0
        self._without = ""  # names the bit that was last dropped from a flag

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
                return self._view(old, f.RECORD, name, state, self._root)
            it = self._instance(old, name, state, self._root, spec, aliases)
            self._check_models()
            return it
        except Unfit as error:
            raise error.under(place) from None
        except _Dropped as error:
            raise Unfit(f"needs a value in place of {error}; {_ADVICE}", place) from None

    def value(self, old: Any, spec: Spec) -> Any:
        """Convert an argument or a result from other code to the annotation ``spec``."""
        try:
            it = self._convert(old, spec, ABSENT, Change.PERHAPS)
            self._check_models()
            return it
        except _Dropped as error:
            if self._is_level_2:
                raise
            raise Unfit(f"has {error}, which this code drops; run code that has it") from None

    def has_converted(self, old: Any) -> bool:
        """Whether a mutable value of the old state has a counterpart in the new one."""
        return id(old) in self._converted

    def _check_models(self) -> None:
        if not (self._keeps_types or self._drops_fields):
            made = {id(it): it for it in self._converted.values()}
            check_models(self._catalog, made.values(), is_call=self._is_call)

    def counterpart(self, old: Any) -> Any:
        """Convert a value that no field holds, or return what it has been converted to."""
        try:
            return self._convert(old, ANY, ABSENT, Change.NO)
        except _Dropped as error:
            raise Unfit(f"keeps a field with {error}, which this code drops") from None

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

    def _named(self, name: str, spec: Spec = ANY) -> Record | None:
        catalog = self._catalog
        if not isinstance(name, StoredName):
            return catalog.by_name.get(name) or catalog.by_name.get(name.partition("#")[0])
        if (key := (name, name.stamp, spec)) not in self._found:
            self._found[key] = catalog.find(name, _annotated(spec))
        return self._found[key]

    def _current_class(self, value: Any, name: str, spec: Spec) -> Record | None:
        """Return the class to convert a value to, such as ``Account`` for an ``AccountV1``."""
        if older := self._previous and self._previous.by_class.get(type(value)):
            return self._successor(older, spec)
        found = self._catalog.by_class.get(type(value)) or self._named(name, spec)
        if found is None and self._by_annotation and len(annotated := _annotated(spec)) == 1:
            return self._catalog.by_class[annotated.pop()]
        return found

    def _successor(self, older: Record, spec: Spec) -> Record | None:
        """The class for one of the previous version, which may number its classes differently."""
        every, old = self._catalog.by_class, older.identity
        same, found = every.get(older.cls), self._named(older.name)
        if self._is_level_2 or found is None:
            return found or same
        named = [it for it in every.values() if it.identity.name == old.name]
        annotated = [it for it in named if it.cls in _annotated(spec)]
        if same in annotated or len(annotated) == 1:
            return same if same in annotated else annotated[0]
        if found.identity.module == old.module:
            return found
        beside = [it for it in named if it.identity.module == old.module and it is not same]
        return next(iter(beside), found if old.is_versioned else same or found)

    def _loss(self, what: str, name: str, record: Record, advice: str = "") -> Exception:
        if name in getattr(record.cls, DROPS, ()):
            return _Dropped(what)
        advice = advice and f"; {advice}"
        if self._is_call and not self._is_level_2:
            return Lost(f"{what} would be lost; run code that has it{advice}")
        if record.kind == f.MEMBER and not self._is_level_2:
            return Lost(
                f"{what} would be lost{advice}; if newer code has saved it, run that; else "
                f"{_ADVICE}, or name it in @quorate.drops, which resets each field that holds it "
                "to its default and removes it from containers"
            )
        more = "" if self._is_level_2 else f"; if newer code has saved it, run that{advice}"
        return Lost(f"{what} would be lost; {_ADVICE}, or name it in @quorate.drops{more}")

    def _class_loss(self, name: str) -> Exception:
        bare = name.bare if isinstance(name, StoredName) else name
        error = self._loss(f"the class {bare}", bare, self._root, self._catalog.advice_for(name))
        return ClassLost(error.reason) if isinstance(error, Lost) else error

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
        record = self._current_class(value, stored.enum, spec)
        found = ABSENT
        if record is not None and record.kind == f.MEMBER:
            found = record.member(stored.names, stored.value)
            if found is ABSENT and self._is_call and not self._is_level_2:
                found = _unlisted_member(record.cls, stored)
        if found is ABSENT and self._previous is not None and not self._is_lenient:
            found = self._retyped(value, stored, spec)
            found = found if isinstance(found, Enum) else ABSENT
        if found is not ABSENT:
            fitting = tuple(spec.records if self._is_level_2 else _annotated(spec))
            if change and not spec.is_any and not isinstance(found, fitting):
                found = self._retyped(found, stored, spec)
            if found is ABSENT:
                raise Unfit(f"has {stored.enum}.{stored.name}, which its enum lacks; add it there")
            return found
        if self._is_lenient:
            return value
        if record is None and self._by_annotation and not _annotated(spec):
            return stored.value
        if record is None:
            raise self._class_loss(stored.enum)
        known = record.cls.__members__ if record.kind == f.MEMBER else {}
        gone = [name for name in stored.names if name not in known] or [stored.name]
        alias = "if it was renamed, keep its old name as an alias"
        errors = [self._loss(f"the member {record.name}.{it}", it, record, alias) for it in gone]
        rest = [name for name in stored.names if name in known]
        lost = [error for error in errors if isinstance(error, Lost)]
        if lost or not rest:
            raise (lost or errors)[0]
        self._without = "" if self._is_level_2 else f" without {errors[0]}"
        return record.member(rest, None)  # the other bits of a flag

    def _retyped(self, member: Any, stored: StoredMember, spec: Spec) -> Any:
        """Convert a member for a place that has another type; ABSENT if it would change meaning."""
        by_value = annotated_atom(stored.value, spec, self._catalog)
        enums = [self._catalog.by_class[it] for it in _annotated(spec) if issubclass(it, Enum)]
        if self._is_level_2 or not enums:
            return by_value
        by_name = [it.member(stored.names, stored.value) for it in enums]
        if len(by_name := [it for it in by_name if it is not ABSENT]) == 1:
            return by_name[0]
        # A text is a name too, unless another member has taken it over.
        is_renamed = isinstance(by_value, Enum) and not hasattr(type(member), by_value.name or "")
        return by_value if is_renamed and type(stored.value) is str else ABSENT

    # ---- instances -----------------------------------------------------------------------------

    def _any_instance(self, value: Any, spec: Spec, change: Change) -> Any:
        name, state = self._stored(value)
        record = self._current_class(value, name, spec)
        record = record if record and record.kind != f.MEMBER else None
        is_constant = record and record.cls is type(value) and id(value) in self._catalog.labels
        if record and is_constant and spec.fields_of(record) is not None:
            return value
        if self._is_lenient:
            if record is None or not self._fits(name, state, record):
                return self._view(value, value.__quorate_form__[0], name, state, record)
            return self._instance(value, name, state, record, spec)
        is_tuple = type(value) is View and value.__quorate_form__[0] == f.NAMED_TUPLE
        if record is None and is_tuple and self._by_annotation and not spec.records:
            return self._convert(list(state.values()), spec, ABSENT, change)
        is_mismatch = record is None or spec.fields_of(record) is None
        is_older = record is not None and record.name.partition("#")[0] != record.name
        if is_mismatch and (self._previous is not None or is_older or (change and record)):
            record = self._replacement(name, state, record, spec)
        if record is None and self._drops_fields and not self._is_level_2:
            return self._of_unknown_class(value, name, state, spec)
        if record is None:
            raise self._class_loss(name)
        return self._instance(value, name, state, record, spec)

    def _replacement(
        self, name: str, state: dict[str, Any], record: Record | None, spec: Spec
    ) -> Record | None:
        """The class for an instance whose own class the annotation does not allow."""
        fields = state if self._is_level_2 else models.flattened(state)
        found = class_for_keys(spec, fields, self._catalog)
        if found is None or self._is_level_2:
            return found or record
        is_stamped = isinstance(name, StoredName) and name.stamp != UNKNOWN
        if record and is_stamped and not self._catalog.is_earlier:
            old, new = record.identity, found.identity
            if old.name == new.name and (old.is_versioned or new.is_versioned):
                return found
            if fields.keys() >= set(
                _fields_of(found)
            ):  # it may have stood in for that class before
                return record
            raise Unfit(
                f"has a {old.name}, not a {new.name}; allow it in the annotation, or {_ADVICE}"
            )
        return found if len(self._with_fields(_fields_of(found), spec)) < 2 else record

    def _with_fields(self, fields: Iterable[str], spec: Spec) -> list[Record]:
        """The classes that an annotation allows and that have exactly these fields."""
        every, wanted = self._catalog.by_class.values(), set(fields)
        allowed = [it for it in every if it.kind != f.MEMBER and spec.fields_of(it) is not None]
        return [it for it in allowed if set(_fields_of(it)) == wanted]

    def _of_unknown_class(self, view: View, name: str, state: dict[str, Any], spec: Spec) -> Any:
        """In a result, a class that only the other side has becomes its base, or else a dict."""
        bases = [self._catalog.by_class[it] for it in spec.records]
        if isinstance(name, StoredName):
            bases = [it for it in bases if it.identity.name in name.bases]
        fields = models.flattened(state)
        may_be_renamed = any(it not in bases for it in self._with_fields(fields, spec))
        if view.__quorate_form__[0] == f.RECORD and not may_be_renamed:
            if len(bases) == 1 and bases[0].kind == f.RECORD:
                return self._instance(view, name, state, bases[0], spec)
            if spec.is_any or spec.mapping:
                return self._convert(fields, ANY, ABSENT, Change.NO)
        raise self._class_loss(name)

    def _can_hold(self, old_name: str, field: str, record: Record, state: dict[str, Any]) -> bool:
        if record.model is not None:
            return field in record.attributes or models.can_hold(record.cls, field, state)
        if field in record.attributes:
            return True
        if not record.has_dict or not (record.is_plain or "*" in record.attributes):
            return False
        if self._old_info is not None and old_name in self._old_info:
            return field not in self._old_info[old_name]  # other code has set it
        return "*" in record.attributes or field in self._catalog.assigned

    def _fits(self, name: str, state: dict[str, Any], record: Record) -> bool:
        has_all = state.keys() >= required_fields(record, self._catalog)
        return has_all and all(self._can_hold(name, field, record, state) for field in state)

    def _view(
        self, value: Any, kind: int, name: str, state: dict[str, Any], record: Record | None
    ) -> View:
        view = self._converted[id(value)] = View(kind, name)
        if record is not None:  # an upgrade reads these too, although a state may lack them
            lacking = sorted(record.marked_sparse - state.keys())
            state = state | {name: record.defaults[name]() for name in lacking}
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
        specs, stored = record.model or spec.fields_of(record) or record.specs, state
        # Release 0.2 has noted nothing of a model's annotations, and converts none of its fields.
        is_unstamped = type(value) is View and getattr(name, "stamp", UNKNOWN) == UNKNOWN
        if is_unstamped and record.model is not None and not models.is_edited(record.cls, state):
            for field, each in state.items():
                record.fill(
                    it, [(field, self._convert(each, specs.get(field, ANY), ABSENT, Change.NO))]
                )
            return it
        if models.GIVEN in state and not self._is_level_2:
            state = models.flattened(state)
        keeps_values = self._keeps_types or (
            record.model and record.cls.model_config.get("use_enum_values")
        )
        defaults = constant_defaults(record, self._catalog)
        kept: dict[str, Any] = {}
        # If a field has no value, an unknown one may be its old name.
        keep = self._keep and (self._keep if state.keys() >= set(_fields_of(record)) else None)
        for field, each in state.items():
            default_hash, kind = old.get(field, (b"", b""))
            if not is_present and not self._can_hold(name, field, record, stored):
                advice = f'if it was removed, write @quorate.drops("{field}")' * self._is_call
                error = self._loss(f"the field {record.name}.{field}", field, record, advice)
                if isinstance(error, Lost) and self._drops_fields:
                    self.omitted.add(f"{record.name}.{field}")
                elif isinstance(error, Lost) and not (
                    is_default(each, default_hash, self._previous or self._catalog)
                    or (keep and keep(value, field, record, it))
                ):
                    raise error
                continue
            inner = specs.get(field, ANY)
            if self._is_lenient or keeps_values or (is_present and inner.is_any):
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
        self.defaulted.update(f"{record.name}.{k}" for k in _fields_of(record) if k not in state)
        if record.model is not None:
            record.fill(it, models.completed(record.cls, kept, stored).items())
            return it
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
            _check_distinct(found, self._without)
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
            _check_distinct([key for key in keys if key is not ABSENT], self._without)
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
        if (
            record := self._successor(older, ANY)
            if older and not self._is_level_2
            else self._named(name)
        ):
            return record.cls
        error = self._class_loss(name)
        if isinstance(error, Lost) and not self._is_lenient:
            raise error
        return factory if self._is_lenient else None


def _unlisted_member(cls: Any, stored: StoredMember) -> Any:
    """The member that ``_missing_`` makes of the stored value, if it has the stored name."""
    with suppress(Exception):
        if member_names(found := cls(stored.value)) == stored.names:
            return found
    return ABSENT


def _annotated(spec: Spec) -> set[type]:
    return {*spec.records, *(type(it) for it in spec.literals if isinstance(it, Enum))}


def _fields_of(record: Record) -> Collection[str]:
    if record.model is not None:
        return record.model
    return record.set_in("__init__") if record.is_plain else record.fields


def _check_distinct(keys: list[Any], without: str) -> None:
    try:
        is_distinct = len(set(keys)) == len(keys)
    except TypeError, AttributeError:
        raise Unfit(f"would have keys or members without a hash; {_ADVICE}") from None
    if not is_distinct:
        raise Unfit(f"would lose keys or members that are equal{without}; {_ADVICE}")
