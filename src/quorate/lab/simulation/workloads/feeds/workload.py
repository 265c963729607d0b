"""Programs that mirror a subtree through feeds, on one cluster and on several groups.

A mirror and its cursor survive their process, as if they were in a file. Each group has an
administrator, a further client that changes the grants and that no step strikes.

Invariant: when the faults end, every mirror must catch up, and a new feed must resume.
"""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from quorate.client.core import access
from quorate.client.core.effects import SessionSettings
from quorate.client.errors import (
    BadVersion,
    ClientClosed,
    NoAuth,
    TimedOut,
    Unsupported,
)
from quorate.client.feed import Feed
from quorate.errors import Overloaded, UsageError
from quorate.lab.simulation.checks.feeds import FeedChecker, Mirror, with_zxid, zxid_of
from quorate.lab.simulation.checks.znode_history import (
    ANYONE,
    MEMBER,
    OPERATOR,
    RecordedGap,
    RecordedStateMachine,
)
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.workloads.feeds import writes
from quorate.lab.simulation.workloads.feeds.plan import EDGES, STEPS, FeedPlan
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.steps import group_among
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.programs import ProgramWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.objects.classes import register
from quorate.objects.shipped.counter import Counter
from quorate.protocol.access import ANY_OLDER, Grant, Policy
from quorate.protocol.zookeeper import Permission
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.tree.tree import Tree

RING_BYTES: Final = (2_000, 6_000, 30_000, 1 << 20)
"""From about six changes and pages of three znodes, to all changes of a run in one page."""

ADMINISTRATORS: Final = 240
"""Added to the number of a group, it gives that of a client."""

_OBJECTS: Final = (register(Counter),)
_RETRY_US: Final = 100 * MS
_PROBE: Final = "/0"  # no step can name it


@dataclass(eq=False)
class _Reader:
    mirror: Mirror
    options: dict[str, int]
    feed: Feed
    task: asyncio.Task[None] | None = None
    is_restarted: bool = False  # and it has had no batch since


class FeedsWorkload(ProgramWorkload):
    """Writers and readers on one cluster."""

    usual_duration_us = 4 * SECOND
    plan = staticmethod(FeedPlan.draw_steps)
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._checker = FeedChecker(len(stage.clusters), self._counts)
        self._ring_bytes = stage.world.rng("ring").pick(RING_BYTES)
        self._readers: dict[str, list[_Reader]] = {}  # by the name of their process
        self._logins: dict[str, list[str]] = {}
        self._kept: list[object] = []  # the collector would finalize them at a time of its own
        self._probe: asyncio.Task[None] | None = None
        self._due_us = 0  # counts from the first look, which a joining node can put off
        for cluster in stage.clusters:
            self._options[ADMINISTRATORS + cluster.group] = {OPERATOR: 1, "entry": cluster.group}

    # ---- nodes ---------------------------------------------------------------------------------

    def _settings(self, host: Host) -> ServerSettings:
        return self._with_feeds(super()._settings(host))

    def _with_feeds(self, settings: ServerSettings) -> ServerSettings:
        service = replace(
            settings.service,
            feed_bytes_max=self._ring_bytes,
            super_digest=writes.ENTRIES[OPERATOR].id,
            objects=_OBJECTS,
        )
        return replace(settings, service=service)

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        replica, tree = server.replica, server.service.tree
        history = self._checker.histories[host.group - 1]
        recorded: Any = RecordedStateMachine(replica.state_machine, tree.state, history)
        replica.state_machine = recorded
        wait: Any = replica._restore_wait  # noqa: SLF001
        wait._machine = RecordedGap(wait._machine, tree.state, history)  # noqa: SLF001
        self._counts["rings_at_snapshots"] += tree.watches.ring is not None

    def _on_tree(self, tree: Tree) -> None:
        if (ring := tree.watches.ring) is not None:
            group = tree.state.group
            history = self._checker.histories[group.number - 1 if group else 0]
            history.ring_floor = max(history.ring_floor, ring.floor)

    def on_down(self, host: Host) -> None:
        self._counts["nodes_down"] += self._counts["resets"] > 0
        super().on_down(host)

    # ---- clients -------------------------------------------------------------------------------

    def _session_settings(self, options: Mapping[str, int]) -> SessionSettings:
        who = _login_in(options)
        logins = () if who == ANYONE else (("digest", f"{who}:{who}".encode()),)
        return super()._session_settings(options)._replace(credentials=logins)

    def _start(self, client: int) -> ClientProcess:
        process = super()._start(client)
        logins = self._logins[process.name] = [_login_in(self._options.get(client, {}))]
        for reader in self._readers.setdefault(process.name, []):
            reader.mirror.may_reset |= reader.mirror.logins != logins
            reader.mirror.logins, reader.is_restarted = logins, True
            reader.feed = self._open(process, reader.mirror)
            reader.task = process.spawn(self._follow, reader)
        return process

    def _dispatch(self, client: int, step: ParsedStep) -> None:
        if step.verb != "grant":
            super()._dispatch(client, step)
            return
        self._counts["policies"] += 1
        entry = writes.ENTRIES[step.names[1]]
        grant = Grant(step.name.encode(), entry.scheme, entry.id, int(Permission.READ))
        policy = Policy(self._counts["policies"], True, {}, [grant], {})
        for cluster in self._clusters:
            process = self._process(ADMINISTRATORS + cluster.group)
            process.spawn(_set_policy, process, policy)

    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        readers = self._readers[process.name]
        with suppress(*CALL_ERRORS, UsageError):
            if step.verb == "mirror":
                mirror = Mirror(process.name, step.name, self._logins[process.name])
                readers.append(reader := _Reader(mirror, step.options, self._open(process, mirror)))
                reader.task = process.spawn(self._follow, reader)
            elif step.verb in ("cancel", "reopen"):
                for reader in readers:
                    await self._interrupt(process, reader, reopens=step.verb == "reopen")
            elif step.verb == "peek":
                for reader in readers[:1]:
                    await self._peek(process, reader.mirror, step.name)
            elif step.verb == "login":
                await self._log_in(process)
            elif step.verb == "write":
                views = [it.view(it.zxid, "/", OPERATOR) for it in self._checker.histories]
                paths = {path for view in views for path in view}
                await writes.write(process.client, step, paths, b"%d" % self._world.now_us)
                self._counts["writes"] += 1
            else:
                await writes.change(process.client, step, self._kept)
                self._counts[f"{step.verb}s"] += 1

    async def _log_in(self, process: ClientProcess) -> None:
        if self._logins[process.name] == [ANYONE]:
            self._logins[process.name].append(MEMBER)
            while not process.front.is_closing:
                with suppress(*CALL_ERRORS):
                    return await process.client.authenticate("digest", f"{MEMBER}:{MEMBER}")
                await sleep(_RETRY_US)
        return None

    # ---- readers -------------------------------------------------------------------------------

    def _open(self, process: ClientProcess, mirror: Mirror) -> Feed:
        self._kept.append(feed := process.client.feed(mirror.top, after=mirror.cursor))
        return feed

    async def _read(self, feed: Feed, mirror: Mirror, wait_us: int) -> bool:
        """Take one batch; return whether it is a reset."""
        batch = await feed.next(timeout_ms=wait_us / MS or None)
        kind = "reset" if batch.is_reset else "batch"
        self._report_event(mirror.name, f"{kind} of {mirror.top} at zxid {zxid_of(batch.cursor)}")
        self._checker.on_batch(mirror, batch)
        return batch.is_reset

    async def _follow(self, reader: _Reader) -> None:
        mirror, options = reader.mirror, reader.options
        while True:
            try:
                is_reset = await self._read(reader.feed, mirror, options.get("wait", 0))
                self._counts["resumed"] += reader.is_restarted and not is_reset
                reader.is_restarted = False
                if think_us := self._limited(options.get("think", 0)):
                    await sleep(think_us)
            except ClientClosed:
                return
            except TimedOut:
                self._checker.on_cursor(mirror, reader.feed.cursor)
            except (NoAuth, UsageError, Unsupported, Overloaded) as error:
                mirror.is_refused = isinstance(error, NoAuth | UsageError)
                self._counts[f"refused_{type(error).__name__}"] += 1
                await sleep(_RETRY_US)

    async def _interrupt(self, process: ClientProcess, reader: _Reader, *, reopens: bool) -> None:
        task, reader.task = reader.task, None
        if task is not None:
            process.cancel(task)
            await asyncio.wait([task])
            self._checker.on_cursor(reader.mirror, reader.feed.cursor)
            if reopens:
                await reader.feed.close()
                reader.feed = self._open(process, reader.mirror)
            reader.task = process.spawn(self._follow, reader)

    async def _peek(self, process: ClientProcess, model: Mirror, edge: str) -> None:
        """Read a few batches from a cursor at an edge of the ring of this client's node."""
        group = process.router.shards.owner_of(model.top.encode()) if process.router else 1
        hosts = [each.host for each in process.open_sockets() if each.host.group == group]
        tree = next((host.core.service.tree for host in hosts if host.alive), None)
        if tree is None or tree.watches.ring is None or model.cursor is None:
            return
        floor = tree.watches.ring.floor
        zxid = max((floor - 1, floor, tree.zxid + 1)[EDGES.index(edge)], tree.state.floor)
        mirror = replace(model, cursor=with_zxid(model.cursor, zxid), znodes=None)
        mirror.may_reset |= zxid > self._checker.histories[group - 1].zxid
        async with self._open(process, mirror) as feed:
            is_reset = await self._read(feed, mirror, _RETRY_US)
            self._counts[f"{edge}_{'reset' if is_reset else 'continued'}"] += 1
            for _ in range(3):
                await self._read(feed, mirror, _RETRY_US)

    # ---- the end -------------------------------------------------------------------------------

    async def _resume(self, process: ClientProcess) -> None:
        """Return once a new feed has continued from the cursor of another."""
        mirror = Mirror(process.name, _PROBE, [OPERATOR])
        while True:
            with suppress(*CALL_ERRORS):
                await process.client.create(f"{_PROBE}/n", sequential=True, make_parents=True)
                async with self._open(process, mirror) as feed:
                    if not await self._read(feed, mirror, 0):
                        return
            await sleep(_RETRY_US)

    def _unfinished(self) -> Iterator[str]:
        if self._probe is None or not self._probe.done():
            yield "no feed has resumed without a reset"
        for readers in self._readers.values():
            for mirror in (each.mirror for each in readers):
                if not self._checker.is_current(mirror):
                    yield f"{mirror} is at zxid {zxid_of(mirror.cursor)}"

    def is_settled(self) -> bool:
        """Whether a feed has resumed, and all mirrors are current."""
        if self._probe is None:
            self._due_us = self._world.now_us + self._scenario.calm_us
            process = self._process(ADMINISTRATORS + 1)
            self._probe = process.spawn(self._resume, process)
        return not any(self._unfinished())

    def check(self) -> None:
        while not self.is_settled() and self._world.now_us < self._due_us:
            self._world.run(_RETRY_US)
        self.mirrors_catch_up()

    @liveness("documentation: feeds")
    def mirrors_catch_up(self) -> str | None:
        """Once faults stop, each mirror equals the tree or is rightly refused, and feeds resume."""
        return None if self.is_settled() else self._describe_overdue()

    def describe(self) -> str:
        return "\n".join([super().describe(), *self._unfinished()])


class FeedsInGroupsWorkload(FeedsWorkload, GroupsWorkload):
    """The same programs; of the ``groups`` workload it has only the nodes and their supervisors."""

    usual_duration_us = 3 * SECOND
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._space.slice_bytes = 500  # so that a small shard takes several slices
        for cluster, history in zip(stage.clusters, self._checker.histories, strict=True):
            cluster.needs_all_nodes = history.awaits_founding

    def _settings(self, host: Host) -> ServerSettings:
        return self._with_feeds(GroupsWorkload._settings(self, host))  # noqa: SLF001

    def _session_settings(self, options: Mapping[str, int]) -> SessionSettings:
        entry = group_among(options.get("entry", 1), self._space.groups)
        return super()._session_settings(options)._replace(endpoints=self._space.endpoints[entry])

    def _set_up(self, program: Program) -> None:
        """The writers create what they need."""
        program.process.strike("close", 0)

    def _on_settled(self, subject: str, result: str) -> None:  # noqa: ARG002
        self._counts[f"supervisor_{result}"] += 1


def _login_in(options: Mapping[str, int]) -> str:
    return next((who for who in (OPERATOR, MEMBER) if who in options), ANYONE)


async def _set_policy(process: ClientProcess, policy: Policy) -> None:
    while True:
        with suppress(*CALL_ERRORS):
            with suppress(BadVersion):  # a later one has overtaken it
                await process.client._call(access.set_policy(policy, ANY_OLDER), None)  # noqa: SLF001
            return
        await sleep(_RETRY_US)
