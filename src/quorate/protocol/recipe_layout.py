"""The names of the znodes below a recipe's path (docs/locks.md).

    <32 hex digits>__lock__0000000042             exclusive; kazoo uses the same name
    <32 hex digits>__rlock__0000000043            shared; likewise
    <32 hex digits>-of5__lock__0000000044         wants one of five permits
    <32 hex digits>__lock__0000000042.delay5000   persistent: withholds the lock after 42 dies

Groups and barriers have labels of their own. Recipes ignore all other names.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

EXCLUSIVE: Final = "__lock__"
SHARED: Final = "__rlock__"
MEMBER: Final = "__member__"
PARTY: Final = "__party__"
SWEEPER: Final = "__sweeper__"

_NAME: Final = re.compile(r"(__[a-z]+__)([0-9]{10}|-[0-9]{9,10})(?:\.delay([0-9]{1,10}))?$")
_COUNT: Final = re.compile(r"-of([0-9]{1,10})__")  # apart, because a literal prefix is found fast


class Place(NamedTuple):
    """A parsed name. ``delay_ms`` is 0 except in a delay marker."""

    number: int
    delay_ms: int
    name: str
    label: str
    count_max: int


def label_of(label: str, count_max: int) -> str:
    """The label for one of ``count_max`` permits or parties."""
    return label if count_max == 1 else f"-of{count_max}{label}"


def _count_max(name: str) -> int:
    found = _COUNT.search(name) if "-of" in name else None
    return int(found[1]) if found else 1


def marker_of(name: str, delay_ms: int) -> str:
    """The name of a holder's delay marker."""
    return f"{name}.delay{delay_ms}"


def queue(names: Iterable[str], *labels: str) -> list[Place]:
    """The names with one of these labels, oldest first."""
    places = sorted(
        Place(int(found[2]), int(found[3] or 0), name, found[1], _count_max(name))
        for name in names
        if (found := _NAME.search(name)) and found[1] in labels
    )
    if places and places[-1].number - places[0].number > 1 << 31:  # the 32-bit counter has wrapped
        places.sort(key=lambda place: place.number < 0)
    return places
