"""The package's entry points: ``Layout`` for objects' states, ``Packer`` for single values."""

from collections.abc import Callable, Sequence
from enum import Enum
from functools import cached_property
from hashlib import blake2b
from types import ModuleType
from typing import Any, Final

from quorate.errors import InvalidClass
from quorate.objects.declare import version_of
from quorate.objects.values import format as f
from quorate.objects.values import models
from quorate.objects.values.annotations import refusals
from quorate.objects.values.changes import apply_changes
from quorate.objects.values.constants import collect, collect_loggers
from quorate.objects.values.conversion import Converter, Keep
from quorate.objects.values.factories import constant_defaults
from quorate.objects.values.format import SCALARS, Unfit, encode
from quorate.objects.values.lineage import (
    FieldInfo,
    Lineage,
    Names,
    NewCode,
    field_info_of,
    upgrade_hash,
)
from quorate.objects.values.model_check import check_models
from quorate.objects.values.plain_decoder import PlainDecoder
from quorate.objects.values.plain_encoder import EXACT, NoPlainForm, PlainEncoder
from quorate.objects.values.reader import Reader, StampOf, reads_of
from quorate.objects.values.records import (
    Catalog,
    PublicRecord,
    Record,
    UrlRecord,
    is_standard,
    kind_of,
    plain_value,
)
from quorate.objects.values.specs import Builder, Spec
from quorate.objects.values.tracker import Location, Tracker
from quorate.objects.values.writer import Writer

_BYTES_MAX: Final = 1 << 24
"""The size limit for an encoding when the caller specifies none."""


class Layout:
    """Saves, loads and converts the states of one class. Immutable, so threads may share it.

    Args:
        cls: the class.
        name: its name in messages.
        modules: the user's modules. A class from elsewhere is allowed only if an annotation names
            it.
        previous: the layout of the class that it ``@upgrades``.
        hides_private: it is an actor's class. Its state is only the declared fields that do not
            begin with ``_``, and has stamps, as there is no lineage.
        is_level_2: see ``Catalog``.

    Attributes:
        shape: a 63-bit hash of the declared version and of all nested fields and annotations.
        first_shape: that of release 0.2, which ignores pydantic's fields and classes' modules.
        records: the classes whose instances may be in the state, without enums.

    Raises:
        InvalidClass: an annotation names a type that cannot be encoded.
    """

    def __init__(
        self,
        cls: type,
        name: str,
        modules: Sequence[ModuleType],
        previous: Layout | None = None,
        *,
        hides_private: bool = False,
        is_level_2: bool = False,
    ) -> None:
        if kind_of(cls) != f.RECORD:
            raise InvalidClass(f"{name} has state outside __dict__; make it a dataclass")
        self.cls, self.name, self.previous, self.version = cls, name, previous, version_of(cls)
        self.catalog = Catalog(modules, is_level_2=is_level_2)
        self.record = self.catalog.add(cls, PublicRecord if hides_private else Record)
        if previous is not None:
            previous.catalog.is_earlier = True
        builder = Builder(self.catalog)
        self.spec = builder.root(cls, name, cls.__name__)
        collect(self.catalog)
        self._root_location = Location(self.spec, 1, self.record, None)
        self._field_info = field_info_of(self.catalog)
        collect_loggers(self.catalog, list(self.catalog.defaults.values()))
        described = [self._described(it) for _, it in sorted(self.catalog.by_name.items())]
        self.first_shape = self.shape = _hash([self.version, described])
        if not is_level_2:
            builder.add_models()
            self.catalog.stamp()
            if details := self._details():
                self._field_info = field_info_of(self.catalog)
                later = list(self.catalog.by_class.values())[len(described) :]
                self.shape = _hash([self.first_shape, details, *map(self._described, later)])
            self.catalog.templates.clear()
            self.catalog.writes_stamps = hides_private
            if hides_private and details:
                self.catalog.last_form = (
                    f.RECORD,
                    self.record.name,
                    self.record.fields,
                    self.record.stamp,
                    self.shape,
                )
        every = self.catalog.by_class
        self.records: Sequence[type] = [it for it in every if not issubclass(it, Enum)]
        for it in every.values() if hides_private else ():
            is_record = type(it) is not UrlRecord and it.kind == f.RECORD
            it.can_keep = is_record and bool(it.cls.__weakrefoffset__) and not _is_frozen(it.cls)
        self._is_flat = not self.record.slots and self.record.has_dict
        self._scalars = {k: it.types & SCALARS for k, it in self.record.specs.items()}

    def refusals(self) -> list[str]:
        """Why new code must not have this state, although stored objects can be loaded."""
        return refusals(self.cls, self.name, lambda: self.catalog, self.record.fields)

    def _described(self, record: Record) -> Any:
        if record.kind == f.MEMBER:
            members = {} if is_standard(record.cls) else record.cls.__members__
            return [record.name, [[k, plain_value(it)] for k, it in sorted(members.items())]]
        bases = [self.catalog.by_class.get(base) for base in record.cls.__mro__[1:]]
        kinds = [[name, kind] for name, (_, kind) in self._field_info[record.name].items()]
        names = [base.name for base in bases if base and base.name.partition("#")[0] != record.name]
        return [record.name, record.kind, names, record.fields, kinds]

    def _details(self) -> list[Any]:
        """What the first shape does not cover."""
        found: list[Any] = []
        root = self.record.identity
        for it in self.catalog.in_order():
            if ";" in it.stamp and (it.identity.name, it.identity.module) != (
                root.name,
                root.module,
            ):
                found.append([it.name, it.stamp])
            if it.model is not None:
                fields = {name: spec.tokens(self.catalog) for name, spec in it.model.items()}
                private, extra = (
                    sorted(it.cls.__private_attributes__),
                    it.cls.model_config.get("extra"),
                )
                found.append([it.name, fields, private, extra])
        return found

    def _has_only_scalars(self, state: dict[Any, Any]) -> bool:
        """Whether all attributes are valid scalars, so that ``state`` can be encoded directly."""
        if self.record.is_plain:
            return all(type(k) is str and type(it) in SCALARS for k, it in state.items())
        if tuple(state) != self.record.fields:
            return False
        scalars = self._scalars
        for name, value in state.items():  # noqa: SIM110 (twice as fast)
            if type(value) not in scalars[name]:
                return False
        return True

    def save_flat(self, it: Any) -> bytes:
        """What ``save`` gives for a state of a few scalars, only faster; empty for any other."""
        if type(it) is self.cls and self._is_flat and len(state := it.__dict__) < 32:
            try:
                return encode(state) if self._has_only_scalars(state) else b""
            except f.UNENCODABLE:
                pass  # ``save`` reports which field is at fault
        return b""

    def save(self, it: Any, size_max: int) -> tuple[bytes, Tracker]:
        """Encode a state losslessly and deterministically; also return a tracker for its changes.

        A defaultdict's lambda is replaced by the template that ``load`` would give it.

        Raises:
            Unfit: the state would not survive a round trip, violates an annotation, or is too
                large.
        """
        if type(it) is not self.cls:
            raise Unfit("has become an instance of another class", self.name)
        if not self.record.kept and 0 < len(base := self.save_flat(it)) <= size_max:
            return base, Tracker(self.catalog, it, self._root_location)
        writer = Writer(self.catalog, size_max)
        base = writer.base(it, self.record, self.name)
        tracker = Tracker(self.catalog, it)
        tracker.start(self.spec, self.name, writer.forms, writer)
        if writer.keys.has_unstable:
            self._check_keys(base)
        return base, tracker

    def flat_base(self, it: Any) -> bytes:
        """Fast path of ``save``: encode a dataclass of scalars; ``b""`` for any other state."""
        try:
            state = self.record.state(it)
            return encode(state) if type(it) is self.cls and self._has_only_scalars(state) else b""
        except f.UNENCODABLE:
            return b""

    def _check_keys(self, base: bytes) -> None:
        """Decode and re-encode a state, to verify that keys with a custom ``__hash__`` survive."""
        try:
            again = Reader(self.catalog).base(f.decode(base), self.record, self.name)
            if Writer(self.catalog, len(base)).base(again, self.record, self.name) == base:
                return
        except Unfit:
            pass
        raise Unfit("has keys that would not come back; use frozen dataclasses", self.name)

    def load(self, base: bytes) -> tuple[Any, Tracker]:
        """Decode what ``save`` encoded into a new object and its tracker. No constructor runs.

        Raises:
            Unfit: the state does not match this version of the class.
        """
        tree = f.parsed(base, self.name)
        if self._is_flat and type(tree) is dict and self._has_only_scalars(tree):
            it: Any = object.__new__(self.cls)
            it.__dict__.update(tree)
            return it, Tracker(self.catalog, it, self._root_location)
        reader = Reader(self.catalog)
        it = reader.base(tree, self.record, self.name)
        if reader.has_keyed_records or len(reader.forms) > f.NARROW_FORMS:
            return it, self.save(it, _BYTES_MAX)[1]  # only the writer can check these
        tracker = Tracker(self.catalog, it)
        tracker.start(self.spec, self.name, reader.forms)
        return it, tracker

    def load_numbered(self, base: bytes) -> list[Any]:
        """Decode a base that is known to be valid; return its mutable values, the object first."""
        reader = Reader(self.catalog)
        reader.base(f.parsed(base, self.name), self.record, self.name)
        return reader.numbered

    def apply(self, numbered: list[Any], changes: Sequence[bytes]) -> None:
        """Apply changes (``changes.py``) to what ``load_numbered`` has returned."""
        apply_changes(self.catalog, numbered, changes)

    def allow_loggers(self, it: Any) -> None:
        """Let clients name, in ``from_plain``, the loggers that the new object ``it`` holds."""
        collect_loggers(self.catalog, it)

    def to_plain(self, it: Any) -> bytes:
        """Encode a valid state as the plain msgpack that clients read with ``get``."""
        try:
            encoder = PlainEncoder(self.catalog, is_untyped=self.record.is_plain)
            return encode(encoder.to_plain(it, self.spec))
        except NoPlainForm:
            return encode({EXACT: self.save(it, _BYTES_MAX)[0]})

    def from_plain(self, data: bytes) -> Any:
        """Build an object from plain msgpack. Missing fields get defaults, which may run user code.

        Raises:
            Unfit: a field is unknown, or a value does not fit.
        """
        tree = f.parsed(data, self.name)
        if type(tree) is dict and type(tree.get(EXACT)) is bytes:
            reader = Reader(self.catalog, is_untrusted=True)
            it = reader.base(f.parsed(tree[EXACT], self.name), self.record, self.name)
        else:
            it = PlainDecoder(self.catalog).root(tree, self.record, self.spec, self.name)
        self.save(it, _BYTES_MAX)
        return it

    # ---- other code ----------------------------------------------------------------------------

    @cached_property
    def _upgrade(self) -> bytes:
        return upgrade_hash(self.cls)

    @cached_property
    def _has_own_upgrade(self) -> bool:
        """Whether the class has an ``upgrade`` that is not inherited from its previous version."""
        owner = next((base for base in self.cls.__mro__ if "upgrade" in vars(base)), object)
        return bool(self._upgrade) and not (self.previous and owner in self.previous.cls.__mro__)

    def _last_upgrade_version(self) -> int:
        """Return the newest version in the ``@upgrades`` chain that defines ``upgrade``, or 0."""
        if self._has_own_upgrade:
            return self.version
        return self.previous._last_upgrade_version() if self.previous else 0  # noqa: SLF001

    def follow(self, lineage: bytes, active: Layout | None = None) -> bytes:
        """Return the encoded ``Lineage`` after activating this code; pass ``b""`` at first.

        ``active`` is the layout that this one replaces, as a lineage of level 2 lacks its stamps.
        """
        known = Lineage.read(lineage)
        if not self.catalog.is_level_2:
            if active is not None and known.shape:
                known.name(known.shape, _names_of(active))
            if self._has_saved(self.first_shape, known):
                known.equate(self.first_shape, self.shape)
            known.name(self.shape, _names_of(self))
        field_info = {name: dict(fields) for name, fields in self._field_info.items()}
        chain = self._last_upgrade_version() if self.previous else None
        return known.follow(NewCode(self.shape, self.version, self._upgrade, chain), field_info)

    def is_current(self, base: bytes, shape: int) -> bool:
        """Whether an actor's state needs no conversion.

        It is stored with ``first_shape``, as a worker of release 0.2 cannot convert a pydantic
        model. If ``shape`` is another, the base ends with that.
        """
        if shape != self.first_shape:
            return False
        if shape == self.shape or base.endswith(encode(self.shape)):
            return True
        tree = f.parsed(base, self.name)
        return type(tree) is dict and self._has_only_scalars(tree)

    def has_edited_models(self, base: bytes) -> bool:
        """Whether a state with ``first_shape`` shows an edit that this shape does not cover."""
        every = self.catalog.by_class
        found = ((every.get(type(it)), it) for it in self.load_numbered(base))
        return any(
            models.is_edited(record.cls, record.state(it))
            for record, it in found
            if record and record.model is not None
        )

    def _has_saved(self, shape: int, known: Lineage) -> bool:
        """Whether objects with this shape need no conversion."""
        names = known.names.get(shape)
        return names.shape == self.shape if names else shape in (self.shape, self.first_shape)

    def convert(self, base: bytes, shape: int, version: int, lineage: bytes) -> Any:
        """Build an object of this version from a state that other code has saved.

        ``lineage`` must already include this layout (see ``follow``). Default factories and
        ``upgrade`` are run, and their exceptions propagate.

        Raises:
            Unfit: something would be lost, does not fit, or may be converted twice or not at all.
        """
        return self._convert(base, shape, version, Lineage.read(lineage), is_newest=True)

    def convert_untrusted(self, base: bytes, shape: int, version: int, lineage: bytes) -> Any:
        """Like ``convert``, for a state that a client has sent."""
        if shape == self.shape or self._has_saved(shape, Lineage.read(lineage)):
            return self.from_plain(encode({EXACT: base}))
        reader = Reader(self.catalog, as_views=True, is_untrusted=True)
        reader.base(f.parsed(base, self.name), None, self.name)
        return self.convert(base, shape, version, lineage)

    def _convert(
        self, base: bytes, shape: int, version: int, known: Lineage, *, is_newest: bool
    ) -> Any:
        if self._has_saved(shape, known):
            return self.load(base)[0]
        previous = self.previous
        if previous is not None and version <= previous.version:
            old = previous._convert(base, shape, version, known, is_newest=False)  # noqa: SLF001
            it = self.from_previous(previous, old)
        else:
            if is_newest:
                runs_upgrade = known.runs_upgrade(shape, is_chained=previous is not None)
            else:
                runs_upgrade = previous is None and known.upgrade_applies(self._upgrade, shape)
            names = None if self.catalog.is_level_2 else known.names.get(shape)
            views = self.load_as_views(base, names.stamps.get if names else None)
            it, _ = self.from_views(*views, known.field_info.get(shape), runs_upgrade=runs_upgrade)
        self.save(it, _BYTES_MAX)
        return it

    def from_views(
        self,
        old: Any,
        orders: dict[int, list[Any]],
        old_info: FieldInfo | None,
        *,
        runs_upgrade: bool,
        keeps_types: bool = False,
        keep: Keep | None = None,
    ) -> tuple[Any, Converter]:
        """Build an object from ``load_as_views``; also return its last converter."""
        field_info = old_info, self._field_info
        converter = Converter(
            self.catalog,
            field_info,
            orders,
            is_lenient=runs_upgrade,
            keeps_types=keeps_types,
            keep=keep,
        )
        it = converter.root(old, self.spec, self.name)
        if runs_upgrade:
            with reads_of(it) as read:
                new = self._upgraded(it)
            converter = Converter(self.catalog, field_info, {})
            it = converter.root(new, self.spec, self.name, it)
            converter.check_unread(old, read, it)
        return it, converter

    def load_as_views(
        self, base: bytes, stamp_of: StampOf = None
    ) -> tuple[Any, dict[int, list[Any]]]:
        """Decode any version's state as ``View`` objects; also return the order of each set."""
        reader = Reader(self.catalog, as_views=True, stamp_of=stamp_of)
        return reader.base(f.parsed(base, self.name), None, self.name), reader.orders

    def _upgraded(self, old: Any) -> Any:
        cls: Any = self.cls
        new = cls.upgrade(old)
        if type(new) is not cls:
            raise TypeError(f"upgrade returned a {type(new).__name__}")
        return new

    def from_previous(self, previous: Layout, old: Any) -> Any:
        """Convert ``old``, an object of the previous version of the class, to this version."""
        field_info = previous._field_info, self._field_info
        converter = Converter(self.catalog, field_info, {}, previous.catalog)
        new = self._upgraded(old) if self._has_own_upgrade else old
        return converter.root(new, self.spec, self.name, old)


def _names_of(layout: Layout) -> Names:
    return Names(layout.shape, {it.name: it.stamp for it in layout.catalog.in_order()})


def _fields_mark(record: Record) -> str:
    """The end of the stamp of a class whose instances need not have all its attributes."""
    if not record.is_plain:
        return ""
    if record.model is None:
        declared = sorted(record.set_in("__init__"))
    else:
        extra = record.cls.model_config.get("extra")
        declared = [*record.model, *sorted(record.cls.__private_attributes__), extra]
    return f";={_hash(declared) >> 31:x}"


def _hash(described: Any) -> int:
    return int.from_bytes(blake2b(encode(described), digest_size=8).digest()) >> 1


def plain(base: bytes) -> bytes:
    """Convert a saved state to plain msgpack without type markers; needs no user classes."""
    catalog = Catalog(())
    reader = Reader(catalog, as_views=True)
    view = reader.base(f.parsed(base, "the state"), None, "the state")
    try:
        return encode(PlainEncoder(catalog, is_untyped=reader.is_untyped).to_plain(view, None))
    except NoPlainForm:
        return encode({EXACT: base})


def plain_packed(data: bytes) -> bytes:
    """Convert the output of ``Packer.pack`` to plain msgpack, without classes. Raises Unfit."""
    catalog = Catalog(())
    view = Reader(catalog, as_views=True).unpack(data, "the value")
    try:
        return encode(PlainEncoder(catalog, is_untyped=False).to_plain(view, None))
    except NoPlainForm:
        return encode({EXACT: data})


class Packer:
    """Encodes and decodes arguments or results of one annotation, preserving their types.

    Raises:
        InvalidClass: the annotation names a type that cannot be encoded.
    """

    def __init__(
        self, hint: Any, where: str, modules: Sequence[ModuleType], *, is_level_2: bool = False
    ) -> None:
        self._where, self.catalog = where, Catalog(modules, is_level_2=is_level_2)
        builder = Builder(self.catalog)
        self._spec = builder.root(hint, where)
        self._enums = {it for it in builder.annotated if issubclass(it, Enum)}
        if not is_level_2:
            builder.add_models()
            self.catalog.stamp(with_bases=True)
            self.catalog.writes_stamps = True
            for record in self.catalog.by_class.values():
                record.stamp += _fields_mark(record)

    def pack(self, value: Any, size_max: int, *, is_checked: bool = True) -> bytes:
        """Encode a value. Raises Unfit."""
        data = Writer(self.catalog, size_max).pack(value, self._where)
        if is_checked:
            self._check(value)
        return data

    def unpack(self, data: bytes, *, is_checked: bool = True) -> Any:
        """Decode an untrusted value, and check it against the annotation. Raises Unfit."""
        reader = Reader(self.catalog, is_untrusted=True)
        value = reader.unpack(data, self._where)
        for record, names, *_ in () if self.catalog.is_level_2 else reader.forms:
            if record.kind == f.RECORD and self._is_edited(record, names, reader):
                raise Unfit(f"has a {record.name} with other fields than in this code", self._where)
            # The check would take it for the annotated enum's member of the same value.
            if record.kind == f.MEMBER and self._enums and record.cls not in self._enums:
                raise Unfit(f"has a {record.name}, which its annotation lacks", self._where)
        if is_checked:
            self._check(value)
            if any(form[0].model for form in reader.forms):
                try:
                    check_models(self.catalog, reader.numbered, is_call=True)
                except Unfit as error:
                    raise error.under(self._where) from None
        return value

    def _is_edited(self, record: Record, names: tuple[str, ...], reader: Reader) -> bool:
        """Whether instances with these attributes come from another version of their class."""
        if not record.is_plain:
            return names != record.fields and not set(names).issuperset(record.fields)
        if reader.stamps.get(record.name, "").endswith(record.stamp.rpartition(";")[2]):
            return False
        if record.model is not None:
            states = (record.state(it) for it in reader.numbered if type(it) is record.cls)
            if not reader.stamps:
                return any(models.is_edited(record.cls, it) for it in states)
            return not all(models.is_current(record.cls, it) for it in states)
        missing = record.set_in("__init__").difference(names)
        if missing and not record.attributes.issuperset(names) and "*" not in record.attributes:
            return True
        return bool(reader.stamps) and not missing.isdisjoint(
            constant_defaults(record, self.catalog)
        )

    def convert(self, data: bytes, *, may_drop: bool, by_annotation: bool = False) -> Any:
        """Like ``unpack``, for a value that another version of the user's classes has encoded.

        ``may_drop`` is for a result: trust the data, and discard fields that are only new.
        """
        reader = Reader(self.catalog, as_views=True, is_untrusted=not may_drop)
        view = reader.unpack(data, self._where)
        converter = Converter(
            self.catalog,
            (None, {}),
            reader.orders,
            drops_fields=may_drop,
            is_call=True,
            by_annotation=by_annotation,
        )
        try:
            return self._built(converter.value, view)
        finally:  # this also explains a field that has no default
            if converter.omitted and converter.defaulted:
                raise f.renamed(min(converter.omitted), min(converter.defaulted), self._where)

    def from_plain(self, data: bytes) -> Any:
        """Decode untrusted plain msgpack into a value of the annotated type. Raises Unfit."""
        return self._built(PlainDecoder(self.catalog).value, f.parsed(data, self._where))

    def _built(self, build: Callable[[Any, Spec], Any], source: Any) -> Any:
        try:
            value = build(source, self._spec)
        except Unfit as error:
            raise error.under(self._where) from None
        except Exception as error:
            raise Unfit("cannot be built from these values", self._where) from error
        self._check(value)
        return value

    def _check(self, value: Any) -> None:
        if type(value) not in self._spec.types:
            Tracker(self.catalog, value).start(self._spec, self._where, ())


def _is_frozen(cls: Any) -> bool:
    """Code changes such an instance by copying it, and the copy would lack a kept field."""
    return bool(
        getattr(getattr(cls, "__dataclass_params__", None), "frozen", False)
        or getattr(getattr(cls, "__attrs_props__", None), "is_frozen", False)
        or (hasattr(cls, "__pydantic_root_model__") and cls.model_config.get("frozen"))
    )
