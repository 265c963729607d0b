"""Membership in a running node: starts its tasks, follows the configuration, notices its removal.

The driver reports a new configuration before it sends that turn's messages, which may go to new
members.
"""

from collections.abc import Callable, Iterable, Mapping

from quorate.cluster.address_updates import update_addresses
from quorate.cluster.addresses import Address
from quorate.cluster.founding import answer_founded
from quorate.cluster.joining import JOINED, JoinSettings, join
from quorate.cluster.local_node import LocalNode
from quorate.cluster.member_changes import MemberChanges
from quorate.cluster.member_search import ASKED, peer_addresses, search_members
from quorate.cluster.membership_requests import MembershipRequests
from quorate.cluster.reconfig import relay_reconfig
from quorate.cluster.steps import Message, Task, log, sleep, wait
from quorate.consensus.engine import ConfigurationInForce, MembershipAnswer
from quorate.errors import QuorateError, WasRemoved
from quorate.events import CHANGE_ANSWERED, MEMBERS_CHANGED, NEVER_ADDED
from quorate.replication.controls import NoteIncarnation
from quorate.replication.removals import settled_members
from quorate.service.reconfigurations import ReconfigRequest

_CHECK_SECONDS = 0.25
_IDLE_SECONDS = 5.0  # nothing signals a removal that a node replays after its start


class Members:
    """Follows the configuration in force.

    Args:
        node: this node.
        listed: peer addresses from the settings.
        remember: notes the configuration in force, encoded, beside the log.

    Attributes:
        requests: answers operators.
    """

    def __init__(
        self, node: LocalNode, listed: Mapping[int, Address], remember: Callable[[bytes], None]
    ) -> None:
        self._node = node
        self._listed = listed
        self._remember = remember
        self._changes = MemberChanges(node)
        self.requests = MembershipRequests(node, self._changes)
        node.links.set_members(self.addresses())

    def start(self, joining: JoinSettings, stop: Callable[[QuorateError], None]) -> None:
        """Start the tasks; ``stop`` is called if the node was removed or cannot join."""
        node = self._node
        node.start(self._stay_member(joining, stop))
        node.start(self._write_rows())
        node.start(update_addresses(node, self.requests.answer))
        node.start(search_members(node))
        self._remember(node.configuration().encode())

    def addresses(self) -> dict[int, Address]:
        """The other members, and their addresses from the log or else from the settings."""
        others = set(self._node.configuration().members) - {self._node.own.node_id}
        known = {**self._listed, **self._node.addresses()}
        return {node: known[node] for node in sorted(others & set(known))}

    def answer_peer(self, request: Message) -> Task[Message]:
        """Handle a request on the peer port."""
        if request.get("ask") == "found":
            return answer_founded(self._node.identity(), request)
        if request.get("ask") == ASKED:
            return peer_addresses(self._node.links.established())
        return (yield from self.requests.answer(request))

    # ---- from the driver -----------------------------------------------------------------------

    def configured(self, now: ConfigurationInForce) -> None:
        """Adopt a new configuration and connect to its members."""
        configuration = now.configuration
        voters = _ids(configuration.voters)
        others = _ids(sorted(set(configuration.members) - set(configuration.voters))) or "none"
        self._node.start(log(MEMBERS_CHANGED, index=now.index, voters=voters, others=others))
        self._node.links.set_members(self.addresses())
        self._node.rows.configured(configuration)
        self._remember(configuration.encode())

    def answered(self, answer: MembershipAnswer) -> None:
        """Report the progress of a change requested here."""
        reason = f": {answer.reason}" if answer.reason else ""
        self._node.start(log(CHANGE_ANSWERED, outcome=answer.outcome.value, words=reason))
        self._changes.answered(answer)

    def begin_reconfig(self, request: ReconfigRequest) -> None:
        """Start a client's ``reconfig`` request."""
        self._node.start(relay_reconfig(request, self.requests.answer, self._node.control))

    # ---- tasks ---------------------------------------------------------------------------------

    def _stay_member(
        self, joining: JoinSettings, stop: Callable[[QuorateError], None]
    ) -> Task[None]:
        """Join if necessary; then stop the node once its removal is certain."""
        node, own = self._node, self._node.own.node_id
        # An addition that is only planned may have been rolled back while this node was down.
        if node.identity().founding == JOINED and own not in settled_members(node.configuration()):
            if joining.seeds:
                try:
                    yield from join(node, joining)
                except QuorateError as error:
                    stop(error)
                    return
            elif node.engine().membership.standing == "joining":
                yield from log(NEVER_ADDED)
        while not self._is_removed():
            yield from sleep(_CHECK_SECONDS)
        stop(
            WasRemoved(
                f"node {own} was removed from its cluster; to use this machine again, empty its "
                "data directory and let it join with a new --id"
            )
        )

    def _is_removed(self) -> bool:
        """Whether a committed configuration lacks this node.

        It learns that from the log, or from a member that it asked for its vote (``standing`` is
        "removed" then although its own log still names it).
        """
        membership = self._node.engine().membership
        return membership.standing == "removed" and (
            membership.is_committed or self._node.role() != "none"
        )

    def _write_rows(self) -> Task[None]:
        """While leading, append the records of node ids that the log lacks.

        Repeats until they are applied, because a leader may lose uncommitted entries.
        """
        local, rows = self._node, self._node.rows
        while True:
            rows.changed.clear()
            missing = rows.missing(local.replica.incarnation_of)
            if missing and local.leads() and local.engine().membership.is_committed:
                informed = [peer.node_id for peer in local.engine().peers]
                for node, incarnation in rows.writable(missing, informed).items():
                    local.control(NoteIncarnation(node, incarnation))
            yield from wait(rows.changed, _CHECK_SECONDS if missing else _IDLE_SECONDS)


def _ids(nodes: Iterable[int]) -> str:
    return ",".join(map(str, nodes))
