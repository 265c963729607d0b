"""Paces the ends of sessions, when these are many or own many ephemerals.

An end is a few bytes in the log, but every node deletes all ephemerals of the session when it
applies it. So a node submits further ends only while few such deletions are on their way. To end a
session later is always safe.
"""

from typing import Final

from quorate.service.batch import DISCONNECT_ONLY, Expire, SilentSession
from quorate.service.sessions.tracker import SessionTracker
from quorate.service.submissions import Submissions
from quorate.tree.tree import Tree

_EPHEMERALS_MIN: Final = 16
PATIENCE_MS: Final = 1_000
"""How long an end counts at most: it may be parked, or its client may have come back."""


class SessionEnds:
    """Submits ends, at once or at a later tick.

    Attributes:
        ephemerals: of the ends that are on their way, at least one each; 0 only if none waits.
    """

    def __init__(
        self, tree: Tree, tracker: SessionTracker, submissions: Submissions, ephemerals_max: int
    ) -> None:
        self.ephemerals = 0
        self._tree = tree
        self._tracker = tracker
        self._submissions = submissions
        self._ephemerals_max = max(_EPHEMERALS_MIN, ephemerals_max)
        self._now_ms = 0
        self._submitted: list[tuple[int, int, int]] = []  # session, ephemerals, time
        self._closes: dict[int, tuple[int, bytes]] = {}  # by session: connection and request
        self._disconnected: dict[int, SilentSession] = {}

    def close(self, session_id: int, connection: int, frame: bytes) -> None:
        """Submit a ``closeSession``; nothing of its connection follows that could overtake it."""
        if self.admits(session_id):
            self._submissions.add_frames(session_id, connection, frame)
        else:
            self._closes[session_id] = (connection, frame)

    def expire(self, disconnected: Expire) -> None:
        """On the leader, submit the second entry of an expiry for those that are still silent."""
        confirmed = self._tracker.confirm(disconnected, self._tree.time_ms)
        if confirmed is None:
            return
        admitted: list[SilentSession] = []
        for session in confirmed.sessions:
            if self.admits(session.session_id):
                admitted.append(session)
            else:
                self._disconnected[session.session_id] = session
        if admitted:
            self._submissions.add_run(Expire(confirmed.as_of_ms, tuple(admitted), confirmed.epoch))

    def admits(self, session_id: int) -> bool:
        """Whether the end of this session may be submitted now, as it then must be."""
        session = self._tree.sessions.get(session_id)
        count = 1 if session is None else max(1, len(session.ephemerals))
        # The holder of one lock need not wait for large sessions, only for very many.
        if (len(self._submitted) if count == 1 else self.ephemerals) >= self._ephemerals_max:
            return False
        self._submitted.append((session_id, count, self._now_ms))
        self.ephemerals += count
        return True

    def tick(self, passed_ms: int) -> None:
        """Forget the ends that are applied, and submit others; call it while any are counted."""
        self._now_ms += passed_ms
        sessions, since_ms = self._tree.sessions, self._now_ms - PATIENCE_MS
        self._submitted = [it for it in self._submitted if it[0] in sessions and it[2] > since_ms]
        self.ephemerals = sum([it[1] for it in self._submitted])
        while self._disconnected and self.ephemerals < self._ephemerals_max:
            session = self._disconnected.pop(next(iter(self._disconnected)))
            self.expire(Expire(DISCONNECT_ONLY, (session,), self._tracker.epoch))
        while self._closes and self.ephemerals < self._ephemerals_max:
            session_id = next(iter(self._closes))
            connection, frame = self._closes.pop(session_id)
            self.close(session_id, connection, frame)
