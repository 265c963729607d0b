"""Whatever comes and goes leaves no reference cycle, which a node might never free."""

import contextlib
import json
import os
import signal
import socket
import struct
import sys
from pathlib import Path

import dns.message
import dns.query
import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from support import cycle_probe
from support.certificates import client_context, stranger
from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.plain_counter import Counter
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process

HALF_A_HELLO = b"\x16\x03\x01\x02\x00\x01"
PAGES = ("/status", "/metrics", "/cluster", "/commands/mntr", "/nothing")


def cycles_of(node: Node) -> dict[str, int]:
    report = node.directory / "cycles"
    report.unlink(missing_ok=True)
    node.send(signal.SIGUSR2)
    wait_until(report.exists, PATIENCE, "the node reports its cycles")
    return json.loads(report.read_text())


def visit(port: int, data: bytes, tls=None, *, resets: bool = False) -> None:
    """Send something; then reset the connection, or wait for the node to close it."""
    with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
        sock = stack.enter_context(socket.create_connection((HOST, port), PATIENCE))
        if tls is not None:
            sock = stack.enter_context(tls.wrap_socket(sock, server_hostname=HOST))
        sock.sendall(data)
        if resets:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            return
        sock.shutdown(socket.SHUT_WR)
        while sock.recv(1 << 16):
            pass


def children_of(pid: int) -> list[int]:
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def test_nothing_that_comes_and_goes_leaves_a_cycle(tmp_path: Path) -> None:
    """Connections of every kind and fate, logins, runners, certificates, links and leaderships."""
    authority, users = DevAuthority(tmp_path / "certs"), tmp_path / "users"
    users.touch(0o600)
    users.write_text("ann:password-of-ann\n")
    good = client_context(authority, authority.client())
    bad = client_context(authority, stranger(tmp_path).client())
    ports = {number: free_ports(2) for number in (1, 2, 3)}

    def use(node: Node) -> None:
        tls_port, dns_port = ports[node.node_id]
        for resets in (False, True):
            for port in (tls_port, dns_port, node.client_port, node.peer_port, node.admin_port):
                for data in (b"", HALF_A_HELLO, b"nonsense\r\n\r\n"):
                    visit(port, data, resets=resets)
            for port in (tls_port, node.peer_port):
                for tls in (good, bad):
                    visit(port, b"srvr", tls, resets=resets)
            for page in PAGES:
                request = f"GET {page} HTTP/1.1\r\nHost: {HOST}\r\n\r\n"
                visit(node.admin_port, request.encode(), resets=resets)
        for query in (dns.query.tcp, dns.query.udp):
            query(dns.message.make_query("leader.quorate.", "A"), HOST, PATIENCE, dns_port)
        hosts, ann = f"{HOST}:{tls_port}", quorate.Sasl("ann", "password-of-ann")
        with (
            pytest.raises(quorate.AuthFailed),
            quorate.connect_sync(hosts, tls=good, auth=quorate.Sasl("ann", "wrong")) as refused,
        ):
            refused.get("/")
        with quorate.connect_sync(hosts, tls=good, auth=ann) as client, client.lock("/l"):
            client.object("/counter", Counter).increment()
        node.post("/snapshot")
        node.send(signal.SIGHUP)
        for keeper in children_of(node.process.pid):
            for runner in children_of(keeper):
                os.kill(runner, signal.SIGKILL)

    with SteadyCluster(tmp_path) as cluster:
        *probed, third = cluster.nodes.values()
        for number, node in cluster.nodes.items():
            pair, (tls_port, dns_port) = authority.node(number), ports[number]
            node.options = [
                *("--tls-ca", str(authority.own.cert), "--tls-cert", str(pair.cert)),
                *("--tls-key", str(pair.key), "--client-tls-listen", f"{HOST}:{tls_port}"),
                *("--sasl-users", str(users), "--dns-listen", f"{HOST}:{dns_port}"),
                *("--objects", f"{sys.modules[Counter.__module__].__file__}:Counter"),
            ]
        for node, loop in zip(probed, ("asyncio", "uvloop"), strict=True):
            report = str(node.directory / "cycles")
            node.program = [sys.executable, "-P", cycle_probe.__file__, report, loop]
        cluster.start()
        for node in probed:
            cycles_of(node)  # those of its start
        third.kill()
        for node in (*probed, probed[0]):
            cluster.leader()
            node.post("/cluster/transfer")
            cluster.wait_serving()
            use(node)
        leaked = [cycles_of(node) for node in probed]
        assert not any(leaked), str(leaked)
