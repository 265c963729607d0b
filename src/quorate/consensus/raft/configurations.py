"""Configuration history: the configurations in a node's log.

A node acts on the latest configuration in its log, committed or not (dissertation §4.1). If that
entry is truncated, it goes back to the one before, which may live in a snapshot alone. So all
configurations are kept from the one in force at the base of the log.

Invariants:
    * indexes rise; the first one is the base, which is never rolled back
    * a configuration is kept for every index that is still in the log, and for its base
"""

from typing import TypeAlias

from quorate.consensus.configuration import Configuration

Configurations: TypeAlias = list[tuple[int, Configuration]]
"""(index, configuration) in log order."""


def configuration_at(known: Configurations, index: int) -> tuple[int, Configuration]:
    """The configuration in force at ``index``, and the index of its entry."""
    for since, configuration in reversed(known):
        if since <= index:
            return since, configuration
    return known[0]


def roll_back(known: Configurations, last_index: int) -> bool:
    """Drop configurations after ``last_index``; return whether there were any."""
    if known[-1][0] <= last_index:
        return False
    while known[-1][0] > last_index:
        known.pop()
    assert known, "the base configuration is never rolled back"
    return True


def forget_before(known: Configurations, index: int) -> None:
    """Keep one configuration at or before ``index`` as the base of the others."""
    while len(known) > 1 and known[1][0] <= index:
        del known[0]
