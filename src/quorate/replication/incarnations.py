"""Incarnation numbers: each identifies one start of one data directory.

Log entries and the table of applied batches identify a node by id and incarnation, and outlive the
node. So an incarnation must never be reused under the same node id, whether by another directory or
in a cluster that continues the same log:

    incarnation = era (13 bits) | directory (16 bits) | start (24 bits)

* The *era* counts recoveries. ``quorate cluster recover`` and ``quorate snapshot restore`` start
  the era after the highest one in their source, which frees all node ids. Directories of releases
  without eras are in era 0: their incarnations are small, or wall-clock seconds.
* The *directory* is 0 for founders. A joining node derives it from its directory id, so the log can
  distinguish two machines that join at the same time with the same node id by mistake.
* The *start* counts from 1.

53-bit numbers are exact in every JSON parser. ``cluster/node_ids.py`` tracks those in use.
"""

from quorate.errors import UsageError

_START_BITS = 24
_DIRECTORY_BITS = 16
_ERA_SHIFT = _START_BITS + _DIRECTORY_BITS
_DIRECTORIES = (1 << _DIRECTORY_BITS) - 2  # neither 0 nor the one that closes an id
ERA_MAX = (1 << 13) - 1
INCARNATION_MAX = (ERA_MAX + 1 << _ERA_SHIFT) - 1


def era_of(incarnation: int) -> int:
    """How many recoveries came before this incarnation."""
    return incarnation >> _ERA_SHIFT


def start_of(incarnation: int) -> int:
    """The start count of the directory, from 1."""
    return incarnation & (1 << _START_BITS) - 1


def are_of_one_directory(one: int, other: int) -> bool:
    """Whether two incarnations under one node id may be starts of the same directory."""
    return one >> _START_BITS == other >> _START_BITS


def before_era_after(newest: int) -> int:
    """The incarnation before the first one of the next era.

    Args:
        newest: the highest incarnation that the old cluster is known to have used.

    Raises:
        UsageError: there is no era left; nothing happened.
    """
    era = era_of(newest) + 1
    if era > ERA_MAX:
        raise UsageError(
            f"the source names incarnation {newest}, and no higher one can be given: it was "
            f"recovered {ERA_MAX} times, or written by a program that is not quorate; copy the "
            "data into a new cluster with `quorate import`"
        )
    return era << _ERA_SHIFT


def first_incarnation(era: int, directory_id: bytes) -> int:
    """Number of the first start of a directory that joins a cluster of this era."""
    directory = 1 + int.from_bytes(directory_id) % _DIRECTORIES
    return (era << _ERA_SHIFT) + (directory << _START_BITS) + 1


def closing_incarnation(era: int) -> int:
    """The highest incarnation of an era; writing it to the log retires the node id."""
    return (era + 1 << _ERA_SHIFT) - 1


def is_closing(incarnation: int) -> bool:
    """Whether this incarnation closed its node id."""
    return incarnation == closing_incarnation(era_of(incarnation))
