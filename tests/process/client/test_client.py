"""The project's own client against real servers, quorate's and ZooKeeper's, with kill -9."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

import quorate
from quorate.cli.dev_authority import DevAuthority
from quorate.client import (
    CREATOR_ACL,
    READ_ACL,
    AclEntry,
    AuthFailed,
    BadVersion,
    Client,
    EventKind,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    OutcomeUnknown,
    Permission,
    Sasl,
    State,
    Unreachable,
)
from support.certificates import client_context
from support.harness import PATIENCE, Cluster
from support.ports import HOST, free_ports
from support.services import STABLE_LEADER_VARIABLES, SYSTEMS, Ensemble, needs_zookeeper

pytestmark = pytest.mark.process


@pytest.fixture(scope="module", params=SYSTEMS)
def ensemble(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Ensemble]:
    directory = tmp_path_factory.mktemp(request.param)
    with Ensemble(request.param, directory, **STABLE_LEADER_VARIABLES) as servers:
        yield servers


@pytest.mark.short
def test_zk_1_every_operation(ensemble: Ensemble) -> None:
    """Each call does what it says, and each refusal is an exception of its own (ZK-1)."""

    async def scenario() -> None:
        async with quorate.connect(f"{ensemble.hosts}/every") as client:
            await client.ensure("/")
            await write_and_read(client)
            await delete_in_every_way(client)
            await change_together(client)
            await guard_access(client)
            assert client.exactly_once is (ensemble.system == "quorate")

    asyncio.run(scenario())


async def write_and_read(client: Client) -> None:
    created = await client.create("/a", b"one")
    assert created == "/a"
    assert created.fence == created.stat.czxid > 0
    data, stat = await client.get("/a")
    assert (data, stat) == (b"one", created.stat)
    changed = await client.set("/a", b"two", version=stat.version)
    assert changed.version == 1
    assert await client.exists("/a") == changed
    assert await client.exists("/b") is None
    with pytest.raises(BadVersion):
        await client.set("/a", b"three", version=0)
    with pytest.raises(NodeExists, match="create /a"):
        await client.create("/a")
    with pytest.raises(NoNode):
        await client.create("/b/c")
    with pytest.raises(NoNode):
        await client.get("/b")
    await client.sync()
    assert await client.count("/") == 1


async def delete_in_every_way(client: Client) -> None:
    first = await client.create("/q/deep/n-", sequential=True, make_parents=True)
    second = await client.create("/q/deep/n-", ephemeral=True, sequential=True)
    assert second.stat.ephemeral_owner == client.session.id
    assert await client.ephemerals("/q") == [second]
    assert first < second
    assert await client.children("/q/deep") == [path.rpartition("/")[2] for path in (first, second)]
    assert await client.descendants("/q") == ["/q/deep", first, second]
    with pytest.raises(NotEmpty):
        await client.delete("/q")
    await client.delete("/q", recursive=True)
    await client.delete("/q", missing_ok=True)
    with pytest.raises(NoNode):
        await client.delete("/q")
    await client.create("/container", container=True)
    await client.delete("/container")


async def change_together(client: Client) -> None:
    async with client.transaction() as together:
        together.check("/a", version=1)
        path = together.create("/t-", b"x", sequential=True)
        stat = together.set("/a", b"three")
        together.delete("/a", version=2)
    assert path.value.startswith("/t-0")
    assert stat.value.version == 2
    assert await client.exists("/a") is None
    with pytest.raises(NoNode) as refused:
        async with client.transaction() as together:
            together.create("/a")
            together.set("/b", b"")
            together.create("/c")
    assert (refused.value.part, refused.value.path) == (1, "/b")
    assert await client.exists("/a") is None
    await client.delete(path.value)


async def guard_access(client: Client) -> None:
    await client.create("/public", acl=READ_ACL)
    with pytest.raises(NoAuth):
        await client.set("/public", b"")
    await client.authenticate("digest", "ann:secret")
    assert ("digest", "ann") in [(scheme, id_[:3]) for scheme, id_ in await client.whoami()]
    await client.create("/mine", acl=CREATOR_ACL)
    entries, stat = await client.get_acl("/mine")
    assert entries == (AclEntry.digest("ann", "secret"),)
    await client.set_acl("/mine", [*entries, *READ_ACL], version=stat.aversion)
    with pytest.raises(BadVersion):
        await client.set_acl("/mine", entries, version=stat.aversion)


@pytest.mark.short
def test_watches_report_everything_in_order(ensemble: Ensemble) -> None:
    """A znode's watch and a subtree's, side by side on one path (ZK-7)."""

    async def scenario() -> None:
        async with quorate.connect(f"{ensemble.hosts}/watched") as client:
            await client.ensure("/w")
            znode, tree = client.watch("/w"), client.watch("/w", recursive=True)
            async with znode, tree:
                await client.create("/w/a")
                await client.set("/w/a", b"1")
                await client.set("/w", b"2")
                await client.delete("/w/a")
                await client.delete("/w")
                seen = [await anext(znode) for _ in range(4)]
                below = [await anext(tree) for _ in range(5)]
            assert [(event.kind.value, event.path) for event in below] == [
                ("created", "/w/a"), ("changed", "/w/a"), ("changed", "/w"),
                ("deleted", "/w/a"), ("deleted", "/w"),
            ]  # fmt: skip
            kinds = [event.kind.value for event in seen]
            assert kinds == ["children", "changed", "children", "deleted"]

    asyncio.run(scenario())


@pytest.mark.short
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


def test_an_iterator_that_is_dropped_stops_watching(ensemble: Ensemble) -> None:
    """Leaving a plain ``async for`` is enough: neither memory nor a watch on the node is left."""

    async def scenario() -> None:
        async with quorate.connect(f"{ensemble.hosts}/dropped") as client:
            await client.ensure("/w")

            async def change() -> None:
                while client._engine.core.watching:
                    await client.set("/w", b"")
                    await asyncio.sleep(0.01)

            watching = client._engine.core.watching
            assert not watching
            waiting = asyncio.create_task(first_event(client))
            while not watching:
                await asyncio.sleep(0.01)
            await change()
            assert (await waiting).path == "/w"
            assert not watching

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE))


async def first_event(client: Client) -> quorate.Event:
    async for event in client.watch("/w"):
        return event
    raise AssertionError("the iterator ended")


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


def test_closing_a_watch_ends_who_waits_for_it(ensemble: Ensemble) -> None:
    """A task in ``async for`` is not left behind when another one closes the watch."""

    async def scenario() -> None:
        async with quorate.connect(ensemble.hosts) as client:
            watch = await client.watch("/nothing-here").open()
            waiting = asyncio.create_task(drain_all(watch))
            await asyncio.sleep(0)  # the task begins to wait
            await watch.close()
            assert await waiting == []
            unopened = client.watch("/nothing-here")
            await unopened.close()
            assert await drain_all(unopened) == []

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE))


async def drain_all(watch: quorate.client.Watch) -> list[quorate.Event]:
    return [event async for event in watch]


@pytest.mark.short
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


@pytest.mark.short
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


def test_unknown_credentials_are_refused_at_once(ensemble: Ensemble) -> None:
    """A scheme that the service does not know is an error of its own, not a broken connection."""

    async def scenario() -> None:
        async with quorate.connect(ensemble.hosts) as client:
            with pytest.raises(AuthFailed):
                await client.authenticate("nonsense", "x")
            await client.exists("/")

    asyncio.run(scenario())
