"""Finds the lines of a method that run before its first change to the object.

An exception from such a *clean* line needs no rebuild. Replicas would diverge if a line were
wrongly called clean, so whatever the analysis does not understand counts as a change.
"""

from __future__ import annotations

import ast
import inspect
from types import CodeType
from typing import Any, Final

from quorate.objects import context
from quorate.objects.source import Source, Unit

_READING_FUNCTIONS: Final = (
    *(abs, all, any, bool, bytes, dict, divmod, enumerate, float, frozenset, int, isinstance, len),
    *(list, max, min, next, range, repr, reversed, round, set, sorted, str, sum, tuple, zip),
    *(context.now, context.monotonic_ms),
)
_READING_METHODS: Final = frozenset(
    (
        *("get", "items", "keys", "values", "copy", "count", "index", "startswith", "endswith"),
        *("lower", "upper", "strip", "split", "join", "encode", "decode", "total_seconds"),
    )
)
_STORES: Final = (ast.Store, ast.Del)


class Effects:
    """Which code of a class may change its objects.

    Args:
        source: of the class.
        parts: the classes of the values in its fields.
    """

    def __init__(self, source: Source, parts: list[type]) -> None:
        self._functions = [(unit, each) for unit in source.units for each in unit.functions()]
        self._things = [unit.thing for unit in source.units]
        read = {(unit.thing, each.name) for unit, each in self._functions}
        unread = {
            name
            for part in (*parts, source.cls)
            for base in part.__mro__
            for name, each in vars(base).items()
            if (base, name) not in read and (isinstance(each, property) or _is_written(each))
        }
        # Names whose every definition only reads. All are assumed to, until one is seen not to.
        self._reading = {*_READING_METHODS, *(each.name for _, each in self._functions)} - unread
        while changing := {
            each.name
            for unit, each in self._functions
            if each.name in self._reading and self._is_changing(each, unit)
        }:
            self._reading -= changing
        # Properties and operators run without a visible call.
        implicit = [
            name
            for part in (*parts, source.cls)
            for base in part.__mro__
            for name, each in vars(base).items()
            if isinstance(each, property) or (name.startswith("__") and _is_written(each))
        ]
        self._is_understood = {*implicit} - {"__init__", "__post_init__"} <= self._reading

    def only_reads(self, name: str) -> bool:
        """Whether the method of this name certainly changes nothing."""
        is_seen = any(each.name == name for _, each in self._functions)
        return self._is_understood and is_seen and name in self._reading

    def clean_lines(self, code: CodeType) -> frozenset[int]:
        """The lines of a function at which it has not changed anything yet."""
        lines: dict[int, bool] = {}
        for unit, each in self._functions if self._is_understood else ():
            first = min([each.lineno, *(node.lineno for node in each.decorator_list)])
            if (unit.file, first) == (code.co_filename, code.co_firstlineno):
                self._walk(each.body, unit, lines, has_changed=False)
        return frozenset(line for line, is_clean in lines.items() if is_clean)

    def _walk(
        self, body: list[ast.stmt], unit: Unit, lines: dict[int, bool], *, has_changed: bool
    ) -> bool:
        """Classify the lines; return whether the code after them may run after a change."""
        for statement in body:
            head = statement.test if isinstance(statement, ast.If) else statement
            has_changed = has_changed or self.changes(head, unit)  # a loop counts as a whole
            for line in range(statement.lineno, (head.end_lineno or head.lineno) + 1):
                lines[line] = lines.get(line, True) and not has_changed
            if isinstance(statement, ast.If):
                then = self._walk(statement.body, unit, lines, has_changed=has_changed)
                otherwise = self._walk(statement.orelse, unit, lines, has_changed=has_changed)
                has_changed = then or otherwise
            elif isinstance(statement, (ast.Return, ast.Raise)):
                return False
        return has_changed

    def _is_changing(self, function: ast.FunctionDef, unit: Unit) -> bool:
        for decorator in function.decorator_list:
            module = getattr(unit.resolve(decorator), "__module__", "")
            if module not in ("builtins", "quorate.objects.declare"):
                return True
        return any(self.changes(statement, unit) for statement in function.body)

    def changes(self, tree: ast.AST, unit: Unit) -> bool:
        """Whether this code may change anything but its local variables."""
        return any(
            isinstance(node, (ast.AugAssign, ast.With, ast.FunctionDef, ast.ClassDef))
            or (isinstance(node, (ast.Attribute, ast.Subscript)) and isinstance(node.ctx, _STORES))
            or (isinstance(node, ast.Call) and not self._is_reading(node, unit))
            for node in ast.walk(tree)
        )

    def _is_reading(self, call: ast.Call, unit: Unit) -> bool:
        for keyword in call.keywords:
            if keyword.arg in ("key", None) and not isinstance(keyword.value, ast.Lambda):
                return False
        called = unit.resolve(call.func)
        if called in _READING_FUNCTIONS or getattr(called, "__module__", "") == "math":
            return True
        if called is iter:
            return len(call.args) == 1
        if isinstance(called, type):
            return issubclass(called, Exception)
        if callable(called):
            return called in self._things and called.__name__ in self._reading
        return isinstance(call.func, ast.Attribute) and call.func.attr in self._reading


def _is_written(member: Any) -> bool:
    """Whether this is a method from a source file, and not one that ``dataclass`` generated."""
    if not inspect.isfunction(member) or member.__module__ in ("dataclasses", "collections"):
        return False
    return not inspect.unwrap(member).__code__.co_filename.startswith("<")
