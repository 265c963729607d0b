"""What a client of the ``groups`` workload does for each step, as a program on the public Client.

Every call goes into the ledger before it is sent, and gets the outcome that the client reports.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from quorate.client.errors import NodeExists, NoNode
from quorate.client.recipes.hold import Hold
from quorate.client.snapshot import Snapshot
from quorate.client.transaction import Transaction
from quorate.client.values import OPEN_ACL, EventKind, Znode
from quorate.client.watch import Watch
from quorate.errors import OutcomeUnknown, UsageError
from quorate.lab.simulation.checks.group_history import ABSENT, PRESENT, Call, presence
from quorate.lab.simulation.checks.groups import Watcher
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.model.clocks import DRIFT_PPM_MAX
from quorate.lab.simulation.workloads.groups.namespace import Namespace, balance_in
from quorate.lab.simulation.workloads.groups.plain_client import PlainClient
from quorate.lab.simulation.workloads.groups.steps import SPREAD_PATHS, group_among
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.protocol.shards import RANGES

WAIT_MS: Final = 1_000
"""How long a program waits for a lock, or for the answers to a ZooKeeper client."""

RETRY_US: Final = 50 * MS


class Program:
    """The program of one process. Its methods without a docstring are the verbs of steps.

    Args:
        patience_us: every call's own timeout; 0: none.
    """

    def __init__(self, process: ClientProcess, space: Namespace, patience_us: int = 0) -> None:
        self.process, self.client, self.space = process, process.client, space
        self._ledger = space.ledger
        self._timeout_ms = patience_us // MS if patience_us else None
        self._done: Callable[[str], None] | None = None
        self._options: dict[str, int] = {}
        self._last: Call | None = None  # that succeeded
        self._seen_at = 0  # it has seen all that had returned before this position
        self._plain_clients: dict[int, PlainClient] = {}

    def begin(self, step: ParsedStep, done: Callable[[str], None]) -> None:
        """Carry out a step in a new task; ``done`` gets the answer."""
        arguments = [int(name) if name.isdigit() else self.space.path(name) for name in step.names]

        async def perform() -> None:
            try:
                answer = await getattr(self, f"_{step.verb}")(*arguments)
            except CALL_ERRORS as error:
                answer = f"{type(error).__name__}: {error}"
            if self.process.died_us is None:
                self.end_step("done" if answer is None else str(answer))

        self._options, self._done = step.options, done
        self.process.spawn(perform)

    @property
    def is_busy(self) -> bool:
        """Whether a step is in progress."""
        return self._done is not None

    def end_step(self, answer: str) -> None:
        """Report the answer of the step in progress, if there is one."""
        done, self._done = self._done, None
        if done is not None:
            done(answer)

    async def _think(self) -> None:
        """Let the step's ``think`` time pass."""
        if "think" in self._options:
            await sleep(self._options["think"])

    # ---- the ledger ----------------------------------------------------------------------------

    def _begin_call(self, *, is_plain_read: bool = False) -> Call:
        """Record the invocation of a call. A plain read may be stale, within the client's order."""
        call = self._ledger.begin(self.process.name)
        if is_plain_read:
            call.since, call.after = self._seen_at, self._last
        return call

    def _end_call(self, call: Call, error: Exception | None = None) -> None:
        """Record that a call has returned, or has raised ``error``."""
        is_unknown = isinstance(error, OutcomeUnknown)
        self._ledger.end(call, outcome=None if is_unknown else error is None)
        self.space.counts["unknown"] += is_unknown
        if call.outcome:
            self.space.counts["acknowledged" if call.writes else "reads"] += 1
            self._last = call
            if call.since is None:
                self._seen_at = max(self._seen_at, call.number)

    @contextmanager
    def _recorded(self, path: str = "", *, is_plain_read: bool = False) -> Iterator[Call]:
        """Record a block as one call. If it writes ``path``, a refusal counts as a read of it."""
        call = self._begin_call(is_plain_read=is_plain_read)
        try:
            yield call
        except CALL_ERRORS as error:
            self._end_call(call, error)
            if path and isinstance(error, NoNode | NodeExists):
                found = PRESENT if isinstance(error, NodeExists) else ABSENT
                self._ledger.note_read(call, presence(path), found)
            raise
        self._end_call(call)

    # ---- plain calls ---------------------------------------------------------------------------

    async def _setup(self) -> None:
        client, znodes = self.client, self.space.first_data.items()
        await _all(*(_insist(client.spread, path) for path in SPREAD_PATHS))
        await _all(*(_insist(client.create, path, data.encode()) for path, data in znodes))

    async def _get(self, path: str) -> str:
        with self._recorded(is_plain_read=True) as call:
            return await _read(self.client.get, call, path, timeout_ms=self._timeout_ms)

    async def _balance(self, path: str) -> int:
        return balance_in(await self._get(path))

    async def _sync(self, path: str) -> str:
        with self._recorded() as call:
            await self.client.sync(path, timeout_ms=self._timeout_ms)
            return await _read(self.client.get, call, path, timeout_ms=self._timeout_ms)

    async def _list(self, parent: str) -> str:
        # A listing is not atomic: it is one read for each child.
        calls = [self._begin_call(is_plain_read=True) for _ in self.space.children_of(parent)]
        names = await _children(self.client.children, parent, timeout_ms=self._timeout_ms)
        reads = self.space.check_listing(parent, names)
        for call, register in zip(calls, reads, strict=True):
            call.reads[register] = reads[register]
            self._ledger.end(call)
        self.space.counts["listings"] += 1
        return " ".join(names)

    async def _set(self, *paths: str, under: tuple[str, int] | None = None) -> None:
        calls: dict[str, list[Call]] = {path: [] for path in paths}

        async def write(path: str) -> None:
            with self._recorded(path) as call:
                calls[path].append(call)
                if under is not None:  # only the block guards it
                    self.space.checker.on_guarded(call, *under)
                await self.client.set(path, call.put(path), timeout_ms=self._timeout_ms)

        try:
            await _all(*map(write, paths))
        finally:
            for same_path in calls.values():
                self.space.checker.pipelined_writes_keep_their_order(same_path)

    async def _create(self, path: str, *, ephemeral: bool = False) -> None:
        with self._recorded(path) as call:
            data = call.put(path, is_new=True)
            await self.client.create(path, data, ephemeral=ephemeral, timeout_ms=self._timeout_ms)

    async def _ephemeral(self, path: str) -> None:
        await self._create(path, ephemeral=True)

    async def _delete(self, path: str) -> None:
        with self._recorded(path) as call:
            call.remove(path)
            await self.client.delete(path, timeout_ms=self._timeout_ms)

    async def _update(self, path: str) -> None:
        znode = await self.client.get(path, timeout_ms=self._timeout_ms)
        await self._think()
        with self._recorded() as call:
            call.reads[path], data = znode.data.decode(), call.put(path)
            await self.client.set(path, data, if_unchanged=znode, timeout_ms=self._timeout_ms)

    async def _both(self, *paths: str) -> None:
        with self._recorded() as call:
            async with self.client.transaction(timeout_ms=self._timeout_ms) as txn:
                for path in dict.fromkeys(paths):
                    txn.set(path, call.put(path))

    async def _race(self, *paths: str) -> None:
        async def set_each() -> None:
            await self._think()
            await self._set(*dict.fromkeys(paths))

        await _all(self._both(*paths), set_each())

    async def _place(self, path: str, group: int) -> str | None:
        group = group_among(group, self.space.groups)
        return await _refusal(self.client.place(path, group=group, timeout_ms=self._timeout_ms))

    async def _spread(self, path: str) -> str | None:
        return await _refusal(self.client.spread(path, timeout_ms=self._timeout_ms))

    async def _move(self, path: str, group: int, third: int) -> str | None:
        ranges, group = range(third % 3, RANGES, 3), group_among(group, self.space.groups)
        move = self.client.move(path, group=group, ranges=ranges, timeout_ms=self._timeout_ms)
        return await _refusal(move)

    async def _gather(self, path: str) -> None:
        """End a spread."""
        await self._recall(path, range(RANGES))

    async def _recall(self, path: str, ranges: range | None = None) -> None:
        """Cancel a move or a spread, or else remove a pin."""
        group = await self.client.group_of(path, timeout_ms=self._timeout_ms)
        await _refusal(
            self.client.move(path, group=group, ranges=ranges, timeout_ms=self._timeout_ms)
        )

    async def _protect(self, path: str, *hosts: int) -> None:
        further = [OPEN_ACL[0]._replace(scheme="ip", id=f"10.3.0.{it % 256}") for it in hosts]
        await self.client.set_acl(path, (*OPEN_ACL, *further), timeout_ms=self._timeout_ms)

    async def _watch(self, path: str) -> None:
        recursive = "flat" not in self._options
        watch = self.client.watch(path, recursive=recursive)
        try:
            # Both register the watch, but only `skip` takes a timeout.
            await (watch.skip(timeout_ms=self._timeout_ms) if self._timeout_ms else watch.open())
        except BaseException:
            await watch.close()
            raise
        watcher = Watcher(self.process, path, recursive, self._ledger.now())
        self.space.watchers.append(watcher)
        self.process.spawn(self._follow, watch, watcher)

    async def _follow(self, watch: Watch, watcher: Watcher) -> None:
        """Check and record the events of a watch, until the client is closed."""
        async with watch:
            async for event in watch:
                if event.kind is EventKind.MISSED:
                    self.space.counts["watches_missed"] += 1
                    watcher.owed_from = self._ledger.now()
                    continue
                self.space.counts["events"] += 1
                if event.path in self._ledger.paths and event.kind is not EventKind.CHILDREN:
                    self.space.checker.watches_report_only_changes(watcher, event)
                watcher.events.add(event)
        watcher.owed_from = None

    async def _zookeeper(self, group: int, *paths: str) -> None:
        group, answered = group_among(group, self.space.groups), asyncio.Event()
        client = self._plain_clients.get(group)
        if client is None or client.is_closed:
            client = self._plain_clients[group] = PlainClient(self.process, self.space, group)
        client.pipeline(paths, answered.set)
        try:
            async with asyncio.timeout(WAIT_MS / 1_000):
                await answered.wait()
        except TimeoutError:
            client.close()

    # ---- snapshots -----------------------------------------------------------------------------

    async def _snapshot(self, *parents: str) -> int:
        space, timeout_ms = self.space, self._timeout_ms
        paths = [*space.first_data, *(p for it in parents for p in space.children_of(it).values())]
        with self._recorded() as call:
            if age_ms := self._options.get("age", 0) // MS:
                await sleep((age_ms + 1) * MS)  # so that any young enough cut lies within the call
            async with self.client.snapshot(max_age_ms=age_ms, timeout_ms=timeout_ms) as snapshot:
                entered, cut = self._ledger.now(), snapshot._view.cut  # noqa: SLF001
                assert cut is not None
                space.cuts.add(cut.number)
                await self._think()
                for parent in parents:
                    call.reads |= await self._list_in(snapshot, parent)
                await _all(*(_read(snapshot.get, call, it, timeout_ms=timeout_ms) for it in paths))
        call.returned = entered  # the reads must show no later write
        space.counts["snapshots_read"] += 1
        return space.check_sum(call)

    async def _list_in(self, snapshot: Snapshot, parent: str) -> dict[str, str]:
        """Check a snapshot's listing of ``parent``, and return the listing as reads."""
        names, znode, count = await _all(
            _children(snapshot.children, parent, timeout_ms=self._timeout_ms),
            snapshot.get(parent, timeout_ms=self._timeout_ms),
            snapshot.count(parent, timeout_ms=self._timeout_ms),
        )
        reads = self.space.check_listing(parent, names)
        self.space.checker.stats_count_the_children(parent, names, znode, count)
        return reads

    async def _drift(self, group: int) -> None:
        for host in self.space.clusters[group_among(group, self.space.groups) - 1].hosts.values():
            host.clock.drift(-DRIFT_PPM_MAX if "slow" in self._options else DRIFT_PPM_MAX)

    # ---- transactions --------------------------------------------------------------------------

    async def _transact(
        self, function: Callable[[Transaction, Call], Awaitable[None]], under: Hold | None = None
    ) -> Call:
        """Record each run of ``function`` by ``Client.transact`` as a call; return the last."""
        calls: list[Call] = []

        async def run(txn: Transaction) -> None:
            if calls:  # a rerun tells the program that the run before it has not happened
                self._ledger.end(calls[-1], outcome=False)
                self.space.counts["reruns"] += 1
            calls.append(self._begin_call())
            try:
                await function(txn, calls[-1])
            except AssertionError as violation:
                self.process.fail(violation)  # `transact` drops the error of a run with stale reads
                raise

        try:
            await self.client.transact(run, under=under, timeout_ms=self._timeout_ms)
        except CALL_ERRORS as error:
            self._end_call(calls[-1], error)
            raise
        self._end_call(calls[-1])
        return calls[-1]

    async def _write_cell(self, txn: Transaction, call: Call, path: str) -> None:
        """Write a cell, then think. The write is blind, unless the cell may have to be created."""
        is_blind = path in self.space.first_data or path in self._ledger.ephemerals
        is_new = not is_blind and await _read(txn.get, call, path) == ABSENT
        (txn.create if is_new else txn.set)(path, call.put(path, is_new=is_new))
        await self._think()

    async def _transfer(self, source: str, target: str, amount: int) -> None:
        async def transfer(txn: Transaction, call: Call) -> None:
            balances = {it: balance_in(await _read(txn.get, call, it)) for it in (source, target)}
            balances[source] -= amount
            balances[target] += amount
            for path, balance in balances.items():
                txn.set(path, call.put(path, balance))

        await self._transact(transfer)

    async def _audit(self) -> int:
        async def audit(txn: Transaction, call: Call) -> None:
            for path in self.space.accounts:
                await _read(txn.get, call, path)

        return self.space.check_sum(await self._transact(audit))

    async def _copy(self, source: str, target: str) -> None:
        async def copy(txn: Transaction, call: Call) -> None:
            await _read(txn.get, call, source)
            await self._write_cell(txn, call, target)

        await self._transact(copy)

    async def _toggle(self, path: str, target: str) -> None:
        async def toggle(txn: Transaction, call: Call) -> None:
            is_absent = await _read(txn.get, call, path) == ABSENT
            if path != target and is_absent:
                txn.create(path, call.put(path, is_new=True))
            elif path != target:
                call.remove(path)
                txn.delete(path)
            await self._write_cell(txn, call, target)

        await self._transact(toggle)

    async def _census(self, parent: str, target: str) -> None:
        seen: dict[Call, tuple[list[str], Znode | None]] = {}

        async def census(txn: Transaction, call: Call) -> None:
            znode = await txn.get(parent) if "stat" in self._options else None
            names = await _children(txn.children, parent)
            call.reads |= self.space.check_listing(parent, names)
            seen[call] = names, znode
            await self._write_cell(txn, call, target)

        self.space.checker.stats_count_the_children(parent, *seen[await self._transact(census)])

    async def _lock(self, lock: str, path: str) -> str | None:
        work = self._write_locked(lock, path)
        # A folder may be spread, and then cannot serve as a lock.
        return await (_refusal(work) if lock in self.space.folders else work)

    async def _write_locked(self, lock: str, path: str) -> None:
        """Read and write a cell while holding a lock."""

        async def write(txn: Transaction, call: Call) -> None:
            self.space.checker.on_guarded(call, lock, hold.fence)
            await self._write_cell(txn, call, path)

        async with self.client.lock(lock, timeout_ms=WAIT_MS) as hold:
            self.space.counts["grants"] += 1
            self._seen_at = max(self._seen_at, self.space.released_at.get(lock, 0))
            try:
                await self._get(path)
                if "plain" in self._options:
                    await self._think()
                    await self._set(path, under=(lock, hold.fence))
                else:
                    await self._transact(write, hold)
            finally:
                if hold.is_sure:
                    self.space.released_at[lock] = self._ledger.now()


async def _all(*calls: Awaitable[Any]) -> list[Any]:
    """Start calls in order and wait for all. If some fail, an unexpected error takes priority."""
    results = await asyncio.gather(*calls, return_exceptions=True)
    if errors := [each for each in results if isinstance(each, BaseException)]:
        raise min(errors, key=lambda error: isinstance(error, CALL_ERRORS))
    return results


async def _insist(method: Callable[..., Awaitable[object]], *arguments: object) -> None:
    """Repeat a call until it succeeds, or finds that an earlier attempt has created its znode."""
    while True:
        with suppress(*CALL_ERRORS):
            with suppress(NodeExists):
                await method(*arguments)
            return
        await sleep(RETRY_US)


async def _read(get: Callable[..., Awaitable[Znode]], call: Call, path: str, **options: Any) -> str:
    """Read a znode with ``get``; record and return its data, or ``ABSENT``."""
    try:
        return call.reads.setdefault(path, (await get(path, **options)).data.decode())
    except NoNode:
        return call.reads.setdefault(path, ABSENT)


async def _children(
    children: Callable[..., Awaitable[list[str]]], parent: str, **options: Any
) -> list[str]:
    """List a znode that no step deletes."""
    try:
        return await children(parent, **options)
    except NoNode:
        raise AssertionError(f"{parent} is missing") from None


async def _refusal(call: Awaitable[None]) -> str | None:
    """Wait for a call that the shard map may not allow; return the reason if it is refused."""
    try:
        await call
    except UsageError as error:
        return str(error)
    return None
