"""Messages of ZAB, by phase; the paper's names are in capitals.

A transaction is an entry of the log. Its zxid is its epoch and its index, which does not start
again with each epoch.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.consensus.entry import Entry
from quorate.consensus.study.codec import Codec
from quorate.consensus.study.history import History

# ---- phase 1: discovery ------------------------------------------------------------------------


@dataclass(slots=True)
class CurrentEpoch:
    """CEPOCH(f.p), in answer to the canvass with this number."""

    epoch: int
    number: int


@dataclass(slots=True)
class NewEpoch:
    """NEWEPOCH(e')."""

    epoch: int
    is_forced: bool  # the leader appointed the sender, and has given up its lease


@dataclass(slots=True)
class AckEpoch:
    """ACK-E(f.a, history)."""

    epoch: int
    accepted_epoch: int
    history: History
    is_in_doubt: bool = False  # the history may have been longer; ``raft/doubt.py``


# ---- phase 2: synchronisation ------------------------------------------------------------------


@dataclass(slots=True)
class Diff:
    """Part of the leader's history, for a follower that is not synchronised yet."""

    epoch: int
    prev_index: int
    prev_epoch: int
    commit_index: int
    entries: list[Entry]


@dataclass(slots=True)
class AckDiff:
    """How much of the leader's history such a follower has stored. It commits nothing."""

    epoch: int
    match_index: int


@dataclass(slots=True)
class NewLeader:
    """NEWLEADER(e', I): the initial history ends with this entry."""

    epoch: int
    last_index: int
    last_epoch: int


@dataclass(slots=True)
class AckNewLeader:
    """ACK-LD: f.a = e' and the leader's history up to ``match_index`` are on disk."""

    epoch: int
    match_index: int


# ---- phase 3: broadcast ------------------------------------------------------------------------


@dataclass(slots=True)
class Proposal:
    """PROPOSE. It names its predecessor, because links here are not FIFO."""

    epoch: int
    prev_index: int
    prev_epoch: int
    commit_index: int
    entries: list[Entry]


@dataclass(slots=True)
class Ack:
    """ACK of all proposals up to ``match_index``."""

    epoch: int
    match_index: int


@dataclass(slots=True)
class Commit:
    """COMMIT of everything up to ``commit_index``; the first one of an epoch is COMMIT-LD."""

    epoch: int
    commit_index: int


CODEC = Codec(
    {96: CurrentEpoch, 97: NewEpoch, 98: AckEpoch}
    | {99: Diff, 100: AckDiff, 101: NewLeader, 102: AckNewLeader}
    | {103: Proposal, 104: Ack, 105: Commit}
)
