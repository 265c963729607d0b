"""The names of the znodes below a recipe's path (docs/reference/locks.md).

    -q-__WRIT__-<hex>__lock__0000000041     exclusive; kazoo's names end in the same way
    -q-__WRIT__-<hex>-d0__lock__0000000042  the same, and promises to leave no delay marker
    -q-<hex>__rlock__0000000043             shared; it may have -d0 too
    -q-<hex>__rlock__lock__0000000043       the same, with the ending that kazoo's Lock waits for
    -q-__WRIT__-<hex>-of5__lock__0000000044 wants one of five permits
    <a holder's name>.delay5000             persistent: withholds the lock after that holder dies
    _c_<id>-lock-0000000045                 of the Go client, or Curator's mutex or leader selector
    _c_<id>-latch-0000000046                of Curator's leader latch
    _c_<id>-__WRIT__0000000047              of Curator's write lock; its read lock has __READ__

Groups and barriers have labels of their own. Recipes ignore all other names.

A contender whose name begins with ``-q-`` promises to leave when its znode is broken
(``tree/broken_holds.py``). Those of release 0.3.0 lack the ``-q``.

That release takes every name that kazoo's Lock sees for an exclusive one. So the nodes add kazoo's
ending, once all of them know it (``tree/lock_queue.py``). On ZooKeeper the contender adds it.

kazoo and the Go client find the number in our names. Curator does not: it sorts all children by the
text after its own label, or else by the whole name. A dash sorts before every number, so Curator
waits for all our contenders; its readers wait only for names with ``__WRIT__``. It would also wait
for a later contender that waits for it. Such a one takes Curator's label instead (``label_among``).
"""

import re
from collections.abc import Iterable
from types import MappingProxyType
from typing import Final, NamedTuple

EXCLUSIVE: Final = "__lock__"
SHARED: Final = "__rlock__"
MEMBER: Final = "__member__"
PARTY: Final = "__party__"
SWEEPER: Final = "__sweeper__"

FOR_KAZOO: Final = "lock__"
"""Follows ``SHARED``."""

BREAKABLE: Final = "-q-"

_SHARED_FOR_KAZOO: Final = SHARED + FOR_KAZOO
_NO_DELAY: Final = "-d0"

_NUMBER: Final = r"([0-9]{10,19}|-[0-9]{9,10})(?:\.delay([0-9]{1,10}))?$"
_NAME: Final = re.compile(r"(__[a-z]+__)" + _NUMBER)
_OTHER_NAME: Final = re.compile(r"(?:^|-)(lock-|latch-|__WRIT__|__READ__)" + _NUMBER)
_SPENT: Final = re.compile(r"(?:2147483647|[_-]-[0-9]{9,10})(?:\.delay[0-9]+)?$")
_NOT_CURATORS: Final = re.compile(r"(?:_c_)?[0-9a-f]{32}-")  # the Go client's, or ours
_MEANINGS: Final = MappingProxyType(
    {"lock-": EXCLUSIVE, "latch-": EXCLUSIVE, "__WRIT__": EXCLUSIVE, "__READ__": SHARED}
)
_COUNT: Final = re.compile(r"-of([0-9]{1,10})__")  # apart, because a literal prefix is found fast


class Place(NamedTuple):
    """A parsed name. ``delay_ms`` is 0 except in a delay marker."""

    number: int
    delay_ms: int
    name: str
    label: str
    count_max: int


def has_spent_number(names: Iterable[str]) -> bool:
    """Whether the numbers in these names may not tell which is older.

    ZooKeeper's counter ends at 2**31 - 1. From then on it repeats that number, or gives negative
    ones to creates that overlap. quorate's has 64 bits.
    """
    return any(map(_SPENT.search, names))


def prefix_of(unique: int, label: str, *, has_delay: bool = True) -> str:
    """A name up to its number; ``unique`` has 128 random bits."""
    if label.endswith(EXCLUSIVE):
        head = BREAKABLE + "__WRIT__-" + f"{unique:032x}"[10:]
    else:
        head = (BREAKABLE if label == SHARED or label[1:] in _MEANINGS else "") + f"{unique:032x}"
    promise = "" if has_delay or label not in (EXCLUSIVE, SHARED) else _NO_DELAY
    return head + promise + label


def has_own_label(place: Place) -> bool:
    """Whether this contender has the label of quorate or kazoo, and not that of Curator or Go."""
    return place.name.rstrip("0123456789").endswith((EXCLUSIVE, SHARED))


def leaves_no_marker(place: Place) -> bool:
    """Whether this contender is known to have no delay. Semaphores never have one."""
    return not place.delay_ms and (place.count_max > 1 or _NO_DELAY + "__" in place.name)


def label_among(names: Iterable[str], before: str, *, shared: bool) -> str:
    """The label that Curator can order, if one of its contenders precedes this name; else ""."""
    others = [name for name in names if name[0] != "-" and not _NOT_CURATORS.match(name)]
    if not others:
        return ""
    for place in queue([*others, before], EXCLUSIVE, SHARED):
        if place.name == before:
            break
        if found := _OTHER_NAME.search(place.name):
            if found[1].startswith("__"):
                return "-__READ__" if shared else "-__WRIT__"
            return f"-{found[1]}"
    return ""


def label_of(label: str, count_max: int) -> str:
    """The label for one of ``count_max`` permits or parties."""
    return label if count_max == 1 else f"-of{count_max}{label}"


def _count_max(name: str) -> int:
    found = _COUNT.search(name) if "-of" in name else None
    return int(found[1]) if found else 1


def marker_of(name: str, delay_ms: int) -> str:
    """The name of a holder's delay marker."""
    return f"{name}.delay{delay_ms}"


def timer_of(marker: str) -> str:
    """The name of the znode whose TTL measures a marker's delay. It is no place in the queue."""
    return f"{marker}.timer"


def queue(names: Iterable[str], *labels: str) -> list[Place]:
    """The names with one of these labels, oldest first unless ``has_spent_number``."""
    places: list[Place] = []
    for name in names:
        if found := _NAME.search(name) or _OTHER_NAME.search(name):
            label, number, delay_ms = found.groups()
            label = SHARED if _SHARED_FOR_KAZOO in name else _MEANINGS.get(label, label)
            if label in labels:
                places.append(Place(int(number), int(delay_ms or 0), name, label, _count_max(name)))
    places.sort()
    if places and places[-1].number - places[0].number > 1 << 31:  # the 32-bit counter has wrapped
        places.sort(key=lambda place: place.number < 0)
    return places
