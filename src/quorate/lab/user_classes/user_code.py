"""Inspects a user's code: its source, and what it keeps outside its instances."""

import ast
import dis
import inspect
import linecache
import sys
from annotationlib import Format
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

from quorate.lab.campaigns.tracebacks import LIBRARIES
from quorate.lab.user_classes.state_text import Fields, leaves_of, parts_of

PLACES_MAX = 500


class Stuck(BaseException):
    """Raised by a signal inside a call of user code that does not return."""


def subject_of(state_machine: Any) -> Any:
    """The user's own object: the state machine itself, unless that is an adapter of ours."""
    return (
        state_machine.quorate_subject()
        if hasattr(type(state_machine), "quorate_subject")
        else state_machine
    )


@cache
def is_users(file: str, module: str) -> bool:
    """Whether a file is the user's: not a library's, unless it is the tested ``module``."""
    own = getattr(sys.modules.get(module), "__file__", None)
    return file == own or not file.startswith(LIBRARIES)


def source_line(file: str, line: int, function: str) -> str:
    """A place and the code there."""
    return f"{Path(file).name}:{line} in {function}: {linecache.getline(file, line).strip()[:100]}"


@cache
def statement_at(file: str, line: int) -> tuple[int, str]:
    """The first line and the code of the simple statement, or the head of a block, at a line."""
    with suppress(SyntaxError, ValueError):
        tree = ast.parse("".join(linecache.getlines(file)))
        for node in reversed(list(ast.walk(tree))):  # the innermost comes first
            if isinstance(node, ast.stmt) and node.lineno <= line <= (node.end_lineno or 0):
                return node.lineno, ast.unparse(node).partition("\n")[0]
    return line, ""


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
    """What the variables of ``shared_values`` hold, without caches."""
    return {place: leaves_of("", value) for place, (_, value) in shared_values(kind).items()}


def shared_values(kind: type) -> dict[str, tuple[str, Any]]:
    """Name and value of the variables and caches that a class's code reaches, by description."""
    return _reach(kind)[0]


def first_use(kind: type, place: str) -> list[str]:
    """A line of the class's code that names one of its ``shared_values``, if there is one."""
    values, owners = _reach(kind)
    name = values.get(place, [""])[0]
    for function in (each for each in owners if isinstance(each, FunctionType)):
        for code in codes_in(function.__code__):
            for each in dis.get_instructions(code):
                line = each.positions and each.positions.lineno
                is_name = each.opcode not in dis.hasconst and each.argval == name
                if is_name and line and line > code.co_firstlineno:
                    return [source_line(code.co_filename, line, code.co_name)]
    return []


def _reach(kind: type) -> tuple[dict[str, tuple[str, Any]], list[Any]]:
    """Also the user's classes and functions that were searched."""
    found: dict[str, tuple[str, Any]] = {}
    owners: list[Any] = [kind]

    def is_new(value: Any) -> bool:
        if not isinstance(value, (type, FunctionType)) or value in owners:
            return False
        file = getattr(sys.modules.get(value.__module__), "__file__", None) or "<"
        return is_users(file, kind.__module__)

    for owner in owners:
        for place, name, given in _places(owner):
            value: Any = given.fget if isinstance(given, property) else given
            value = value.__func__ if isinstance(value, (staticmethod, classmethod)) else value
            if is_cache(value):
                found[f"the cache of {_titled(inspect.unwrap(value))}"] = name, value
            if isinstance(value, FunctionType) or is_cache(value):
                owners += [
                    each for each in dict.fromkeys((value, inspect.unwrap(value))) if is_new(each)
                ]
            elif isinstance(value, type):
                owners += [value] * is_new(value)
            else:
                found.setdefault(place, (name, value))
        if len(found) > PLACES_MAX:
            break
    return found, owners


def is_cache(value: Any) -> bool:
    """Whether a value is a function behind ``functools.cache`` or ``lru_cache``."""
    return isinstance(value, type(is_users))


def _titled(function: Any) -> str:
    code = getattr(function, "__code__", None)
    at = f" ({Path(code.co_filename).name}:{code.co_firstlineno})" if code else ""
    return f"{getattr(function, '__name__', 'a function')}(){at}"


def _places(owner: Any) -> Iterator[tuple[str, str, Any]]:
    if isinstance(owner, type):
        yield from (("", "", base) for base in owner.__bases__)
        for name, value in vars(owner).items():
            if callable(value) or not name.startswith("__"):
                yield f"the class attribute {owner.__name__}.{name}", name, value
        return
    code, at = owner.__code__, _titled(owner)
    for name, parameter in inspect.signature(
        owner, annotation_format=Format.STRING
    ).parameters.items():
        yield f"the mutable default of `{name}` in {at}", name, parameter.default
    for name, cell in zip(code.co_freevars, owner.__closure__ or (), strict=True):
        with suppress(ValueError):  # not assigned yet
            yield f"the variable `{name}` around {at}", name, cell.cell_contents
    names = dict.fromkeys(name for nested in codes_in(code) for name in nested.co_names)
    for name in filter(owner.__globals__.__contains__, names):
        value = owner.__globals__[name]
        yield f"the global variable {name}", name, value
        file = getattr(value, "__file__", None) if isinstance(value, ModuleType) else None
        if isinstance(value, FunctionType) or (file and is_users(file, "")):
            for inner in filter(vars(value).__contains__, names):
                yield f"the global variable {name}.{inner}", inner, vars(value)[inner]


def kept_outside(it: Any, before: dict[str, Fields]) -> dict[str, list[str]]:
    """By name, each variable that an object holds or that has changed: a use, and what is wrong."""
    held = {id(part) for _, part in parts_of("", it) if type(part).__hash__ is None}
    found = {}
    for place, (name, value) in shared_values(type(it)).items():
        if is_cache(value) and value.cache_info().currsize:
            wrong = f"{place} outlives a call, and is empty after a restart"
        elif any(id(part) in held for _, part in parts_of("", value)):
            wrong = f"the object shares a mutable value with {place}; store a copy"
        elif place in before and leaves_of("", value) != before[place]:
            wrong = f"{place} has changed: a restart resets it, and all objects share it"
        else:
            continue
        found[name] = [*first_use(type(it), place), wrong]
    return found
