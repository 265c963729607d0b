"""Watches over several groups: an inbox has a part in each group that can have events for it.

A part is an inbox of its group's main session, which restores and probes it like any other.

Invariants:
    * only the group that owns a znode reports it, although others may keep a copy or a stub
    * an inbox that needs a further group gets ``MISSED`` after it has been registered there, and
      one that leaves a group gets it too
    * a move within its scope gives it ``MISSED``, and the source's late events are dropped: they
      could follow the target's newer ones
"""

from collections.abc import Iterable
from typing import Any

from quorate.client.core.groups.procedure import Pause, Procedure, Role, Send
from quorate.client.core.groups.runner import ProcedureRunner
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.recipes.participant import RETRY_MS, TRANSIENT
from quorate.client.core.requests import Request
from quorate.client.core.session import SessionCore
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.values import EventKind
from quorate.errors import QuorateError
from quorate.protocol.shards import OWN_GROUP, ShardMap, changes_between, is_within


class GroupInbox(WatchInbox):
    """The part of a watch in one group; forwards that group's events to the caller's inbox."""

    __slots__ = ("_sessions", "core", "whole")

    def __init__(self, whole: WatchInbox, core: SessionCore, sessions: Sessions) -> None:
        super().__init__(whole.wire_path, whole.prefix_size, recursive=whole.recursive)
        self.whole, self.core, self._sessions = whole, core, sessions

    def note_refusal(self) -> None:
        """Pass it on."""
        self.whole.note_refusal()

    def deliver(self, kind: EventKind, wire_path: bytes, zxid: int = 0) -> None:
        """Pass an event on, unless it is another group's to report."""
        if kind is EventKind.MISSED or self.reports(kind, wire_path):
            self.whole.deliver(kind, wire_path, zxid)

    def reports(self, kind: EventKind, wire_path: bytes) -> bool:
        """Whether this group is responsible for reporting the event, so it is delivered once.

        This consults the node's own shard map, which changes in order with the node's events.
        """
        layout = self.core.layout
        if layout is None:  # the node may yet be refused, and a probe follows
            return False
        if kind is EventKind.CHILDREN and wire_path in layout.shards.spread:
            return True
        owner = layout.shards.owner_of(wire_path)
        if owner == OWN_GROUP:
            return self.core is self._sessions.entry
        return owner == layout.group == self._sessions.shards.owner_of(wire_path)


class Watches:
    """Keeps each watch of a client registered in all groups that can have events for it."""

    def __init__(self, sessions: Sessions, runner: ProcedureRunner) -> None:
        self._sessions, self._runner = sessions, runner
        self._by_path: dict[bytes, dict[WatchInbox, dict[int, GroupInbox]]] = {}  # parts by group

    def add(self, inbox: WatchInbox) -> None:
        """Register an inbox; ``register`` then tells the groups."""
        self._by_path.setdefault(inbox.wire_path, {})[inbox] = {}

    def register(self, wire_path: bytes, request: Request[Any]) -> Procedure[None]:
        """Register the watches on a path in every group they need; serves ``add_watch``."""
        parts = []
        for inbox in self._by_path.get(wire_path, ()):
            self._extend(inbox)
            parts += [part for part in self._parts_of(inbox).values() if not part.is_armed]
        answers = yield [self._send(part, request.path, request.due_ms) for part in parts]
        for part, answer in zip(parts, answers, strict=True):
            if isinstance(answer, QuorateError):
                raise answer
            part.is_armed = True

    def remove(self, inbox: WatchInbox) -> None:
        """End a watch, and unregister it in all groups."""
        inboxes = self._by_path.get(inbox.wire_path, {})
        if inbox in inboxes:
            inbox.is_over = True
            self._drop(inboxes.pop(inbox).values())
            if not inboxes:
                del self._by_path[inbox.wire_path]

    def remap(self, old: ShardMap) -> None:
        """Move watches to the right groups after the shard map has changed from ``old``."""
        new = self._sessions.shards
        is_next = new.version == old.version + 1  # else a shard may have left and come back
        tops = {top for top, _, _ in changes_between(old, new)} if self._by_path else set()
        for path, inboxes in self._by_path.items():
            has_moved = not is_next or old.owner_of(path) != new.owner_of(path)
            for inbox, parts in inboxes.items():
                if parts and not self._runner.is_closing:
                    is_above = any(is_within(top, path) for top in tops if inbox.recursive)
                    self.follow(inbox, has_moved=has_moved or is_above)

    def follow(self, inbox: WatchInbox, *, has_moved: bool = False) -> None:
        """Register an inbox in the groups that it now needs, and leave the others."""
        parts, groups = self._parts_of(inbox), self._groups_for(inbox)
        left = [parts.pop(group) for group in list(parts) if group not in groups]
        self._drop(left)
        made = self._extend(inbox)
        for part in made:
            self._runner.start(self._catch_up(part))
        if (left or has_moved) and not made:  # a lagging node may not have sent its last events
            part = next(iter(parts.values()))
            self._sessions.main(part.core.group).watching.miss(part)

    def wake(self, woken: list[Inbox[Any]]) -> list[Inbox[Any]]:
        """Map per-group inboxes to the callers' inboxes; end a watch whose session is closing."""
        wholes = []
        for inbox in woken:
            if isinstance(inbox, GroupInbox):
                if inbox.core.is_closing:
                    inbox.whole.failure = inbox.whole.failure or inbox.failure
                    self.remove(inbox.whole)
                inbox = inbox.whole
            wholes.append(inbox)
        return wholes

    def _parts_of(self, inbox: WatchInbox) -> dict[int, GroupInbox]:
        return self._by_path[inbox.wire_path][inbox]

    def _groups_for(self, inbox: WatchInbox) -> list[int]:
        shards, path = self._sessions.shards, inbox.wire_path
        if inbox.recursive:
            groups = shards.groups_within(path) + [OWN_GROUP] * (path == b"/")
        else:
            groups = [shards.owner_of(path), *shards.spread.get(path, b"")]
        return sorted({group or self._sessions.entry_group for group in groups})

    def _extend(self, inbox: WatchInbox) -> list[GroupInbox]:
        """Create and return a per-group inbox for each group in which the watch lacks one."""
        parts, made = self._parts_of(inbox), []
        for group in self._groups_for(inbox):
            if group not in parts:
                core = self._sessions.main(group)
                parts[group] = GroupInbox(inbox, core, self._sessions)
                made.append(parts[group])
        return made

    def _send(self, part: GroupInbox, path: str, due_ms: int | None = None) -> Send:
        request = part.core.watch(part, path)
        request.due_ms = due_ms
        return Send(part.core.group, Role.MAIN, request)

    def _drop(self, parts: Iterable[GroupInbox]) -> None:
        for part in parts:
            core = self._sessions.main(part.core.group)
            core.now_ms = self._sessions.now_ms
            core.unwatch(part)

    def _catch_up(self, part: GroupInbox) -> Procedure[None]:
        while not part.is_over and not self._runner.is_closing:
            (answer,) = yield [self._send(part, "")]
            if not isinstance(answer, TRANSIENT):
                part.is_armed = True
                if not part.is_over:
                    self._sessions.main(part.core.group).watching.miss(part)
                return
            yield Pause(RETRY_MS)
