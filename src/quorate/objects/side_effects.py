"""A static check for code that acts outside its object (docs/guides/objects.md).

A command may run twice or be undone, and another runner may take over at any time. So a class must
not do I/O, sleep, start threads or keep state outside its fields. It may read clocks and draw
random numbers, since the log carries what a call did; a global generator is such a state.
``hash`` and ``id`` are refused, because a later call expects the same number from another runner.

Names are resolved in their module, so aliases such as ``from time import sleep as s`` are seen.
Users can suppress a finding with a comment. A text that a node has kept only gets a warning.
"""

import ast
import copy
import dataclasses
import inspect
import random
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, lru_cache
from importlib import import_module
from types import ModuleType
from typing import Any, Final, TypeAlias

from quorate.late_imports import late_import
from quorate.objects import context
from quorate.objects.source import UNKNOWN, Source, Unit

_Findings: TypeAlias = Iterator[tuple[Any, str]]

ADVICE: Final = (
    "if a finding is wrong, put the comment `# quorate: allow` on its line, "
    "or on the line of its def or class"
)
_ALLOW: Final = re.compile(r"#\s*quorate:\s*allow\b")

_OUTSIDE: Final = "changes state outside the object; use a field"
_GENERATOR: Final = (
    "may be a generator that each runner begins in the same state, so its numbers would repeat; "
    "call quorate.random() inside the command"
)
_PURE: Final = re.compile(
    r"sys\.(maxsize|maxunicode|float_info|intern)|pathlib\.(_local\.)?Pure.*"
    r"|socket\.(inet_.*|[hn]to[hn][ls])|queue\.(Empty|Full)|(os|posix)\.(urandom|getrandom)"
)
_FORBIDDEN: Final = {
    r"time\.sleep": "would hold up other calls; raise quorate.NotYet(retry_ms=...)",
    r"builtins\.(hash|id)": "differs in every runner; use hashlib, or a counter in a field",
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
    r"numpy\.random\.(.*\.)?(?!default_rng|[A-Z])\w*": _GENERATOR,  # but not its constructors
    r"functools\.(cache|lru_cache|cached_property)": "keeps state outside the fields",
}
_MAKES_GENERATOR: Final = re.compile(
    r"random\.Random|quorate\.objects\.context\.random"
    r"|numpy\.random\.(.*\.)?(default_rng|Generator|RandomState)"
)
_FUNCTIONS_GENERATOR: Final = getattr(random.random, "__self__", None)
_MUTATORS: Final = frozenset(
    (
        *("append", "appendleft", "extend", "insert", "add", "update", "setdefault", "pop"),
        *("popleft", "popitem", "remove", "discard", "clear", "sort", "reverse"),
    )
)


def findings(source: Source, queries: set[str]) -> list[str]:
    """Return one message per forbidden construct, then ``ADVICE``; empty if none."""
    found: dict[tuple[str, int, str], str] = {}
    for unit in source.units:
        here, allowed = [*_forbidden_names(_with_imports(unit))], _allowed_lines(unit)
        here += [*_class_generators(unit), *_generators_of_import(unit.tree, unit)]
        for function in unit.functions():
            here += _writes(function, unit, source.cls, queries)
        for node, reason in here:
            if node.lineno not in allowed:
                found.setdefault((unit.file, node.lineno, reason), ast.unparse(node)[:60])
    lines = [f"{file}:{line}: {code} {why}" for (file, line, why), code in sorted(found.items())]
    return [*lines, ADVICE] if lines else []


def _allowed_lines(unit: Unit) -> set[int]:
    """Return the numbers of the lines that ``# quorate: allow`` comments exempt from the check.

    A comment covers its statement, the header of its block, or a whole def or class.
    """
    marked = {number for number, line in unit.lines.items() if _ALLOW.search(line)}
    allowed = set(marked)
    for node in ast.walk(unit.tree) if marked else ():
        if isinstance(node, ast.stmt):
            first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
            whole = head = range(first, (node.end_lineno or first) + 1)
            if body := getattr(node, "body", None):
                starts = (
                    each.lineno for each in (body[0], *getattr(body[0], "decorator_list", ()))
                )
                head = range(first, max(node.lineno + 1, min(starts)))
            elif isinstance(node, ast.Match):
                head = range(first, node.cases[0].pattern.lineno)
            if not marked.isdisjoint(head):
                allowed.update(whole if isinstance(node, (ast.FunctionDef, ast.ClassDef)) else head)
    return allowed


def _imports(node: ast.AST) -> Iterator[tuple[str, str, str]]:
    """For each name that a statement imports: the name, the module, and its attribute or ""."""
    if isinstance(node, ast.Import):
        for each in node.names:
            top = each.name.partition(".")[0]
            yield (each.asname, each.name, "") if each.asname else (top, top, "")
    elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
        for each in node.names:
            yield each.asname or each.name, node.module, each.name


def _with_imports(unit: Unit) -> Unit:
    """Copy a unit, adding to its namespace the names that its functions import locally."""
    wider = copy.copy(unit)
    wider.namespace = dict(unit.namespace)
    for node in ast.walk(unit.tree):
        for name, module, attribute in _imports(node):
            wider.namespace[name] = UNKNOWN
            if module.partition(".")[0] in sys.stdlib_module_names:
                with suppress(ImportError, AttributeError), late_import():
                    found = import_module(module)
                    wider.namespace[name] = getattr(found, attribute) if attribute else found
    return wider


def _forbidden_names(unit: Unit) -> _Findings:
    harmless = set(_harmless(unit))
    for node in ast.walk(unit.tree):
        for name, module, attribute in _imports(node):
            is_unseen = unit.namespace[name] is UNKNOWN  # else its uses are checked
            if is_unseen and (reason := _why_forbidden(f"{module}.{attribute}")):
                yield node, reason
        if isinstance(node, ast.Global):
            yield node, _OUTSIDE
        elif node in harmless or (found := unit.resolve(node)) is UNKNOWN:
            continue
        elif isinstance(found, Iterator):
            yield node, _OUTSIDE
        elif _is_copied_generator(found):
            yield node, _GENERATOR
        elif not isinstance(found, ModuleType) and (
            reason := _why_forbidden(_full_name(found, node, unit))
        ):
            yield node, reason


def _class_generators(unit: Unit) -> _Findings:
    for node in unit.tree.body if isinstance(unit.tree, ast.ClassDef) else ():
        if isinstance(node, (ast.Assign, ast.AnnAssign)):
            names = node.targets if isinstance(node, ast.Assign) else [node.target]
            private = f"_{unit.thing.__name__.lstrip('_')}__"
            keys = (re.sub("^__", private, ast.unparse(it)) for it in names)
            if any(_is_copied_generator(vars(unit.thing).get(key)) for key in keys):
                yield node, _GENERATOR


def _generators_of_import(node: ast.AST, unit: Unit) -> _Findings:
    """The body of a class and default arguments run once, before the runners are forked."""
    parts = list(ast.iter_child_nodes(node))
    match node:
        case ast.FunctionDef(args=arguments) | ast.Lambda(args=arguments):
            parts = [arguments]
        case ast.Call(func=ast.Attribute(value=ast.Call())):  # the first result is not kept
            parts.remove(node.func)
        case ast.Call(func=maker):
            if _MAKES_GENERATOR.fullmatch(_full_name(unit.resolve(maker), maker, unit)):
                yield node, _GENERATOR
    for part in parts:
        yield from _generators_of_import(part, unit)


def _is_copied_generator(found: object) -> bool:
    """After a fork, Python seeds only the generator behind the functions of ``random`` anew."""
    if inspect.isroutine(found):
        found = getattr(found, "__self__", None)
    if type(found).__module__.startswith("numpy.random") or isinstance(found, context.Random):
        return True
    is_fresh = isinstance(found, random.SystemRandom) or found is _FUNCTIONS_GENERATOR
    return isinstance(found, random.Random) and not is_fresh


def _why_forbidden(name: str) -> str:
    reasons = (why for pattern, why in _FORBIDDEN.items() if re.fullmatch(pattern, name))
    return "" if _PURE.fullmatch(name) else next(reasons, "")


def _harmless(unit: Unit) -> Iterator[ast.AST]:
    """Yield the syntax nodes that are exempt from the ban on names, such as annotations."""
    methods = unit.functions() if isinstance(unit.tree, ast.ClassDef) else []
    for node in ast.walk(unit.tree):
        for field in ("annotation", "returns"):
            if annotation := getattr(node, field, None):
                yield from ast.walk(annotation)
        if isinstance(node, ast.FunctionDef):
            inside = [each for each in ast.walk(node) if isinstance(each, ast.Name)]
            bound = _bound_otherwise(node) | ({"hash", "id"} if node.name == "__hash__" else set())
            yield from (each for each in inside if each.id in bound)
            decorators = [getattr(each, "func", each) for each in node.decorator_list]
            if node not in methods or staticmethod in map(unit.resolve, decorators):
                yield from (each for each in decorators if unit.resolve(each) in (cache, lru_cache))


def _bound_otherwise(function: ast.FunctionDef) -> set[str]:
    """Return the local names that ``match``, ``except ... as`` or a nested ``def`` binds."""
    binders = (ast.MatchAs, ast.MatchStar, ast.ExceptHandler, ast.FunctionDef)
    nodes = (node for statement in function.body for node in ast.walk(statement))
    return {node.name for node in nodes if isinstance(node, binders) and node.name}


def _full_name(found: Any, node: ast.AST, unit: Unit) -> str:
    """Return the qualified name of a value, such as ``time.time``, ignoring import aliases."""
    if inspect.isroutine(found) or isinstance(found, type):
        owner = getattr(found, "__self__", None)
        module = getattr(found, "__module__", None) or getattr(owner, "__module__", "")
        return f"{module}.{getattr(found, '__qualname__', '')}".lstrip("_")
    if isinstance(node, ast.Attribute) and inspect.ismodule(owner := unit.resolve(node.value)):
        return f"{owner.__name__}.{node.attr}".lstrip("_")
    return f"{type(found).__module__}.{type(found).__name__}".lstrip("_")


def _writes(function: ast.FunctionDef, unit: Unit, cls: type, queries: set[str]) -> _Findings:
    """Yield a finding for each write that is not replicated: to a non-field, or in a query."""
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
        is_global = isinstance(root, ast.Name) and (outer is not UNKNOWN or root.id == me == "cls")
        if is_global or outer is type or name == "__class__":
            yield node, _OUTSIDE
        elif getattr(root, "id", None) != me:
            continue
        elif first is getattr(node, "func", None) and inspect.isfunction(getattr(owner, name, 0)):
            continue  # a method of the user's class that is merely named like a mutator
        elif is_own and function.name in queries:
            yield node, "changes the object in a query; make the method a command"
        elif not _is_saved(owner, name, is_assigned=first is node):
            yield node, f"would not be saved; declare {name} as a field of each object"


def _is_saved(owner: Any, name: str, *, is_assigned: bool) -> bool:
    member = getattr(owner, name, None)
    if not name or inspect.isfunction(member) or isinstance(member, property):
        return True
    if dataclasses.is_dataclass(owner):
        return any(each.name == name for each in dataclasses.fields(owner))
    return is_assigned or type(member).__hash__ is not None
