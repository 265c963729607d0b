"""What Spanner, RAMCloud and Chubby promise, on real groups (docs/groups-protocol.md)."""

import asyncio
import random

import pytest

import quorate
from faults.wire_session import SessionOver, WireSession
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.group.listings import PAGE_BYTES
from support.groups import Groups
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process

COUNT = 3


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    with Groups(tmp_path_factory.mktemp("groups"), COUNT) as started:
        started.start()
        yield started


@pytest.fixture
def hosts(groups, request):
    hosts = f"{groups[2].servers}/{request.node.name}"
    with quorate.connect_sync(hosts) as client:
        client.spread("/table")
    return hosts


@pytest.fixture
def client(hosts):
    with quorate.connect_sync(hosts) as opened:
        yield opened


@pytest.fixture
def keys(client):
    """A missing child of /table in each group."""
    paths = [f"/table/{number}" for number in range(30)]
    found = {client.group_of(path): path for path in paths}
    assert len(found) == COUNT
    return list(found.values())


def test_sp_3_contending_transactions_all_end_and_lose_no_update(hosts, client, keys):
    """Twelve callers read and write the same znodes, each time in another order."""
    for key in keys:
        client.create(key, b"0")

    async def add_to_all(change):
        order = random.sample(keys, len(keys))
        values = [int((await change.get(key)).data) for key in order]
        for key, value in zip(order, values, strict=True):
            change.set(key, b"%d" % (value + 1))
        return values

    async def caller():
        async with quorate.connect(hosts, request_timeout_ms=PATIENCE * 1000) as own:
            return [await own.transact(add_to_all) for _ in range(5)]

    async def all_callers():
        return await asyncio.gather(*(caller() for _ in range(12)))

    seen = [values for each in asyncio.run(all_callers()) for values in each]
    assert sorted(seen) == [[value] * COUNT for value in range(60)]


def test_sp_3_writes_stay_in_the_client_until_the_commit(hosts, client, keys):
    """Another client neither sees them nor waits for them."""

    def create_all(change):
        for key in keys:
            change.create(key)
        other.sync()
        return change.children("/table"), other.children("/table")

    with quorate.connect_sync(hosts) as other:
        own, others = client.transact(create_all)
        assert (len(own), others) == (COUNT, [])
        other.sync()
        assert other.children("/table") == own


def test_sp_12_a_row_and_all_below_it_are_in_one_group(groups, client, keys):
    """A transaction on them has one zxid, and no other group hears of it."""
    for key in keys:
        paths = [key, f"{key}/orders", *(f"{key}/orders/{number}" for number in range(9))]
        home = client.group_of(key)
        before = groups[home].leader().status()["group"]["commits"]
        with client.transaction() as change:
            created = [change.create(path) for path in paths]
        assert {client.group_of(path) for path in paths} == {home}
        assert len({each.value.fence for each in created}) == 1
        assert groups[home].leader().status()["group"]["commits"] == before


def test_rc_1_reject_rules_and_a_version_that_survives_a_delete(client, keys):
    """Each key is refused when present, when absent, and when changed."""
    for key in keys:
        with pytest.raises(quorate.NoNode):
            client.set(key, b"0")
        stats = [client.create(key, b"0").stat]
        with pytest.raises(quorate.NodeExists):
            client.create(key)
        stats.append(client.set(key, b"1", if_unchanged=stats[0]))
        with pytest.raises(quorate.BadVersion):
            client.delete(key, if_unchanged=stats[0])
        client.delete(key, if_unchanged=stats[1])
        assert [client.counter(key).add(5), client.counter(key).add(-2)] == [5, 3]
        stats.append(client.get(key).stat)
        assert stats[0].mzxid < stats[1].mzxid < stats[2].mzxid


def test_ch_1_every_call_with_a_former_instance_fails(client, keys):
    """The new znode has the same path, data and version."""
    key, other, _ = keys
    client.create(key, b"same")
    handle = client.get(key)
    client.delete(key)
    client.create(key, b"same")
    assert client.get(key).version == handle.version

    def across_groups():
        with client.transaction() as change:
            change.create(other)
            change.check(key, if_unchanged=handle)

    for call in (
        lambda: client.set(key, b"", if_unchanged=handle),
        lambda: client.delete(key, if_unchanged=handle),
        across_groups,
    ):
        with pytest.raises(quorate.BadVersion):
            call()
    assert (client.get(key).data, client.exists(other)) == (b"same", None)


def test_rc_5_a_retry_gets_the_first_result_although_the_path_has_left(groups):
    """Once its session has expired, it cannot be sent at all."""
    session = WireSession([groups[1].servers], random.Random(0), pytest.fail, timeout_ms=4_000)
    write = wire.once(wire.set_data(b"/leaving", b"once"), 1, 1)
    with quorate.connect_sync(groups.servers) as client:
        client.create("/leaving")
        first, _ = session.ask(write, wire.create(b"/alive", flags=1))
        client.place("/leaving", group=3)
        session.connect()
        again, new = session.ask(write, wire.once(wire.set_data(b"/leaving", b"new"), 2, 1))
        assert (again.error, again.body, new.error) == (0, first.body, ErrorCode.NO_AUTH)
        session.leave()
        wait_until(lambda: not client.exists("/alive"), PATIENCE, "the session expires")
        with pytest.raises(SessionOver):
            session.connect()
        assert (client.get("/leaving").data, client.get("/leaving").version) == (b"once", 1)


def test_rc_10_a_long_listing_has_each_untouched_child_once(hosts):
    """Meanwhile other children come and go, and untouched ones and ranges change their group."""
    names = [f"{number:04}".ljust(1_000, "x") for number in range(3 * COUNT * PAGE_BYTES // 1_000)]
    wanderers = [f"wanderer-{number}" for number in range(6)]

    async def churn(client):
        for turn, name in enumerate(2 * wanderers):
            paths = [f"/table/{turn}-{number}" for number in range(50)]
            await asyncio.gather(*map(client.create, paths))
            owner = await client.group_of(f"/table/{name}")
            await client.place(f"/table/{name}", group=owner % COUNT + 1)
            await client.move("/table", group=turn % COUNT + 1, ranges=range(turn, 256, 32))
            await asyncio.gather(*map(client.delete, paths))

    async def listings():
        async with quorate.connect(hosts) as reader, quorate.connect(hosts) as writer:
            await asyncio.gather(*(writer.create(f"/table/{name}") for name in names + wanderers))
            await reader.sync()
            churning, count = asyncio.create_task(churn(writer)), 0
            while not churning.done():
                listed = await reader.children("/table")
                assert len(listed) == len(set(listed))
                assert set(listed) >= {*names, *wanderers}
                count += 1
            await churning
            return count

    assert asyncio.run(listings()) > 1
