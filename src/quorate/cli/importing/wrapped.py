"""Infers a sequence counter past 2**31 from the names of children.

A Stat shows a counter modulo 2**31. A name may end in a time or an id as well as in a sequence
number, so it is believed only if the Stat confirms it: the counter must be shortly past it.
"""

import re
from collections.abc import Iterable
from typing import Final

WRAP: Final = 1 << 31
RECENT_MAX: Final = 1 << 24
"""How far a counter may be past a name. An unrelated number passes once in 128 times."""

_NUMBER: Final = re.compile(r"(-{0,2})(?<![0-9])([0-9]{9,11})\Z")
_PADDED: Final = 10


def whole_counter(shown: int, names: Iterable[str]) -> int | None:
    """The counter of a znode; None if a name is beyond 2**31 and the Stat does not confirm it.

    Args:
        shown: the counter as the service shows it, read after the names.
        names: of its children.
    """
    if shown >= WRAP:  # only a service that shows all bits
        return shown
    highest = highest_if_signed = -1
    for match in filter(None, map(_NUMBER.search, names)):
        dashes, digits = match.groups()
        number = int(digits)
        # ZooKeeper's wrapped numbers are negative. A single dash may belong to the prefix.
        is_signed = bool(dashes) and number <= WRAP and f"{-number:010d}" == f"-{digits}"
        if is_signed and dashes == "--":
            highest = max(highest, 2 * WRAP - number)
        elif len(digits) >= _PADDED and int(digits[-_PADDED:]) >= shown:
            highest = max(highest, number)
            if is_signed:
                highest_if_signed = max(highest_if_signed, 2 * WRAP - number)
        elif len(digits) > _PADDED and 0 < (shown - number) % WRAP <= RECENT_MAX:
            highest = max(highest, number)  # else its first digit belongs to the prefix
    for number in (highest, highest_if_signed):
        if number < 0:
            continue
        if 0 < (since := (shown - number) % WRAP) <= RECENT_MAX:
            return number + since
        if shown == WRAP - 1 and 0 <= number - shown <= RECENT_MAX:
            return number + 1  # newer ZooKeepers stay at the limit, and repeat numbers around it
    return None if highest >= WRAP else shown
