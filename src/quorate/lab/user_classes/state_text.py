"""Describes any Python value as text that is the same in every process, and compares such texts.

The order of sets and the addresses of objects are left out. Fields only explain a failure and
never cause one: a correct state machine may keep caches and statistics that differ between nodes.
"""

import re
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import Enum
from itertools import islice
from typing import Any, TypeAlias
from zlib import crc32

FIELDS_MAX = 2_000
"""Maximum number of values described in each attribute of a state machine."""
DEPTH_MAX = 12
TEXT_MAX = 60
DIFFERENCES_SHOWN = 3
_ORDER = "the order of "
_SCALARS = (int, str, bytes, float, bool, type(None))
_SEQUENCES = (list, tuple, deque)
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")

Fields: TypeAlias = dict[str, str]
"""Values by their path, such as ``accounts['ann']``."""


def is_standard(kind: type) -> bool:
    """Whether a class belongs to the standard library."""
    return kind.__module__.partition(".")[0] in sys.stdlib_module_names


def attributes_of(value: Any) -> dict[str, Any]:
    """The attributes of an instance; none for the standard library's, whose repr says more."""
    kind = type(value)
    if is_standard(kind) or isinstance(value, (type, Enum, BaseException, *_SCALARS, *_SEQUENCES)):
        return {}
    found = dict(getattr(value, "__dict__", {}))
    for base in kind.__mro__:
        for name in vars(base).get("__slots__", ()):
            if not name.startswith("__"):
                with suppress(AttributeError):
                    found[name] = getattr(value, name)
    return found


def text_of(value: Any, around: tuple[int, ...] = ()) -> str:
    """Like ``repr``, with sets and dicts sorted and without addresses."""
    try:
        return _text(value, around)
    except Exception:  # a repr that raises, as that of a very large int does
        return hex(value) if isinstance(value, int) else f"<{type(value).__name__}>"


def _text(value: Any, around: tuple[int, ...]) -> str:
    if isinstance(value, _SCALARS):
        return repr(value)
    if id(value) in around or len(around) > DEPTH_MAX:
        return "..."
    around = (*around, id(value))
    if isinstance(value, Mapping):
        pairs = (f"{text_of(key, around)}: {text_of(item, around)}" for key, item in value.items())
        return f"{{{', '.join(sorted(pairs))}}}"
    if isinstance(value, (set, frozenset)) and value:
        return f"{{{', '.join(sorted(text_of(item, around) for item in value))}}}"
    if isinstance(value, _SEQUENCES):
        items = ", ".join(text_of(item, around) for item in value)
        return f"({items})" if isinstance(value, tuple) else f"[{items}]"
    if is_dataclass(type(value)):
        names = [field.name for field in fields(value) if field.compare]
    else:
        text, names = _ADDRESS.sub("", repr(value)), list(attributes_of(value))
        if "{" not in text or not names:  # with a brace, it may show the order of a set
            return text
    items = ", ".join(f"{name}={text_of(getattr(value, name, None), around)}" for name in names)
    return f"{type(value).__name__}({items})"


def clip(text: str, size: int = TEXT_MAX) -> str:
    """Shorten a text; a checksum keeps different texts different."""
    if len(text) <= size:
        return text
    return f"{text[: size - 13]}...({crc32(text.encode(errors='replace')):08x})"


def common_length(one: str, other: str) -> int:
    """The number of characters with which both texts begin."""
    pairs = enumerate(zip(one, other, strict=False))
    return next((index for index, (a, b) in pairs if a != b), min(len(one), len(other)))


def contrast(one: str, other: str) -> tuple[str, str]:
    """Shorten two texts so that their first difference shows."""
    same = common_length(one, other)
    if same > TEXT_MAX // 2 and max(len(one), len(other)) > TEXT_MAX:
        one, other = (f"...{text[same - TEXT_MAX // 3 :]}" for text in (one, other))
    return clip(one), clip(other)


def fields_of(state_machine: Any) -> Fields:
    """Everything that a state machine holds."""
    found: Fields = {}
    for name, value in attributes_of(state_machine).items():
        found |= leaves_of(name, value, (id(state_machine),))
    return found


def leaves_of(name: str, value: Any, around: tuple[int, ...] = ()) -> Fields:
    """Everything that one variable holds."""
    try:
        return dict(islice(_leaves(name, value, around), FIELDS_MAX))
    except Exception:  # a proxy, or an object that is still being built
        return {name: f"<{type(value).__name__}>"}


def _leaves(path: str, value: Any, around: tuple[int, ...]) -> Iterator[tuple[str, str]]:
    if isinstance(value, _SCALARS) or id(value) in around or len(around) > DEPTH_MAX:
        yield path, clip(text_of(value, around))
        return
    inside = (*around, id(value))
    if isinstance(value, Mapping):
        for key, item in value.items():
            yield from _leaves(f"{path}[{clip(text_of(key))}]", item, inside)
        yield _ORDER + path, clip(text_of(list(value)))
    elif isinstance(value, _SEQUENCES) and not _is_short(value):
        for position, item in enumerate(value):
            yield from _leaves(f"{path}[{position}]", item, inside)
    elif attributes := attributes_of(value):
        for name, item in attributes.items():
            yield from _leaves(f"{path}.{name}", item, inside)
    else:
        yield path, clip(text_of(value, around))


def _is_short(items: Any) -> bool:
    return len(items) <= 8 and all(isinstance(item, _SCALARS) for item in items)


def parts_of(name: str, value: Any) -> Iterator[tuple[str, Any]]:
    """A value and the first of those inside it, each with the attribute that leads to it."""
    pending, seen = [(name, value)], {id(value)}
    for outer, it in islice(pending, FIELDS_MAX):
        yield outer, it
        inner = list(attributes_of(it).items())
        if isinstance(it, (dict, *_SEQUENCES)):
            items = it.values() if isinstance(it, dict) else it
            inner += [(outer, each) for each in islice(items, FIELDS_MAX)]
        pending += [pair for pair in inner if id(pair[1]) not in seen]
        seen.update(id(each) for _, each in inner)


def differences(one: Fields, other: Fields, form: str) -> list[str]:
    """A line for each of the first fields that differ; ``form`` places path and both values."""
    paths = [path for path in one | other if one.get(path) != other.get(path)]
    paths = [path for path in paths if not path.startswith(_ORDER)] or paths
    lines = [
        form.format(path, one.get(path, "missing"), other.get(path, "missing"))
        for path in paths[:DIFFERENCES_SHOWN]
    ]
    if len(paths) > DIFFERENCES_SHOWN:
        lines[-1] += f" (and {len(paths) - DIFFERENCES_SHOWN} more)"
    return lines
