"""Updates a member's address in the log after it has been reached elsewhere for a while.

``cluster/addresses.py`` decides from the established links which members have moved. The logged
address is then dialled once more. Unless the member answers there too, the leader logs the new
address, as for ``quorate cluster move``.

The leader acts first. Followers ask it a few seconds later, which covers the leader's own address
and members that it cannot reach.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from quorate.cluster.addresses import WORKED_MS_MIN, Address, Found, outdated
from quorate.consensus.membership import Configuration
from quorate.consensus.registry import has_fixed_membership
from quorate.errors import QuorateError
from quorate.events import MEMBER_MOVED
from quorate.node.peers.link import PeerLink
from quorate.node.peers.requests import Answer, Secured, ask, in_the_clear
from quorate.protocol.peer import Hello

_CHECK_SECONDS = 1.0
_ASK_SECONDS = 2.0
_PAUSE_SECONDS = 10.0  # after each attempt
_LEADER_FIRST_MS = 5_000


class Server(Protocol):
    """The server methods that this module uses."""

    def configuration(self) -> Configuration:
        """The current configuration."""

    def health(self) -> dict[str, Any]:
        """The server's status."""


class AddressUpdates:
    """Compares the log with where members are.

    Args:
        own: this node's hello.
        server: knows who leads.
        links: the established links to members.
        logged: addresses in the log; of former members, too.
        answer: handles a request about the cluster, here or at the leader.
        secured: adds TLS to peer requests, if configured.
    """

    def __init__(
        self,
        *,
        own: Hello,
        server: Server,
        links: Callable[[], list[PeerLink]],
        logged: Callable[[], Mapping[int, Address]],
        answer: Answer,
        secured: Secured = in_the_clear,
    ) -> None:
        self._own = own
        self._server = server
        self._links = links
        self._logged = logged
        self._answer = answer
        self._secured = secured
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None
        self._rests_until_seconds = 0.0
        self._reached: dict[int, tuple[int, Address]] = {}
        """Members that also answer at their logged address: boot nonce and that address."""

    def start(self) -> None:
        """Start the periodic check on the running loop."""
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(_CHECK_SECONDS, self.start)
        is_busy = self._task is not None and not self._task.done()
        if not is_busy and loop.time() >= self._rests_until_seconds:
            known = self._logged()
            members = self._server.configuration().members
            logged = {node: known[node] for node in members if node in known}
            links = {link.node_id: link for link in self._links()}
            moved = self._moved(links, logged, loop.time())
            if moved:
                self._task = loop.create_task(self._update(moved, links, logged))

    def stop(self) -> None:
        """Stop checking."""
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            self._task.cancel()

    def _moved(
        self, links: Mapping[int, PeerLink], logged: Mapping[int, Address], now_seconds: float
    ) -> dict[int, str]:
        """New addresses of moved members; empty while the configuration cannot be changed."""
        found = [
            Found(
                node,
                str(link.address),
                int((now_seconds - link.established_seconds) * 1000),
                link.hello.began_with,
            )
            for node, link in links.items()
            if link.hello is not None
            and self._reached.get(node) != (link.hello.boot_nonce, logged.get(node))
        ]
        texts = {node: str(address) for node, address in logged.items()}
        moved = outdated(texts, found)
        if not moved or has_fixed_membership(self._own.engine):
            return {}
        page = self._server.health()
        if not page["leader"] or page["change_under_way"] or not page["configuration_committed"]:
            return {}
        if page["leader"] == self._own.node_id:
            return moved
        return outdated(texts, found, worked_ms_min=WORKED_MS_MIN + _LEADER_FIRST_MS)

    async def _update(
        self, moved: dict[int, str], links: Mapping[int, PeerLink], logged: Mapping[int, Address]
    ) -> None:
        """Confirm the moves and ask the leader to log them."""
        nodes = sorted(moved)
        answers = await asyncio.gather(*(self._ask(logged[node]) for node in nodes))
        for node, hello in zip(nodes, answers, strict=True):
            link = links[node]
            assert link.hello is not None
            if not link.is_established or str(link.address) != moved[node]:
                del moved[node]  # it was lost meanwhile
            elif hello is not None and _process(hello) == _process(link.hello):
                self._reached[node] = (link.hello.boot_nonce, logged[node])
                del moved[node]
            else:
                MEMBER_MOVED.log(member=node, address=moved[node], logged=logged[node])
        if moved:
            addresses = {str(node): address for node, address in moved.items()}
            await self._answer({"ask": "change", "change": {"addresses": addresses}})
            self._rests_until_seconds = asyncio.get_running_loop().time() + _PAUSE_SECONDS

    async def _ask(self, address: Address) -> Hello | None:
        """The hello of the node at this address, if one answers."""
        try:
            request = {"ask": "status"}
            hello, _ = await ask(address, self._own, request, _ASK_SECONDS, self._secured)
        except QuorateError:
            return None
        return hello


def _process(hello: Hello) -> tuple[str, int, str, int]:
    return hello.cluster_id, hello.node_id, hello.directory_id, hello.boot_nonce
