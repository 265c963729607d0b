"""Finds the values that the user's modules hold in globals, class attributes and defaults.

After ``self.plan = FREE``, the state shares an object with the module, and a node that loads the
saved state must behave the same. So an immutable instance is stored with a *label*, and decodes to
that same object. A state that shares any other such value is copied before the next call.
"""

import sys
from collections import deque
from collections.abc import Iterable
from enum import Enum
from hashlib import blake2b
from logging import Logger, RootLogger
from types import FunctionType, SimpleNamespace
from typing import Any, Final

from quorate.objects.mappings import MAPPINGS, items_of
from quorate.objects.values import format as f
from quorate.objects.values.format import DEPTH_MAX, SCALARS, Unfit
from quorate.objects.values.keys import Keys
from quorate.objects.values.leaves import LEAVES
from quorate.objects.values.records import Catalog, Record, is_standard, kind_of

_FLAT: Final = frozenset({*SCALARS, *LEAVES})
_SET_BYTES_MAX: Final = 1 << 24

Parts = Iterable[tuple[str, Any]]


def collect(catalog: Catalog) -> None:
    """Add the user's module-level values to a catalog. Call it before any command has run."""
    finder = _Finder(catalog)
    libraries = {it.__module__ for it in catalog.by_class if not is_standard(it)}
    others = [sys.modules.get(name) for name in sorted(libraries - catalog.stems.keys())]
    for module in filter(None, (*catalog.modules, *others)):
        finder.walk(_named(vars(module)))
    finder.walk((it.name, it.cls) for it in catalog.in_order())


def collect_loggers(catalog: Catalog, value: Any) -> None:
    """Allow clients to refer by name to the loggers that ``value`` contains."""
    _Finder(catalog, wants_loggers=True).walk([("", value)])


def _named(namespace: Any) -> Parts:
    """List a namespace's items, omitting ``_x_`` and ``__x__`` data, which varies by Python."""
    return [
        (name, it)
        for name, it in list(namespace.items())
        if type(name) is str and (type(it) is FunctionType or not name[:1] == name[-1:] == "_")
    ]


class _Finder:
    """Walks module-level values, and labels each constant with a hash of its first path."""

    def __init__(self, catalog: Catalog, *, wants_loggers: bool = False) -> None:
        self._catalog, self._wants_loggers = catalog, wants_loggers
        self._seen: dict[int, Any] = {}
        self._verdicts: dict[int, bool] = {}
        self._frozen: dict[Record, bool] = {}

    def walk(self, parts: Parts) -> None:
        catalog = self._catalog
        pending = [(b"", *each) for each in parts][::-1]
        while pending:
            label, step, it = pending.pop()
            kind = type(it)
            if kind in _FLAT:
                continue
            label = _label(label, step)
            if kind is Logger or kind is RootLogger:
                catalog.loggers[it.name] = it
            elif not self._wants_loggers:
                self._note(it, label)
            if id(it) not in self._seen:
                self._seen[id(it)] = it
                pending += [(label, *each) for each in self._parts(it)][::-1]

    def _note(self, it: Any, label: bytes) -> None:
        kind, catalog = type(it), self._catalog
        record = catalog.by_class.get(kind)
        if record is not None and record.kind != f.MEMBER and self._is_immutable(it, 0):
            while catalog.constants.setdefault(label, it) is not it:  # a name in two files
                label = _label(label, "#")
            catalog.labels.setdefault(id(it), label)
        elif kind is bytearray or kind in f.TAGS or (record and record.kind == f.RECORD):
            catalog.mutable_globals[id(it)] = it

    def _parts(self, it: Any) -> Parts:
        kind, catalog = type(it), self._catalog
        if issubclass(kind, type):
            if not (catalog.is_own(it) or it in catalog.by_class) or is_standard(it):
                return ()
            if issubclass(it, Enum):
                return list(it.__members__.items())
            defaults = catalog.by_class[it].constants if it in catalog.by_class else {}
            return [*defaults.items(), *_named(vars(it)), *(("^", b) for b in it.__bases__)]
        if kind in (staticmethod, classmethod):
            return [("", it.__func__)]
        if kind is FunctionType:
            return [*_numbered(it.__defaults__ or ()), *(it.__kwdefaults__ or {}).items()]
        if issubclass(kind, Enum):
            return _named(vars(it) | {"value": it._value_})
        if issubclass(kind, MAPPINGS):
            items = items_of(it)
            values = [(_step(key, at), each) for at, (key, each) in enumerate(items)]
            return [*values, *_numbered([key for key, _ in items], "key ")]
        if kind in (set, frozenset):
            try:
                return _numbered(Keys(catalog, _SET_BYTES_MAX).in_order(it))
            except Unfit:  # without an order they have no labels, so they are copied
                catalog.mutable_globals.update((id(each), each) for each in list(it))
                return ()
        if issubclass(kind, (list, tuple, deque)):
            return _numbered(list(it))
        if kind is SimpleNamespace:
            return _named(vars(it))
        if kind in catalog.by_class or (catalog.is_own(kind) and kind_of(kind) == f.RECORD):
            return _named((catalog.by_class.get(kind) or Record(kind)).state(it))
        return ()

    def _is_immutable(self, it: Any, depth: int) -> bool:
        kind = type(it)
        if kind in _FLAT or issubclass(kind, Enum):
            return True
        if id(it) not in self._verdicts:
            self._verdicts[id(it)] = False  # for a cycle
            record = self._catalog.by_class.get(kind)
            if record is not None and record not in self._frozen:
                self._frozen[record] = self._is_frozen(record)
            if depth < DEPTH_MAX and (
                self._frozen[record] if record else kind in (tuple, frozenset)
            ):
                is_tuple = record is None or record.kind == f.NAMED_TUPLE
                parts = list(it if record is None or is_tuple else record.state(it).values())
                is_bare = not (parts and record and record.is_plain)
                self._verdicts[id(it)] = is_bare and all(
                    self._is_immutable(each, depth + 1) for each in parts
                )
        return self._verdicts[id(it)]

    def _is_frozen(self, record: Record) -> bool:
        """Whether a class is frozen, or its instances are sentinels that never get attributes."""
        cls, catalog = record.cls, self._catalog
        if record.kind == f.NAMED_TUPLE:
            return True
        if not record.attributes:
            if not (record.is_plain and record.has_dict):
                return True
            known = {name for it in catalog.by_class.values() for name in it.attributes}
            return catalog.assigned <= known - {"*"}
        options = getattr(cls, "__dataclass_params__", None)
        if not (options.frozen if options else cls.__setattr__.__name__ == "_frozen_setattrs"):
            return False
        makers = {it.name for it in record.methods if it.name.endswith("init__")}
        first = {name for it in makers for name in record.set_in(it)}
        later = any(record.set_in(it.name) for it in record.methods if it.name not in makers)
        return not later and record.attributes <= {*record.fields, *first}


def _label(above: bytes, step: str) -> bytes:
    return blake2b(above + step.encode(errors="replace"), digest_size=8).digest()


def _numbered(values: Iterable[Any], prefix: str = "") -> Parts:
    return [(f"{prefix}{at}", it) for at, it in enumerate(values) if type(it) not in _FLAT]


def _step(key: Any, at: int) -> str:
    """Name a dict entry in a path: by key if possible, as edits are likely to shift positions."""
    if issubclass(type(key), Enum):
        return f"[{key._name_}]"
    is_plain = type(key) is str or (type(key) is int and key in f.INTS)
    return f"[{key}]" if is_plain else str(at)
