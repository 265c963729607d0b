"""Holds and caches, when a connection is reset while the client cannot run."""

import sys

import pytest

from support.behaviour import behaviour
from support.resets import reset_and_freeze

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux to reset a socket")


@behaviour(short="plain-asyncio")
async def test_a_reset_counts_from_when_it_may_have_happened(site, ann):
    """The hold is over before the event loop has heard of the reset, and stays over."""
    hold = await ann.lock("/l").acquire()
    await site.move()
    await ann.sync("/l")
    await site.until(lambda: not hold.contender.is_unclaimed)
    await site.until(lambda: hold.contender.core.lease.hangup_timeout_ms)
    assert hold.sure_for_ms > 500
    reset_and_freeze(ann, 500)
    assert not hold.is_sure
    await site.until(lambda: hold.lost)
