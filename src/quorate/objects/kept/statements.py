"""What a top-level statement binds, reads, calls and changes, as far as its text shows."""

import ast
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final, TypeAlias

from quorate.objects.own_files import OwnFile, absolute

Dotted: TypeAlias = tuple[str, ...]
"""``("a", "b")`` for ``a.b``. If the first part is empty, the second is a top-level module.

Without any part, it is the present module as a whole.
"""

_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_COMPREHENSIONS: Final = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_MUTATING_METHOD: Final = re.compile(
    r"(add|append|clear|define|discard|extend|from|insert|load|move|pop|put|read|register|remove"
    r"|reverse|rotate|set|sort|subtract|(\w+_)?update)(_\w+|left|item|default)?"
)
_MUTATING_FUNCTION: Final = re.compile(r"setattr|delattr|heap\w+|insort\w*|shuffle|total_ordering")


class Access:
    """The globals that some code uses.

    Attributes:
        reads: all globals that the code reads.
        calls: those that it calls, decorates with or derives from.
        changes: those that it assigns to or mutates.
        methods: receivers and names of the other methods that it calls.
        passes: functions, and the globals that they are given.
        changes_local: it mutates a value through a local name or a parameter.
    """

    def __init__(self) -> None:
        self.reads: set[Dotted] = set()
        self.calls: set[Dotted] = set()
        self.changes: set[Dotted] = set()
        self.methods: set[tuple[Dotted, str]] = set()
        self.passes: set[tuple[Dotted, Dotted]] = set()
        self.changes_local = False


class Statement:
    """The names that one top-level statement, possibly inside an ``if``, binds and uses.

    Attributes:
        binds: the globals that it sets.
        aliases: by name, what its imports refer to; ``*`` for the modules of ``import *``.
        now: what it uses when the module is imported, with the conditions around it.
        later: what its functions and annotations use.
        changing_methods: its functions that change an argument or a local.
    """

    def __init__(self, file: OwnFile, node: ast.stmt, conditions: Iterable[ast.expr]) -> None:
        self.file, self.node, self.conditions = file, node, tuple(conditions)
        self.binds = set(_bound([node]))
        self.aliases: list[tuple[str, Dotted]] = []
        self.now, self.later = Access(), Access()
        self.changing_methods: set[str] = set()
        for each in (*self.conditions, node):
            self._visit(each, self.now, frozenset())

    def _visit(self, node: ast.AST, access: Access, hidden: frozenset[str]) -> None:
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            aliases = list(imported(self.file, node))
            if access is self.now:
                self.aliases += aliases
            else:
                access.reads.update(target for _, target in aliases)
            return
        if isinstance(node, _COMPREHENSIONS):
            self._visit(node.generators[0].iter, access, hidden)
            hidden = hidden.union(_bound(each.target for each in node.generators))
        self._note(node, access, hidden)
        if isinstance(node, (ast.Name, ast.Attribute)) and (dotted := _dotted(node)):
            is_read = isinstance(node.ctx, ast.Load) or len(dotted) > 1
            if is_read and dotted[0] not in hidden:
                access.reads.add(() if dotted == ("globals",) else dotted)
            return
        for field, value in ast.iter_fields(node):
            children = [each for each in _listed(value) if isinstance(each, ast.AST)]
            if field == "body" and isinstance(node, _FUNCTIONS):
                self._visit_function(node, children, hidden)
                continue
            for child in children:
                is_hint = field in ("annotation", "returns")
                if is_hint or field == "slice":
                    self._visit_quoted(child, is_hint=is_hint)
                self._visit(child, self.later if is_hint else access, hidden)

    def _visit_function(self, node: Any, body: list[ast.AST], hidden: frozenset[str]) -> None:
        inner = [each for part in body for each in ast.walk(part)]
        outer = {name for each in inner if isinstance(each, ast.Global) for name in each.names}
        self.later.changes.update((name,) for name in outer)
        arguments = (each.arg for each in ast.walk(node.args) if isinstance(each, ast.arg))
        hidden = hidden.union(arguments, _bound(body)) - outer
        before, self.later.changes_local = self.later.changes_local, False
        for part in body:
            self._visit(part, self.later, hidden)
        if self.later.changes_local:
            self.changing_methods.add(getattr(node, "name", ""))
        self.later.changes_local |= before

    def _visit_quoted(self, node: ast.AST, *, is_hint: bool) -> None:
        """Visit forward references. In a subscript, only capitalized strings count as types."""
        for each in ast.walk(node):
            text = each.value if isinstance(each, ast.Constant) else None
            if isinstance(text, str) and (is_hint or text.lstrip("_")[:1].isupper()):
                with suppress(SyntaxError, ValueError):
                    self._visit(ast.parse(text, mode="eval"), self.later, frozenset())

    def _note(self, node: ast.AST, access: Access, hidden: frozenset[str]) -> None:
        """Add to ``access`` the globals that ``node`` calls or mutates; ``hidden`` are locals."""

        def change(target: ast.AST) -> None:
            root = _root(target)
            if root and root[0] not in hidden:
                access.changes.add(root)
            access.changes_local |= bool(root) and root[0] in hidden

        def global_roots(names: Iterable[ast.AST]) -> list[Dotted]:
            return [each for each in map(_root, names) if each and each[0] not in hidden]

        if isinstance(node, (ast.Attribute, ast.Subscript)) and type(node.ctx) is not ast.Load:
            change(node.value)
        elif isinstance(node, ast.AugAssign):
            access.reads.update(global_roots([node.target]))
        elif isinstance(node, ast.Call):
            access.calls.update(called := global_roots([node.func]))
            given = [*node.args, *(each.value for each in node.keywords)]
            access.passes.update((name, each) for name in called for each in global_roots(given))
            name = getattr(node.func, "attr", None) or getattr(node.func, "id", "")
            if node.args and _MUTATING_FUNCTION.fullmatch(name):
                change(node.args[0])
            elif isinstance(node.func, ast.Attribute):
                if _MUTATING_METHOD.fullmatch(name):
                    change(node.func.value)
                access.methods.update((each, name) for each in global_roots([node.func.value]))
        for decorator in getattr(node, "decorator_list", ()):
            access.calls.update(global_roots([decorator]))
            if isinstance(method := getattr(decorator, "func", decorator), ast.Attribute):
                change(method.value)
        if isinstance(node, ast.ClassDef):  # a base may list its subclasses
            bases = global_roots([*node.bases, *(each.value for each in node.keywords)])
            access.calls.update(bases)
            access.changes.update(bases)


def imported(file: OwnFile, node: ast.Import | ast.ImportFrom) -> Iterator[tuple[str, Dotted]]:
    """The names that an import statement binds, and what they refer to."""
    for alias in node.names:
        if isinstance(node, ast.Import):
            parts = alias.name.split(".")
            yield (alias.asname, ("", *parts)) if alias.asname else (parts[0], ("", parts[0]))
        else:
            base = absolute(node.module or "", node.level, file.name, is_package=file.is_package)
            member = [] if alias.name == "*" else [alias.name]
            yield alias.asname or alias.name, ("", *base.split("."), *member)


def definitions(scope: ast.AST, prefix: str = "") -> Iterator[tuple[str, ast.AST]]:
    """All classes and functions with their ``__qualname__``; lambdas as ``<lambda>`` and a line."""
    for node in ast.iter_child_nodes(scope):
        inner = prefix
        if isinstance(node, ast.Lambda):
            yield f"<lambda>{node.lineno}", node
        elif isinstance(node, (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)):
            yield prefix + node.name, node
            inner += node.name + ("." if isinstance(node, ast.ClassDef) else ".<locals>.")
        yield from definitions(node, inner)


def computed(node: ast.stmt) -> str:
    """Return the name that a class-body statement assigns a non-literal value to; else ""."""
    if not isinstance(node, (ast.Assign, ast.AnnAssign)) or node.value is None:
        return ""
    name = getattr(node.targets[0] if isinstance(node, ast.Assign) else node.target, "id", "")
    is_computed = any(isinstance(each, ast.Name) for each in ast.walk(node.value))
    return name if is_computed and not name.startswith("__") else ""


def _listed(value: object) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _bound(nodes: Iterable[ast.AST]) -> Iterator[str]:
    """The names that these nodes bind in their own scope."""
    for node in nodes:
        if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
            yield node.id
        elif isinstance(node, ast.alias):
            yield node.asname or node.name.partition(".")[0]
        elif isinstance(name := getattr(node, "name", None), str):
            yield name
        if not isinstance(node, (*_FUNCTIONS, *_COMPREHENSIONS, ast.ClassDef)):
            yield from _bound(ast.iter_child_nodes(node))


def _dotted(node: ast.AST) -> Dotted:
    if isinstance(node, ast.Attribute):
        owner = _dotted(node.value)
        return owner and (*owner, node.attr)
    return (node.id,) if isinstance(node, ast.Name) else ()


def _root(node: ast.AST) -> Dotted:
    """Return the dotted name that an expression starts with: ``a.b`` for ``a.b[0].c()``."""
    while not _dotted(node) and isinstance(node, (ast.Attribute, ast.Subscript, ast.Call)):
        node = node.func if isinstance(node, ast.Call) else node.value
    return _dotted(node)
