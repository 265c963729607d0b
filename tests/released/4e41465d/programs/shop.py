"""A shop that keeps its stock in quorate.

    python shop.py 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183

Sells from several tills at once, tells the shelf when something changes, keeps a diary that only
its owner can read, and clears up. Prints what it did; any surprise ends it with a traceback.
"""

import asyncio
import sys

import quorate
from quorate.client import CREATOR_ACL, OPEN_ACL, READ_ACL, AclEntry, ClientClosed, Permission


async def sell(client, path):
    """Take one away; try again when somebody was quicker."""
    while True:
        znode = await client.get(path)
        try:
            return await client.set(path, b"%d" % (int(znode.data) - 1), version=znode.version)
        except quorate.BadVersion:
            continue


async def watch_the_shelf(client, path, seen, ready):
    """Note every state of a znode that there is time to see."""
    async with client.watch(path) as events:
        seen.append((await client.get(path)).data)
        ready.set()
        async for event in events:
            if event.kind in (quorate.EventKind.CHANGED, quorate.EventKind.MISSED):
                seen.append((await client.get(path)).data)
            elif event.kind is quorate.EventKind.DELETED:
                return


async def trade(client):
    apples = await client.create("/shop/fruit/apples", b"20", make_parents=True)
    assert apples == "/shop/fruit/apples"
    assert apples.stat.data_length == 2

    seen, ready = [], asyncio.Event()
    shelf = asyncio.create_task(watch_the_shelf(client, apples, seen, ready))
    await ready.wait()
    await asyncio.gather(*(sell(client, apples) for _ in range(8)))
    data, stat = await client.get(apples)
    assert (data, stat.version) == (b"12", 8)

    async with client.transaction() as sale:
        sale.check("/shop")
        sale.set(apples, b"11", version=8)
        receipt = sale.create("/shop/receipt-", b"1 apple", sequential=True)
    assert receipt.value == "/shop/receipt-0000000001"

    try:
        async with client.transaction() as sale:
            sale.set(apples, b"10")
            sale.delete("/shop/fruit/pears")
    except quorate.NoNode as error:
        assert (error.part, error.path) == (1, "/shop/fruit/pears")
    else:
        raise AssertionError("sold a pear that was never there")

    await client.delete(apples)
    await shelf
    assert seen[0] == b"20"
    print("sold apples:", 20 - 11)


async def keep_order(client):
    await client.ensure("/shop/fruit/exotic")
    await client.ensure("/shop/fruit/exotic")
    async with client.watch("/shop", recursive=True) as events:
        await client.create("/shop/fruit/kiwis", b"3")
        await client.delete("/shop/fruit/kiwis")
        first, second = await anext(events), await anext(events)
    assert (first.kind.value, first.path) == ("created", "/shop/fruit/kiwis")
    assert (second.kind.value, second.zxid > first.zxid) == ("deleted", True)

    assert await client.exists("/shop/fruit/pears") is None
    assert await client.children("/shop") == ["fruit", "receipt-0000000001"]
    assert await client.descendants("/shop/fruit") == ["/shop/fruit/exotic"]
    assert await client.count("/shop") == 3
    try:
        await client.delete("/shop/fruit")
    except quorate.Refused as error:
        assert isinstance(error, quorate.NotEmpty)
    await client.delete("/shop/fruit/pears", missing_ok=True)
    try:
        await client.create("no slash in front")
    except ValueError as error:
        assert isinstance(error, quorate.UsageError)
    print("in order")


async def staff(client, servers):
    """Whoever is at work has an ephemeral znode."""
    async with quorate.connect(f"{servers}/shop", session_timeout_ms=20_000) as ann:
        here = await ann.create("/staff/ann", ephemeral=True, make_parents=True)
        assert here.stat.ephemeral_owner == ann.session.id
        assert here.stat.is_ephemeral
        assert await ann.ephemerals("/") == ["/staff/ann"]
        earlier = await ann.create("/staff/lock-", ephemeral=True, sequential=True)
        later = await ann.create("/staff/lock-", ephemeral=True, sequential=True)
        assert earlier.fence < later.fence
        await client.sync()
        assert await client.exists("/shop/staff/ann")
        assert ann.state is quorate.State.CONNECTED
        assert ann.server in servers
        async for state in ann.states():
            assert state is quorate.State.CONNECTED
            break
    await client.sync()
    assert await client.children("/shop/staff") == []
    try:
        await ann.get("/")
    except ClientClosed as error:
        assert isinstance(error, quorate.DidNotHappen)
    print("all gone home")


async def diary(client, servers):
    await client.authenticate("digest", "ann:secret")
    assert "digest" in [scheme for scheme, _ in await client.whoami()]
    await client.create("/shop/diary", b"dear diary", acl=CREATOR_ACL)
    notice = [*READ_ACL, AclEntry.digest("ann", "secret")]
    await client.create("/shop/notice", b"closed on Sundays", acl=notice)
    acl = await client.get_acl("/shop/diary")
    assert acl.entries[0].scheme == "digest"
    assert acl.entries[0].permissions == Permission.ALL

    stranger = await quorate.connect(servers.split(","), request_timeout_ms=10_000).open()
    assert (await stranger.get("/shop/notice")).data == b"closed on Sundays"
    try:
        await stranger.get("/shop/diary")
    except quorate.NoAuth:
        print("not for strangers")
    await client.set_acl("/shop/diary", OPEN_ACL, version=acl.stat.aversion)
    await stranger.sync()
    assert (await stranger.get("/shop/diary")).data == b"dear diary"
    await stranger.close()


async def main(servers):
    async with quorate.connect(servers) as client:
        await client.create("/shop", b"open")
        assert client.exactly_once
        await trade(client)
        await keep_order(client)
        await staff(client, servers)
        await diary(client, servers)
        await client.delete("/shop", recursive=True)


asyncio.run(main(sys.argv[1]))
