"""Tells a child interpreter where to find a test's classes and functions.

A reference is JSON: names in source files, and plain values. It contains no code, so the child
reads the same files. Lambdas and classes inside a test function are found by their position.
"""

import ast
import importlib
import importlib.util
import inspect
import sys
from contextlib import suppress
from functools import cache, partial, reduce
from pathlib import Path
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from quorate.errors import UsageError
from quorate.lab.user_classes.state_text import attributes_of, is_standard
from quorate.lab.user_classes.user_code import codes_in

DEPTH_MAX = 12
_COLLECTIONS = {kind.__name__: kind for kind in (list, tuple, set, frozenset, bytes)}


def refer(value: Any, depth: int = 0) -> Any:
    """Make a reference.

    Raises:
        UsageError: another process cannot find or rebuild the value.
    """
    inner, kind = partial(refer, depth=depth + 1), type(value)
    if value is None or kind in (bool, int, float, str):
        return value
    if depth > DEPTH_MAX:
        raise UsageError("it refers to itself, or to deeply nested values")
    if kind in _COLLECTIONS.values():
        return [kind.__name__, *map(inner, value)]
    if kind is dict:
        return ["dict", *(inner(part) for pair in value.items() for part in pair)]
    tag, *parts = _parts(value)
    return [tag, *map(inner, parts)]


def _parts(value: Any) -> tuple[Any, ...]:
    if isinstance(value, ModuleType):
        if value.__name__ == "__main__":
            raise UsageError("it is defined in the main program")
        return "module", value.__name__, getattr(value, "__file__", None)
    if isinstance(value, partial):
        return "partial", value.func, value.args, value.keywords
    if isinstance(value, MethodType):
        return "name", value.__self__, value.__name__
    module: Any = sys.modules.get(getattr(value, "__module__", ""))
    with suppress(AttributeError):
        if reduce(getattr, value.__qualname__.split("."), module) is value:
            return "name", module, value.__qualname__
    if isinstance(value, FunctionType):
        module = sys.modules.get(value.__globals__.get("__name__", ""))
        defaults = value.__defaults__, value.__kwdefaults__
        return "function", module, _position(value.__code__), _closure(value), *defaults
    if isinstance(value, type):
        names = {base.__name__: base for base in value.__bases__}
        for method in vars(value).values():
            method = inspect.unwrap(method)
            if isinstance(method, FunctionType) and method.__code__.co_filename[0] != "<":
                names |= {key: cell for key, cell in _closure(method).items() if cell is not value}
        return "class", module, value.__qualname__, names
    if not is_standard(type(value)) and not any(
        "__new__" in vars(base) for base in type(value).__mro__[:-1]
    ):
        return "instance", type(value), attributes_of(value)
    raise UsageError(f"it uses a {type(value).__name__} that exists only in this process")


def _closure(function: FunctionType) -> dict[str, Any]:
    found = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # not assigned yet
            found[name] = cell.cell_contents
    return found


def _position(code: CodeType) -> str:
    """Columns tell lambdas on one line apart; in other functions pytest rewrites them."""
    ends = [place[3] or 0 for place in code.co_positions() if code.co_name == "<lambda>"]
    return f"{code.co_qualname}:{code.co_firstlineno}:{max(ends, default=0)}"


def resolve(reference: Any) -> Any:
    """Find what a reference names. This imports the user's modules, which may raise anything."""
    if not isinstance(reference, list):
        return reference
    kind, *parts = map(resolve, reference)
    match kind, *parts:
        case "dict", *_:
            return dict(zip(parts[::2], parts[1::2], strict=True))
        case "module", name, file:
            return _module(name, file)
        case "partial", function, arguments, keywords:
            return partial(function, *arguments, **keywords)
        case "name", owner, name:
            return reduce(getattr, name.split("."), owner)
        case "function", module, position, closure, defaults, keyword_defaults:
            code = _functions(module.__file__)[position]
            cells = tuple(CellType(closure.get(name)) for name in code.co_freevars)
            function = FunctionType(code, vars(module), None, defaults, cells)
            function.__kwdefaults__ = keyword_defaults
            return function
        case "class", module, name, names:
            return _local_class(module, name, names)
        case "instance", owner, attributes:
            instance = object.__new__(owner)
            for name, value in attributes.items():
                object.__setattr__(instance, name, value)
            return instance
    return _COLLECTIONS[kind](parts)


def _module(name: str, file: str | None) -> ModuleType:
    if name in sys.modules or file is None:
        return importlib.import_module(name)
    with suppress(ImportError):
        spec = importlib.util.find_spec(name)
        if spec is not None and spec.origin == file:
            return importlib.import_module(name)
    return import_file(name, file)


def import_file(name: str, file: str) -> ModuleType:
    """Import a file that is not on the module path."""
    spec = importlib.util.spec_from_file_location(name, file)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@cache
def _syntax(file: str) -> ast.Module:
    return ast.parse(Path(file).read_bytes(), file)


@cache
def _functions(file: str) -> dict[str, CodeType]:
    whole = compile(_syntax(file), file, "exec", dont_inherit=True)
    return {_position(code): code for code in codes_in(whole)}


def _local_class(module: Any, qualified_name: str, names: dict[str, Any]) -> Any:
    """Run the ``class`` statement in a function of its own.

    That has the variables and the name of the real one, by which the meter knows the methods.
    """
    node: Any = _syntax(module.__file__)
    future = [each for each in node.body if getattr(each, "module", "") == "__future__"]
    for name in qualified_name.replace(".<locals>", "").split("."):
        (node,) = (each for each in ast.walk(node) if getattr(each, "name", "") == name)
    scope = vars(module) | names
    codes = _functions(module.__file__).values()
    body = next(each for each in codes if each.co_qualname == qualified_name)
    given = {name: names[name] for name in body.co_freevars if name in names}
    around: Any = ast.parse(f"def around({', '.join(given)}): return {node.name}").body[0]
    around.body.insert(0, node)
    code = compile(ast.Module([*future, around], []), module.__file__, "exec", dont_inherit=True)
    made: dict[str, Any] = {}
    code = _renamed(code, qualified_name.removesuffix(node.name))
    exec(code, scope, made)  # noqa: S102 - the user's own source file
    cls = scope[node.name] = made["around"](**given)
    cls.__qualname__ = qualified_name
    return cls


def _renamed(code: CodeType, prefix: str) -> CodeType:
    inner = (_renamed(it, prefix) if isinstance(it, CodeType) else it for it in code.co_consts)
    name = code.co_qualname.replace("around.<locals>.", prefix, 1)
    return code.replace(co_consts=tuple(inner), co_qualname=name)
