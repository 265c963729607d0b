"""Finds the points of order of a merging class, by abstract interpretation of its methods.

A value is fixed (no delivery changes it), rising (false, and later perhaps true), or a part of the
state. Only the uses that this file lists are monotone; any other needs a fixed value.
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from quorate import merging
from quorate.merging.calm.flow import Point, Report, report
from quorate.merging.calm.purity import binds, foreign, is_pure, quoted, read
from quorate.merging.classes import shapes_of
from quorate.merging.lattices import Shape
from quorate.objects.source import UNKNOWN, Unit

_THRESHOLDS = ("is_set", "at_least", "at_most", "size_at_least", "sum_at_least", "count_at_least")
_UPDATES = ("set", "offer", "add", "write")
_IDEMPOTENT = (merging.Flag, merging.Max, merging.Min, merging.Set)
_LATTICES = (*_IDEMPOTENT, merging.Count, merging.Bag, merging.Map, merging.Versioned)
_PLAIN_METHODS = (*dir(str), *dir(bytes), *dir(frozenset), "get", "items", "keys", "values")
_FIXED, _RISING, _SELF, _OPAQUE = "fixed", "rising", "self", "opaque"
_CHANGES = "can change as updates arrive"


class _Part(NamedTuple):
    """A field, or a value in its map."""

    field: str
    shape: Shape


def analyse_class(cls: type) -> Report:
    """Label every field, and every method but private ones, which count for their callers."""
    parts = {name: _Part(name, shape) for name, shape in shapes_of(cls).items()}
    kinds = {name: str(part.shape) for name, part in parts.items()}
    members = {k: v for base in reversed(cls.__mro__) for k, v in vars(base).items()}
    edges, points, asynchronous = [], {}, list(parts)
    for name, member in members.items():
        if name not in parts and _is_output(name, member):
            walk = _Walk(cls, parts, name)
            if (result := walk.method(member)) == _SELF or isinstance(result, _Part):
                walk.reads += [result.field] if isinstance(result, _Part) else parts
            kinds[name], points[name] = "method", walk.points
            edges += [(each, name) for each in walk.reads] + [(name, each) for each in walk.writes]
            asynchronous += [name] if walk.reads and not walk.points else []
    return report(kinds, edges, points, asynchronous)


def _is_output(name: str, member: Any) -> bool:
    if not name.startswith("_"):
        return hasattr(member, "__get__")
    code = getattr(inspect.unwrap(member), "__code__", None)  # dataclasses generate some
    return (
        name[:2] == "__"
        and code is not None
        and code.co_name == name
        and code.co_filename[0] != "<"
    )


class _Walk:
    """Follows one method, and the methods that it calls."""

    def __init__(self, cls: type, parts: dict[str, _Part], name: str) -> None:
        self.points: list[Point] = []
        self.reads: list[str] = []
        self.writes: list[str] = []
        self._cls, self._parts, self._name = cls, parts, name
        self._units: list[Unit] = []
        self._locals: dict[str, Any] = {}
        self._spent: list[str] = []  # loop variables, which keep the last element to arrive
        self._raises = 0
        self._is_sealed = False
        self._is_guarded = False  # whether this code runs depends on what has arrived

    def method(self, member: Any) -> Any:
        function = getattr(member, "fget", None) or getattr(member, "__func__", member)
        unit: Any = read(function)
        if unit is None or any(each.thing is function for each in self._units):
            code = getattr(inspect.unwrap(getattr(function, "func", function)), "__code__", None)
            file = getattr(sys.modules.get(self._cls.__module__), "__file__", "")
            file, line = (code.co_filename, code.co_firstlineno) if code else (file, 1)
            reason = "is not understood: only plain methods with source and no recursion are"
            self.points.append(Point(self._name, file, line, reason, not self._is_sealed))
            return _FIXED
        outer, self._locals, self._spent = (self._locals, self._spent), {}, []
        arguments = [each for each in ast.walk(unit.tree.args) if isinstance(each, ast.arg)]
        states = "|".join(each.__name__ for each in (self._cls, merging.Lattice, *_LATTICES))
        for each in arguments:
            is_state = re.search(rf":.*\b(Self|{states})\b", ast.unparse(each))
            self._locals[each.arg] = _OPAQUE if is_state else _FIXED
        if arguments and not isinstance(member, staticmethod):
            is_self = function.__code__.co_argcount and not isinstance(member, classmethod)
            self._locals[arguments[0].arg] = _SELF if is_self else _OPAQUE
        self._units.append(unit)
        self._block(unit.tree.body)
        self._units.pop()
        result, (self._locals, self._spent) = self._locals.get("return", _FIXED), outer
        return result

    def _point(self, node: Any, why: str = "is not understood", *, is_own: bool = True) -> str:
        where = self._name, self._units[-1].file, node.lineno
        is_safe = self._is_sealed and is_own
        why = "is asked of the sealed state" if is_safe else why
        if not any(each[:3] == where and each.diverges != is_safe for each in self.points):
            self.points.append(Point(*where, f"{quoted(node)} {why}", not is_safe))
        return _FIXED

    @contextmanager
    def _branch(self, *, is_guarded: bool = False) -> Iterator[None]:
        """Code that may not run: a seal in it says nothing about what follows."""
        before = self._is_sealed, self._is_guarded
        self._is_guarded |= is_guarded
        yield
        self._is_sealed, self._is_guarded = before

    def _block(self, nodes: list[ast.stmt], *, is_guarded: bool = False) -> None:
        with self._branch(is_guarded=is_guarded):
            for node in nodes:
                self._statement(node)

    def _statement(self, node: ast.stmt) -> None:
        match node:
            case ast.Expr(value):
                self._value(value)
            case ast.If(test, body, otherwise):
                is_rising = self._truth(test)
                if is_rising and otherwise:
                    self._point(test, "is negated by its else")
                self._block(body, is_guarded=is_rising)
                self._block(otherwise)
            case ast.For(target, source, body, []):
                with self._loop(target, source):
                    self._block(body)
            case _ if self._is_guarded:
                self._point(node, "runs or not, depending on what has arrived")
            case ast.Return(ast.expr() as value):
                self._bind(node, "return", self._value(value))
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(
                ast.Name(name), _, ast.expr() as value
            ):
                self._bind(node, name, self._value(value))
            case ast.Assign() | ast.AugAssign() | ast.Raise() | ast.Assert():
                self._raises += isinstance(node, (ast.Raise, ast.Assert))
                self._fixed(node, *ast.iter_child_nodes(node))
            case _ if not isinstance(node, (ast.Return, ast.Pass, ast.Break, ast.Continue)):
                self._point(node)

    def _bind(self, node: ast.stmt, name: str, value: Any) -> None:
        """A name has one kind of value, so one pass is enough for branches and loops."""
        old = self._locals.setdefault(name, _OPAQUE if name in self._spent else value)
        if name == "return" and {old, value} == {_FIXED, _RISING}:
            self._locals[name] = _RISING
        elif old != value:
            self._point(node)

    @contextmanager
    def _loop(self, target: ast.expr, source: ast.expr) -> Iterator[bool]:
        """Yield whether the loop gets more elements as updates arrive."""
        value = self._value(source)
        grows = isinstance(value, _Part) and value.shape.kind in (merging.Set, merging.Map)
        if grows := grows and not self._is_sealed:
            self.reads.append(value.field)
        else:
            self._require_fixed(source, value)
        names = [each.id for each in ast.walk(target) if isinstance(each, ast.Name)]
        if any(grows or self._locals[name] != _FIXED for name in names if name in self._locals):
            self._point(target, "is not understood: the name is in use")
        self._locals |= dict.fromkeys(names, _FIXED)
        with self._branch(is_guarded=grows):
            yield grows
        if grows:
            self._locals = {k: v for k, v in self._locals.items() if k not in names}
            self._spent += names

    def _require_fixed(self, node: ast.AST, value: Any) -> None:
        if isinstance(value, _Part):
            self.reads.append(value.field)
        if value != _FIXED:
            self._point(node, "is not understood" if value == _SELF else _CHANGES)

    def _fixed(self, node: ast.AST, *children: ast.AST) -> str:
        for child in children:
            with self._branch():
                if isinstance(child, ast.expr):
                    self._require_fixed(node, self._value(child))
                else:
                    self._fixed(node, *ast.iter_child_nodes(child))
        return _FIXED

    def _truth(self, node: ast.expr) -> bool:
        """Whether a condition is rising; otherwise it must be fixed."""
        if (value := self._value(node)) != _RISING:
            self._require_fixed(node, value)
        return bool(value == _RISING)

    def _value(self, node: ast.expr) -> Any:
        unit = self._units[-1]
        match node:
            case ast.Name(name) if name in self._locals or name in self._spent:
                value = self._locals.get(name, _OPAQUE)
                return self._point(node, is_own=False) if value == _OPAQUE else value
            case ast.Name(name) if binds(unit, name):
                return self._locals.setdefault(name, _FIXED)  # a loop may assign it further down
            case _ if isinstance(node, ast.Name) or unit.resolve(node) is not UNKNOWN:
                return self._point(node) if any(foreign(unit, [node])) else _FIXED
            case ast.Attribute(owner, name, ast.Load()) if name[:2] != "__":
                return self._attribute(node, self._value(owner), name)
            case ast.Subscript(owner, key, ast.Load()):
                value = self._value(owner)
                self._fixed(node, key)
                if isinstance(value, _Part) and value.shape.inner is not None:
                    return value._replace(shape=value.shape.inner)
                self._require_fixed(node, value)
                return _FIXED
            case ast.Compare(left, [ast.In()], [right]):
                self._fixed(node, left)
                if isinstance(value := self._value(right), _Part):
                    self.reads.append(value.field)
                    return _RISING
                self._require_fixed(node, value)
                return _FIXED
            case ast.BoolOp(_, operands):
                return self._combined(node, operands)
            case ast.Call():
                return self._call(node)
            case (
                ast.NamedExpr() | ast.Yield() | ast.YieldFrom() | ast.Attribute() | ast.Subscript()
            ):
                return self._point(node)
            case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
                self._value(node.generators[0].iter)  # it runs first, and may prove the seal
        return self._fixed(node, *ast.iter_child_nodes(node))

    def _attribute(self, node: ast.expr, owner: Any, name: str) -> Any:
        if owner != _SELF:
            self._require_fixed(node, owner)
            return _FIXED
        if name in self._parts:
            return self._parts[name]
        member = inspect.getattr_static(self._cls, name, UNKNOWN)
        if isinstance(member, property):
            return self._inline(node, member)
        return _FIXED if is_pure(member) and not callable(member) else self._point(node)

    def _inline(self, node: ast.expr, member: Any) -> Any:
        """A question may be asked anywhere; a helper's effects may not depend on an answer."""
        before = len(self.writes), self._raises
        with self._branch():
            self._is_guarded = False
            result = self.method(member)
        has_effects = before != (len(self.writes), self._raises)
        return self._point(node) if self._is_guarded and has_effects else result

    def _combined(self, node: ast.expr, operands: list[ast.expr], *, rises: bool = False) -> str:
        """``and`` and ``or`` keep a truth value rising, unless they choose a value or an update."""
        written = len(self.writes)
        with self._branch():
            for each in operands:
                if self._truth(each):
                    rises = self._is_guarded = True
                elif rises and isinstance(node, ast.BoolOp) and not isinstance(each, ast.Compare):
                    self._point(node, _CHANGES)
        if rises and len(self.writes) > written:
            self._point(node, _CHANGES)
        return _RISING if rises else _FIXED

    def _call(self, node: ast.Call) -> Any:
        function = self._units[-1].resolve(node.func)
        match node.args:
            case [ast.Name(name)] if function is merging.sealed and self._locals.get(name) == _SELF:
                self._is_sealed = True
                return _SELF
            case [ast.GeneratorExp(test, [loop])] if function is any or function is all:
                with self._loop(loop.target, loop.iter) as grows:
                    self._fixed(node, *loop.ifs)
                    if grows and function is all:
                        self._point(node, _CHANGES)
                    return self._combined(node, [test], rises=grows)
            case [test] if function is bool:
                return self._combined(node, [test])
        if inspect.isfunction(function):  # it may raise, or change its arguments
            self._raises += 1
            if self._is_guarded:
                self._point(node)
        if function is not UNKNOWN:
            return self._fixed(node, *ast.iter_child_nodes(node))
        if not isinstance(node.func, ast.Attribute):
            return self._point(node)
        owner, name = self._value(node.func.value), node.func.attr
        self._fixed(node, *node.args, *node.keywords)
        if owner == _SELF:
            return self._inline(node, inspect.getattr_static(self._cls, name, None))
        if isinstance(owner, _Part) and hasattr(owner.shape.kind, name):
            if name in _THRESHOLDS:
                self.reads.append(owner.field)
                return _RISING
            if name in _UPDATES:
                self.writes.append(owner.field)
                if self._is_guarded and owner.shape.kind not in _IDEMPOTENT:
                    self._point(node, "counts or not, depending on what has arrived")
                return _FIXED
        self._require_fixed(node, owner)
        return _FIXED if name in _PLAIN_METHODS else self._point(node)
