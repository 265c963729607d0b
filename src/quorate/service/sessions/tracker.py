"""Session liveness: followers report active sessions, and the leader proposes to expire the rest.

A follower periodically sends the leader a *notice*: the ids of the sessions it has heard from. The
leader times all sessions with a ``SessionClock``, and also proposes to delete empty containers and
expired TTL znodes. This is soft state; a proposal takes effect only when it is applied.

Timeouts count *listening time*, which excludes pauses of the process (SIGSTOP, a suspended
machine): a paused node cannot hear its clients. Activity counts from the next tick, because the
last one may be long past.

Expiry takes two entries. When the leader finds a session silent, a write of that session may be on
its way through the log, and its client would take the reply as proof of another full timeout. So
the first entry only closes the connection. When the leader applies it, it has applied every write
that was answered there, and it proposes the second entry only if the session is still silent.

An expiry carries the leader's epoch and its estimate of the log's time: that of the last applied
entry plus the listening time since. ``service/batch.py`` explains why.
"""

from collections.abc import Iterable
from itertools import islice
from struct import Struct
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.service.access.revoked_ephemerals import RevokedEphemerals
from quorate.service.batch import DISCONNECT_ONLY, Dismiss, Expire, Reap, Run, SilentSession
from quorate.service.sessions.clock import SessionClock
from quorate.service.settings import ServiceSettings
from quorate.tree.caches.requests import overdue
from quorate.tree.sessions.sessions import STAGED, Session
from quorate.tree.state import State
from quorate.tree.tree import Tree

NOTICE_SESSIONS_MAX: Final = 100_000
_PROPOSED_MAX: Final = 10_000
_ID: Final = Struct(">q")
_PAUSE_COUNTS_MS: Final = 10
"""Listening time that a pause counts for: about one tick."""
_CHECKS_PER_MS: Final = 10


class SessionTracker:
    """Tracks session activity, as follower or as leader."""

    def __init__(self, settings: ServiceSettings) -> None:
        self._settings = settings
        self._clock = SessionClock(settings.clock_bucket_ms)
        self._revoked = RevokedEphemerals()
        self._is_leading = False
        self._epoch = 0  # of the newest leadership
        self._ticked_ms = 0
        self._stall_ms = settings.stall_ms
        self._listened_ms = 0  # elapsed time, excluding pauses
        self._heard: dict[int, None] = {}  # since the last notice; on the leader, the last tick
        self._notice_due_ms = 0
        self._reap_due_ms = self._ttl_due_ms = self._round_due_ms = 0
        self._marks_due_ms = self._all_marks_due_ms = 0
        self._unchecked: list[bytes] = []  # the rest of a round through all znodes with a TTL
        self._log_time_ms = 0  # of the last entry applied
        self._log_time_at_ms = 0  # when it was applied, in listening time

    @property
    def is_leading(self) -> bool:
        return self._is_leading

    @property
    def epoch(self) -> int:
        """Epoch of the newest leadership of this node."""
        return self._epoch

    def lead(self, tree: Tree, now_ms: int, epoch: int) -> None:
        """Start leading: every session gets a full timeout."""
        self._is_leading = True
        self._epoch = epoch
        self._heard = dict.fromkeys(tree.sessions)
        self._clock.clear()
        for session_id, session in tree.sessions.items():
            self._clock.watch(session_id, session.timeout_ms, self._listened_ms)
        self._revoked = RevokedEphemerals()
        self.check_all_rights(tree.state)
        self._reap_due_ms = now_ms + self._settings.reap_interval_ms
        self._ttl_due_ms = now_ms + self._settings.ttl_interval_ms

    def follow(self) -> None:
        """Stop leading."""
        self._is_leading, self._unchecked = False, []
        self._clock.clear()

    # ---- activity------------------------------------------------------------------------------

    def listen(self, now_ms: int, log_time_ms: int) -> int:
        """Advance the listening time and return by how much; a pause counts as one tick.

        If it counted as ``stall_ms``, repeated pauses would expire live sessions; if it counted as
        zero, a process that is always late would never expire dead ones.

        ``log_time_ms`` is the time of the last applied entry. Noticing it up to a tick late is
        harmless: proposals only appear slightly older.
        """
        passed_ms = now_ms - self._ticked_ms
        self._ticked_ms = now_ms
        if passed_ms > self._stall_ms:
            passed_ms = _PAUSE_COUNTS_MS
        self._listened_ms += passed_ms
        if log_time_ms != self._log_time_ms:
            self._log_time_ms = log_time_ms
            self._log_time_at_ms = self._listened_ms
        if self._is_leading and self._heard:
            self._clock.touch(self._heard, self._listened_ms)
            self._heard = {}
        return passed_ms

    def hear(self, session_id: int) -> None:
        """Record activity of a client of this node."""
        self._heard[session_id] = None

    def take_heard(self) -> dict[int, None]:
        """Sessions heard from since the last call, or since the last notice."""
        heard, self._heard = self._heard, {}
        return heard

    def applied(self, session_id: int) -> None:
        """A request of this session came through the log, from whichever node."""
        if self._is_leading:
            self._heard[session_id] = None

    def attached(self, session_id: int, timeout_ms: int) -> None:
        """A session was opened or attached, on whichever node."""
        if self._is_leading:
            self._clock.watch(session_id, timeout_ms, self._listened_ms)
            self._heard[session_id] = None

    def detached(self, session: Session) -> None:
        """A session was taken from its client, which gets a full timeout to stop its work.

        One that has missed its pings keeps its timer, which began after its last lease did.
        """
        if not self._clock.is_silent(
            session.session_id, self._listened_ms + session.timeout_ms // 2
        ):
            self.attached(session.session_id, session.timeout_ms)

    def check_rights(self, state: State, session: Session) -> None:
        """The identities of this session have changed."""
        if self._is_leading:
            self._revoked.look_at(state, session, self._listened_ms)

    def check_all_rights(self, state: State) -> None:
        """The rights of any session may have changed."""
        if self._is_leading:
            self._revoked.look_at_all(state, self._listened_ms)

    def ended(self, session_id: int) -> None:
        self._clock.forget(session_id)
        self._heard.pop(session_id, None)

    # ---- notices -------------------------------------------------------------------------------

    def has_notice(self, now_ms: int) -> bool:
        """Whether a notice is due for the leader."""
        return bool(self._heard) and not self._is_leading and now_ms >= self._notice_due_ms

    def take_notice(self, now_ms: int) -> bytes | None:
        """The notice for the leader, if one is due."""
        if not self.has_notice(now_ms):
            return None
        self._notice_due_ms = now_ms + self._settings.notice_every_ms
        listed = list(islice(self._heard, NOTICE_SESSIONS_MAX))
        for session_id in listed:
            del self._heard[session_id]
        return b"".join(map(_ID.pack, listed))

    def receive_notice(self, data: bytes) -> None:
        """Process a follower's notice; ignored unless this node leads.

        Raises:
            RemoteProtocolError: the notice is malformed. Nothing happened.
        """
        if len(data) % _ID.size or len(data) > NOTICE_SESSIONS_MAX * _ID.size:
            raise RemoteProtocolError(f"a notice of {len(data)} bytes is not a list of sessions")
        if self._is_leading:
            for (session_id,) in _ID.iter_unpack(data):
                self._heard[session_id] = None

    # ---- proposing -----------------------------------------------------------------------------

    def proposals(self, tree: Tree, now_ms: int) -> Iterable[Run]:
        """On the leader, yield the expiries, dismissals and znode deletions that are due."""
        if not self._is_leading:
            return
        silent = []
        for session_id in self._clock.silent(self._listened_ms):
            session = tree.sessions.get(session_id)
            if session is None or session.standing == STAGED:
                self._clock.forget(session_id)
            else:
                silent.append(SilentSession(session_id, *session.owner))
        for begin in range(0, len(silent), _PROPOSED_MAX):
            found = tuple(silent[begin : begin + _PROPOSED_MAX])
            yield Expire(DISCONNECT_ONLY, found, self._epoch)
        if self._revoked.is_busy:
            revoked = self._revoked.overdue(tree.state, self._listened_ms)
            for begin in range(0, len(revoked), _PROPOSED_MAX):
                yield Dismiss(self._epoch, tuple(revoked[begin : begin + _PROPOSED_MAX]))
        if now_ms >= self._ttl_due_ms:
            yield from self._reap(tree, now_ms)
        if tree.state.has_marks and now_ms >= self._marks_due_ms:
            yield from self._reap_marks(tree.state, now_ms)

    def _reap_marks(self, state: State, now_ms: int) -> Iterable[Run]:
        """Propose to remove the marks of caches that have ended: at once if a write is parked."""
        self._marks_due_ms = now_ms + self._settings.ttl_interval_ms
        if is_thorough := now_ms >= self._all_marks_due_ms:
            self._all_marks_due_ms = now_ms + self._settings.reap_interval_ms
        paths = overdue(state, self._log_now_ms(), is_thorough=is_thorough)
        for begin in range(0, len(paths), _PROPOSED_MAX):
            yield Reap(tuple(paths[begin : begin + _PROPOSED_MAX]))

    def confirm(self, disconnected: Expire, log_time_ms: int) -> Expire | None:
        """On the leader that has applied the first entry of an expiry, return the second."""
        if not self._is_leading or disconnected.epoch != self._epoch:
            return None
        silent = tuple(
            session
            for session in disconnected.sessions
            if session.session_id not in self._heard
            and self._clock.is_silent(session.session_id, self._listened_ms)
        )
        return Expire(max(log_time_ms, self._log_now_ms()), silent, self._epoch) if silent else None

    def _reap(self, tree: Tree, now_ms: int) -> Iterable[Run]:
        """Propose to delete expired TTL znodes and, less often, empty containers.

        Containers wait longer because clients may reuse them. The log's time advances only with
        entries, and a restart of all nodes loses the time since the last one, so while TTLs exist
        the leader appends an entry periodically.

        There may be millions of long TTLs, such as those of actors' idempotency keys. Checking a
        part of them each time keeps this turn short, and the timers of locks punctual.
        """
        settings = self._settings
        paths = list(tree.state.brief)  # checking one takes about 0.5 us
        pause_ms = max(settings.ttl_interval_ms, min(len(paths), settings.reap_interval_ms))
        self._ttl_due_ms = now_ms + pause_ms
        if not self._unchecked and now_ms >= self._round_due_ms and tree.containers > len(paths):
            self._round_due_ms = now_ms + min(tree.containers, settings.reap_interval_ms)
            self._unchecked = list(tree.state.containers)[::-1]  # the oldest are taken first
        part = self._unchecked[-_CHECKS_PER_MS * pause_ms :]
        del self._unchecked[-_CHECKS_PER_MS * pause_ms :]
        paths += [path for path in part if path not in tree.state.brief]
        with_containers = now_ms >= self._reap_due_ms
        if with_containers:
            self._reap_due_ms = now_ms + settings.reap_interval_ms
        time_ms = self._log_now_ms()
        paths = tree.reapable(time_ms, with_containers=with_containers, among=paths)
        idle_ms = self._listened_ms - self._log_time_at_ms
        is_stale = not self._log_time_ms or idle_ms >= settings.reap_interval_ms
        if paths or (is_stale and tree.has_ttl()):
            yield Reap(tuple(paths[:_PROPOSED_MAX]))

    def _log_now_ms(self) -> int:
        """Estimate the log's current time; too low if this process was paused."""
        return self._log_time_ms + self._listened_ms - self._log_time_at_ms
