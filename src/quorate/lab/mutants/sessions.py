"""Mutants of sessions, watches and order: what ZooKeeper promises one client.

They run with the ``tree`` workload, the only one with sessions.

There is no mutant for serving a client that has seen a newer zxid than the node. A log entry
attaches the client, so the node has by then applied all that the client saw; refusing the handshake
only spares the client the wait.
"""

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

from quorate.lab.mutants.mutant import Group, Patches, overriding, replacing
from quorate.protocol.connection import FrameKind
from quorate.replication.state_machine import ApplyContext
from quorate.service import service, watch_requests
from quorate.service.batch import Expire, Run
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.server import CoordinationServer
from quorate.service.service import ClientService
from quorate.service.sessions import handshake
from quorate.service.sessions.clock import SessionClock
from quorate.service.sessions.expiry import SessionExpiry
from quorate.service.sessions.handshake import Handshakes
from quorate.service.sessions.tracker import SessionTracker
from quorate.service.state_machine import TreeStateMachine
from quorate.tree import writes
from quorate.tree.objects import parked_calls
from quorate.tree.sessions.sessions import Owner, Session
from quorate.tree.state import State
from quorate.tree.store.snapshot import Capture
from quorate.tree.store.znode import Znode
from quorate.tree.tree import Tree
from quorate.tree.watching.watch_events import DeferredWatches, EventSink
from quorate.tree.watching.watches import ClientWatches, Kind

GROUP = Group("sessions", workload="tree")
_EVENT_XID = b"\xff\xff\xff\xff"
_WALL_MS_MIN = 10**12  # above any monotonic time of a run


# ---- how sessions end ----------------------------------------------------------------------------


@GROUP.mutant(SessionTracker, "proposals", "ZooKeeper §2.2; Schneider 1990")
def expires_by_the_local_clock(
    original: Any, self: SessionTracker, where: Tree, now_ms: int
) -> Iterator[Run]:
    """A session ends when the log says so, on all replicas at the same place."""
    for run in original(self, where, now_ms):
        if isinstance(run, Expire):
            for held in run.sessions:
                where.expire_session(held.session_id)
        else:
            yield run


@GROUP.mutant(SessionTracker, "receive_notice", "ZooKeeper §2.2")
def hears_only_its_own_clients(*_: Any) -> None:
    """A leader treats a session as silent only if no node heard from it."""


@GROUP.mutant(SessionTracker, "lead", "ZooKeeper §2.2; a lease starts anew under a new leader")
def keeps_old_deadlines_when_it_leads(
    original: Any, self: SessionTracker, where: Tree, now_ms: int, epoch: int
) -> None:
    """A new leader gives every session a full timeout."""
    original(self, where, now_ms, epoch)
    for session_id, session in where.sessions.items():
        self._clock.forget(session_id)
        self._clock.watch(session_id, max(1, session.timeout_ms // 4), self._listened_ms)


def _drop(state: State, _watches: EventSink, _zxid: int, session: Session) -> None:
    state.digest_notes.forget_session(session)
    del state.sessions[session.session_id]


@GROUP.mutant(parked_calls, "end_session", "ZooKeeper §2.2")
def leaves_ephemerals_behind(*arguments: Any) -> None:
    """A session's ephemeral znodes go in the transaction that ends it."""
    _drop(*arguments)


@GROUP.mutant(SessionExpiry, "close_attachment", "ZooKeeper §2.2")
def serves_clients_of_ended_sessions(*_: Any) -> None:
    """A connection is closed when its session ends or moves."""


@GROUP.mutant(Tree, "apply_frames", "ZooKeeper: session moved")
def obeys_former_connections(
    original: Any, self: Tree, session_id: int, owner: Any, frames: bytes, time_ms: int, out: Any
) -> Any:
    """Once a session has moved, what its former connection still sends changes nothing."""
    session = self.sessions.get(session_id)
    return original(self, session_id, session.owner if session else owner, frames, time_ms, out)


@GROUP.mutant(Tree, "expire_session", "ZooKeeper §2.2")
def keeps_expired_sessions(original: Any, self: Tree, session_id: int) -> bool:
    """An expired session is gone, not only its ephemeral znodes."""
    session = self.sessions[session_id]
    original(self, session_id)
    self.sessions[session_id] = session
    return True


@GROUP.mutant(SessionClock, "silent", "ZooKeeper §2.2")
def expires_no_session(*_: Any) -> list[int]:
    """A session that is silent for its timeout ends."""
    return []


def _listen(original: Any, self: SessionTracker, now_ms: int, log_time_ms: int) -> Any:
    if now_ms <= _WALL_MS_MIN:
        return 0
    self._stall_ms = now_ms  # or a jump of the clock would count as a pause of the node
    return original(self, now_ms, log_time_ms)


@GROUP.mutant(
    CoordinationServer,
    "tick",
    "ZOOKEEPER-1366",
    ("clocks",),
    also=[replacing(SessionTracker, "listen", _listen)],
)
def expires_by_the_wall_clock(
    original: Any, self: CoordinationServer, now_ms: int, wall_ms: int
) -> None:
    """Silence is measured on the monotonic clock."""
    original(self, now_ms, wall_ms)
    self.service.tick(wall_ms)


@GROUP.mutant(
    SessionTracker, "listen", "Chubby §2.9: the lease timer stops without a master", ("pause",)
)
def counts_its_own_pause_as_silence(
    original: Any, self: SessionTracker, now_ms: int, log_time_ms: int
) -> Any:
    """A session's timeout does not run while the leader's process is paused."""
    self._stall_ms = now_ms
    return original(self, now_ms, log_time_ms)


@GROUP.mutant(SessionExpiry, "expire_sessions", "docs/internals/design.md")
def expires_at_the_first_entry(
    original: Any, self: SessionExpiry, run: Expire, context: ApplyContext
) -> None:
    """The first entry of an expiry only closes the connection; a second one ends the session."""
    original(self, run._replace(as_of_ms=context.time_ms), context)


# ---- how sessions begin and move -----------------------------------------------------------------


@GROUP.mutant(Tree, "open_session", "ZooKeeper §2.2")
def shares_session_ids(original: Any, self: Tree, *arguments: Any) -> Any:
    """Opening a session is a transaction of its own, so that no id is given twice."""
    before = self.zxid
    session = original(self, *arguments)
    if before % 2:
        self.state.zxid = before
    return session


@GROUP.mutant(Tree, "attach_session", "ZooKeeper §2.2")
def refuses_sessions_that_move(
    original: Any,
    self: Tree,
    session_id: int,
    password: bytes,
    timeout_ms: int,
    owner: Owner,
    identities: Any,
) -> Any:
    """A session can be resumed on any node."""
    session = self.sessions.get(session_id)
    if session is not None and session.owner.node != owner.node:
        return None
    return original(self, session_id, password, timeout_ms, owner, identities)


@GROUP.mutant(Handshakes, "finish", "ZooKeeper §2.2")
def renames_resumed_sessions(
    original: Any, self: Handshakes, client: Client, session: Session
) -> None:
    """A session keeps its id when it is resumed."""
    with Patches() as reply:
        if session.session_id != self._tree.zxid:  # else it was opened just now
            encode: Any = reply.put(
                handshake,
                "encode_connected",
                lambda ms, number, *rest, **flags: encode(ms, number + 1_000, *rest, **flags),
            )
        original(self, client, session)


# ---- order ---------------------------------------------------------------------------------------


@GROUP.mutant(Client, "is_idle", "ZooKeeper: FIFO client order")
def answers_reads_ahead_of_writes(_: Client) -> bool:
    """A client's requests are answered in their order; a read sees the writes before it."""
    return True


@GROUP.mutant(service, "REPLY_HEADER", "ZooKeeper §4.4")
def answers_pings_without_a_zxid(original: Any) -> SimpleNamespace:
    """The zxids that a session sees never fall, in replies to pings either."""
    return SimpleNamespace(pack=lambda size, xid, _zxid, error: original.pack(size, xid, 0, error))


@GROUP.mutant(ClientService, "answer", "ZooKeeper: FIFO client order")
def answers_pings_twice(
    original: Any, self: ClientService, client: Client, kind: FrameKind, frame: bytes
) -> None:
    """A ping gets one reply."""
    original(self, client, kind, frame)
    if kind is FrameKind.PING:
        original(self, client, kind, frame)


@GROUP.mutant(CoordinationServer, "take", "ZooKeeper: sync; dissertation §6.4")
def syncs_without_a_quorum(original: Any, self: CoordinationServer) -> Any:
    """After a sync a client sees every write that was done before it."""
    if self.service.barriers.is_due:
        self.service.barrier_released(self.service.barriers.take_due())
    return original(self)


@GROUP.mutant(writes, "remove", "ZooKeeper: sequential znodes")
def gives_sequence_numbers_again(
    original: Any, state: State, watches: EventSink, zxid: int, path: bytes, znode: Znode
) -> None:
    """The number of a sequential znode is never given twice below one parent."""
    original(state, watches, zxid, path, znode)
    parent = state.find(path[: path.rfind(b"/")] or b"/")
    assert parent is not None
    parent.sequence -= 1


@GROUP.mutant(DeferredWatches, "fire", "ZooKeeper: multi")
def tells_of_multis_that_failed(
    self: Any, table: Any, event: int, path: bytes, zxid: int, acl: Any
) -> None:
    """A multi that was refused has changed nothing, and fires no watch."""
    self._watches.fire(table, event, path, zxid, acl)


@GROUP.mutant(Capture, "keep_znode", "dissertation §5.1")
def lets_later_writes_into_a_tree_snapshot(*_: Any) -> None:
    """A snapshot shows the tree at one transaction, however long it takes to write."""


@GROUP.mutant(TreeStateMachine, "apply", "Schneider 1990")
def stamps_znodes_with_its_own_clock(
    original: Any, self: TreeStateMachine, payload: bytes, context: ApplyContext
) -> None:
    """Times in the tree are the log's, so that they are the same on every replica."""
    with overriding(context, "date_ms", self._handler.now_ms):
        original(self, payload, context)


# ---- watches -------------------------------------------------------------------------------------


@GROUP.mutant(Connections, "take_writes", "ZooKeeper: a watch fires before the change is seen")
def tells_events_behind_replies(original: Any, self: Connections) -> list[tuple[int, bytes]]:
    """A client gets the watch event before any reply that shows the change."""
    for client in self.dirty:
        client.out.sort(key=_is_event)
    written: list[tuple[int, bytes]] = original(self)
    return written


def _is_event(frame: bytes) -> bool:
    return frame[4:8] == _EVENT_XID


@GROUP.mutant(ClientWatches, "fire", "ZooKeeper: watches")
def loses_events(
    original: Any, self: ClientWatches, table: Any, event: int, path: bytes, zxid: int, acl: Any
) -> None:
    """A change of a watched znode fires the watch, once."""
    if zxid % 3:
        original(self, table, event, path, zxid, acl)
    else:
        self._take(table, path, in_data=table is self.data)


@GROUP.mutant(ClientWatches, "_take", "ZooKeeper: watches")
def fires_watches_again(
    original: Any, self: ClientWatches, table: Any, path: bytes, *, in_data: bool
) -> Any:
    """A one-shot watch ends when it fires."""
    watchers = original(self, table, path, in_data=in_data)
    for watcher in watchers if in_data else ():
        self.arm(Kind.DATA, path, watcher)
    return watchers


@GROUP.mutant(watch_requests, "_tell_or_arm", "ZooKeeper: setWatches")
def restores_no_watches(
    original: Any, client: Client, path: bytes, kind: Kind, event: int, *rest: Any
) -> None:
    """The watches of a returning client that missed nothing are set again."""
    if event:
        original(client, path, kind, event, *rest)


@GROUP.mutant(
    Tree,
    "needs_data_event",
    "ZooKeeper: setWatches",
    also=[
        replacing(Tree, "needs_children_event", lambda *_: 0),
        replacing(Tree, "needs_exists_event", lambda *_: 0),
    ],
)
def tells_returning_clients_nothing(*_: Any) -> int:
    """A client that returns is told what its watches missed."""
    return 0


@GROUP.mutant(
    ClientService, "submit", "ZooKeeper's THROTTLEDOP: not executed at all", ("disk", "crash")
)
def submits_what_it_refuses(
    original: Any, self: ClientService, client: Client, kind: FrameKind, frames: bytes
) -> bool:
    """A write that is refused because the disk is full is not in the log."""
    is_full, self.availability.is_disk_full = self.availability.is_disk_full, False
    is_taken: bool = original(self, client, kind, frames)
    self.availability.is_disk_full = is_full
    return is_taken and not (is_full and kind is FrameKind.WRITES)
