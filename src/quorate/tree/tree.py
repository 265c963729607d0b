"""The coordination tree: ZooKeeper's data model as a pure state machine.

Input: runs of write frames exactly as clients sent them, session changes, and times, all
from the log; and read frames of this replica's own clients. Output: reply frames, calls of
``Watches.fire``, snapshots, a digest. It has no sockets, clocks, leadership or session timers.

    log -> service -> Tree.apply_frames -> requests (parse, reply) -> writes -> State
                      Tree.read         -> reads                   ---------> State

Invariants: the same calls of the writing methods in the same order give the same ``digest`` on
every replica, whatever is watched or read and whether replies are built or not; nothing that a
client sends raises out of ``apply_frames``; ``zxid`` grows by one for each write that succeeded,
each session that opened and each that ended, each switch of a class and each retry that answered a
parked call. With a class at feature level 2 it also grows for audits, and for every call, retry,
setData, delete and multi, whatever its outcome. A read, and the reply of a refused write, carry the
last zxid. It jumps once after a restore (``replication/zxid_floor.py``), and may at a hand-over.

Rejected: resolving writes at the leader and shipping idempotent transactions (ZAB). Deciding at
apply, in log order, is simpler and lets raw frames travel.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from quorate.objects.host import Host
from quorate.protocol.directory import GROUP_NUMBER_MAX
from quorate.protocol.integers import header_at
from quorate.protocol.shards import GROUPS_MAX, ROOT_GROUP, founding_map
from quorate.protocol.zookeeper import (
    CONTAINER_OWNER,
    REPLY_HEADER,
    REPLY_SIZE,
    TTL_OWNER,
    ErrorCode,
    EventType,
    OpCode,
)
from quorate.replication.zxid_floor import raised
from quorate.tree import reads
from quorate.tree.access.acl import Acl, Identities
from quorate.tree.access.logins import after_attach, with_identity
from quorate.tree.access.rights import UNKNOWN
from quorate.tree.caches.marks import Cached
from quorate.tree.caches.requests import drop_own
from quorate.tree.cuts import cuts, view_reads
from quorate.tree.groups import reads as group_reads
from quorate.tree.groups.group import Group
from quorate.tree.limits.quotas import QUOTA, Excess
from quorate.tree.objects import audits, classes, outcomes, parked_calls, tables
from quorate.tree.objects.audits import Audit
from quorate.tree.objects.classes import Switch
from quorate.tree.objects.effects import Effects
from quorate.tree.parking import END_FRAME
from quorate.tree.paths import ROOT
from quorate.tree.refused import Blocked, Refused
from quorate.tree.requests import TABLES, apply_set_data
from quorate.tree.sessions.sessions import Owner, Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.restore import restore_state
from quorate.tree.store.snapshot import (
    KIND_AUDITED,
    KIND_CLASSES,
    KIND_CUTS,
    KIND_FEEDS,
    KIND_GROUP,
    KIND_MARKS,
    KIND_PARKED,
    KIND_POLICY,
    Capture,
)
from quorate.tree.store.table import DEFAULT_PACKING, Packing, Table
from quorate.tree.store.znode import RECIPE_OWNER, Znode, acl_of, has_ttl, hash_record
from quorate.tree.watching.feeds import Feeds, is_feed, renew_ring
from quorate.tree.watching.watch_events import NullWatches, Watches
from quorate.tree.writes import remove

_SET_DATA: Final = int(OpCode.SET_DATA)
_CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
_UNIMPLEMENTED: Final = int(ErrorCode.UNIMPLEMENTED)
_SESSION_EXPIRED: Final = int(ErrorCode.SESSION_EXPIRED)
_SESSION_MOVED: Final = int(ErrorCode.SESSION_MOVED)
_MARSHALLING_ERROR: Final = int(ErrorCode.MARSHALLING_ERROR)


FOLD_ZNODES: Final = 2_000
"""Changed znodes after which they are folded into the digest: about 3 ms of work."""


class _Znodes(Mapping[bytes, Znode]):
    """A read-only view of znodes by path that unpacks packed ones on access."""

    __slots__ = ("_stored",)

    def __init__(self, stored: Table) -> None:
        self._stored = stored

    def __getitem__(self, path: bytes) -> Znode:
        znode = self._stored.shown(path)
        if znode is None:
            raise KeyError(path)
        return znode

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._stored)

    def __len__(self) -> int:
        return len(self._stored)


class Tree:
    """The tree of one replica.

    Args:
        watches: notified of changes; must not influence the tree.
        exists_needs_read: ``exists`` needs READ permission.
        host: this node's replicated classes.
        packing: when znodes change their form in memory.
    """

    __slots__ = ("_state", "feeds", "host", "watches")

    def __init__(
        self,
        watches: Watches | None = None,
        *,
        exists_needs_read: bool = True,
        host: Host | None = None,
        packing: Packing = DEFAULT_PACKING,
    ) -> None:
        self.watches: Watches = watches if watches is not None else NullWatches()
        self._state = State(exists_needs_read=exists_needs_read, host=host, packing=packing)
        self.host = self._state.host
        self.feeds = Feeds(self._state, self.watches)
        self.watches.gate = self._state.gate
        self.watches.work = self._state.work
        self._state.gate.on_new_grants = self.watches.wake_caches

    # ---- reading -------------------------------------------------------------------------------

    @property
    def zxid(self) -> int:
        """The number of the last applied transaction."""
        return self._state.zxid

    @property
    def sessions(self) -> dict[int, Session]:
        """Live sessions by id; do not modify."""
        return self._state.sessions

    @property
    def znodes(self) -> Mapping[bytes, Znode]:
        """Znodes by path, for reading only: changes to them may be lost."""
        return _Znodes(self._state.znodes)

    def read(self, session: Session, frame: bytes, watcher: Any, out: list[bytes]) -> None:
        """Answer one read request of a session of this replica; append one reply frame.

        Reads are ``protocol.zookeeper.READS``. When the request's watch flag is set and
        ``watcher`` is not ``None``, ``watches.add`` is called with it. The frame is empty for a
        query that a runner must answer, which is then in ``State.deferred``.

        Raises:
            RemoteProtocolError: the frame is not a read; close the connection. Nothing happened.
        """
        try:
            if self._state.group is None:
                out.append(reads.read(self._state, self.watches, session, frame, watcher))
            else:
                out.append(group_reads.read(self._state, self.watches, session, frame, watcher))
        except reads.NotARead:
            if is_feed(frame):
                out.append(self.feeds.read(session, frame, watcher))
            elif view_reads.is_in_view(frame):
                out.append(view_reads.read(self._state, self.watches, session, frame))
            else:
                raise

    def must_wait(self, session: Session, frame: bytes) -> bool:
        """Whether a read has to wait for a prepared transaction; ``read`` does not ask."""
        gate, group = self._state.gate, self._state.group
        if group is not None and view_reads.is_in_view(frame):
            return view_reads.must_wait(gate, group, session, frame)
        return group is not None and group_reads.must_wait(gate, group, session, frame)

    def _is_foreign(self, path: bytes) -> bool:
        """A watch on such a path is told of a change, so that its client reads, and is refused."""
        return self._state.group is not None and not self._state.group.owns(path)

    def acl_of(self, path: bytes) -> Acl | None:
        """The ACL at ``path``, for filtering events by READ; ``None`` when nothing is there."""
        znode = self._state.znodes.get(path)
        return None if znode is None else acl_of(znode, self._state.acls)

    def needs_data_event(self, path: bytes, relative_zxid: int) -> int:
        """The event a data watch set again by ``setWatches`` has missed; 0: none, arm it."""
        if self._is_foreign(path):
            return int(EventType.DATA_CHANGED)
        znode = self.znodes.get(path)
        if znode is None:
            return int(EventType.DELETED)
        return int(EventType.DATA_CHANGED) if znode.mzxid > relative_zxid else 0

    def needs_exists_event(self, path: bytes) -> int:
        """The event an exists watch (on a path that was missing) has missed; 0: none, arm it."""
        if self._is_foreign(path):
            return int(EventType.DATA_CHANGED)
        return int(EventType.CREATED) if path in self._state.znodes else 0

    def needs_children_event(self, path: bytes, relative_zxid: int) -> int:
        """The event a child watch set again by ``setWatches`` has missed; 0: none, arm it."""
        group = self._state.group
        if self._is_foreign(path) or (group is not None and path in group.shards.spread):
            return int(EventType.CHILDREN_CHANGED)
        znode = self.znodes.get(path)
        if znode is None:
            return int(EventType.DELETED)
        return int(EventType.CHILDREN_CHANGED) if znode.pzxid > relative_zxid else 0

    # ---- time ----------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """The time of the log as of the last batch; not the date."""
        return self._state.time_ms

    def begin_batch(self, time_ms: int, level: int = 0) -> None:
        """Set the log's time and the cluster feature level for the writes that follow."""
        self._state.time_ms = time_ms
        self._state.level = level

    def raise_zxid(self, floor: int) -> tuple[int, int]:
        """Skip the zxids that a cluster before a restore may have used; return old and new zxid."""
        state = self._state
        before, state.zxid = state.zxid, raised(state.zxid, floor)
        return before, state.zxid

    def may_become_group(self, number: int) -> bool:
        """False if this tree is a group already, or has data and would not be the root group."""
        state, root = self._state, self.znodes[ROOT]
        has_data = bool(root.data or self.znodes[QUOTA].children) or len(root.children or ()) > 1
        return state.group is None and (number == ROOT_GROUP or not has_data)

    def found_group(self, number: int, count: int, namespace: bytes) -> bool:
        """Make this tree a group, if it may become that one; above ``count``, it waits to join."""
        state = self._state
        is_valid = 1 <= number <= GROUP_NUMBER_MAX and 1 <= count <= GROUPS_MAX
        if not is_valid or not self.may_become_group(number):
            return False
        state.group = Group(
            state.znodes, state.parking, number, namespace, founding_map(number, count)
        )
        return True

    # ---- sessions ------------------------------------------------------------------------------

    def open_session(
        self, password: bytes, timeout_ms: int, owner: Owner, identities: Identities
    ) -> Session:
        """Open a session; its id is the zxid that this takes, so no id is ever used twice."""
        state = self._state
        state.zxid += 1
        session = Session(state.zxid, password, timeout_ms, owner, identities)
        state.sessions[session.session_id] = session
        state.touch_session(session)
        return session

    def attach_session(
        self,
        session_id: int,
        password: bytes,
        timeout_ms: int,
        owner: Owner,
        identities: Identities,
    ) -> Session | None:
        """Attach a session to the connection ``owner``; earlier owners are then refused.

        Identities belong to connections, so they are replaced. Takes no zxid.

        Returns:
            The session, or ``None`` when it has ended or the password is wrong: nothing happened.
        """
        assert timeout_ms >= 0
        session = self._state.sessions.get(session_id)
        if session is None or not session.knows(password) or not self._drop_parked(session_id):
            return None
        self._state.touch_session(session)
        if timeout_ms > session.timeout_ms:  # a move has to carry the longer one
            for path in sorted(session.ephemerals):
                self._state.announce(path, self._state.znodes[path])
        session.timeout_ms = timeout_ms
        session.owner = owner
        session.identities = after_attach(self._state.gate.policy, session.identities, identities)
        session.rights = UNKNOWN
        return session

    def add_identity(self, session_id: int, owner: Owner, scheme: str, id: str) -> bool:  # noqa: A002
        """Add what a connection has proved; false when it does not own the session (any more)."""
        session = self._state.sessions.get(session_id)
        if session is None or session.owner != owner:
            return False
        identities = with_identity(session.identities, (scheme, id))
        if identities != session.identities:
            self._state.touch_session(session)
            session.identities = identities
        return True

    def expire_session(self, session_id: int) -> bool:
        """End a session and remove its ephemerals, in one transaction; false if it has ended.

        Its parked writes are lost. In a group the end is parked if a lock is in its way.
        """
        state = self._state
        session = state.sessions.get(session_id)
        if session is None or not self._drop_parked(session_id):
            return False
        try:
            parked_calls.end_with_leases(state, self.watches, state.zxid + 1, session)
            state.zxid += 1
        except Blocked as blocked:
            state.parking.park(session_id, END_FRAME, blocked.path)
        return True

    def _drop_parked(self, session_id: int) -> bool:
        """Drop a session's parked writes; false if its end is parked, which is final."""
        if self._state.parking.is_ending(session_id):
            return False
        self._state.parking.drop(session_id)
        return True

    # ---- writing -------------------------------------------------------------------------------

    def apply_frames(
        self,
        session_id: int,
        owner: tuple[int, int, int],
        frames: bytes,
        time_ms: int,
        out: list[bytes] | None,
    ) -> tuple[int, bytes] | None:
        """Apply a run of whole write frames of one session, in order.

        Args:
            session_id: the sender; requests of an unknown session are answered SESSION_EXPIRED.
            owner: the connection they came from; requests of a former owner change nothing.
            frames: one or more frames with their lengths, as the client sent them.
            time_ms: the date in the log entry.
            out: gets one reply frame for each request; ``None`` when the client is another
                node's, then no reply is built.

        Returns:
            If a write must be parked: its offset in ``frames``, and what it waits for. Neither it
            nor a later one was applied or answered.

        Every mistake of a client is a reply, never an exception.
        """
        state = self._state
        session = state.sessions.get(session_id)
        if session is None or session.owner != owner:
            code = _SESSION_EXPIRED if session is None else _SESSION_MOVED
            if out is not None:
                self._refuse(code, frames, 0, out)
            return None
        txn = Transaction(session, state.zxid, time_ms, self.watches)
        with_reply = out is not None
        is_plain = not state.classes
        at, end = 0, len(frames)
        while at < end:
            length, xid, opcode = header_at(frames, at) if end - at >= 12 else (-1, 0, 0)
            stop = at + 4 + length
            if length < 8 or stop > end:  # the caller promised whole frames: answer and stop
                if out is not None:
                    out.append(REPLY_HEADER.pack(REPLY_SIZE, xid, state.zxid, _MARSHALLING_ERROR))
                return None
            try:
                txn.zxid = state.zxid + 1
                if opcode == _SET_DATA and is_plain:  # a direct call does not box its arguments
                    reply = apply_set_data(state, txn, frames, at, stop, xid, with_reply)
                elif (handler := TABLES[is_plain][state.group is None].get(opcode)) is not None:
                    reply = handler(state, txn, frames, at, stop, xid, with_reply)
                else:
                    raise Refused(_UNIMPLEMENTED)
                state.zxid = txn.zxid
            except Refused as refused:
                reply = REPLY_HEADER.pack(REPLY_SIZE, xid, state.zxid, refused.code)
            except Blocked as blocked:
                if isinstance(blocked, Cached) and drop_own(state, session_id, blocked.path):
                    continue
                return at, blocked.path
            if out is not None:
                out.append(reply)
            at = stop
            if opcode == _CLOSE_SESSION:
                if out is not None:
                    self._refuse(_SESSION_EXPIRED, frames, at, out)
                return None
        return None

    def _refuse(self, code: int, frames: bytes, at: int, out: list[bytes]) -> None:
        """Answer every frame from ``at`` on with ``code``; nothing happens."""
        zxid = self._state.zxid
        while len(frames) - at >= 12:
            length, xid, _ = header_at(frames, at)
            out.append(REPLY_HEADER.pack(REPLY_SIZE, xid, zxid, code))
            if length < 8:
                return
            at += 4 + length

    @property
    def containers(self) -> int:
        """How many containers and znodes with a TTL there are."""
        return len(self._state.containers)

    def has_ttl(self) -> bool:
        """Whether any znode has a TTL."""
        state = self._state
        return any(
            isinstance(znode := state.znodes[path], Znode) and has_ttl(znode.ephemeral_owner)
            for path in state.containers
        )

    def reapable(
        self, time_ms: int, *, with_containers: bool = True, among: list[bytes] | None = None
    ) -> list[bytes]:
        """Containers and TTL znodes that are due for deletion at this log time, sorted.

        The leader proposes ``reap`` for each: a container that had children and has none,
        a recipe's path without children, a TTL znode without children or changes for its TTL.
        With ``among``, only these paths are checked.
        """
        return sorted(
            path
            for path in (list(self._state.containers) if among is None else among)
            if self._is_reapable(path, time_ms, with_containers=with_containers)
        )

    def reap(self, path: bytes, time_ms: int) -> bool:
        """Delete a znode that ``reapable`` named, if that is still true; else nothing happens.

        The marks of caches at this path that have ended go too.
        """
        state = self._state
        if state.has_marks:
            state.cache_marks.expire(path, time_ms)
            state.update_accounting()
        if not self._is_reapable(path, time_ms) or state.is_pinned(path):
            return False
        remove(state, self.watches, state.zxid + 1, path, state.znodes[path])
        state.zxid += 1
        return True

    def _is_reapable(self, path: bytes, time_ms: int, *, with_containers: bool = True) -> bool:
        self._state.work.pulse()
        znode = self._state.znodes.get(path)
        if not isinstance(znode, Znode) or path not in self._state.containers or znode.children:
            return False
        if self._state.is_stray(path):
            return False
        if znode.ephemeral_owner == RECIPE_OWNER:  # its maker may have left before it had a child
            return with_containers
        if znode.ephemeral_owner == CONTAINER_OWNER:
            return with_containers and znode.sequence > 0
        return time_ms - znode.since_ms > znode.ephemeral_owner - TTL_OWNER

    # ---- replicated objects --------------------------------------------------------------------

    @property
    def state(self) -> State:
        """For the upkeep of objects, which only reads what is replicated."""
        return self._state

    def audit(self, run: Audit, date_ms: int) -> None:
        """Apply a step of an audit."""
        audits.apply(self._state, self.watches, run, date_ms)

    def switch(self, run: Switch, epoch: int, date_ms: int) -> None:
        """Apply a switch of a class; raises ``ClassMissing`` if this node lacks its code."""
        classes.switch(self._state, self.watches, run, epoch, date_ms)

    def wake(self, path: bytes, date_ms: int) -> None:
        """Try the parked calls of an object again, because time has passed."""
        state = self._state
        if parked_calls.retry(state, self.watches, path, date_ms) or state.is_audited:
            state.zxid += 1

    def open_outcome(self, data: bytes, date_ms: int) -> list[int]:
        """Have these effects at hand until ``close_outcome``; return the sessions to resume."""
        return outcomes.begin(self._state, self.watches, data, date_ms)

    def close_outcome(self) -> Effects:
        """Return the effects as they are left."""
        effects, self._state.effects = self._state.effects, Effects()
        return effects

    def bind_classes(self) -> None:
        """After ``restore``, before use; raises ``ClassMissing`` if this node lacks some code."""
        classes.bind(self._state)

    # ---- copies and comparison -----------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Begin a snapshot of the tree as it is now; yield it in chunks while applies go on.

        At most one runs at a time. Starting another, or closing the iterator, aborts it.
        """
        state = self._state
        if state.capture is not None:
            state.capture.close()
        capture = Capture(
            state.znodes.loose,
            state.znodes.pages,
            state.sessions,
            state.zxid,
            {
                KIND_CLASSES: tables.encode_level_1(state),
                KIND_AUDITED: tables.encode_level_2(state),
                KIND_CUTS: cuts.encode_cuts(state),
                KIND_POLICY: state.gate.encoded,
                KIND_FEEDS: state.feed_key,
                KIND_MARKS: state.cache_marks.encode(),
            },
            (KIND_PARKED if state.group is None else KIND_GROUP, self._rows(for_digest=False)),
            self._forget_capture,
        )
        state.set_capture(capture)
        return capture

    def _rows(self, *, for_digest: bool) -> list[bytes]:
        """The state of a group, which includes what is parked; else only that, if there is any."""
        state = self._state
        if state.group is not None:
            return state.group.rows(for_digest=for_digest)
        return state.parking.rows(for_digest=for_digest) if state.parking.sessions else []

    def _forget_capture(self) -> None:
        self._state.set_capture(None)

    def take_excesses(self) -> list[Excess]:
        """Quota limits exceeded since the last call; for logs."""
        excesses = list(self._state.excesses)
        self._state.excesses.clear()
        return excesses

    @property
    def excesses(self) -> dict[Excess, None]:
        """What ``take_excesses`` would return; always the same object."""
        return self._state.excesses

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace everything by a snapshot; a running snapshot is aborted.

        Raises:
            CorruptData: the bytes are not a complete snapshot; the tree is undefined.
        """
        if self._state.capture is not None:
            self._state.capture.close()
        self.watches.queues.clear()
        restore_state(self._state, chunks)
        renew_ring(self._state, self.watches)

    def fold_changes(self) -> None:
        """Bring the digest up to date once much has changed, so that ``digest`` never takes long.

        Called after each batch: writes all over a large tree would otherwise be hashed in one go,
        0.1 s and more, at the same index and so at the same moment on every node.
        Also packs the znodes that are no longer in use.
        """
        notes = self._state.digest_notes
        if len(notes.znodes) > FOLD_ZNODES and not notes.is_behind:
            self.digest()
        self._state.znodes.pack_idle(self._state.capture)

    @property
    def is_digest_behind(self) -> bool:
        """Whether ``digest`` would take long: a large snapshot was loaded a moment ago."""
        return self._state.digest_notes.is_behind

    def catch_up(self) -> bool:
        """Rebuild a slice of the digest; False when done. Call on each tick after ``restore``."""
        notes = self._state.digest_notes
        if notes.is_behind:
            notes.catch_up(self._state.znodes.loose)
        return notes.is_behind

    def digest(self) -> int:
        """64 bits that are equal on replicas whose trees, sessions and zxids are equal.

        Costs about 3 us for each znode changed since the last call.
        """
        state = self._state
        state.znodes.note_changed()
        digest = state.digest_notes.fold(state.znodes.loose, state.sessions, state.zxid)
        table = tables.encode_level_1(state) + tables.encode_classes(state)
        table += b"".join(self._rows(for_digest=True)) + cuts.encode_cuts(state)
        table += state.gate.encoded + state.feed_key + state.cache_marks.encode(for_digest=True)
        return digest ^ hash_record(table) if table else digest
