"""Links between nodes: they stand, carry, break, and refuse whoever must not take part."""

import asyncio
import contextlib
import gc
import os
import socket
import sys
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any

import pytest

from quorate.cluster.addresses import Address
from quorate.cluster.peer_checks import (
    PeerChecks,
    Refusal,
    decode_verdict,
    encode_verdict,
)
from quorate.errors import NoQuorum, RemoteProtocolError, WrongDirectory
from quorate.node.peers.network import PeerNetwork
from quorate.node.peers.requests import REQUEST_CHANNEL, Request, ask
from quorate.node.security.security import PeerSecurity
from quorate.protocol.peer import HELLO_CHANNEL, PEER_PROTOCOL_VERSION, Hello, encode_frame
from quorate.replication.backlog import Silence
from quorate.replication.origins import AppliedBatches
from support.ports import free_ports

from .fakes import PATIENCE_SECONDS, FakeServer, dialled, eventually, run, settle


def hello(node_id: int, **changes: object) -> Hello:
    plain = Hello("c1u5te2", node_id, f"{node_id:032x}", incarnation=3, boot_nonce=node_id)
    return plain._replace(**changes)


@dataclass
class Host:
    """One node's network and what it heard."""

    network: PeerNetwork
    server: FakeServer
    port: int
    listener: asyncio.Server
    wrong: list[str] = field(default_factory=list)


def remembering(known: dict[int, bytes]) -> Callable[[int, bytes], None]:
    def check(node_id: int, directory_id: bytes) -> None:
        if known.setdefault(node_id, directory_id) != directory_id:
            raise WrongDirectory(f"node {node_id} lost its disk")

    return check


@contextlib.asynccontextmanager
async def pair(
    first: Hello | None = None,
    second: Hello | None = None,
    known: dict[int, bytes] | None = None,
    buffer_bytes_max: int = 1 << 20,
    second_knows_first: bool = True,
    security: tuple[PeerSecurity | None, PeerSecurity | None] = (None, None),
) -> AsyncIterator[tuple[Host, Host]]:
    """Nodes 1 and 2, started, each told where the other listens; node 1 remembers ``known``."""
    hosts: list[Host] = []
    loop = asyncio.get_running_loop()
    networks: list[PeerNetwork] = []
    listeners = [
        await loop.create_server(lambda i=i: networks[i].connect(), "127.0.0.1", 0) for i in (0, 1)
    ]
    ports = [listener.sockets[0].getsockname()[1] for listener in listeners]
    for i, own in enumerate((first or hello(1), second or hello(2))):
        server, wrong = FakeServer(), []
        memory = known if known is not None and i == 0 else {}
        other = 2 - i
        networks.append(
            PeerNetwork(
                server=server,
                wake=lambda: None,
                checks=PeerChecks(own, remembering(memory)),
                buffer_bytes_max=buffer_bytes_max,
                wrong_directory=wrong.append,
                security=security[i],
            )
        )
        if second_knows_first or i == 0:
            networks[i].table.set_members({other: at(ports[1 - i])})
        hosts.append(Host(networks[i], server, ports[i], listeners[i], wrong))
    for network in networks:
        network.table.start()
    try:
        yield hosts[0], hosts[1]
    finally:
        for host in hosts:
            host.listener.close()
            host.network.close()
        await settle()


@contextlib.asynccontextmanager
async def started(
    own: Hello,
    listed: dict[int, Address] | None = None,
    known: dict[int, bytes] | None = None,
    security: PeerSecurity | None = None,
) -> AsyncIterator[Host]:
    """One node without members yet; its hello says where it listens unless it says something."""
    server, wrong = FakeServer(), []
    checks = PeerChecks(own, remembering(known if known is not None else {}))
    network = PeerNetwork(
        server=server,
        wake=lambda: None,
        checks=checks,
        listed=listed,
        buffer_bytes_max=1 << 20,
        wrong_directory=wrong.append,
        security=security,
    )
    listener = await asyncio.get_running_loop().create_server(network.connect, "127.0.0.1", 0)
    port = listener.sockets[0].getsockname()[1]
    checks.own = own._replace(address=own.address or f"127.0.0.1:{port}")
    network.table.start()
    try:
        yield Host(network, server, port, listener, wrong)
    finally:
        listener.close()
        network.close()
        await settle()


def at(port: int) -> Address:
    return Address("127.0.0.1", port)


NOBODY = at(*free_ports(1))


def test_a_member_that_moved_is_answered_where_it_says_that_it_is() -> None:
    """All that this node knew of it is out of date; its own hello is not."""

    async def story() -> None:
        async with started(hello(1), listed={2: NOBODY}) as one, started(hello(2)) as two:
            one.network.table.set_members({2: NOBODY})
            two.network.table.set_members({1: at(one.port)})
            await eventually(lambda: one.network.linked() == [2])
            assert one.network.table.address_of(2) == at(two.port)

    run(story)


def test_the_settings_of_one_node_are_enough() -> None:
    """The log of both is out of date: who knows better dials, and is answered."""

    async def story() -> None:
        async with started(hello(2)) as two, started(hello(1), listed={2: at(two.port)}) as one:
            one.network.table.set_members({2: NOBODY})
            two.network.table.set_members({1: NOBODY})
            await eventually(lambda: one.network.linked() == [2] and two.network.linked() == [1])

    run(story)


def test_where_another_node_answers_the_next_address_is_dialled(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """A machine that took over an address of a member stops nobody, and is said once."""

    async def story() -> None:
        caplog.clear()
        other = hello(3, cluster_id="another")
        async with (
            started(other) as three,
            started(hello(2)) as two,
            started(hello(1), listed={2: at(three.port)}) as one,
        ):
            one.network.table.set_members({2: at(two.port)})
            await eventually(lambda: one.network.linked() == [2])
            assert one.wrong == []
            assert caplog.text.count("the wrong node answers: it is node 3, not 2") == 1

    run(story)


def test_a_link_outlives_a_search_for_another_node_at_the_same_address() -> None:
    """Node 2 has the address that node 3 had: who looks for node 3 there keeps its link to 2."""

    async def story() -> None:
        async with started(hello(1)) as one, started(hello(2)) as two:
            one.network.table.set_members({2: at(two.port)})
            await eventually(lambda: one.network.linked() == [2] and two.network.linked() == [1])
            one.network.table.set_members({2: at(two.port), 3: at(two.port)})
            await eventually(lambda: one.network._links[3].book._backoff_ms > 100)
            assert not one.server.named("LinkClosed")
            assert not two.server.named("LinkClosed")

    run(story)


def test_a_link_that_stands_outlives_news_of_other_addresses() -> None:
    """A move that is prepared in the log cuts nobody off who has not moved yet."""

    async def story() -> None:
        async with started(hello(1)) as one, started(hello(2)) as two:
            one.network.table.set_members({2: at(two.port)})
            await eventually(lambda: one.network.linked() == [2])
            one.network.table.set_members({2: NOBODY})
            for incoming in list(two.network._incoming.values()):
                incoming.transport.abort()
            await eventually(lambda: len(one.server.named("LinkOpened")) == 2)
            assert one.network.table.address_of(2) == at(two.port)

    run(story)


def test_links_stand_and_carry_messages_in_order() -> None:
    """Both sides hear that the link stands; a turn's messages arrive in order, whole."""

    async def story() -> None:
        async with pair() as (one, two):
            await eventually(lambda: one.server.events and two.server.events)
            assert one.server.events == [("LinkOpened", 2, 3)]
            assert one.network.linked() == [2]
            big = bytes(300_000)
            one.network.send([(2, 1, b"a"), (2, 2, big), (2, 1, b"")])
            await eventually(lambda: len(two.server.named("peer_received")) == 3)
            assert two.server.named("peer_received") == [
                ("peer_received", 1, 1, b"a"),
                ("peer_received", 1, 2, big),
                ("peer_received", 1, 1, b""),
            ]

    run(story)


def test_a_node_introduces_itself() -> None:
    """What its hello says about addresses reaches the server, for clients to read."""

    async def story() -> None:
        second = hello(2)._replace(address="b:1", client_address="b:2")
        async with pair(second=second) as (one, two):
            await eventually(lambda: one.server.named("NodeAddresses"))
            assert one.server.named("NodeAddresses") == [("NodeAddresses", 2, "b:1", "b:2")]
            assert two.server.named("NodeAddresses") == []

    run(story)


def test_a_lost_link_is_told_at_once_and_dialled_again() -> None:
    """When a peer's sockets close, the server hears it; when it is back, too."""

    async def story() -> None:
        async with pair() as (one, two):
            await eventually(lambda: one.network.linked() and two.network.linked())
            for incoming in list(two.network._incoming.values()):
                incoming.transport.abort()
            await eventually(lambda: len(one.server.events) == 3)
            opened = ("LinkOpened", 2, 3)
            assert one.server.events == [opened, ("LinkClosed", 2), opened]

    run(story)


def test_without_a_link_messages_are_lost_and_nothing_breaks() -> None:
    """Sending to a node that is not linked is allowed: engines expect loss."""

    async def story() -> None:
        async with pair(second=hello(2, cluster_id="other")) as (one, _):
            one.network.send([(2, 1, b"into the void")])

    run(story)


@pytest.mark.parametrize(
    ("second", "message"),
    [
        (
            hello(2, cluster_id="another"),
            "correct the addresses in their settings",
        ),
        (hello(1), "two nodes may have been given one id"),
        (hello(7), "is not a member and sent no address"),
    ],
)
def test_strangers_are_refused_with_a_reason(
    second: Hello, message: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Another cluster, our own id, an unknown id: no link, and both sides' logs say why."""

    async def story() -> None:
        async with pair(second=second) as (one, two):
            await eventually(lambda: message in caplog.text)
            for host in (one, two):
                assert host.server.events == []
                assert host.wrong == []

    run(story)


def test_a_node_with_another_directory_is_told_to_stop() -> None:
    """A wiped node is refused by whoever knew its old directory, and hears the reason."""

    async def story() -> None:
        async with pair(known={2: bytes(16)}) as (one, two):
            await eventually(lambda: two.wrong)
            assert two.wrong == ["node 1 refuses this node: node 2 lost its disk"]
            assert one.server.events == []
            assert one.wrong == []

    run(story)


def test_a_stray_directory_stops_no_healthy_node() -> None:
    """Node 1 of other disks, which takes node 2 for wiped, is itself refused by node 2."""

    async def story() -> None:
        async with (
            started(hello(2), known={1: b"1" * 16}) as two,
            started(hello(1), known={2: b"2" * 16}) as stray,
        ):
            two.network.table.set_members({1: at(stray.port)})
            stray.network.table.set_members({2: at(two.port)})
            await eventually(lambda: stray.network._links[2]._logged)
            await eventually(lambda: two.network._links[1]._logged)
            message = next(iter(two.network._links[1]._logged.values()))
            assert message == "the wrong node answers: node 1 lost its disk"
            assert two.wrong == stray.wrong == []

    run(story)


def test_incarnations_and_boot_nonces_unmask_copies() -> None:
    """An older start, a second process of one start and a second live start are all refused."""
    checks = PeerChecks(hello(1), lambda *_: None)
    assert checks.check(hello(2), None) is None
    assert checks.check(hello(2), hello(2)) is None
    older = checks.check(hello(2, incarnation=2), None)
    assert older is not None
    assert older.is_final
    assert "old copy" in older.reason
    twin = checks.check(hello(2, boot_nonce=9), None)
    assert twin is not None
    assert twin.is_final
    assert "copied" in twin.reason
    second = checks.check(hello(2, incarnation=4, boot_nonce=5), hello(2))
    assert second is not None
    assert not second.is_final
    assert "copied and both are running" in second.reason
    assert checks.check(hello(2), None) is None  # the copy did not displace the original
    assert checks.check(hello(2, incarnation=4, boot_nonce=5), None) is None
    assert checks.check(hello(3), None) is None


def test_nodes_without_a_common_version_refuse_each_other_in_words(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Both ranges are named, and which node to bring to which release; nothing is remembered."""
    newer = hello(2, version_min=8, version=9, directory_id="ab" * 16)
    known: dict[int, bytes] = {}

    async def story() -> None:
        async with pair(second=newer, known=known) as (one, two):
            await eventually(lambda: "node 2 speaks versions 8 to 9" in caplog.text)
            assert "bring node 1 to a release that speaks versions 8 to 9" in caplog.text
            assert one.server.events == two.server.events == []
            assert 2 not in known

    run(story)


def test_the_agreed_version_is_known_on_both_sides() -> None:
    """A node that also speaks a later version uses the one that both know."""

    async def story() -> None:
        async with pair(second=hello(2, version=PEER_PROTOCOL_VERSION + 1)) as (one, two):
            await eventually(lambda: one.network.linked() and two.network.linked())
            assert one.network.versions() == {"2": PEER_PROTOCOL_VERSION}
            assert two.network.versions() == {"1": PEER_PROTOCOL_VERSION}

    run(story)


@pytest.mark.parametrize("directory_id", ["", "zz" * 16, "ab"])
def test_a_malformed_directory_id_is_a_protocol_error(directory_id: str) -> None:
    """A hello with a bad directory id never reaches the disk's memory."""
    checks = PeerChecks(hello(1), lambda *_: pytest.fail("asked the disk"))
    with pytest.raises(RemoteProtocolError):
        checks.check(hello(2, directory_id=directory_id), None)


def test_verdicts_survive_the_wire() -> None:
    """Welcome and both refusals decode to what was encoded; other bytes are refused."""
    for refusal in (None, Refusal("wörds", False), Refusal("stop", True)):
        assert decode_verdict(encode_verdict(refusal)) == refusal
    for payload in (b"", b"\x07", b"\x02" + bytes(5000)):
        with pytest.raises(RemoteProtocolError):
            decode_verdict(payload)


def test_garbage_on_the_peer_port_hurts_nobody(caplog: pytest.LogCaptureFixture) -> None:
    """A stranger that sends garbage is dropped; the links that stand do not notice."""

    async def story() -> None:
        async with pair() as (one, two):
            await eventually(lambda: one.network.linked() and two.network.linked())
            async with dialled(one.port) as (reader, writer):
                writer.write(b"GET / HTTP/1.1\r\n\r\n" * 10)
                with contextlib.suppress(ConnectionError):
                    assert await reader.read() == b""
            await eventually(lambda: "an unidentified peer at 127.0.0.1 dropped" in caplog.text)
            two.network.send([(1, 1, b"still here")])
            await eventually(lambda: one.server.named("peer_received"))
            assert not one.server.named("LinkClosed")

    run(story)


def test_a_peer_that_does_not_read_loses_its_link() -> None:
    """Unread output above the bound drops the link instead of filling memory."""

    async def story() -> None:
        async with pair(buffer_bytes_max=1 << 20) as (one, two):
            await eventually(lambda: one.network.linked() and two.network.linked())
            for incoming in two.network._incoming.values():
                incoming.transport.pause_reading()
            for _ in range(100):
                one.network.send([(2, 1, bytes(1 << 20))])
                await asyncio.sleep(0)
                if one.server.named("LinkClosed"):
                    break
            assert one.server.named("LinkClosed") == [("LinkClosed", 2)]

    run(story)


async def discards_a_backlog(one: Host, two: Host) -> None:
    """The receiver reads nothing, so the sender's kernel keeps most of a megabyte."""
    await eventually(lambda: one.network.linked() and two.network.linked())
    silence = Silence(2, 0, 0, AppliedBatches(), AppliedBatches(), {})
    one.network.send([(2, 1, b"small")])
    one.network.discard_backlog(silence)
    await eventually(lambda: two.server.named("peer_received"))
    assert not one.server.named("LinkClosed")
    stalled = two.network._incoming[1].transport
    stalled.pause_reading()
    with socket.socket(fileno=os.dup(stalled.get_extra_info("socket").fileno())) as far:
        one.network.send([(2, 1, bytes(1 << 20))])
        one.network.discard_backlog(silence)
        await eventually(lambda: far.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
    await eventually(lambda: len(one.server.named("LinkOpened")) == 2)
    one.network.send([(2, 1, b"later")])
    await eventually(lambda: len(two.server.named("peer_received")) == 2)
    assert [each[3] for each in two.server.named("peer_received")] == [b"small", b"later"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells what its kernel holds")
def test_a_backlog_is_discarded_with_what_the_kernel_holds() -> None:
    """The peer gets a reset, and the link is dialled again."""

    async def story() -> None:
        async with pair(buffer_bytes_max=8 << 20) as (one, two):
            await discards_a_backlog(one, two)

    run(story)


def test_links_follow_the_configuration_and_guests_are_dialled_back() -> None:
    """Members are linked, moved and let go; whoever is linked to us gets answers meanwhile."""

    async def story() -> None:
        async with pair(second_knows_first=False) as (one, two):
            host, there = "127.0.0.1", Address("127.0.0.1", two.port)
            one.network.checks.own = hello(1, address=f"{host}:{one.port}")
            one.network.table.set_members({})
            assert one.network.linked() == []
            one.network.table.set_members({2: there})
            await eventually(lambda: one.network.linked() == [2])
            await eventually(lambda: two.network.linked() == [1])  # its guest: it was never told
            two.network.send([(1, 1, b"answer")])
            await eventually(lambda: one.server.named("peer_received"))
            two.network.table.set_members({1: Address(host, one.port)})
            two.network.table.set_members({})  # a guest again, on the link that stands
            assert two.network.linked() == [1]
            two.network.send([(1, 1, b"you were removed")])
            await eventually(lambda: len(one.server.named("peer_received")) == 2)
            one.network._links[2].close()  # as when its process ends
            await eventually(lambda: not two.network._links)
            assert two.server.named("LinkClosed") == [("LinkClosed", 1)]
            two.network.send([(1, 1, b"to nobody")])

    run(story)


def test_guests_are_bounded() -> None:
    """Nodes that nobody knows, however many, cost a bounded number of links."""

    async def story() -> None:
        async with pair() as (one, _):
            for number in range(10, 60):
                guest = hello(number, address="127.0.0.1:1")
                if one.network.table.check_hello(guest) is not None:
                    break
                one.network._links[number] = one.network._links[2]  # as if it were admitted
            refusal = one.network.table.check_hello(hello(99, address="127.0.0.1:1"))
            assert refusal is not None
            assert "too many non-members" in refusal.reason
            assert not refusal.is_final
            for other in range(10, 60):
                one.network._links.pop(other, None)

    run(story)


def test_a_node_asks_and_is_answered() -> None:
    """No link comes of it, the server hears nothing, and the asker learns who answered."""

    async def story() -> None:
        async with pair() as (one, _):
            address = Address("127.0.0.1", one.port)
            asked: list[Request] = []

            async def answer(request: Request) -> Request:
                asked.append(request)
                return {"code": 200, "words": "ja"}

            one.network._answer = answer
            asker = hello(7, cluster_id="elsewhere")
            who, found = await ask(address, asker, {"ask": "status"}, PATIENCE_SECONDS)
            assert (who.node_id, who.cluster_id) == (1, "c1u5te2")
            assert (asked, found) == ([{"ask": "status"}], {"code": 200, "words": "ja"})
            assert 7 not in one.network._links
            await eventually(lambda: not one.network._unidentified)
            with pytest.raises(NoQuorum, match="cannot be reached"):
                await ask(NOBODY, asker, {}, PATIENCE_SECONDS)

    run(story)


@pytest.mark.parametrize(
    "frames",
    [
        [(REQUEST_CHANNEL, b"not JSON")],
        [(REQUEST_CHANNEL, b"[]")],
        [(1, b"an engine's message")],
        [(REQUEST_CHANNEL, b"{}"), (REQUEST_CHANNEL, b"{}")],
    ],
)
def test_who_asks_nonsense_is_dropped(frames: list[tuple[int, bytes]]) -> None:
    """One JSON object, once; anything else closes the connection and reaches nobody."""

    async def story() -> None:
        async with pair() as (one, _):
            never = asyncio.Event()

            async def answer(_: Request) -> Request:
                await never.wait()
                return {}

            one.network._answer = answer
            async with dialled(one.port) as (reader, writer):
                frame = encode_frame(HELLO_CHANNEL, hello(7, cluster_id="").encode())
                writer.writelines(frame)
                for channel, payload in frames:
                    writer.writelines(encode_frame(channel, payload))
                with contextlib.suppress(ConnectionError):
                    await asyncio.wait_for(reader.read(), PATIENCE_SECONDS)
            assert not one.server.named("peer_received")
            never.set()
            await settle()

    run(story)


@pytest.mark.long
def test_who_leaves_before_its_answer_comes_hurts_nobody() -> None:
    """The answer is lost; no error is left behind, for one would stop the node."""

    async def story() -> None:
        async with pair() as (one, _):
            troubles: list[object] = []
            asyncio.get_running_loop().set_exception_handler(lambda _, what: troubles.append(what))
            entered, gone = asyncio.Event(), asyncio.Event()

            async def answer(_: Request) -> Request:
                entered.set()
                await gone.wait()
                return {}

            one.network._answer = answer
            async with dialled(one.port) as (_, writer):
                writer.writelines(encode_frame(HELLO_CHANNEL, hello(7, cluster_id="").encode()))
                writer.writelines(encode_frame(REQUEST_CHANNEL, b"{}"))
                await eventually(entered.is_set)
            await eventually(lambda: not one.network._unidentified)
            gone.set()
            await settle()
            gc.collect()
            assert troubles == []

    run(story)


def test_a_member_whose_name_resolves_late_is_linked_then(monkeypatch: pytest.MonkeyPatch) -> None:
    """As at boot, before there is a resolver: it is dialled on."""
    look_up, failures = socket.getaddrinfo, 3

    def look_up_late(host: str, *rest: Any, **options: Any) -> Any:
        nonlocal failures
        if host != "late.invalid":
            return look_up(host, *rest, **options)
        failures -= 1
        if failures >= 0:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return look_up("127.0.0.1", *rest, **options)

    async def story() -> None:
        async with started(hello(1)) as one, started(hello(2)) as two:
            one.network.table.set_members({2: Address("late.invalid", two.port)})
            await eventually(lambda: one.network.linked() == [2])
            assert failures < 0

    monkeypatch.setattr(socket, "getaddrinfo", look_up_late)
    asyncio.run(story())  # uvloop asks the system by itself


@pytest.mark.long
def test_an_address_that_cannot_be_looked_up_is_trouble_of_one_link() -> None:
    """Python refuses some names with an error of another kind; left alone it stops the node."""

    async def story() -> None:
        troubles: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, what: troubles.append(what))
        nowhere = Address("node..example.com", 2281)
        async with pair() as (one, two):
            await eventually(lambda: one.network.linked() and two.network.linked())
            one.network.table.set_members({3: nowhere})
            link = one.network._links[3]
            await eventually(lambda: link._retry is not None)
            assert "cannot be reached" in link._logged[nowhere]
        with pytest.raises(NoQuorum, match="cannot be reached"):
            await ask(nowhere, hello(7), {}, PATIENCE_SECONDS)
        gc.collect()
        assert troubles == []

    run(story)
