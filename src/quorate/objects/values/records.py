"""The user's classes whose instances may be in a state, and their names in the encoding."""

import dataclasses
import sys
import weakref
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from enum import Enum, Flag
from functools import cached_property, partial
from itertools import groupby, repeat
from operator import itemgetter, setitem
from pathlib import PurePath
from types import BuiltinFunctionType, MemberDescriptorType, ModuleType
from typing import TYPE_CHECKING, Any, Final, Generic, is_typeddict

from quorate.objects.declare import Shared
from quorate.objects.values import syntax
from quorate.objects.values.format import INTS, MEMBER, NAMED_TUPLE, RECORD, SCALARS, Unfit
from quorate.objects.values.names import UNKNOWN, Identity, StoredName

if TYPE_CHECKING:
    from quorate.objects.values.specs import Spec

ABSENT: Final = object()
UNKNOWN_LOGGER: Final = "has a logger that neither the object's own files nor a new object has"
KEPT: Final = "__quorate_kept__"
"""In an actor's state, the attribute with the fields of an instance that its class lacks."""
_ALIAS: Final = "__orig_class__"  # what ``Key[int](...)`` leaves behind; it is not state


def kind_of(cls: type) -> int | None:
    """Classify a class as RECORD, NAMED_TUPLE or MEMBER (an enum); None if it cannot be saved."""
    if issubclass(cls, Enum):
        return MEMBER
    if issubclass(cls, tuple):
        return NAMED_TUPLE if hasattr(cls, "_fields") else None
    for base in cls.__mro__[:-1]:
        is_built_in = isinstance(vars(base).get("__new__"), BuiltinFunctionType)
        if (is_built_in or not base.__flags__ & 1 << 9) and base is not Generic:
            return None
    return None if hasattr(cls, "__struct_fields__") or is_typeddict(cls) else RECORD


def is_declared(cls: type) -> bool:
    """Whether a class lists its fields: a dataclass, or one of attrs."""
    return dataclasses.is_dataclass(cls) or hasattr(cls, "__attrs_attrs__")


def _declared(cls: Any) -> Iterator[tuple[str, Any, Any]]:
    """Each field's name, default and factory; ABSENT if it has none."""
    if dataclasses.is_dataclass(cls):
        for field in dataclasses.fields(cls):
            given = (field.default, field.default_factory)
            default, factory = (ABSENT if it is dataclasses.MISSING else it for it in given)
            yield field.name, default, factory
    elif issubclass(cls, tuple):
        named: Any = cls
        for name in named._fields:
            yield name, named._field_defaults.get(name, ABSENT), ABSENT
    else:
        for each in getattr(cls, "__attrs_attrs__", ()):
            if type(each.default).__name__ == "Factory":
                yield each.name, ABSENT, ABSENT if each.default.takes_self else each.default.factory
            else:
                is_absent = type(each.default).__name__ == "_Nothing"
                yield each.name, ABSENT if is_absent else each.default, ABSENT


def _same(value: Any) -> Any:
    return value


class Record:
    """Describes a user's dataclass, plain class, NamedTuple or enum, and accesses its instances.

    Attributes:
        name: the name of the class in encoded states.
        stamp: what tells it from other classes of that name (``names.py``).
        fields: the declared fields; a plain class has none, nor has a pydantic model.
        model: the annotation of each field of a pydantic model; None for other classes.
        defaults: by field, a function that returns the default.
        implied: defaults that ``state`` adds, as an instance may leave them to its class.
        specs: the annotation of each field; other attributes may hold anything.
        kept: by ``id``, the ``KEPT`` of instances, which their own code must not see.
        can_keep: it is in an actor's state, and its instances allow weak references.
        is_value: frozen, and compared by all fields: equal instances have equal contents.
    """

    def __init__(self, cls: Any) -> None:
        self.cls, self.kind = cls, kind_of(cls)
        self.identity = Identity(cls)
        self.name, self.stamp = self.identity.name, ""
        self.model: dict[str, Spec] | None = None
        declared = list(_declared(cls))
        self.fields = tuple(name for name, _, _ in declared)
        self.constants = {name: it for name, it, _ in declared if it is not ABSENT}
        self.factories = {name: it for name, _, it in declared if it is not ABSENT}
        self.defaults: dict[str, Callable[[], Any]] = self.factories | {
            name: partial(_same, it) for name, it in self.constants.items()
        }
        self.specs: dict[str, Spec] = {}
        self.implied: dict[str, Any] = {}
        self.kept: dict[int, Any] = {}
        self.can_keep = False
        self._set_in: dict[str, frozenset[str]] = {}
        self.is_plain = self.kind == RECORD and not is_declared(cls)
        self.has_dict = bool(cls.__dictoffset__)
        self.slots = {
            name: each
            for base in reversed(cls.__mro__)
            for name, each in sorted(vars(base).items())
            if isinstance(each, MemberDescriptorType) and self.kind == RECORD
        }
        options = getattr(cls, "__dataclass_params__", None)
        self.is_value = bool(options and options.frozen) and all(
            getattr(getattr(getattr(cls, name), "__code__", None), "co_filename", "") == "<string>"
            for name in ("__eq__", "__hash__")
        )

    @cached_property
    def marked_sparse(self) -> frozenset[str]:
        """The fields that a shipped class has gained, which an older stored instance lacks."""
        fields = dataclasses.fields(self.cls) if dataclasses.is_dataclass(self.cls) else ()
        return frozenset(it.name for it in fields if "quorate.sparse" in it.metadata)

    @cached_property
    def sparse(self) -> frozenset[str]:
        """The fields that a stored instance may leave to its class, so that no upgrade edits it."""
        return self.marked_sparse.difference(self.slots)  # a slot hides the default of its class

    @cached_property
    def methods(self) -> list[Any]:
        """The syntax trees of the methods of the described class and its bases."""
        return syntax.methods_of(self.cls)

    @cached_property
    def attributes(self) -> frozenset[str]:
        """The names of all fields and assigned attributes; includes ``*`` if some are dynamic."""
        found = {*self.fields, *self.slots}
        if self.kind == RECORD:
            for method in self.methods:
                found.update(syntax.assigned_to_self(method))
            for base in self.cls.__mro__:
                found.update(k for k, v in vars(base).items() if isinstance(v, cached_property))
        return frozenset(map(self.mangled, found))

    def set_in(self, method: str) -> frozenset[str]:
        """Return the attributes that the named method assigns, in this class or in a base."""
        if method not in self._set_in:
            trees = [each for each in self.methods if each.name == method]
            names = {name for each in trees for name in syntax.assigned_to_self(each)}
            self._set_in[method] = frozenset(map(self.mangled, names - {"*"}))
        return self._set_in[method]

    def mangled(self, name: str) -> str:
        """Apply Python's name mangling to an attribute name: ``__x`` becomes ``_Class__x``."""
        if name.startswith("__") and not name.endswith("__"):
            owners = [
                base
                for base in self.cls.__mro__[:-1]
                if any(name in syntax.assigned_to_self(it) for it in syntax.methods_of(base))
            ]
            return f"_{(owners or [self.cls])[-1].__name__.lstrip('_')}{name}"
        return name

    def state(self, it: Any) -> dict[str, Any]:
        """Return an instance's attributes without running user code. Do not modify the dict."""
        found: dict[str, Any] = object.__getattribute__(it, "__dict__") if self.has_dict else {}
        if self.kind == NAMED_TUPLE:
            if found:
                raise Unfit("has a NamedTuple with further attributes; use a dataclass")
            return dict(zip(self.fields, tuple.__iter__(it), strict=True))
        if self.slots or _ALIAS in found:
            found = {name: each for name, each in found.items() if name != _ALIAS}
            for name, slot in self.slots.items():
                try:
                    found[name] = slot.__get__(it)
                except AttributeError:
                    continue
        if self.kept and self.kept.get(id(it)):
            found = found | {KEPT: self.kept[id(it)]}
        if self.is_plain or tuple(found) == self.fields:
            return found
        found = self.implied | found
        ordered = {name: found[name] for name in self.fields if name in found}
        return ordered | {name: found[name] for name in sorted(found.keys() - ordered, key=str)}

    def check(self, names: Sequence[Any]) -> None:
        """Raise unless an instance may have exactly these attributes."""
        if names == self.fields:
            return
        if set(map(type, names)) - {str}:
            raise Unfit("has an attribute whose name is not a str")
        for name in self.fields:
            if name not in names and (name in self.slots or not hasattr(self.cls, name)):
                raise Unfit("has no value", f".{name}")
        for name in () if self.is_plain or "*" in self.attributes else names:
            if name not in self.attributes and not (name == KEPT and self.can_keep):
                raise Unfit("is not a field; declare it in the class", f".{name}")

    def fill(self, it: Any, state: Iterable[tuple[str, Any]]) -> None:
        """Set attributes without running code of the class."""
        if self.has_dict and not self.slots:
            object.__getattribute__(it, "__dict__").update(state)
            return
        for name, value in state:
            if name in self.slots:
                self.slots[name].__set__(it, value)
            else:
                object.__getattribute__(it, "__dict__")[name] = value

    def keep(self, it: Any, fields: Any) -> None:
        """Give an instance its ``KEPT``, for as long as it lives; None takes it away."""
        if id(it) not in self.kept:
            weakref.finalize(it, self.kept.pop, id(it), None).atexit = False
        self.kept[id(it)] = fields

    def fill_column(self, instances: Sequence[Any], name: str, values: Sequence[Any]) -> None:
        """Set one attribute of many instances."""
        above = [vars(base)[name] for base in self.cls.__mro__ if name in vars(base)]
        is_hooked = any(hasattr(type(each), "__set__") for each in above)
        if name in self.slots:
            steps = map(self.slots[name].__set__, instances, values)
        elif self.cls.__setattr__ is object.__setattr__ and not is_hooked:
            steps = map(setattr, instances, repeat(name), values)
        else:
            states = map(object.__getattribute__, instances, repeat("__dict__"))
            steps = map(setitem, states, repeat(name), values)
        deque(steps, maxlen=0)

    def member(self, names: Sequence[str], value: Any) -> Any:
        """The enum member that was stored with these names and this value; ABSENT if none."""
        return member_of(self.cls, names, value)


def member_of(cls: Any, names: Sequence[str], value: Any) -> Any:
    """Like ``Record.member``, for an enum that is in no catalog."""
    members = cls.__members__
    if issubclass(cls, Flag):
        try:
            if tuple(member_names(cls(value))) == tuple(names):
                return cls(value)
        except ValueError, TypeError:
            pass
        if names and members.keys() >= set(names):
            return cls(sum({members[name].value for name in names}))
    elif len(names) == 1 and names[0] in members:
        return members[names[0]]
    elif is_standard(cls):  # Python renames them
        return next((each for each in cls if each.value == value), ABSENT)
    return ABSENT


def member_form(record: Record, member: Any) -> tuple[Any, ...]:
    """Return the key of an enum member in ``Writer.forms``; unnamed flags differ by value."""
    return record, member._name_, member._value_ if type(member._value_) is int else 0


def member_names(member: Any) -> tuple[str, ...]:
    """The name of an enum member; of a flag, the names of its bits."""
    if isinstance(member, Flag):
        bits = (each for each in type(member) if each.value & member.value)
        return tuple(sorted(str(each.name) for each in bits))
    return (member._name_,)


def columns_of(record: Record, values: Collection[Any]) -> tuple[tuple[str, ...], list[Any]]:
    """Transpose instances to attribute names and a column each; empty unless they are uniform."""
    if record.kept:
        return (), []
    names = tuple(record.state(next(iter(values))))
    try:
        if not record.has_dict:
            if len(names) < len(record.slots):
                return (), []
            return names, [list(map(record.slots[name].__get__, values)) for name in names]
        if record.slots or record.cls.__getattribute__ is not object.__getattribute__:
            return (), []
        states = list(map(vars, values))
        if set(map(len, states)) != {len(names)}:
            return (), []
        if record.is_plain and set(map(tuple, states)) != {names}:
            return (), []
        return names, [list(map(itemgetter(name), states)) for name in names]
    except AttributeError, KeyError:
        return (), []


def runs_of(record: Record, values: Collection[Any]) -> Sequence[Collection[Any]]:
    """Split instances, in order, where some have a sparse field and the next ones lack it."""
    if not (record.sparse and record.has_dict):
        return [values]
    return [list(run) for _, run in groupby(values, lambda it: len(vars(it)))]


def plain_value(member: Any) -> Any:
    """Return an enum member's value if msgpack can encode it, else the member's name."""
    value = member._value_
    parts = value if type(value) is tuple else [value]
    is_plain = all(type(it) in SCALARS and (type(it) is not int or it in INTS) for it in parts)
    return value if is_plain else member._name_


class PublicRecord(Record):
    """Describes an actor's dataclass, whose fields are saved unless they begin with ``_``."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self.fields = tuple(name for name in self.fields if name[0] != "_")
        for table in (self.constants, self.factories, self.defaults, self.slots):
            for name in [name for name in table if name[0] == "_"]:
                del table[name]
        self.attributes = frozenset(self.fields)

    def fill(self, it: Any, state: Iterable[tuple[str, Any]]) -> None:
        """Also set or remove ``KEPT``."""
        found = dict(state)
        if KEPT in found or id(it) in self.kept:
            self.keep(it, found.pop(KEPT, None))
        super().fill(it, found.items())

    def state(self, it: Any) -> dict[str, Any]:
        """Return the attributes of the instance ``it`` that do not begin with ``_``."""
        if self.kept and (kept := self.kept.get(id(it))):
            return {k: v for k, v in super().state(it).items() if k[:1] != "_"} | {KEPT: kept}
        if self.has_dict and not self.slots:
            if tuple(found := it.__dict__) == self.fields:
                return found  # type: ignore[no-any-return]
            found = {name: each for name, each in it.__dict__.items() if name[:1] != "_"}
            if tuple(found) == self.fields:
                return found
        return {name: each for name, each in super().state(it).items() if name[:1] != "_"}


class UrlRecord(Record):
    """Describes a URL of pydantic, which is saved as its text."""

    def __init__(self, cls: Any) -> None:
        super().__init__(cls)
        self.fields, self.attributes, self.is_plain = ("url",), frozenset({"url"}), False

    def state(self, it: Any) -> dict[str, Any]:
        """Return the text, as the only attribute."""
        return {"url": str(it)}

    def fill(self, it: Any, state: Iterable[tuple[str, Any]]) -> None:
        """Parse the text."""
        self.cls.__init__(it, dict(state)["url"])

    def fill_column(self, instances: Sequence[Any], name: str, values: Sequence[Any]) -> None:
        """Parse many texts."""
        for it, value in zip(instances, values, strict=True):
            self.fill(it, [(name, value)])


class Catalog:
    """The allowlist of classes that decoding may instantiate, by class and by name.

    Attributes:
        is_level_2: accept, refuse and convert exactly as release 0.2, since nodes compare results.
        writes_stamps: encodings have the stamp of each class.
        last_form: an unused form that ends each base, for ``Layout.is_current``.
        is_earlier: ``@upgrades`` names its class, for which ``Item`` may mean ``ItemV1``.
        constants: the immutable instances in the user's modules, by label (``constants.py``).
        labels: the label of each of these constants, by ``id``.
        mutable_globals: the other containers and instances in the user's modules, by ``id``.
        loggers: the loggers that the user's modules, a default or a new object hold, by name.
        has_sharing: some state has had two references to one value, as every cycle has.
    """

    def __init__(self, modules: Sequence[ModuleType], *, is_level_2: bool = False) -> None:
        self.is_level_2 = is_level_2
        self.last_form: tuple[Any, ...] = ()
        self.writes_stamps = self.is_earlier = False
        self.modules = sorted(modules, key=_stem)
        self.by_class: dict[type, Record] = {}
        self.by_name: dict[str, Record] = {}
        self.stems = {module.__name__: _stem(module) for module in self.modules}
        for module in modules:  # now, before someone edits a file
            syntax.tree_of(module)
        self.templates: dict[Any, bytes] = {}
        self.defaults: dict[Record, dict[str, Any]] = {}
        self.constants: dict[bytes, Any] = {}
        self.labels: dict[int, bytes] = {}
        self.mutable_globals: dict[int, Any] = {}
        self.loggers: dict[str, Any] = {}
        self.has_sharing = False

    def is_own(self, cls: type) -> bool:
        """Whether ``cls`` is defined in one of the user's modules, and not in a library."""
        return cls.__module__ in self.stems

    def add(self, cls: type, make: Callable[[type], Record] = Record) -> Record:
        """Register a class and return its ``Record``. A duplicate name gets a suffix: ``#2``."""
        if cls not in self.by_class:
            record = self.by_class[cls] = make(cls)
            name, number = record.name, 1
            while record.name in self.by_name:
                number += 1
                record.name = f"{name}#{number}"
            self.by_name[record.name] = record
        return self.by_class[cls]

    def stamp(self, *, with_bases: bool = False) -> None:
        """Give each class its stamp, once all have been added."""
        known = self.identities()
        for cls, record in self.by_class.items():
            bases = filter(None, map(self.by_class.get, cls.__mro__[1:] if with_bases else ()))
            names = [f"^{it.identity.name}" for it in bases]
            record.stamp = ";".join([record.identity.stamp(known), *names])

    def identities(self) -> list[Identity]:
        """The names of all classes."""
        return [it.identity for it in self.by_class.values()]

    def find(self, name: str, annotated: Collection[type] = ()) -> Record | None:
        """The class that other code has written as ``name``; None unless that is certain."""
        same = self.by_name.get(name)
        if not isinstance(name, StoredName) or (same and same.stamp == name.stamp):
            return same
        found = name.choose(self.identities(), annotated)
        if name.stamp != UNKNOWN and not self.is_earlier:
            found = [it for it in found if not it.is_versioned] or found
            found = [it for it in found if it.declared] or found
        if same and same.identity in found:
            return same
        return self.by_class[found[0].cls] if found else None

    def advice_for(self, name: str) -> str:
        """What to do about a class that ``find`` does not find."""
        wanted = name.to_declare(self.identities()) if isinstance(name, StoredName) else name
        return (
            "if it was renamed or moved, or its name is shared, "
            f'put @quorate.named("{wanted[:200]}") above it'
        )

    def in_order(self) -> list[Record]:
        """Return all records: that of the class added first, then the others sorted by name."""
        first, *others = self.by_class.values()
        return [first, *sorted(others, key=lambda each: each.name)]

    def own_classes(self) -> list[type]:
        """Return all classes in the user's modules whose instances could be encoded."""
        found = classes_in(self.modules)
        held = [it for it in found if kind_of(it) is not None and not issubclass(it, Shared)]
        return sorted(held, key=lambda it: (it.__qualname__, self.stems[it.__module__]))

    @cached_property
    def assigned(self) -> frozenset[str]:
        """The names of the attributes that the user's modules assign, on any object."""
        return frozenset(
            name for it in self.modules for name in syntax.assigned(syntax.tree_of(it))
        )

    def logger_parts(self, name: str) -> tuple[str, ...]:
        """Encode a logger's name so that it does not depend on how its module was imported."""
        for module in sorted(self.stems, key=len, reverse=True):
            if f"{name}.".startswith(f"{module}."):
                return name.removeprefix(module), self.stems[module]
        return (name,)

    def logger(self, name: str) -> Any:
        """Return a known logger, or raise. Clients may create none, as loggers are never freed."""
        if name not in self.loggers:
            raise Unfit(UNKNOWN_LOGGER)
        return self.loggers[name]

    def logger_name(self, rest: str, stem: str = "") -> str:
        """Rebuild a logger's name in this process from the result of ``logger_parts``."""
        return next((name for name, each in self.stems.items() if each == stem), stem) + rest


def classes_in(modules: Sequence[ModuleType]) -> list[type]:
    """Return the classes that these modules define, also within other classes."""
    found: dict[type, None] = {}
    scopes, names = list[Any](modules), {it.__name__ for it in modules}
    for scope in scopes:  # grows meanwhile
        for each in list(vars(scope).values()):
            if isinstance(each, type) and each.__module__ in names and each not in found:
                found[each] = None
                scopes.append(each)
    return list(found)


def is_standard(cls: type) -> bool:
    """Whether a class is of the standard library."""
    return cls.__module__.partition(".")[0] in sys.stdlib_module_names


def _stem(module: ModuleType) -> str:
    return PurePath(getattr(module, "__file__", None) or "").stem
