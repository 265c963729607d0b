"""Calls of a replicated class as text, ``take('apple', count=2)``, for scenarios and reports.

Reading a call evaluates only literals, and makes values of the standard types that objects can hold
and of the class's own types. The method's annotations convert what is written more plainly.
"""

import ast
import inspect
import sys
from collections import defaultdict, deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta, timezone
from enum import Enum
from functools import lru_cache
from typing import Any, get_args, get_origin, get_type_hints
from zoneinfo import ZoneInfo

from quorate.errors import UsageError
from quorate.lab.user_classes.state_text import attributes_of, is_standard
from quorate.objects.interface import Interface, Method
from quorate.objects.values.format import COLLECTIONS, MAPPINGS, SCALARS
from quorate.objects.values.leaves import LEAVES

_STANDARD: dict[str, Any] = {
    kind.__name__: kind for kind in (*SCALARS, *COLLECTIONS, *MAPPINGS, *LEAVES, bytearray)
}
_WRAPPED = ("__supertype__", "__value__", "__bound__")


def format_call(method: Method, arguments: Mapping[str, Any]) -> bytes:
    """Write a call, given its arguments by parameter. Optional ones are named if they can be."""
    parameters = method.signature.parameters
    has_rest = any(each.kind is each.VAR_POSITIONAL for each in parameters.values())
    parts: list[str] = []
    for name, each in parameters.items():
        if name not in arguments:
            continue
        value = arguments[name]
        if each.kind is each.VAR_POSITIONAL:
            parts += map(_literal, value)
        elif each.kind is each.VAR_KEYWORD:
            parts += [f"**{_literal(dict(value))}"] * bool(value)
        elif each.kind is each.KEYWORD_ONLY or not (
            each.default is each.empty or each.kind is each.POSITIONAL_ONLY or has_rest
        ):
            parts.append(f"{name}={_literal(value)}")
        else:
            parts.append(_literal(value))
    return f"{method.name}({', '.join(parts)})".encode()


def _literal(value: Any) -> str:
    kind = type(value)
    if kind in SCALARS:
        # A scenario file would take these for a comment and for one space.
        return ascii(value).replace("#", r"\x23").replace("  ", r" \x20")
    if kind is dict:
        return f"{{{', '.join(f'{_literal(k)}: {_literal(v)}' for k, v in value.items())}}}"
    if kind in (set, frozenset):
        items = f"{{{', '.join(sorted(map(_literal, value)))}}}" if value else ""
        return items if items and kind is set else f"{kind.__name__}({items})"
    if kind in (list, tuple):
        items = ", ".join(map(_literal, value))
        return f"[{items}]" if kind is list else f"({items}{',' * (len(value) == 1)})"
    if isinstance(value, type):  # the factory of a defaultdict
        return value.__name__
    if kind in _STANDARD.values() or isinstance(value, Enum):
        return f"{kind.__name__}({', '.join(map(_literal, _parts(value)))})"
    if is_standard(kind):
        raise UsageError(f"a value of type {kind.__name__} cannot be an argument in a scenario")
    items = ", ".join(f"{name}={_literal(each)}" for name, each in _fields(value).items())
    return f"{kind.__name__}({items})"


def _parts(value: Any) -> list[Any]:
    """The arguments that make a member of an enum, or a value of a standard type."""
    match value:
        case Enum():
            return [value.value]
        case datetime(tzinfo=ZoneInfo(key=key)):
            return [value.isoformat(), key]
        case date() | time():
            return [value.isoformat()]
        case timezone():
            return [value.utcoffset(None)]
        case timedelta() | complex() | range():
            return list(LEAVES[type(value)].parts(value))
        case bytearray():
            return [bytes(value)]
        case deque():
            return [list(value), *[value.maxlen] * (value.maxlen is not None)]
        case defaultdict():
            return [value.default_factory, dict(value)]
    return [dict(value) if isinstance(value, dict) else str(value)]


def _fields(value: Any) -> dict[str, Any]:
    if is_dataclass(value):
        return {each.name: getattr(value, each.name) for each in fields(value)}
    return dict(value._asdict()) if hasattr(value, "_asdict") else attributes_of(value)


@lru_cache(maxsize=1024)
def parse_call(interface: Interface, text: bytes) -> tuple[Method, bytes]:
    """The method of a call, and the call as a client sends it.

    Raises:
        UsageError: the text is not a call of this class.
    """
    try:
        call = ast.parse(text, mode="eval").body
        if not isinstance(call, ast.Call):
            raise ValueError("write a call such as take('apple', count=2)")
        method = method_named(interface, ast.unparse(call.func))
        reader = _Reader(_classes_of(interface))
        arguments, named = list(map(reader.value, call.args)), reader.keywords(call)
        method.signature.bind(*arguments, **named)
        return method, method.encode(arguments, named)
    except (SyntaxError, ValueError, TypeError, LookupError, ArithmeticError) as error:
        raise UsageError(f"{text[:100].decode(errors='replace')}: {error}") from None


def method_named(interface: Interface, method: Any) -> Method:
    """Find a command or query by its function or its name."""
    name = getattr(method, "__name__", method)
    if not isinstance(name, str) or name not in interface.methods:
        known = ", ".join(interface.methods)
        raise UsageError(f"{interface.name} has no command or query {name!r}; it has {known}")
    return interface.methods[name]


@lru_cache(maxsize=64)
def _classes_of(interface: Interface) -> dict[str, type]:
    """By name, the user's classes that an argument may have; those of annotations come first."""
    pending = [hint for each in interface.methods.values() for hint in each.hints.values()]
    seen: dict[int, Any] = {}
    for hint in pending:
        if id(hint) in seen:
            continue
        seen[id(hint)] = hint
        pending += [get_origin(hint), *get_args(hint)]
        pending += [getattr(hint, name, None) for name in _WRAPPED]
        if isinstance(hint, type) and not is_standard(hint):
            pending += type.__subclasses__(hint)
            with suppress(NameError):
                pending += get_type_hints(hint).values()
    nearby = getattr(sys.modules.get(interface.cls.__module__), "__dict__", {}).values()
    classes = [each for each in (*seen.values(), *nearby) if inspect.isclass(each)]
    return {each.__name__: each for each in reversed(classes) if not is_standard(each)}


class _Reader:
    def __init__(self, classes: dict[str, type]) -> None:
        self._classes = classes

    def keywords(self, call: ast.Call) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for each in call.keywords:
            found |= {each.arg: self.value(each.value)} if each.arg else self.value(each.value)
        return found

    def value(self, node: ast.expr) -> Any:
        match node:
            case ast.Call(func=ast.Name(id=name)):
                return self._made(name, list(map(self.value, node.args)), self.keywords(node))
            case ast.Name(id=name) if name in _STANDARD:
                return _STANDARD[name]
            case ast.List(elts=items):
                return list(map(self.value, items))
            case ast.Tuple(elts=items):
                return tuple(map(self.value, items))
            case ast.Set(elts=items):
                return set(map(self.value, items))
            case ast.Dict(keys=keys, values=values):
                pairs = zip(keys, values, strict=True)
                return {key and self.value(key): self.value(each) for key, each in pairs}
        text = ast.unparse(node)
        return float(text) if text in ("inf", "-inf", "nan") else ast.literal_eval(node)

    def _made(self, name: str, parts: list[Any], named: dict[str, Any]) -> Any:
        kind: Any = self._classes.get(name) or _STANDARD.get(name)
        if kind is None and not parts:
            return named  # the annotation says what it becomes
        if kind is None or kind in SCALARS:
            raise ValueError(f"{name}(...) is not a value that a scenario can hold")
        if kind in (datetime, date, time):
            value = kind.fromisoformat(parts[0])
            return value.astimezone(ZoneInfo(parts[1])) if parts[1:] else value
        if is_standard(kind) or issubclass(kind, (Enum, tuple, dict)):
            return kind(*parts, **named)
        if parts or (is_dataclass(kind) and named.keys() != {it.name for it in fields(kind)}):
            if not is_dataclass(kind):
                raise ValueError(f"name the attributes of {name}")
            make: Any = kind
            return make(*parts, **named)
        it = object.__new__(kind)  # its constructor has run when the value was drawn
        for key, each in named.items():
            object.__setattr__(it, key, each)
        return it
