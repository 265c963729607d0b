"""The support of the tests in this folder does what they rely on."""

import asyncio

import pytest

import quorate
from support.virtual_time import SimulatedCluster, in_virtual_time, until


def test_a_failure_of_the_body_fails_the_test():
    """The exception is the body's own."""

    @in_virtual_time()
    async def body(client):
        await client.get("/missing")

    with pytest.raises(quorate.NoNode):
        body()


def test_a_test_that_hangs_fails_and_says_where():
    """The bound is one of virtual time."""

    @in_virtual_time(limit_seconds=5)
    async def deadlock(ann, bob):
        async with ann.lock("/l"), bob.lock("/l"):
            pass

    with pytest.raises(AssertionError, match=r"(?s)after 5 virtual s.*in deadlock.*in __aenter__"):
        deadlock()


def test_a_seed_fixes_every_byte():
    """Also with groups, whose supervisors move a path."""

    def trace_of(seed):
        async def program():
            async with cluster.connect() as client, client.lock("/a/lock"):
                await client.move("/a", group=2)
                assert await client.group_of("/a") == 2

        cluster = SimulatedCluster(groups=2, seed=seed)
        cluster.run(program)
        return cluster.world.trace

    assert trace_of(1) == trace_of(1) != trace_of(2)


@in_virtual_time(nodes=3)
async def test_a_lock_outlasts_the_leader(cluster, ann, bob):
    """Another node leads, and the old one comes back."""
    old = cluster.leader()
    async with ann.lock("/l"):
        with cluster.stop():
            assert await bob.lock("/l").try_acquire() is None
            assert cluster.leader() is not old
    assert old.alive


@pytest.mark.parametrize("fault", ["cut", "deafen"])
@in_virtual_time()
async def test_a_fault_of_the_network_hits_one_client_and_loses_nothing(cluster, ann, bob, fault):
    """Only a deaf client's write happens meanwhile."""
    await ann.create("/first")
    with getattr(cluster, fault)(ann):
        write = asyncio.create_task(ann.create("/a"))
        await asyncio.sleep(1)
        assert (write.done(), bool(await bob.exists("/a"))) == (False, fault == "deafen")
    assert await write == "/a"


@in_virtual_time()
async def test_only_an_expiry_ends_the_session(cluster, ann, bob, caplog):
    """A reset and a restart do not; the client's warning reaches the log."""
    await ann.create("/a", ephemeral=True)
    cluster.disconnect(ann)
    await cluster.restart()
    assert await ann.exists("/a")
    await cluster.expire(ann)
    assert await bob.exists("/a") is None
    await until(lambda: "has expired" in caplog.text)


@in_virtual_time()
async def test_a_blocked_loop_runs_nothing_while_time_passes(cluster):
    """The clock does not go back afterwards."""
    start, calls = cluster.loop.time(), []
    cluster.loop.call_later(0.5, calls.append, "timer")
    cluster.block(1)
    assert not calls
    await asyncio.sleep(1)
    assert (calls, cluster.loop.time() - start) == (["timer"], pytest.approx(2))
