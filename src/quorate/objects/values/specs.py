"""Annotations, in the form in which values are checked against them.

A ``Spec`` has at most one rule for collections and one for mappings, so a check never has to
backtrack: ``list[int] | list[str]`` is checked like ``list[int | str]``.
"""

import contextlib
import dataclasses
import inspect
import re
import sys
import types
import typing
from annotationlib import Format
from collections import Counter, OrderedDict, abc, defaultdict
from collections.abc import Iterator, Sequence
from datetime import timezone, tzinfo
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from logging import Logger, RootLogger
from pathlib import PurePath
from typing import Annotated, Any, Final, Literal, TypeVar, get_args, get_origin, get_type_hints
from zoneinfo import ZoneInfo

import msgspec

from quorate.errors import InvalidClass
from quorate.objects.declare import unversioned
from quorate.objects.values import models
from quorate.objects.values.format import (
    COLLECTIONS,
    MAPPINGS,
    MEMBER,
    NAMED_TUPLE,
    RECORD,
    SCALARS,
    encode,
)
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.records import (
    Catalog,
    Record,
    UrlRecord,
    is_declared,
    is_standard,
    kind_of,
)

ATOMS: Final = frozenset({*SCALARS, *LEAVES, Logger, RootLogger})

_ACCEPTED: Final[dict[Any, tuple[type, ...]]] = {
    **{kind: (kind,) for kind in ATOMS},
    int: (int, bool),
    float: (float, int),
    complex: (complex, float, int),
    Decimal: (Decimal, int, float),
    Fraction: (Fraction, int),
    bytes: (bytes, bytearray),
    bytearray: (bytearray, bytes),
    Logger: (Logger, RootLogger),
    tzinfo: (timezone, ZoneInfo),
}
_ABSTRACT_COLLECTIONS: Final = {
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Iterable, abc.Collection), list),
    abc.Reversible: list,
    abc.Set: set,
    abc.MutableSet: set,
}
_ABSTRACT_MAPPINGS: Final = (abc.Mapping, abc.MutableMapping)
_WRAPPERS: Final = ("Final", "Required", "NotRequired", "ReadOnly")
_LIMITS: Final = (
    "gt",
    "ge",
    "lt",
    "le",
    "multiple_of",
    "pattern",
    "min_length",
    "max_length",
    "tz",
)
_NESTING_MAX: Final = 100

UNREADABLE: Final = (NameError, AttributeError, SyntaxError, TypeError, ValueError, RecursionError)
"""What evaluating a faulty annotation raises."""


class Spec:
    """A compiled annotation: the values that one field, item or argument may have.

    Attributes:
        types: the types whose values are accepted without further checks.
        atoms: the annotated non-container types.
        tests: msgspec's decoders, which accept further atoms: a str for an enum.
        collection: the annotated kind; ``items`` or ``positions`` apply to all kinds.
        mapping: the annotated kind; ``named`` applies to the keys in it, ``values`` to others.
        records: by annotated class, the specs of its fields.
        lengths: the minimum and maximum length of a container.
    """

    def __init__(self) -> None:
        self.is_any = self.is_abstract = False
        self.types: frozenset[type] = frozenset()
        self.atoms: list[Any] = []
        self.literals: list[Any] = []
        self.limits: list[str] = []
        self.tests: list[Any] = []
        self.collection: Any = None
        self.items: Spec | None = None
        self.positions: list[Spec] | None = None
        self.positions_min = 0
        self.mapping: Any = None
        self.keys: Spec | None = None
        self.values: Spec | None = None
        self.named: dict[str, Spec] = {}
        self.required: frozenset[str] = frozenset()
        self.records: dict[type, dict[str, Spec]] = {}
        self.lengths: tuple[int, float] | None = None

    def accepts(self, atom: Any) -> bool:
        """Whether a non-container value satisfies this annotation."""
        kind = type(atom)
        if self.is_any or kind in self.types:
            return True
        if any(type(each) is kind and each == atom for each in self.literals):
            return True
        if isinstance(atom, Enum) and issubclass(kind, tuple(self.records)):
            return True
        for test in self.tests:
            with contextlib.suppress(msgspec.MsgspecError, TypeError, ValueError, ArithmeticError):
                test(encode(atom))
                return True
        return False

    def fields_of(self, record: Record) -> dict[str, Spec] | None:
        """The specs of an instance's fields; None unless its class or a base is annotated."""
        if record.cls in self.records:
            return self.records[record.cls]
        return record.specs if self.is_any or issubclass(record.cls, tuple(self.records)) else None

    def tokens(self, catalog: Catalog, above: tuple[Spec, ...] = ()) -> Any:
        """Describe this annotation for hashing, identically in every Python version."""
        if self.is_any or self in above:
            return "Any" if self.is_any else "..."

        def inner(spec: Spec | None) -> Any:
            return spec and spec.tokens(catalog, (*above, self))

        records = []
        for cls, fields in self.records.items():
            record = catalog.by_class[cls]
            is_generic = getattr(cls, "__parameters__", ())
            records.append([record.name, [inner(it) for it in fields.values() if is_generic]])
        return [
            sorted(each.__name__ for each in self.atoms),
            sorted(it.name if isinstance(it, Enum) else ascii(it) for it in self.literals),
            sorted(self.limits),
            sorted(records, key=lambda each: each[0]),
            self.collection
            and [self.collection.__name__, inner(self.items), [*map(inner, self.positions or ())]],
            self.mapping
            and [
                *(self.mapping.__name__, inner(self.keys), inner(self.values)),
                [[k, k in self.required, inner(self.named[k])] for k in sorted(self.named)],
            ],
        ]


ANY: Final = Spec()
ANY.is_any, ANY.types = True, ATOMS
ANY.items = ANY.keys = ANY.values = ANY


def _members(hint: Any, limits: tuple[Any, ...] = (), level: int = 0) -> Iterator[tuple[Any, Any]]:
    """The alternatives of an annotation without wrappers, each with its ``msgspec.Meta``."""
    origin, args = get_origin(hint), get_args(hint)
    inner: Sequence[Any]
    if level > _NESTING_MAX or isinstance(hint, (str, typing.ForwardRef)):
        inner, level = [Any], 0  # where a recursive alias refers to itself
    elif origin is Annotated:
        inner, limits = args[:1], (*limits, *(it for it in args if isinstance(it, msgspec.Meta)))
    elif origin in (typing.Union, types.UnionType) or getattr(origin, "_name", "") in _WRAPPERS:
        inner = args
    elif type(origin or hint).__name__ == "TypeAliasType":
        alias = origin or hint
        inner = [bound(alias.__value__, dict(zip(alias.__type_params__, args, strict=False)))]
    elif isinstance(hint, TypeVar):
        inner = hint.__constraints__ or [hint.__bound__ or Any]
    elif isinstance(hint, typing.NewType):
        inner = [hint.__supertype__]
    elif hint is typing.LiteralString:
        inner = [str]
    else:
        yield type(None) if hint is None else hint, limits
        return
    for each in inner:
        yield from _members(each, limits, level + 1)


def bound(hint: Any, arguments: dict[Any, Any]) -> Any:
    """An annotation with type variables replaced."""
    if isinstance(hint, TypeVar):
        return arguments.get(hint, hint)
    if arguments and get_origin(hint) and (parameters := getattr(hint, "__parameters__", ())):
        return hint[tuple(arguments.get(each, each) for each in parameters)]
    return hint


def hints_of(hint: Any, names: Sequence[str] | None = None) -> dict[str, Any]:
    """The annotations of a class, which may have type arguments."""
    cls = get_origin(hint) or hint
    arguments = dict(zip(getattr(cls, "__parameters__", ()), get_args(hint), strict=False))
    for base in cls.__mro__:
        for parent in vars(base).get("__orig_bases__", ()):
            parameters = getattr(get_origin(parent), "__parameters__", ())
            for parameter, each in zip(parameters, get_args(parent), strict=False):
                arguments.setdefault(parameter, bound(each, arguments))
    if names and any(name not in names for name in _private_fields(cls)):
        found = _hints_without_private(cls)
    else:
        found = get_type_hints(cls, include_extras=True) if names is None or names else {}
    return {it: bound(found.get(it, Any), arguments) for it in (found if names is None else names)}


def _private_fields(cls: type) -> list[str]:
    return (
        [it.name for it in dataclasses.fields(cls) if it.name[0] == "_"]
        if dataclasses.is_dataclass(cls)
        else []
    )


def _hints_without_private(cls: type) -> dict[str, Any]:
    """Evaluate public annotations only: private ones may need ``TYPE_CHECKING`` imports."""
    found: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        written = inspect.get_annotations(base, format=Format.FORWARDREF)
        own = {k: v for k, v in written.items() if k[0] != "_"}
        scope = {**vars(base), **getattr(sys.modules.get(base.__module__), "__dict__", {})}
        stand_in = type(base.__name__, (), {"__annotations__": own})
        found |= get_type_hints(stand_in, scope, include_extras=True)
    return found


def _required(hint: Any, hints: dict[str, Any]) -> set[str]:
    """Return a TypedDict's required keys; ``__required_keys__`` misreads string annotations."""
    wrappers = {name: getattr(get_origin(it), "_name", "") for name, it in hints.items()}
    listed = (get_origin(hint) or hint).__required_keys__
    return {
        name
        for name, wrapper in wrappers.items()
        if wrapper == "Required" or (name in listed and wrapper != "NotRequired")
    }


class Builder:
    """Compiles annotations to ``Spec`` objects, and adds the classes they name to a catalog."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._made: list[tuple[Any, Spec]] = []
        self._level = 0
        self._allows_any = False  # whether some place may hold anything
        self.annotated: set[type] = set()  # the classes that the root names, unless it has Any

    def root(self, hint: Any, where: str, suffix_of: str = "") -> Spec:
        """Compile the annotation of a state or argument; add all classes it allows to the catalog.

        Args:
            hint: the annotation.
            where: its name in messages.
            suffix_of: the root class's name. For ``StockV1``, ``Account`` means ``AccountV1`` if
                defined.

        Raises:
            InvalidClass: the annotation names a type that cannot be encoded.
        """
        try:
            spec = self._spec([hint], where)
        except UNREADABLE as error:
            raise unreadable(where, error) from None
        self.annotated = set() if self._allows_any else set(self._catalog.by_class)
        own = [it for it in self._catalog.own_classes() if not _is_anything(it)]  # not a Protocol
        least = _version_in(suffix_of)
        own.sort(key=lambda it: (_version_in(it.__name__) < least, _version_in(it.__name__)))
        while more := [it for it in own if it not in self._catalog.by_class and self._may_fit(it)]:
            for cls in more:
                made = len(self._made)
                try:
                    self._spec([cls], cls.__name__)
                except (InvalidClass, *UNREADABLE):  # no annotation asks for this class
                    del self._made[made:]
                    self._catalog.add(cls)
                    self._level, self._allows_any = 0, True
        return spec

    def add_models(self) -> None:
        """Compile the fields of pydantic's classes. This comes last, so it renumbers no class."""
        every = self._catalog.by_class
        while more := [it for it in every.values() if it.model is None and models.is_model(it.cls)]:
            for record in more:
                hints = models.hints_of(record.cls)
                record.model = {name: self._spec_or_any(hint) for name, hint in hints.items()}
        for record in every.values():
            for name, make in models.field_defaults(record.constants).items():
                del record.defaults[name]
                record.defaults |= {name: make} if make else {}
        for _, spec in self._made:  # ``Page(...)`` is no instance of ``Page[int]``
            for cls in filter(models.is_model, list(spec.records)):
                if (
                    origin := vars(cls).get("__pydantic_generic_metadata__", {}).get("origin")
                ) in every:
                    spec.records.setdefault(origin, {})

    def _spec_or_any(self, hint: Any) -> Spec:
        """Pydantic has annotations, such as ``EmailStr``, that are not the type of their values."""
        made = len(self._made)
        try:
            return self._spec([hint], "")
        except (InvalidClass, *UNREADABLE):
            del self._made[made:]
            self._level = 0
            return ANY

    def _may_fit(self, cls: type) -> bool:
        """Whether instances of ``cls`` could satisfy an annotation that does not name ``cls``."""
        if self._allows_any or kind_of(cls) != RECORD:
            return True
        other = Record(cls)
        return any(
            issubclass(cls, each.cls)
            or each.name == other.name
            or (each.fields and set(each.fields) <= set(other.fields))
            for each in self._catalog.by_class.values()
        )

    def _spec(self, hints: Sequence[Any], where: str) -> Spec:
        members = [each for hint in hints for each in _members(hint)]
        for known, spec in self._made:
            if known == members:
                return spec
        if any(_is_anything(hint) for hint, _ in members):
            self._allows_any = True
            for hint, _ in members:
                if not _is_anything(hint):
                    self._spec([hint], where)  # for the classes that it names
            return ANY
        self._level += 1
        if self._level > _NESTING_MAX:
            place = where.partition("[")[0] if "[" in where else where.partition(".")[0]
            advice = "let it refer to itself only with the same type arguments"
            raise InvalidClass(f"{place}: an annotation is nested without end; {advice}")
        spec = Spec()
        self._made.append((members, spec))
        collections: list[tuple[Any, Sequence[Any], int | None]] = []
        mappings: list[tuple[Any, Any, Any]] = []
        tables: list[tuple[dict[str, Any], set[str]]] = []
        for hint, limits in members:
            origin, args = get_origin(hint) or hint, get_args(hint)
            self._limit(spec, origin, limits)
            if origin is Literal or origin in _ACCEPTED:
                self._atom(spec, hint, limits)
            elif origin is tuple and hasattr(hint, "__args__") and ... not in args:
                collections.append((tuple, args, len(args)))
            elif origin in COLLECTIONS or origin in _ABSTRACT_COLLECTIONS:
                spec.is_abstract |= origin not in COLLECTIONS
                kind = _ABSTRACT_COLLECTIONS.get(origin, origin)
                collections.append((kind, args[:1] or [Any], None))
            elif origin in MAPPINGS or origin in _ABSTRACT_MAPPINGS:
                key, value = (*args, float) if origin is Counter and args else (args or (Any, Any))
                mappings.append((origin if origin in MAPPINGS else dict, key, value))
            elif is_table(origin):
                spec.mapping = spec.mapping or dict
                tables.append((fields := hints_of(hint), _required(hint, fields)))
            else:
                record, fields = self._record(spec, hint, where)
                needed = [name for name in fields if name not in record.defaults]
                if record.kind == NAMED_TUPLE:
                    collections.append((None, list(fields.values()), len(needed)))
                elif record.kind == RECORD and not record.is_plain:
                    tables.append((fields, set(needed)))
        self._collections(spec, collections, f"{where}[]")
        self._mappings(spec, mappings, tables, where)
        self._level -= 1
        return spec

    def _limit(self, spec: Spec, origin: Any, limits: Sequence[msgspec.Meta]) -> None:
        for each in limits:
            spec.limits += [f"{k}={v!a}" for k in _LIMITS if (v := getattr(each, k)) is not None]
            if origin not in _ACCEPTED and (each.min_length or each.max_length is not None):
                most = float("inf") if each.max_length is None else each.max_length
                spec.lengths = each.min_length or 0, most

    def _atom(self, spec: Spec, hint: Any, limits: Sequence[msgspec.Meta]) -> None:
        if get_origin(hint) is Literal:
            spec.literals += get_args(hint)
            for each in get_args(hint):
                if isinstance(each, Enum):
                    self._catalog.add(type(each))
            if not {str, int, type(None)}.issuperset(map(type, get_args(hint))):
                return
        else:
            spec.atoms.append(hint)
            if not limits:
                spec.types |= frozenset(_ACCEPTED[hint])
        with contextlib.suppress(TypeError):
            tested = Annotated[(hint, *limits)] if limits else hint
            spec.tests.append(msgspec.msgpack.Decoder(tested).decode)

    def _record(self, spec: Spec, hint: Any, where: str) -> tuple[Record, dict[str, Any]]:
        cls = get_origin(hint) or hint
        kind = kind_of(cls) if isinstance(cls, type) else None
        is_root = self._level == 1 and cls in self._catalog.by_class
        is_url = models.is_url(cls) and not self._catalog.is_level_2
        is_known = is_root or is_url or (models.is_model(cls) and not self._catalog.is_level_2)
        if kind is None or not (
            kind != RECORD or is_known or is_declared(cls) or self._catalog.is_own(cls)
        ):
            raise InvalidClass(f"{where}: {advice_for(cls)}")
        record = self._catalog.add(cls, UrlRecord if is_url else Record)
        self._allows_any |= record.is_plain
        if kind == MEMBER:
            with contextlib.suppress(TypeError):
                spec.tests.append(msgspec.msgpack.Decoder(cls).decode)
        hints = {"url": str} if is_url else hints_of(hint, record.fields)
        is_repeated = cls in spec.records  # with other type arguments
        spec.records[cls] = record.specs if hint is cls or is_repeated else {}
        if hint is not cls:
            self._spec([cls], where) if is_repeated else self._unbound(record, where)
        if not is_repeated:
            spec.records[cls].update({k: self._spec([v], f"{where}.{k}") for k, v in hints.items()})
        return record, hints

    def _unbound(self, record: Record, where: str) -> None:
        """Compile a generic class without arguments; its type variables admit no more classes."""
        allowed_any = self._allows_any
        self._spec([record.cls], where)
        self._allows_any = allowed_any

    def _collections(self, spec: Spec, found: Sequence[Any], where: str) -> None:
        if not found:
            return
        kinds = sorted({kind for kind, _, _ in found if kind}, key=lambda kind: kind.__name__)
        spec.collection = next(iter(kinds), None)
        spec.is_abstract |= len(kinds) > 1
        if len(found) == 1 and found[0][2] is not None:
            spec.positions_min = found[0][2]
            spec.positions = [self._spec([hint], where) for hint in found[0][1]]
        else:
            spec.items = self._spec([hint for _, hints, _ in found for hint in hints], where)

    def _mappings(
        self, spec: Spec, found: Sequence[Any], tables: Sequence[Any], where: str
    ) -> None:
        if found:
            order = [dict, OrderedDict, defaultdict, Counter]
            spec.mapping = min((kind for kind, _, _ in found), key=order.index)
            more = [hint for fields, _ in tables for hint in fields.values()]
            has_table = len(tables) > len(spec.records)
            spec.keys = self._spec([key for _, key, _ in found] + [str] * has_table, f"{where}[]")
            spec.values = self._spec([it for _, _, it in found] + more * has_table, f"{where}[]")
        elif tables:
            spec.keys, spec.values = self._spec([str], where), ANY
            spec.required = frozenset(set.intersection(*(needed for _, needed in tables)))
            for name in dict.fromkeys(name for fields, _ in tables for name in fields):
                hints = [fields[name] for fields, _ in tables if name in fields]
                spec.named[name] = self._spec(hints, f"{where}.{name}")


def is_table(cls: Any) -> bool:
    """Whether a class is a TypedDict, also one of ``typing_extensions``."""
    return isinstance(cls, type) and hasattr(cls, "__required_keys__")


def is_built_in(cls: Any) -> bool:
    """Whether an annotation can name a class without a record in the catalog."""
    tables = (_ACCEPTED, COLLECTIONS, MAPPINGS, _ABSTRACT_COLLECTIONS, _ABSTRACT_MAPPINGS)
    is_form = cls in (types.UnionType, Annotated)
    return is_form or any(cls in each for each in tables) or _is_anything(cls)


def advice_for(cls: Any) -> str:
    """Say that a class or a special form cannot be encoded, and what to use instead."""
    advice = "use dict, list, set, dataclasses, and classes from the same files"
    if models.is_secret(cls):
        advice = "it would be stored as clear text; if that is meant, use a str"
    elif isinstance(cls, type) and issubclass(cls, PurePath):
        advice = "use PurePosixPath, which means the same on every machine"
    elif type(cls).__name__ == "sentinel":
        advice = "use None, or a member of an enum"
    elif cls is Final:
        advice = "give its type, as in Final[int]"
    return f"{getattr(cls, '__name__', None) or cls} cannot be encoded; {advice}"


def unreadable(where: str, error: Exception) -> InvalidClass:
    """The error for an annotation that cannot be evaluated, or is no type."""
    if isinstance(error, InvalidClass):
        return error
    is_missing = isinstance(error, NameError)
    advice = "import or define it in the module" if is_missing else "write a valid type"
    return InvalidClass(f"{where}: in an annotation, {error}; {advice}")


def _is_anything(hint: Any) -> bool:
    cls = get_origin(hint) or hint
    is_protocol = getattr(cls, "_is_protocol", False) and not is_standard(cls)
    return bool(is_protocol or cls in (Any, object, abc.Hashable, typing.Self))


def _version_in(name: str) -> float:
    """Return the version in a name: 1 for ``StockV1``; infinity (newest) if it has none."""
    digits = re.search(r"\d+$", name.removeprefix(unversioned(name)))
    return int(digits[0]) if digits else float("inf")
