"""Finds references into an actor's fields from outside them: from ``_`` attributes, or globals.

An undo replaces the fields by copies. An index in a ``_`` attribute would then lead to values that
nobody saves. A value that the fields share with a global would carry changes to other actors.
"""

import asyncio
import gc
import sys
import weakref
from collections import Counter, deque
from collections.abc import Container, Iterable, Sequence
from contextvars import Context
from enum import Enum
from itertools import islice
from logging import Logger
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any, Final

from quorate.objects.values import format as f
from quorate.objects.values.records import Catalog

_LIBRARY_DEPTH_MAX: Final = 3
"""Enough for a library's cache or sorted list; a connection would lead on to the whole process."""
_OPAQUE: Final = (
    *(type, ModuleType, CodeType, FrameType, Context, Logger, Enum),
    *(asyncio.AbstractEventLoop, asyncio.Handle),
)
_ORDERED: Final = frozenset({list, tuple, deque, *f.MAPPINGS})
_SAMPLE: Final = 8
_CONTAINERS: Final = frozenset({"builtins", "collections", "functools", "types", "weakref"})


class Aliases:
    """Follows references among the values of one actor class.

    Attributes:
        indexes: the ``_`` attributes that have led into the fields of some actor. They count as
            such even when they are empty, as a failed command may have emptied them.
    """

    def __init__(self, catalog: Catalog) -> None:
        records = [each for each in catalog.by_class.values() if each.kind != f.MEMBER]
        self._catalog, self.indexes = catalog, set[str]()
        self._frozen = {it.cls: it for it in records if it.is_value or it.kind == f.NAMED_TUPLE}
        self._holders = {*f.TAGS, bytearray, *(each.cls for each in records)}
        self._mutable = self._holders - {tuple, frozenset, *self._frozen}

    def references_in(self, fields: Iterable[Any]) -> list[Any]:
        """The mutable values in some fields, each as often as the fields refer to it."""
        holders, mutable, frozen = self._holders, self._mutable, self._frozen
        found: list[Any] = []
        seen = set(self._catalog.labels)
        while level := [each for each in fields if type(each) in holders]:
            found += [each for each in level if type(each) in mutable]
            new = {key: each for each in level if (key := id(each)) not in seen}
            seen.update(new)
            fields = gc.get_referents(*[it for it in new.values() if type(it) not in frozen])
            for each in new.values() if frozen else ():
                if type(each) in frozen:  # its ``__dict__`` is not mutable
                    fields += frozen[type(each)].state(each).values()
        return [each for each in found if id(each) not in self._catalog.labels]

    def has_global(self, references: Sequence[Any]) -> bool:
        """Whether one of these values was in the user's modules when the worker started."""
        return not self._catalog.mutable_globals.keys().isdisjoint(map(id, references))

    def globals(self) -> list[Any]:
        """What the user's modules hold now, such as a cached function."""
        found = [it for module in self._catalog.modules for it in list(vars(module).items())]
        return [value for name, value in found if not name.startswith("__")]

    def reaches(
        self, values: Iterable[Any], targets: Container[int], actor: Any, *, is_sampled: bool
    ) -> bool:
        """Whether ``values`` lead to an id in ``targets``, without passing through ``actor``.

        ``is_sampled``: look only at both ends of large containers, as an index is uniform.
        """
        pending, seen = [(each, 0) for each in values], {id(actor)}
        for value, depth in pending:  # grows meanwhile
            kind = type(value)
            if id(value) in targets:
                return True
            if id(value) in seen or issubclass(kind, _OPAQUE):
                continue
            seen.add(id(value))
            package = str(kind.__module__).partition(".")[0]
            is_library = package not in _CONTAINERS and not self._catalog.is_own(kind)
            if is_library and (package == "quorate" or depth >= _LIBRARY_DEPTH_MAX):
                continue
            if kind is FunctionType:  # not its globals
                inner = [value.__closure__, value.__defaults__, value.__kwdefaults__]
            elif issubclass(kind, weakref.ref):
                inner = [value()]
            elif issubclass(kind, asyncio.Future):  # a task that still runs can save nothing
                inner = gc.get_referents(value) if value.done() else []
            elif is_sampled and kind in _ORDERED and len(value) > 2 * _SAMPLE:
                items = value.items() if kind in f.MAPPINGS else value
                inner = [*islice(items, _SAMPLE), *islice(reversed(items), _SAMPLE)]
            else:
                inner = gc.get_referents(value)
            pending += [(it, depth + is_library) for it in inner if type(it) not in f.SCALARS]
        return False


def has_other_references(references: Sequence[Any]) -> bool:
    """Whether anything but the fields and this list refers to a value of ``references_in``."""
    counts = Counter(map(id, references))
    values: list[Any] = [*{id(each): each for each in references}.values(), []]
    *found, overhead = map(sys.getrefcount, values)
    return sum(found) > len(found) * overhead + 2 * counts.total()
