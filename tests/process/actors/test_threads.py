"""The threads that a command leaves end, or are fenced, before the next command begins."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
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


def store(database, _fence):
    database.wait()


@dataclass
class Eager:
    async def write(self, how: str) -> None:
        start(how, store, stage().notes["database"][0], quorate.this_call().fence)

    async def follow(self) -> int:
        return 1


def start(how, *call):
    async def in_task():
        if how == "nested":
            start("thread", *call)
            return
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(*call), 0.1 if how == "timeout" else None)

    if how == "thread":
        threading.Thread(target=call[0], args=call[1:]).start()
    elif how in ("executor", "pool"):
        pool = ThreadPoolExecutor(1) if how == "pool" else None
        asyncio.get_running_loop().run_in_executor(pool, *call)
    else:
        stage().note("tasks", asyncio.create_task(in_task()))


@pytest.mark.parametrize("how", ["thread", "executor", "pool", "task", "timeout", "nested"])
@staged
async def test_the_next_command_waits_for_a_thread_that_was_given_the_fence(on, how, database):
    """Its command has succeeded without waiting for it."""
    on.note("database", database)
    await on.worker(Eager)
    await (ann := on.client.actor("ann", Eager)).write(how)
    _, waiting = await asyncio.wait([asyncio.create_task(ann.follow())], timeout=0.3)
    database.set()
    assert await asyncio.gather(*waiting) == [1]


@dataclass
class Busy:
    count: int = 0

    async def __aenter__(self):
        self._ticker = asyncio.create_task(self._tick())

    async def _tick(self):
        while True:
            threading.Event().wait(0.001)  # lets the thread run within this step
            await asyncio.sleep(0)

    def _count(self):
        for _ in range(50):
            threading.Event().wait(0.001)
            self.count += 1

    async def count_in_thread(self) -> int:
        await asyncio.to_thread(self._count)
        return self.count


@staged
async def test_no_task_is_blamed_for_the_changes_of_a_commands_thread(on):
    """Although they happen during its steps."""
    await on.worker(Busy)
    assert await on.client.actor("a", Busy).count_in_thread() == 50
