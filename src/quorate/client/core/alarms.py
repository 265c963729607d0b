"""The one-shot watches of participants. Each rides on a read, so it costs no request of its own.

Before 3.9, ZooKeeper keeps one kind of watch per path and connection, so a one-shot watch would
replace a persistent one (ZOOKEEPER-4466). Where ``watching.py`` has one, an alarm uses its events.

Invariant: an alarm that has not rung has a watch on the service, once its read was answered. When
that watch may be gone, the alarm rings with ``MISSED``. It may also ring without a change.
"""

from __future__ import annotations

from typing import Any, Final, Protocol

from quorate.client.core.requests import Multi, Request, Submit, internal, remove_watch
from quorate.client.core.session_state import SessionState
from quorate.client.core.watching import KINDS, Watching
from quorate.client.values import EventKind
from quorate.protocol.zookeeper import OpCode

_DELETE: Final = int(OpCode.DELETE)
_CHANGE_THE_PARENT: Final = (EventKind.CREATED, EventKind.DELETED)


class Watcher(Protocol):
    """Receives the event of a one-shot watch, with the name that it gave to ``add``."""

    def on_alarm(self, kind: EventKind, name: str) -> None: ...


class Alarms:
    """The alarms of one client."""

    def __init__(self, core: SessionState, watching: Watching, submit: Submit) -> None:
        self._core, self._watching, self._submit = core, watching, submit
        self._by_path: dict[bytes, dict[Watcher, str]] = {}  # with its name for the znode

    def __len__(self) -> int:
        return len(self._by_path)

    def has(self, wire_path: bytes) -> bool:
        """Whether this path has an alarm."""
        return wire_path in self._by_path

    def add(self, wire_path: bytes, watcher: Watcher, name: str) -> bool:
        """Set an alarm; return whether its read must ask for a watch."""
        self._by_path.setdefault(wire_path, {})[watcher] = name
        return not self._watching.has(wire_path)

    def remove(self, wire_path: bytes, watcher: Watcher) -> None:
        """Take an alarm back."""
        waiting = self._by_path[wire_path]
        del waiting[watcher]
        if not waiting:
            del self._by_path[wire_path]

    def unwatch(self, wire_path: bytes) -> None:
        """Remove the service's watch, unless somebody needs it."""
        if wire_path not in self._by_path and not self._watching.has(wire_path):
            self._submit(internal(remove_watch(wire_path, "")), self._core.now_ms)

    def on_event(self, event_type: int, wire_path: bytes) -> None:
        """Ring for an event. A recursive watch does not report that the children have changed."""
        if self._by_path and (kind := KINDS.get(event_type)) is not None:
            self.ring(wire_path, kind)
            if kind in _CHANGE_THE_PARENT:
                self.ring(parent_of(wire_path), EventKind.CHILDREN)

    def ring(self, wire_path: bytes, kind: EventKind) -> None:
        """Ring and remove the alarms on one path."""
        if waiting := self._by_path.pop(wire_path, None):
            for watcher, name in waiting.items():
                watcher.on_alarm(kind, name)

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
