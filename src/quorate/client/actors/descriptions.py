"""Inspects this process's classes and modules for ``client/core/actors/identity.py``."""

import dataclasses
import sys
from collections.abc import Iterable
from functools import lru_cache
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from pathlib import Path

from quorate.client.core.actors.identity import Description
from quorate.objects.declare import DROPS, PREVIOUS, declared_name, unversioned, version_of
from quorate.objects.interface import Interface, interface_of
from quorate.objects.values.names import is_same_module


@lru_cache(maxsize=1024)
def description_of(interface: Interface) -> Description:
    """Describe an actor's class, or a caller's stub of one."""
    cls = each = interface.cls
    fields: dict[int, list[str]] = {}
    while each is not None:
        version = version_of(each)
        own = dataclasses.fields(each) if dataclasses.is_dataclass(each) else ()
        names = {it.name for it in own if it.name[0] != "_"}
        fields[version] = sorted(names.union(vars(each).get(DROPS, ())))
        each = vars(each).get(PREVIOUS)
    is_global = getattr(sys.modules.get(cls.__module__), cls.__name__, None) is cls
    return Description(
        interface.name,
        _import_name(cls.__module__),
        cls.__name__ if is_global else "",
        fields,
        sorted(interface.methods),
        is_named=bool(declared_name(cls)),
    )


class Program:
    """Looks for stored classes in the program of a worker of ``classes``. Imports nothing."""

    def __init__(self, classes: Iterable[type]) -> None:
        self.served = [description_of(interface_of(it, is_async=True)) for it in classes]

    def lacks(self, old: Description) -> bool:
        """Whether this program evidently no longer has a class."""
        if not old.attribute or any(old.name == each.name for each in self.served):
            return False
        found = _imported(old)
        return _spec_of(old.module) is None if found is None else not found


def _imported(old: Description) -> list[type] | None:
    """The classes that have the name and place of ``old``; None if its module is not imported."""
    found = [
        getattr(module, old.attribute, None)
        for name, module in list(sys.modules.items())
        if is_same_module(_import_name(name), old.module)
    ]
    classes = [each for each in found if isinstance(each, type)]
    named = [it for it in classes if (declared_name(it) or unversioned(it.__name__)) == old.name]
    return named if found else None


def _spec_of(module: str) -> ModuleSpec | None:
    """Find a module. ``find_spec`` alone would import its packages."""
    first, *others = module.split(".")
    try:
        spec = find_spec(first)
    except ImportError, ValueError:
        return None
    for name in others:
        folders = spec and spec.submodule_search_locations
        spec = PathFinder.find_spec(name, list(folders)) if folders else None
    return spec


def _import_name(name: str) -> str:
    """The name under which other programs import a module, even if this one runs it."""
    if name not in ("__main__", "__mp_main__"):
        return name
    module = sys.modules.get(name)
    spec, file = getattr(module, "__spec__", None), getattr(module, "__file__", None)
    return str(spec.name) if spec else Path(file or name).stem
