"""Peer discovery: asks connected peers for the addresses of unreachable members.

After machines have moved, only one node may know all addresses. If its log is behind it cannot
lead, and the others reach only that node, so a cluster of five would never elect a leader.
Addresses learnt this way are dialled after all other known ones.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from quorate.errors import QuorateError
from quorate.node.peers.link import PeerLink
from quorate.node.peers.requests import Request, Secured, ask, in_the_clear
from quorate.protocol.peer import Hello

ASKED = "addresses"
"""``{"ask": "addresses"}`` -> ``{"code": 200, "addresses": {"2": "10.0.0.2:2281"}}``"""

_ASK_SECONDS = 2.0
_PAUSE_SECONDS_MIN = 1.0
_PAUSE_SECONDS_MAX = 15.0


class Network(Protocol):
    """The network methods that this module uses."""

    def established(self) -> list[PeerLink]:
        """The established links."""

    def members_missing(self) -> list[int]:
        """Members without an established link."""

    def dial_non_members(self, *, is_member: bool) -> None:
        """Begin or stop dialling nodes that only the settings name."""

    def learn_addresses(self, addresses: Mapping[int, str], sender: int) -> None:
        """Record addresses reported by a member."""


class MemberSearch:
    """Polls connected peers, with exponential back-off, while any member is unreachable."""

    def __init__(self, own: Hello, network: Network, secured: Secured = in_the_clear) -> None:
        self._own = own
        self._network = network
        self._secured = secured
        self._task: asyncio.Task[None] | None = None

    def start(self, is_member: Callable[[], bool]) -> None:
        """Start the background task on the running loop."""
        self._task = asyncio.get_running_loop().create_task(self._run(is_member))

    def stop(self) -> None:
        """Cancel the background task."""
        if self._task is not None:
            self._task.cancel()

    async def _run(self, is_member: Callable[[], bool]) -> None:
        known: list[int] = []
        pause_seconds = _PAUSE_SECONDS_MIN
        while True:
            await asyncio.sleep(pause_seconds)
            self._network.dial_non_members(is_member=is_member())
            missing = self._network.members_missing()
            pause_seconds = min(2 * pause_seconds, _PAUSE_SECONDS_MAX)
            if missing != known:
                known, pause_seconds = missing, _PAUSE_SECONDS_MIN
            if missing:
                await self.ask_all()

    async def ask_all(self) -> None:
        """Ask every connected peer once."""
        for link in self._network.established():
            try:
                _, answer = await ask(
                    link.address, self._own, {"ask": ASKED}, _ASK_SECONDS, self._secured
                )
            except QuorateError:
                continue
            self._network.learn_addresses(_addresses(answer), link.node_id)


def peer_addresses(links: Iterable[PeerLink]) -> Request:
    """Build the answer: the addresses at which this node reaches its peers."""
    return {"code": 200, "addresses": {str(link.node_id): str(link.address) for link in links}}


def _addresses(answer: Request) -> dict[int, str]:
    """Parse an answer; empty if the member's release does not support the request."""
    told = answer.get("addresses")
    if not isinstance(told, dict):
        return {}
    return {int(node): str(told[node]) for node in told if str(node).isdecimal()}
