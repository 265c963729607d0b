"""Where sessions expire: after their timeout, or soon after their client has hung up.

``tracker.py`` finds the silent sessions, and explains why an expiry takes two entries.
``hangups.py`` has the timers of clients that hung up. Either only proposes: a session ends when the
entry is applied, at the same place in the log on every node.
"""

from quorate.replication.state_machine import ApplyContext
from quorate.service.availability import Availability
from quorate.service.batch import DISCONNECT_ONLY, Expire
from quorate.service.connections import Connections
from quorate.service.sessions.ends import SessionEnds
from quorate.service.sessions.hangups import CLOSE_FRAME, HangupTimers
from quorate.service.sessions.tracker import SessionTracker
from quorate.service.settings import ServiceSettings
from quorate.service.submissions import Submissions
from quorate.tree.limits.work import REQUEST_WORK
from quorate.tree.sessions.sessions import Owner
from quorate.tree.tree import Tree


class SessionExpiry:
    """Proposes the end of sessions, and applies it."""

    def __init__(
        self,
        node_id: int,
        incarnation: int,
        settings: ServiceSettings,
        tree: Tree,
        connections: Connections,
        submissions: Submissions,
    ) -> None:
        self.tracker = SessionTracker(settings)
        self.hangups = HangupTimers(settings.sessions_max)
        ephemerals_max = settings.turn_work_max // REQUEST_WORK
        self.ends = SessionEnds(tree, self.tracker, submissions, ephemerals_max)
        self.is_listening = True
        self._node_id = node_id
        self._incarnation = incarnation
        self._tree = tree
        self._connections = connections
        self._submissions = submissions

    def propose_expiries(self, now_ms: int, availability: Availability) -> None:
        """Advance the timers; submit what is due, including the deletion of expired znodes."""
        passed_ms = self.tracker.listen(now_ms, self._tree.time_ms)
        if self.ends.ephemerals:
            self.ends.tick(passed_ms)
        # A stopping node cannot tell who is silent. On a full disk, proposals would only pile up.
        if self.is_listening and not availability.is_disk_full:
            for run in self.tracker.proposals(self._tree, now_ms):
                self._submissions.add_run(run)
            # Without a leader no client can resume its session, so that time does not count.
            if self.hangups.count and availability.unserved_since_ms is None:
                self._close_abandoned_sessions(passed_ms)

    def _close_abandoned_sessions(self, passed_ms: int) -> None:
        """Close the sessions of clients that hung up and did not come back in time."""
        for session_id, connection in self.hangups.advance(passed_ms):
            session = self._tree.sessions.get(session_id)
            owner = Owner(self._node_id, self._incarnation, connection)
            if session is not None and session.owner == owner:
                self.ends.close(session_id, connection, CLOSE_FRAME)

    def expire_sessions(self, run: Expire, context: ApplyContext) -> None:
        """Apply the first entry of an expiry, which only disconnects, or the second."""
        if run.epoch != context.epoch:
            return  # proposed by an earlier leader; the current one may have heard them since
        for session_id, *holder in run.sessions:
            session = self._tree.sessions.get(session_id)
            if session is None or session.owner != tuple(holder):
                continue  # already ended, or the client has reconnected
            if run.as_of_ms == DISCONNECT_ONLY:
                self.close_attachment(session.owner)
            elif context.time_ms <= run.as_of_ms + session.timeout_ms // 2:  # else it is stale
                self._connections.counters.expired += int(self._tree.expire_session(session_id))
                self.tracker.ended(session_id)
                self.close_attachment(session.owner)
        if run.as_of_ms == DISCONNECT_ONLY:
            self.ends.expire(run)

    def close_attachment(self, owner: Owner, reason: str = "its session moved or expired") -> None:
        """Close the connection of a session that ended or moved, if it is on this node."""
        node, incarnation, connection = owner
        if (node, incarnation) == (self._node_id, self._incarnation):
            client = self._connections.clients.get(connection)
            if client is not None:
                self._connections.close(client, reason)
