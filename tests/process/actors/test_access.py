"""Who may call actors: the secret and TLS; and what a worker does with bad frames."""

import asyncio
import ssl
from dataclasses import dataclass

import pytest
from msgspec import msgpack

import quorate
from quorate.actors.core.worker import STRANGERS_MAX
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.core.actors import wire
from quorate.protocol.actor_layout import SECRET, TLS, Actor, folder_of, partition_of
from quorate.testing import QuorateServer
from support.certificates import client_context
from support.harness import PATIENCE
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process


@dataclass
class Safe:
    coins: int = 0

    @quorate.command
    async def add(self) -> int:
        self.coins += 1
        return self.coins


def run(main):
    return asyncio.run(asyncio.wait_for(main, PATIENCE))


def worker(client, **options):
    return quorate.worker(client, [Safe], listen=f"{HOST}:{free_ports(1)[0]}", **options)


def frame(message):
    data = msgpack.encode(message)
    return len(data).to_bytes(4) + data


async def is_closed_after(address, data, secret=None, proven=None):
    """Send bytes, after a handshake if there is a secret; whether the worker hangs up at once."""
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, port)
    try:
        if secret is not None:
            writer.write(frame(wire.Hello(wire.PROTOCOL, "test", b"n" * 16)))
            size = int.from_bytes(await reader.readexactly(4))
            nonces = (
                b"n" * 16,
                msgpack.decode(await reader.readexactly(size), type=wire.Proof).nonce,
            )
            writer.write(
                frame(wire.Proof(b"", wire.digest(secret, b"c", proven or address, *nonces)))
            )
        writer.write(data)
        answer = await reader.read(1 << 10)
        if answer == frame(wire.Reply(0, wire.Status.DONE)):  # for a frame that came in two reads
            answer = await reader.read(1)
        return not answer
    except ConnectionError:
        return True
    finally:
        writer.close()


@pytest.mark.short
def test_only_who_knows_the_secret_is_served(hosts):
    """A well-formed call runs after a right proof, and after nothing else."""

    async def main():
        async with quorate.connect(hosts) as client, worker(client) as it:
            assert await client.actor("a", Safe).add() == 1
            actor, secret = (
                Actor("Safe", partition_of("a", 64), "a"),
                (await client.get(SECRET)).data,
            )
            leader = await client.election(folder_of("Safe", actor.partition, "lock")).leader()
            ask = wire.Ask("x", 1, actor, b"add \x80", False, None, 1, 0, leader.fence, 9_000)
            assert await is_closed_after(it.address, frame(ask))
            assert await is_closed_after(it.address, frame(wire.Proof(b"", b"")) + frame(ask))
            assert await is_closed_after(it.address, frame(ask), b"a guess")
            assert await is_closed_after(it.address, frame(ask), secret, "127.0.0.1:1")
            assert await client.actor("a", Safe).add() == 2
            assert not await is_closed_after(it.address, frame(ask), secret)
            assert await client.actor("a", Safe).add() == 4

    run(main())


def test_bad_frames_end_only_their_connection(hosts):
    """The length alone is enough to refuse a frame; nothing is buffered for it."""

    async def main():
        async with quorate.connect(hosts) as client, worker(client) as it:
            secret = (await client.get(SECRET)).data
            assert await is_closed_after(it.address, (257).to_bytes(4))
            assert await is_closed_after(it.address, b"GET / HTTP/1.1\r\n\r\n")
            for data in [
                (wire.FRAME_BYTES_MAX + 1).to_bytes(4),
                frame([99]),
                frame(wire.Reply(1, wire.Status.DONE)),
                (100_000).to_bytes(4) + b"\x91" * 100_000,
            ]:
                assert await is_closed_after(it.address, data, secret)
            assert await client.actor("a", Safe).add() == 1

    run(main())


def test_silent_connections_displace_each_other_and_no_caller(hosts):
    """The oldest is closed when there are too many."""

    async def main():
        async with quorate.connect(hosts) as a, quorate.connect(hosts) as b, worker(a) as it:
            host, port = it.address.split(":")
            silent = [await asyncio.open_connection(host, port) for _ in range(STRANGERS_MAX + 1)]
            assert await asyncio.wait_for(silent[0][0].read(1), 3) == b""
            assert await b.actor("a", Safe).add() == 1
            for _, writer in silent:
                writer.close()

    run(main())


def test_deleting_the_secret_replaces_it(hosts):
    """The old one is refused, and callers go on."""

    async def main():
        async with quorate.connect(hosts) as a, quorate.connect(hosts) as b, worker(a) as it:
            assert await b.actor("a", Safe).add() == 1
            old = (await a.get(SECRET)).data
            await a.delete(SECRET)
            while it.core.access.secret == old:
                await asyncio.sleep(0.01)
            assert await is_closed_after(it.address, frame(wire.Heard(0, True)), old)
            assert await b.actor("a", Safe).add() == 2

    run(main())


def test_calls_over_tls(tmp_path):
    """Both clients check the worker's certificate; one without TLS is told what it lacks."""
    authority, other = DevAuthority(tmp_path / "own"), DevAuthority(tmp_path / "other")
    pair, secure = authority.node(1), f"{HOST}:{free_ports(1)[0]}"
    files = {"tls_ca": authority.own.cert, "tls_cert": pair.cert, "tls_key": pair.key}
    tls = client_context(authority, authority.client())

    def serving(pair):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair.cert, pair.key)
        return context

    def add_blocking():
        with quorate.connect_sync(secure, tls=tls) as client:
            return client.actor("a", Safe).add()

    async def main(plain):
        async with quorate.connect(plain) as own, quorate.connect(secure, tls=tls) as caller:
            async with worker(own, tls=serving(pair)), quorate.connect(plain) as without:
                assert await caller.actor("a", Safe).add() == 1
                assert await asyncio.to_thread(add_blocking) == 2
                with pytest.raises(quorate.UsageError, match="speaks TLS"):
                    await without.actor("a", Safe).add()
            async with worker(own, tls=serving(other.node(1))):
                assert await own.actor("a", Safe).add() == 3
                with pytest.raises(quorate.AuthFailed, match="certificate"):
                    await caller.actor("a", Safe, timeout_ms=1_500).add()

    with QuorateServer(client_tls_listen=secure, **files) as server:
        run(main(server.hosts))


def test_a_failed_tls_handshake_counts_and_an_unfinished_one_ends_with_the_worker(
    hosts, monkeypatch
):
    """As for connections without TLS. A failed one displaces nobody."""
    monkeypatch.setattr("quorate.actors.core.worker.WorkerCore.accept", None)

    async def main():
        async with quorate.connect(hosts) as client:
            async with worker(client, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)) as it:
                address = it.address.removeprefix(TLS)
                reader, writer = await asyncio.open_connection(*address.split(":"))
                assert await is_closed_after(address, b"plaintext")
                while not it.core.counts["refused_connections"]:
                    await asyncio.sleep(0.01)
            async with asyncio.timeout(wire.HANDSHAKE_MS / 2000):
                assert await reader.read() == b""
            writer.close()

    run(main())


def test_the_oldest_tls_handshake_makes_room(hosts, monkeypatch):
    """Long before its time is over."""
    monkeypatch.setattr("quorate.actors.serving.PEERS_MAX", 2)

    async def main():
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        async with quorate.connect(hosts) as client, worker(client, tls=tls) as it:
            address = it.address.removeprefix(TLS).split(":")
            streams = [await asyncio.open_connection(*address) for _ in range(3)]
            async with asyncio.timeout(wire.HANDSHAKE_MS / 2000):
                assert await streams[0][0].read() == b""
            assert [reader.at_eof() for reader, _ in streams] == [True, False, False]
            for _, writer in streams:
                writer.close()

    run(main())
