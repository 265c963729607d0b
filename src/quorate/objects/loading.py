"""Imports the classes that ``--objects`` or ``quorate worker`` names, such as ``shop:Stock``."""

import importlib
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

from quorate.errors import SettingsError
from quorate.objects.classes import ObjectClass, register
from quorate.objects.host import Host
from quorate.user_files import typed_path

_FILE_BYTES_MAX = 16 << 20


def load_classes(text: str) -> tuple[ObjectClass, ...]:
    """Import and register a list like ``shop.py:Stock,Orders,mail.queues:Outbox``.

    The check of the source does not refuse a class here; the caller must inspect ``findings``.

    Raises:
        SettingsError: a class cannot be found or replicated.
    """
    classes = tuple(register(cls, is_checked=False) for cls in import_classes(text))
    Host(classes)  # refuses two classes of one name
    return classes


def import_classes(text: str) -> Iterator[type]:
    """Import the classes in a list like ``shop.py:Stock,Orders``, without registering them.

    Raises:
        SettingsError: a class cannot be found.
    """
    where = ""
    for item in filter(None, map(str.strip, text.split(","))):
        module, _, name = map(str.strip, item.rpartition(":"))
        where = module or where
        if not where or not name.isidentifier():
            raise SettingsError(f"{item!r} is not like shop.py:Stock or shop:Stock")
        found = _import(where)
        cls = getattr(found, name, None)
        if not isinstance(cls, type):
            known = [
                key
                for key, each in vars(found).items()
                if isinstance(each, type) and each.__module__.startswith(found.__name__)
            ]
            raise SettingsError(
                f"{where} has no class {name}; it has: {', '.join(known) or 'none'}"
            )
        yield cls


def _import(where: str) -> ModuleType:
    file = typed_path(where).resolve() if where.endswith(".py") else None
    if file is not None and not file.is_file():
        raise SettingsError(f"there is no file {file}")
    if file is not None and file.stat().st_size > _FILE_BYTES_MAX:
        raise SettingsError(f"{file} is larger than the limit of {_FILE_BYTES_MAX >> 20} MiB")
    # Last, so that a file there cannot replace a module of the node itself.
    directory = str(file.parent if file else Path.cwd())
    if directory not in sys.path:
        sys.path.append(directory)
    try:
        module = importlib.import_module(file.stem if file else where)
    except (Exception, SystemExit) as error:
        frames = [f for f in traceback.extract_tb(error.__traceback__) if f.name == "<module>"]
        place = f" ({frames[-1].filename}:{frames[-1].lineno})" if frames else ""
        raise SettingsError(
            f"cannot import {where}: {type(error).__name__}: {error}{place}"
        ) from None
    if file is not None and Path(getattr(module, "__file__", None) or "").resolve() != file:
        raise SettingsError(f"{where} has the name of another module, {module!r}; rename the file")
    return module
