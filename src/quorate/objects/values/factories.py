"""Encodes the factories of defaultdicts: a type by name, a function by the value it returns."""

import ast
import builtins
import contextlib
import logging
import math
import sys
from collections.abc import Callable
from enum import Enum
from functools import partial
from types import FunctionType, ModuleType
from typing import Any, Final

from quorate.objects.values import syntax
from quorate.objects.values.format import COLLECTIONS, MAPPINGS, SCALARS
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.records import ABSENT, Catalog, Record

BUILT_IN: Final[dict[str, type]] = {
    kind.__name__: kind for kind in (*SCALARS, *MAPPINGS, *COLLECTIONS, *LEAVES, bytearray)
}

_REPEATS_MAX: Final = 100_000
_LEVELS_MAX: Final = 8
_PURE_NODES: Final = (
    *(ast.Constant, ast.List, ast.Tuple, ast.Set, ast.Dict, ast.keyword, ast.Load, ast.Store),
    *(ast.UnaryOp, ast.unaryop, ast.BinOp, ast.Add, ast.Sub, ast.Mult, ast.Div, ast.Call),
    *(ast.Return, ast.Assign, ast.Expr, ast.Pass),
)


class Template:
    """A defaultdict factory that replaces a lambda: each call decodes a copy of its result."""

    __slots__ = ("_read", "data")

    def __init__(self, data: bytes, read: Callable[[bytes], Any]) -> None:
        self.data, self._read = data, read

    def __call__(self) -> Any:
        return self._read(self.data)

    def __deepcopy__(self, _memo: Any) -> Template:
        return self

    def __repr__(self) -> str:
        return "<factory of a constant>"


def is_constant(thing: Any, catalog: Catalog, level: int = 0) -> bool:
    """Whether ``thing`` is provably an immutable value or a pure callable."""
    kind = type(thing)
    if level > _LEVELS_MAX:
        return False
    if kind in SCALARS or kind in LEAVES or kind is Template or isinstance(thing, Enum):
        return True
    if thing is logging.getLogger:
        return True
    if kind is partial:
        thing, kind = (thing.func, *thing.args, *thing.keywords.values()), tuple
    if kind in (tuple, frozenset):
        return len(thing) <= 100 and all(is_constant(it, catalog, level + 1) for it in thing)
    if kind is FunctionType:
        takes = thing.__code__.co_argcount + thing.__code__.co_kwonlyargcount
        return not takes and _is_pure(thing, catalog, level)
    if not isinstance(thing, type):
        return False
    if thing is partial or BUILT_IN.get(thing.__name__) is thing:
        return True
    record = catalog.by_class.get(thing)
    if record is None:
        return False
    makers = [it for it in record.methods if it.name.endswith(("init__", "__new__", "__setattr__"))]
    namespace = vars(sys.modules[thing.__module__])
    return all(is_constant(it, catalog, level + 1) for it in record.factories.values()) and all(
        _PurityCheck(namespace, catalog, level).function(it) for it in makers
    )


def constant_defaults(record: Record, catalog: Catalog) -> dict[str, Any]:
    """Return a class's provably constant default values, by attribute. Do not modify them.

    Other default factories are not run: they could read the clock, or never return.
    """
    if record not in catalog.defaults:
        makers = {k: it for k, it in record.factories.items() if is_constant(it, catalog)}
        if record.is_plain:
            makers = _constant_attributes(record, catalog)
        found = dict(record.constants)
        for name, make in makers.items():
            with contextlib.suppress(Exception):
                found[name] = make()
        catalog.defaults[record] = found
    return catalog.defaults[record]


def default_item(mapping: Any) -> Any:
    """Return a sample value from a defaultdict's factory, as a hint of its type; else ABSENT."""
    factory = getattr(mapping, "default_factory", None)
    if factory is None or (isinstance(factory, type) and factory not in MAPPINGS):
        return ABSENT
    return factory()


def _constant_attributes(record: Record, catalog: Catalog) -> dict[str, Any]:
    """Return, by attribute, a factory for each ``self.name = constant`` in ``__init__``."""
    found: dict[str, Any] = {}
    for base in reversed(record.cls.__mro__):
        function = vars(base).get("__init__")
        for tree in syntax.functions_at(function) if type(function) is FunctionType else ():
            local = [it.arg for it in ast.walk(tree.args) if isinstance(it, ast.arg)]
            names = [it for it in ast.walk(tree) if isinstance(it, ast.Name)]
            local += [it.id for it in names if isinstance(it.ctx, ast.Store)]
            namespace = function.__globals__ | dict.fromkeys(local, ABSENT)
            for name, value in syntax.assignments(tree):
                found.pop(name := record.mangled(name), None)
                maker = ast.parse("lambda: 0", mode="eval")
                node: Any = maker.body
                node.body = value
                node.lineno = node.end_lineno = value.lineno
                if _PurityCheck(namespace, catalog, 0).function(node):
                    code = compile(maker, function.__code__.co_filename, "eval")
                    found[name] = eval(code, function.__globals__)  # noqa: S307
    return found


def _is_pure(function: Any, catalog: Catalog, level: int) -> bool:
    hidden = dict.fromkeys(function.__code__.co_freevars, ABSENT)
    purity = _PurityCheck(function.__globals__ | hidden, catalog, level)
    found = [it for it in syntax.functions_at(function) if not it.args.args]
    return bool(found) and all(map(purity.function, found))


class _PurityCheck:
    """Checks from its syntax that a function only builds a small value from constants."""

    def __init__(self, namespace: dict[str, Any], catalog: Catalog, level: int) -> None:
        self._namespace, self._catalog, self._level = namespace, catalog, level
        self._parameters: set[str] = set()
        self._numbers: list[int] = []

    def function(self, node: syntax.Function) -> bool:
        self._parameters = {it.arg for it in ast.walk(node.args) if isinstance(it, ast.arg)}
        self._numbers = []
        body = node.body if isinstance(node.body, list) else [node.body]
        defaults = [*node.args.defaults, *filter(None, node.args.kw_defaults)]
        if not all(map(self._node, [*body, *defaults])):
            return False
        # The function will run unmetered, so bound repetitions such as ``[0] * n``.
        names = {getattr(it, "id", type(it).__name__) for it in ast.walk(node)}
        repeats = names & {"Mult", "range", "bytes", "bytearray"}
        return not repeats or math.prod(self._numbers) <= _REPEATS_MAX

    def _node(self, node: ast.AST) -> bool:
        if isinstance(node, ast.Lambda):
            return not node.args.args and self._node(node.body)
        if isinstance(node, ast.AnnAssign):
            return all(map(self._node, filter(None, (node.target, node.value))))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            return getattr(node.value, "id", "") in self._parameters
        if isinstance(node, ast.Name) and node.id in self._parameters:
            return True
        if isinstance(node, (ast.Name, ast.Attribute, ast.Constant)):
            value = self._value(node)
            if type(value) is int:
                self._numbers.append(max(1, abs(value)))
            return is_constant(value, self._catalog, self._level + 1)
        return isinstance(node, _PURE_NODES) and all(map(self._node, ast.iter_child_nodes(node)))

    def _value(self, node: ast.AST) -> Any:
        if isinstance(node, ast.Constant):
            return node.value
        if isinstance(node, ast.Name):
            return self._namespace.get(node.id, getattr(builtins, node.id, ABSENT))
        if isinstance(node, ast.Attribute):
            owner = self._value(node.value)
            if isinstance(owner, (ModuleType, type)):
                return getattr(owner, node.attr, ABSENT)
        return ABSENT
