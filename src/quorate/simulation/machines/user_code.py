"""Inspects a user's code: where it raised, and what it keeps outside its instances."""

from __future__ import annotations

import inspect
import sys
import sysconfig
import traceback
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

from quorate.simulation.machines.fields import Fields, leaves_of

FRAMES_SHOWN = 3
PLACES_MAX = 500
_OURS = str(Path(__file__).parents[2]) + "/"
_LIBRARIES = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")), _OURS, "<")


class Stuck(BaseException):
    """Raised by a signal inside a call of user code that does not return."""


def subject_of(machine: Any) -> Any:
    """The user's own object: the machine itself, unless that is an adapter of ours."""
    return machine.quorate_subject() if hasattr(type(machine), "quorate_subject") else machine


@cache
def is_users(file: str, module: str) -> bool:
    """Whether a file is the user's: not a library's, unless it is the machine's ``module``."""
    own = getattr(sys.modules.get(module), "__file__", None)
    return file == own or not file.startswith(_LIBRARIES)


def where(error: BaseException) -> str:
    """The lines outside quorate that led to an error, in brackets."""
    frames = list(traceback.extract_tb(error.__traceback__))
    frames = (
        [frame for frame in frames if not frame.filename.startswith(_LIBRARIES)]
        or [frame for frame in frames if not frame.filename.startswith(f"{_OURS}simulation")]
    )[-FRAMES_SHOWN:]
    path = " > ".join(f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames)
    return f" ({path})" if path else ""


def codes_in(code: CodeType) -> Iterator[CodeType]:
    """A code object and all that are nested in it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes_in(constant)


def mentions(kind: type, name: str) -> bool:
    """Whether a method of the class uses an attribute of this name."""
    methods = inspect.getmembers(kind, inspect.isfunction)
    return any(name in code.co_names for _, each in methods for code in codes_in(each.__code__))


def shared_state(kind: type) -> dict[str, Fields]:
    """The defaults, class attributes and globals that a class's code reaches, by description."""
    found: dict[str, Fields] = {}
    owners: list[Any] = [kind]
    for owner in owners:
        for place, value in _places(owner):
            if isinstance(value, (staticmethod, classmethod, FunctionType)):
                value = inspect.unwrap(value)  # type: ignore[arg-type]
            if isinstance(value, (type, FunctionType)):
                file = getattr(sys.modules.get(value.__module__), "__file__", None) or "<"
                if is_users(file, kind.__module__) and value not in owners:
                    owners.append(value)
            elif place not in found:
                found[place] = leaves_of("", value)
        if len(found) > PLACES_MAX:
            break
    return found


def _places(owner: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(owner, type):
        yield from (("", base) for base in owner.__bases__)
        for name, value in vars(owner).items():
            if callable(value) or not name.startswith("__"):
                yield f"the class attribute {owner.__name__}.{name}", value
        return
    code = owner.__code__
    at = f"{owner.__name__}() ({Path(code.co_filename).name}:{code.co_firstlineno})"
    for name, parameter in inspect.signature(owner).parameters.items():
        yield f"the mutable default of `{name}` in {at}", parameter.default
    for name in (name for nested in codes_in(code) for name in nested.co_names):
        if name in owner.__globals__:
            yield f"the global variable {name}", owner.__globals__[name]
