"""ZAB's rules and messages in the terms of its paper, for tools that show a run.

Nothing in an engine depends on this module. The messages of ``raft/`` are described in
``raft/inspection.py``.
"""

from __future__ import annotations

from typing import Final

from quorate.consensus.inspection import Purpose
from quorate.consensus.raft.inspection import Kind, TableInspector
from quorate.consensus.study.inspection import STUDY_KINDS
from quorate.consensus.study.zab import messages

_VOCABULARY: Final = {
    "epoch": "epoch",
    "votes for": "makes a promise to",
    "vote noun": "promise",
    "candidate": "Discovery: it proposes a new epoch, and adopts the best history of a majority.",
    "vote": "It reports its history, and refuses earlier epochs from now on.",
    "leader": "Synchronisation: a majority must store its history before it broadcasts.",
    "truncate": "The history of the new epoch does not contain them.",
}
_AFTER: Final = "prev_index entries"
_KINDS: Final[dict[type, Kind]] = {
    messages.CurrentEpoch: Kind("CurrentEpoch", Purpose.PRE_VOTE, "CEPOCH {epoch}"),
    messages.NewEpoch: Kind("NewEpoch", Purpose.VOTE_REQUEST, "NEWEPOCH {epoch}"),
    messages.AckEpoch: Kind("AckEpoch", Purpose.VOTE, "ACK-E for epoch {epoch}, with the history"),
    messages.Diff: Kind("Diff", Purpose.REPAIR, "DIFF: {1} after entry {0}", _AFTER),
    messages.AckDiff: Kind("AckDiff", Purpose.REPAIR, "Stored up to entry {0}", "match_index"),
    messages.NewLeader: Kind(
        "NewLeader", Purpose.ELECTION, "NEWLEADER {epoch}, with entries up to {0}", "last_index"
    ),
    messages.AckNewLeader: Kind("AckNewLeader", Purpose.ELECTION, "ACK-LD for epoch {epoch}"),
    messages.Proposal: Kind("Proposal", Purpose.DATA, "PROPOSE: {1} after entry {0}", _AFTER),
    messages.Ack: Kind("Ack", Purpose.DATA, "ACK up to entry {0}", "match_index"),
    messages.Commit: Kind("Commit", Purpose.DATA, "COMMIT up to entry {0}", "commit_index"),
}
INSPECTOR: Final = TableInspector(_VOCABULARY, {**STUDY_KINDS, **_KINDS})
