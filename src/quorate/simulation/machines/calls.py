"""Calls of a replicated class as text, ``take('apple', count=2)``, for scenarios and reports.

Reading a call evaluates only literals; the method's annotations restore the other types.
"""

from __future__ import annotations

import ast
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any

import msgspec

from quorate.errors import UsageError
from quorate.objects.interface import Interface, Method


def format_call(method: Method, arguments: Mapping[str, Any]) -> bytes:
    """Write a call. Optional arguments are named."""
    parts = [
        ("" if each.default is each.empty and each.kind != each.KEYWORD_ONLY else f"{name}=")
        + _literal(arguments[name])
        for name, each in method.signature.parameters.items()
        if name in arguments
    ]
    return f"{method.name}({', '.join(parts)})".encode()


def _literal(value: Any) -> str:
    if type(value) in (type(None), bool, int, float, str, bytes):
        # A scenario file would take these for a comment and for one space.
        return ascii(value).replace("#", r"\x23").replace("  ", r" \x20")
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_literal(k)}: {_literal(v)}' for k, v in value.items())}}}"
    if isinstance(value, (set, frozenset)):
        return f"{{{', '.join(sorted(map(_literal, value)))}}}" if value else "set()"
    if isinstance(value, (list, tuple)):
        items = ", ".join(map(_literal, value))
        return f"[{items}]" if isinstance(value, list) else f"({items}{',' * (len(value) == 1)})"
    if is_dataclass(value):
        items = ", ".join(f"{f.name}={_literal(getattr(value, f.name))}" for f in fields(value))
        return f"{type(value).__name__}({items})"
    return _literal(msgspec.to_builtins(value))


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
        given = method.signature.bind(*map(_value, call.args), **_keywords(call)).arguments
        typed = {k: msgspec.convert(v, method.hints.get(k, Any)) for k, v in given.items()}
        return method, method.encode((), typed)
    except (SyntaxError, ValueError, TypeError, msgspec.MsgspecError) as error:
        raise UsageError(f"{text[:100].decode(errors='replace')}: {error}") from None


def method_named(interface: Interface, method: Any) -> Method:
    """Find a command or query by its function or its name."""
    name = getattr(method, "__name__", method)
    if not isinstance(name, str) or name not in interface.methods:
        known = ", ".join(interface.methods)
        raise UsageError(f"{interface.name} has no command or query {name!r}; it has {known}")
    return interface.methods[name]


def _keywords(call: ast.Call) -> dict[str, Any]:
    return {each.arg or "": _value(each.value) for each in call.keywords}


def _value(node: ast.expr) -> Any:
    match node:
        case ast.Call(func=ast.Name(id=name), args=[]) if name != "set":
            return _keywords(node)
        case ast.List(elts=items):
            return list(map(_value, items))
        case ast.Tuple(elts=items):
            return tuple(map(_value, items))
        case ast.Set(elts=items):
            try:
                return set(map(_value, items))
            except TypeError:  # dataclasses, which are still dicts here
                return list(map(_value, items))
        case ast.Dict(keys=keys, values=values):
            return {k and _value(k): _value(v) for k, v in zip(keys, values, strict=True)}
    text = ast.unparse(node)
    return float(text) if text in ("inf", "-inf", "nan") else ast.literal_eval(node)
