"""Parses a TOML settings file and finds each key's line; ``sources.py`` validates the keys."""

import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from quorate.errors import SettingsError
from quorate.node.settings.text_file import read_text

_KEYS_MAX = 256  # far more than there are settings; each costs a search and a message
_LOOK_ALIKES = (
    ("\N{NO-BREAK SPACE}", "a no-break space"),
    ("\N{LEFT DOUBLE QUOTATION MARK}", "a typographic quotation mark"),
)


class SettingsFile(NamedTuple):
    """A parsed settings file.

    Attributes:
        path: the file.
        table: values by key, as TOML reads them.
        lines: the line of each key, from 1.
    """

    path: Path
    table: Mapping[str, Any]
    lines: Mapping[str, int]

    def where(self, key: str) -> str:
        """The file, and the line of a key if it is known."""
        line = self.lines.get(key)
        return f"{self.path}:{line}" if line else str(self.path)


def read_settings_file(path: Path) -> SettingsFile:
    """Read a file.

    Raises:
        SettingsError: it cannot be read, or is not TOML; the message says what to do.
    """
    try:
        text = read_text(path, f"settings file {path}")
    except OSError as error:
        raise SettingsError(f"settings file {path}: {error.strerror}; check --config") from None
    try:
        table = tomllib.loads(text)
    except RecursionError:
        raise SettingsError(f"settings file {path} is nested too deeply; lists are flat") from None
    except ValueError as error:  # also a number with thousands of digits
        raise SettingsError(
            f"settings file {path} is not TOML: {error!s:.200}{_invisible(text)}; a line is like "
            'tick = "2s"'
        ) from None
    if len(table) > _KEYS_MAX:
        raise SettingsError(
            f"settings file {path} has {len(table):,} keys; at most {_KEYS_MAX} are read"
        )
    return SettingsFile(path, table, {key: _line_of(key, text) for key in table})


def _invisible(text: str) -> str:
    """A hint about look-alike characters in the text, if there are any."""
    return next((f" (there is {name} in it)" for sign, name in _LOOK_ALIKES if sign in text), "")


def _line_of(key: str, text: str) -> int:
    """Where a key, or the header of its table, begins a line; 0 if that cannot be told."""
    name = f"""["']?{re.escape(key)}["']?"""
    found = re.search(rf"^[ \t]*(?:{name}[ \t]*[=.]|\[[ \t]*{name}[ \t]*\])", text, re.MULTILINE)
    return text.count("\n", 0, found.start()) + 1 if found else 0
