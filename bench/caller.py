"""One process of `programs`: calls a library as fast as it answers, and checks the answers.

For each line of JSON on standard input (a ``Job``) it connects and prints "ready". The next line
says when the measurement begins and ends, by ``time.monotonic``; until then it warms up. It answers
with a line of JSON.
"""

import asyncio
import json
import random
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import cache
from time import monotonic
from typing import Any, NamedTuple

from credentials import Credentials
from keys import VALUE_BYTES, key_name
from libraries import LIBRARIES, Calls, Target

HOLD_SECONDS = 20e-6
"""A lock is held for this long, so that two holders would overlap."""


class Job(NamedTuple):
    """What to call, and where."""

    library: str
    host: str
    port: int
    credentials: Sequence[str]
    work: str
    tasks: int
    prefers_asyncio: bool
    keys: int

    @property
    def target(self) -> Target:
        return self.host, self.port, Credentials(*self.credentials)


@cache
def key_names(count: int) -> tuple[str, ...]:
    """A tuple of strings, which the garbage collector stops visiting."""
    return tuple(map(key_name, range(count)))


class Record:
    """The times and answers of one measurement."""

    def __init__(self, job: Job) -> None:
        self._job, self._keys = job, key_names(job.keys if job.work in ("get", "set") else 0)
        self.value = random.randbytes(VALUE_BYTES)
        self.counts: list[int] = []
        self.holds: list[tuple[float, float]] = []
        self._latencies: list[float] = []
        self._calls = 0
        self._begin = self._end = self._cpu = 0.0

    def wait_for_start(self) -> None:
        print("ready", flush=True)
        self._begin, self._end = json.loads(sys.stdin.readline())
        self._cpu = time.process_time()

    def goes_on(self, now: float) -> bool:
        """Until the end; after a stall, until one call has been measured."""
        return now < self._end or not self._latencies

    def key(self) -> str:
        return self._keys[int(random.random() * self._job.keys)]

    def check(self, value: bytes) -> None:
        assert len(value) == VALUE_BYTES

    def hold(self) -> None:
        """The work under a lock."""
        entered = monotonic()
        while (now := monotonic()) < entered + HOLD_SECONDS:
            pass
        self.holds.append((entered, now))

    def done(self, started: float) -> float:
        """Note that a call has ended, and return the time."""
        now = monotonic()
        if now >= self._begin:
            self._latencies.append(now - started)
            self._calls += now < self._end
        else:
            self._cpu = time.process_time()
        return now

    def report(self) -> dict[str, Any]:
        cpu = time.process_time() - self._cpu
        check_counted(self.counts)
        return {"calls": self._calls, "cpu": cpu, "latencies": self._latencies, "holds": self.holds}


def check_counted(answers: list[int]) -> None:
    """Every call must have raised the counter by exactly one."""
    first = min(answers, default=0)
    assert sorted(answers) == list(range(first, first + len(answers))), "the counter is wrong"


def call_blocking(job: Job, calls: Calls, record: Record) -> None:
    def lock() -> None:
        with calls.lock():
            record.hold()

    call: Callable[[], Any] = {
        "get": lambda: record.check(calls.get(record.key())),
        "set": lambda: calls.set(record.key(), record.value),
        "lock": lock,
        "command": lambda: record.counts.append(calls.command()),
    }[job.work]
    now = monotonic()
    while record.goes_on(now):
        call()
        now = record.done(now)


def call_ahead(job: Job, calls: Calls, record: Record) -> None:
    """In place of tasks: keep as many writes outstanding. Their answers come in order."""
    waiting: deque[tuple[float, Any]] = deque()
    while record.goes_on(now := monotonic()) or waiting:
        if record.goes_on(now) and len(waiting) < job.tasks:
            waiting.append((now, calls.begin_set(record.key(), record.value)))
        else:
            started, result = waiting.popleft()
            result.get()
            record.done(started)


async def call_in_tasks(job: Job) -> dict[str, Any]:
    async def get() -> None:
        record.check(await calls.get(record.key()))

    async def set_() -> None:
        await calls.set(record.key(), record.value)

    async def lock() -> None:
        async with calls.lock():
            record.hold()

    async def command() -> None:
        record.counts.append(await calls.command())

    async def task() -> None:
        now = monotonic()
        while record.goes_on(now):
            await call()
            now = record.done(now)

    call = {"get": get, "set": set_, "lock": lock, "command": command}[job.work]
    async with LIBRARIES[job.library].asyncio(*job.target) as calls:
        record = Record(job)
        if job.tasks > 1:  # a pool opens its connections
            await asyncio.gather(*(call() for _ in range(job.tasks)))
        record.wait_for_start()
        await asyncio.gather(*(task() for _ in range(job.tasks)))
        return record.report()


def run(job: Job) -> dict[str, Any]:
    """Use the interface that the job prefers, if the library has it."""
    library = LIBRARIES[job.library]
    if library.asyncio and (job.prefers_asyncio or not library.blocking):
        return asyncio.run(call_in_tasks(job))
    with library.blocking(*job.target) as calls:
        record = Record(job)
        record.wait_for_start()
        (call_ahead if job.tasks > 1 else call_blocking)(job, calls, record)
        return record.report()


if __name__ == "__main__":
    while line := sys.stdin.readline():
        print(json.dumps(run(Job(*json.loads(line)))), flush=True)
