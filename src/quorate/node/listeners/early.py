"""A temporary peer listener for start-up: it answers requests and refuses links.

Used before the store is open, while the node waits for other founders (``cluster/founding.py``) or
for entries missing from a damaged log (``cluster/backfill.py``).
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from quorate.cluster.addresses import Address
from quorate.cluster.peer_checks import PeerChecks, Refusal
from quorate.cluster.seats import NO_ID
from quorate.node.listeners.binding import bind, serve
from quorate.node.peers.network import PeerNetwork
from quorate.node.peers.requests import Answer
from quorate.node.security.security import PeerSecurity
from quorate.protocol.peer import Hello


def _nothing(*_: object) -> None:
    """Do nothing."""


class _NoLinks(PeerChecks):
    """Refuses every link, with a reason."""

    def __init__(self, own: Hello, reason: str, dialled: Callable[[Hello], None]) -> None:
        super().__init__(own, _nothing)
        self._reason = reason
        self._dialled = dialled

    def check(self, hello: Hello, linked: Hello | None) -> Refusal | None:  # noqa: ARG002
        self._dialled(hello)
        who = "a new node" if self.own.node_id == NO_ID else f"node {self.own.node_id}"
        return Refusal(f"{who} {self._reason}", is_final=False)


@asynccontextmanager
async def answering(
    own: Hello,
    listen: Address | None,
    security: PeerSecurity,
    answer: Answer,
    reason: str,
    dialled: Callable[[Hello], None] = _nothing,
) -> AsyncIterator[None]:
    """Answer other nodes' requests for as long as the block runs.

    Args:
        own: this node's hello.
        listen: the peer address; None: nothing is answered.
        security: TLS between nodes.
        answer: handles requests.
        reason: why links are refused.
        dialled: called with the hello of each refused node.

    Raises:
        OSError: the address cannot be bound.
    """
    if listen is None:
        yield
        return
    network = PeerNetwork(
        server=None,
        wake=_nothing,
        checks=_NoLinks(own, reason, dialled),
        buffer_bytes_max=0,
        wrong_directory=_nothing,
        answer=answer,
        security=security,
    )
    what = f"--peer-listen {listen}"
    listener = await bind(network.connect, listen.hosts, listen.port, what)
    await serve(listener, what)
    try:
        yield
    finally:
        listener.close()
        network.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(1.0):
                await listener.wait_closed()
