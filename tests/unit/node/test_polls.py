"""Requests for the status share a connection, within bounds, and never depend on it."""

import asyncio
from contextlib import ExitStack, asynccontextmanager, closing

import pytest

from quorate.cluster.addresses import Address
from quorate.node.peers import requests

from .fakes import PATIENCE_SECONDS, eventually, run
from .test_peers import hello, started


@pytest.fixture(autouse=True)
def no_timeouts(monkeypatch):
    for name in ("_POLL_SECONDS", "_RECEIVE_SECONDS"):
        monkeypatch.setattr(requests, name, 2 * PATIENCE_SECONDS)


async def echo(request):
    return request


class Poller:
    """Asks one node, which echoes each request, and counts its own connections."""

    def __init__(self, node):
        self.network, self.address = node.network, Address("127.0.0.1", node.port)
        self.kept, self.dials, self.asked = requests.KeptConnections(), 0, 0
        self.network._answer = echo

    def count(self, protocol, _address):
        self.dials += 1
        return protocol

    async def ask(self, what="status"):
        self.asked += 1
        request = {"ask": what, "number": self.asked}
        arguments = (self.address, hello(7), request, PATIENCE_SECONDS, self.count, self.kept)
        assert (await requests.ask(*arguments))[1] == request


@asynccontextmanager
async def polling():
    async with started(hello(1)) as node:
        with closing((poller := Poller(node)).kept):
            yield poller
        await eventually(lambda: not node.network._unidentified)


@pytest.mark.parametrize(
    ("what", "polls_max", "dials"), [("status", 4, 2), ("status", 1, 6), ("change", 4, 6)]
)
def test_only_polls_share_a_connection(monkeypatch, what, polls_max, dials):
    """The node that answers closes it after so many of them."""
    monkeypatch.setattr(requests, "_POLLS_MAX", polls_max)

    async def story():
        async with polling() as poller:
            for _ in range(6):
                await poller.ask(what)
            assert poller.dials == dials
            await asyncio.gather(*(poller.ask(what) for _ in range(5)))

    run(story)


def test_a_silent_connection_is_replaced(monkeypatch):
    """Its late answer is not taken for that of a later request."""

    async def story():
        monkeypatch.setattr(requests, "_POLL_SECONDS", PATIENCE_SECONDS)
        async with polling() as poller:
            await poller.ask()
            (silent,) = poller.network._unidentified
            silent.transport.pause_reading()
            monkeypatch.setattr(requests, "_POLL_SECONDS", 0.01)
            await poller.ask()
            assert poller.dials == 2
            silent.transport.resume_reading()
            await poller.ask()

    run(story)


def test_the_connection_to_a_slow_node_is_not_kept(monkeypatch):
    """It would be taken for a dead one, and the node would be asked twice for each poll."""
    monkeypatch.setattr(requests, "_POLL_SECONDS", -1)

    async def story():
        async with polling() as poller:
            await poller.ask()
            await eventually(lambda: not poller.network._unidentified)

    run(story)


def test_idle_connections_do_not_fill_the_port():
    """More pollers than it has slots all get their answers, and so does a burst after them."""

    async def story():
        async with polling() as poller:
            with ExitStack() as stack:
                for _ in range(70):
                    poller.kept = stack.enter_context(closing(requests.KeptConnections()))
                    await poller.ask()
                await asyncio.gather(*(poller.ask("change") for _ in range(50)))

    run(story)


def test_polling_does_not_keep_a_connection_open():
    """Or a certificate would outlive the trust in it."""

    async def story():
        async with polling() as poller:
            await poller.ask()
            (connection,) = poller.network._unidentified
            connection._asking._deadline -= requests._RECEIVE_SECONDS  # as if that had passed
            await poller.ask()
            assert poller.dials == 1
            await poller.ask()
            assert poller.dials == 2

    run(story)
