"""Judges from its arguments and its bytecode whether background work can harm a later command."""

import asyncio
import gc
import re
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from functools import cached_property, partial
from inspect import getattr_static
from itertools import chain, islice
from pathlib import PurePath
from threading import Thread
from types import BuiltinMethodType, CellType, CoroutineType, FunctionType, MethodType
from typing import Any, Final

from quorate.actors.bytecode import MUTATORS, Path, is_public
from quorate.actors.classes import ActorClass
from quorate.actors.live_object import LiveObject
from quorate.objects.values.format import SCALARS

_VALUES_MAX: Final = 256
_ITEMS_MAX: Final = 32
_TEXT_MAX: Final = 65_536
_CONTAINERS: Final = (tuple, list, dict)
_MACHINERY: Final = frozenset(
    {"builtins", "quorate", "asyncio", "uvloop", "anyio", "concurrent", "threading", "logging"}
)
"""Packages whose objects lead to the values of other work."""
_STARTS_THREAD: Final = frozenset(
    {"to_thread", "run_in_executor", "submit", "Thread", "Timer"}
    | {"run_sync", "run_in_threadpool", "sync_to_async", "SyncToAsync.__call__"}
)


class Reach:
    """Compares work with the object and the fence of one activation, while no command runs."""

    def __init__(self, kind: ActorClass, live: LiveObject, fence: int) -> None:
        self._kind, self._live, self._fence = kind, live, fence

    def keeps(self, handle: object) -> bool:
        """Whether a ``_`` attribute held this value when the command ended."""
        return handle is not None and id(handle) in self._kept

    @cached_property
    def _kept(self) -> dict[int, object]:
        attributes = self._live.private_of(self._live.it).values()
        return {id(it): it for each in attributes for it in _kept_by(each)}

    def matters(self, given: list[object], *, is_thread: bool) -> bool:
        """Whether work with these values has the fence, or may change a field in a thread."""
        kind = self._kind
        values = [] if is_thread else values_in(given, self._in_argument)
        if is_thread := is_thread or any(map(_starts_thread, values)):
            values = values_in(given, self._in_object)
        functions = [each for each in values if type(each) is FunctionType]
        if is_thread:
            self._add_methods(functions, values)
        names = frozenset[str]().union(*map(kind.names_in, functions))
        if self._has_fence(values, names):
            return True
        uses_thread = is_thread or not names.isdisjoint(_STARTS_THREAD)
        return uses_thread and self._changes_field(values, functions, names)

    def _has_fence(self, values: list[Any], names: frozenset[str]) -> bool:
        """A ``ThisCall`` is often given only for its id, and "fence" may name anything."""
        is_named = not names.isdisjoint(("fence", "_fence"))
        if not self._kind.uses_fence:
            return is_named and ("this_call" in names or any(map(_is_call, values)))
        if is_named or any(map(self._is_fence, values)):
            return True
        return any(_is_call(each) and names.isdisjoint(each._fields) for each in values)

    def _add_methods(self, functions: list[FunctionType], values: list[object]) -> None:
        """Add the methods of these values that the functions may call; a command needs a handle."""
        kind = self._kind
        bases = [vars(it) for cls in set(map(type, values)) for it in cls.__mro__]
        names = ["__call__", *(name for each in functions for name in kind.names_in(each))]
        seen = {*functions, *(each.function for each in kind.methods.values())}
        for method in (base.get(name) for name in names for base in bases):  # grows meanwhile
            if type(method) is FunctionType and method not in seen:
                seen.add(method)
                functions.append(method)
                names += kind.names_in(method)

    def _in_argument(self, value: object) -> list[object]:
        """A task has the fence of a record, but not that of its connection."""
        cls = type(value)
        is_record = hasattr(cls, "__dataclass_fields__") or hasattr(cls, "model_fields")
        return _attributes_of(value) if is_record and cls is not self._kind.cls else []

    def _in_object(self, value: Any) -> list[object]:
        cls = type(value)
        if cls is MethodType:
            return [value.__self__]
        if self.keeps(value) or cls is self._kind.cls:
            return self._in_argument(value)
        is_machinery = str(cls.__module__).partition(".")[0] in _MACHINERY
        return [] if is_machinery or issubclass(cls, (type, Thread)) else _attributes_of(value)

    def _is_fence(self, value: Any) -> bool:
        if type(value) is bytes:
            value = value[:_TEXT_MAX].decode("latin-1")
        elif issubclass(type(value), PurePath):
            value = str(value)
        elif type(value) is int and value == self._fence:  # an undo copies the fence in a field
            return value is self._fence or any(it is value for it in values_in(self._live.values))
        if type(value) is not str:
            return False
        text, digits = value[:_TEXT_MAX], str(self._fence)
        return (
            digits in text and re.search(rf"(?<!\d)(?<!\d\.)0*{digits}(?!\.?\d)", text) is not None
        )

    def _changes_field(
        self, values: list[Any], functions: list[FunctionType], names: frozenset[str]
    ) -> bool:
        kind, live = self._kind, self._live
        changes = {code: it for each in functions for code, it in kind.changes_in(each).items()}
        writers = [code for code, paths in changes.items() if any(map(is_public, paths))]
        sets_any = "setattr" in names or any(each is setattr for each in values)
        given = {id(each.__self__ if type(each) is MethodType else each) for each in values}
        if id(live.it) in given:
            if sets_any or any(self._is_field(it, values) for it in chain(*changes.values())):
                return True
            fields = names & live.names_of_state
            if any(fields.isdisjoint(each.co_names) for each in writers):  # it may be passed one
                given |= {id(getattr(live.it, name, None)) for name in fields}
        builtins = [each for each in values if type(each) is BuiltinMethodType]
        changed = {id(each.__self__) for each in builtins if each.__name__ in MUTATORS}
        if writers or sets_any:
            changed |= given
        return bool(changed) and not self._parts.keys().isdisjoint(changed)

    @cached_property
    def _parts(self) -> dict[int, object]:
        return {id(each): each for each in self._live.parts_of(self._live.it)}

    def _is_field(self, path: Path, values: list[object]) -> bool:
        """The path may start at the actor, or at a helper that has the actor in an attribute."""
        it, names = self._live.it, self._live.names_of_state
        if names.intersection(path[1:2]) and any(
            getattr_static(each, path[0], None) is it for each in values
        ):
            return True
        return bool(names.intersection(path[:1]))


def values_in(
    given: Iterable[object], look_into: Callable[[Any], list[object]] = lambda _: []
) -> list[Any]:
    """These values, and a bounded number of those within them."""
    found = {id(each): each for each in given}
    pending = list(found.values())
    for value in islice(pending, _VALUES_MAX):  # grows meanwhile
        if type(value) in SCALARS:
            continue
        with suppress(Exception):  # a thread may change a dict, and a metaclass raise anything
            for each in (*given_with(value), *look_into(value)):
                if id(each) not in found:
                    found[id(each)] = each
                    pending.append(each)
    return pending


def given_with(value: Any) -> list[object]:
    """The arguments and items in a value."""
    cls = type(value)
    if issubclass(cls, _CONTAINERS) and not _is_call(value):
        base: Any = next(it for it in _CONTAINERS if issubclass(cls, it))
        return list(
            islice(base.values(value) if base is dict else base.__iter__(value), _ITEMS_MAX)
        )
    if cls is CoroutineType and not value.cr_running:
        return [_bound(each, value.__name__) for each in gc.get_referents(value)]
    if cls is FunctionType:
        return [value.__closure__, value.__defaults__, value.__kwdefaults__]
    if cls is MethodType:
        return [value.__func__]
    return gc.get_referents(value) if issubclass(cls, (partial, CellType)) else []


def _is_call(value: object) -> bool:
    return type(value).__qualname__ == "ThisCall"  # whose module imports this one


def _starts_thread(value: object) -> bool:
    name = value.__qualname__ if type(value) is FunctionType else ""
    return name in _STARTS_THREAD or name.endswith("run_in_executor")


def _bound(value: object, name: str) -> object:
    """Tell the object whose method a coroutine runs from its arguments."""
    function = getattr(type(value), name, None)
    return MethodType(function, value) if type(function) is FunctionType else value


def _attributes_of(value: object) -> list[object]:
    return [] if isinstance(value, _CONTAINERS) else gc.get_referents(value)[:_ITEMS_MAX]


def _kept_by(value: object) -> list[object]:
    """A value, its own attributes, and the futures behind ``gather``, ``shield`` and the like."""
    found: list[Any] = [value]
    with suppress(Exception):  # a proxy may raise anything
        found += vars(value).values()
    for each in found[:]:
        if issubclass(type(each), asyncio.Future):
            found += getattr(each, "_children", ())
    for each in found[:]:
        if type(each) is asyncio.Future:
            behind = values_in(callback for callback, _ in getattr(each, "_callbacks", None) or ())
            found += [it for it in behind if issubclass(type(it), (asyncio.Future, Future))]
    return found
