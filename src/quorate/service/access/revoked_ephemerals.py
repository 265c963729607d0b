"""The leader's search for sessions that keep an ephemeral znode without the right to it.

Every reconnection leaves a session without its login for a moment, and its client may be cut off
just then. So the leader proposes a dismissal only after a session timeout without the right. A
login stops that timer; pings and further reconnections do not. This is soft state, and apply checks
again (``tree/access/dismissals.py``).

The leader looks at a session when its identities change, and at all of them in slices: when it
begins to lead, when the policy changes, and now and then while that is enabled, since a claim or a
prepared transaction can bring an ephemeral znode later.
"""

from typing import Final

from quorate.service.sessions.clock import SessionClock
from quorate.tree.access import dismissals
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State

_SLICE: Final = 1_000  # sessions and ephemerals per tick: a few milliseconds
_PAUSE_MS: Final = 1_000  # between two rounds, for each of their slices
_SPARE_MS: Final = 250  # so that a silent session just expires


class RevokedEphemerals:
    """The timers of one leader. Times are listening times (``service/sessions/tracker.py``).

    Attributes:
        is_busy: whether ``overdue`` has work; a field, because every tick reads it.
    """

    def __init__(self) -> None:
        self.is_busy = False
        self._clock = SessionClock()
        self._unseen: list[int] = []
        self._round_due_ms = 0

    def look_at_all(self, state: State, now_ms: int) -> None:
        """Begin a round, or begin another one right after the present one."""
        self._round_due_ms = now_ms
        if self._unseen:
            self._round_due_ms = -1
        else:
            self._unseen = list(state.sessions)
        self.is_busy = True

    def look_at(self, state: State, session: Session, now_ms: int) -> None:
        """Start or stop the timer of one session."""
        if not dismissals.has_revoked_ephemerals(state, session):
            self._clock.forget(session.session_id)
        elif not self._clock.has(session.session_id):
            self._clock.watch(session.session_id, session.timeout_ms + _SPARE_MS, now_ms)
            self.is_busy = True

    def overdue(self, state: State, now_ms: int) -> list[int]:
        """Go on with the round; return the sessions to dismiss."""
        if not self._unseen and state.is_gated and now_ms >= self._round_due_ms:
            self.look_at_all(state, now_ms)
        if self._round_due_ms >= 0 and self._unseen:
            self._round_due_ms += _PAUSE_MS
        work = 0
        while self._unseen and work < _SLICE:
            work += 1
            if (session := state.sessions.get(self._unseen.pop())) is not None:
                work += len(session.ephemerals)
                self.look_at(state, session, now_ms)
        found: list[int] = []
        for session_id in self._clock.silent(now_ms):
            session = state.sessions.get(session_id)
            if session is not None and dismissals.has_revoked_ephemerals(state, session):
                found.append(session_id)
            else:
                self._clock.forget(session_id)
        self.is_busy = state.is_gated or len(self._unseen) + len(self._clock) > 0
        return found
