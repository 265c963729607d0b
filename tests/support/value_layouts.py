"""Layouts of classes that a test gives as text. Each text is a module of another name."""

from __future__ import annotations

import importlib.util
import sys
from collections import deque
from collections.abc import Iterator
from enum import Enum
from itertools import count
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from quorate.objects.declare import PREVIOUS
from quorate.objects.values import Layout

HEAD = """\
import abc, enum, functools, http, logging, socket, typing
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address
from pathlib import PurePosixPath
from typing import *
from collections import Counter, OrderedDict
from uuid import UUID
import msgspec
from quorate.objects.declare import drops, upgrades, version
def made(factory): return field(default_factory=factory)
"""
_NUMBERS = count()


def box(*members: str) -> str:
    """The text of a dataclass ``Box``."""
    return "@dataclass\nclass Box:\n" + "".join(f"    {each}\n" for each in members)


class Load:
    """Returns the layout of the class ``Box`` in a text, and keeps the last one and its module."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.names = directory, []
        self.module: Any = None

    def __call__(self, text: str) -> Layout:
        name = f"layouts_{next(_NUMBERS)}"
        file = self.directory / name / "boxes.py"
        file.parent.mkdir()
        file.write_text(HEAD + text)
        spec = importlib.util.spec_from_file_location(name, file)
        self.module = sys.modules[name] = importlib.util.module_from_spec(spec)
        self.names.append(name)
        spec.loader.exec_module(self.module)
        self.layout = _layout(self.module.Box, self.module)
        return self.layout


def _layout(cls: type, module: ModuleType) -> Layout:
    previous = vars(cls).get(PREVIOUS)
    return Layout(cls, "Box", [module], previous and _layout(previous, module))


def picture(value: Any, seen: dict[int, int] | None = None) -> Any:
    """All that a program can see of a value: types, order, factories and shared references."""
    seen = {} if seen is None else seen
    kind = type(value)
    is_instance = kind.__module__.startswith(("layouts_", "quorate")) and not isinstance(
        value, Enum
    )
    if not (
        is_instance or isinstance(value, (list, tuple, set, frozenset, deque, dict, bytearray))
    ):
        return kind, repr(value)
    if not isinstance(value, (tuple, frozenset)):
        if id(value) in seen:
            return seen[id(value)]
        seen[id(value)] = len(seen)
    if isinstance(value, dict):
        factory = getattr(value, "default_factory", None)
        items = [(picture(key, seen), picture(each, seen)) for key, each in value.items()]
        return kind, factory and picture(factory()), items
    if isinstance(value, (set, frozenset)):
        value = sorted(value, key=lambda each: repr(picture(each)))
    elif is_instance and not isinstance(value, tuple):
        names = sorted({*getattr(value, "__dict__", ()), *getattr(kind, "__slots__", ())})
        names += [name for name in getattr(kind, "__dataclass_fields__", ()) if name not in names]
        names = sorted(it for it in names if hasattr(value, it) and it != "__orig_class__")
        return kind, [(name, picture(getattr(value, name), seen)) for name in names]
    return kind, getattr(value, "maxlen", None), [picture(each, seen) for each in value]


@pytest.fixture
def load(tmp_path: Path) -> Iterator[Load]:
    loader = Load(tmp_path)
    yield loader
    for name in loader.names:
        del sys.modules[name]
