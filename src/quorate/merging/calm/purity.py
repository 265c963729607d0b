"""Finds what a function uses besides its arguments, constants, and functions that do the same."""

import ast
import dis
import inspect
from collections import Counter, defaultdict
from collections.abc import Iterator
from enum import Enum
from typing import Any

from quorate.errors import InvalidClass
from quorate.objects.source import UNKNOWN, Unit

_SCALARS = (str, bytes, int, float, bool, type(None))
_PURE = (
    *(*_SCALARS, abs, all, any, chr, dict, divmod, enumerate, filter, frozenset, isinstance, len),
    *(list, map, max, min, ord, range, reversed, round, set, sorted, sum, tuple, zip),
    *(Counter, defaultdict),
)


def read(function: Any) -> Unit | None:
    """The source of a plain function; None for anything else, such as a decorator's wrapper."""
    if not inspect.isfunction(function) or hasattr(function, "__wrapped__"):
        return None
    try:
        unit = Unit(function)
        unit.namespace = {**function.__globals__, **inspect.getclosurevars(function).nonlocals}
    except InvalidClass, SyntaxError, AttributeError, ValueError:
        return None
    defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
    return unit if isinstance(unit.tree, ast.FunctionDef) and is_pure(defaults) else None


def is_pure(value: Any, above: tuple[Any, ...] = ()) -> bool:
    """Whether this is a constant, or a function of its arguments alone."""
    if type(value) in (tuple, frozenset):
        return all(is_pure(each, above) for each in value)
    if any(value is each for each in (*_PURE, *above)):
        return True
    if unit := read(value):
        return not any(foreign(unit, unit.tree.body, above=(*above, value)))
    if isinstance(value, type):
        return issubclass(value, Exception)
    is_math = inspect.isbuiltin(value) and value.__module__ == "math"
    return is_math or type(value) in _SCALARS or isinstance(value, Enum)


def foreign(
    unit: Unit, nodes: list[Any], program: type | None = None, above: tuple[Any, ...] = ()
) -> Iterator[Any]:
    """The parts of these nodes that may read or keep other state; ``self`` is a ``program``."""
    for node in nodes:
        match node:
            case ast.Global() | ast.Nonlocal() | ast.Import() | ast.ImportFrom():
                yield node
            case ast.Attribute(_, name, use) if name[:2] == "__" or type(use) is not ast.Load:
                yield node
            case ast.Attribute(ast.Name("self"), name) if program:
                value = getattr(program, name, UNKNOWN)
                if name != "address" and (callable(value) or not is_pure(value)):
                    yield node
            case ast.Name("self") if program:
                yield node
            case _ if (value := unit.resolve(node)) is not UNKNOWN:
                if not is_pure(value, above):
                    yield node
            case ast.Name(name) if not binds(unit, name):
                yield node  # a global that is not defined yet
            case _:
                yield from foreign(unit, list(ast.iter_child_nodes(node)), program, above)


def binds(unit: Unit, name: str) -> bool:
    """Whether the function, or a scope within it, has this variable and uses no such global."""
    codes = [unit.thing.__code__]
    for code in codes:  # grows meanwhile
        codes.extend(filter(inspect.iscode, code.co_consts))
    loads = (each for code in codes if name in code.co_names for each in dis.get_instructions(code))
    if any((each.opname, each.argval) == ("LOAD_GLOBAL", name) for each in loads):
        return False
    return any(name in code.co_varnames + code.co_cellvars for code in codes)


def quoted(node: ast.AST) -> str:
    """The first line of a node's code."""
    return f"`{ast.unparse(node).splitlines()[0]}`"
