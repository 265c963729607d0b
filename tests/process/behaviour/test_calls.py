"""Reads, writes, and what a client tells about itself."""

import pytest

import quorate
from quorate import (
    CREATOR_ACL,
    READ_ACL,
    AclEntry,
    BadVersion,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    State,
)
from support.behaviour import behaviour
from support.configurations import ZooKeeper

NO_DELETE = [
    quorate.AclEntry(quorate.Permission.ALL & ~quorate.Permission.DELETE, "world", "anyone")
]


@behaviour("zookeeper", short="secured-asyncio")
async def test_zk_1_every_operation(site, ann):
    """Each call does what it says, and each refusal is an exception of its own (ZK-1)."""
    await ann.ensure("/")
    await write_and_read(ann)
    await site.move()
    await delete_in_every_way(site, ann)
    await change_together(site, ann)
    await guard_access(site, ann)
    assert ann.exactly_once is (not isinstance(site.cluster, ZooKeeper))


async def write_and_read(client):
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


async def delete_in_every_way(site, client):
    first = await client.create("/q/deep/n-", sequential=True, make_parents=True)
    await site.move()  # back to the group that ``session`` is about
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


async def change_together(site, client):
    async with client.transaction() as together:
        together.check("/a", version=1)
        path = together.create("/t-", b"x", sequential=True)
        stat = together.set("/a", b"three")
        together.delete("/a", version=2)
    assert path.value.startswith("/t-0")
    assert stat.value.version == 2
    assert await client.exists("/a") is None
    await site.move()
    with pytest.raises(NoNode) as refused:
        async with client.transaction() as together:
            together.create("/a")
            together.set("/b", b"")
            together.create("/c")
    assert (refused.value.part, refused.value.path) == (1, "/b")
    assert await client.exists("/a") is None
    await client.delete(path.value)


async def guard_access(site, client):
    await client.create("/public", acl=READ_ACL)
    with pytest.raises(NoAuth):
        await client.set("/public", b"")
    await client.authenticate("digest", "ann:secret")
    assert ("digest", "ann") in [(scheme, id_[:3]) for scheme, id_ in await client.whoami()]
    await client.create("/mine", acl=CREATOR_ACL)
    entries, stat = await client.get_acl("/mine")
    assert sorted(entries) == [AclEntry.digest("ann", "secret"), *site.cluster.login]
    await client.set_acl("/mine", [*entries, *READ_ACL], version=stat.aversion)
    with pytest.raises(BadVersion):
        await client.set_acl("/mine", entries, version=stat.aversion)


@behaviour("zookeeper")
async def test_a_recursive_delete_that_fails_halfway_says_so(site, ann):
    """In a note on the refusal. The next attempt deletes nothing, and has none."""
    await ann.create("/tree/free", make_parents=True)
    await ann.create("/tree/kept", acl=NO_DELETE)
    await ann.create("/tree/kept/child")
    await site.move()
    with pytest.raises(quorate.NoAuth, match="a part of /tree"):
        await ann.delete("/tree", recursive=True)
    assert await ann.children("/tree") == ["kept"]
    with pytest.raises(quorate.NoAuth) as again:
        await ann.delete("/tree", recursive=True)
    assert not hasattr(again.value, "__notes__")


@behaviour("zookeeper")
async def test_a_session_keeps_its_ephemerals_until_it_is_closed(site, bob):
    """The client says where it is connected, and in which state."""
    connect = quorate.connect if site.kind == "asyncio" else quorate.connect_sync
    client = connect(site.cluster.hosts(site.root))
    assert await client.open() is client
    try:
        await client.create("/own", ephemeral=True, make_parents=True)
        states, session = client.states(), client.session
        await site.move()
        assert await client.ephemerals() == ["/own"]
        assert (client.state, client.session) == (State.CONNECTED, session)
        assert client.server in site.cluster.servers.split(",")
        assert client.hangup_timeout_ms == 0
    finally:
        await client.close()
    assert [state async for state in states] == [State.CONNECTED, State.CLOSED]
    await bob.sync()
    assert await bob.children("/") == []


@behaviour()
async def test_a_program_for_groups_runs_on_any_cluster(site, ann):
    """A single cluster is the only group."""
    groups = list((await ann.groups()).servers)
    await ann.spread("/wide")
    await ann.place("/far", group=2)
    assert await ann.group_of("/far") == groups[-1]
    paths = [await ann.create(f"/wide/{number}") for number in range(10)]
    await site.move()
    assert await ann.descendants("/") == ["/far", "/wide", *paths]
    assert {await ann.group_of(path) for path in paths} == set(groups)
    await ann.move("/far", group=2)
    assert await ann.group_of("/far") == groups[-1]
