"""Mutants of sessions, watches and order: what ZooKeeper promises one client.

They run with the ``tree`` workload, the only one with sessions.

There is no mutant for serving a client that has seen a newer zxid than the node. A log entry
attaches the client, so the node has by then applied all that the client saw; refusing the handshake
only spares the client the wait.
"""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.connection import FrameKind
from quorate.protocol.zookeeper import REPLY_HEADER
from quorate.replication.state_machine import ApplyContext
from quorate.service import handshake, service, watch_requests
from quorate.service.batch import Expire, Run
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.handshake import Handshakes
from quorate.service.machine import TreeMachine
from quorate.service.server import CoordinationServer
from quorate.service.service import ClientService
from quorate.service.session_clock import SessionClock
from quorate.service.session_expiry import SessionExpiry
from quorate.service.session_tracker import SessionTracker
from quorate.tree import requests, tree, writes
from quorate.tree.sessions import Owner, Session
from quorate.tree.snapshot import Capture
from quorate.tree.state import State
from quorate.tree.tree import Tree
from quorate.tree.watch_events import DeferredWatches, EventSink
from quorate.tree.watches import ClientWatches, Kind
from quorate.tree.znode import Znode

GROUP = Group("sessions", workload="tree")
_EVENT_XID = b"\xff\xff\xff\xff"
_WALL_MS_MIN = 10**12  # above any monotonic time of a run


# ---- how sessions end ----------------------------------------------------------------------------


@GROUP.mutant("ZooKeeper §2.2; Schneider 1990")
def expires_by_the_local_clock(patches: Patches) -> None:
    """A session ends when the log says so, on all replicas at the same place."""

    def proposals(self: SessionTracker, where: Tree, now_ms: int) -> Iterator[Run]:
        for run in original(self, where, now_ms):
            if isinstance(run, Expire):
                for held in run.sessions:
                    where.expire_session(held.session_id)
            else:
                yield run

    original = patches.put(SessionTracker, "proposals", proposals)


@GROUP.mutant("ZooKeeper §2.2")
def hears_only_its_own_clients(patches: Patches) -> None:
    """A leader treats a session as silent only if no node heard from it."""
    patches.put(SessionTracker, "receive_notice", lambda *_: None)


@GROUP.mutant("ZooKeeper §2.2; a lease starts anew under a new leader")
def keeps_old_deadlines_when_it_leads(patches: Patches) -> None:
    """A new leader gives every session a full timeout."""

    def lead(self: SessionTracker, where: Tree, now_ms: int, epoch: int) -> None:
        original(self, where, now_ms, epoch)
        for session_id, session in where.sessions.items():
            self._clock.forget(session_id)
            self._clock.watch(session_id, max(1, session.timeout_ms // 4), self._listened_ms)

    original = patches.put(SessionTracker, "lead", lead)


@GROUP.mutant("ZooKeeper §2.2")
def leaves_ephemerals_behind(patches: Patches) -> None:
    """A session's ephemeral znodes go in the transaction that ends it."""

    def end_session(state: State, _watches: EventSink, _zxid: int, session: Session) -> None:
        state.digest_notes.forget_session(session)
        del state.sessions[session.session_id]

    patches.put(tree, "end_session", end_session)
    patches.put(requests, "end_session", end_session)


@GROUP.mutant("ZooKeeper §2.2")
def serves_clients_of_ended_sessions(patches: Patches) -> None:
    """A connection is closed when its session ends or moves."""
    patches.put(SessionExpiry, "close_attachment", lambda *_: None)


@GROUP.mutant("ZooKeeper: session moved")
def obeys_former_connections(patches: Patches) -> None:
    """Once a session has moved, what its former connection still sends changes nothing."""

    def apply_frames(
        self: Tree, session_id: int, owner: Any, frames: bytes, time_ms: int, out: Any
    ) -> Any:
        session = self.sessions.get(session_id)
        return original(self, session_id, session.owner if session else owner, frames, time_ms, out)

    original = patches.put(Tree, "apply_frames", apply_frames)


@GROUP.mutant("ZooKeeper §2.2")
def keeps_expired_sessions(patches: Patches) -> None:
    """An expired session is gone, not only its ephemeral znodes."""

    def expire_session(self: Tree, session_id: int) -> bool:
        session = self.sessions[session_id]
        original(self, session_id)
        self.sessions[session_id] = session
        return True

    original = patches.put(Tree, "expire_session", expire_session)


@GROUP.mutant("ZooKeeper §2.2")
def expires_no_session(patches: Patches) -> None:
    """A session that is silent for its timeout ends."""
    patches.put(SessionClock, "silent", lambda *_: [])


@GROUP.mutant("ZOOKEEPER-1366", ("clocks",))
def expires_by_the_wall_clock(patches: Patches) -> None:
    """Silence is measured on the monotonic clock."""

    def tick(self: CoordinationServer, now_ms: int, wall_ms: int) -> None:
        original_tick(self, now_ms, wall_ms)
        self.service.tick(wall_ms)

    def listen(self: SessionTracker, now_ms: int, log_time_ms: int) -> Any:
        return original(self, now_ms, log_time_ms) if now_ms > _WALL_MS_MIN else 0

    counts_its_own_pause_as_silence(patches)
    original_tick = patches.put(CoordinationServer, "tick", tick)
    original = patches.put(SessionTracker, "listen", listen)


@GROUP.mutant("Chubby §2.9: the lease timer stops without a master", ("pause",))
def counts_its_own_pause_as_silence(patches: Patches) -> None:
    """A session's timeout does not run while the leader's process is paused."""

    def listen(self: SessionTracker, now_ms: int, log_time_ms: int) -> Any:
        self._stall_ms = now_ms
        return original(self, now_ms, log_time_ms)

    original = patches.put(SessionTracker, "listen", listen)


@GROUP.mutant("docs/design.md")
def expires_at_the_first_entry(patches: Patches) -> None:
    """The first entry of an expiry only closes the connection; a second one ends the session."""

    def expire_sessions(self: SessionExpiry, run: Expire, context: ApplyContext) -> None:
        original(self, run._replace(as_of_ms=context.time_ms), context)

    original = patches.put(SessionExpiry, "expire_sessions", expire_sessions)


# ---- how sessions begin and move -----------------------------------------------------------------


@GROUP.mutant("ZooKeeper §2.2")
def shares_session_ids(patches: Patches) -> None:
    """Opening a session is a transaction of its own, so that no id is given twice."""

    def open_session(self: Tree, *arguments: Any) -> Any:
        before = self.zxid
        session = original(self, *arguments)
        if before % 2:
            self.state.zxid = before
        return session

    original = patches.put(Tree, "open_session", open_session)


@GROUP.mutant("ZooKeeper §2.2")
def refuses_sessions_that_move(patches: Patches) -> None:
    """A session can be resumed on any node."""

    def attach_session(
        self: Tree, session_id: int, password: bytes, timeout_ms: int, owner: Owner, identities: Any
    ) -> Any:
        session = self.sessions.get(session_id)
        if session is not None and session.owner.node != owner.node:
            return None
        return original(self, session_id, password, timeout_ms, owner, identities)

    original = patches.put(Tree, "attach_session", attach_session)


@GROUP.mutant("ZooKeeper §2.2")
def renames_resumed_sessions(patches: Patches) -> None:
    """A session keeps its id when it is resumed."""

    def finish(self: Handshakes, client: Client, session: Session) -> None:
        with Patches() as reply:
            if session.session_id != self._tree.zxid:  # else it was opened just now
                encode: Any = reply.put(
                    handshake,
                    "encode_connected",
                    lambda ms, number, *rest, **flags: encode(ms, number + 1_000, *rest, **flags),
                )
            original(self, client, session)

    original = patches.put(Handshakes, "finish", finish)


# ---- order ---------------------------------------------------------------------------------------


@GROUP.mutant("ZooKeeper: FIFO client order")
def answers_reads_ahead_of_writes(patches: Patches) -> None:
    """A client's requests are answered in their order; a read sees the writes before it."""
    patches.put(Client, "is_idle", property(lambda _: True))


@GROUP.mutant("ZooKeeper §4.4")
def answers_pings_without_a_zxid(patches: Patches) -> None:
    """The zxids that a session sees never fall, in replies to pings either."""

    def pack(size: int, xid: int, _zxid: int, error: int) -> bytes:
        return REPLY_HEADER.pack(size, xid, 0, error)

    patches.put(service, "REPLY_HEADER", SimpleNamespace(pack=pack))


@GROUP.mutant("ZooKeeper: FIFO client order")
def answers_pings_twice(patches: Patches) -> None:
    """A ping gets one reply."""

    def answer(self: ClientService, client: Client, kind: FrameKind, frame: bytes) -> None:
        original(self, client, kind, frame)
        if kind is FrameKind.PING:
            original(self, client, kind, frame)

    original = patches.put(ClientService, "answer", answer)


@GROUP.mutant("ZooKeeper: sync; dissertation §6.4")
def syncs_without_a_quorum(patches: Patches) -> None:
    """After a sync a client sees every write that was done before it."""

    def take(self: CoordinationServer) -> Any:
        if self.service.barriers.is_due:
            self.service.barrier_released(self.service.barriers.take_due())
        return original(self)

    original = patches.put(CoordinationServer, "take", take)


@GROUP.mutant("ZooKeeper: sequential znodes")
def gives_sequence_numbers_again(patches: Patches) -> None:
    """The number of a sequential znode is never given twice below one parent."""

    def remove(state: State, watches: EventSink, zxid: int, path: bytes, znode: Znode) -> None:
        original(state, watches, zxid, path, znode)
        parent = state.find(path[: path.rfind(b"/")] or b"/")
        assert parent is not None
        parent.sequence -= 1

    original = patches.put(writes, "remove", remove)


@GROUP.mutant("ZooKeeper: multi")
def tells_of_multis_that_failed(patches: Patches) -> None:
    """A multi that was refused has changed nothing, and fires no watch."""

    def fire(self: Any, table: Any, event: int, path: bytes, zxid: int, acl: Any) -> None:
        self._watches.fire(table, event, path, zxid, acl)

    patches.put(DeferredWatches, "fire", fire)


@GROUP.mutant("dissertation §5.1")
def lets_later_writes_into_a_tree_snapshot(patches: Patches) -> None:
    """A snapshot shows the tree at one transaction, however long it takes to write."""
    patches.put(Capture, "keep_znode", lambda *_: None)


@GROUP.mutant("Schneider 1990")
def stamps_znodes_with_its_own_clock(patches: Patches) -> None:
    """Times in the tree are the log's, so that they are the same on every replica."""

    def apply(self: TreeMachine, payload: bytes, context: ApplyContext) -> None:
        known, context.date_ms = context.date_ms, self._handler.now_ms
        try:
            original(self, payload, context)
        finally:
            context.date_ms = known

    original = patches.put(TreeMachine, "apply", apply)


# ---- watches -------------------------------------------------------------------------------------


@GROUP.mutant("ZooKeeper: a watch fires before the change is seen")
def tells_events_behind_replies(patches: Patches) -> None:
    """A client gets the watch event before any reply that shows the change."""

    def take_writes(self: Connections) -> list[tuple[int, bytes]]:
        for client in self.dirty:
            client.out.sort(key=_is_event)
        written: list[tuple[int, bytes]] = original(self)
        return written

    original = patches.put(Connections, "take_writes", take_writes)


def _is_event(frame: bytes) -> bool:
    return frame[4:8] == _EVENT_XID


@GROUP.mutant("ZooKeeper: watches")
def loses_events(patches: Patches) -> None:
    """A change of a watched znode fires the watch, once."""

    def fire(self: ClientWatches, table: Any, event: int, path: bytes, zxid: int, acl: Any) -> None:
        if zxid % 3:
            original(self, table, event, path, zxid, acl)
        else:
            self._take(table, path, in_data=table is self.data)

    original = patches.put(ClientWatches, "fire", fire)


@GROUP.mutant("ZooKeeper: watches")
def fires_watches_again(patches: Patches) -> None:
    """A one-shot watch ends when it fires."""

    def take(self: ClientWatches, table: Any, path: bytes, *, in_data: bool) -> Any:
        watchers = original(self, table, path, in_data=in_data)
        for watcher in watchers if in_data else ():
            self.arm(Kind.DATA, path, watcher)
        return watchers

    original = patches.put(ClientWatches, "_take", take)


@GROUP.mutant("ZooKeeper: setWatches")
def restores_no_watches(patches: Patches) -> None:
    """The watches of a returning client that missed nothing are set again."""

    def tell_or_arm(client: Client, path: bytes, kind: Kind, event: int, *rest: Any) -> None:
        if event:
            original(client, path, kind, event, *rest)

    original = patches.put(watch_requests, "_tell_or_arm", tell_or_arm)


@GROUP.mutant("ZooKeeper: setWatches")
def tells_returning_clients_nothing(patches: Patches) -> None:
    """A client that returns is told what its watches missed."""
    patches.put(Tree, "needs_data_event", lambda *_: 0)
    patches.put(Tree, "needs_children_event", lambda *_: 0)
    patches.put(Tree, "needs_exists_event", lambda *_: 0)


@GROUP.mutant("ZooKeeper's THROTTLEDOP: not executed at all", ("disk", "crash"))
def submits_what_it_refuses(patches: Patches) -> None:
    """A write that is refused because the disk is full is not in the log."""

    def submit(self: ClientService, client: Client, kind: FrameKind, frames: bytes) -> bool:
        is_full, self.availability.is_disk_full = self.availability.is_disk_full, False
        is_taken: bool = original(self, client, kind, frames)
        self.availability.is_disk_full = is_full
        return is_taken and not (is_full and kind is FrameKind.WRITES)

    original = patches.put(ClientService, "submit", submit)
