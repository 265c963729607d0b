"""Raft's state and messages in the words of its paper, for tools that show a run.

Nothing in the engine depends on this module.

Invariant: inspecting an engine does not change it.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.consensus.engine import Message
from quorate.consensus.inspection import Inspector, MessageView, NodeView, Purpose
from quorate.consensus.raft import messages as raft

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

_KINDS: Final = {
    "prevote?": (
        Purpose.PRE_VOTE_REQUEST,
        "PreVote for term {epoch}; the log ends with entry {0} of term {1}",
    ),
    "vote?": (
        Purpose.VOTE_REQUEST,
        "RequestVote for term {epoch}; the log ends with entry {0} of term {1}",
    ),
    "prevote": (Purpose.PRE_VOTE, "Pre-vote for term {epoch}: {0}"),
    "vote": (Purpose.VOTE, "Vote in term {epoch}: {0}"),
    "lead!": (Purpose.ELECTION, "TimeoutNow: the leader of term {epoch} transfers leadership"),
    "append": (Purpose.DATA, "AppendEntries in term {epoch}: {1} after entry {0}"),
    "probe": (Purpose.ROUTINE, "Empty AppendEntries in term {epoch}: does entry {0} match?"),
    "has": (Purpose.DATA, "The log is on disk up to entry {0}"),
    "differs": (Purpose.REPAIR, "Entry {0} is missing or different; try entry {1}"),
    "snapshot": (Purpose.REPAIR, "InstallSnapshot up to entry {0}; last chunk: {1}"),
    "got": (Purpose.REPAIR, "Received a chunk of the snapshot up to entry {0}; complete: {1}"),
    "beat": (Purpose.ROUTINE, "Heartbeat in term {epoch}; committed up to entry {0}"),
    "echo": (Purpose.ROUTINE, "Heartbeat reply in term {epoch}"),
}


class RaftInspector(Inspector):
    """Describes a Raft engine."""

    def vocabulary(self) -> dict[str, str]:
        """Raft's words and rules."""
        return dict(_VOCABULARY)

    def node(self, engine: Any) -> NodeView:
        """The state, with vote and election timer."""
        state = engine.state
        role = state.role.value
        return NodeView(
            role,
            state.term,
            state.leader,
            state.commit_index,
            state.voted_for,
            0 if role == "leader" else state.election_deadline_ms,
            state.now_ms,
        )

    def message(self, message: Message) -> MessageView:
        """A message under its name in the paper."""
        term = message.term
        if isinstance(message, raft.VoteRequest):
            kind = "prevote?" if message.is_pre_vote else "vote?"
            return _view(kind, term, message.last_index, message.last_term)
        if isinstance(message, raft.VoteReply):
            kind = "prevote" if message.is_pre_vote else "vote"
            return _view(kind, message.request_term, message.is_granted)
        if isinstance(message, raft.Append):
            kind = "append" if message.entries else "probe"
            return _view(kind, term, message.prev_index, len(message.entries))
        if isinstance(message, raft.AppendReply):
            return _view("has", term, message.match_index)
        if isinstance(message, raft.AppendRejected):
            return _view("differs", term, message.rejected_index, message.conflict_index)
        if isinstance(message, raft.Heartbeat):
            return _view("beat", term, message.commit_index)
        if isinstance(message, (raft.HeartbeatReply, raft.LeasePromise)):
            return _view("echo", term)
        if isinstance(message, raft.InstallChunk):
            return _view("snapshot", term, message.meta.index, message.is_last)
        if isinstance(message, raft.InstallReply):
            return _view("got", term, message.index, message.is_done)
        if isinstance(message, raft.TimeoutNow):
            return _view("lead!", term)
        return super().message(message)


def _view(kind: str, term: int, *values: object) -> MessageView:
    purpose, text = _KINDS[kind]
    return MessageView(kind, purpose, text, term, values)
