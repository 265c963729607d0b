"""Raft's state, rules and messages in the terms of its paper, for tools that show a run.

The study engines configure a ``TableInspector``. Nothing in an engine depends on this module.

Invariant: inspecting an engine does not change it.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.consensus.engine import Message
from quorate.consensus.inspection import Inspector, MessageView, NodeView, Purpose
from quorate.consensus.raft import messages


class Kind(NamedTuple):
    """How to show a class of messages. ``fields`` names the values; a list counts as its length."""

    name: str
    purpose: Purpose
    text: str
    fields: str = ""
    label: str = ""

    def view(self, message: Message, epoch: int) -> MessageView:
        """One message of this class."""
        found = [getattr(message, name) for name in self.fields.split()]
        values = tuple(len(each) if isinstance(each, list) else each for each in found)
        return MessageView(self.name, self.purpose, self.text, epoch, values, self.label)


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
_ASKS: Final = "for term {epoch}; the log ends with entry {0} of term {1}"
_END: Final = "last_index last_term"
_PRE_VOTE_REQUEST: Final = Kind(
    "prevote?", Purpose.PRE_VOTE_REQUEST, f"PreVote {_ASKS}", _END, "PreVote"
)
_VOTE_REQUEST: Final = Kind(
    "vote?", Purpose.VOTE_REQUEST, f"RequestVote {_ASKS}", _END, "RequestVote"
)
_PRE_VOTE: Final = Kind(
    "prevote", Purpose.PRE_VOTE, "Pre-vote for term {epoch}: {0}", "is_granted", "PreVoteReply"
)
_VOTE: Final = Kind("vote", Purpose.VOTE, "Vote in term {epoch}: {0}", "is_granted", "Vote")
_ECHO: Final = Kind("echo", Purpose.ROUTINE, "Heartbeat reply", label="Reply")
_PROBE: Final = Kind(
    "probe", Purpose.ROUTINE, "Probe: does entry {0} match?", "prev_index", "Probe"
)
_KINDS: Final[dict[type, Kind]] = {
    messages.Append: Kind(
        "append",
        Purpose.DATA,
        "AppendEntries in term {epoch}: {1} after entry {0}",
        "prev_index entries",
        "Append",
    ),
    messages.AppendReply: Kind(
        "has", Purpose.DATA, "The log is on disk up to entry {0}", "match_index", "Ack"
    ),
    messages.Heartbeat: Kind(
        "beat", Purpose.ROUTINE, "Heartbeat; committed up to entry {0}", "commit_index", "Heartbeat"
    ),
    messages.HeartbeatReply: _ECHO,
    messages.LeasePromise: _ECHO,
    messages.AppendRejected: Kind(
        "differs",
        Purpose.REPAIR,
        "Entry {0} is missing or different; try entry {1}",
        "rejected_index conflict_index",
        "Reject",
    ),
    messages.InstallChunk: Kind(
        "snapshot",
        Purpose.REPAIR,
        "Snapshot from byte {0} on; last chunk: {1}",
        "offset is_last",
        "Snapshot",
    ),
    messages.InstallReply: Kind(
        "got",
        Purpose.REPAIR,
        "Receiving the snapshot at entry {0}; complete: {1}",
        "index is_done",
        "SnapshotAck",
    ),
    messages.TimeoutNow: Kind(
        "lead!", Purpose.ELECTION, "TimeoutNow, to transfer leadership", label="TimeoutNow"
    ),
    messages.TermNotice: Kind(
        "TermNotice",
        Purpose.REPAIR,
        "Refused as outdated; the current number is {epoch}",
        label="Outdated",
    ),
    messages.ReadRequest: Kind("ReadRequest", Purpose.DATA, "Request for a read index"),
    messages.ReadReply: Kind(
        "ReadReply", Purpose.DATA, "The read index is {0} (0: try again)", "index"
    ),
    messages.PromiseRequest: Kind(
        "PromiseRequest", Purpose.ROUTINE, "Request not to vote for {0} ms", "length_ms"
    ),
    messages.Promised: Kind(
        "Promised", Purpose.ROUTINE, "Promise not to vote for {0} ms", "length_ms"
    ),
    messages.LeaseRequest: Kind("LeaseRequest", Purpose.ROUTINE, "Request for a read lease"),
    messages.LeaseGrant: Kind("LeaseGrant", Purpose.ROUTINE, "Read lease of {0} ms", "length_ms"),
    messages.Reminder: Kind(
        "Reminder", Purpose.REPAIR, "The member has acknowledged entry {0}", "index"
    ),
    messages.TermQuery: Kind(
        "TermQuery", Purpose.REPAIR, "A reverted node asks whether this leader is the latest"
    ),
    messages.TermAnswer: Kind("TermAnswer", Purpose.REPAIR, "No voter knows a later leader"),
    messages.RepairQuery: Kind(
        "RepairQuery", Purpose.REPAIR, "The damaged log ends with entry {0}", "last_index"
    ),
    messages.RepairAnswer: Kind(
        "RepairAnswer", Purpose.REPAIR, "Reply to a node with a damaged log"
    ),
}


class TableInspector(Inspector):
    """Describes an engine from its vocabulary and its own kinds of messages.

    The study engines are not compiled, so they cannot subclass it.

    Args:
        accepted: gives ``NodeView.accepted`` of an engine.
    """

    def __init__(
        self,
        vocabulary: dict[str, str],
        kinds: dict[type, Kind],
        accepted: Callable[[Any], int] | None = None,
    ) -> None:
        self._accepted = accepted
        self._vocabulary = vocabulary
        self._kinds = {**_KINDS, **kinds}

    def vocabulary(self) -> dict[str, str]:
        """The engine's terms and rules."""
        return dict(self._vocabulary)

    def node(self, engine: Any) -> NodeView:
        """The state, with vote and election timer."""
        state = engine.state
        role = state.role.value
        deadline_ms = 0 if role == "leader" else state.timer.deadline_ms
        return NodeView(
            role,
            state.term,
            state.leader,
            state.commit_index,
            state.voted_for,
            deadline_ms,
            state.now_ms,
            None if self._accepted is None else self._accepted(engine),
        )

    def message(self, message: Message) -> MessageView:
        """A message as its row in the table describes it."""
        kind = self._kinds.get(type(message))
        if kind is None:
            return super().message(message)
        if kind.purpose is Purpose.DATA and getattr(message, "entries", None) == []:
            kind = _PROBE
        epoch = max(getattr(message, name, 0) for name in ("term", "ballot", "epoch"))
        return kind.view(message, epoch)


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


INSPECTOR: Final = _RaftInspector(_VOCABULARY, {})
