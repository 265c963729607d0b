"""The source code that a class's behaviour depends on.

That is the class, its bases, and the functions, classes and constants that they name. Only the
same package and files in the same directory are read: libraries are not.
"""

import ast
import builtins
import dataclasses
import inspect
import sys
from functools import lru_cache
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from quorate.errors import InvalidClass
from quorate.objects import codec, context, declare

UNKNOWN: Final = object()
CONVERSION: Final = "upgrade"
_MARKS: Final = (declare.upgrades, declare.version, declare.drops)  # irrelevant to calls

_lines_of: Final = lru_cache(maxsize=256)(inspect.getsourcelines)  # it may parse the whole file


class Unit:
    """The syntax tree of one class or function, with the line numbers of its file."""

    def __init__(self, thing: Any) -> None:
        self.thing = thing
        try:
            lines, first = _lines_of(thing)
            self.file = inspect.getfile(thing)
            self.namespace = vars(sys.modules[thing.__module__])
        except OSError, TypeError, KeyError:
            raise InvalidClass(
                f"the source of {thing.__name__} cannot be read, so it cannot be checked; "
                "define it in a .py file"
            ) from None
        self.lines = dict(enumerate(lines, first))
        is_indented = lines[0][0].isspace()  # dedenting would change multi-line strings
        top: Any = ast.parse("if 1:\n" * is_indented + "".join(lines)).body[0]
        ast.increment_lineno(top, first - 1 - is_indented)
        self.tree: ast.ClassDef | ast.FunctionDef = top.body[0] if is_indented else top
        self._locals: set[ast.AST] = set()
        for scope in ast.walk(self.tree):
            if isinstance(scope, (ast.FunctionDef, ast.Lambda)):
                body = scope.body if isinstance(scope.body, list) else [scope.body]
                names = [n for part in body for n in ast.walk(part) if isinstance(n, ast.Name)]
                own = {n.arg for n in ast.walk(scope.args) if isinstance(n, ast.arg)}
                own |= {n.id for n in names if isinstance(n.ctx, ast.Store)}
                self._locals.update(n for n in names if n.id in own)
        self.tree.decorator_list = [
            each
            for each in self.tree.decorator_list
            if self.resolve(getattr(each, "func", each)) not in _MARKS
        ]

    def resolve(self, node: ast.AST) -> Any:
        """What a global name, or an attribute of a module or class, refers to; else UNKNOWN."""
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            if node not in self._locals:
                return self.namespace.get(node.id, getattr(builtins, node.id, UNKNOWN))
        elif isinstance(node, ast.Attribute):
            owner = self.resolve(node.value)
            if isinstance(owner, (ModuleType, type)):
                return getattr(owner, node.attr, UNKNOWN)
        return UNKNOWN

    def functions(self) -> list[ast.FunctionDef]:
        """Return the syntax trees of this unit's methods, or its own tree if it is a function."""
        nodes = self.tree.body if isinstance(self.tree, ast.ClassDef) else [self.tree]
        return [node for node in nodes if isinstance(node, ast.FunctionDef)]


class Source:
    """The parsed source of a class, its bases, and the user's code that they refer to.

    Args:
        cls: the class.
        with_conversion: include its ``upgrade`` method, which may be removed later.

    Attributes:
        values: the other things that the units name, such as constants, in the order of their use.
    """

    def __init__(self, cls: type, *, with_conversion: bool) -> None:
        self.cls = cls
        self.units: list[Unit] = []
        self.values: list[Any] = []
        things: list[Any] = [
            base
            for base in cls.__mro__
            if base is cls or base.__module__.partition(".")[0] not in sys.stdlib_module_names
        ]
        for thing in things:  # grows meanwhile
            unit = Unit(thing)
            self.units.append(unit)
            if thing in cls.__mro__ and not with_conversion:
                unit.tree.body = [each for each in unit.tree.body if not _is_conversion(each)]
            for node in ast.walk(unit.tree):
                found = unit.resolve(node) if _is_project_name(node, unit) else UNKNOWN
                if _is_followed(found, thing.__module__):
                    things += [] if found in things else [found]
                elif found is not UNKNOWN:
                    self.values.append(found)


def _is_conversion(node: ast.stmt) -> bool:
    return (
        isinstance(node, ast.FunctionDef)
        and node.name == CONVERSION
        and any(
            getattr(d, "id", "") in ("classmethod", "staticmethod") for d in node.decorator_list
        )
    )


def _is_same_project(module: str, other: str) -> bool:
    """Whether two modules belong to one project."""
    if module in (context.__name__, declare.__name__, InvalidClass.__module__):
        return False
    files = [getattr(sys.modules.get(name), "__file__", None) or "" for name in (module, other)]
    is_beside = all(files) and Path(files[0]).parent == Path(files[1]).parent
    return is_beside or module.partition(".")[0] == other.partition(".")[0]


def _is_project_name(node: ast.AST, unit: Unit) -> bool:
    """Whether this is a name such as ``LIMIT``, or ``settings.LIMIT`` of the same project."""
    if isinstance(node, ast.Attribute) and inspect.ismodule(owner := unit.resolve(node.value)):
        return _is_same_project(owner.__name__, unit.thing.__module__)
    return isinstance(node, ast.Name) and not node.id.startswith("__")


def _is_followed(found: Any, module: str) -> bool:
    if not (inspect.isfunction(found) or isinstance(found, type)) or not _is_same_project(
        found.__module__, module
    ):
        return False
    if isinstance(found, type) and not dataclasses.is_dataclass(found):
        try:
            _lines_of(found)
        except OSError, TypeError:  # made by a function, such as namedtuple
            return False
        return not issubclass(found, Exception) or any(
            map(inspect.isfunction, vars(found).values())
        )
    return bool(found.__name__ != "<lambda>")


def constant_of(value: Any) -> str:
    """Encode a constant for a fingerprint; "" if it is not data."""
    try:
        return codec.encode(codec.ordered(value)).hex() if not callable(value) else ""
    except (*codec.UNFIT, AttributeError):  # a table may hold a dataclass itself
        return hex(value) if isinstance(value, int) else ""
