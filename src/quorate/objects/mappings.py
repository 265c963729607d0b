"""The built-in mappings, for code that looks into a user's values."""

import builtins
from types import MappingProxyType
from typing import Any, Final

FROZEN: Final[Any] = getattr(builtins, "frozendict", dict)  # the playground has Python 3.14
MAPPINGS: Final[tuple[Any, ...]] = (dict, FROZEN, MappingProxyType)


def items_of(mapping: Any) -> list[tuple[Any, Any]]:
    """The items of one of ``MAPPINGS``, whatever a subclass overrides."""
    base = next(each for each in MAPPINGS if issubclass(type(mapping), each))
    return list(base.items(mapping))
