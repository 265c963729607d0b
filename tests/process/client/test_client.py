"""The project's own client against real servers, quorate's and ZooKeeper's, with kill -9."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client import (
    AclEntry,
    AuthFailed,
    Client,
    EventKind,
    NoAuth,
    OutcomeUnknown,
    Permission,
    Sasl,
    State,
    Unreachable,
)
from support.certificates import client_context
from support.harness import Cluster
from support.ports import HOST, free_ports
from support.services import Ensemble, needs_zookeeper

pytestmark = pytest.mark.process


@pytest.mark.parametrize("victim", ["its own node", "the leader"])
def test_zk_6_no_write_is_lost_or_doubled_over_kills(ensemble: Ensemble, victim: str) -> None:
    """Every success is there once, every other write at most once, and no change goes untold.

    On quorate nothing fails at all (ZK-6, ZK-7, RA-7).
    """

    async def scenario() -> None:
        hosts = f"{ensemble.hosts}/{victim.replace(' ', '-')}"
        async with (
            quorate.connect(hosts, session_timeout_ms=20_000) as client,
            quorate.connect(hosts, session_timeout_ms=20_000) as other,
        ):
            await client.ensure("/n")
            states = client.states()
            watch = await client.watch("/n", recursive=True).open()
            done: dict[int, BaseException | str] = {}
            writers = [asyncio.create_task(write(client, done, lane)) for lane in range(8)]
            while len(done) < 80:
                await asyncio.sleep(0.005)
            await strike(ensemble, client, victim)
            await asyncio.gather(*writers)
            await check(ensemble, other, done)
            await client.sync()
            paths = set(await client.descendants("/n"))
            events = {event.path: event.kind for event in await drain(watch)}
            assert paths <= set(events) or EventKind.MISSED in events.values()
            if victim == "its own node":
                changes = [await anext(states) for _ in range(3)]
                assert changes == [State.CONNECTED, State.SUSPENDED, State.CONNECTED]

    asyncio.run(asyncio.wait_for(scenario(), 120))


async def write(client: Client, done: dict[int, BaseException | str], lane: int) -> None:
    """Sequential creates, one after another: the kind that is doubled when repeated blindly."""
    for number in range(lane * 1_000, lane * 1_000 + 60):
        try:
            done[number] = await client.create("/n/n-", b"%d" % number, sequential=True)
        except OutcomeUnknown as error:
            done[number] = error
        await asyncio.sleep(0.01)


async def strike(ensemble: Ensemble, client: Client, victim: str) -> None:
    number = ensemble.number_of(client.server)
    if victim == "the leader":
        number = await asyncio.to_thread(ensemble.leader)
    await asyncio.to_thread(ensemble.kill, number)
    await asyncio.sleep(0.5)
    ensemble.start(number)
    await asyncio.to_thread(ensemble.wait_serving)


async def check(ensemble: Ensemble, other: Client, done: dict[int, BaseException | str]) -> None:
    await other.sync()
    names = await other.children("/n")
    znodes = await asyncio.gather(*(other.get(f"/n/{name}") for name in names))
    times = Counter(int(znode.data) for znode in znodes)
    assert len(done) == 480
    assert max(times.values()) == 1
    assert [number for number, result in done.items() if isinstance(result, str)] == [
        number for number, result in done.items() if isinstance(result, str) and times[number]
    ]
    if ensemble.system == "quorate":
        assert [result for result in done.values() if not isinstance(result, str)] == []


async def drain(watch: quorate.client.Watch) -> list[quorate.Event]:
    """What has been told so far."""
    events = []
    while True:
        try:
            events.append(await asyncio.wait_for(anext(watch), 0.2))
        except TimeoutError:
            return events


def test_uvloop_runs_the_client_too(ensemble: Ensemble) -> None:
    """Its transports are not asyncio's by name; large values and many requests pass."""
    uvloop = pytest.importorskip("uvloop", reason="no uvloop here: pip install -e '.[fast]'")

    async def scenario() -> None:
        async with quorate.connect(f"{ensemble.hosts}/uvloop") as client:
            await client.ensure("/a")
            await client.set("/a", bytes(900_000))
            assert len((await client.get("/a")).data) == 900_000
            stats = await asyncio.gather(*(client.set("/a", b"%d" % n) for n in range(2_000)))
            assert [stat.version for stat in stats] == list(range(2, 2_002))

    uvloop.run(scenario())


def test_one_session_for_threads(ensemble: Ensemble) -> None:
    """The blocking client: the same calls, from many threads, and a clean end."""
    hosts = ensemble.hosts.replace("127.0.0.1", "localhost")  # a name with two addresses
    with quorate.connect_sync(f"{hosts}/threads") as client:
        client.ensure("/")
        with client.watch("/", recursive=True) as watch:
            client.create("/a", b"1")
            assert next(watch).kind is EventKind.CREATED
        with client.transaction() as together:
            stat = together.set("/a", b"2")
        assert stat.value.version == 1
        assert client.get("/a").data == b"2"
        assert next(client.states()) is State.CONNECTED
        states = client.states()
    assert list(states) == [State.CONNECTED, State.CLOSED]
    with pytest.raises(quorate.DidNotHappen):
        client.get("/a")


def test_tls_with_certificates_on_both_sides(tmp_path: Path) -> None:
    """A context of Python's own is all it takes; without a certificate the reason is told."""
    authority = DevAuthority(tmp_path / "certs")
    pair = authority.node(1)
    (port,) = free_ports(1)
    with Cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[1]
        node.options = ["--tls-ca", str(authority.own.cert), "--tls-cert", str(pair.cert)]
        node.options += ["--tls-key", str(pair.key), "--client-tls-listen", f"{HOST}:{port}"]
        cluster.start()
        context = client_context(authority, authority.client())
        with quorate.connect_sync(f"{HOST}:{port}", tls=context) as client:
            client.create("/large", bytes(900_000))
            assert len(client.get("/large").data) == 900_000
        stranger = quorate.connect_sync(f"{HOST}:{port}", tls=True, request_timeout_ms=5_000)
        with pytest.raises(Unreachable, match="certificate verify failed"):
            stranger.open()


@needs_zookeeper
def test_sasl_with_a_zookeeper(tmp_path: Path) -> None:
    """A password is proved to a service that has users, in both directions; a wrong one is told."""
    users = tmp_path / "jaas.conf"
    module = "org.apache.zookeeper.server.auth.DigestLoginModule"
    users.write_text(f'Server {{ {module} required user_ann="secret"; }};')
    provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    options = f"-Djava.security.auth.login.config={users} -Dzookeeper.authProvider.1={provider}"
    with Ensemble("zookeeper", tmp_path, 1, JAVA_TOOL_OPTIONS=options) as service:
        ann = Sasl("ann", "secret")
        only_ann = [AclEntry(Permission.ALL, "sasl", "ann")]
        with quorate.connect_sync(service.hosts, auth=ann) as client:
            client.create("/hers", b"secret", acl=only_ann)
            assert client.get("/hers").data == b"secret"
        with quorate.connect_sync(service.hosts) as client, pytest.raises(NoAuth):
            client.get("/hers")
        with pytest.raises(AuthFailed):
            quorate.connect_sync(service.hosts, auth=Sasl("ann", "guess")).open()


def test_an_unreachable_cluster_is_explained() -> None:
    """A client that finds no node says where it looked and why that failed."""
    nowhere = f"{HOST}:{free_ports(1)[0]}"

    async def scenario() -> None:
        async with quorate.connect(nowhere, request_timeout_ms=3_000):
            pass

    with pytest.raises(Unreachable, match=f"{nowhere}: "):
        asyncio.run(scenario())
