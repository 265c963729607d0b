"""Shards move between real groups while clients use them."""

import asyncio
from itertools import count

import pytest

import quorate
from support.groups import Groups
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    with Groups(tmp_path_factory.mktemp("groups"), 2) as started:
        started.start()
        yield started


async def counting(servers, paths, work):
    """Raise each counter in pipelined steps while ``work`` runs; return how often, by path."""
    async with quorate.connect(servers) as client, quorate.connect(servers) as operator:

        async def raise_one(path):
            for step in count(0, 2):
                if working.done():
                    return step
                writes = [
                    client.set(path, b"%d" % (step + n + 1), version=step + n) for n in (0, 1)
                ]
                await asyncio.gather(*writes)
                assert (await client.get(path)).data == b"%d" % (step + 2)
            raise AssertionError

        working = asyncio.create_task(work(operator))
        counts = await asyncio.gather(*map(raise_one, paths))
        await working
        return dict(zip(paths, counts, strict=True))


def fill(client, top, size):
    paths = [f"{top}/{number}" for number in range(size)]
    client.create(top)
    for at in range(0, size, 500):
        with client.transaction() as change:
            for path in paths[at : at + 500]:
                change.create(path, b"0")
    return paths


def test_sp_9_a_directory_moves_in_the_background_while_clients_write(groups):
    """They see no error, a value near ``request_max`` arrives, and the source forgets it all."""
    with quorate.connect_sync(groups.servers) as client:
        paths, large = fill(client, "/shop", 2_000), bytes(1_040_000)
        client.create("/shop/0/large", large)
        fence = client.get(paths[-1]).stat.czxid
        move = lambda operator: operator.move("/shop", group=2)
        counts = asyncio.run(counting(groups.servers, paths[::250], move))
        client.sync()
        assert (client.group_of("/shop"), client.get("/shop/0/large").data) == (2, large)
        found = {f"/shop/{name}": int(z.data) for name, z in client.children_data("/shop").items()}
        assert found == dict.fromkeys(paths, 0) | counts
        assert min(counts.values()) > 0
        assert client.set("/shop", b"").mzxid > fence
    is_swept = lambda: all(node.status()["znodes"] < 20 for node in groups[1].nodes.values())
    wait_until(is_swept, PATIENCE, "the source has swept")


def test_rc_9_a_table_is_split_and_its_ranges_migrate_under_load(groups):
    """Every conditional write succeeds once and in order, and every read shows the last one."""

    async def split_and_migrate(operator):
        await operator.spread("/table")
        await operator.move("/table", group=2, ranges=range(64))
        await operator.move("/table", group=1, ranges=range(32, 192))

    with quorate.connect_sync(groups.servers) as client:
        paths = fill(client, "/table", 500)
        counts = asyncio.run(counting(groups.servers, paths[::25], split_and_migrate))
        client.sync()
        assert {path: client.get(path).stat.version for path in counts} == counts
        assert {client.group_of(path) for path in counts} == {1, 2}
        assert len(client.children("/table")) == client.exists("/table").num_children == 500


def test_a_full_target_refuses_a_move(tmp_path):
    """The caller learns why, and the target drops what it has staged."""
    with Groups(tmp_path, 2, 1, ["--data-max", "4MiB"]) as groups:
        groups.start()
        with quorate.connect_sync(groups.servers) as client:
            client.place("/there", group=2)
            for number in range(28):
                for top in ("/here", "/there"):
                    client.create(f"{top}/{number}", bytes(100_000), make_parents=True)
            with pytest.raises(quorate.Refused, match="group 2 has no room"):
                client.move("/here", group=2)
            assert len(client.children("/here")) == 28
        (node,) = groups[2].nodes.values()
        wait_until(lambda: node.status()["znodes"] < 35, PATIENCE, "the target has swept")
