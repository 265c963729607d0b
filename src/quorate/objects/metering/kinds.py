"""Classifies classes and functions by whether the meter can observe what they do."""

import abc
import builtins
import enum
import re
import typing
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache
from types import (
    FunctionType,
    GetSetDescriptorType,
    MemberDescriptorType,
    NoneType,
    SimpleNamespace,
)
from typing import Any, Final
from uuid import UUID

from quorate import errors
from quorate.objects.context import HERE

MISSING: Final[Any] = object()

OWN_FILES: Final[set[str]] = set()
"""The files of all instrumented classes."""

KEYS: Final[Any] = type({}.keys())
VALUES: Final[Any] = type({}.values())
ITEMS: Final[Any] = type({}.items())
SIZED: Final = frozenset(
    (str, bytes, bytearray, list, tuple, deque, dict, OrderedDict, set, frozenset)
) | {KEYS, VALUES, ITEMS}
SCALARS: Final = frozenset(
    (NoneType, bool, int, float, complex, str, bytes, range, Decimal, Fraction, UUID, re.Pattern)
) | {date, datetime, time, timedelta, timezone}

_FAMILIES: Final = SIZED | {int, range, Decimal, Fraction}
_KNOWN_BASES: Final = frozenset(
    (
        *(SIZED | SCALARS),
        *(object, defaultdict, Counter, SimpleNamespace, abc.ABC, typing.Generic, typing.Protocol),
        *(enum.Enum, enum.ReprEnum, enum.IntEnum, enum.StrEnum, enum.Flag, enum.IntFlag),
        *(type(getattr(OrderedDict(), view)()) for view in ("keys", "values", "items")),
        *(
            each
            for module in (builtins, errors)
            for each in vars(module).values()
            if isinstance(each, type) and issubclass(each, BaseException)
        ),
    )
)
_INERT: Final = frozenset(
    (
        *("__doc__", "__annotate__", "__annotate_func__", "__class_getitem__", "__subclasshook__"),
        *("__init_subclass__", "__attrs_init_subclass__", "__signature__", "__orig_class__"),
    )
)
"""Members that no operation on an instance runs. Some exist in some versions of Python only."""

_FIELDS: Final = (
    MemberDescriptorType,
    GetSetDescriptorType,
    type(vars(namedtuple("Pair", "first"))["first"]),  # noqa: PYI024
)
_GENERATED: Final = re.compile(
    r"(dataclasses|reprlib|enum|typing|attr\._make):.*|collections:namedtuple\..*"
    r"|functools:_.._from_.."
)


_CACHES: Final[list[Any]] = []


def cached[T](function: Callable[..., T]) -> Callable[..., T]:
    """Decorator: cache a function's results until ``clear_caches`` is called."""
    _CACHES.append(cache := lru_cache(maxsize=8192)(function))
    return cache


def clear_caches() -> None:
    """Clear the cached classifications, which instrumenting more functions makes stale."""
    for cache in _CACHES:
        cache.cache_clear()


def is_instrumented(function: Any) -> bool:
    """Whether ``function`` has been rewritten to report its steps and changes to the meter."""
    if type(function) is not FunctionType:
        return False
    constants = function.__code__.co_consts
    return bool(constants) and constants[-1] is HERE


def is_generated(function: Any) -> bool:
    """Whether ``function`` is a method that dataclasses, attrs, namedtuple or enum provide."""
    if type(function) is not FunctionType:
        return False
    code = function.__code__
    if code.co_filename.startswith("<attrs generated"):
        return True
    if code.co_filename == "<string>":
        is_tuple = function.__globals__.get("__name__", "").startswith("namedtuple_")
        return is_tuple or code.co_qualname.startswith("__create_fn__.")
    origin = f"{function.__globals__.get('__name__')}:{code.co_qualname}"
    return bool(_GENERATED.fullmatch(origin)) and code.co_filename not in OWN_FILES


def member(cls: type, name: str) -> Any:
    """Look up a class attribute along the MRO without running descriptors; else MISSING."""
    for base in cls.__mro__:
        if name in vars(base):
            return vars(base)[name]
    return MISSING


@cached
def builtin_base(cls: type) -> Any:
    """The built-in container or number that a class is or derives from; else None."""
    return next((base for base in cls.__mro__ if base in _FAMILIES), None)


def is_scalar(value: Any) -> bool:
    """Whether the value is known to be deeply immutable."""
    if type(value) in SCALARS:
        return True
    if type(value) is tuple or type(value) is frozenset:
        return len(value) <= 64 and all(map(is_scalar, value))
    return isinstance(value, (enum.Enum, tzinfo))


@cached
def is_transparent(cls: type) -> bool:
    """Whether attribute access and operators on instances of ``cls`` cannot bypass the journal.

    Methods with ordinary names do not matter: each call of one is checked when it happens.
    """
    return all(
        _is_harmless(name, value, base)
        for base in cls.__mro__
        if base not in _KNOWN_BASES
        for name, value in list(vars(base).items())
        if name not in _INERT
    )


def _is_harmless(name: str, value: Any, owner: type) -> bool:
    if name in ("__del__", "__getattribute__"):
        return False
    if isinstance(value, (staticmethod, classmethod)):
        value = value.__func__
    if isinstance(value, (property, enum.property)):
        parts = (value.fget, value.fset, value.fdel)
        return all(part is None or is_instrumented(part) for part in parts)
    if type(value) is owner or isinstance(value, (type, *_FIELDS)):
        return True
    if name.startswith("__") and name.endswith("__") and callable(value):
        if is_instrumented(value):
            return True
        if is_generated(value):  # attrs runs any hook of the user's in its __setattr__
            return not value.__code__.co_qualname.startswith("_ClassBuilder.add_setattr")
        # Such as `__hash__ = object.__hash__`; another name could turn a read into a change.
        return any(value is getattr(base, name, None) for base in owner.__mro__ if _is_known(base))
    return callable(value) or not hasattr(type(value), "__get__") or is_transparent(type(value))


def _is_known(cls: type) -> bool:
    return cls in _KNOWN_BASES


IN_DICT: Final = "in the instance's dict"
IN_CODE: Final = "wherever an instrumented setter puts it"
UNSEEN: Final = "unknown"


@cached
def place_of(cls: type, name: str) -> Any:
    """Return where assigning this attribute writes: IN_DICT, IN_CODE, UNSEEN, or a slot."""
    if not is_transparent(cls):
        return UNSEEN
    found = member(cls, name)
    if type(found) is MemberDescriptorType:
        return found if found.__objclass__ not in _KNOWN_BASES else UNSEEN
    if type(found) is GetSetDescriptorType:
        return UNSEEN
    if hasattr(type(found), "__set__") or hasattr(type(found), "__delete__"):
        return IN_CODE
    return IN_DICT if cls.__dictoffset__ else IN_CODE  # without a dict, the store fails


def fields_of(value: Any) -> list[Any]:
    """The values in an instance's dict and slots."""
    found = list(getattr(value, "__dict__", {}).values())
    for base in type(value).__mro__:
        if "__slots__" in vars(base):
            slots = [k for k, v in vars(base).items() if type(v) is MemberDescriptorType]
            found += [getattr(value, name, None) for name in slots]
    return found
