"""DNS through Unbound, which listens on loopback and sends every query to the test's nodes."""

import re
import socket
import subprocess
from contextlib import ExitStack, contextmanager, suppress

import dns.message
import dns.query
import pytest
from dns.rcode import Rcode

import quorate
from quorate.client.config import srv
from quorate.client.core.host_selector import Endpoint
from support.harness import PATIENCE, SteadyCluster, wait_until
from support.machines import Machines
from support.names import WEB, example, program, start_with_dns, texts, wait_for_ports
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process

SERVER = """
server:
    interface: {host}
    outgoing-interface: {host}
    port: {port}
    directory: "{folder}"
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    do-ip6: no
    module-config: "iterator"
    qname-minimisation: yes
    qname-minimisation-strict: {strict}
    use-caps-for-id: yes
    minimal-responses: yes
forward-zone:
    name: "."
    forward-addr: {host}@{node}
"""


@contextmanager
def unbound(folder, *nodes, way="stub", strict="yes"):
    """Yield its port. The configuration is the manual's, with these nodes."""
    (port,) = free_ports(1)
    text = re.sub(r" *stub-addr.*\n", "", example("unbound"))
    text += "".join(f"    stub-addr: {HOST}@{node}\n" for node in nodes)
    text = text.replace("stub", way)
    text += SERVER.format(host=HOST, port=port, folder=folder, node=nodes[0], strict=strict)
    (folder / "unbound.conf").write_text(text)

    def listens():
        with suppress(ConnectionError), socket.create_connection((HOST, port)):
            return True
        return False

    with subprocess.Popen([program("unbound"), "-d", "-c", folder / "unbound.conf"]) as process:
        try:
            wait_until(listens, PATIENCE, "unbound listens")
            yield port
        finally:
            process.kill()


def resolve(port, name, kind="A"):
    query = dns.message.make_query(name, kind, use_edns=0)
    return dns.query.udp_with_fallback(query, HOST, PATIENCE, port)[0]


@pytest.fixture(autouse=True)
def only_addresses(monkeypatch):
    """The system's resolver is not asked."""
    program("unbound")
    look_up = socket.getaddrinfo

    def numeric(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002
        return look_up(host, port, family, type, proto, flags | socket.AI_NUMERICHOST)

    monkeypatch.setattr(socket, "getaddrinfo", numeric)


@pytest.mark.parametrize("way", ["stub", "forward"])
def test_a_cache_hides_no_record(tmp_path, way):
    """No answer, positive or negative, spoils a later one; a client connects through the cache."""
    with SteadyCluster(tmp_path, 1, ["--dns-ttl=1h"]) as cluster, ExitStack() as stack:
        (node,) = start_with_dns(cluster)
        port = stack.enter_context(unbound(tmp_path, node, way=way))
        url = f"quorate+srv://zookeeper.quorate?dns={HOST}:{port}"
        client = stack.enter_context(quorate.connect_sync(url))
        stack.enter_context(client.members("/services/web").join("10.0.0.7:80"))
        stack.enter_context(client.members("/services/db").join(f"{WEB}:5432"))
        for name, kind, wanted in 2 * (
            ("services.quorate", "A", []),
            ("db.services.quorate", "A", []),
            ("db.services.quorate", "SRV", [f"1 1 5432 {WEB}"]),
            ("db.services.quorate", "TXT", [f'"{WEB}:5432"']),
            ("host.db.services.quorate", "A", [WEB, "10.0.0.7"]),
            (f"_tcp.{WEB}", "SRV", []),
            (f"_http._tcp.{WEB}", "SRV", [f"1 1 80 10-0-0-7.{WEB}"]),
            (f"10-0-0-7.{WEB}", "AAAA", []),
            (f"10-0-0-7.{WEB}", "A", ["10.0.0.7"]),
            (WEB.upper(), "A", ["10.0.0.7"]),
        ):
            reply = resolve(port, name, kind)
            assert (reply.rcode(), texts(reply.answer)) == (Rcode.NOERROR, wanted), (name, kind)
        assert resolve(port, "late.quorate").rcode() == Rcode.NXDOMAIN
        client.create("/late")
        cached = resolve(port, "late.quorate")
        assert (cached.rcode(), cached.authority[0].rdtype.name) == (Rcode.NXDOMAIN, "SOA")
        assert texts(resolve(port, "quorate", "SOA").answer)[0].startswith("zookeeper.quorate. ")
        assert texts(resolve(port, "quorate", "NS").answer) == ["127-0-0-1.zookeeper.quorate."]


def test_a_cache_hides_no_member_of_a_large_group(tmp_path, monkeypatch):
    """Although they exceed one answer and the TTL is long, repeated queries find them all."""
    with SteadyCluster(tmp_path, 1, ["--dns-ttl=1h"]) as cluster, ExitStack() as stack:
        (node,) = start_with_dns(cluster)
        port = stack.enter_context(unbound(tmp_path, node))
        client = stack.enter_context(quorate.connect_sync(cluster.servers))
        client.create("/services/web", make_parents=True)
        hosts = {f"10.0.{number // 250}.{number % 250}" for number in range(1_500)}
        with client.transaction() as changes:
            for host in sorted(hosts):
                note = f"{host}:80".encode()
                changes.create("/services/web/a__member__", note, ephemeral=True, sequential=True)
        assert set(texts(resolve(port, WEB).answer)) == hosts
        targets = set()

        def has_seen_all():
            targets.update(each.target for each in resolve(port, WEB, "SRV").answer[0])
            return len(targets) == len(hosts)

        wait_until(has_seen_all, PATIENCE, "all members")
        for target in sorted(targets)[::50]:
            assert texts(resolve(port, target).answer) == [target[0].decode().replace("-", ".")]
        monkeypatch.setattr(srv, "_LOOKUP_SECONDS", PATIENCE)  # 65 queries, on a busy machine
        found = {each[4][0] for each in srv.SrvLookup([Endpoint(HOST, port)])(WEB)}
        assert len(found & hosts) == 32


def test_a_resolver_finds_a_name_below_another_groups_path(tmp_path):
    """It may know only the group that owns the name, or all groups."""
    with Machines(tmp_path, 1, 2, "--replicas=1") as machines:
        one, two = free_ports(2)
        machines.environ["QUORATE_DNS_LISTEN"] = f"{HOST}:{one}"
        machines.start()
        machines.wait_whole()
        with quorate.connect_sync(f"quorate+srv://zookeeper.quorate?dns={HOST}:{one}") as client:
            client.create("/services/web", make_parents=True)
            client.place("/services/web", group=2)
            with client.members("/services/web").join("10.0.0.7:80"):
                wait_for_ports(two, WEB, 80)
                for nodes in ((two,), (one, two)):
                    with unbound(tmp_path, *nodes, strict="no") as port:
                        for _ in range(10):
                            assert texts(resolve(port, f"10-0-0-7.{WEB}").answer) == ["10.0.0.7"]
