"""ZAB's rules and messages in the terms of its paper, for tools that show a run.

Nothing in an engine depends on this module. The messages of ``raft/`` are described in
``raft/inspection.py``.
"""

from operator import attrgetter
from typing import Final

from quorate.consensus.inspection import Purpose
from quorate.consensus.raft.inspection import Kind, TableInspector
from quorate.consensus.study.inspection import STUDY_KINDS
from quorate.consensus.study.zab import messages

_VOCABULARY: Final = {
    "epoch": "epoch",
    "votes for": "makes a promise to",
    "candidate role": "prospective",
    "pre-candidate role": "looking",
    "campaigns for": "proposes",
    "entry": "proposal",
    "entries": "proposals",
    "entry id": "zxid",
    "logs": "histories, with zxids",
    "appends": "broadcasts",
    "append": "Broadcast: the leader commits a proposal once a majority has acknowledged it.",
    "commit": "A majority has acknowledged it, so every later epoch's history will contain it.",
    "candidate": "Discovery: it proposes a new epoch, and adopts the best history of a majority.",
    "vote": "It reports its history, and refuses earlier epochs from now on.",
    "leader": "Synchronisation: a majority must store its history before it broadcasts.",
    "truncate": "The history of the new epoch does not contain them.",
}
_AFTER: Final = "prev_index entries"
_KINDS: Final[dict[type, Kind]] = {
    messages.CurrentEpoch: Kind("CurrentEpoch", Purpose.PRE_VOTE, "CEPOCH {epoch}", label="CEPOCH"),
    messages.NewEpoch: Kind("NewEpoch", Purpose.VOTE_REQUEST, "NEWEPOCH {epoch}", label="NEWEPOCH"),
    messages.AckEpoch: Kind(
        "AckEpoch", Purpose.VOTE, "ACK-E for epoch {epoch}, with the history", label="ACK-E"
    ),
    messages.Diff: Kind("Diff", Purpose.REPAIR, "DIFF: {1} after proposal {0}", _AFTER, "DIFF"),
    messages.AckDiff: Kind(
        "AckDiff", Purpose.REPAIR, "Stored up to proposal {0}", "match_index", "ACK-DIFF"
    ),
    messages.NewLeader: Kind(
        "NewLeader",
        Purpose.ELECTION,
        "NEWLEADER {epoch}, with proposals up to {0}",
        "last_index",
        "NEWLEADER",
    ),
    messages.AckNewLeader: Kind(
        "AckNewLeader", Purpose.ELECTION, "ACK-LD for epoch {epoch}", label="ACK-LD"
    ),
    messages.Proposal: Kind(
        "Proposal", Purpose.DATA, "PROPOSE: {1} after proposal {0}", _AFTER, "PROPOSE"
    ),
    messages.Ack: Kind("Ack", Purpose.DATA, "ACK up to proposal {0}", "match_index", "ACK"),
    messages.Commit: Kind(
        "Commit", Purpose.DATA, "COMMIT up to proposal {0}", "commit_index", "COMMIT"
    ),
}
INSPECTOR: Final = TableInspector(
    _VOCABULARY, {**STUDY_KINDS, **_KINDS}, attrgetter("accepted_epoch")
)
