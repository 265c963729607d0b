"""The rules and messages of Multi-Paxos in Lamport's terms, for tools that show a run.

Nothing in an engine depends on this module. The messages of ``raft/`` are described in
``raft/inspection.py``.
"""

from typing import Any, Final

from quorate.consensus.inspection import Purpose
from quorate.consensus.raft.inspection import Kind, TableInspector
from quorate.consensus.study.inspection import STUDY_KINDS
from quorate.consensus.study.paxos import messages
from quorate.consensus.study.paxos.acceptances import acceptances

_VOCABULARY: Final = {
    "epoch": "ballot",
    "votes for": "makes a promise to",
    "follower role": "acceptor",
    "candidate role": "proposer",
    "pre-candidate role": "canvassing",
    "campaigns for": "prepares",
    "entry": "slot",
    "entries": "slots",
    "logs": "accepted values, by slot",
    "appends": "proposes a value for",
    "commits": "learns the chosen value of",
    "committed": "chosen",
    "append": "Phase 2: the value is chosen once a majority has accepted it.",
    "candidate": "Phase 1: one Prepare covers all slots. It needs promises from a majority.",
    "vote": "It reports the values that it has accepted, and refuses lower ballots from now on.",
    "leader": "It first proposes the reported values again. New values need only phase 2.",
    "commit": "A majority has accepted the value in one ballot, so it is chosen.",
    "truncate": "A higher ballot replaces values that were not chosen.",
}
_KINDS: Final[dict[type, Kind]] = {
    messages.Support: Kind("Support", Purpose.PRE_VOTE, "Support; has promised ballot {epoch}"),
    messages.Prepare: Kind("Prepare", Purpose.VOTE_REQUEST, "Prepare (1a) for ballot {epoch}"),
    messages.Promise: Kind("Promise", Purpose.VOTE, "Promise (1b) for ballot {epoch}"),
    messages.Accept: Kind(
        "Accept",
        Purpose.DATA,
        "Accept (2a) in ballot {epoch}: {1} after slot {0}",
        "prev_index entries",
    ),
    messages.Accepted: Kind(
        "Accepted", Purpose.DATA, "Accepted (2b) in ballot {epoch}, up to slot {0}", "match_index"
    ),
    messages.Chosen: Kind("Chosen", Purpose.DATA, "Chosen up to slot {0}", "commit_index"),
}


def _accepted(engine: Any) -> int:
    """The highest ballot that a promise would report."""
    log = engine.state.log
    return acceptances(engine.marks, log, log.last_index)[-1][0]


INSPECTOR: Final = TableInspector(_VOCABULARY, {**STUDY_KINDS, **_KINDS}, _accepted)
