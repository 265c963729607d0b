"""A node that gets SIGTERM costs its clients no hold, however long they take to find another."""

import asyncio
import signal
import socket

import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.handshake import NO_PASSWORD, encode_connect, parse_connected
from quorate.protocol.zookeeper import OpCode, encode_request
from support.certificates import client_context
from support.harness import Cluster
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process


@pytest.mark.parametrize("with_tls", [False, True])
def test_a_stopping_node_resets_no_busy_connection(tmp_path, with_tls, caplog):
    """A reset can cost replies. The hold lasts, although there is no other node."""

    caplog.set_level("INFO", "quorate")

    async def story(node, server, tls):
        async with quorate.connect(server, tls=tls, session_timeout_ms=30_000) as client:
            hold = await client.lock("/lock").acquire()
            node.send(signal.SIGSTOP)
            node.send(signal.SIGTERM)
            # More than the node reads before it acts on the signal.
            calls = asyncio.gather(*(client.create(f"/{n}", bytes(500_000)) for n in range(20)))
            await asyncio.sleep(0.2)
            node.send(signal.SIGCONT)
            code = await asyncio.to_thread(node.wait)
            await asyncio.sleep(0.6)
            is_sure = hold.is_sure
            await asyncio.to_thread(cluster.start)
            await calls
            assert (code, is_sure) == (0, True)
            assert "it closed the connection" in caplog.text

    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        server, tls = node.server, None
        if with_tls:
            authority = DevAuthority(tmp_path / "certs")
            own, server = authority.node(1, HOST), f"{HOST}:{free_ports(1)[0]}"
            node.options = ["--tls-ca", str(authority.own.cert), "--tls-cert", str(own.cert)]
            node.options += ["--tls-key", str(own.key), "--client-tls-listen", server]
            tls = client_context(authority, authority.client())
        cluster.start()
        asyncio.run(story(node, server, tls))


def test_a_stopping_node_expires_no_session(tmp_path):
    """It waits 5 s for a client that does not read, and meanwhile the other has nowhere to go."""

    def receive(link):
        head = link.recv(4, socket.MSG_WAITALL)
        return head + link.recv(int.from_bytes(head), socket.MSG_WAITALL)

    def begin(link, timeout_ms, session=0, password=NO_PASSWORD):
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        link.connect((HOST, int(node.server.rpartition(":")[2])))
        link.sendall(encode_connect(0, timeout_ms, session, password, False))
        return parse_connected(receive(link))

    options = ["--tick", "1s", "--drain-timeout", "20s"]
    with Cluster(tmp_path, size=1, options=options) as cluster:
        node = cluster.nodes[1]
        cluster.start()
        with socket.socket() as slow, socket.socket() as healthy:
            begin(slow, 20_000)
            slow.sendall(encode_request(1, *zk.create(b"/big", bytes(100_000))))
            receive(slow)
            slow.sendall(encode_request(2, *zk.get(OpCode.GET_DATA, b"/big")))
            _, session, password = begin(healthy, 3000)
            node.send(signal.SIGTERM)
            assert node.wait() == 0
        cluster.start()
        with socket.socket() as healthy:
            assert begin(healthy, 3000, session, password)[:2] == (3000, session)
