"""A node as a member of a group: founding, whether its settings fit its tree, and its layout.

A node is told its group by its settings, but the tree decides: the leader proposes ``Found``, and
the first that applies makes the tree a group for good. A cluster that has been in use goes on
serving as a single one until then, so it becomes the root group without a pause.

Invariant: a node has clients with sessions only while ``why_refused`` is empty for them.
"""

from hashlib import sha256
from typing import Final

from quorate.protocol.directory import Directory, from_settings
from quorate.protocol.extensions import OWN_SUPERVISOR, UPGRADE_STEP
from quorate.protocol.reconciling import VETO_MS, Doubt
from quorate.protocol.shards import (
    GROUPS_MAX,
    LAYOUT_EVENT,
    ROOT_GROUP,
    Layout,
    Scope,
    encode_layout,
)
from quorate.protocol.zookeeper import encode_event
from quorate.service.batch import Found
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.controls import OtherGroup
from quorate.service.groups.client import GroupClient
from quorate.service.groups.doubts import describe_doubt, describe_old_policy, describe_suspicion
from quorate.service.settings import ServiceSettings
from quorate.tree.cuts.cuts import cut_for_backup
from quorate.tree.groups import reconciling
from quorate.tree.groups.backup import awaits_others
from quorate.tree.groups.teams import scope_of
from quorate.tree.sessions.sessions import Owner
from quorate.tree.tree import Tree

NAMESPACE_BYTES: Final = 4
"""Every client learns the namespace, so it is too short to confirm a guess of the secret."""

FOUND_RETRY_MS: Final = 1_000
START_MS: Final = 10_000
"""After so long with a leader, the supervisor has checked what a node heard without one."""

WRITE_OFF_MS: Final = 2 * VETO_MS
"""After so long, it has also vetoed a write-off of which the node heard, or has seen its end."""

SUPERVISOR_SUFFIX: Final = b"sv"  # of its session's password; leaves 72 random bits
_NOT_ADDED: Final = "its group waits for `quorate groups add`, or for other restored groups"


def namespace_of(secret: bytes) -> bytes:
    """What tells the groups that are founded with this secret from others."""
    return sha256(b"quorate namespace\0" + secret).digest()[:NAMESPACE_BYTES]


def _is_of_supervisor(password: bytes) -> bool:
    return password == OWN_SUPERVISOR or password.endswith(SUPERVISOR_SUFFIX)


class GroupMember:
    """Compares settings and tree; on a single cluster neither names a group.

    Attributes:
        heard: from other groups while this node had no leader; forgotten once it is checked.
    """

    def __init__(
        self,
        node_id: int,
        incarnation: int,
        settings: ServiceSettings,
        tree: Tree,
        connections: Connections,
    ) -> None:
        self._process = (node_id, incarnation)
        self._directory = from_settings(settings.group_servers)
        # Hashed now, because a replay does not have the secret.
        self._wanted = Found(
            settings.group,
            len(settings.group_servers),
            namespace_of(settings.groups_secret),
            settings.is_group_lost,
        )
        self._tree = tree
        self._connections = connections
        self._found_due_ms = 0
        self._led_since_ms: int | None = None
        self._has_started = False
        self._doubt = 0
        self.heard: list[OtherGroup] = []

    def hear(self, other: OtherGroup) -> None:
        """Note the word of another group. A foreign one stops only a node that has just started."""
        if other not in self.heard and (not self._has_started or self._is_sibling(other)):
            self.heard = [*self.heard[-GROUPS_MAX:], other]
            if describe_old_policy(self._tree.state, [other]):
                self._close_refused()

    def tick(self, now_ms: int, *, has_leader: bool) -> None:
        """End the start in time, and the connections that a new doubt excludes."""
        if not has_leader:
            self._led_since_ms = None
        elif self._led_since_ms is None:
            self._led_since_ms = now_ms
        elif (self.heard or not self._has_started) and now_ms >= self._led_since_ms + START_MS:
            self._has_started = True
            ballots = [each for each in self.heard if each.ballot and self._is_sibling(each)]
            self.heard = ballots if now_ms < self._led_since_ms + WRITE_OFF_MS else []
        group = self._tree.state.group
        if group is not None and group.trust.doubt != self._doubt:
            self._doubt = group.trust.doubt
            self._close_refused()

    def _close_refused(self) -> None:
        for client in list(self._connections.clients.values()):
            if client.session and (why_not := self.why_refused(client.session.password)):
                self._connections.close(client, "this node is not in its group", why_not)

    def _is_sibling(self, other: OtherGroup) -> bool:
        group = self._tree.state.group
        return group is not None and other.namespace == group.namespace

    def why_refused(self, password: bytes, *, is_read_only: bool = False) -> str:
        """Why a client gets no session, or empty. A supervisor shows the secret only later."""
        if _is_of_supervisor(password):
            return self.why_misplaced()
        reason = self.why_not_serving(is_read_only=is_read_only)
        return reason or (_NOT_ADDED if self.awaits_adding else "")

    def needs_secret(self, password: bytes) -> bool:
        """Whether this client passes doubts, and could so outlive a revocation of its grants."""
        state = self._tree.state
        is_exempt = state.group is not None and _is_of_supervisor(password)
        return is_exempt and (state.is_gated or bool(self.why_refused(b"")))

    def why_not_serving(self, *, is_read_only: bool = False) -> str:
        """What is wrong with this node's settings, or with its group; empty if nothing is."""
        group, reason = self._tree.state.group, self.why_misplaced()
        if reason or group is None:
            return reason
        if is_read_only:  # such a session accepts that its node's data lags
            return describe_doubt(group) or describe_old_policy(self._tree.state, self.heard)
        return describe_doubt(group) or describe_suspicion(self._tree.state, self.heard)

    @property
    def is_suspect(self) -> bool:
        """Whether this node heard something from other groups that does not fit its tree."""
        return bool(describe_suspicion(self._tree.state, self.heard))

    @property
    def awaits_founders(self) -> bool:
        """Whether this new group has long been waiting for the other first groups.

        It counts as ready then, since a deployment may start them only after this one.
        """
        group = self._tree.state.group
        return self._has_started and group is not None and group.trust.doubt == Doubt.NEW

    def why_misplaced(self) -> str:
        """Why this node must give nobody a session, not even a supervisor; empty if it may."""
        group, number = self._tree.state.group, self._wanted.number
        if group is not None:
            if not group.namespace:
                return (
                    f"group {group.number} was restored alone, and the others have gone on since "
                    "that backup; restore it again with --alone (docs/operations/backups.md#groups)"
                )
            if group.number == number:
                return ""
            told = f"make it group {number}" if number else "name no group"
            return f"this cluster is group {group.number}, but the settings {told}"
        if self._is_lost_but_used():
            return "--empty-data lost needs directories that no single cluster has used"
        if not number or (number == ROOT_GROUP and self._tree.zxid):
            return ""
        if not self._tree.may_become_group(number):
            return f"this cluster has data, so it can become group 1, but not group {number}"
        return (
            f"group {number} is not founded yet, or this node has not yet applied its log; "
            "founding takes a leader with the group's settings"
        )

    def _is_lost_but_used(self) -> bool:
        """It would be founded without a doubt, as a cluster with data is."""
        return self._wanted.is_lost and self._tree.zxid > 0

    @property
    def awaits_adding(self) -> bool:
        """Whether only supervisors get sessions, since the other groups have not taken it in."""
        group = self._tree.state.group
        return group is not None and (group.shards.is_blank or awaits_others(group.ledger))

    def directory(self) -> Directory:
        """The published addresses, and for the other groups those of the settings."""
        group = self._tree.state.group
        return self._directory if group is None else {**self._directory, **group.directory}

    def founding(self, now_ms: int) -> Found | None:
        """What the leader should submit now."""
        number = self._wanted.number
        is_due = number > 0 and now_ms >= self._found_due_ms
        if not is_due or self._is_lost_but_used() or not self._tree.may_become_group(number):
            return None
        self._found_due_ms = now_ms + FOUND_RETRY_MS
        return self._wanted

    def found(self, run: Found) -> None:
        """Apply the founding; a node with other settings loses its clients."""
        is_new = self._tree.found_group(run.number, run.groups, run.namespace)
        state = self._tree.state
        if is_new and state.group is not None:
            reconciling.doubt_founding(state, state.group, Doubt.LOST if run.is_lost else Doubt.NEW)
        if is_new and (why_not := self.why_misplaced()):
            for client in list(self._connections.clients.values()):
                self._connections.close(client, "this node is not in its group", why_not)
        elif is_new:
            self.tell_layout(None, 0)

    def cut_for_backup(self, number: int, wait_ms: int, date_ms: int) -> None:
        """Apply the cut of a backup, however recent the last one is."""
        state = self._tree.state
        is_accepted = cut_for_backup(state, number, wait_ms, date_ms)
        armed = state.group.armed if state.group is not None else None
        if armed is not None and armed.number == number and not armed.is_cut:
            armed.is_cut = is_accepted
            armed.is_void |= not is_accepted

    def client_of(self, owner: Owner) -> Client | None:
        """The connection of this attachment, if it is open and on this node."""
        client = self._connections.clients.get(owner.connection)
        is_here = (owner.node, owner.incarnation) == self._process
        return client if is_here else None

    # ---- the layout ----------------------------------------------------------------------------

    def layout_for(self, client: Client, routes: bool) -> Layout | None:
        """For the reply to ``negotiate``; from then on the client is told of every change."""
        scope = self._scope_of(client)
        if isinstance(client, GroupClient):
            client.has_layout, client.scope = True, scope
            if not routes:  # it would miss the events of other groups
                self._connections.close(client, "its release knows no groups", UPGRADE_STEP)
        return self._layout(scope)

    def _scope_of(self, client: Client) -> Scope | None:
        return () if client.session is None else scope_of(self._tree.state.gate, client.session)

    def _layout(self, scope: Scope | None) -> Layout | None:
        group = self._tree.state.group
        if group is None or self.why_misplaced():
            return None
        shards, zxid = (
            group.shards.within(scope),
            group.trust.restored_below(self._tree.state.floor),
        )
        return Layout(group.number, group.namespace, self.directory(), shards, zxid, scope)

    def tell_layout(self, sender: Client | None, replies_at: int, *, is_new: bool = True) -> None:
        """A run changed the layout, or else the policy; its replies are at ``replies_at``."""
        events: dict[Scope | None, bytes] = {}
        for client in self._connections.clients.values():
            if event := self._event_for(client, events, is_new=is_new):
                if client is sender:
                    client.out.insert(replies_at, event)
                else:
                    client.notify(event)

    def tell_scope(self, client: Client) -> None:
        """A client has logged in, and may know more of the map."""
        if event := self._event_for(client, {}, is_new=False):
            client.notify(event)

    def _event_for(
        self, client: Client, known: dict[Scope | None, bytes], *, is_new: bool
    ) -> bytes:
        if not (isinstance(client, GroupClient) and client.has_layout):
            return b""
        scope = self._scope_of(client)
        if scope == client.scope and not is_new:
            return b""
        client.scope = scope
        if scope not in known and (layout := self._layout(scope)) is not None:
            known[scope] = encode_event(LAYOUT_EVENT, encode_layout(layout))
        return known.get(scope, b"")
