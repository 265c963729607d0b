"""The ``caches`` workload: programs cache one znode and write it, and use ``small_recipes.py``.

They write through the cache, and with every kind of plain write. A program without numbered writes
stands for ZooKeeper's clients: it keeps no copy, and the nodes park its writes.

Reads are compared with the newest tree of any node. Whenever the znode changes there, every copy is
asked whether it would be served, also in a paused process, so a stale one is found without a lucky
read.

Invariant: when the faults end, every call must end, and every cache must get a copy again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.client import Cache, Client
from quorate.client.core.effects import SessionSettings
from quorate.client.core.recipes.cache import CacheCore
from quorate.client.core.recipes.participant import Participant
from quorate.client.values import OPEN_ACL, Znode
from quorate.errors import UsageError
from quorate.lab.simulation.checks.znode_history import RecordedStateMachine, ZnodeHistory
from quorate.lab.simulation.faults.actions import DISASTER
from quorate.lab.simulation.faults.disaster_plan import has_disaster
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, FAULTS, ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness, safety
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.programs import PROCESS_STEPS, ProgramWorkload
from quorate.lab.simulation.workloads.small_recipes import VERBS, SmallRecipes
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol.cache_marks import LEASE_MS_MAX, MISSING
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.tree.tree import Tree

TOP: Final = "/cached"
PATH: Final = f"{TOP}/value"


async def _replace(client: Client, *, timeout_ms: float | None) -> None:
    async with client.transaction(timeout_ms=timeout_ms) as it:
        it.delete(PATH)
        it.create(PATH, b"")
        it.set("/", b"")  # which may be in another group


_THROUGH_CACHE: Final = ("set", "set", "set", "delete")
_PLAIN: Final[dict[str, Callable[..., Awaitable[object]]]] = {
    "put": partial(Client.set, path=PATH, data=b""),
    "create": partial(Client.create, path=PATH, data=b"", make_parents=True),
    "remove": partial(Client.delete, path=PATH),
    "permit": partial(Client.set_acl, path=PATH, acl=OPEN_ACL),
    "replace": _replace,
}
STEPS: Final = PROCESS_STEPS.extended(
    {"get": "", "reopen": "", "move": "NUMBER", **VERBS}
    | dict.fromkeys((*_THROUGH_CACHE, *_PLAIN), "wait="),
    NUMBER="[1-9]",
)
_GET: Final = STEPS(["get"])


def _state_of(znode: Znode | None) -> tuple[int, int]:
    return MISSING if znode is None else (znode.stat.mzxid, znode.stat.aversion)


class _Plan(StepPlan):
    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        for client in range(1, scenario.clients + 1):
            options = ["hangup=100ms", "request=1s", "proxy", "unnumbered"]
            options += ["timeout=4s"] * has_disaster(scenario)  # a copy outlasts the restart
            self._add(0, client, " ".join(["settings", *(it for it in options if rng.chance(0.3))]))
        for draw, gaps_ms in (
            (self._get, (100,)),
            (self._set, (300, 900)),
            (self._hit, (700, 2_000)),
            (self._move if scenario.groups > 1 else self._use_recipe, (300, 600)),
        ):
            for _ in range(scenario.duration_us // (rng.pick(gaps_ms) * MS)):
                draw(rng.draw(scenario.duration_us), self._client())
        for _ in range(rng.draw(3)):
            self._unheard_recall(rng.draw(scenario.duration_us), self._client())
        for action in scenario.actions:
            if action.name == DISASTER:
                self._copy_in_the_gap(action.at_us, self._client())
        self._make_some_resets_one_sided()

    def _copy_in_the_gap(self, at_us: int, reader: int) -> None:
        """Keep a copy that the next cluster has never heard of, and have the others write."""
        self._add(max(0, at_us - 100 * MS), reader, "get")
        self._add(max(0, at_us - MS), reader, "cut for=3s")
        for client in range(1, self._scenario.clients + 1):
            if client != reader:
                for verb in ("reset", "create", "put"):
                    self._add(at_us + MS, client, verb)

    def _unheard_recall(self, at_us: int, client: int) -> None:
        """Write while a cache hears nothing."""
        self._add(at_us, client, "get")
        self._add(at_us + 100 * MS, client, "deafen for=500ms")
        self._add(at_us + 150 * MS, self._client(), self._rng.pick(("set", *_PLAIN)))

    def _get(self, at_us: int, client: int) -> None:
        self._add(at_us, client, "reopen" if self._rng.chance(0.03) else "get")

    def _set(self, at_us: int, client: int) -> None:
        rng = self._rng
        verb = rng.pick(_THROUGH_CACHE if rng.chance(0.4) else tuple(_PLAIN))
        wait = f" wait={self._span(30, 500)}" if rng.chance(0.3) else ""
        self._add(at_us, client, verb + wait)
        for _ in range(rng.draw(8)):
            self._get(at_us + rng.draw(60 * MS), self._client())

    def _move(self, at_us: int, client: int) -> None:
        self._add(at_us, client, f"move {self._rng.between(1, self._scenario.groups)}")

    def _use_recipe(self, at_us: int, client: int) -> None:
        verb = self._rng.pick((*VERBS, "add"))
        for each in (client, self._client()):  # at the same time, so that they race
            self._add(at_us, each, f"join for={self._span(2_000)}" if verb == "join" else verb)

    def _hit(self, at_us: int, client: int) -> None:
        verb = self._rng.pick((*FAULTS, "pause", "cut", "lag"))
        lag = f" by={self._span(50, 300)}" if verb == "lag" else ""
        self._add(at_us, client, f"{verb} for={self._span(500, 3_000)}{lag}")
        if self._rng.chance(0.2):  # outlast the session, with a copy that a write waits for
            self._add(max(at_us - 100 * MS, 0), client, "get")
            self._add(at_us, client, f"{self._rng.pick(('pause', 'cut'))} for=2500ms")
            self._add(at_us, self._client(), self._rng.pick(("set", "put", "replace")))


class CachesWorkload(ProgramWorkload):
    """Programs with one cache each."""

    usual_duration_us = 5 * SECOND
    copies_wait_ms = LEASE_MS_MAX
    plan = staticmethod(_Plan.draw_steps)
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._recipes = SmallRecipes(self._processes, self._counts, self._limited)
        self._caches: dict[ClientProcess, Cache] = {}
        self._closed: list[Cache] = []  # or the collector would finalize them at some time
        self._cache_cores: dict[ClientProcess, CacheCore] = {}
        self._calls: dict[object, tuple[ClientProcess, ParsedStep]] = {}  # by task
        self._states = [MISSING]  # each mzxid and aversion that the znode has had
        self._lost: list[tuple[int, int]] = []  # the last state of each lost cluster
        self._histories = [ZnodeHistory(each.group) for each in stage.clusters]
        self._zxids = [0] * len(stage.clusters)  # up to which each history is in those states
        self._due_us = 0  # counts from the first look, which a joining node can put off

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        replica, history = server.replica, self._histories[host.group - 1]
        state = server.service.tree.state
        recorded: Any = RecordedStateMachine(replica.state_machine, state, history)
        replica.state_machine = recorded

    def _on_restored(self, tree: Tree) -> None:
        """A copy that the backup does not know may be served, but not after a write."""
        znode = tree.znodes.get(PATH.encode())
        self._lost.append(self._states[-1])
        self._states.append(MISSING if znode is None else (znode.mzxid, znode.aversion))
        self._recipes.on_restored(tree)
        super()._on_restored(tree)

    def _on_tree(self, tree: Tree) -> None:
        """Note the changes of the znode."""
        group, before = tree.state.group, len(self._states)
        at = group.number - 1 if group else 0
        if (history := self._histories[at]).zxid == tree.zxid > self._zxids[at]:
            versions = history.versions_of(PATH, self._zxids[at])
            self._zxids[at] = tree.zxid
            if group is None or group.owns(PATH.encode()):
                for state in map(_state_of, versions):
                    self._states += [state] * (state != self._states[-1])
        if len(self._states) > before:
            self._lost.clear()
            for process, cache in self._open_caches():
                self._serves(process, cache)
                if process.route.rng.chance(0.5):  # while its node may still lag
                    process.spawn(self._perform, process, _GET)
        if not self.has_groups:
            super()._on_tree(tree)

    def _start(self, client: int) -> ClientProcess:
        process = super()._start(client)
        process.on_enter = partial(self._observe, process)
        self._caches[process] = process.client.cache(PATH)
        return process

    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        self._calls[task := asyncio.current_task()] = process, step
        cache, oldest = self._caches[process], len(self._states) - 1
        with suppress(*CALL_ERRORS):
            if step.verb == "get":
                began_us = self._world.now_us
                self.caches_are_never_stale(process, await cache.get(), oldest)
                self._counts["hits" if self._world.now_us == began_us else "misses"] += 1
            elif step.verb == "reopen":
                self._closed.append(cache)
                self._cache_cores.pop(process, None)
                self._caches[process] = process.client.cache(PATH)
                await cache.close()
            elif step.verb == "move":
                with suppress(UsageError):
                    await process.client.ensure(TOP)
                    await process.client.move(TOP, group=int(step.name))
                    self._counts["moves"] += 1
            elif step.verb in VERBS:
                await self._recipes.perform(process, step)
            else:
                await self._write(process, step)
        del self._calls[task]

    async def _write(self, process: ClientProcess, step: ParsedStep) -> None:
        timeout_ms = step.options["wait"] / MS if "wait" in step.options else None
        if step.verb in _PLAIN:
            await _PLAIN[step.verb](process.client, timeout_ms=timeout_ms)
            self._counts["plain_writes"] += 1
        elif step.verb == "delete":
            await self._caches[process].delete(timeout_ms=timeout_ms)
        else:
            await self._caches[process].set(b"", timeout_ms=timeout_ms)
        self._counts["writes"] += 1
        self._report_event(process.name, f"{step.verb} {PATH}: done")

    def _observe(self, process: ClientProcess, core: Participant) -> None:
        if isinstance(core, CacheCore):
            self._cache_cores[process] = core
            core.observers.append(partial(self._serves, process, core))

    def _lacks_copy(self, process: ClientProcess, cache: CacheCore) -> bool:
        return cache.scheduler.numbers_writes and not self._serves(process, cache)

    def _open_caches(self) -> list[tuple[ClientProcess, CacheCore]]:
        return [each for each in self._cache_cores.items() if each[0].died_us is None]

    def _serves(self, process: ClientProcess, cache: CacheCore) -> bool:
        if cache.copy is None or not cache.copy.is_valid(self._world.now_ms):
            return False
        self.caches_are_never_stale(process, cache.copy.znode, len(self._states) - 1)
        return True

    @safety("Chubby §2.7")
    def caches_are_never_stale(
        self, process: ClientProcess, znode: Znode | None, oldest: int
    ) -> str | None:
        """A cache gives the znode, or its absence, as it was at some moment during the call."""
        seen, allowed = _state_of(znode), self._states[oldest:] + self._lost
        return None if seen in allowed else f"{process.name} gets {seen}, not one of {allowed}"

    # ---- the end -------------------------------------------------------------------------------

    def _unfinished(self) -> Iterator[str]:
        for process, step in self._calls.values():
            if process.died_us is None:
                yield f"{process.name} waits in {step.verb}"
        for process, cache in self._open_caches():
            if self._lacks_copy(process, cache):
                yield f"{process.name} waits for a copy"

    def is_settled(self) -> bool:
        """Whether all calls have ended, every program is up to date and the replicas are equal."""
        self._due_us = self._due_us or self._world.now_us + self._scenario.calm_us
        for process, cache in self._open_caches():
            if (process, _GET) not in self._calls.values() and self._lacks_copy(process, cache):
                process.spawn(self._perform, process, _GET)
        return self._have_filled() and not any(
            self._recipes.outdated(self._cores()[0].service.tree)
        )

    def _have_filled(self) -> bool:
        return not any(self._unfinished()) and self._are_equal()

    def _are_equal(self) -> bool:
        return super().is_settled()

    def check(self) -> None:
        while not self.is_settled() and self._world.now_us < self._due_us:
            self._world.run(100 * MS)
        self.caches_fill_again()
        self._recipes.followers_catch_up(self._cores()[0].service.tree)

    @liveness("Chubby §2.7")
    def caches_fill_again(self) -> str | None:
        """Once faults stop, every read and write ends, and each cache has a copy."""
        return None if self._have_filled() else self._describe_overdue()

    def describe(self) -> str:
        return "\n".join([super().describe(), *self._unfinished()])


class CachesInGroupsWorkload(CachesWorkload, GroupsWorkload):
    """The same programs; of the ``groups`` workload it has only the nodes and their supervisors."""

    usual_duration_us = 3 * SECOND
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        for cluster, history in zip(stage.clusters, self._histories, strict=True):
            cluster.needs_all_nodes = history.awaits_founding

    def _settings(self, host: Host) -> ServerSettings:
        return GroupsWorkload._settings(self, host)  # noqa: SLF001

    def _session_settings(self, options: Mapping[str, int]) -> SessionSettings:
        return super()._session_settings(options)._replace(endpoints=self._space.endpoints[1])

    def _set_up(self, program: Program) -> None:
        """The writers create what they need."""
        program.process.strike("close", 0)

    def _on_settled(self, subject: str, result: str) -> None:  # noqa: ARG002
        self._counts[f"supervisor_{result}"] += 1

    def _are_equal(self) -> bool:
        return all(
            len({host.core.service.tree.digest() for host in each.members()}) == 1
            for each in self._clusters
        )
