"""The client on a tree that lies in several groups at once.

The clients enter through group 3. Their chroot is in group 1, ``/far`` is placed in group 2, and
``/wide`` is spread.
"""

import asyncio
import inspect
from types import SimpleNamespace

import pytest

import quorate
from process.groups import test_client_with_groups
from quorate import State
from quorate.objects.classes import register
from quorate.objects.shipped import Counter, Queue
from quorate.protocol.reconciling import Doubt
from support.virtual_time import in_virtual_time, until

SCENARIOS = {
    name.removeprefix("test_"): inspect.unwrap(test)
    for name, test in vars(test_client_with_groups).items()
    if inspect.iscoroutinefunction(inspect.unwrap(test))
}


async def lay_out(cluster):
    """Place and spread the paths, and return the clients' connection string."""
    hosts = f"{cluster.hosts(3)}/chroot"
    async with cluster.connect(hosts) as client:
        await client.place("/far", group=2)
        await client.spread("/wide")
    return hosts


@pytest.mark.sampled
@pytest.mark.parametrize("name", SCENARIOS)
@in_virtual_time(groups=3, objects=(register(Counter), register(Queue)))
async def test_the_asyncio_client_does_what_the_blocking_one_does(cluster, name):
    """These are the scenarios that the blocking client runs on real groups."""
    hosts = await lay_out(cluster)
    site = SimpleNamespace(together=lambda *calls: asyncio.gather(*(call() for call in calls)))
    async with cluster.connect(hosts) as ann, cluster.connect(hosts, wait=False) as bob:
        await SCENARIOS[name](site, ann, bob)


@pytest.mark.long
@in_virtual_time(groups=3)
async def test_many_creates_under_the_same_parents_all_commit(cluster):
    """Each locks both parents, so without turns they would abort each other."""

    async def order(number):
        async with client.transaction() as change:
            change.create(f"/far/{number}")
            change.create(f"/{number}")

    async with cluster.connect(await lay_out(cluster)) as client:
        await asyncio.gather(*map(order, range(200)))
    assert sum(cluster.tree(group).state.group.conflicts for group in cluster.groups) < 20


@in_virtual_time(groups=3)
async def test_parents_are_made_without_the_root_group(cluster):
    """Those above the shard exist."""
    async with cluster.connect(await lay_out(cluster)) as client:
        with cluster.pause(cluster.leader(1)):
            made = await client.create("/far/a/b/c", make_parents=True, timeout_ms=500)
    assert made == "/far/a/b/c"


@in_virtual_time(groups=3)
async def test_an_outage_of_one_group_leaves_the_others(cluster):
    """The state reports it, calls there time out, and a setting elsewhere stays current."""
    async with cluster.connect(await lay_out(cluster)) as client:
        await client.create("/far/a")
        setting, states = client.follow("/value", int), client.states()
        assert (await setting.get(), await states.next()) == (None, State.CONNECTED)
        with cluster.stop(cluster.leader(2)):
            assert await states.next() is State.SUSPENDED
            await client.create("/value", b"1")
            assert await setting.get() == 1
            with pytest.raises(quorate.TimedOutUnreachable, match="group 2"):
                await client.lock("/far/lock").acquire(timeout_ms=200)
        assert await client.exists("/far/a")


@in_virtual_time(groups=2)
async def test_no_client_passes_for_a_supervisor_by_the_chance_of_its_password(cluster):
    """It would keep its connection to a group in doubt."""
    cluster.leader().core.service.handshakes._random_bytes = b"sv".rjust
    async with cluster.connect() as client:
        cluster.tree().state.group.trust.reset(Doubt.WRITTEN_OFF)
        await until(lambda: client.state is quorate.State.SUSPENDED)
