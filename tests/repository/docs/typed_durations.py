"""Durations as ``timedelta``, and clients at module level, for mypy and pyright; never run."""

from datetime import timedelta
from typing import assert_type

import quorate
from quorate.objects import shipped
from quorate.pytest_plugin import QuorateCluster
from quorate.testing.actors import Actors

SECOND = timedelta(seconds=1)
blocking = quorate.connect_sync(request_timeout_ms=SECOND)
client = quorate.connect(session_timeout_ms=SECOND)


def without_opening() -> None:
    with blocking.lock("/l", delay_ms=SECOND, timeout_ms=SECOND) as hold:
        assert_type(hold.wait_over(timeout_ms=SECOND), bool)
    queue = blocking.object("/q", shipped.Queue, timeout_ms=SECOND)
    assert_type(queue.take(lease_ms=SECOND), shipped.Job)
    quorate.member(1, "data", start_timeout_ms=SECOND, election_timeout=SECOND)
    raise quorate.NotYet(retry_ms=SECOND)


async def awaited(actors: Actors, cluster: QuorateCluster) -> None:
    await client.create("/a", ttl_ms=SECOND, timeout_ms=SECOND)
    assert_type(await client.object("/s", shipped.SharedSemaphore).acquire(SECOND), int)
    await client.object("/r", shipped.SharedRateLimiter).configure(5, per_ms=SECOND)
    await actors.advance(SECOND, timeout_ms=SECOND)
    cluster.check(shipped.Counter, duration=SECOND, shrink_time=SECOND)
