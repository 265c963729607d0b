"""Finds what would make replicas differ, as far as the source shows it (docs/objects.md).

Names are resolved in their module, so aliases such as ``from time import time as t`` are seen.
Types come from annotations and assignments only; digests catch what this misses.
"""

from __future__ import annotations

import ast
import dataclasses
import inspect
import re
from collections.abc import Iterator
from types import ModuleType
from typing import Any, Final, TypeAlias

from quorate.objects.source import UNKNOWN, Source, Unit

_Findings: TypeAlias = Iterator[tuple[Any, str]]

_FORBIDDEN: Final = {
    r"time\.sleep": "would stop every node; raise quorate.NotYet(retry_ms=...)",
    r"time\.(?!gmtime|strptime).*|datetime\.date(time)?\.(now|utcnow|today)": (
        "reads the clock of one node; use quorate.now() or quorate.monotonic_ms()"
    ),
    r"(random|numpy\.random|secrets)\..*|uuid\.uuid[14678]|(os|posix)\.(urandom|getrandom)": (
        "differs on every node; use quorate.random()"
    ),
    r"builtins\.(hash|id)": "differs in every process; use hashlib, or a counter in a field",
    r"builtins\.(eval|exec|globals|__import__)|importlib\..*": "hides code from these checks",
    r"builtins\.(input|breakpoint)|io\.open|quorate\.client\.(?!errors|values).*"
    r"|(os|posix|sys|genericpath|pathlib|shutil|glob|tempfile|socket|ssl|select|subprocess|signal"
    r"|platform|getpass|locale|sqlite3|smtplib|http\.client|urllib\.request|requests|httpx|redis"
    r"|sitebuiltins|gc|weakref)\..*": (
        "uses the machine of one node; do that in the caller, and pass the result as an argument"
    ),
    r"(thread|threading|asyncio|multiprocessing|concurrent|queue)\..*": (
        "is not needed: calls run one at a time, and wait with quorate.NotYet"
    ),
    r"functools\.(cache|lru_cache|cached_property)": "keeps state outside the fields",
    r"builtins\.(KeyboardInterrupt|MemoryError|BaseException)": "would stop every node",
}
_MUTATORS: Final = frozenset(
    (
        *("append", "appendleft", "extend", "insert", "add", "update", "setdefault", "pop"),
        *("popleft", "popitem", "remove", "discard", "clear", "sort", "reverse"),
    )
)
_ORDER_FREE: Final = (sorted, set, frozenset, any, all, len, min, max, sum)
_ORDER_KEEPING: Final = (list, tuple, iter, enumerate, zip, map, filter, dict, str, repr)
_SET_OPERATORS: Final = (ast.BitOr, ast.BitAnd, ast.BitXor, ast.Sub)
_SET_METHODS: Final = ("union", "intersection", "difference", "symmetric_difference")
_SET_TYPE: Final = re.compile(r"(\w+\.)*(set|frozenset|\w*Set)\b(?<![a-z]Set)")


def findings(source: Source, queries: set[str]) -> list[str]:
    """One line for each finding: file, line, code, and what to do instead."""
    found: dict[tuple[str, int, str], str] = {}
    sets = _Sets(source)
    for unit in source.units:
        here = [*_forbidden_names(unit)]
        for function in unit.functions():
            here += sets.leaks(function, unit)
            here += _writes(function, unit, source.cls, queries)
        for node, reason in here:
            found.setdefault((unit.file, node.lineno, reason), ast.unparse(node)[:60])
    return [
        f"{file}:{line}: {code} {reason}" for (file, line, reason), code in sorted(found.items())
    ]


def _forbidden_names(unit: Unit) -> _Findings:
    for node in ast.walk(unit.tree):
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            yield node, "hides a name from these checks; import it at the top of the module"
        elif isinstance(node, ast.Global):
            yield node, "changes state outside the object; use a field"
        elif (found := unit.resolve(node)) is not UNKNOWN and not isinstance(found, ModuleType):
            if isinstance(found, Iterator):
                yield node, "changes state outside the object; use a field"
            name = _full_name(found, node, unit).lstrip("_")
            reasons = (why for pattern, why in _FORBIDDEN.items() if re.fullmatch(pattern, name))
            if name != "sys.maxsize" and (reason := next(reasons, "")):
                yield node, reason


def _full_name(found: Any, node: ast.AST, unit: Unit) -> str:
    """Where a value comes from, whatever it is called here."""
    if inspect.isroutine(found) or isinstance(found, type):
        owner = getattr(found, "__self__", None)
        module = getattr(found, "__module__", None) or getattr(owner, "__module__", "")
        return f"{module}.{getattr(found, '__qualname__', '')}"
    if isinstance(node, ast.Attribute) and inspect.ismodule(owner := unit.resolve(node.value)):
        return f"{owner.__name__}.{node.attr}"
    return f"{type(found).__module__}.{type(found).__name__}"


def _writes(function: ast.FunctionDef, unit: Unit, cls: type, queries: set[str]) -> _Findings:
    """Changes that would not be replicated."""
    is_own = unit.thing in cls.__mro__
    owner = cls if is_own else unit.thing
    is_method = isinstance(owner, type) and bool(function.args.args)
    me = function.args.args[0].arg if is_method else ""
    for node in ast.walk(function):
        if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in _MUTATORS:
            root: Any = node.func
        elif isinstance(node, (ast.Attribute, ast.Subscript)) and type(node.ctx) is not ast.Load:
            root = node
        else:
            continue
        first = root
        while isinstance(root, (ast.Attribute, ast.Subscript)):
            first, root = root, root.value
        outer = unit.resolve(getattr(root, "func", root))
        if isinstance(node, ast.Call) and inspect.isroutine(unit.resolve(node.func)):
            continue  # such as operator.add
        name = getattr(first, "attr", "")
        is_global = isinstance(root, ast.Name) and (outer is not UNKNOWN or root.id == "cls")
        if is_global or outer is type or name == "__class__":
            yield node, "changes state outside the object; use a field"
        elif getattr(root, "id", None) != me:
            continue
        elif is_own and function.name in queries:
            yield node, "changes the object in a query; make the method a command"
        elif function.name == "__post_init__":
            yield node, "would run again whenever the object is decoded; use a default"
        elif not _is_saved(owner, name, is_assigned=first is node):
            yield node, f"would not be saved; declare {name} as a field of each object"


def _is_saved(owner: Any, name: str, *, is_assigned: bool) -> bool:
    member = getattr(owner, name, None)
    if not name or inspect.isfunction(member) or isinstance(member, property):
        return True
    if dataclasses.is_dataclass(owner):
        return any(each.name == name for each in dataclasses.fields(owner))
    return is_assigned or type(member).__hash__ is not None


class _Sets:
    """Tracks which names (``x``, ``.x``) hold sets, or containers of sets (``.x[]``)."""

    def __init__(self, source: Source) -> None:
        self._known: set[str] = set()
        for unit in source.units:
            self._unit = unit
            if isinstance(unit.tree, ast.ClassDef):
                for node in unit.tree.body:
                    if isinstance(node, ast.AnnAssign):
                        self._annotate("." + _key(node.target), node.annotation)
            self._learn(unit.tree)
        self._attributes = {name for name in self._known if name.startswith(".")}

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

    def leaks(self, function: ast.FunctionDef, unit: Unit) -> _Findings:
        """The sets whose order this function observes."""
        self._unit, self._known = unit, set(self._attributes)
        self._learn(function)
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


def _key(node: ast.expr) -> str:
    if isinstance(node, ast.Subscript):
        return _key(node.value) + "[]"
    return "." + node.attr if isinstance(node, ast.Attribute) else getattr(node, "id", "")
