"""What a method's bytecode says about it, from which a worker chooses how to run it."""

import dis
import inspect
import re
from collections.abc import Callable, Container, Iterator
from functools import lru_cache
from itertools import pairwise
from types import CodeType, FunctionType
from typing import Any, Final

Path = tuple[str, ...]
"""The attributes that lead from an argument, or from a variable of a closure, to a value."""

MUTATORS: Final = frozenset(
    {
        *("append", "appendleft", "extend", "extendleft", "insert", "add", "update", "setdefault"),
        *("pop", "popleft", "popitem", "remove", "discard", "clear", "subtract"),
        *("sort", "reverse", "rotate", "move_to_end", "difference_update", "intersection_update"),
        *("resize", "take_bytes"),
    }
)
"""The methods that change a container."""

_MAKES: Final = ("BUILD_", "BINARY_OP", "BINARY_SLICE", "END_FOR")
_OPERANDS_MAX: Final = 4
_VARIABLES: Final = re.compile("(LOAD|STORE)_(?:FAST|DEREF)")
_SUSPENDS: Final = frozenset({"GET_AWAITABLE", "GET_ANEXT"})
_OPERATORS: Final = ("getitem", "iter", "len", "contains", "bool", "str", "call", "getattr")
_READS: Final = (
    *("LOAD_FAST", "LOAD_ATTR", "BUILD_TUPLE", "RETURN_"),
    *("RESUME", "POP_TOP", "CALL_INTRINSIC_1", "RERAISE"),  # every coroutine has these
)


@lru_cache(maxsize=256)
def _instructions(code: CodeType) -> tuple[dis.Instruction, ...]:
    """Disassembling is most of the time that a worker takes to check its classes."""
    return tuple(dis.get_instructions(code))


def suspends(function: Callable[..., Any]) -> bool:
    """Whether an ``async`` function may suspend: it awaits, or its bytecode cannot be inspected."""
    code = getattr(function, "__code__", None)
    if code is None or hasattr(function, "__wrapped__"):
        return True
    return any(each.opname in _SUSPENDS for each in _instructions(code))


def is_getter(function: Callable[..., Any], fields: set[str]) -> bool:
    """Whether a method does nothing but return fields."""
    if suspends(function) or not fields.issuperset(function.__code__.co_names):
        return False
    return all(each.opname.startswith(_READS) for each in dis.get_instructions(function))


def code_reached(
    function: Callable[..., Any], cls: type, modules: Container[str]
) -> list[CodeType]:
    """The code of a method, and of the methods and functions in ``modules`` that it names."""
    found, pending = dict[CodeType, None](), list[Any]([function])
    pending += [vars(base).get(f"__{name}__") for base in cls.__mro__ for name in _OPERATORS]
    for each in pending:  # grows meanwhile
        if issubclass(type(each), property):
            pending.append(each.fget)
        elif hasattr(type(each), "__get__") and type(each) is not FunctionType:
            pending += [getattr(each, name, None) for name in ("func", "__wrapped__")]
        elif type(each) is FunctionType and type(inner := inspect.unwrap(each)) is FunctionType:
            if inner.__code__ in found or not (each is function or inner.__module__ in modules):
                continue
            codes = list(_nested(inner.__code__))
            found.update(dict.fromkeys(codes))
            names = [name for code in codes for name in code.co_names]
            pending += map(inner.__globals__.get, names)
            own = names if "super" in names else _attributes_of_arguments(codes)
            pending += [vars(base).get(name) for base in cls.__mro__ for name in own]
    return list(found)


def _attributes_of_arguments(codes: list[CodeType]) -> list[str]:
    """The attributes that a function reads of its arguments, one of which may be the actor."""
    arguments = codes[0].co_varnames[: codes[0].co_argcount]
    return [
        second.argval
        for code in codes
        for first, second in pairwise(_instructions(code))
        if second.opname == "LOAD_ATTR" and first.argrepr.rpartition(" ")[2] in arguments
    ]


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for each in filter(inspect.iscode, code.co_consts):
        yield from _nested(each)


def private_names(codes: list[CodeType]) -> frozenset[str]:
    """The names in some code that begin with ``_``, also those that it gives to ``getattr``."""
    names = [it for code in codes for it in (*code.co_names, *code.co_consts) if type(it) is str]
    return frozenset(name for name in names if name.startswith("_"))


def called_names(codes: list[CodeType]) -> frozenset[str]:
    """The attributes that some code reads, except those of ``self`` and of its fields."""
    names, is_own = set(), False
    for each in (it for code in codes for it in _instructions(code)):
        if each.opname != "LOAD_ATTR":
            is_own = each.argrepr.rpartition(" ")[2] == "self"
        elif is_own:
            is_own = not each.argval.startswith("_")  # which may be a handle
        else:
            names.add(each.argval)
    return frozenset(names)


@lru_cache(maxsize=4096)
def changed_paths(code: CodeType, mutators: frozenset[str]) -> frozenset[Path]:
    """What some code evidently sets or mutates, other than globals and values that it makes.

    ``self.rows[0].n = 1`` gives ``("rows", "n")``, and ``rows.append(1)`` gives ``()``. This
    follows the stack and ignores jumps. A result has the path of its first operand.
    """
    arguments = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    variables: dict[str, Path | None] = dict.fromkeys((*arguments, *code.co_freevars), ())
    changed, stack = set[Path | None](), list[Path | None]()
    for each, following in pairwise(_instructions(code)):
        name, value = each.opname, each.argval
        stack[:0] = [None] * (_OPERANDS_MAX - len(stack))
        top, size = stack[-1], len(stack) + dis.stack_effect(each.opcode, each.arg, jump=False)
        if actions := _VARIABLES.findall(name):  # some instructions are for two at once
            for action, it in zip(actions, value if type(value) is tuple else [value], strict=True):
                if action == "LOAD":
                    stack.append(variables.get(it))
                else:
                    variables[it] = stack.pop()
        elif name in ("STORE_ATTR", "DELETE_ATTR") and top is not None:
            changed.add((*top, value))
        elif name in ("STORE_SUBSCR", "DELETE_SUBSCR", "STORE_SLICE"):
            changed.add(stack[-3 if name == "STORE_SLICE" else -2])
        elif name == "LOAD_ATTR" and top is not None:
            changed.add(top if value in mutators else None)
            stack[-1] = None if value.endswith("copy") else (*top, value)
        elif name == "COPY" and value <= len(stack):
            stack.append(stack[-value])
        elif name == "SWAP" and value <= len(stack):
            stack[-1], stack[-value] = stack[-value], top
        filler = top if name in ("GET_ITER", "FOR_ITER", "UNPACK_SEQUENCE") else None
        stack = (stack + [filler] * (size - len(stack)))[: max(size, 0)]
        if name.startswith(_MAKES) and each.argrepr != "[]":  # which is a subscript
            stack[-1:] = [None]
        if following.argrepr == "[]" and (name == "BUILD_SLICE" or type(value) is slice):
            stack[-2:] = [None, None]
        if following.argrepr in ("+=", "|=") and stack[-2:-1] == [()] and "LOAD_" not in name:
            changed.add(())
    return frozenset(path for path in changed if path is not None)


def is_public(path: Path) -> bool:
    """Whether a path leads through no ``_`` attribute."""
    return not any(name.startswith("_") for name in path)
