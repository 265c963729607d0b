"""Closes this node's connections whose user, password or grant is gone.

``tree/access/dismissals.py`` decides about their sessions.

Invariants:
    * a connection is closed in the same step in which its session is taken from it
    * such a session gets a full timeout from then on, unless its client has fallen silent
"""

from typing import Final

from quorate.protocol.access import Policy
from quorate.service.batch import AddIdentities
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.sessions.expiry import SessionExpiry
from quorate.service.submissions import Submissions
from quorate.service.watch_requests import tell_withheld_events
from quorate.tree.access import dismissals
from quorate.tree.access.acl import READ, is_named
from quorate.tree.access.logins import VOID_PASSWORD, has_void_password
from quorate.tree.access.rights import Rights
from quorate.tree.sessions.sessions import Owner, Session
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches

_REASON: Final = "its user, password or grant is gone"


class Departures:
    """Follows the access policy and the node's file of users."""

    def __init__(
        self,
        tree: Tree,
        connections: Connections,
        submissions: Submissions,
        expiry: SessionExpiry,
        watches: ClientWatches,
    ) -> None:
        self._tree = tree
        self._state = tree.state
        self._connections = connections
        self._submissions = submissions
        self._expiry = expiry
        self._watches = watches

    def follow_policy(self, old: Policy, detached: list[tuple[Session, Owner]]) -> None:
        """The policy has replaced ``old``, and has taken these sessions from these connections."""
        for session, former in detached:
            self.let_go(session, former)
        self._expiry.tracker.check_all_rights(self._state)
        for client in self._blinded(old):
            self._connections.close(client, _REASON)
        for client in list(self._connections.clients.values()):
            identities = () if client.session is None else client.session.identities
            if client.is_read_only and has_void_password(self._state.gate.policy, identities):
                self._connections.close(client, _REASON)
            else:
                tell_withheld_events(client, self._tree, self._watches)

    def _blinded(self, old: Policy) -> list[Client]:
        """Those with a watch that would be silent now. Clients read again when they reconnect."""
        gate = self._state.gate
        kept = set(gate.policy.grants)
        revoked = [each for each in old.grants if each not in kept]
        found: list[Client] = []
        if gate.policy.is_enabled and (revoked or not old.is_enabled):
            for client, paths in self._watches.by_watcher():
                session = client.session
                own = [it for it in revoked if is_named(it.scheme, it.id, session.identities)]
                lost = Rights(None, own, is_unlimited=not old.is_enabled)
                if (own or lost.is_unlimited) and any(
                    not gate.permits(session, it, READ) and lost.permits(it, READ) for it in paths
                ):
                    found.append(client)
        return found

    def remove_file_users(self, users: tuple[str, ...]) -> None:
        """These users have left this node's file; other nodes may still know them."""
        gone, state = set(users), self._state
        for user in users:
            state.exposures.note_file(state.gate.policy, user, state.zxid)
        for client in list(self._connections.clients.values()):
            session = client.session
            if session is not None and not gone.isdisjoint(client.credentials.file_users):
                self._connections.close(client, _REASON)
                if not client.is_read_only:
                    run = AddIdentities(session.session_id, client.number, (VOID_PASSWORD,))
                    self._submissions.add_run(run)

    def refuse_login(self, session_id: int, owner: Owner) -> None:
        """Apply a login whose password is void, so that no write behind it counts."""
        session = self._state.sessions.get(session_id)
        if session is not None and session.owner == owner:
            self.let_go(session, dismissals.log_out(self._state, session))
        self._expiry.close_attachment(owner, _REASON)

    def dismiss(self, session_ids: tuple[int, ...]) -> None:
        """Apply the leader's proposal to those that still lack their rights."""
        for session_id in session_ids:
            session = self._state.sessions.get(session_id)
            if session is not None and dismissals.has_revoked_ephemerals(self._state, session):
                self.let_go(session, dismissals.dismiss(self._state, session))

    def let_go(self, session: Session, former: Owner) -> None:
        """Close the former connection of a session, and start its last timeout."""
        self._expiry.close_attachment(former, _REASON)
        self._expiry.tracker.detached(session)
        self._expiry.tracker.check_rights(self._state, session)
