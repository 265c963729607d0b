"""Settings for replicated classes (docs/guides/objects.md)."""

import os
import re
from pathlib import Path
from typing import Final

from quorate.errors import SettingsError
from quorate.node.settings.setting import Setting
from quorate.storage.code_folder import CODE_NAME
lazy from quorate.node.objects.versions import file_of
lazy from quorate.objects.classes import ObjectClass
lazy from quorate.objects.loading import load_classes


def parse_classes(text: str) -> tuple[ObjectClass, ...]:
    """Import the classes in a list; ``check_sources`` comes next."""
    if text.strip() in ("", "none"):
        return ()
    return load_classes(text)


def check_sources(classes: tuple[ObjectClass, ...], *directories: Path) -> None:
    """Refuse a class with findings, unless one of these data directories keeps the same text.

    A stricter check in a later release must not lock a cluster out of its data.
    """
    for kind in classes:
        if not any(map(os.path.exists, (data / CODE_NAME / file_of(kind) for data in directories))):
            kind.check_source()


def check_retired(names: tuple[str, ...], classes: tuple[ObjectClass, ...]) -> None:
    """Refuse names that match none of the classes. An embedded member adds them later."""
    for name in names:
        if classes and all(kind.name != name for kind in classes):
            raise SettingsError(f"--retire-objects names {name}, which is not in --objects")


def _parse_names(text: str) -> tuple[str, ...]:
    items = tuple(item for item in map(str.strip, text.split(",")) if item not in ("", "none"))
    for item in items:
        if not re.fullmatch(r"\w+", item):
            raise SettingsError(f"{item!r} is not the name of a class")
    return items


OBJECT_SETTINGS: Final[tuple[Setting, ...]] = (
    Setting(
        "objects",
        parse_classes,
        "none",
        "MODULE:CLASS,...",
        "Python classes to replicate, such as shop.py:Stock or shop:Stock; the same on every node.",
    ),
    Setting(
        "retire_objects",
        _parse_names,
        "none",
        "CLASS,...",
        "Classes of --objects that the cluster should stop using once their objects are deleted.",
        "retired_classes",
    ),
)
