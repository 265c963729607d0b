"""Refusals that the shipped classes have in common.

Each class bounds its arguments and its size. Its state and results then always fit, and a full
object can still be emptied.
"""

from typing import Final

from quorate.objects import Refused

YEAR_MS: Final = 366 * 86_400_000
VALUE_BYTES_MAX: Final = 32 * 1024
CONTENT_BYTES_MAX: Final = 900 * 1024


class OutOfRange(Refused):
    """An argument is too small or too large."""


class Full(Refused):
    """The object has no space for this; remove something, or use more objects."""


class LeaseLost(Refused):
    """The lease has expired or was ended; another caller may have it now."""


def check_range(name: str, value: int, least: int, most: int = YEAR_MS) -> None:
    """Refuse a value outside these bounds."""
    if not least <= value <= most:
        raise OutOfRange(f"{name} is {value:,}; it must be {least:,} to {most:,}")
