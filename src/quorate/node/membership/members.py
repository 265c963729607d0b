"""Applies membership changes to the node: updates links, starts a join, stops on removal.

The driver reports a change before sending that turn's messages, which may go to new members.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

from quorate.cluster.addresses import Address
from quorate.cluster.joining import JOINED
from quorate.cluster.node_ids import settled_members
from quorate.consensus.engine import ConfigurationInForce, MembershipAnswer
from quorate.consensus.membership import Configuration
from quorate.events import MEMBERS_CHANGED, NEVER_ADDED
from quorate.node.bootstrap import Bootstrap
from quorate.node.membership.api import MembershipApi
from quorate.node.membership.joining import Joiner
from quorate.node.membership.reconfig_relay import ReconfigRelay
from quorate.service.reconfigurations import ReconfigRequest

_CHECK_SECONDS = 0.25


class Network(Protocol):
    """The network methods that this module uses."""

    def set_members(self, addresses: Mapping[int, Address]) -> None:
        """Link to these from now on."""


class Server(Protocol):
    """The server methods that this module uses."""

    def health(self) -> dict[str, Any]:
        """The server's status."""

    def configuration(self) -> Configuration:
        """The current configuration."""


class Members:
    """Follows the configuration in force.

    Args:
        node_id: this node.
        server: knows the configuration.
        bootstrap: how this node began.
        api: waits for answers to changes, and knows addresses.
        joiner: asks to be added, if it is told to.
        reconfigurations: brings clients' reconfigurations to the leader.
        removed: called with a message once this node has been removed.
        remember: notes the configuration in force, encoded, beside the log.
    """

    def __init__(
        self,
        *,
        node_id: int,
        server: Server,
        bootstrap: Bootstrap,
        api: MembershipApi,
        joiner: Joiner,
        reconfigurations: ReconfigRelay,
        removed: Callable[[str], None],
        remember: Callable[[bytes], None],
    ) -> None:
        self._node_id = node_id
        self._server = server
        self._bootstrap = bootstrap
        self._api = api
        self._joiner = joiner
        self._reconfigurations = reconfigurations
        self._removed = removed
        self._remember = remember
        self._network: Network
        self._timer: asyncio.TimerHandle | None = None

    def connect(self, network: Network) -> None:
        """Set the network, which is built after this object. Call once, before ``start``."""
        self._network = network

    def start(self) -> None:
        """Start joining if needed, and watch for this node's removal."""
        configuration = self._server.configuration()
        self._remember(configuration.encode())
        # An addition that is only planned may have been rolled back while this node was down.
        is_added = self._node_id in settled_members(configuration)
        if self._bootstrap.founding == JOINED and not is_added:
            if self._joiner.can_ask:
                self._joiner.start()
            elif self._server.health()["standing"] == "joining":
                NEVER_ADDED.log()
        self._check_removed()

    def stop(self) -> None:
        """Cancel all background work."""
        self._joiner.stop()
        self._reconfigurations.stop()
        if self._timer is not None:
            self._timer.cancel()

    def addresses(self) -> dict[int, Address]:
        """The other members, and where they are: as the log says, or else the settings."""
        others = set(self._server.configuration().members) - {self._node_id}
        known = {**self._bootstrap.listed, **self._api.addresses()}
        return {node: known[node] for node in sorted(others & set(known))}

    # ---- from the driver -----------------------------------------------------------------------

    def configured(self, now: ConfigurationInForce) -> None:
        """Adopt a new configuration and connect to its members."""
        configuration = now.configuration
        others = sorted(set(configuration.members) - set(configuration.voters))
        MEMBERS_CHANGED.log(
            index=now.index,
            voters=_ids(configuration.voters),
            others=_ids(others) if others else "none",
        )
        self._network.set_members(self.addresses())
        self._remember(configuration.encode())
        self._api.configured(configuration)

    def answered(self, answer: MembershipAnswer) -> None:
        """Report the progress of a change requested here."""
        self._api.answered(answer)

    def begin_reconfig(self, request: ReconfigRequest) -> None:
        """Start a client's ``reconfig`` request."""
        self._reconfigurations.begin(request)

    # ---- removed -------------------------------------------------------------------------------

    def is_member(self) -> bool:
        """Whether the configuration in force contains this node."""
        return self._node_id in self._server.configuration().members

    def _check_removed(self) -> None:
        """Stop the node once its removal is certain and it is not joining.

        It learns that from the log, or from a member that it asked for its vote (``standing`` is
        "removed" then although its own log still names it).
        """
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(_CHECK_SECONDS, self._check_removed)
        if self._joiner.is_busy:
            return
        page = self._server.health()
        if page["standing"] != "removed":
            return
        if self.is_member() or page["configuration_committed"]:
            self._removed(
                f"node {self._node_id} was removed from its cluster; to use this machine again, "
                "empty its data directory and let it join with a new --id"
            )


def _ids(nodes: Iterable[int]) -> str:
    return ",".join(map(str, nodes))
