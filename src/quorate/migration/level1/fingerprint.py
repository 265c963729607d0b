"""The fingerprint of a class at feature level 1: a hash of the syntax trees that calls can run."""

import ast
from collections.abc import Iterator
from hashlib import blake2b
from typing import Any

from quorate.objects.declare import unversioned
from quorate.objects.source import UNKNOWN, Source, Unit, constant_of


def fingerprint_of(source: Source) -> int:
    """Return a 63-bit hash of the code, ignoring formatting, comments and version suffixes."""
    tokens = [word for unit in source.units for word in _tokens(unit.tree, unit, source.cls)]
    text = " ".join([*tokens, *filter(None, map(constant_of, source.values))])
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest()) >> 1


def _tokens(node: Any, unit: Unit, cls: type) -> Iterator[str]:
    """Serialize a syntax tree; unlike ``ast.dump``, identically in every Python version."""
    if isinstance(node, list):
        for each in node:
            yield from _tokens(each, unit, cls)
    elif not isinstance(node, ast.AST):
        yield ascii(node)
    elif isinstance(node, ast.Name) and unit.resolve(node) is not UNKNOWN:
        yield "@" if unit.resolve(node) is cls else unversioned(node.id)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        yield f"({type(node).__name__}"
        for name, value in sorted(ast.iter_fields(node)):
            if isinstance(node, ast.JoinedStr):
                value = [each for each in value if getattr(each, "value", None) != ""]
            if value not in (None, []) and not (node is unit.tree and name == "name"):
                yield name
                yield from _tokens(value, unit, cls)
        yield ")"
