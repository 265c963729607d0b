"""Messages of Multi-Paxos (Paxos Made Simple §2.2, §2.3 and §3).

A slot is an index of the log, and a value is an entry. The entry's epoch is the ballot in which it
was first proposed; it stays the same when a later ballot proposes the entry again.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.consensus.entry import Entry
from quorate.consensus.study.codec import Codec
from quorate.consensus.study.history import History


@dataclass(slots=True)
class Support:
    """The answer to a canvass, with the highest ballot promised."""

    ballot: int
    number: int


@dataclass(slots=True)
class Prepare:
    """Phase 1a, for all slots at once."""

    ballot: int
    is_forced: bool  # the leader appointed the sender, and has given up its lease


@dataclass(slots=True)
class Promise:
    """Phase 1b: the values accepted, and pairs of a ballot and the last slot accepted in it."""

    ballot: int
    history: History
    acceptances: tuple[tuple[int, int], ...]
    is_in_doubt: bool = False  # the acceptor may have accepted more; ``raft/doubt.py``


@dataclass(slots=True)
class Accept:
    """Phase 2a, for these entries and for all up to ``prev_index`` if the acceptor has them."""

    ballot: int
    prev_index: int
    prev_epoch: int
    commit_index: int
    entries: list[Entry]


@dataclass(slots=True)
class Accepted:
    """Phase 2b: every slot up to ``match_index`` is accepted in this ballot, on disk."""

    ballot: int
    match_index: int


@dataclass(slots=True)
class Chosen:
    """From the distinguished learner: this ballot's values up to ``commit_index`` are chosen."""

    ballot: int
    commit_index: int


CODEC = Codec({80: Support, 81: Prepare, 82: Promise, 83: Accept, 84: Accepted, 85: Chosen})
