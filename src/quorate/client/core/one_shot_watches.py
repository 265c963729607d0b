"""The one-shot watches of participants. Each is a flag on a read, so it costs no extra request.

Before 3.9, ZooKeeper keeps one kind of watch per path and connection, so a one-shot watch would
replace a persistent one (ZOOKEEPER-4466). Where ``watching.py`` has one, its events are used.

Invariant: a watch that has not fired exists on the service, once its read was answered. When the
service may have lost it or may withhold its event, it fires with ``MISSED``. It may also fire
without a change.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final, Protocol

from quorate.client.core.requests import Multi, Request, Submit, WatchProbe, internal, remove_watch
from quorate.client.core.session_state import SessionState
from quorate.client.core.watching import KINDS, Probed, Watching
from quorate.client.values import EventKind
from quorate.errors import QuorateError
from quorate.protocol.extensions import ACCESS_EVENT
from quorate.protocol.lock_grants import VERDICT_EVENT, Ruling
from quorate.protocol.zookeeper import OpCode

_DELETE: Final = int(OpCode.DELETE)
_CHANGE_THE_PARENT: Final = (EventKind.CREATED, EventKind.DELETED)


class Watcher(Protocol):
    """Receives the event of a one-shot watch, with the name that it gave to ``add``."""

    def on_watch_fired(self, kind: EventKind, name: str) -> None: ...
    def on_ruling(self, ruling: Ruling) -> None: ...


class OneShotWatches:
    """The one-shot watches of one session, by path."""

    def __init__(self, core: SessionState, watching: Watching, submit: Submit) -> None:
        self._core, self._watching, self._submit = core, watching, submit
        self._by_path: dict[bytes, dict[Watcher, str]] = {}  # each watcher's name for the znode

    def __len__(self) -> int:
        return len(self._by_path)

    def has(self, wire_path: bytes) -> bool:
        """Whether this path has a one-shot watch that has not fired."""
        return wire_path in self._by_path

    def add(self, wire_path: bytes, watcher: Watcher, name: str) -> bool:
        """Register a watch; return whether its read needs the watch flag on the wire."""
        self._by_path.setdefault(wire_path, {})[watcher] = name
        return not self._watching.has(wire_path)

    def remove(self, wire_path: bytes, watcher: Watcher) -> None:
        """Unregister one watcher from a path, without telling the service."""
        waiting = self._by_path[wire_path]
        del waiting[watcher]
        if not waiting:
            del self._by_path[wire_path]

    def unwatch(self, wire_path: bytes) -> None:
        """Ask the service to remove its watches on a path, unless this session still uses one."""
        if wire_path not in self._by_path and not self._watching.has(wire_path):
            self._submit(internal(remove_watch(wire_path, "")), self._core.now_ms)

    def on_event(self, event_type: int, wire_path: bytes) -> None:
        """Fire the watches on an event's path, and on the parent of a created or deleted znode."""
        if self._by_path and (kind := KINDS.get(event_type)) is not None:
            self.fire(wire_path, kind)
            if kind in _CHANGE_THE_PARENT:  # a recursive watch sends no event for the parent
                self.fire(parent_of(wire_path), EventKind.CHILDREN)
        elif event_type == ACCESS_EVENT:
            self.fire(wire_path, EventKind.MISSED)
        elif event_type >= VERDICT_EVENT:
            for watcher, name in list(self._by_path.get(wire_path, {}).items()):
                watcher.on_ruling(Ruling(event_type - VERDICT_EVENT, name))

    def fire(self, wire_path: bytes, kind: EventKind) -> None:
        """Remove the watches on one path, and pass the event to their watchers."""
        if waiting := self._by_path.pop(wire_path, None):
            for watcher, name in waiting.items():
                watcher.on_watch_fired(kind, name)

    def reconnected(self) -> None:
        """Fire all watches with ``MISSED``: the service dropped them with the old connection."""
        for wire_path in list(self._by_path):
            self.fire(wire_path, EventKind.MISSED)

    def polls(self) -> Iterator[Request[Any]]:
        """Yield requests that find out what a service without ``ACCESS_EVENT`` has withheld."""
        for wire_path in self._by_path:
            yield internal(WatchProbe(wire_path, by_acl=True), partial(self._on_poll, wire_path))

    def _on_poll(self, wire_path: bytes, answer: Probed) -> None:
        """Only a znode that is readable, and whose ACL has never changed, has hidden nothing."""
        if not isinstance(answer, QuorateError) and (answer[2] is None or answer[2].aversion):
            self.fire(wire_path, EventKind.MISSED)


def parents_of_deleted(request: Request[Any]) -> list[bytes]:
    """The wire paths whose children this write or transaction deletes."""
    parts = request.parts if isinstance(request, Multi) else (request,)
    return [parent_of(each.clue[1]) for each in parts if each.opcode == _DELETE and each.clue]


def parent_of(wire_path: bytes) -> bytes:
    """The parent of a wire path; the root is its own parent."""
    return wire_path.rpartition(b"/")[0] or b"/"
