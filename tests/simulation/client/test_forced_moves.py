"""A forced move of the ephemeral znodes of a ZooKeeper client, which cannot follow."""

import asyncio

from quorate.lab.simulation.model.sockets import BufferedConnection, Route
from quorate.lab.simulation.workloads.groups.namespace import address_of
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.handshake import encode_connect, parse_connected
from quorate.tree.groups import adoption
from quorate.tree.tree import Tree
from support.mutants import catches
from support.virtual_time import in_virtual_time, until


async def attach(cluster, *ephemerals, session=(0, bytes(16))):
    """Return the connection, and the id and password of its session of 4 s, if it got one."""
    route = Route("10.3.0.1", cluster.world.rng("plain"))
    link = BufferedConnection(cluster.sockets, address_of(1, 1), route, lambda: None)
    link.send(encode_connect(0, 4_000, *session))
    timeout_ms, *granted = parse_connected(bytes(await until(lambda: link.received)))
    for xid, path in enumerate(ephemerals, 1):
        link.send(wire.create(path, flags=1).frame(xid))
    await until(lambda: all(path in cluster.tree().znodes for path in ephemerals))
    return link, granted if timeout_ms else None


def dismisses_nobody(patches):
    patches.put(adoption, "dismiss_owners", lambda *_: None)


@catches(dismisses_nobody)
@in_virtual_time(groups=2, apart_ms=50)
async def test_a_forced_move_ends_the_session_a_timeout_before_its_znodes(cluster, client):
    """It does so before the target decides, since the source may not hear of that for long."""
    await client.create("/app")
    holder, session = await attach(cluster, b"/app/lock", b"/elsewhere")
    bystander, _ = await attach(cluster, b"/other")
    move = asyncio.create_task(client.move("/app", group=2, force=True))
    await until(lambda: cluster.tree(2).state.group.owns(b"/app"))
    assert (holder.closed, bystander.closed) == (True, False)
    assert (await attach(cluster, session=session))[1] is None
    loaded = Tree()
    loaded.restore(list(cluster.tree().snapshot()))
    assert loaded.digest() == cluster.tree().digest()
    await asyncio.gather(move, asyncio.sleep(3.6))
    assert all([await client.exists("/elsewhere"), await client.exists("/app/lock")])
    await asyncio.sleep(1)
    assert not any([await client.exists("/elsewhere"), await client.exists("/app/lock")])


@in_virtual_time(groups=2)
async def test_a_forced_move_leaves_the_holds_of_clients_that_follow(client):
    """Their sessions go on."""
    async with client.lock("/app/lock") as hold:
        await client.move("/app", group=2, force=True)
        await asyncio.sleep(11)
        assert hold.is_sure
