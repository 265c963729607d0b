"""The definition of one setting: key, flag, environment variable, parser and help text."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.errors import SettingsError


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting as users see it.

    Attributes:
        key: its name in a file; flag and environment variable follow from it.
        field: the attribute of NodeSettings that holds the parsed value.
        parse: text to value; raises SettingsError.
        default: as text; None when it is computed or required.
        metavar: placeholder in ``--help``.
        help: one sentence for ``--help``.
    """

    key: str
    field: str
    parse: Callable[[str], Any]
    default: str | None
    metavar: str
    help: str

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
