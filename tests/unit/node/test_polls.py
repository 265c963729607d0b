"""Requests for the status share a connection, within bounds, and never depend on it."""

import asyncio
from contextlib import ExitStack, asynccontextmanager, closing

import pytest

from quorate.cluster.addresses import Address
from quorate.node.peers import requests

from .fakes import PATIENCE_SECONDS, eventually, run
from .test_peers import hello, started


class Poller:
    """Asks one node, which echoes each request, and counts its own connections."""

    def __init__(self, node):
        self.network, self.address = node.network, Address("127.0.0.1", node.port)
        self.kept, self.dials, self.asked = requests.KeptConnections(), 0, 0
        self.network._answer = lambda request: asyncio.sleep(0, request)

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
    """A node of an earlier release closes it after one answer."""
    monkeypatch.setattr(requests, "_POLLS_MAX", polls_max)
    for name in ("_POLL_SECONDS", "_RECEIVE_SECONDS"):
        monkeypatch.setattr(requests, name, 2 * PATIENCE_SECONDS)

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


def test_a_slow_node_is_asked_once_for_each_poll(monkeypatch):
    """Its connection is not kept, since it would be taken for a dead one."""
    monkeypatch.setattr(requests, "_POLL_SECONDS", 0.01)

    async def story():
        seen = []
        async with polling() as poller:
            poller.network._answer = lambda it: seen.append(it) or asyncio.sleep(0.05, it)
            await poller.ask()
            await poller.ask()
        assert len(seen) == 2

    run(story)


def test_idle_connections_do_not_fill_the_port():
    """More pollers than it has slots all get their answers."""

    async def story():
        async with polling() as poller:
            with ExitStack() as stack:
                for _ in range(70):
                    poller.kept = stack.enter_context(closing(requests.KeptConnections()))
                    await poller.ask()

    run(story)


@pytest.mark.long
def test_polling_does_not_keep_a_connection_open(monkeypatch):
    """Or a certificate would outlive the trust in it."""
    monkeypatch.setattr(requests, "_POLLS_MAX", 1_000)

    async def story():
        async with polling() as poller:
            for _ in range(11):
                await poller.ask()
                await asyncio.sleep(requests._RECEIVE_SECONDS / 10)
            assert poller.dials > 1

    run(story)
