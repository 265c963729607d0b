"""A ``timedelta`` for the settings of a member, of a test's node, and for its date."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from datetime import timedelta

import pytest

import quorate
from quorate.objects.shipped import Counter, Queue

pytestmark = pytest.mark.process


@dataclass
class Alarm:
    rung: int = 0

    @quorate.command
    async def set(self) -> None:
        quorate.remind(self.ring, every_ms=timedelta(days=30))

    @quorate.command
    async def ring(self) -> None:
        self.rung += 1

    @quorate.query
    async def count(self) -> int:
        return self.rung


@pytest.mark.quorate_server(session_timeout_max=timedelta(seconds=30))
def test_the_fixtures_take_timedeltas(quorate_actors, quorate_cluster):
    """In the marker, in ``advance`` and ``settle``, and in ``check``."""

    async def story():
        async with quorate_actors([Alarm]) as actors:
            assert actors.client.session.timeout_ms == 30_000
            alarm = actors.client.actor("a", Alarm)
            await alarm.set()
            await actors.advance(timedelta(days=61), timeout_ms=timedelta(minutes=1))
            await actors.settle(timeout_ms=timedelta(minutes=1))
            assert await alarm.count() == 2

    asyncio.run(story())
    second = timedelta(seconds=1)
    runs = [quorate_cluster.check(Counter, seeds=1, duration=it)[0] for it in (second, "1s")]
    assert runs[0].figures == runs[1].figures


def test_a_member_takes_timedeltas(tmp_path):
    """For itself, for its node, and for a shipped class."""
    minute, limit = timedelta(minutes=1), timedelta(seconds=20)
    options = {"start_timeout_ms": minute, "session_timeout_ms": minute}
    with quorate.member(1, tmp_path, objects=[Queue], session_timeout_max=limit, **options) as it:
        assert it.client.session.timeout_ms == 20_000
        queue = it.client.object("/q", Queue)
        queue.put(b"later", delay_ms=timedelta(hours=1))
        queue.put(b"now")
        assert queue.take(lease_ms=minute).data == b"now"
