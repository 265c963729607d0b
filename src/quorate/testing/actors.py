"""Workers in a test's event loop, with a date that the test moves: ``quorate_actors``.

The date runs in real time, except within ``advance`` and ``settle``. There it stands still while
anything runs, so a slow machine skips no occurrence of a reminder.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any, Final, Self, cast

from quorate.actors.core.method_run import Done, MethodRun, Outcome
from quorate.actors.core.wakeups import PAUSE_MS_MIN
from quorate.actors.core.worker import WorkerCore
from quorate.actors.instance import Instance, Kind
from quorate.actors.serving import Worker, worker
from quorate.client import Client, connect
from quorate.client.config.address import Duration, from_timedelta, positive
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.receipts import KEEP_MS
from quorate.errors import QuorateError, UsageError
from quorate.protocol.actor_layout import Actor, owners_of
from quorate.protocol.actor_records import State
from quorate.testing.jobs import DatedJobs
from quorate.testing.workers import Calendar, Class, DatedWorker, Look

TRIES: Final = 5
"""A message or a reminder that fails so often in a row fails the test."""
TIMEOUT_MS: Final = 60_000
_POLL_SECONDS: Final = 0.001


class QuorateActors:
    """The value of the ``quorate_actors`` fixture. Its blocks share the node and the date."""

    def __init__(self, hosts: str) -> None:
        self._hosts, self._calendar = hosts, Calendar(hosts)

    def __call__(
        self,
        classes: Iterable[type] = (),
        workers: int = 1,
        runs_twice: bool = False,
        **options: Any,
    ) -> Actors:
        """Run actors: ``async with quorate_actors([Account]) as actors:``.

        Args:
            classes: of the actors; none if the application has its own worker, or only jobs.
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
        self, hosts: str, calendar: Calendar, make: Callable[[Client], Worker], count: int
    ) -> None:
        self.hosts, self._calendar, self._make, self._count = hosts, calendar, make, count
        self.workers: list[Worker] = []
        self._busy: list[str] = []
        self._jobs = DatedJobs(hosts, calendar.date_ms)
        self._is_open = False
        self._stack, self._crew = AsyncExitStack(), AsyncExitStack()

    async def __aenter__(self) -> Self:
        self._calendar.open()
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
                receipts = await self._receipts() if given else {}
                await self._run(until_ms)
                await self._expire(receipts, began_ms)
        except TimeoutError:
            left_ms = until_ms - self._calendar.held_ms
            reason = f"{left_ms:,} ms are left to advance" if left_ms > 0 else "it may never end"
            raise AssertionError(
                f"the actors still have work after timeout_ms={timeout_ms:g}, and {reason}; "
                f"busy: {', '.join(self._busy[:5]) or 'none at this moment'}"
            ) from None
        finally:
            self._calendar.release()

    # ---- idempotency keys, whose TTLs do not follow the date -----------------------------------

    async def _receipts(self) -> dict[tuple[str, str], DatedWorker]:
        """By chroot and path, each with a worker that can delete it."""
        workers = {
            (it.root, *(c.name for c in it.core.codes)): it for it in self._calendar.workers()
        }
        return {(it.root, path): it for it in workers.values() for path in await it.receipts()}

    async def _expire(self, receipts: dict[tuple[str, str], DatedWorker], began_ms: int) -> None:
        """Delete those that ``advance`` has first seen long enough ago."""
        seen = self._calendar.receipts
        for place, each in receipts.items():
            is_old = seen.setdefault(place, began_ms) + KEEP_MS < self._calendar.held_ms
            if is_old and not each.core.is_over:
                del seen[place]
                await each.delete(place[1])

    # ---- workers -------------------------------------------------------------------------------

    async def _connect(self, stack: AsyncExitStack) -> Client:
        # A long session, because a test may block its loop or stop in a debugger.
        return await stack.enter_async_context(connect(self.hosts, session_timeout_ms=600_000))

    async def _start(self) -> None:
        if not self._count:
            return
        clients = [await self._connect(self._crew) for _ in range(self._count)]
        self._crew.push_async_callback(self._abort)
        for client in clients:
            self.workers.append(await self._make(client).open())
        first = self.workers[0].core
        async with asyncio.timeout(TIMEOUT_MS / 1000):
            for code in first.codes:
                while not _is_shared_out((first.host.root, code.name), await self._looks()):
                    await asyncio.sleep(5 * _POLL_SECONDS)

    async def _abort(self) -> None:
        workers, self.workers = self.workers, []
        for each in workers:
            each.abort()
        for each in workers:
            with suppress(QuorateError):
                await each.wait()

    async def _looks(self) -> list[Look]:
        """At all workers of this process on the node, also those of the application."""
        for each in self.workers:
            if each.core.failure is not None:
                raise each.core.failure
        return [await each.look() for each in self._calendar.workers()]

    # ---- waiting -------------------------------------------------------------------------------

    async def _run(self, until_ms: int) -> None:
        """Go from one due date to the next; past ``until_ms`` only to try a failed job again."""
        __tracebackhide__ = True
        first_ends: dict[tuple[Actor, str], int] = {}
        inboxes: dict[WorkerCore, list[str]] = {}
        while True:
            looks = await self._until_quiet(inboxes)
            dates = [*(date for it in looks for date in it.dates_ms), *self._jobs.dates_ms()]
            pauses = [pause for it in looks for pause in it.pauses]
            if self._calendar.held_ms < until_ms:
                dates.append(until_ms)
            elif not pauses:
                return
            for actor, job, pause_ms, end_ms in pauses:
                has_run = first_ends.setdefault((actor, job), end_ms) != end_ms
                if has_run and pause_ms >= PAUSE_MS_MIN << (TRIES - 1):
                    reports = list(self._calendar.reports)
                    own = [each for each in reports if each[0].startswith(f"{actor}.")][-2:]
                    reason = own[-1][0] if own else f"the record of {actor} cannot be read"
                    cause = own[0][1] if own else None
                    raise AssertionError(f"it has failed {TRIES} times: {reason}") from cause
            self._calendar.hold(min(filter(None, dates)))
            for each in self._calendar.workers():
                await each.look_at_clock()

    async def _until_quiet(self, inboxes: dict[WorkerCore, list[str]]) -> list[Look]:
        """A worker hears of a message before the reply to its next ``sync``, and may then list."""
        rounds, events = 0, -1
        while True:
            looks = await self._looks()
            self._busy = [*self._jobs.busy(), *_work_in(looks)]
            before, events = events, -1 if self._busy else sum(it.events for it in looks)
            rounds = rounds + 1 if events == before != -1 else 0
            if rounds == 2:
                return looks
            if self._busy:
                await asyncio.sleep(_POLL_SECONDS)
            else:
                workers = self._calendar.workers()
                await asyncio.gather(*(it.sync(inboxes.setdefault(it.core, [])) for it in workers))


def _work_in(looks: list[Look]) -> Iterator[str]:
    held = {place for it in looks for place in it.held}
    for cls, (_, count) in {cls: it for look in looks for cls, it in look.classes.items()}.items():
        if any((cls, number) not in held for number in range(count)):
            yield f"a partition of {cls[1]} without a worker in this process"
    for look in looks:
        yield from look.busy


def _is_shared_out(cls: Class, looks: list[Look]) -> bool:
    """Whether each partition of a class is with the worker that will keep it."""
    own = [it for it in looks if cls in it.classes]
    group = [(it.address, it.classes[cls][0]) for it in own]
    owners = owners_of(cls[1], group, max(it.classes[cls][1] for it in own))
    held = {number: it.address for it in own for other, number in it.held if other == cls}
    return held == dict(enumerate(owners))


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
