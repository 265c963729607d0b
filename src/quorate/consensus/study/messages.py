"""Messages that Multi-Paxos and ZAB share: the leader oracle, and fetching a history.

The first field of every message is its sender's epoch. A canvass does not make its receiver promise
that epoch.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.consensus.entry import Entry


@dataclass(slots=True)
class Canvass:
    """Asks whether the receiver would follow the sender. A refusal is not answered."""

    epoch: int
    number: int  # repeated in the answer
    last_index: int
    last_epoch: int


@dataclass(slots=True)
class Abstain:
    """The sender is under repair, so a candidate with no worse log need not wait for it."""

    last_index: int
    last_epoch: int


@dataclass(slots=True)
class Fetch:
    """A prospective leader asks for entries of the history that the receiver reported."""

    epoch: int
    first: int
    last: int


@dataclass(slots=True)
class Fetched:
    """The answer to Fetch: as many of the entries as fit."""

    epoch: int
    prev_index: int
    prev_epoch: int
    commit_index: int
    entries: list[Entry]
