"""Finds the user's functions that a class can reach, and installs their instrumented code."""

import ast
import dataclasses
import functools
import inspect
import re
import sys
import threading
import typing
import warnings
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from types import CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any, Final

from quorate.errors import InvalidClass
from quorate.objects.context import HERE
from quorate.objects.mappings import MAPPINGS, items_of
from quorate.objects.metering import kinds
from quorate.objects.metering.rewrite import MARK, mark_of, rewritten
from quorate.objects.metering.syntax import Function

_LOCK: Final = threading.RLock()
_WORD: Final = re.compile(r"[^\W\d]\w*")
_IS_IMMUTABLE: Final = 1 << 8
_SIGNATURE_FLAGS: Final = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS
_PARTS: Final[dict[Any, tuple[str, ...]]] = {
    property: ("fget", "fset", "fdel"),
    staticmethod: ("__func__",),
    classmethod: ("__func__",),
    MethodType: ("__func__", "__self__"),
    functools.partial: ("func", "args", "keywords"),
    functools.partialmethod: ("func", "args", "keywords"),
    dataclasses.Field: ("default", "default_factory"),
    defaultdict: ("default_factory",),
}
_ADDED_BY_PYTHON: Final = frozenset(
    (
        *("__annotate__", "__annotate_func__", "__annotations__", "__annotations_cache__"),
        *("__builtins__", "__loader__", "__spec__", "__conditional_annotations__"),
    )
)


def instrument(cls: type, texts: Mapping[str, bytes], more: Iterable[type] = ()) -> None:
    """Rewrite, in place, the functions from ``texts`` that ``cls`` and ``more`` can reach.

    Args:
        cls: the replicated class.
        texts: the contents of the user's source files, by ``co_filename``.
        more: classes whose instances may be in its state or its arguments.

    Raises:
        InvalidClass: a file has changed since it was imported. No function was rewritten.
    """
    with _LOCK:
        search = _Search(texts)
        search.run([cls, *more])
        kinds.OWN_FILES.update(texts)
        for function, code in search.found:
            function.__code__ = code
        kinds.clear_caches()


class _SourceFile:
    """One parsed source file, whose top-level statements are instrumented on demand."""

    def __init__(self, file: str, text: bytes) -> None:
        self.file = file
        try:
            with warnings.catch_warnings(action="ignore"):  # the import has shown them
                body = ast.parse(text, file).body
        except (SyntaxError, ValueError) as error:
            raise self.changed(str(error)) from None
        self.future = [
            each
            for each in body
            if isinstance(each, ast.ImportFrom) and each.module == "__future__"
        ]
        self.functions: dict[tuple[str, int], list[tuple[Function, ast.stmt]]] = {}
        self.compiled: dict[ast.stmt, dict[str, CodeType]] = {}
        for statement in body:
            for node in ast.walk(statement):
                if isinstance(node, Function):
                    line = min(each.lineno for each in [node, *getattr(node, "decorator_list", ())])
                    key = (getattr(node, "name", "<lambda>"), line)
                    self.functions.setdefault(key, []).append((node, statement))

    def changed(self, detail: str) -> InvalidClass:
        return InvalidClass(f"{self.file} has changed since it was imported; restart ({detail})")

    def find(self, old: CodeType) -> tuple[Function, CodeType]:
        """Return the syntax node and the instrumented code for a function's original code."""
        found = []
        for node, statement in self.functions.get((old.co_name, old.co_firstlineno), ()):
            new = self.codes(statement).get(mark_of(node))
            if new is not None and _signature(new) == _signature(old):
                found.append((node, new))
        if len(found) > 1:
            if all(column is None for _, _, column, _ in old.co_positions()):
                where = f"{self.file}:{old.co_firstlineno}"
                raise InvalidClass(
                    f"{where}: give each lambda its own line, or unset no_debug_ranges"
                )
            found = [(node, new) for node, new in found if _lies_in(old, node.body)]
        if len(found) != 1:
            raise self.changed(f"{old.co_qualname} is not at line {old.co_firstlineno}")
        return found[0]

    def codes(self, statement: ast.stmt) -> dict[str, CodeType]:
        if statement not in self.compiled:
            try:
                tree = ast.Module([*self.future, rewritten(statement)], [])
                with warnings.catch_warnings(action="ignore"):
                    code = compile(tree, self.file, "exec", dont_inherit=True)
            except (SyntaxError, RecursionError) as error:
                where = f"{self.file}:{statement.lineno}"
                raise InvalidClass(f"{where}: cannot be metered; nest it less ({error})") from None
            _linked(code, self.compiled.setdefault(statement, {}))
        return self.compiled[statement]


_source_file: Final = functools.lru_cache(maxsize=32)(_SourceFile)


def _linked(code: CodeType, by_mark: dict[str, CodeType]) -> CodeType:
    """Replace placeholder constants by ``HERE``, and append it to tag code as instrumented."""
    constants, mark = [], ""
    for value in code.co_consts:
        if isinstance(value, str) and value.startswith(MARK):
            mark, value = value, HERE
        constants.append(_linked(value, by_mark) if isinstance(value, CodeType) else value)
    new = code.replace(co_consts=(*constants, HERE))
    if mark and (code.co_name == "<lambda>" or not code.co_name.startswith("<")):
        by_mark[mark] = new
    return new


def _signature(code: CodeType) -> tuple[Any, ...]:
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    flags = code.co_flags & _SIGNATURE_FLAGS
    return code.co_qualname, names, code.co_argcount, flags, code.co_freevars


def _lies_in(code: CodeType, body: Any) -> bool:
    start, end = (body.lineno, body.col_offset), (body.end_lineno, body.end_col_offset)
    return any(
        start <= (line, column) < (end_line, end_column) <= end
        for line, end_line, column, end_column in code.co_positions()
        if column is not None and line is not None
    )


class _Search:
    """Collects the reachable user functions. Reads syntax, as bytecode varies by Python."""

    def __init__(self, texts: Mapping[str, bytes]) -> None:
        self.texts = texts
        self.found: list[tuple[FunctionType, CodeType]] = []

    def run(self, waiting: list[Any]) -> None:
        seen: dict[int, Any] = {}
        while waiting:
            value = waiting.pop()
            if type(value) not in kinds.SCALARS and id(value) not in seen:
                seen[id(value)] = value
                waiting += self.parts(value)

    def parts(self, value: Any) -> Iterator[Any]:
        kind = type(value)  # not isinstance: a proxy of a library may run code for __class__
        if kind is FunctionType:
            yield from self.of_function(value)
        elif issubclass(kind, type):
            yield from self.of_class(value)
        elif issubclass(kind, ModuleType):
            if vars(value).get("__file__") in self.texts:
                yield from _members(value)
        else:
            yield from self.of_instance(value)

    def of_function(self, function: FunctionType) -> Iterator[Any]:
        code = function.__code__
        yield from (function.__defaults__, function.__kwdefaults__, vars(function))
        for cell in function.__closure__ or ():
            with suppress(ValueError):
                yield cell.cell_contents
        if code.co_filename.startswith("<attrs generated"):
            names = function.__globals__
            yield [names[name] for name in code.co_names if name.startswith("__attr_")]
        if code.co_filename not in self.texts or code.co_name == "__annotate__":
            return
        node, new = _source_file(code.co_filename, self.texts[code.co_filename]).find(code)
        if not kinds.is_instrumented(function):
            self.found.append((function, new))
        for part in ast.walk(node):
            yield _named(part, function.__globals__)
        yield from self.of_hints(function, function.__globals__)

    def of_class(self, cls: type) -> Iterator[Any]:
        if cls.__flags__ & _IS_IMMUTABLE or cls.__module__ in ("enum", "typing", "abc"):
            return
        yield from (*cls.__mro__, type(cls))
        if self.is_own(cls):
            yield from _members(cls)
            yield from self.of_hints(cls, self.names_of(cls))

    def of_instance(self, value: Any) -> Iterator[Any]:
        kind = type(value)
        for base in kind.__mro__:
            yield from (getattr(value, name) for name in _PARTS.get(base, ()))
        if issubclass(kind, MAPPINGS):
            yield from items_of(value)
        elif (base := kinds.builtin_base(kind)) in (list, tuple, set, frozenset, deque):
            yield from list(base.__iter__(value))
        if kind.__module__ in ("typing", "types") and kind is not SimpleNamespace:
            with suppress(Exception):  # the value of an alias may name what is not there
                yield from (typing.get_origin(value), *typing.get_args(value)[:64])
                yield from (getattr(value, name, None) for name in ("__supertype__", "__value__"))
        elif kind is SimpleNamespace or self.is_own(kind):
            yield from (kind, *kinds.fields_of(value))
        elif callable(value) or hasattr(kind, "__get__"):  # a library's wrapper
            with suppress(AttributeError):
                yield from filter(
                    callable, list(object.__getattribute__(value, "__dict__").values())
                )

    def of_hints(self, owner: Any, names: Mapping[str, Any]) -> Iterator[Any]:
        """Yield the classes in ``owner``'s annotations, whose methods a call may reach too."""
        try:
            hints = list(inspect.get_annotations(owner).values())
        except Exception:  # newer versions of Python evaluate them only now
            fields = getattr(owner, "__dataclass_fields__", {})
            hints = [field.type for field in fields.values()]
        while hints:
            hint = hints.pop()
            text = hint.__forward_arg__ if isinstance(hint, typing.ForwardRef) else hint
            if isinstance(text, str):
                yield from map(names.get, _WORD.findall(text))
            else:
                hints += hint if isinstance(hint, list) else typing.get_args(hint)
                yield hint

    def names_of(self, cls: type) -> Mapping[str, Any]:
        """Return the globals of the module of ``cls`` if it is one of the user's; else empty."""
        for value in list(vars(cls).values()):
            is_own = type(value) is FunctionType and value.__code__.co_filename in self.texts
            if is_own and value.__globals__.get("__name__") == cls.__module__:
                return dict(value.__globals__)
        names = getattr(sys.modules.get(cls.__module__), "__dict__", {})
        return names if names.get("__file__") in self.texts else {}

    def is_own(self, cls: type) -> bool:
        """Whether ``cls`` may be defined in the user's source files; True when in doubt."""
        if cls.__flags__ & _IS_IMMUTABLE:
            return False
        module = sys.modules.get(cls.__module__)
        is_imported = getattr(module, "__dict__", {}).get(cls.__name__) is cls
        is_local = "." in cls.__qualname__
        return bool(self.names_of(cls)) or not (is_imported or (is_local and module))


def _named(node: ast.AST, names: Mapping[str, Any]) -> Any:
    """Resolve a syntax node that names a global or a module's attribute; else return None."""
    if isinstance(node, ast.Name):
        return names.get(node.id)
    if isinstance(node, ast.Attribute):
        module = _named(node.value, names)
        if issubclass(type(module), ModuleType):
            if "__file__" in vars(module):
                return vars(module).get(node.attr)
            return getattr(module, node.attr, None)  # a package of a kept copy
    return None


def _members(owner: Any) -> list[Any]:
    return [value for name, value in list(vars(owner).items()) if name not in _ADDED_BY_PYTHON]
