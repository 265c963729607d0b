"""Inspects this process's classes and modules, for the rule in ``core/actors/identity.py``."""

from __future__ import annotations

import dataclasses
import sys
from functools import lru_cache
from importlib.util import find_spec
from itertools import accumulate
from pathlib import PurePath

from quorate.client.core.actors.identity import Description
from quorate.objects.declare import DROPS, PREVIOUS, declared_name, unversioned, version_of
from quorate.objects.interface import Interface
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


def is_gone(old: Description) -> bool:
    """Whether this program evidently no longer has a class. Imports nothing."""
    if not old.attribute:
        return False
    found = [
        getattr(module, old.attribute, None)
        for name, module in list(sys.modules.items())
        if is_same_module(_import_name(name), old.module)
    ]
    if found:
        classes = [each for each in found if isinstance(each, type)]
        return all((declared_name(it) or unversioned(it.__name__)) != old.name for it in classes)
    names = accumulate(old.module.split("."), "{}.{}".format)
    try:
        return find_spec(next(name for name in names if name not in sys.modules)) is None
    except (ImportError, ValueError):
        return True


def _import_name(name: str) -> str:
    """The name under which other programs import a module, even if this one runs it."""
    if name not in ("__main__", "__mp_main__"):
        return name
    module = sys.modules.get(name)
    spec, file = getattr(module, "__spec__", None), getattr(module, "__file__", None)
    return str(spec.name) if spec else PurePath(file or name).stem
