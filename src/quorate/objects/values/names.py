"""Decides which class of this code is meant by a name that other code has written.

A class is written with its name and a *stamp*, which stored values may lack:

    stamp    its origin; those of the other classes of that name; ``^`` and the name of each base
             and, in a call, ``=`` and a hash of the fields of a plain class or a model
    origin   the module; then ``:`` and the class's name in the source, if that is another

Invariant: a class of another module is chosen only if no other class can be meant.
"""

import re
import sys
from collections.abc import Collection, Iterable
from typing import Any, Final

from quorate.objects.declare import declared_name, unversioned
from quorate.objects.own_files import MAIN_NAMES, importable_name

UNKNOWN: Final = "?"
"""The stamp of a class that was stored without one, by other code than this."""

_KEPT: Final = re.compile(r"^_kept\d+_|\._kept\d+_$")


class Identity:
    """The names of one class.

    Attributes:
        declared: what ``@named`` says, without a module.
        name, module: what is written.
        names, modules: what is understood: also those of the source, from before a ``@named``.
    """

    def __init__(self, cls: type) -> None:
        self.cls = cls
        spelling = cls.__qualname__.rpartition("<locals>.")[2]
        source = ".".join(map(unversioned, spelling.split(".")))
        module, _, self.declared = declared_name(cls).rpartition(":")
        self.name = self.declared.partition("#")[0] or _with_declared_parts(cls, source)
        self.module = module or _module_of(cls)
        self.names, self.modules = {self.name, source}, {self.module, _module_of(cls)}
        self.origin = self.module if spelling == self.name else f"{self.module}:{spelling}"
        self.is_versioned = spelling != source

    def stamp(self, others: Iterable[Identity]) -> str:
        """The stamp of this class, without bases, in code that has these classes."""
        rivals = {it.origin for it in others if self.name in it.names} - {self.origin}
        return ";".join([self.origin, *sorted(rivals)])


def _module_of(cls: type) -> str:
    name = cls.__module__
    if name in MAIN_NAMES and name in sys.modules:
        return importable_name(sys.modules[name]) or name
    return _KEPT.sub("", name)


def _with_declared_parts(cls: type, name: str) -> str:
    """Apply ``@named`` of the other classes in a name like ``Order.Line`` or ``Page[Item]``."""
    generic = vars(cls).get("__pydantic_generic_metadata__") or {}
    parts = [generic.get("origin"), *generic.get("args", ())]
    if "." in name and (module := sys.modules.get(cls.__module__)):
        parts.append(vars(module).get(cls.__qualname__.partition(".")[0]))
    for part in parts:
        if isinstance(part, type) and declared_name(part):
            name = re.sub(
                rf"\b{re.escape(unversioned(part.__name__))}\b", Identity(part).name, name
            )
    return name


class StoredName(str):
    """The name of a class as it was written, such as ``Created#2``, and what its stamp says."""

    def __new__(cls, name: str, _stamp: str = "") -> Any:
        return super().__new__(cls, name)

    def __init__(self, name: str, stamp: str = "") -> None:
        self.stamp, self.bare = stamp, name.partition("#")[0]
        self.origin, *rest = stamp.split(";")
        self.module = self.origin.partition(":")[0]
        self.rivals = {it for it in rest if it[:1] not in ("^", "=")}
        self.bases = [it[1:] for it in rest if it[:1] == "^"]

    def choose(self, known: Iterable[Identity], annotated: Collection[type] = ()) -> list[Identity]:
        """The class that is meant, or its versions; ``annotated`` are those of its annotation."""
        named = [it for it in known if self.bare in it.names]
        if self.stamp == UNKNOWN:
            found = [it for it in named if it.declared == self]
            if not found and len({it.module for it in named if not it.is_versioned}) < 2:
                found = named if self == self.bare or len(named) > 1 else []
        else:
            found = self._in_module([it for it in named if it.origin not in self.rivals])
        if not found or (annotated and not any(issubclass(it.cls, (*annotated,)) for it in found)):
            found = self._moved(named, annotated) or found
        spelling = self.origin.removeprefix(self.module)
        exact = [it for it in found if spelling and it.origin.endswith(spelling)]
        return exact or [it for it in found if it.cls in annotated] or found

    def _moved(self, named: list[Identity], annotated: Collection[type]) -> list[Identity]:
        taken = {it.partition(":")[0] for it in self.rivals} - {self.module}
        if taken or self.stamp == UNKNOWN or len({it.module for it in named}) > 1:
            named = [it for it in named if it.cls in annotated]
            if len(named) > 1:
                return []
        return [it for it in named if taken.isdisjoint(it.modules) and it.origin not in self.rivals]

    def _in_module(self, named: list[Identity]) -> list[Identity]:
        found = [it for it in named if it.module == self.module]
        found = found or [it for it in named if self.module in it.modules]
        if not found:
            found = [it for it in named if is_same_module(it.module, self.module)]
            return found if len({it.module for it in found}) == 1 else []
        return [it for it in found if it.name == self.bare] or found

    def to_declare(self, known: Iterable[Identity]) -> str:
        """What ``@named`` must say for a class to be chosen."""
        if self.stamp in ("", UNKNOWN):
            return str(self)
        is_shared = self.rivals or any(self.bare in it.names for it in known)
        return f"{self.module}:{self.bare}" if is_shared else self.bare


def is_same_module(one: str, other: str) -> bool:
    """One program may import as ``shop.payments`` what another calls ``payments``."""
    return one == other or one.endswith(f".{other}") or other.endswith(f".{one}")
