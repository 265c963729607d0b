"""Nodes and clients do not keep what they have needed only once."""

import asyncio
import gc
import signal
import ssl
import weakref
from contextlib import ExitStack

import machine
import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.node.checks import other_groups
from support.certificates import client_context
from support.harness import PATIENCE, SteadyCluster, wait_until
from support.ports import HOST, free_ports

pytestmark = [pytest.mark.process, pytest.mark.execs]

LARGE = bytes(range(256)) * 2_000
SMALL_LOG = ["--log-memory", "4MiB", "--snapshot-every", "1GiB"]


def resident_mib(node) -> float:
    return machine.resident_mib([node.process.pid])


@pytest.fixture
def secured(tmp_path):
    """A node, and the arguments with which a client connects to it."""
    authority = DevAuthority(tmp_path / "certs")
    pair, hosts = authority.node(1), f"{HOST}:{free_ports(1)[0]}"
    options = ["--tls-ca", authority.own.cert, "--tls-cert", pair.cert, "--tls-key", pair.key]
    options += ["--client-tls-listen", hosts, *SMALL_LOG]
    with SteadyCluster(tmp_path, 1, [*map(str, options)]) as cluster:
        cluster.start()
        tls = client_context(authority, authority.client())
        yield cluster.leader(), {"hosts": hosts, "tls": tls}


def test_a_restarted_node_does_not_keep_the_log_that_it_has_read(tmp_path):
    """That log has 51 MB."""
    with SteadyCluster(tmp_path, 1, SMALL_LOG) as cluster:
        cluster.start()
        node = cluster.leader()
        empty_mib = resident_mib(node)
        with quorate.connect_sync(node.server) as client:
            client.create("/a")
            for _ in range(100):
                client.set("/a", LARGE)
        node.kill()
        cluster.start()
        wait_until(lambda: resident_mib(node) < empty_mib + 25, PATIENCE, "the log is freed")


def test_a_tls_connection_keeps_no_room_for_its_largest_messages(secured):
    """Each takes 0.13 MiB of the node, and would take 0.75 MiB with full-sized memory BIOs."""
    node, address = secured

    def visit(count):
        for _ in range(count):
            client = stack.enter_context(quorate.connect_sync(**address))
            client.ensure("/a")
            client.set("/a", LARGE)
            assert client.get("/a").data == LARGE
        return resident_mib(node)

    with ExitStack() as stack:
        before_mib = visit(10)
        assert visit(40) - before_mib < 40 * 0.25


@pytest.mark.parametrize("ending", ["closed", "refused", "cancelled", "asked"])
def test_an_ended_tls_connection_is_freed_without_the_collector(secured, ending, monkeypatch):
    """A program may go hours without a full collection, and a supervisor never has one."""
    (node, address), alive = secured, weakref.WeakSet()
    distrustful = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    class Counted(ssl.SSLObject):
        def do_handshake(self):
            alive.add(self)
            super().do_handshake()

    async def story():
        if ending == "closed":
            async with (client := quorate.connect(**address)):
                assert alive
        elif ending == "asked":  # by a node of another group
            await other_groups._ask(1, *other_groups.parse_addresses(address["hosts"]), distrustful)
        elif ending == "refused":
            with pytest.raises(quorate.AuthFailed):
                await (client := quorate.connect(address["hosts"], tls=distrustful)).open()
        else:
            node.send(signal.SIGSTOP)
            client = quorate.connect(**address, request_timeout_ms=300)
            with pytest.raises(quorate.Unreachable):
                await client.open()
        await asyncio.to_thread(wait_until, lambda: not alive, 10, "it is freed")

    monkeypatch.setattr(ssl.SSLContext, "sslobject_class", Counted)
    gc.disable()
    try:
        asyncio.run(story())
    finally:
        gc.enable()
