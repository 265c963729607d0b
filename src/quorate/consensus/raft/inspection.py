"""Raft's rules and messages in the words of its paper, for tools that show a run.

Nothing in an engine depends on this module. The messages of ``common/`` are described in
``common/inspection.py``.
"""

from __future__ import annotations

from typing import Final

from quorate.consensus.common.inspection import Kind, TableInspector
from quorate.consensus.common.messages import Append, AppendReply
from quorate.consensus.engine import Message
from quorate.consensus.inspection import MessageView, Purpose
from quorate.consensus.raft import messages

_VOCABULARY: Final = {
    "epoch": "term",
    "pre-vote": "A pre-vote changes no term, so a node that was cut off cannot depose a leader.",
    "candidate": "A new term begins. The candidate needs the votes of a majority.",
    "vote": "A node writes its vote to disk before it replies.",
    "one vote": "A node votes once per term, so a term cannot have two leaders.",
    "up to date": "A node votes only for a log at least as new as its own, so every leader has "
    "all committed entries.",
    "split": "The candidates wait for random times, so that one is likely to be first next time.",
    "leader": "Only the leader appends entries. Its heartbeats reset the followers' timers.",
    "truncate": "The leader's log wins. No client was told that these entries were committed.",
}
_KINDS: Final[dict[type, Kind]] = {
    Append: Kind(
        "append",
        Purpose.DATA,
        "AppendEntries in term {epoch}: {1} after entry {0}",
        "prev_index entries",
    ),
    AppendReply: Kind("has", Purpose.DATA, "The log is on disk up to entry {0}", "match_index"),
}
_ASKS: Final = "for term {epoch}; the log ends with entry {0} of term {1}"
_END: Final = "last_index last_term"
_PRE_VOTE_REQUEST: Final = Kind("prevote?", Purpose.PRE_VOTE_REQUEST, f"PreVote {_ASKS}", _END)
_VOTE_REQUEST: Final = Kind("vote?", Purpose.VOTE_REQUEST, f"RequestVote {_ASKS}", _END)
_PRE_VOTE: Final = Kind("prevote", Purpose.PRE_VOTE, "Pre-vote for term {epoch}: {0}", "is_granted")
_VOTE: Final = Kind("vote", Purpose.VOTE, "Vote in term {epoch}: {0}", "is_granted")


class _RaftInspector(TableInspector):
    def message(self, message: Message) -> MessageView:
        """Tell votes from pre-votes, which use the same classes."""
        if isinstance(message, messages.VoteRequest):
            kind = _PRE_VOTE_REQUEST if message.is_pre_vote else _VOTE_REQUEST
            return kind.view(message, message.term)
        if isinstance(message, messages.VoteReply):
            kind = _PRE_VOTE if message.is_pre_vote else _VOTE
            return kind.view(message, message.request_term)
        return super().message(message)


INSPECTOR: Final = _RaftInspector(_VOCABULARY, _KINDS)
