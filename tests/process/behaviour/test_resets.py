"""Holds, when a connection ends while the client cannot run."""

import gc
import sys
import warnings

import pytest

import quorate
from quorate.client.recipes.hold import Hold
from support.behaviour import behaviour
from support.mutants import catches, rewritten
from support.resets import reset_and_freeze

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux to reset a socket")


@behaviour(short="plain-asyncio")
async def test_a_hold_outlasts_a_reset(site, ann):
    """The client cannot run for longer than its hang-up timeout, which no reset starts."""
    hold = await ann.lock("/l").acquire()
    await site.move()
    await ann.sync("/l")
    await site.until(lambda: not hold.contender.is_unclaimed)
    await site.until(lambda: hold.contender.core.lease.hangup_timeout_ms)
    reset_and_freeze(ann, 800)
    assert await ann.exists(hold.path)
    assert hold.is_sure


@catches(rewritten(Hold.sure_for_ms.fget, " or not engine.is_open", ""))
def test_a_hold_ends_with_its_event_loop(quorate_server):
    """A real uvloop closes its sockets in order as it ends, so the node soon frees the lock."""

    async def acquire():
        client = await quorate.connect(quorate_server.hosts).open()
        return client, await client.lock("/l").acquire()

    with warnings.catch_warnings(action="ignore", category=ResourceWarning):
        client, hold = pytest.importorskip("uvloop").run(acquire())
        is_sure = hold.is_sure
        del client, hold
        gc.collect()
    assert not is_sure
