"""The definition of one setting: key, flag, environment variable, parser and help text."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorate.errors import SettingsError
from quorate.node.settings.units import parse_count, parse_duration_ms, parse_size_bytes


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting as users see it.

    Attributes:
        key: its name in a file; flag and environment variable follow from it.
        parse: text to value; raises SettingsError.
        default: as text; None when it is computed or required.
        metavar: placeholder in ``--help``.
        help: one sentence for ``--help``.
        attribute: of NodeSettings, for the parsed value, if it is not named like the key.
    """

    key: str
    parse: Callable[[str], Any]
    default: str | None
    metavar: str
    help: str
    attribute: str = ""

    @classmethod
    def file(cls, key: str, about: str) -> Setting:
        """An optional file."""
        return cls(key, Path, None, "FILE", about)

    @classmethod
    def count(cls, key: str, default: str | None, about: str) -> Setting:
        """A whole number."""
        return cls(key, parse_count, default, "N", about)

    @classmethod
    def duration(cls, key: str, default: str | None, about: str) -> Setting:
        """A time; the field of ``tick`` is ``tick_ms``."""
        return cls(key, parse_duration_ms, default, "TIME", about, f"{key}_ms")

    @classmethod
    def size(cls, key: str, default: str | None, about: str) -> Setting:
        """A size; the fields are named like ``segment_bytes`` and ``reply_bytes_max``."""
        name = key.removesuffix("_size").removesuffix("_max")
        unit = "bytes_max" if key.endswith("_max") else "bytes"
        return cls(key, parse_size_bytes, default, "SIZE", about, f"{name}_{unit}")

    @classmethod
    def switch(cls, key: str, default: str, about: str) -> Setting:
        """On or off."""
        return cls(key, OneOf("on", "off"), default, "on|off", about)

    @property
    def field(self) -> str:
        """The attribute of NodeSettings that holds the parsed value."""
        return self.attribute or self.key

    @property
    def separator(self) -> str:
        """The separator of list items; empty if the setting takes a single value."""
        return self.metavar[-4] if self.metavar.endswith("...") else ""

    @property
    def is_path(self) -> bool:
        """Whether it names a file or a directory."""
        return self.metavar in ("FILE", "DIR")

    @property
    def flag(self) -> str:
        """The command-line flag."""
        return "--" + self.key.replace("_", "-")

    @property
    def variable(self) -> str:
        """The environment variable."""
        return "QUORATE_" + self.key.upper()


_ON = frozenset({"on", "true", "yes", "1"})
_OFF = frozenset({"off", "false", "no", "0"})


class OneOf:
    """A parser for a fixed set of choices.

    What is ``on`` or ``off`` may also be written ``true``, ``yes``, ``1`` or ``false``, ``no``,
    ``0``. Without an ``off`` among the choices it is not a switch, and ``true`` would be a guess.

    Args:
        choices: in lower case.
    """

    def __init__(self, *choices: str) -> None:
        self.choices = choices

    @property
    def is_switch(self) -> bool:
        """Whether it can be switched off."""
        return "off" in self.choices

    def __call__(self, text: str) -> str:
        """Return the normalised choice.

        Raises:
            SettingsError: it is none of them.
        """
        choice = text.strip().lower()
        if self.is_switch and choice in _OFF:
            return "off"
        if self.is_switch and choice in _ON and "on" in self.choices:
            return "on"
        if choice not in self.choices:
            raise SettingsError(f"{text!r} is not known; choose one of {', '.join(self.choices)}")
        return choice
