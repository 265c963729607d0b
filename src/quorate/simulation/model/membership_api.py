"""Simulated membership management: joining, stopping after removal, and updating addresses.

The counterpart of ``node/membership/``. Production code decides which directory may use a node id
and which address is outdated (``cluster/node_ids.py``, ``cluster/addresses.py``).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.cluster.addresses import WORKED_MS_MIN, Found, outdated
from quorate.cluster.incarnations import era_of, first_incarnation
from quorate.cluster.node_ids import Claim, MemberRows, check_claim, settled_members
from quorate.consensus.change import Change, NewMember
from quorate.consensus.engine import ChangeMembership
from quorate.consensus.membership import Configuration
from quorate.replication.controls import NoteIncarnation

if TYPE_CHECKING:
    from quorate.simulation.model.dialled_links import Process
    from quorate.simulation.model.host import Host

POLL_US = 250_000
ASK_EVERY_POLLS = 4
LEADER_FIRST_MS = 5_000


class VirtualMembershipApi:
    """Membership management of one process."""

    def __init__(self, process: Process, configuration: Configuration) -> None:
        self._process = process
        self._host = process.host
        own = process.hello
        self._era = era_of(own.incarnation)
        self.rows = MemberRows(self._era, own.node_id, configuration)
        self._is_joining = self._host.joins and own.node_id not in settled_members(configuration)
        self._changes = 0
        self._polls = 0
        process.exchange.world.after(POLL_US, self._poll)

    def _poll(self) -> None:
        process, host = self._process, self._host
        if process.is_gone:
            return
        process.exchange.world.after(POLL_US, self._poll)
        self._polls += 1
        if host.paused:
            return
        if self._polls % ASK_EVERY_POLLS == 0:
            process.table.dial_non_members(is_member=host.node_id in host.configuration().members)
            self._search()
        engine = host.replica.engine.statistics()
        standing, is_committed = engine.membership.standing, engine.membership.is_committed
        configuration = host.configuration()
        is_added = host.node_id in settled_members(configuration)
        self._is_joining &= not is_added or configuration.is_changing
        if standing == "removed" and not self._is_joining:
            if host.node_id in configuration.members or is_committed:
                host.leave(f"node {host.node_id} was removed from its cluster")
        elif self._is_joining and not is_added:
            if host.joins_as is not None and self._polls % ASK_EVERY_POLLS == 0:
                self._ask_to_be_added()
        elif is_committed:
            if host.node_id in configuration.members:
                process.exchange.checker.a_member_has_one_directory(host.identity)
            if host.replica.leadership.established:
                self._write_rows([peer.node_id for peer in engine.peers])
            if not configuration.is_changing and self._polls % ASK_EVERY_POLLS == 0:
                self._update_addresses(configuration)

    def _search(self) -> None:
        """Ask connected peers for the addresses of unreachable members."""
        process = self._process
        for link in process.table.established() if process.table.members_missing() else ():
            far = link.far
            if (
                far is not None
                and process.exchange.listener_at(self._host, str(link.address)) is far
            ):
                known = {each.node_id: str(each.address) for each in far.table.established()}
                process.table.learn_addresses(known, link.node_id)

    # ---- as a node that joins ------------------------------------------------------------------

    def _ask_to_be_added(self) -> None:
        leader = self._process.exchange.leader_for(self._host)
        if leader is not None and leader.hello.cluster_id == self._process.hello.cluster_id:
            leader.membership_api.admit(self._host)

    # ---- as the leader -------------------------------------------------------------------------

    def permission(self, request: dict[str, Any]) -> dict[str, Any]:
        """Permission for an empty directory to join."""
        host, directory_id = self._host, bytes.fromhex(request["directory_id"])
        if not host.replica.leadership.established:
            leader = self._process.exchange.leader_for(host)
            return leader.membership_api.permission(request) if leader else {"code": 503}
        if self._objects(request["node_id"], directory_id, 0):
            return {"code": 409, "words": f"node id {request['node_id']} was used before"}
        first = first_incarnation(self._era, directory_id)
        return {"code": 200, "first_incarnation": first, "files_id": host.identity.files_id.hex()}

    def grants(self, joiner: Host) -> bool:
        """Whether a node that runs may be a member under its id."""
        identity = joiner.identity
        return not self._objects(joiner.node_id, identity.directory_id, identity.incarnation)

    def admit(self, joiner: Host) -> None:
        """Reserve the node id in the log, then add the node, which retries until it is added."""
        node, identity, host = joiner.node_id, joiner.identity, self._host
        if not self.grants(joiner):
            joiner.leave(f"node id {node} was used before")
            return
        configuration, engine = host.configuration(), host.replica.engine.statistics()
        if node in configuration.members or configuration.is_changing:
            return
        if host.core.incarnation_of(node) < identity.incarnation - 1:
            host.call(partial(_note, node=node, incarnation=identity.incarnation - 1))
        elif engine.membership.is_committed and joiner.joins_as is not None:
            self.change(Change(add=(NewMember(node, joiner.joins_as, joiner.address),)))

    def _objects(self, node: int, directory_id: bytes, incarnation: int) -> bool:
        """Whether this directory must not have the node id."""
        host = self._host
        met = dict(host.identity.peers).get(node)
        if node == host.node_id:
            met = host.identity.directory_id
        claim = check_claim(
            host.core.incarnation_of(node),
            self._era,
            incarnation,
            is_known=None if met is None else met == directory_id,
            has_left=self.rows.has_left(node),
        )
        return claim is not Claim.GRANTED

    def change(self, change: Change) -> None:
        """Make a change, unless the operator would not."""
        if self._host.outsider or self._process.exchange.may_change(self._host, change):
            self._changes += 1
            token = (self._host.node_id, self._host.life, self._changes)
            self._host.call(partial(_change, token=token, change=change))

    def _write_rows(self, informed: list[int]) -> None:
        """Log the incarnations and retired node ids that the log does not have yet."""
        missing = self.rows.missing(self._host.core.incarnation_of)
        for node, incarnation in self.rows.writable(missing, informed).items():
            self._host.call(partial(_note, node=node, incarnation=incarnation))

    def _update_addresses(self, configuration: Configuration) -> None:
        """Log the new address of members that have been reachable there for a while.

        The leader goes first; followers later report the members that it cannot reach.
        """
        process, exchange = self._process, self._process.exchange
        host = self._host
        leader = process if host.replica.leadership.established else exchange.leader_for(host)
        if leader is None or host.replica.leadership.leader != leader.host.node_id:
            return
        worked_ms_min = WORKED_MS_MIN + (0 if leader is process else LEADER_FIRST_MS)
        logged = dict(configuration.addresses)
        found = [
            Found(
                node,
                str(link.address),
                int(exchange.world.now_us / 1e3 - link.established_seconds * 1e3),
                link.far.hello.began_with,
            )
            for node, link in process.links.items()
            if link.far is not None and node in configuration.members
        ]
        moved = outdated(logged, found, worked_ms_min=worked_ms_min)
        for node in list(moved):
            far = process.links[node].far
            if far is exchange.listener_at(process.host, logged.get(node, "")):
                del moved[node]  # it answers at both
        if moved:
            leader.membership_api.change(Change(addresses=tuple(sorted(moved.items()))))


def _note(core: Any, node: int, incarnation: int) -> None:
    core.control(NoteIncarnation(node, incarnation))


def _change(core: Any, token: object, change: Change) -> None:
    core.control(ChangeMembership(token, change))
