"""The threads that a command leaves end, or are fenced, before the next command begins."""

import asyncio
import threading
from contextlib import suppress
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage, staged, until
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
    count: int = 0

    def _add(self, database):
        database.wait()
        self.count += 1

    async def write(self, how: str) -> None:
        start(how, store, stage().notes["database"][0], quorate.this_call().fence)

    async def add_later(self, how: str) -> None:
        start(how, self._add, stage().notes["database"][0])
        await asyncio.sleep(0.1)

    async def linger(self) -> int:
        stage().notes["database"][0].set()
        await until(lambda: self.count)
        return self.count

    async def add_in_thread(self) -> int:
        (event := threading.Event()).set()
        await asyncio.sleep(0)
        await asyncio.to_thread(self._add, event)
        return self.count


def start(how, function, *given):
    if how == "thread":
        threading.Thread(target=function, args=given).start()
    elif how == "executor":
        asyncio.get_running_loop().run_in_executor(None, function, *given)
    else:
        stage().note("tasks", asyncio.create_task(asyncio.to_thread(function, *given)))


@pytest.mark.parametrize("how", ["thread", "executor", "task"])
@staged
async def test_the_next_command_waits_for_a_thread_that_was_given_the_fence(on, how, database):
    """Its command has succeeded without waiting for it."""
    on.note("database", database)
    await on.worker(Eager)
    await (ann := on.client.actor("ann", Eager)).write(how)
    _, waiting = await asyncio.wait([asyncio.create_task(ann.add_in_thread())], timeout=0.3)
    database.set()
    assert await asyncio.gather(*waiting) == [1]


@pytest.mark.parametrize("how", ["thread", "executor", "task"])
@staged
async def test_a_command_does_not_save_what_an_earlier_thread_changes(on, how, database):
    """What its own thread changes is saved, also beside such a thread."""
    on.note("database", database)
    await on.worker(Eager)
    ann, bob = (on.client.actor(key, Eager) for key in ("ann", "bob"))
    await asyncio.gather(ann.add_later(how), bob.add_later(how))
    assert await bob.add_in_thread() == 1
    with pytest.raises(quorate.CallFailed, match="has changed a field meanwhile"):
        await ann.linger()
    assert await ann.add_in_thread() == 1
