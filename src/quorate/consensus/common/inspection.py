"""The Inspector of engines that are built on ``common/``: their state, and a table of messages.

Nothing in an engine depends on this module.

Invariant: inspecting an engine does not change it.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.consensus.common import messages
from quorate.consensus.engine import Message
from quorate.consensus.inspection import Inspector, MessageView, NodeView, Purpose


class Kind(NamedTuple):
    """How to show a class of messages. ``fields`` names the values; a list counts as its length."""

    name: str
    purpose: Purpose
    text: str
    fields: str = ""

    def view(self, message: Message, epoch: int) -> MessageView:
        """One message of this class."""
        found = [getattr(message, name) for name in self.fields.split()]
        values = tuple(len(each) if isinstance(each, list) else each for each in found)
        return MessageView(self.name, self.purpose, self.text, epoch, values)


_ECHO: Final = Kind("echo", Purpose.ROUTINE, "Heartbeat reply")
_PROBE: Final = Kind("probe", Purpose.ROUTINE, "Probe: does entry {0} match?", "prev_index")
_KINDS: Final[dict[type, Kind]] = {
    messages.Heartbeat: Kind(
        "beat", Purpose.ROUTINE, "Heartbeat; committed up to entry {0}", "commit_index"
    ),
    messages.HeartbeatReply: _ECHO,
    messages.LeasePromise: _ECHO,
    messages.AppendRejected: Kind(
        "differs",
        Purpose.REPAIR,
        "Entry {0} is missing or different; try entry {1}",
        "rejected_index conflict_index",
    ),
    messages.InstallChunk: Kind(
        "snapshot", Purpose.REPAIR, "Snapshot from byte {0} on; last chunk: {1}", "offset is_last"
    ),
    messages.InstallReply: Kind(
        "got", Purpose.REPAIR, "Receiving the snapshot at entry {0}; complete: {1}", "index is_done"
    ),
    messages.TimeoutNow: Kind("lead!", Purpose.ELECTION, "TimeoutNow, to transfer leadership"),
    messages.TermNotice: Kind(
        "TermNotice", Purpose.REPAIR, "Refused as outdated; the current number is {epoch}"
    ),
    messages.ReadRequest: Kind("ReadRequest", Purpose.DATA, "Request for a read index"),
    messages.ReadReply: Kind(
        "ReadReply", Purpose.DATA, "The read index is {0} (0: try again)", "index"
    ),
    messages.RepairQuery: Kind(
        "RepairQuery", Purpose.REPAIR, "The damaged log ends with entry {0}", "last_index"
    ),
    messages.RepairAnswer: Kind(
        "RepairAnswer", Purpose.REPAIR, "Reply to a node with a damaged log"
    ),
}


class TableInspector(Inspector):
    """Describes an engine from its vocabulary and its own kinds of messages."""

    def __init__(self, vocabulary: dict[str, str], kinds: dict[type, Kind]) -> None:
        self._vocabulary = vocabulary
        self._kinds = {**_KINDS, **kinds}

    def vocabulary(self) -> dict[str, str]:
        """The engine's words and rules."""
        return dict(self._vocabulary)

    def node(self, engine: Any) -> NodeView:
        """The state, with vote and election timer."""
        state = engine.state
        role = state.role.value
        deadline_ms = 0 if role == "leader" else state.election_deadline_ms
        return NodeView(
            role,
            state.term,
            state.leader,
            state.commit_index,
            state.voted_for,
            deadline_ms,
            state.now_ms,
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
