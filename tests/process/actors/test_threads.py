"""The threads that a command leaves end, or are fenced, before the next command begins."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path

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


def store(database, _value):
    database.wait()


@dataclass
class Cart:
    size: int = 0

    def put(self):
        self.size += 1


class Helper:
    def __init__(self, owner):
        self.owner = owner

    def run(self, database):
        database.wait()
        self.step()

    def step(self):
        self.owner.lines.append("stray")


def extend(database, lines):
    database.wait()
    lines.append("stray")


@dataclass
class Eager:
    count: int = 0
    lines: list[str] = field(default_factory=list)
    cart: Cart = field(default_factory=Cart)

    def _set(self, database):
        database.wait()
        self.count += 1

    def _read(self, database):
        rows = [self.count]
        rows.append(len(self.lines))
        database.wait()

    async def write(self, how: str, what: str, is_kept: bool = False) -> None:
        database, token = stage().notes["database"][0], quorate.this_call().fence
        call = {
            "fence": (store, database, token),
            "text": (store, database, f"update rows set fence = {token}"),
            "path": (store, database, Path(f"report.{token}.csv")),
            "object": (store, database, Helper(token)),
            "field": (self._set, database),
            "part": (extend, database, self.lines),
            "passed": (lambda: extend(database, self.lines),),
            "method": (lambda: database.wait() and self.cart.put(),),
            "helper": (Helper(self).run, database),
            "reader": (self._read, database),
        }[what]
        stage().note("work", work := start(how, *call))
        self._work = work if is_kept else None

    async def follow(self, seconds: float = 0) -> int:
        await asyncio.sleep(seconds)
        return self.count + len(self.lines) + self.cart.size


def start(how, function, *args):
    async def in_task():
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(call), 0.1 if how == "timeout" else None)

    async def in_own_loop():
        call()

    call, loop = partial(function, *args), asyncio.get_running_loop()
    return {
        "thread": lambda: started(threading.Thread(target=function, args=args)),
        "timer": lambda: started(threading.Timer(0, call)),
        "own loop": lambda: started(threading.Thread(target=asyncio.run, args=[in_own_loop()])),
        "nested": lambda: started(threading.Timer(0.05, in_thread, [call])),
        "submit": lambda: ThreadPoolExecutor(1).submit(function, *args),
        "nested in pool": lambda: ThreadPoolExecutor(1).submit(in_thread, call),
        "executor": lambda: loop.run_in_executor(None, call),
        "pool": lambda: loop.run_in_executor(ThreadPoolExecutor(1), call),
        "call_later": lambda: loop.call_later(0.05, in_thread, call),
        "to_thread": lambda: loop.create_task(asyncio.to_thread(call)),
        "wait_for": lambda: loop.create_task(asyncio.wait_for(asyncio.to_thread(call), 9)),
        "later in pool": lambda: loop.call_later(0.05, loop.run_in_executor, None, call),
        "task": lambda: loop.create_task(in_task()),
        "timeout": lambda: loop.create_task(in_task()),
    }[how]()


def started(thread):
    thread.start()
    return thread


def in_thread(call):
    threading.Thread(target=call).start()


WAYS = (
    *("thread", "timer", "own loop", "nested", "submit", "nested in pool", "executor", "pool"),
    *("call_later", "to_thread", "wait_for", "later in pool", "task", "timeout"),
)


@pytest.mark.parametrize(
    ("how", "what"),
    [
        *product(WAYS, ["fence", "field"]),
        *product(["thread"], ["text", "path", "object", "part", "passed", "method", "helper"]),
    ],
)
@staged
async def test_the_next_command_waits_for_a_thread_that_could_harm_it(on, how, what, database):
    """The thread has the fence, or changes a field. That change is not saved."""
    on.note("database", database)
    await on.worker(Eager)
    await (ann := on.client.actor("ann", Eager)).write(how, what)
    _, waiting = await asyncio.wait([asyncio.create_task(ann.follow(0.05))], timeout=0.3)
    database.set()
    assert await asyncio.wait_for(asyncio.gather(*waiting), 5) == [0]


@pytest.mark.parametrize("how", WAYS)
@staged
async def test_no_command_waits_for_a_thread_that_only_reads_or_is_kept(on, how, database):
    """Either may run for ever."""
    on.note("database", database)
    await on.worker(Eager)
    ann = on.client.actor("ann", Eager, timeout_ms=5_000)
    try:
        await ann.write(how, "reader")
        await ann.write(how, "fence", is_kept=True)
        assert await ann.follow() == 0
    finally:
        database.set()


@dataclass
class Reporter:
    async def begin(self, how: str, is_blocking: bool) -> None:
        on, loop, me = stage(), asyncio.get_running_loop(), quorate.actor("a", Reporter)

        def report(fence):
            if is_blocking:
                with quorate.connect_sync(on.hosts) as client:
                    on.note("same", client.actor("a", Reporter).has(fence))
            else:
                on.note("same", asyncio.run_coroutine_threadsafe(me.has(fence), loop).result())

        on.note("work", start(how, report, quorate.this_call().fence))

    async def has(self, fence: int) -> bool:
        return fence == quorate.this_call().fence


@pytest.mark.parametrize("how", ["submit", "to_thread", "task"])
@pytest.mark.parametrize("is_blocking", [False, True])
@staged
async def test_a_thread_with_the_fence_can_call_its_own_actor(on, how, is_blocking):
    """That command does not wait for its caller."""
    await on.worker(Reporter)
    await on.client.actor("a", Reporter).begin(how, is_blocking)
    assert await on.noted("same") == [True]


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
