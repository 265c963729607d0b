"""DNS for tests and measurements: queries to loopback, members to kill, and malformed packets."""

import os
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import dns.edns
import dns.message
import dns.query

from support.harness import PATIENCE, SOURCE, Cluster, environment, wait_until
from support.ports import HOST, free_ports

WEB = "web.services.quorate."


def program(name: str) -> str:
    """Its path; the test is skipped without it."""
    import pytest  # benchmarks use this module without it

    found = shutil.which(name, path=os.environ["PATH"] + ":/usr/sbin")
    return found or pytest.skip(f"{name} is missing: make applications")


def example(language: str) -> str:
    """The block of docs/operations/dns.md in this language."""
    return (
        (SOURCE.parent / "docs/operations/dns.md")
        .read_text()
        .split(f"```{language}\n")[1]
        .split("```")[0]
    )


def texts(section: list) -> list[str]:
    return [record.to_text() for records in section for record in records]


def ask(port: int, name: str, kind: str = "SRV") -> dns.message.Message:
    return dns.query.udp(dns.message.make_query(name, kind, use_edns=0), HOST, PATIENCE, port)


def ports_at(port: int, name: str) -> set[int]:
    """The ports in the SRV records of a name."""
    return {record.port for records in ask(port, name).answer for record in records}


def wait_for_ports(port: int, name: str, *wanted: int) -> None:
    wait_until(lambda: ports_at(port, name) == set(wanted), PATIENCE, f"{name} has {wanted}")


def start_with_dns(cluster: Cluster, host: str = HOST) -> list[int]:
    """Start the nodes, and return their DNS ports once each knows all."""
    nodes, ports = cluster.nodes.values(), free_ports(len(cluster.nodes))
    for node, port in zip(nodes, ports, strict=True):
        node.options = [*node.options, f"--dns-listen={host}:{port}"]
    cluster.start()
    for port in ports:
        wait_for_ports(port, "zookeeper.quorate", *(node.client_port for node in nodes))
    return ports


@contextmanager
def member(servers: str, note: str = "10.0.0.7:8080") -> Iterator[None]:
    """Run the manual's program, and kill -9 it at the end."""
    command = [sys.executable, "-c", example("python").replace("10.0.0.7:8080", note)]
    environ = environment() | {"QUORATE_SERVERS": servers}
    with subprocess.Popen(command, env=environ, stdin=subprocess.PIPE) as process:
        try:
            yield
        finally:
            process.kill()


def malformed(seed: int, count: int) -> Iterator[bytes]:
    """Queries with random options and records, and with bytes changed, added and cut."""
    rng = random.Random(seed)
    for _ in range(count):
        name = rng.choice([WEB, f"_a._tcp.{WEB}", "quorate", "leader.zookeeper.quorate"])
        query = dns.message.make_query(name, rng.choice([1, 2, 6, 16, 28, 33, 252, 255]), id=seed)
        junk = bytes(rng.choice([0, 1, 2, rng.randrange(256)]) for _ in range(rng.randrange(24)))
        if rng.random() < 0.5:
            query.use_edns(0, options=[dns.edns.GenericOption(rng.randrange(26), junk)])
        packet = bytearray(query.to_wire())
        if rng.random() < 0.3:
            packet[11] += 1
            kind = rng.choice([*range(70), *range(249, 263)]).to_bytes(2)
            packet += b"\0" + kind + b"\0\1\0\0\0\0" + len(junk).to_bytes(2) + junk
        for _ in range(rng.randrange(4)):
            at = rng.randrange(len(packet) + 1)
            new = rng.choice(
                [rng.randbytes(1), rng.randbytes(1), b"/", b"\xc0\x0c", b"", junk * 90]
            )
            packet[at : at + rng.choice([0, 1, 1, 1, 2, 99])] = new
        yield bytes(packet)
