"""Settings for replicated classes (docs/guides/objects.md)."""

import os
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quorate.errors import SettingsError
from quorate.node.settings.setting import Setting
from quorate.storage.code_folder import CODE_NAME

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass


def parse_classes(text: str) -> tuple[ObjectClass, ...]:
    """Import the classes in a list; ``check_sources`` comes next."""
    if text.strip() in ("", "none"):
        return ()
    from quorate.objects.loading import load_classes  # noqa: PLC0415 - loads msgspec

    return load_classes(text)


def check_sources(classes: tuple[ObjectClass, ...], *directories: Path) -> None:
    """Refuse a class with findings, unless one of these data directories keeps the same text.

    A stricter check in a later release must not lock a cluster out of its data.
    """
    for kind in classes:
        from quorate.node.objects.versions import file_of  # noqa: PLC0415 - only with classes

        if not any(map(os.path.exists, (data / CODE_NAME / file_of(kind) for data in directories))):
            kind.check_source()


def check_retired(names: tuple[str, ...], classes: tuple[ObjectClass, ...]) -> None:
    """Refuse names that match none of the classes. An embedded member adds them later."""
    for name in names:
        if classes and all(kind.name != name for kind in classes):
            raise SettingsError(f"--retire-objects names {name}, which is not in --objects")


def _parse_list(pattern: str, what: str, text: str) -> tuple[str, ...]:
    items = tuple(item for item in map(str.strip, text.split(",")) if item not in ("", "none"))
    for item in items:
        if not re.fullmatch(pattern, item):
            raise SettingsError(f"{item!r} is not {what}")
    return items


def parse_skipped_calls(text: str) -> tuple[str, ...]:
    """The ids in a list."""
    return _parse_list("[0-9a-f]{12}", "the id of a call; copy it from the log of a node", text)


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
        partial(_parse_list, r"\w+", "the name of a class"),
        "none",
        "CLASS,...",
        "Classes of --objects that the cluster should stop using once their objects are deleted.",
        "retired_classes",
    ),
    Setting(
        "skip_calls",
        parse_skipped_calls,
        "none",
        "ID,...",
        "Commands from below feature level 3 that never return, as the log names them; the same on "
        "every node.",
        "skipped_calls",
    ),
)
