"""Caches on simulated nodes: virtual time shows exactly who waits for whom."""

import asyncio

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.caches import STEPS
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.caches import NO_COPY, filled, seconds_of, served
from support.virtual_time import in_virtual_time, until

LEASE = 8
SLACK = 0.15  # for a few round trips


@in_virtual_time(nodes=3)
async def test_ch_6_a_lease_only_grows_and_an_invalidation_waits_for_no_renewal(ann, bob):
    """CH-6: renewals and pushed events stand in place of a KeepAlive that is held back."""
    await bob.create("/a", b"old")
    core = (await filled(cache := ann.cache("/a")))._caching.core
    ends_ms = []
    for _ in range(60):
        await asyncio.sleep(LEASE / 20)
        assert served(cache) == b"old"
        ends_ms.append(core.copy.until_ms)
    assert ends_ms == sorted(ends_ms)
    await until(lambda: core.copy.until_ms > ends_ms[-1])
    assert await seconds_of(bob.set("/a", b"new")) < SLACK


@in_virtual_time(nodes=3)
async def test_ch_7_a_write_waits_for_a_silent_cache_and_reads_do_not(cluster, ann, bob, other):
    """CH-7: meanwhile nobody gets a copy, and afterwards copies are read again, not updated."""
    await bob.create("/a", b"old")
    silent, awake = await filled(ann.cache("/a")), await filled(other.cache("/a"))
    with cluster.cut(ann):
        write = asyncio.create_task(bob.set("/a", b"new"))
        assert await seconds_of(until(lambda: served(awake) == NO_COPY)) < SLACK
        assert await seconds_of(awake.get()) < SLACK
        assert ((await awake.get()).data, served(awake)) == (b"old", NO_COPY)
        assert await seconds_of(until(lambda: served(silent) == NO_COPY)) > LEASE / 2
        assert not write.done()
        assert await seconds_of(write) < LEASE / 10 + SLACK
        assert served(awake) == NO_COPY
        assert ((await awake.get()).data, served(awake)) == (b"new", b"new")


@in_virtual_time(nodes=3)
async def test_ch_9_a_new_leader_honours_the_leases_of_the_old_one(cluster, ann, bob):
    """CH-9: sessions live on, and a silent cache's mark lasts its lease."""
    await bob.create("/a", b"old")
    session, cache = bob.session, await filled(ann.cache("/a"))
    with cluster.cut(ann), cluster.stop():
        assert LEASE - SLACK < await seconds_of(bob.set("/a", b"new")) < LEASE + 2
        assert (bob.session, served(cache)) == (session, NO_COPY)


@pytest.mark.parametrize("seed", range(10))
def test_ch_7_no_cached_read_is_stale_in_random_runs(seed):
    """With or without faults of the cluster, copies are served and every property holds."""
    faults = {"faults": ("none",)} if seed % 2 else {}
    options = ScenarioOptions(workload="caches", duration_us=5_000_000, **faults)
    figures = Run(draw_scenario(seed, options, workload_named)).run().figures
    assert figures["misses"]
    assert not faults or (figures["hits"] and figures["writes"] > figures["plain_writes"] > 0)


@pytest.mark.parametrize("seed", range(4))
def test_no_cached_read_is_stale_while_its_znode_moves(seed):
    """Some transactions span groups."""
    faults = {} if seed % 2 else {"faults": ("none",)}
    options = ScenarioOptions(workload="caches-in-groups", **faults)
    figures = Run(draw_scenario(seed, options, workload_named)).run().figures
    assert not faults or (figures["hits"] and figures["plain_writes"] and figures["moves"])


@pytest.mark.parametrize("step", ["lock /a", "get wait=1s", "set soon"])
def test_a_wrong_step_is_refused(step):
    """The error says what is allowed."""
    with pytest.raises(ValueError, match=r"known: .*get, reopen, .*put|no option .*; write [gs]et"):
        STEPS(step.split())
