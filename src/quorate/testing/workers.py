"""Lets the clients and workers of this process on a test's node go by ``quorate_actors``' date.

An application's worker may be on another thread's event loop, as under FastAPI's ``TestClient``.

Invariant: a worker's state is read and changed only on its own loop.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, TypeAlias, TypeVar, cast
from weakref import WeakSet

from quorate.actors import serving
from quorate.client import ClientClosed, NoNode
from quorate.client.actors import host as actor_host
from quorate.client.actors.host import DriverHost
from quorate.client.config.hosts import read_hosts
from quorate.client.core.jobs.cluster_date import ClusterDate
from quorate.errors import UsageError
from quorate.protocol.actor_layout import RECEIPTS, Actor, folder_of

T = TypeVar("T")
Class: TypeAlias = tuple[str, str]
"""The chroot and the name of a class of actors."""


class Calendar:
    """The date of all clients of one node.

    Attributes:
        held_ms: the date while it stands still; else 0.
        receipts: when each receipt of an idempotency key was first seen, by chroot and path.
        reports: the latest warnings of the workers.
    """

    def __init__(self, hosts: str) -> None:
        self.ahead_ms = self.held_ms = 0
        self.receipts: dict[tuple[str, str], int] = {}
        self.reports: deque[tuple[str, BaseException | None]] = deque(maxlen=1_000)
        self._address = hosts
        self._hosts: WeakSet[DriverHost] = WeakSet()

    def open(self) -> None:
        """Give the date to the clients that use actors, and to those that begin to."""
        if self._adopt not in actor_host.ON_OPEN:
            actor_host.ON_OPEN.append(self._adopt)
            for host in list(actor_host.HOSTS):
                self._adopt(host)

    def close(self) -> None:
        """Give them the real date back, since they and the node may outlive the test."""
        if self._adopt in actor_host.ON_OPEN:
            actor_host.ON_OPEN.remove(self._adopt)
        self.ahead_ms = 0
        self.hold(0)
        for host in list(self._hosts):
            vars(host).pop("report", None)

    def _adopt(self, host: DriverHost) -> None:
        if not host.endpoints.isdisjoint(read_hosts(self._address).endpoints):
            vars(host)["report"] = partial(self._report, host.report)
            host.cluster_date = ClusterDate(1 << 62)  # a test may mock its clock, not the node's
            self._hosts.add(host)
            host.ahead_ms, host.held_ms = self.ahead_ms, self.held_ms

    def _report(
        self, log: Callable[..., None], text: str, error: BaseException | None = None
    ) -> None:
        self.reports.append((text, error))
        log(text, error)

    def workers(self) -> list[DatedWorker]:
        """Those that run now."""
        found = [DatedWorker(it) for it in list(serving.WORKERS) if it.core.host in self._hosts]
        return [it for it in found if not (it.core.is_over or it.loop.is_closed())]

    def date_ms(self) -> int:
        """The date, in milliseconds since 1970."""
        return self.held_ms or _wall_ms() + self.ahead_ms

    def hold(self, date_ms: int) -> None:
        """Let it stand still at a date."""
        self.held_ms = date_ms
        for host in list(self._hosts):
            host.ahead_ms, host.held_ms = self.ahead_ms, date_ms

    def release(self) -> None:
        """Let it run on from where it was held."""
        self.ahead_ms = self.held_ms - _wall_ms()
        self.hold(0)


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000


class Look(NamedTuple):
    """A worker at one moment.

    Attributes:
        classes: the version and the number of partitions of each; 0 partitions until it has joined.
        held: the partitions that it serves.
        busy: what runs or is due.
        dates_ms: when its partitions have work next.
        pauses: the actor, the job, the length and the end of each pause before a retry.
        events: rises with all that it does.
    """

    address: str
    classes: dict[Class, tuple[int, int]]
    held: list[tuple[Class, int]]
    busy: list[str]
    dates_ms: list[int]
    pauses: list[tuple[Actor, str, int, int]]
    events: int


class DatedWorker:
    """One opening of a worker. It is reached through its own client, which has its permissions."""

    def __init__(self, worker: serving.Worker) -> None:
        self.core, self._client = worker.core, worker._client  # noqa: SLF001
        self.root = self.core.host.root
        self.loop = cast("asyncio.AbstractEventLoop", cast("DriverHost", self.core.host).loop)

    async def _on_its_loop(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        if self.loop is asyncio.get_running_loop():
            return await work()
        if not self.loop.is_running():
            raise UsageError(
                f"the event loop of the worker {self.core.address} does not run, so its actors "
                "cannot follow the date; open it on the test's loop or in another thread"
            )
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work(), self.loop))

    async def look(self) -> Look:
        """What it does now."""
        return await self._on_its_loop(self._look)

    async def _look(self) -> Look:
        core, date_ms = self.core, self.core.host.date_ms()
        counts = core.store.partitions
        classes = {(self.root, it.name): (it.version, counts.get(it.name, 0)) for it in core.codes}
        busy = [] if core.is_ready else [f"the worker {core.address}, which has not joined"]
        look = Look(core.address, classes, [], busy, [], [], core.counts.total())
        for it in core.partitions.values():
            if not it.is_serving:
                continue
            look.held.append(((self.root, it.code.name), it.number))
            busy += [str(each.actor) for each in it.active.values() if not each.is_idle]
            if (next_ms := it.wakeups.next_ms) is not None:
                look.dates_ms.append(next_ms)
            if it.wakeups.has_due or (next_ms is not None and next_ms <= date_ms):
                busy.append(str(it))
            for key, *pause in it.wakeups.pauses():
                look.pauses.append(cast("Any", (Actor(it.code.name, it.number, key), *pause)))
        return look

    async def look_at_clock(self) -> None:
        """Have it start the work that is due."""

        async def work() -> None:
            self.core.look_at_clock()

        await self._on_its_loop(work)

    def _folders(self, name: str) -> list[str]:
        return [
            folder_of(code.name, number, name)
            for code in self.core.codes
            for number in range(self.core.store.partitions.get(code.name, 0))
        ]

    async def sync(self, inboxes: list[str]) -> None:
        """Wait until it has heard of all messages; an empty list gets an inbox of each group.

        A ``sync`` waits only for the events of its path's group.
        """

        async def work() -> None:
            if not inboxes:
                found = {await self._client.group_of(it): it for it in self._folders("inbox")}
                inboxes.extend(found.values())
            await asyncio.gather(*map(self._client.sync, inboxes))

        with suppress(ClientClosed):
            await self._on_its_loop(work)

    async def receipts(self) -> list[str]:
        """The paths of the receipts of its classes."""

        async def listed(folder: str) -> list[str]:
            try:
                return [f"{folder}/{name}" for name in await self._client.children(folder)]
            except NoNode, ClientClosed:
                return []

        async def work() -> list[list[str]]:
            return await asyncio.gather(*map(listed, self._folders(RECEIPTS)))

        return [path for paths in await self._on_its_loop(work) for path in paths]

    async def delete(self, path: str) -> None:
        """Delete a znode, if it exists."""
        with suppress(NoNode):
            await self._on_its_loop(partial(self._client.delete, path))
