"""Finds the methods and attribute assignments in the source of the user's classes.

Byte code would not do: it differs by version of Python, and is rewritten to count steps.
"""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import lru_cache
from types import ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary

from quorate.objects.declare import unversioned

Function = ast.FunctionDef | ast.Lambda

_TREES: Final[WeakKeyDictionary[ModuleType, ast.Module]] = WeakKeyDictionary()


def tree_of(module: ModuleType | None) -> ast.Module:
    """The syntax tree of a module, as it was first read; empty if it has no source."""
    if module is None:
        return ast.parse("")
    if module not in _TREES:
        try:
            _TREES[module] = ast.parse(inspect.getsource(module))
        except OSError, TypeError, SyntaxError:
            _TREES[module] = ast.parse("")
    return _TREES[module]


def methods_of(cls: type) -> list[ast.FunctionDef]:
    """The methods of a class and its bases, and the functions that they call as ``f(self)``."""
    found: list[ast.FunctionDef] = []
    for base in reversed(cls.__mro__):
        if base.__module__.partition(".")[0] in sys.stdlib_module_names:
            continue
        found += _methods_in(tree_of(sys.modules.get(base.__module__)), base.__qualname__)
    return found


@lru_cache(maxsize=256)  # a large base, such as pydantic's, has many subclasses
def _methods_in(tree: ast.Module, qualname: str) -> list[ast.FunctionDef]:
    scopes: list[Any] = [tree]
    for name in qualname.replace("<locals>.", "").split("."):
        scopes = [each for scope in scopes for each in _defined(scope) if each.name == name]
    if not scopes:
        return []
    calls = [each for each in ast.walk(scopes[-1]) if isinstance(each, ast.Call) and each.args]
    helpers = [
        getattr(it.func, "id", "") for it in calls if getattr(it.args[0], "id", "") == "self"
    ]
    found = [each for each in _defined(scopes[-1]) if isinstance(each, ast.FunctionDef)]
    return found + [
        it for it in tree.body if isinstance(it, ast.FunctionDef) and it.name in helpers
    ]


def _defined(scope: ast.AST) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef]:
    for node in ast.iter_child_nodes(scope):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            yield node
        elif not isinstance(node, ast.expr):
            yield from _defined(node)


def functions_at(function: Any) -> list[Function]:
    """Return the syntax nodes that may define ``function``; a line can have several lambdas."""
    code = function.__code__
    return _functions_in(
        tree_of(sys.modules.get(function.__module__)), code.co_name, code.co_firstlineno
    )


@lru_cache(maxsize=256)
def _functions_in(tree: ast.Module, name: str, line: int) -> list[Function]:
    around = [it for it in tree.body if _first_line(it) <= line <= (it.end_lineno or 0)]
    return [
        node
        for node in ast.walk(ast.Module(around, []))
        if isinstance(node, (ast.FunctionDef, ast.Lambda))
        and getattr(node, "name", "<lambda>") == name
        and line in [n.lineno for n in (node, *getattr(node, "decorator_list", ()))]
    ]


def _first_line(node: ast.stmt) -> int:
    return min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))


def assigned(tree: ast.AST, owner: str | None = None) -> Iterator[str]:
    """Yield the attribute names that code assigns (on ``owner``, if given); ``*`` if dynamic."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            target, name = node.value, node.attr
        elif isinstance(node, ast.Attribute) and node.attr == "__dict__":
            target, name = node.value, "*"
        elif isinstance(node, ast.Call) and node.args:
            called = getattr(node.func, "id", None) or getattr(node.func, "attr", None)
            if called not in ("setattr", "__setattr__", "vars"):
                continue
            target, given = node.args[0], node.args[1:2]
            name = str(given[0].value) if given and isinstance(given[0], ast.Constant) else "*"
        else:
            continue
        if owner in (None, getattr(target, "id", "")):
            yield name


@lru_cache(maxsize=1024)
def assigned_to_self(method: ast.FunctionDef) -> tuple[str, ...]:
    """The attributes that a method sets on its instance."""
    parameters = [*method.args.posonlyargs, *method.args.args]
    if parameters and method.name != "upgrade":
        return tuple(assigned(method, parameters[0].arg))
    return ()


def assignments(method: Any) -> Iterator[tuple[str, ast.expr]]:
    """Each ``self.name = value`` at the top level of a method."""
    for node in method.body if isinstance(method, ast.FunctionDef) and method.args.args else ():
        if not isinstance(node, (ast.Assign, ast.AnnAssign)) or node.value is None:
            continue
        for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
            pairs = [(target, node.value)]
            if isinstance(target, ast.Tuple) and isinstance(node.value, ast.Tuple):
                pairs = list(zip(target.elts, node.value.elts, strict=False))
            for place, value in pairs:
                owner = getattr(getattr(place, "value", None), "id", None)
                if isinstance(place, ast.Attribute) and owner == method.args.args[0].arg:
                    yield place.attr, value


def tokens(node: Any) -> Iterator[str]:
    """Serialize a syntax tree for hashing, without docstrings, annotations or version suffixes."""
    if isinstance(node, list):
        for each in node:
            yield from tokens(each)
    elif not isinstance(node, ast.AST):
        yield ascii(node)
    elif isinstance(node, ast.Name):
        yield unversioned(node.id)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        yield f"({type(node).__name__}"
        for name, value in sorted(ast.iter_fields(node)):
            if isinstance(node, ast.JoinedStr):
                value = [each for each in value if getattr(each, "value", None) != ""]
            if value not in (None, []) and name not in ("annotation", "returns"):
                yield name
                yield from tokens(value)
        yield ")"
