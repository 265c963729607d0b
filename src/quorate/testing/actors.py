"""Workers in a test's event loop, with a date that the test moves: ``quorate_actors``.

The date runs in real time, except within ``advance`` and ``settle``. There it stands still while
anything runs, so a slow machine skips no occurrence of a reminder.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any, Final, Self, cast

from quorate.actors.core.method_run import Done, MethodRun, Outcome
from quorate.actors.core.partition import Partition
from quorate.actors.core.wakeups import PAUSE_MS_MIN
from quorate.actors.instance import Instance, Kind
from quorate.actors.serving import Worker, worker
from quorate.client import Client, NoNode, connect
from quorate.client.actor_host import DriverHost, host_of
from quorate.client.address import Duration, from_timedelta, positive
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.receipts import KEEP_MS
from quorate.client.core.cluster_date import ClusterDate
from quorate.errors import QuorateError, UsageError
from quorate.protocol.actor_layout import RECEIPTS, Actor, folder_of, owners_of
from quorate.protocol.actor_records import State
from quorate.testing.jobs import DatedJobs

TRIES: Final = 5
"""A message or a reminder that fails so often in a row fails the test."""
TIMEOUT_MS: Final = 60_000
_POLL_SECONDS: Final = 0.001


class QuorateActors:
    """The value of the ``quorate_actors`` fixture. Its blocks share the node and the date."""

    def __init__(self, hosts: str) -> None:
        self._hosts, self._calendar = hosts, _Calendar()

    def __call__(
        self,
        classes: Iterable[type] = (),
        workers: int = 1,
        runs_twice: bool = False,
        **options: Any,
    ) -> Actors:
        """Run actors: ``async with quorate_actors([Account]) as actors:``.

        Args:
            classes: of the actors; none for a test of jobs alone.
            workers: how many share them.
            runs_twice: undo the first run of every command, as a crash before its save would.
            **options: of ``quorate.worker``.
        """
        classes = list(classes) if isinstance(classes, Iterator) else classes
        make = partial(_worker, classes, set() if runs_twice else None, options)
        count = positive("workers", workers)
        return Actors(self._hosts, self._calendar, make, 0 if classes in ((), []) else count)


class Actors:
    """Some workers and a caller.

    Attributes:
        client: for calling the actors.
        hosts: of the node.
        workers: those that are running.
    """

    client: Client

    def __init__(
        self, hosts: str, calendar: _Calendar, make: Callable[[Client], Worker], count: int
    ) -> None:
        self.hosts, self._calendar, self._make, self._count = hosts, calendar, make, count
        self.workers: list[Worker] = []
        self._clients: list[Client] = []
        self._jobs = DatedJobs(hosts, calendar.date_ms)
        self._is_open = False
        self._stack, self._crew = AsyncExitStack(), AsyncExitStack()
        self._reports: deque[tuple[str, BaseException | None]] = deque(maxlen=1_000)

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            self.client = await self._connect(stack)
            stack.push_async_callback(self._crew.aclose)
            stack.enter_context(self._jobs.adopting())
            await self._start()
            self._stack, self._is_open = stack.pop_all(), True
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_open = False
        await self._stack.aclose()

    async def crash(self) -> None:
        """End the workers without a drain, and start new ones. Only what was saved remains."""
        await self._crew.aclose()
        await self._start()

    async def settle(self, *, timeout_ms: Duration = TIMEOUT_MS) -> None:
        """Wait until no message, reminder or run of a job is due. Raises as ``advance`` does."""
        __tracebackhide__ = True
        await self.advance(0, timeout_ms=timeout_ms)

    async def advance(self, ms: Duration, *, timeout_ms: Duration = TIMEOUT_MS) -> None:
        """Move the date on, and run each reminder, delayed message and job at its date.

        The messages that follow run too, and idempotency keys whose time is over are forgotten.

        Raises:
            AssertionError: a message or a reminder keeps failing, or the work has not ended after
                ``timeout_ms`` of real time.
        """
        __tracebackhide__ = True
        given = from_timedelta(ms)
        if not isinstance(given, (int, float)) or not 0 <= given < 1 << 46:
            raise UsageError(
                f"advance takes a number of milliseconds from 0, or a timedelta; not {ms!r}"
            )
        timeout_ms = cast("float", from_timedelta(timeout_ms))
        if not self._is_open or self._calendar.held_ms:
            raise UsageError("use advance and settle within `async with`, and one at a time")
        self._calendar.hold(self._calendar.date_ms())
        began_ms = self._calendar.held_ms
        until_ms = began_ms + round(given)
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                receipts = await self._receipts() if given else []
                await self._run(until_ms)
                await self._expire(receipts, began_ms)
        except TimeoutError:
            left_ms = until_ms - self._calendar.held_ms
            reason = f"{left_ms:,} ms are left to advance" if left_ms > 0 else "it may never end"
            raise AssertionError(
                f"the actors still have work after timeout_ms={timeout_ms:g}, and {reason}; "
                f"busy: {', '.join(list(self._busy())[:5]) or 'none at this moment'}"
            ) from None
        finally:
            self._calendar.release()

    # ---- idempotency keys, whose TTLs do not follow the date -----------------------------------

    async def _receipts(self) -> list[str]:
        async def listed(folder: str) -> list[str]:
            try:
                return [f"{folder}/{name}" for name in await self.client.children(folder)]
            except NoNode:
                return []

        folders = [folder_of(it.code.name, it.number, RECEIPTS) for it in self._held()]
        return [path for paths in await asyncio.gather(*map(listed, folders)) for path in paths]

    async def _expire(self, receipts: list[str], began_ms: int) -> None:
        """Delete those that ``advance`` has first seen long enough ago."""
        seen = self._calendar.receipts
        for path in receipts:
            if seen.setdefault(path, began_ms) + KEEP_MS < self._calendar.held_ms:
                del seen[path]
                with suppress(NoNode):
                    await self.client.delete(path)

    # ---- workers -------------------------------------------------------------------------------

    async def _connect(self, stack: AsyncExitStack) -> Client:
        # A long session, because a test may block its loop or stop in a debugger.
        client = await stack.enter_async_context(connect(self.hosts, session_timeout_ms=600_000))
        host: Any = host_of(client._engine, client._root)  # noqa: SLF001
        host.report = partial(self._report, host.report)
        host.cluster_date = ClusterDate(1 << 62)  # a test may mock its clock, but not the node's
        self._calendar.add(host)
        stack.callback(self._calendar.hosts.remove, host)
        return client

    def _report(
        self, log: Callable[..., None], text: str, error: BaseException | None = None
    ) -> None:
        self._reports.append((text, error))
        log(text, error)

    async def _start(self) -> None:
        if not self._count:
            return
        self._clients = [await self._connect(self._crew) for _ in range(self._count)]
        self._crew.push_async_callback(self._abort)
        for client in self._clients:
            self.workers.append(await self._make(client).open())
        first, owners = self.workers[0].core, dict[tuple[str, int], str]()
        for code in first.codes:
            group = [(each.address, code.version) for each in self.workers]
            shares = owners_of(code.name, group, first.store.partitions[code.name])
            owners |= {(code.name, number): owner for number, owner in enumerate(shares)}
        async with asyncio.timeout(TIMEOUT_MS / 1000):
            while owners != {(it.code.name, it.number): it.address for it in self._held()}:
                await asyncio.sleep(5 * _POLL_SECONDS)

    async def _abort(self) -> None:
        workers, self.workers = self.workers, []
        for each in workers:
            each.abort()
        for each in workers:
            with suppress(QuorateError):
                await each.wait()

    def _held(self) -> Iterator[Partition]:
        for each in self.workers:
            if each.core.failure is not None:
                raise each.core.failure
            yield from (it for it in each.core.partitions.values() if it.is_serving)

    # ---- waiting -------------------------------------------------------------------------------

    async def _run(self, until_ms: int) -> None:
        """Go from one due date to the next; past ``until_ms`` only to try a failed job again."""
        __tracebackhide__ = True
        first_ends: dict[tuple[Actor, str], int] = {}
        inboxes = await self._an_inbox_per_group()
        while True:
            await self._until_quiet(inboxes)
            dates = [it.wakeups.next_ms for it in self._held()] + [*self._jobs.dates_ms()]
            if self._calendar.held_ms < until_ms:
                dates.append(until_ms)
            elif not any(self._pauses()):
                return
            for actor, job, pause_ms, end_ms in self._pauses():
                has_run = first_ends.setdefault((actor, job), end_ms) != end_ms
                if has_run and pause_ms >= PAUSE_MS_MIN << (TRIES - 1):
                    own = [each for each in self._reports if each[0].startswith(f"{actor}.")][-2:]
                    reason = own[-1][0] if own else f"the record of {actor} cannot be read"
                    cause = own[0][1] if own else None
                    raise AssertionError(f"it has failed {TRIES} times: {reason}") from cause
            self._calendar.hold(min(filter(None, dates)))
            for each in self.workers:
                each.core.look_at_clock()

    def _pauses(self) -> Iterator[tuple[Actor, str, int, int]]:
        for it in self._held():
            for key, job, pause_ms, end_ms in it.wakeups.pauses():
                yield Actor(it.code.name, it.number, key), job, pause_ms, end_ms

    async def _an_inbox_per_group(self) -> list[str]:
        """A ``sync`` waits only for the events of its path's group."""
        if not self.workers:
            return []
        client, core = self._clients[0], self.workers[0].core
        inboxes = [
            folder_of(code.name, number, "inbox")
            for code in core.codes
            for number in range(core.store.partitions[code.name])
        ]
        return list({await client.group_of(path): path for path in inboxes}.values())

    async def _until_quiet(self, inboxes: list[str]) -> None:
        """A worker hears of a message before the reply to its next ``sync``, and may then list."""
        rounds = 0
        while rounds < 2:
            if any(self._busy()):
                rounds = 0
                await asyncio.sleep(_POLL_SECONDS)
                continue
            before = self._events()
            await asyncio.gather(*(client.sync(at) for client in self._clients for at in inboxes))
            rounds = rounds + 1 if before == self._events() and not any(self._busy()) else 0

    def _events(self) -> int:
        return sum(each.core.counts.total() for each in self.workers)

    def _busy(self) -> Iterator[str]:
        yield from self._jobs.busy()
        held, cores = list(self._held()), [each.core for each in self.workers[:1]]
        if len(held) < sum(it.store.partitions[code.name] for it in cores for code in it.codes):
            yield "a partition without a worker"
        for it in held:
            yield from (str(each.actor) for each in it.active.values() if not each.is_idle)
            next_ms = it.wakeups.next_ms
            if it.wakeups.has_due or (next_ms is not None and next_ms <= self._calendar.held_ms):
                yield str(it)


class _Calendar:
    """The date of some clients, and that of each receipt of an idempotency key, by its path."""

    def __init__(self) -> None:
        self.hosts: list[DriverHost] = []
        self.ahead_ms = self.held_ms = 0
        self.receipts: dict[str, int] = {}

    def date_ms(self) -> int:
        return self.held_ms or _wall_ms() + self.ahead_ms

    def add(self, host: DriverHost) -> None:
        self.hosts.append(host)
        self.hold(self.held_ms)

    def hold(self, date_ms: int) -> None:
        self.held_ms = date_ms
        for host in self.hosts:
            host.ahead_ms, host.held_ms = self.ahead_ms, date_ms

    def release(self) -> None:
        """Let it run on from where it was held."""
        self.ahead_ms = self.held_ms - _wall_ms()
        self.hold(0)


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000


def _worker(
    classes: Iterable[type], begun: set[str] | None, options: dict[str, Any], client: Client
) -> Worker:
    made: Any = worker(client, classes, **options)
    made._settings = made._settings._replace(quiet_ms=1)  # noqa: SLF001 - nobody else will join
    if begun is not None:
        for kind in made._kinds:  # noqa: SLF001
            kind.instance = partial(_RunsTwice, kind, begun)
    return made  # type: ignore[no-any-return]


class _RunsTwice(Instance):
    """Reports a conflict after a job's first run. Joined commands run again with their caller."""

    def __init__(self, kind: Kind, begun: set[str]) -> None:
        super().__init__(kind)
        self._begun = begun

    def command(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        def discard(_: Outcome) -> None:
            run.restart()
            done(Outcome(b"", reason="its first run was discarded"))

        if run.job.joint is not None or run.job.id in self._begun:
            return super().command(state, run, done)
        self._begun.add(run.job.id)
        return super().command(state, run, discard)
