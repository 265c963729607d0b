"""Values as msgpack, with the same bytes on every node.

Dicts keep their order, which programs can observe; sets are sorted. Annotations restore the types
of *typed* values. *Untyped* values carry tuples, sets and deques as msgpack extensions, and may not
contain anything else that would come back as another type.
"""

import dataclasses
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from itertools import chain
from typing import Any, Final, get_args, get_origin, get_type_hints, is_typeddict

import msgspec
from msgspec import inspect as info
from msgspec import msgpack

from quorate.objects.mappings import FROZEN

encode: Final = msgpack.encode

UNFIT: Final = (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError)
"""What encoding or decoding raises for a value that does not fit."""

SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
EXTENSIONS: Final = (tuple, set, frozenset, deque)  # the position is the code

DEPTH_MAX: Final = 64
_NOT_NESTING: Final = bytes({*range(256)} - {*range(0x80, 0xA0), *range(0xDC, 0xE0)})


def ordered(value: Any) -> Any:
    """Prepare an annotated value for deterministic encoding: sort its sets at every depth."""
    if type(value) in SCALARS:
        return value
    if isinstance(value, (dict, FROZEN)):
        return {_ordered_key(key): ordered(each) for key, each in value.items()}
    if isinstance(value, (list, tuple)):
        return tuple(map(ordered, value))
    if isinstance(value, (set, frozenset)):
        return tuple(sorted(map(ordered, value), key=encode))
    if dataclasses.is_dataclass(value):
        return {each.name: ordered(getattr(value, each.name)) for each in dataclasses.fields(value)}
    if isinstance(value, msgspec.Struct):
        raise TypeError("a msgspec.Struct cannot be replicated; use a dataclass")
    return value


def _ordered_key(key: Any) -> Any:
    if isinstance(key, frozenset):
        return tuple(sorted(map(_ordered_key, key), key=encode))
    return tuple(map(_ordered_key, key)) if isinstance(key, tuple) else key


def tagged(value: Any) -> Any:
    """Prepare an unannotated value for encoding: wrap tuples, sets and deques in extensions.

    Raises:
        TypeError: a part of the value would be decoded as another type.
    """
    kind = type(value)
    if kind in SCALARS or (kind is datetime and value.tzinfo):
        return value
    if kind is dict:
        return {_plain_key(key): tagged(each) for key, each in value.items()}
    if kind is list:
        return list(map(tagged, value))
    if kind not in EXTENSIONS:
        raise TypeError(f"a {kind.__name__} cannot be encoded without an annotation")
    items = list(map(tagged, value))
    if kind in (set, frozenset):
        items.sort(key=encode)
    arguments = [items, value.maxlen] if kind is deque else [items]
    return msgpack.Ext(EXTENSIONS.index(kind), encode(arguments))


def _plain_key(key: Any) -> Any:
    if type(key) is tuple:
        return tuple(map(_plain_key, key))
    if type(key) not in SCALARS:
        raise TypeError(f"a {type(key).__name__} cannot be a key without an annotation")
    return key


def _untag(code: int, data: memoryview) -> Any:
    if not 0 <= code < len(EXTENSIONS):
        raise ValueError(f"unknown msgpack extension {code}")
    return EXTENSIONS[code](*decode(data))


def decoder(hint: Any = Any) -> msgpack.Decoder[Any]:
    """Return a msgpack decoder that validates values against the annotation ``hint``."""
    return msgpack.Decoder(hint, ext_hook=_untag)


decode: Final = decoder().decode


def check_depth(data: bytes) -> None:
    """Refuse deep nesting. Python's own limit depends on the stack, so it differs by node."""
    if len(data.translate(None, _NOT_NESTING)) <= DEPTH_MAX:  # bytes that can begin a container
        return
    level = [decode(data)]
    for _ in range(DEPTH_MAX):
        level = [
            inner
            for each in level
            if isinstance(each, (dict, list, *EXTENSIONS))
            for inner in (chain(each, each.values()) if isinstance(each, dict) else each)
            if type(inner) not in SCALARS
        ]
        if not level:
            return
    raise ValueError(f"a value is nested more than {DEPTH_MAX} levels deep")


def is_recursive(hint: Any) -> bool:
    """Whether values of this type can be nested without limit."""
    return any(path.endswith("...") for path, _ in walk_hint(hint, ""))


def walk_hint(hint: Any, where: str, above: tuple[Any, ...] = ()) -> Iterator[tuple[str, Any]]:
    """Yield ``(path, annotation)`` for ``hint`` and each annotation in it, innermost first."""
    if hint in above:
        yield f"{where}...", hint
        return
    origin = get_origin(hint) or hint
    if dataclasses.is_dataclass(origin) or is_typeddict(origin) or hasattr(origin, "_fields"):
        for name, inner in field_hints(origin).items():
            yield from walk_hint(inner, f"{where}.{name}", (*above, hint))
    for inner in get_args(hint):
        if isinstance(inner, type) or get_origin(inner):
            is_container = hasattr(origin, "__len__")
            yield from walk_hint(inner, where + "[]" * is_container, (*above, hint))
    yield where, hint


def field_hints(cls: Any) -> dict[str, Any]:
    """Return the field annotations of a dataclass, TypedDict or NamedTuple, by name."""
    hints = get_type_hints(cls)
    if dataclasses.is_dataclass(cls):
        return {each.name: hints[each.name] for each in dataclasses.fields(cls)}
    return hints


def why_unfit(hint: Any, where: str, *, may_be_any: bool) -> str:
    """Which part of an annotation cannot be encoded, and why; empty if all can."""
    for path, leaf in walk_hint(hint, where):
        shown = leaf.__name__ if isinstance(leaf, type) else str(leaf)
        try:
            found = info.type_info(leaf)
            decoder(leaf)
        except (TypeError, RuntimeError) as error:  # the latter for ``takes_self`` of attrs
            return f"{path}: {shown} cannot be encoded: {error}"
        if isinstance(found, (info.CustomType, info.StructType)):
            return f"{path}: {shown} cannot be encoded; use dataclasses, lists, dicts and sets"
        if isinstance(found, info.DictType) and isinstance(found.key_type, info.DataclassType):
            return f"{path}: a dataclass cannot be a key; use a tuple or a NamedTuple"
        is_bare = isinstance(found, (info.CollectionType, info.DictType)) and not get_args(leaf)
        if (leaf is Any or is_bare) and not may_be_any:
            return f"{path}: {shown} does not say what to decode; write a type like list[str]"
    return ""
