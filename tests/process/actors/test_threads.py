"""The threads that a command abandons end, or are fenced, before the next command begins."""

import asyncio
import threading
from contextlib import suppress
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage, staged
from quorate.actors.core import executor

pytestmark = pytest.mark.process


@dataclass
class Customer:
    @quorate.command
    async def write(self, patience: float | None) -> None:
        stage().note("fences", quorate.this_call().fence)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(stage().notes["database"][0].wait), patience)

    @quorate.command
    async def fence(self) -> int:
        return quorate.this_call().fence

    @quorate.query
    async def ping(self) -> None: ...


@pytest.fixture
def database():
    yield (event := threading.Event())
    event.set()


@pytest.mark.parametrize("patience", [None, 0.2])
@staged
async def test_the_next_command_waits_for_an_abandoned_thread(on, patience, database):
    """After the worker's timeout, or the command's own. Its caller and queries do not wait."""
    on.note("database", database)
    await on.worker(Customer, call_timeout_ms=500)
    ann = on.client.actor("ann", Customer)
    with suppress(quorate.CallFailed):
        await ann.write(patience)
    following = asyncio.create_task(ann.fence())
    await asyncio.gather(ann.ping(), asyncio.sleep(0.3))
    has_waited = not following.done()
    database.set()
    assert (has_waited, [await following]) == (True, on.notes["fences"])


@staged
async def test_a_thread_that_hangs_is_fenced(on, database, monkeypatch):
    """The actor goes on under a new hold."""
    monkeypatch.setattr(executor, "THREADS_MS", 200)
    on.note("database", database)
    await on.worker(Customer)
    ann = on.client.actor("ann", Customer)
    await ann.write(0.2)
    fence = await ann.fence()
    database.set()
    assert fence > on.notes["fences"][0]
