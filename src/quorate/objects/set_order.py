"""Finds code that observes the order of a set, which differs between processes.

Types come from annotations and assignments only, and attributes are known by their names.
"""

import ast
import re
from collections.abc import Iterator
from typing import Any, Final

from quorate.objects.source import Source, Unit

_ORDER_FREE: Final = (sorted, set, frozenset, any, all, len, min, max, sum)
_ORDER_KEEPING: Final = (list, tuple, iter, enumerate, zip, map, filter, dict, str, repr)
_SET_OPERATORS: Final = (ast.BitOr, ast.BitAnd, ast.BitXor, ast.Sub)
_SET_METHODS: Final = ("union", "intersection", "difference", "symmetric_difference")
_SET_TYPE: Final = re.compile(r"(\w+\.)*(set|frozenset|\w*Set)\b(?<![a-z]Set)")


class SetOrderCheck:
    """Tracks which names (``x``, ``.x``) hold sets, or containers of sets (``.x[]``)."""

    def __init__(self, source: Source) -> None:
        self._cls = source.cls
        self._known: set[str] = set()
        for unit in source.units:
            self._learn_fields(unit)
            self._learn(unit.tree)
        self._attributes = _attributes(self._known)
        # By class: the attributes that it has, and the keys of those that hold sets.
        self._own: dict[type, tuple[set[str], set[str]]] = {}
        for unit in source.units:
            if isinstance(unit.tree, ast.ClassDef):
                self._known = set()
                self._learn_fields(unit)
                for function in unit.functions():
                    self._learn(function)
                    self._known = _attributes(self._known)
                self._own[unit.thing] = (_declared(unit), self._known)
        self._ambiguous = {key for cls in self._own for key in self._not_sets_in(cls)}

    def _learn_fields(self, unit: Unit) -> None:
        self._unit = unit
        for node in unit.tree.body if isinstance(unit.tree, ast.ClassDef) else ():
            if isinstance(node, ast.AnnAssign):
                self._annotate("." + _key(node.target), node.annotation)

    def _not_sets_in(self, cls: type) -> set[str]:
        """Return the attribute names that hold sets in other classes but not in ``cls``."""
        bases = self._cls.__mro__ if cls in self._cls.__mro__ else cls.__mro__
        family = [self._own[base] for base in bases if base in self._own]
        return {
            key
            for key in self._attributes
            if any(key.rstrip("[]") in names for names, _ in family)
            and not any(key in sets for _, sets in family)
        }

    def _maybe_not_sets(self, function: ast.FunctionDef, unit: Unit) -> set[str]:
        """Return the attribute names that hold sets somewhere, but perhaps not in ``function``."""
        if unit.thing not in self._own:
            return self._ambiguous
        of_others = {
            _key(node)
            for node in ast.walk(function)
            if isinstance(node, ast.Attribute) and not _is_of_self(node, function)
        }
        uncertain = {key for key in self._ambiguous if key.rstrip("[]") in of_others}
        return uncertain | self._not_sets_in(unit.thing)

    def _annotate(self, key: str, annotation: ast.expr | None) -> None:
        if annotation is not None and _SET_TYPE.match(ast.unparse(annotation)):
            self._known.add(key)
        elif isinstance(annotation, ast.Subscript):
            inner = annotation.slice
            self._annotate(key + "[]", (getattr(inner, "elts", None) or [inner])[-1])

    def _learn(self, tree: ast.AST) -> None:
        for node in ast.walk(tree):
            if isinstance(node, ast.arg):
                self._annotate(node.arg, node.annotation)
            elif isinstance(node, ast.AnnAssign):
                self._annotate(_key(node.target), node.annotation)
            elif isinstance(node, ast.Assign) and self._is_set(node.value):
                self._known.update(filter(None, map(_key, node.targets)))
            elif isinstance(node, (ast.For, ast.comprehension)):
                method = getattr(node.iter, "func", None)
                if isinstance(method, ast.Attribute) and method.attr in ("items", "values"):
                    value = getattr(node.target, "elts", [node.target])[-1]
                    if _key(method.value) + "[]" in self._known and _key(value):
                        self._known.add(_key(value))

    def _is_set(self, node: ast.expr) -> bool:
        if isinstance(node, ast.BinOp) and isinstance(node.op, _SET_OPERATORS):
            return any(
                self._is_set(side) or ast.unparse(side).endswith((".keys()", ".items()"))
                for side in (node.left, node.right)
            )
        if isinstance(node, ast.Call) and isinstance(method := node.func, ast.Attribute):
            if method.attr in ("get", "pop", "setdefault"):
                return _key(method.value) + "[]" in self._known
            return method.attr in (*_SET_METHODS, "copy") and self._is_set(method.value)
        if isinstance(node, ast.Call):
            return self._unit.resolve(node.func) in (set, frozenset)
        is_global = isinstance(self._unit.resolve(node), (set, frozenset))
        return is_global or isinstance(node, (ast.Set, ast.SetComp)) or _key(node) in self._known

    def findings(self, function: ast.FunctionDef, unit: Unit) -> Iterator[tuple[Any, str]]:
        """Yield a finding for each place where ``function`` depends on the order of a set."""
        self._unit, self._known = unit, self._attributes - self._maybe_not_sets(function, unit)
        self._learn(function)
        for node in ast.walk(function):  # names = sorted(names)
            match node:
                case ast.Assign([ast.Name(name)], ast.Call(func)) if unit.resolve(func) is sorted:
                    self._known.discard(name)
        harmless: set[ast.AST] = set()
        for node in ast.walk(function):  # a call comes before its arguments
            if self._ignores_order(node):
                harmless.update(ast.iter_child_nodes(node))
            elif node not in harmless:
                for each in filter(self._is_set, self._iterated(node)):
                    yield each, "is a set, whose order differs on every node; use sorted() on it"

    def _ignores_order(self, node: ast.AST) -> bool:
        if not isinstance(node, ast.Call):
            return isinstance(node, ast.Set)
        has_ties = any(each.arg == "key" for each in node.keywords)
        return self._unit.resolve(node.func) in _ORDER_FREE and not has_ties

    def _iterated(self, node: ast.AST) -> list[ast.expr]:
        match node:
            case ast.For():
                return [node.iter]
            case ast.ListComp() | ast.DictComp() | ast.GeneratorExp():
                return [each.iter for each in node.generators]
            case ast.Starred() | ast.FormattedValue() | ast.AugAssign(op=ast.Add()):
                return [node.value]
            case ast.Assign(targets=[ast.Tuple(elts=[_, _, *_])]):
                return [node.value]
            case ast.Call(func=ast.Attribute(attr="pop", value=value), args=[]):
                return [value]
            case ast.Call(func=ast.Attribute(attr="join" | "extend" | "fromkeys" | "format")):
                return node.args
            case ast.Call() if self._unit.resolve(node.func) in (*_ORDER_KEEPING, *_ORDER_FREE):
                return node.args
        return []


def _attributes(keys: set[str]) -> set[str]:
    return {key for key in keys if key.startswith(".")}


def _is_of_self(node: ast.Attribute, method: ast.FunctionDef) -> bool:
    return [_key(node.value)] == [each.arg for each in method.args.args[:1]]


def _declared(unit: Unit) -> set[str]:
    """Return the attributes that a class annotates or assigns, each as ``.name``."""
    fields = {"." + _key(node.target) for node in unit.tree.body if isinstance(node, ast.AnnAssign)}
    return fields | {
        _key(node)
        for method in unit.functions()
        for node in ast.walk(method)
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and _is_of_self(node, method)
    }


def _key(node: ast.expr) -> str:
    if isinstance(node, ast.Subscript):
        return _key(node.value) + "[]"
    return "." + node.attr if isinstance(node, ast.Attribute) else getattr(node, "id", "")
