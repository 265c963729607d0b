"""What replicated objects must do: a plain instance that is copied before each call.

Nothing here uses ``quorate.objects``. Values are compared as texts, so they can come from other
processes and from other imports of the same source.
"""

import copy
import dataclasses
import functools
import importlib.util
import io
import linecache
import logging
import pickle
import sys
import traceback
from collections import defaultdict, deque
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum, EnumType
from pathlib import Path, PurePath
from types import FunctionType, ModuleType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

from quorate import NotYet

FAILED, PARKED = "failed", "parked"
TEXT_SIZE_MAX = 1 << 20
"""Tests stay far from the limit of a state on both sides, so any measure of size will do."""

_SCALARS = frozenset({type(None), bool, int, float, str, bytes})
_ATOMS = (Decimal, date, timedelta, PurePath, logging.Logger)


class Foreign(Exception):
    """No object can hold the value: a generator, an ``object()``, an int of more than 64 bits."""


def load(text: str, directory: Path, name: str) -> ModuleType:
    """Import a text as a new module that has a directory of its own."""
    file = directory / name / "shop.py"
    file.parent.mkdir(parents=True)
    file.write_text(text)
    spec = importlib.util.spec_from_file_location(name, file)
    assert spec is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    exec(compile(text, file, "exec", dont_inherit=True), vars(module))
    return module


def attributes(it: Any) -> dict[str, Any]:
    slots = [name for base in type(it).__mro__ for name in vars(base).get("__slots__", ())]
    held = {name: getattr(it, name) for name in slots if name[:2] != "__" and hasattr(it, name)}
    return held | getattr(it, "__dict__", {})


def described(value: Any, seen: dict[int, int] | None = None) -> str:
    """Types, values, order, and which mutable values are the same one."""
    kind = type(value)
    if kind is int and not -(2**63) <= value < 2**64:
        raise Foreign(value)
    if kind in _SCALARS:
        return repr(value)
    if isinstance(value, Enum):
        return f"{kind.__name__}.{value.name}"
    if isinstance(value, _ATOMS):
        return repr(value)
    seen = {} if seen is None else seen
    head = kind.__name__
    if not isinstance(value, tuple | frozenset):
        if id(value) in seen:
            return f"#{seen[id(value)]}"
        seen[id(value)] = len(seen)
    if isinstance(value, set | frozenset):
        parts = sorted(described(each, {}) for each in value)
    elif isinstance(value, dict):
        parts = [f"{described(k, seen)}: {described(v, seen)}" for k, v in value.items()]
        if isinstance(value, defaultdict):
            head += f"<{value.default_factory and described(value.default_factory())}>"
    elif isinstance(value, list | tuple | deque | bytearray):
        parts = [described(each, seen) for each in value]
        if isinstance(value, deque):
            head += f"<{value.maxlen}>"
    elif kind.__module__ == "itertools":
        return repr(value)
    elif kind.__module__ == "builtins":
        raise Foreign(head)
    else:
        parts = [f"{k}={described(v, seen)}" for k, v in sorted(attributes(value).items())]
    return f"{head}({', '.join(parts)})"


hints_of = functools.lru_cache(maxsize=64)(get_type_hints)


def fits(value: Any, hint: Any, seen: set[tuple[int, Any]]) -> bool:
    """Whether a value, and everything in it, is what the annotations say.

    As in release 7f81bcd, a tuple may stand for a list, and the value of a member for an enum.
    """
    kind, origin, inner = type(value), get_origin(hint) or hint, get_args(hint)
    if origin in (Union, UnionType):
        return any(fits(value, each, seen) for each in inner if _is(kind, each))
    if not _is(kind, hint):
        return isinstance(hint, EnumType) and value in [member.value for member in hint]
    if kind in _SCALARS or isinstance(value, (Enum, *_ATOMS)) or (id(value), hint) in seen:
        return True
    seen.add((id(value), hint))
    if isinstance(value, dict):
        keys, values = (*inner, int)[:2] if inner else (Any, Any)  # a Counter has one argument
        return all(fits(k, keys, seen) and fits(v, values, seen) for k, v in value.items())
    if origin is tuple and inner and inner[-1] is not ...:
        return len(value) == len(inner) and all(map(fits, value, inner, [seen] * len(inner)))
    if isinstance(value, list | tuple | set | frozenset | deque | bytearray):
        return all(fits(each, inner[0] if inner else Any, seen) for each in value)
    hints = hints_of(kind) if dataclasses.is_dataclass(kind) else {}
    return all(fits(v, hints.get(k, Any), seen) for k, v in attributes(value).items())


def _is(kind: type, hint: Any) -> bool:
    origin = get_origin(hint) or hint
    return hint is Any or kind is origin or (kind, origin) == (tuple, list)


def raised(error: BaseException, *, with_details: bool = True) -> str:
    """An exception as its caller must see it. Python's own messages vary, so they do not count."""
    name = f"raised {type(error).__name__}"
    return f"{name} {described([error.args, vars(error)])}" if with_details else name


def is_expected(outcome: str, expected: str) -> bool:
    """Whether an outcome is that of a plain instance, apart from the text of a failure."""
    is_brief = expected == FAILED or (expected.startswith("raised ") and expected.count(" ") == 1)
    return outcome == expected or (is_brief and outcome.startswith(expected + " "))


def _with_twins(value: Any, twins: dict[int, Any]) -> Any:
    """A deep copy with some objects replaced, by their ids. ``deepcopy`` replaces no class."""
    file, kept = io.BytesIO(), []

    def number_of(it: Any) -> int | None:
        if id(it) not in twins and not isinstance(it, type | FunctionType):
            return None
        kept.append(twins.get(id(it), it))
        return len(kept) - 1

    writer = pickle.Pickler(file)
    writer.persistent_id = number_of
    writer.dump(value)
    reader = pickle.Unpickler(io.BytesIO(file.getvalue()))
    reader.persistent_load = kept.__getitem__
    return reader.load()


class Plain:
    """An object with its parked calls.

    Attributes:
        answers: the outcomes of calls that were parked, by token.
    """

    def __init__(self, cls: type) -> None:
        self.cls, self.it = cls, cls()
        self.exists = False
        self.parked: dict[int, tuple[str, tuple[Any, ...], dict[str, Any]]] = {}
        self.answers: dict[int, str] = {}

    def call(self, name: str, args: tuple[Any, ...], kwargs: dict[str, Any], token: int) -> str:
        outcome = self._try(name, args, kwargs)
        if outcome == PARKED:
            self.parked[token], self.exists = (name, args, kwargs), True
        elif outcome.startswith("returned") and not self._is_query(name):
            self.exists = True
            self.wake()
        return outcome

    def state(self) -> str:
        return described(self.it) if self.exists else "nothing"

    def wake(self) -> None:
        """Try the parked calls, oldest first, until all that remain must wait."""
        for token, call in self.parked.items():
            if (outcome := self._try(*call)) != PARKED:
                self.answers[token] = outcome
                del self.parked[token]
                return self.wake()
        return None

    def _is_query(self, name: str) -> bool:
        return getattr(getattr(self.cls, name), "__quorate_is_query__", False)

    def _try(self, name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        it, (args, kwargs) = copy.deepcopy(self.it), copy.deepcopy((args, kwargs))
        try:
            value = getattr(it, name)(*args, **kwargs)
        except NotYet:
            return PARKED
        except Exception as error:
            *_, (frame, number) = traceback.walk_tb(error.__traceback__)
            line = linecache.getline(frame.f_code.co_filename, number)
            is_own = frame.f_globals["__name__"] == self.cls.__module__
            return raised(error, with_details=is_own and line.lstrip().startswith("raise "))
        try:
            outcome = f"returned {described(value)}"
            if self._is_query(name):
                return outcome
            if len(described(it)) > TEXT_SIZE_MAX:
                return FAILED
        except Foreign:
            return FAILED
        if not fits(it, Any, set()):
            return FAILED
        self.it = it
        return outcome

    def switch(self, cls: type) -> None:
        """Go on with other code: fields keep their values, and new ones get their defaults."""
        old, new = (vars(sys.modules[each.__module__]) for each in (self.cls, cls))
        twins: dict[int, Any] = {}
        for name, each in old.items():
            if getattr(each, "__module__", None) == self.cls.__module__ and name in new:
                twins[id(each)] = new[name]
                if isinstance(each, type) and issubclass(each, Enum):
                    twins.update({id(member): new[name][member.name] for member in each})
        kept = _with_twins(attributes(self.it), twins) if self.exists else {}
        self.cls, self.it = cls, cls()
        for name in attributes(self.it).keys() & kept.keys():
            setattr(self.it, name, kept[name])
