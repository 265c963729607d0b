"""The one-shot watches of participants. Each rides on a read, so it costs no request of its own.

Before 3.9, ZooKeeper keeps one kind of watch per path and connection, so a one-shot watch would
replace a persistent one (ZOOKEEPER-4466). Where ``watching.py`` has one, an alarm uses its events.

Invariant: an alarm that has not rung has a watch on the service, once its read was answered. When
that watch may be gone, the alarm rings with ``MISSED``. It may also ring without a change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from quorate.client.core.requests import Multi, Request, remove_watch
from quorate.client.core.restoring import ignore
from quorate.client.core.watching import KINDS
from quorate.client.values import EventKind
from quorate.protocol.zookeeper import OpCode

if TYPE_CHECKING:
    from quorate.client.core.participant import Participant
    from quorate.client.core.session import SessionCore

_DELETE: Final = int(OpCode.DELETE)
_CHANGE_THE_PARENT: Final = (EventKind.CREATED, EventKind.DELETED)


class Alarms:
    """The alarms of one client."""

    def __init__(self, core: SessionCore) -> None:
        self._core = core
        self._by_path: dict[bytes, dict[Participant, str]] = {}  # with its name for the znode

    def __len__(self) -> int:
        return len(self._by_path)

    def has(self, wire_path: bytes) -> bool:
        """Whether this path has an alarm."""
        return wire_path in self._by_path

    def add(self, wire_path: bytes, participant: Participant, name: str) -> bool:
        """Set an alarm; return whether its read must ask for a watch."""
        self._by_path.setdefault(wire_path, {})[participant] = name
        return not self._core.watching.has(wire_path)

    def remove(self, wire_path: bytes, participant: Participant) -> None:
        """Take an alarm back."""
        waiting = self._by_path[wire_path]
        del waiting[participant]
        if not waiting:
            del self._by_path[wire_path]

    def unwatch(self, wire_path: bytes) -> None:
        """Remove the service's watch, unless somebody needs it."""
        core = self._core
        if wire_path not in self._by_path and not core.watching.has(wire_path):
            request = remove_watch(wire_path, "")
            request.then = ignore
            core.submit(request, core.now_ms)

    def on_event(self, event_type: int, wire_path: bytes) -> None:
        """Ring for an event. A recursive watch does not report that the children have changed."""
        if self._by_path and (kind := KINDS.get(event_type)) is not None:
            self.ring(wire_path, kind)
            if kind in _CHANGE_THE_PARENT:
                self.ring(parent_of(wire_path), EventKind.CHILDREN)

    def precede(self, request: Request[Any]) -> None:
        """Let holders watch their own znodes before a caller deletes one beside them.

        A caller that deletes the znode of its own hold then finds the hold lost with the reply.
        """
        for parent in parents_of_deleted(request):
            if parent in self._by_path:
                self.ring(parent, EventKind.CHILDREN)
                self._core.participants.advance()

    def ring(self, wire_path: bytes, kind: EventKind) -> None:
        """Ring and remove the alarms on one path."""
        if waiting := self._by_path.pop(wire_path, None):
            for participant, name in waiting.items():
                participant.on_alarm(kind, name)

    def ring_all(self, participant: Participant) -> None:
        """Ring the alarms of a participant that leaves this session."""
        for wire_path in participant.watched_paths():
            self.ring(wire_path, EventKind.MISSED)

    def reconnected(self) -> None:
        """Ring all alarms, whose watches have ended with their connection."""
        for wire_path in list(self._by_path):
            self.ring(wire_path, EventKind.MISSED)


def parents_of_deleted(request: Request[Any]) -> list[bytes]:
    """The wire paths whose children this write or transaction deletes."""
    parts = request.parts if isinstance(request, Multi) else (request,)
    return [parent_of(each.clue[1]) for each in parts if each.opcode == _DELETE and each.clue]


def parent_of(wire_path: bytes) -> bytes:
    """The wire path above this one."""
    return wire_path.rpartition(b"/")[0] or b"/"
