"""Applies clients' frames to a group's tree: parks those that meet a lock, and resumes them.

It goes by the tree, never by the settings, so that every member applies alike.

Invariants:
    * what is parked and resumed does not depend on which node has the client
    * the ``APPLY`` requests of a parked client are its parked frames, then those still in the log
"""

from __future__ import annotations

from typing import Final

from quorate.protocol.connection import FrameKind
from quorate.replication.state_machine import ApplyContext
from quorate.service.client import Client, Due, RequestHandler
from quorate.service.connections import Connections
from quorate.service.data_cap import DataCap
from quorate.service.group_client import GroupClient
from quorate.service.group_member import GroupMember
from quorate.service.session_tracker import SessionTracker
from quorate.service.submissions import Submissions
from quorate.tree.group.group import Group
from quorate.tree.tree import Tree

_CLOSE: Final = FrameKind.CLOSE  # enum member lookup is slow in Python 3.11


class GroupStateMachine:
    """The part of ``TreeStateMachine`` for groups."""

    def __init__(
        self,
        handler: RequestHandler,
        tree: Tree,
        connections: Connections,
        submissions: Submissions,
        tracker: SessionTracker,
        member: GroupMember,
        data_cap: DataCap,
    ) -> None:
        self._handler = handler
        self._tree = tree
        self._state = tree.state
        self._connections = connections
        self._submissions = submissions
        self._tracker = tracker
        self._member = member
        self._data_cap = data_cap

    def apply_frames(
        self, session_id: int, number: int, frames: bytes, context: ApplyContext
    ) -> None:
        """Apply a run from the log, and then what it has freed."""
        group, date_ms = self._state.group, context.date_ms
        assert group is not None
        group.cut_turns.epoch = context.epoch
        self._tracker.applied(session_id)
        client: GroupClient | None = None
        if context.local:  # parked bytes do not count, or they could keep a finish out of the log
            submissions = self._submissions
            submissions.in_log_bytes = max(0, submissions.in_log_bytes - len(frames))
            submissions.in_log_runs = max(0, submissions.in_log_runs - 1)
            sender = self._connections.clients.get(number)
            client = sender if isinstance(sender, GroupClient) else None
        owner = (context.node, context.incarnation, number)
        self._apply(group, session_id, owner, frames, date_ms, client)
        while group.is_freed:
            group.is_freed = False
            self._connections.lock_waits.wake_reads(self._handler)
            for freed_id in group.parking.freed(group.locks):
                self._resume(group, freed_id, date_ms)
        while group.released:
            adopted = group.released.pop()
            if adopted.session_id in self._tree.sessions:  # or a freed write has claimed it
                self._tracker.attached(adopted.session_id, adopted.timeout_ms)

    def _apply(
        self,
        group: Group,
        session_id: int,
        owner: tuple[int, int, int],
        frames: bytes,
        date_ms: int,
        client: GroupClient | None,
    ) -> None:
        parking, shards, directory = group.parking, group.shards, group.directory
        if parking.sessions and self.stays_behind(group, session_id, owner, frames):
            self._close_if_dropped(group, session_id, client)
            return
        request = client.begin_apply(self._handler) if client is not None else None
        out: list[bytes] | None = None
        before = 0
        if client is not None and request is not None:
            out, before = client.out, len(client.out)
            if not before:
                self._connections.dirty.append(client)
        blocked = self._tree.apply_frames(session_id, owner, frames, date_ms, out)
        if blocked is not None:
            parking.park(session_id, frames[blocked[0] :], blocked[1])
            self._data_cap.checks_all = True
        if group.shards is not shards or group.directory is not directory:
            self._member.tell_layout(client, before)
        if client is None or request is None:
            return
        assert len(request[2]) == len(frames)
        if len(client.out) > before:
            client.traffic.count_writes(len(client.out) - before, self._handler.now_ms - request[3])
        if blocked is not None:
            client.park(request, blocked[0])
            self._close_if_dropped(group, session_id, client)
        elif request[1] is _CLOSE:
            self._connections.close(client, "the client closed its session")
        elif client.outstanding_bytes:
            client.advance(self._handler)

    def stays_behind(
        self, group: Group, session_id: int, owner: tuple[int, int, int], frames: bytes
    ) -> bool:
        """Park these frames if earlier ones of their connection are parked."""
        session = self._tree.sessions.get(session_id)
        is_owner = session is not None and session.owner == owner
        return is_owner and group.parking.keeps_behind(session_id, frames)

    def _close_if_dropped(self, group: Group, session_id: int, client: Client | None) -> None:
        if client is not None and not group.parking.sessions[session_id].runs:
            self._connections.close(client, "too many writes wait for locks")

    def _resume(self, group: Group, session_id: int, date_ms: int) -> None:
        """A local client's frames go in its own runs, since its reads lie between those."""
        parked = group.parking.drop(session_id)
        assert parked is not None
        owner, frames = self._tree.sessions[session_id].owner, b"".join(parked.runs)
        client = self._member.client_of(owner)
        sizes: list[int] = []
        if client is not None:
            assert client.is_parked
            client.is_parked = False
            self._connections.lock_waits.clients.pop(client.number, None)
            sizes = [len(request[2]) for request in client.pending if request[0] is Due.APPLY]
        at = 0
        for size in sizes or [len(frames)]:
            if at < len(frames):
                local = client if client is not None and not client.ended else None
                self._apply(group, session_id, owner, frames[at : at + size], date_ms, local)
            at += size
        group.parking.keep_waits(session_id, parked)
