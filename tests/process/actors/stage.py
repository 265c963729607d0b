"""Workers and callers in a test's own event loop, under a chroot of a real node.

Methods of actors reach the test's ``Stage`` through ``stage()``: they ``note`` that they run, which
stands for I/O, and wait at a ``gate``.
"""

import asyncio
import inspect
from collections import defaultdict
from collections.abc import Callable
from contextlib import AsyncExitStack
from contextvars import ContextVar
from functools import partial, wraps
from itertools import count
from types import SimpleNamespace
from typing import Any

import quorate
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, folder_of, name_of, partition_of
from quorate.testing import QuorateServer
from support.behaviour import Tasks, Threads, as_tests
from support.behaviour_site import Site
from support.configurations import EVERYWHERE, Clusters, Configuration
from support.harness import PATIENCE

STAGE: ContextVar[Stage] = ContextVar("stage")


def stage() -> Stage:
    """The stage of the running test."""
    return STAGE.get()


def staged(test: Callable[..., Any]) -> Callable[..., None]:
    """Run a coroutine test, whose first argument is a stage on the shared ``QuorateServer``."""

    @wraps(test)
    def run(clusters: Clusters, **fixtures: Any) -> None:
        asyncio.run(_play(test, clusters["relayed"], "asyncio", fixtures))

    first, *others = inspect.signature(test).parameters.values()
    run.__signature__ = inspect.Signature([first.replace(name="clusters"), *others])
    return run


def staged_behaviour(short: str = "") -> Callable[..., Any]:
    """The same as ``@behaviour()``, for such a test. Workers always have the asyncio client."""
    return lambda test: as_tests(
        test, lambda *case: asyncio.run(_play(test, *case)), EVERYWHERE, short
    )


async def _play(
    test: Callable[..., Any], cluster: Configuration, kind: str, fixtures: dict
) -> None:
    async with asyncio.timeout(PATIENCE), AsyncExitStack() as stack:
        STAGE.set(it := Stage(cluster, stack))
        it.client = await it.connect()
        if kind == "blocking":
            it.client = _BlockingCalls(
                it.client, stack.enter_context(quorate.connect_sync(it.hosts))
            )
        await it.play(test, fixtures)


async def _in_thread(call: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
    return await asyncio.wrap_future(Threads.start(partial(call, *arguments, **named)))


class _BlockingCalls:
    """An asyncio client whose calls and messages to actors are made by a blocking one."""

    def __init__(self, client: quorate.Client, blocking: quorate.SyncClient) -> None:
        self._client, self._blocking = client, blocking

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def actor(self, key: str, cls: type, **options: Any) -> SimpleNamespace:
        handle = self._blocking.actor(key, cls, **options)
        names = handle._interface.methods
        return SimpleNamespace(**{it: partial(_in_thread, getattr(handle, it)) for it in names})

    async def send(self, method: partial, /, *arguments: Any, **named: Any) -> None:
        await _in_thread(self._blocking.send, *method.args, *arguments, **named)


async def until(condition: Callable[[], Any]) -> Any:
    """Poll until a function or a coroutine function gives something true; return that."""
    while True:
        found = condition()
        if found := (await found if inspect.isawaitable(found) else found):
            return found
        await asyncio.sleep(0.005)


class Stage(Site):
    """What one test has started.

    Attributes:
        client: a caller's; no worker uses it.
        partitions: of the classes that its workers create; few, so that they start quickly.
        notes: by name, what methods have noted.
        broken: names that methods look at, to fail.
    """

    client: quorate.Client

    def __init__(self, cluster: Configuration, stack: AsyncExitStack) -> None:
        super().__init__(cluster, Tasks(stack))
        self.hosts, self._stack = cluster.hosts(self.root), stack
        self.partitions = 4
        self.notes: defaultdict[str, list[Any]] = defaultdict(list)
        self.broken: set[str] = set()
        self._gates: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)

    @property
    def server(self) -> QuorateServer:
        """For the faults of a ``staged`` test."""
        return self.cluster.server

    async def worker(
        self, *classes: type, client: quorate.Client | None = None, **settings: Any
    ) -> quorate.Worker:
        """Start a worker, by default with a client of its own."""
        settings.setdefault("tls", self.cluster.worker_tls)
        worker = quorate.worker(client or await self.connect(), classes, **settings)
        worker._settings = worker._settings._replace(partitions=self.partitions, quiet_ms=50)
        await worker.open()
        self._stack.push_async_callback(self._end, worker)
        return worker

    async def _end(self, worker: quorate.Worker) -> None:
        worker.abort()
        await worker.close()

    def skip(self, worker: quorate.Worker, span_ms: int) -> None:
        """Move a worker's date."""
        worker.core.host.ahead_ms += span_ms
        worker.core.look_at_clock()

    # ---- methods and the test ------------------------------------------------------------------

    def note(self, name: str, value: object = None) -> None:
        """An effect that no undo takes back."""
        self.notes[name].append(value)

    async def noted(self, name: str, times: int = 1) -> list[Any]:
        """Wait for so many notes."""
        await until(lambda: len(self.notes[name]) >= times)
        return self.notes[name]

    async def gate(self, name: str) -> None:
        """Note the method's ``this_call()``, and wait until the gate is open."""
        self.note(name, quorate.this_call())
        await self._gates[name].wait()

    def open(self, *names: str) -> None:
        """Open gates for good."""
        for name in names:
            self._gates[name].set()

    # ---- znodes --------------------------------------------------------------------------------

    async def place(self, cls: type, key: str) -> Actor:
        """An actor with its partition."""
        await self.client.sync()  # its node may lag behind a worker's
        partitions = int((await self.client.get(f"/actors/{cls.__name__}")).data[:5])
        return Actor(cls.__name__, partition_of(key, partitions), key)

    async def znode(self, cls: type, key: str) -> quorate.Znode | None:
        """The znode of an actor's record."""
        try:
            return await self.client.get((await self.place(cls, key)).path("state"))
        except quorate.NoNode:
            return None

    async def record(self, cls: type, key: str) -> records.Record:
        """An actor's record, which must exist."""
        return records.decode((await self.znode(cls, key)).data, records.Record)

    async def paths(self, cls: type, key: str, folder: str) -> list[str]:
        """All znodes of the lock of an actor's partition, or its own in another folder."""
        top = folder_of(*(await self.place(cls, key))[:2], folder)
        names = sorted(await self.client.children(top))
        return [f"{top}/{it}" for it in names if folder == "lock" or name_of(key) in it.split("-")]

    async def emptied(self, cls: type, key: str, folder: str) -> None:
        """Wait until an actor has no znode in a folder."""
        while await self.paths(cls, key, folder):
            await asyncio.sleep(0.005)

    async def holder(self, cls: type, key: str) -> str:
        """The address of the worker that has an actor; "" if none has."""
        path = folder_of(*(await self.place(cls, key))[:2], "lock")
        found = await self.client.lock(path).contenders()
        return found[0].note.decode() if found else ""

    async def key_at(self, cls: type, worker: quorate.Worker) -> str:
        """Wait until a worker has a partition, and return a key of it."""
        for number in count():
            if await self.holder(cls, key := f"at{number % 50}") == worker.address:
                return key
        raise AssertionError
