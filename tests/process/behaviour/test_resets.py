"""Holds, when a connection is reset while the client cannot run."""

import sys

import pytest

from support.behaviour import behaviour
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
