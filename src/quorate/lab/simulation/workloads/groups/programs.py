"""What a client of the ``groups`` workload does for each step, with quorate's own client.

A program is a generator. It yields whenever it waits, and is resumed after anything that may have
ended the wait. Every call goes into the ledger before it is sent.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, TypeAlias, TypeVar

from quorate.client.core import cuts, requests
from quorate.client.core.contender import ContenderCore
from quorate.client.core.draft import Draft, Reruns
from quorate.client.core.participant import Stage
from quorate.client.core.requests import Request
from quorate.client.core.routing.messages import reshard
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import Conflict, NodeExists, NoNode
from quorate.client.values import OPEN_ACL, EventKind, Znode
from quorate.errors import DidNotHappen, OutcomeUnknown, QuorateError, UsageError
from quorate.lab.simulation.checks.group_history import ABSENT, PRESENT, Call, presence
from quorate.lab.simulation.checks.groups import Watcher
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.clocks import DRIFT_PPM_MAX
from quorate.lab.simulation.workloads.groups.namespace import Namespace, balance_in
from quorate.lab.simulation.workloads.groups.plain_client import PlainClient
from quorate.lab.simulation.workloads.groups.steps import SPREAD_PATHS, GroupStep, group_among
from quorate.protocol.groups import SPREAD
from quorate.protocol.shards import RANGES
from quorate.protocol.zookeeper import ANY_VERSION

T = TypeVar("T")
Waits: TypeAlias = Generator[None, None, T]
Function: TypeAlias = Callable[["_Change"], Waits[None]]

WAIT_US: Final = 1_000 * MS
"""For a lock, for a plain client's answers, and for all runs of a transaction's function."""

RETRY_US: Final = 50 * MS
_ERRORS: Final = (DidNotHappen, OutcomeUnknown)


class Program:
    """The program of one process. Its methods without a docstring are the verbs of steps.

    Args:
        patience_us: every call's own timeout; 0: none.
    """

    def __init__(self, process: ClientProcess, space: Namespace, patience_us: int = 0) -> None:
        self.process, self.space = process, space
        self._ledger, self._patience_us = space.ledger, patience_us
        self._steps: Waits[object] | None = None
        self._done: Callable[[str], None] = lambda _answer: None
        self._options: dict[str, int] = {}
        self._last: Call | None = None  # that succeeded
        self._seen_at = 0  # it has seen all that had returned before this position
        self._plain_clients: dict[int, PlainClient] = {}

    def begin(self, step: GroupStep, done: Callable[[str], None]) -> None:
        """Carry out a step; ``done`` gets the answer."""
        arguments = [int(name) if name.isdigit() else self.space.path(name) for name in step.names]
        self._options, self._done = step.options, done
        self._steps = getattr(self, f"_{step.verb}")(*arguments)
        self._wake()

    @property
    def is_busy(self) -> bool:
        """Whether a step is in progress."""
        return self._steps is not None

    def abandon(self) -> None:
        """End the step of a process that has died."""
        if self._steps is not None:
            self._steps = None
            self._done("the process has died")

    # ---- waiting -------------------------------------------------------------------------------

    def _wake(self, delay_us: int = 0) -> None:
        self.process.after(delay_us, self._resume)

    def _resume(self) -> None:
        if self._steps is None:
            return
        try:
            next(self._steps)
        except StopIteration as stop:
            answer = "done" if stop.value is None else str(stop.value)
        except _ERRORS as error:
            answer = _described(error)
        else:
            return
        self._steps = None
        self._done(answer)

    def _wait(self, duration_us: int, is_over: Callable[[], bool] = lambda: False) -> Waits[None]:
        world = self.space.world
        end_us = world.now_us + duration_us
        self._wake(duration_us)
        while world.now_us < end_us and not is_over():
            yield

    def think(self) -> Waits[None]:
        """Let the step's ``think`` time pass."""
        if "think" in self._options:
            yield from self._wait(self._options["think"])

    def _ask_all(self, *asked: Request[Any]) -> Waits[list[Any]]:
        """Send requests without waiting for answers, and return the value or error of each."""
        results: dict[Request[Any], Any] = {}

        def finish(request: Request[Any], value: Any, error: Exception | None) -> None:
            assert request not in results, f"{request} is finished twice"
            results[request] = value if error is None else error
            self._wake()

        def time_out(request: Request[Any]) -> None:
            if request not in results:
                self.process.front.now_ms = self.space.world.now_ms
                self.process.front.time_out(request)

        for request in asked:
            if self._patience_us:
                request.due_ms = self.space.world.now_ms + self._patience_us // MS
                self.process.after(self._patience_us, partial(time_out, request))
            self.process.call(request, partial(finish, request))
            if request is asked[0] and len(asked) > 1:
                yield from self.think()
        while len(results) < len(asked):
            yield
        return [results[request] for request in asked]

    def ask(self, request: Request[T]) -> Waits[T | None]:
        """Send a read; None for ``NoNode``, and any other error is raised."""
        (result,) = yield from self._ask_all(request)
        if isinstance(result, NoNode):
            return None
        return _value(result)  # type: ignore[no-any-return]

    # ---- the ledger ----------------------------------------------------------------------------

    def _begin_call(self, *, is_plain_read: bool = False) -> Call:
        call = self._ledger.begin(self.process.name)
        if is_plain_read:
            call.since, call.after = self._seen_at, self._last
        return call

    def _end_call(self, call: Call, result: object = None) -> None:
        is_unknown = isinstance(result, OutcomeUnknown)
        self._ledger.end(call, outcome=None if is_unknown else not isinstance(result, Exception))
        self.space.counts["unknown"] += is_unknown
        if call.outcome:
            self.space.counts["acknowledged" if call.writes else "reads"] += 1
            self._last = call
            if call.since is None:
                self._seen_at = max(self._seen_at, call.number)

    def _write(self, call: Call, request: Request[Any]) -> Waits[None]:
        (result,) = yield from self._ask_all(request)
        self._end_write(call, request, result)
        _value(result)

    def _end_write(self, call: Call, request: Request[Any], result: object) -> None:
        self._end_call(call, result)
        if request.path and isinstance(result, NoNode | NodeExists):
            found = PRESENT if isinstance(result, NodeExists) else ABSENT
            self._ledger.note_read(call, presence(request.path), found)

    # ---- plain calls ---------------------------------------------------------------------------

    def _setup(self) -> Waits[None]:
        first = {path: data.encode() for path, data in self.space.first_data.items()}
        for make, paths in (
            (lambda path: _create(path, b""), SPREAD_PATHS),
            (lambda path: reshard(path.encode(), path, SPREAD), SPREAD_PATHS),
            (lambda path: _create(path, first[path]), tuple(first)),
        ):
            left = list(paths)
            while left:
                results = yield from self._ask_all(*map(make, left))
                left = [path for path, each in zip(left, results, strict=True) if _failed(each)]
                if left:
                    yield from self._wait(RETRY_US)

    def _get(self, path: str) -> Waits[str]:
        call = self._begin_call(is_plain_read=True)
        znode = yield from self.ask(requests.get(path.encode(), path))
        call.reads[path] = _text(znode)
        self._end_call(call)
        return _text(znode)

    def _balance(self, path: str) -> Waits[int]:
        return balance_in((yield from self._get(path)))

    def _sync(self, path: str) -> Waits[str]:
        call = self._begin_call()
        yield from self.ask(requests.sync(path.encode(), path))
        call.reads[path] = _text((yield from self.ask(requests.get(path.encode(), path))))
        self._end_call(call)
        return call.reads[path]

    def _list(self, parent: str) -> Waits[str]:
        # A listing is not atomic: it is one read for each child.
        children = self.space.children_of(parent)
        calls = {name: self._begin_call(is_plain_read=True) for name in children}
        names = yield from self.ask(requests.children(parent.encode(), parent))
        self.check_listing(parent, names)
        for name, call in calls.items():
            call.reads[presence(children[name])] = PRESENT if name in (names or ()) else ABSENT
            self._ledger.end(call)
        self.space.counts["listings"] += 1
        return " ".join(names or ())

    def check_listing(self, parent: str, names: list[str] | None) -> None:
        """Check what any listing must satisfy."""
        children, first = self.space.children_of(parent), self.space.first_data
        assert names is not None, f"{parent} is missing"
        lasting = [name for name, path in children.items() if path in first]
        self.space.checker.listings_give_each_child_once(parent, names, lasting)

    def _set(self, *paths: str) -> Waits[None]:
        calls = [self._begin_call() for _ in paths]
        sets = [_set(path, call.put(path)) for path, call in zip(paths, calls, strict=True)]
        results = yield from self._ask_all(*sets)
        for call, request, result in zip(calls, sets, results, strict=True):
            self._end_write(call, request, result)
        for path in paths:
            same = [call for call in calls if path in call.writes]
            self.space.checker.pipelined_writes_keep_their_order(same)
        _value(results[-1])

    def _create(self, path: str, *, ephemeral: bool = False) -> Waits[None]:
        call = self._begin_call()
        yield from self._write(call, _create(path, call.put(path, is_new=True), ephemeral))

    def _ephemeral(self, path: str) -> Waits[None]:
        return self._create(path, ephemeral=True)

    def _delete(self, path: str) -> Waits[None]:
        call = self._begin_call()
        call.remove(path)
        return self._write(call, requests.delete(path.encode(), path, None))

    def _update(self, path: str) -> Waits[None]:
        znode = yield from self.ask(requests.get(path.encode(), path))
        yield from self.think()
        if znode is not None:
            change = _Change(self, self._begin_call())
            change.call.reads[path] = _text(znode)
            change.set(path, if_unchanged=znode)
            yield from self._write(change.call, change.draft.multi(None))

    def _both(self, *paths: str) -> Waits[None]:
        call = self._begin_call()
        sets = [_set(path, call.put(path)) for path in dict.fromkeys(paths)]
        return self._write(call, requests.Multi(sets))

    def _race(self, *paths: str) -> Waits[None]:
        whole, calls = self._begin_call(), {path: self._begin_call() for path in paths}
        asked: list[Request[Any]] = [
            requests.Multi([_set(path, whole.put(path)) for path in calls])
        ]
        asked += [_set(path, call.put(path)) for path, call in calls.items()]
        results = yield from self._ask_all(*asked)
        for call, result in zip((whole, *calls.values()), results, strict=True):
            self._end_call(call, result)

    def _place(self, path: str, group: int = SPREAD) -> Waits[object]:
        owner = group and group_among(group, self.space.groups)
        (result,) = yield from self._ask_all(reshard(path.encode(), path, owner))
        return str(result) if isinstance(result, UsageError) else _value(result)

    def _spread(self, path: str) -> Waits[object]:
        return self._place(path)

    def _move(self, path: str, group: int, third: int) -> Waits[object]:
        ranges, owner = bytes(range(third % 3, RANGES, 3)), group_among(group, self.space.groups)
        (result,) = yield from self._ask_all(reshard(path.encode(), path, owner, ranges))
        return str(result) if isinstance(result, UsageError) else _value(result)

    def _protect(self, path: str, *hosts: int) -> Waits[None]:
        further = [OPEN_ACL[0]._replace(scheme="ip", id=f"10.3.0.{it % 256}") for it in hosts]
        yield from self.ask(requests.set_acl(path.encode(), path, (*OPEN_ACL, *further), None))

    def _watch(self, path: str) -> Waits[None]:
        inbox = WatchInbox(path.encode(), 0, recursive="flat" not in self._options)
        watcher = Watcher(self.process, inbox)
        inbox.waiter = SimpleNamespace(done=bool, set_result=lambda _: self._on_events(watcher))
        try:
            yield from self.ask(self.process.front.watch(inbox, path))
        except _ERRORS:
            self.process.front.unwatch(inbox)
            raise
        watcher.owed_from = self._ledger.now()
        self.space.watchers.append(watcher)

    def _on_events(self, watcher: Watcher) -> None:
        while watcher.inbox.items:
            event = watcher.inbox.items.popleft()
            if event.kind is EventKind.MISSED:
                self.space.counts["watches_missed"] += 1
                watcher.owed_from = self._ledger.now()
                continue
            self.space.counts["events"] += 1
            if event.path in self._ledger.paths and event.kind is not EventKind.CHILDREN:
                self.space.checker.watches_report_only_changes(watcher, event)
            watcher.events.add(event)

    def _zookeeper(self, group: int, *paths: str) -> Waits[None]:
        group = group_among(group, self.space.groups)
        client = self._plain_clients.get(group)
        if client is None or client.is_closed:
            client = self._plain_clients[group] = PlainClient(self.process, self.space, group)
        client.pipeline(paths, self._wake)
        yield from self._wait(WAIT_US, lambda: client.is_idle)
        if not client.is_idle:
            client.close()

    # ---- snapshots -----------------------------------------------------------------------------

    def _snapshot(self, *parents: str) -> Waits[int]:
        space, call = self.space, self._begin_call()
        age_ms = self._options.get("age", 0) // MS
        if age_ms:  # so that whatever cut is young enough lies within this call
            yield from self._wait((age_ms + 1) * MS)
        cut = _value((yield from self._ask_all(cuts.of_all_groups(age_ms, None)))[0])
        returned = self._ledger.now()
        space.cuts.add(cut.number)
        yield from self.think()
        self._options = {}  # or it would think again between its reads
        reads: dict[str, str] = {}
        for parent in parents:
            reads |= yield from self._list_at(cut, parent)
        paths = [*space.first_data, *(p for it in parents for p in space.children_of(it).values())]
        znodes = yield from self._ask_at(cut, *(requests.get(it.encode(), it) for it in paths))
        call.reads = reads | {path: _text(znode) for path, znode in zip(paths, znodes, strict=True)}
        self._end_call(call)
        call.returned = returned
        space.counts["snapshots_read"] += 1
        return space.check_sum(call)

    def _list_at(self, cut: cuts.Cut, parent: str) -> Waits[dict[str, str]]:
        kinds = (requests.children, requests.get, requests.count)
        names, znode, count = yield from self._ask_at(
            cut, *(kind(parent.encode(), parent) for kind in kinds)
        )
        self.check_listing(parent, names)
        self.space.checker.stats_count_the_children(parent, names, znode, count)
        children = self.space.children_of(parent).items()
        return {presence(path): PRESENT if name in names else ABSENT for name, path in children}

    def _ask_at(self, cut: cuts.Cut, *reads: Request[Any]) -> Waits[list[Any]]:
        results = yield from self._ask_all(*(cuts.in_view(cut, read) for read in reads))
        return [None if isinstance(result, NoNode) else _value(result) for result in results]

    def _drift(self, group: int) -> Waits[None]:
        yield from ()
        for host in self.space.clusters[group_among(group, self.space.groups) - 1].hosts.values():
            host.clock.drift(-DRIFT_PPM_MAX if "slow" in self._options else DRIFT_PPM_MAX)

    # ---- transactions --------------------------------------------------------------------------

    def _transact(self, function: Function, hold: ContenderCore | None = None) -> Waits[Call]:
        """The loop of ``Client.transact``."""
        process, world = self.process, self.space.world
        reruns = Reruns(process.core.rng, world.now_ms, WAIT_US // MS)
        while True:
            change = _Change(self, self._begin_call())
            yield from function(change)
            multi = change.draft.multi(hold.guard() if hold else None)
            if hold:
                self.space.checker.on_guarded(change.call, hold.parent, hold.fence)
            (result,) = yield from self._ask_all(multi)
            self._end_call(change.call, result)
            if not isinstance(result, QuorateError) or not change.draft.is_stale(result):
                _value(result)
                return change.call
            self.space.counts["reruns"] += 1
            pause_ms = reruns.pause_ms(world.now_ms)
            if pause_ms is None:
                raise Conflict("what it read has changed each time")
            yield from self._wait(pause_ms * MS)

    def _transfer(self, source: str, target: str, amount: int) -> Waits[None]:
        def transfer(change: _Change) -> Waits[None]:
            balances = {}
            for path in (source, target):
                balances[path] = balance_in((yield from change.get(path)))
            balances[source] -= amount
            balances[target] += amount
            for path, balance in balances.items():
                change.set(path, balance)

        yield from self._transact(transfer)

    def _audit(self) -> Waits[int]:
        def audit(change: _Change) -> Waits[None]:
            for path in self.space.accounts:
                yield from change.get(path)

        return self.space.check_sum((yield from self._transact(audit)))

    def _copy(self, source: str, target: str) -> Waits[None]:
        def copy(change: _Change) -> Waits[None]:
            yield from change.get(source)
            yield from change.finish_with(target)

        yield from self._transact(copy)

    def _toggle(self, path: str, target: str) -> Waits[None]:
        def toggle(change: _Change) -> Waits[None]:
            is_absent = (yield from change.get(path)) == ABSENT
            if path != target:
                (change.create if is_absent else change.delete)(path)
            yield from change.finish_with(target)

        yield from self._transact(toggle)

    def _census(self, parent: str, target: str) -> Waits[None]:
        seen: list[tuple[list[str], Znode | None]] = []

        def census(change: _Change) -> Waits[None]:
            znode = (yield from change.read(parent)) if "stat" in self._options else None
            seen.append(((yield from change.children(parent)), znode))
            yield from change.finish_with(target)

        yield from self._transact(census)
        self.space.checker.stats_count_the_children(parent, *seen[-1])

    def _lock(self, lock: str, path: str) -> Waits[str]:
        hold = ContenderCore(lock)
        hold.observers.append(self._wake)
        self.process.enter(hold)
        yield from self._wait(WAIT_US, lambda: hold.stage is not Stage.WAITING)
        answer = "done" if hold.was_granted else "not granted"
        try:
            if hold.was_granted:
                yield from self._work_under(hold, path)
        except _ERRORS as error:
            answer = _described(error)
        if hold.is_sure(self.space.world.now_ms):
            self.space.released_at[lock] = self._ledger.now()
        self.process.front.leave(hold, self.space.world.now_ms)
        return answer

    def _work_under(self, hold: ContenderCore, path: str) -> Waits[None]:
        self.space.counts["grants"] += 1
        self._seen_at = max(self._seen_at, self.space.released_at.get(hold.parent, 0))
        yield from self._get(path)
        if "plain" in self._options:
            yield from self._set(path)
        else:
            yield from self._transact(lambda change: change.finish_with(path), hold)


class _Change:
    """One run of a transaction's function: the counterpart of ``Transaction``."""

    def __init__(self, program: Program, call: Call) -> None:
        self.call, self._program = call, program
        self.draft = Draft(program.process.core.traffic.request_bytes_max)

    def _learn(self, path: str, *, is_listing: bool) -> Waits[None]:
        request = self.draft.needs(path.encode(), path, is_listing)
        if request is not None:
            self.draft.learn(request, path.encode(), (yield from self._program.ask(request)))

    def read(self, path: str) -> Waits[Znode | None]:
        yield from self._learn(path, is_listing=False)
        return self.draft.znode(path.encode())

    def get(self, path: str) -> Waits[str]:
        return self.call.reads.setdefault(path, _text((yield from self.read(path))))

    def children(self, parent: str) -> Waits[list[str]]:
        yield from self._learn(parent, is_listing=True)
        names = self.draft.children(parent.encode())
        self._program.check_listing(parent, names)
        for name, path in self._program.space.children_of(parent).items():
            self.call.reads[presence(path)] = PRESENT if name in (names or ()) else ABSENT
        return names or []

    def finish_with(self, path: str) -> Waits[None]:
        """Write a cell; blindly, unless it may have to be created."""
        space = self._program.space
        is_blind = path in space.first_data or path in space.ledger.ephemerals
        is_new = not is_blind and (yield from self.get(path)) == ABSENT
        (self.create if is_new else self.set)(path)
        yield from self._program.think()

    def set(self, path: str, payload: object = "", if_unchanged: Znode | None = None) -> None:
        data = self.call.put(path, payload)
        self.draft.add(_set(path, data), path.encode(), data, if_unchanged)

    def create(self, path: str) -> None:
        data = self.call.put(path, is_new=True)
        self.draft.add(_create(path, data), path.encode(), data)

    def delete(self, path: str) -> None:
        self.call.remove(path)
        self.draft.add(requests.delete(path.encode(), path, None), path.encode())


def _set(path: str, data: bytes) -> Request[Any]:
    return requests.set_data(path.encode(), path, data, ANY_VERSION)


def _create(path: str, data: bytes, ephemeral: bool = False) -> Request[Any]:
    part = requests.create_part(path.encode(), data, OPEN_ACL, ephemeral=ephemeral)
    return requests.create(part, path.encode(), path)


def _text(znode: Znode | None) -> str:
    return ABSENT if znode is None else znode.data.decode()


def _described(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"


def _failed(result: object) -> bool:
    return isinstance(result, Exception) and not isinstance(result, NodeExists)


def _value(result: Any) -> Any:
    if isinstance(result, Exception):
        raise result
    return result
