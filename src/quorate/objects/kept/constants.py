"""Captures the values of the constants that a class uses, which its source may not determine.

A module may read a constant from a file or the environment. The search covers the class and the
user's functions and classes that it reaches: the globals that they name, and their computed class
attributes and defaults. It ignores how a global was computed, so unrelated settings stay out.
"""

import ast
import dataclasses
import inspect
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from enum import Enum, Flag
from functools import lru_cache, partial
from hashlib import blake2b
from logging import Logger
from types import FunctionType, ModuleType
from typing import Any, Final, get_args

from quorate.objects.kept.statements import Dotted, Statement, computed, definitions
from quorate.objects.mappings import FROZEN, MAPPINGS
from quorate.objects.own_files import Code, OwnFile, fingerprint_of
from quorate.objects.source import constant_of
from quorate.objects.values.format import SCALARS, decode, encode
from quorate.objects.values.reader import Reader
from quorate.objects.values.records import Catalog, is_standard, kind_of
from quorate.objects.values.writer import Writer

VALUE_BYTES_MAX: Final = 1 << 22
"""The largest constant that is stored in full; only a hash is stored of a larger one."""

_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)


def with_constants(cls: type, code: Code) -> Code:
    """Return ``code`` with the current values of the class's constants, and a new fingerprint."""
    copy = getattr(code.modules[0], "__quorate_copy__", None)
    if copy is not None and copy.constants is not None and copy.qualname == cls.__qualname__:
        constants = copy.constants  # checked when the copy was imported
    else:
        constants = constants_of(cls, code)
    fingerprint = fingerprint_of(cls.__qualname__, code.files, constants)
    return code._replace(fingerprint=fingerprint, constants=constants)


def constants_of(cls: type, code: Code) -> dict[str, bytes]:
    """Encode the constants a class uses, by ``module:NAME``, ``module:A.x`` or ``module:f()``."""
    by_path = {file.path: file for file in code.files}
    values = ConstantEncoder({it.__name__: by_path[str(it.__file__)] for it in code.modules})
    search = _Search(code, values)
    search.follow(cls)
    encoded = {key: values.encoded(value) for key, value in sorted(search.found.items())}
    return {key: data for key, data in encoded.items() if data}


class ConstantEncoder:
    """Encodes constants, with the same bytes in every process and for re-imported old code.

    Args:
        files: the user's source files, by the ``__name__`` of their modules.
    """

    def __init__(self, files: Mapping[str, OwnFile]) -> None:
        self.files = files
        self._catalog = Catalog(())

    def parts(self, value: Any) -> Iterator[Any]:
        """Yield a value and every object nested in it, once each, except scalars."""
        pending, seen = [value], {}
        while pending:
            it = pending.pop()
            kind = type(it)
            if kind in SCALARS or id(it) in seen:
                continue
            seen[id(it)] = it
            yield it
            if issubclass(kind, MAPPINGS):
                pending += [*it, *it.values(), it.default_factory if kind is defaultdict else None]
            elif issubclass(kind, _COLLECTIONS):
                pending += it
            elif kind is partial:
                pending += [it.func, it.args, it.keywords]
            elif kind.__module__ in ("types", "typing"):
                pending += get_args(it)
            elif self._is_record(kind) and not issubclass(kind, Enum):
                pending += self._catalog.add(kind).state(it).values()

    def _is_record(self, kind: type) -> bool:
        is_data = dataclasses.is_dataclass(kind) or issubclass(kind, (Enum, tuple))
        return (is_data or kind.__module__ in self.files) and kind_of(kind) is not None

    def encoded(self, value: Any) -> bytes:
        """Encode a constant with the names of its classes; fall back to a hash, then ``b""``."""
        if callable(value):
            return b""
        with suppress(Exception):
            kinds = set(map(type, self.parts(value)))
            if any(issubclass(kind, Logger) for kind in kinds):
                return b""
            records = sorted(filter(self._is_record, kinds), key=self._name)
            catalog = _catalog(records)
            # States have no form for a frozendict, so it is a dict with a mark.
            mark = [True] if FROZEN is not dict and type(value) is FROZEN else []
            packed = Writer(catalog, VALUE_BYTES_MAX).pack(dict(value) if mark else value, "")
            return encode([list(map(self._name, records)), _without_names(packed, catalog), *mark])
        with suppress(Exception):
            if text := constant_of(value):
                return encode(blake2b(text.encode(), digest_size=16).digest())
        return b""

    def _name(self, kind: type) -> tuple[str, str]:
        file, module = self.files.get(kind.__module__), kind.__module__
        if file is None and is_standard(kind):  # Python moves them between private modules
            module = module.partition("._")[0]
        return file.name if file else module, kind.__qualname__


def decoded(data: bytes, find: Callable[[str, str], type]) -> Any:
    """Decode a constant; ``find(module, name)`` gives its classes. Raises if it is only a hash."""
    names, packed, *is_frozen = decode(data)
    value = Reader(_catalog([find(*name) for name in names])).unpack(packed)
    return FROZEN(value) if is_frozen else value


def _catalog(kinds: list[type]) -> Catalog:
    catalog = Catalog(())
    for kind in kinds:
        catalog.add(kind)
    return catalog


def _without_names(packed: bytes, catalog: Catalog) -> bytes:
    """Strip the member names of standard-library enums, which vary by Python version."""
    tree, *forms = decode(packed)
    for form in forms:
        kind = catalog.by_name[form[1]].cls
        if is_standard(kind) and issubclass(kind, Enum) and not issubclass(kind, Flag):
            form[2] = []
    return encode([tree, *forms])


@lru_cache(maxsize=256)
def _definitions(text: bytes) -> dict[str, list[Any]]:
    found = defaultdict(list)
    for qualname, node in definitions(ast.parse(text)):
        found[qualname].append(node)
    return dict(found)


class _Search:
    """Collects the globals that a class refers to, transitively through the user's files.

    Attributes:
        found: the candidate constants, by keys such as ``module:NAME``.
    """

    def __init__(self, code: Code, values: ConstantEncoder) -> None:
        self._values = values
        self._modules = {module.__name__: module for module in code.modules}
        self._pending: deque[tuple[ModuleType, Dotted]] = deque()
        self._seen: set[tuple[str, str]] = set()
        self.found: dict[str, Any] = {}

    def follow(self, cls: type) -> None:
        self._code(cls)
        while self._pending:
            self._name(*self._pending.popleft())

    def _file(self, module: ModuleType) -> OwnFile:
        return self._values.files[module.__name__]

    def _name(self, module: ModuleType, dotted: Dotted) -> None:
        if not dotted or dotted[0].startswith("__") or dotted[0] not in vars(module):
            return
        value = vars(module)[dotted[0]]
        if issubclass(type(value), ModuleType):  # a namespace package is no own file, but has some
            self._name(value, dotted[1:])
        elif module in self._modules.values():
            self._note(module, dotted[0], value)
            self._definition(module, dotted[0])  # a decorator may hide it

    def _note(self, module: ModuleType, name: str, value: Any) -> None:
        key = f"{self._file(module).name}:{name}"
        if key not in self.found:
            self.found[key] = value
            with suppress(Exception):  # a container of the program may do anything
                parts = list(self._values.parts(value))
                for kind in set(map(type, parts)):
                    self._code(kind)
                for part in filter(callable, parts):
                    self._code(part if isinstance(part, type) else inspect.unwrap(part))

    def _code(self, thing: Any) -> None:
        for each in thing.__mro__ if isinstance(thing, type) else [thing]:
            module = self._modules.get(getattr(each, "__module__", ""))
            if module is not None and isinstance(each, (type, FunctionType)):
                name = each.__qualname__
                if isinstance(each, FunctionType) and each.__name__ == "<lambda>":
                    name = f"<lambda>{each.__code__.co_firstlineno}"
                for node in self._nodes(module, name):
                    self._computed(module, name, node, each)
                self._definition(module, name)

    def _nodes(self, module: ModuleType, qualname: str) -> list[Any]:
        return _definitions(self._file(module).text).get(qualname, [])

    def _definition(self, module: ModuleType, qualname: str) -> None:
        if (module.__name__, qualname) not in self._seen:
            self._seen.add((module.__name__, qualname))
            for node in self._nodes(module, qualname):
                uses = Statement(self._file(module), node, ())
                self._pending += [(module, it) for it in sorted(uses.now.reads | uses.later.reads)]

    def _computed(self, module: ModuleType, qualname: str, node: Any, thing: Any) -> None:
        """Collect the non-literal class attributes and parameter defaults of a definition."""
        if isinstance(node, ast.FunctionDef):
            function = inspect.unwrap(getattr(thing, "__func__", thing))
            is_computed = any(isinstance(it, ast.Name) for it in _defaults(node))
            if is_computed and isinstance(function, FunctionType):
                defaults = function.__defaults__, function.__kwdefaults__
                self._note(module, f"{qualname}()", defaults)
        elif isinstance(node, ast.ClassDef) and isinstance(thing, type):
            fields = vars(thing).get("__dataclass_fields__", {})
            for each in node.body:
                if (name := computed(each)) and not issubclass(thing, Enum):
                    if name in fields:
                        self._note(module, f"{qualname}.{name}", fields[name].default)
                    elif name in vars(thing):
                        self._note(module, f"{qualname}.{name}", vars(thing)[name])
                elif (name := getattr(each, "name", "")) in vars(thing):
                    self._computed(module, f"{qualname}.{name}", each, vars(thing)[name])


def _defaults(function: ast.FunctionDef) -> Iterator[ast.AST]:
    for default in filter(None, (*function.args.defaults, *function.args.kw_defaults)):
        yield from ast.walk(default)
