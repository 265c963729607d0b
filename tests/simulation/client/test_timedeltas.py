"""A ``timedelta`` takes exactly as long as its milliseconds, in every call that waits."""

import asyncio
from datetime import timedelta

import pytest

import quorate
from support.virtual_time import in_virtual_time

ZERO, SPAN = timedelta(0), timedelta(seconds=1.5)


async def outcome(call):
    loop = asyncio.get_running_loop()
    began = loop.time()
    try:
        result = await call
    except quorate.QuorateError as error:
        result = type(error)
    return result, round(loop.time() - began, 1)


@in_virtual_time(nodes=1)
async def test_waits_end_after_a_timedelta_and_zero_does_not_wait(ann, bob):
    """Zero is a try for locks and barriers, as the number 0 is."""
    hold = await ann.lock("/l").acquire()
    for given, seconds in ((ZERO, 0), (SPAN, 1.5)):
        assert await outcome(bob.lock("/l", timeout_ms=given).acquire()) == (
            quorate.LockBusy,
            seconds,
        )
        assert await outcome(bob.lock("/l").acquire(timeout_ms=given)) == (
            quorate.LockBusy,
            seconds,
        )
        assert await outcome(hold.wait_over(timeout_ms=given)) == (False, seconds)
        for call in (bob.watch("/w").next, bob.barrier("/b", 2).wait):
            assert await outcome(call(timeout_ms=given)) == (quorate.TimedOutBefore, seconds)
    assert await bob.lock("/free", timeout_ms=ZERO).acquire()
    waiting = asyncio.ensure_future(ann.barrier("/c", 2).wait())
    await asyncio.sleep(1)
    await bob.barrier("/c", 2).wait(timeout_ms=ZERO)
    await waiting


@in_virtual_time(nodes=1)
async def test_settings_take_a_timedelta_and_a_negative_one_is_refused(cluster):
    """However small it is."""
    async with cluster.connect(session_timeout_ms=timedelta(seconds=7)) as client:
        assert client.session.timeout_ms == 7_000
        with pytest.raises(quorate.UsageError, match="timeout_ms"):
            await client.get("/", timeout_ms=-timedelta.resolution)
        await client.create("/brief", ttl_ms=timedelta(seconds=2))
        await asyncio.sleep(1)
        assert await client.exists("/brief")
        await asyncio.sleep(70)
        assert await client.exists("/brief") is None
