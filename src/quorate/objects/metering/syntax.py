"""Small tools for reading and building syntax trees."""

import ast
import operator
from collections.abc import Iterator
from typing import Any, Final

Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

_LITERAL: Final[dict[type, Any]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Pow: operator.pow,
    ast.LShift: operator.lshift,
}


def changed[N: ast.AST](node: N, **fields: Any) -> N:
    """Return a shallow copy of a syntax node with the given fields replaced."""
    new = ast.AST.__new__(type(node))  # five times as fast as ``copy.copy``
    vars(new).update(vars(node), **fields)
    return new


def placed(new: Any, old: Any) -> Any:
    """Copy the source position of ``old`` to ``new`` and its children, where they have none."""
    if not hasattr(new, "lineno"):
        if "lineno" in new._attributes:  # noqa: SLF001 - documented by ast
            ast.copy_location(new, old)
        for child in ast.iter_child_nodes(new):
            placed(child, old)
    return new


def variable(name: str) -> ast.Name:
    """Build the syntax node that reads the variable ``name``."""
    return ast.Name(name, ast.Load())


def attribute(value: ast.expr, name: str) -> ast.Attribute:
    """Build the syntax node for ``value.name``."""
    return ast.Attribute(value, name, ast.Load())


def assignment(name: str, value: ast.expr) -> ast.Assign:
    """Build the syntax node for ``name = value``."""
    return ast.Assign([ast.Name(name, ast.Store())], value)


def deletion(name: str) -> ast.Delete:
    """Build the syntax node for ``del name``."""
    return ast.Delete([ast.Name(name, ast.Del())])


def is_none(value: ast.expr) -> ast.Compare:
    """Build the syntax node for ``value is None``."""
    return ast.Compare(value, [ast.Is()], [ast.Constant(None)])


def in_scope(nodes: list[Any]) -> Iterator[ast.AST]:
    """Yield the nodes and their descendants, without entering nested functions and classes."""
    for node in nodes:
        yield node
        if not isinstance(node, Function | ast.ClassDef):
            yield from in_scope(list(ast.iter_child_nodes(node)))


def has(nodes: list[Any], *kinds: type) -> bool:
    """Whether ``nodes`` contain one of these node types, outside nested functions and classes."""
    return any(isinstance(node, kinds) for node in in_scope(nodes))


def literal(node: ast.AST) -> int | None:
    """The value of small arithmetic on integer literals, such as ``2**63 - 1``."""
    if isinstance(node, ast.Constant):
        return node.value if type(node.value) is int else None
    if isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.USub):
        value = literal(node.operand)
        return None if value is None else -value
    if not isinstance(node, ast.BinOp) or type(node.op) not in _LITERAL:
        return None
    left, right = literal(node.left), literal(node.right)
    if left is None or right is None or max(abs(left), abs(right)) >> 128:
        return None
    if isinstance(node.op, (ast.Pow, ast.LShift)) and not 0 <= right <= 128:
        return None
    return int(_LITERAL[type(node.op)](left, right))
