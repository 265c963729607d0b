"""The ``caches`` workload: programs cache one znode and write it, and use ``small_recipes.py``.

Reads are compared with the newest tree of any node. Whenever the znode changes there, every copy is
asked whether it would be served, also in a paused process, so a stale one is found without a lucky
read.

Invariant: when the faults end, every call must end, and every process must get a copy again.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from quorate.client import Cache
from quorate.client.core.recipes.cache import CacheCore, Writer
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.recipes.participant import Stage as HoldStage
from quorate.client.values import Znode
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, FAULTS, ClientProcess
from quorate.lab.simulation.properties import liveness, safety
from quorate.lab.simulation.workloads.programs import PROCESS_STEPS, ProgramWorkload
from quorate.lab.simulation.workloads.small_recipes import VERBS, SmallRecipes
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.tree.broken_holds import is_broken
from quorate.tree.tree import Tree

PATH: Final = "/cached"
STEPS: Final = PROCESS_STEPS.extended(
    {"get": "", "reopen": "", "depose": "", "set": "wait= late=", "delete": "wait= late=", **VERBS}
)
_GET: Final = STEPS(["get"])
OPERATOR: Final = 250
"""The number of the client that deletes the znodes of late writers."""


class _Plan(StepPlan):
    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        for client in range(1, scenario.clients + 1):
            options = ("hangup=100ms", "request=1s", "proxy", "unnumbered")
            self._add(0, client, " ".join(["settings", *(it for it in options if rng.chance(0.3))]))
        for draw, gaps_ms in (
            (self._get, (100,)),
            (self._set, (300, 900)),
            (self._hit, (700, 2_000)),
            (self._use_recipe, (300, 600)),
        ):
            for _ in range(scenario.duration_us // (rng.pick(gaps_ms) * MS)):
                draw(rng.draw(scenario.duration_us), self._client())
        for _ in range(rng.draw(3)):
            self._unnoticed_deposal(rng.draw(scenario.duration_us), self._client())
        self._make_some_resets_one_sided()

    def _unnoticed_deposal(self, at_us: int, client: int) -> None:
        """Delete the hold of a cache that hears nothing, and write; later that of the writer."""
        other = self._client()
        self._add(at_us, client, "get")
        self._add(at_us + 100 * MS, client, "deafen for=500ms")
        self._add(at_us + 100 * MS, other, "depose")
        self._add(at_us + 150 * MS, other, "set")
        self._add(at_us + SECOND, other, "set wait=1s late=100ms")

    def _get(self, at_us: int, client: int) -> None:
        self._add(at_us, client, "reopen" if self._rng.chance(0.03) else "get")

    def _set(self, at_us: int, client: int) -> None:
        rng = self._rng
        options = [f"{name}={self._span(30, 500)}" for name in ("wait", "late") if rng.chance(0.3)]
        self._add(at_us, client, " ".join([rng.pick(("set", "set", "set", "delete")), *options]))
        for _ in range(rng.draw(8)):
            self._get(at_us + rng.draw(60 * MS), self._client())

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
            self._add(at_us, self._client(), "set")


class CachesWorkload(ProgramWorkload):
    """Programs with one cache each."""

    usual_duration_us = 5 * SECOND
    plan = staticmethod(_Plan.draw_steps)
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._recipes = SmallRecipes(self._processes, self._counts, self._limited)
        self._caches: dict[ClientProcess, Cache] = {}
        self._closed: list[Cache] = []  # or the collector would finalize them at some time
        self._cache_cores: dict[ClientProcess, CacheCore] = {}
        self._writers: dict[Writer, ClientProcess] = {}
        self._calls: dict[object, tuple[ClientProcess, ParsedStep]] = {}  # by task
        self._last_writers: dict[object, Writer] = {}  # by task
        self._broken: dict[Writer, int] = {}  # the zxid at which its znode was deleted
        self._states = [0]  # each mzxid that the znode has had; 0 while it was missing
        self._lost: list[int] = []  # the last state of each lost cluster
        self._zxid = 0
        self._due_us = 0  # counts from the first look, which a joining node can put off

    def _on_restored(self, tree: Tree) -> None:
        """Copies of a lost write may be served until the new cluster's first write of the znode."""
        znode = tree.znodes.get(PATH.encode())
        self._lost.append(self._states[-1])
        self._states.append(0 if znode is None else znode.mzxid)
        self._recipes.on_restored(tree)
        super()._on_restored(tree)

    def _on_tree(self, tree: Tree) -> None:
        """Note a change of the znode."""
        if tree.zxid > self._zxid:
            self._zxid, znode = tree.zxid, tree.znodes.get(PATH.encode())
            for writer in self._last_writers.values():
                if (own := tree.znodes.get(writer.wire_path)) is not None and is_broken(own):
                    self._broken.setdefault(writer, own.mzxid)
            if (state := 0 if znode is None else znode.mzxid) != self._states[-1]:
                self._states.append(state)
                self._lost.clear()
                for process, cache in self._open_caches():
                    self._serves(process, cache)
                    if process.route.rng.chance(0.5):  # while its node may still lag
                        process.spawn(self._perform, process, _GET)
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
            elif step.verb == "depose":
                await self._depose_readers(process)
            elif step.verb in ("set", "delete"):
                write = partial(cache.set, b"") if step.verb == "set" else cache.delete
                stat = await write(
                    timeout_ms=step.options["wait"] / MS if "wait" in step.options else None
                )
                if stat is not None:
                    self.deposed_writers_are_refused(process, self._last_writers[task], stat.mzxid)
                self._counts["writes"] += 1
                self._report_event(process.name, f"{step.verb} {PATH}: done")
            else:
                await self._recipes.perform(process, step)
        del self._calls[task]
        self._last_writers.pop(task, None)

    def _observe(self, process: ClientProcess, core: Participant) -> None:
        if isinstance(core, CacheCore):
            self._cache_cores[process] = core
            core.observers.append(partial(self._serves, process, core))
        elif isinstance(core, Writer):
            self._writers[core], self._last_writers[asyncio.current_task()] = process, core
            options = self._calls[asyncio.current_task()][1].options
            if "late" in options:
                core.observers.append(partial(self._hold_up, process, core, options))

    def _hold_up(self, process: ClientProcess, writer: Writer, options: dict[str, int]) -> None:
        """Delay a write whose turn has come. With ``wait``, the end of its hold overtakes it.

        Among groups a release can do that, because the hold and the write use different sessions.
        """

        async def depose(operator: ClientProcess) -> None:
            with suppress(*CALL_ERRORS):
                await operator.client.delete(writer.path)

        if writer.stage is HoldStage.HOLDING and (late_us := self._limited(options["late"])):
            process.strike("stall", self._world.now_us + late_us)
            if "wait" in options:
                self._process(OPERATOR).spawn(depose, self._process(OPERATOR))

    async def _depose_readers(self, operator: ClientProcess) -> None:
        for _, cache in self._open_caches():
            if cache.reader is not None and cache.reader.path:
                await operator.client.delete(cache.reader.path)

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
        seen, allowed = 0 if znode is None else znode.stat.mzxid, self._states[oldest:] + self._lost
        return None if seen in allowed else f"{process.name} gets mzxid {seen}, not in {allowed}"

    @safety("Chubby §2.7")
    def deposed_writers_are_refused(
        self, process: ClientProcess, writer: Writer, zxid: int
    ) -> str | None:
        """A write through a cache takes effect only until the znode of its hold is deleted."""
        is_late = zxid > self._broken.get(writer, zxid)
        return f"{process.name} has written after {writer.path} was deleted" if is_late else None

    # ---- the end -------------------------------------------------------------------------------

    def _unfinished(self) -> Iterator[str]:
        for writer, process in self._writers.items():
            if process.died_us is None and writer.stage is not HoldStage.OUT:
                yield f"{process.name} is still {writer.stage.value} to write"
        for process, step in self._calls.values():
            if process.died_us is None:
                yield f"{process.name} waits in {step.verb}"
        for process, cache in self._open_caches():
            if not self._serves(process, cache):
                yield f"{process.name} waits for a copy"

    def is_settled(self) -> bool:
        """Whether all calls have ended, every program is up to date and the replicas are equal."""
        self._due_us = self._due_us or self._world.now_us + self._scenario.calm_us
        for process, cache in self._open_caches():
            if not ((process, _GET) in self._calls.values() or self._serves(process, cache)):
                process.spawn(self._perform, process, _GET)
        return self._have_filled() and not any(
            self._recipes.outdated(self._cores()[0].service.tree)
        )

    def _have_filled(self) -> bool:
        return not any(self._unfinished()) and super().is_settled()

    def check(self) -> None:
        while not self.is_settled() and self._world.now_us < self._due_us:
            self._world.run(100 * MS)
        self.caches_fill_again()
        self._recipes.followers_catch_up(self._cores()[0].service.tree)

    @liveness("Chubby §2.7")
    def caches_fill_again(self) -> str | None:
        """Once faults stop, every read and write through a cache ends, and each has a copy."""
        return None if self._have_filled() else self._describe_overdue()

    def describe(self) -> str:
        return "\n".join([super().describe(), *self._unfinished()])
