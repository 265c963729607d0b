"""The ``caches`` workload: processes with quorate's own client cache one znode, and write it.

Nodes, processes and their faults are those of the ``locks`` workload. Reads are compared with the
newest tree of any node. Whenever the znode changes there, every copy is asked whether it would be
served, also in a paused process, so a stale one is found without a lucky read.

Invariant: when the faults end, every call must end, and every process must get a copy again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.cache import CacheCore, Writer
from quorate.client.core.participant import Stage as HoldStage
from quorate.client.errors import NoNode
from quorate.client.values import OPEN_ACL, Znode
from quorate.errors import QuorateError
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness, safety
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.units import parse_duration_us
from quorate.lab.simulation.workloads import lock_steps
from quorate.lab.simulation.workloads.lock_plan import StepPlan
from quorate.lab.simulation.workloads.lock_steps import FAULTS, LockStep
from quorate.lab.simulation.workloads.locks import LocksWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.lab.simulation.world import Rng

PATH: Final = "/cached"
_AT: Final = (PATH.encode(), PATH)
_VERBS: Final = ("get", "set", "delete", "reopen")


def parse_step(words: Sequence[str]) -> LockStep:
    """Parse a step."""
    verb, *rest = words
    if verb in ("settings", *FAULTS):
        return lock_steps.parse_step(words)
    options = dict(word.partition("=")[::2] for word in rest)
    known = ("wait", "late") if verb in ("set", "delete") else ()
    if verb not in _VERBS or any(name not in known for name in options):
        raise ValueError("write get, reopen, set or delete [wait=] [late=], settings, or a fault")
    return LockStep(verb, "", {name: parse_duration_us(text) for name, text in options.items()})


class _Plan(StepPlan):
    def draw(self) -> list[Step]:
        rng, scenario = self._rng, self._scenario
        for client in range(1, scenario.clients + 1):
            options = ("hangup=100ms", "request=1s", "proxy", "unnumbered")
            self._add(0, client, " ".join(["settings", *(it for it in options if rng.chance(0.3))]))
        for draw, gaps_ms in (
            (self._get, (100,)),
            (self._set, (300, 900)),
            (self._hit, (700, 2_000)),
        ):
            for _ in range(scenario.duration_us // (rng.pick(gaps_ms) * MS)):
                draw(rng.draw(scenario.duration_us), self._client())
        return sorted(self._steps, key=lambda step: step.at_us)

    def _get(self, at_us: int, client: int) -> None:
        self._add(at_us, client, "reopen" if self._rng.chance(0.03) else "get")

    def _set(self, at_us: int, client: int) -> None:
        rng = self._rng
        options = [f"{name}={self._span(30, 500)}" for name in ("wait", "late") if rng.chance(0.3)]
        self._add(at_us, client, " ".join([rng.pick(("set", "set", "set", "delete")), *options]))
        for _ in range(rng.draw(8)):
            self._get(at_us + rng.draw(60 * MS), self._client())

    def _hit(self, at_us: int, client: int) -> None:
        verb = self._rng.pick((*FAULTS, "pause", "cut", "lag"))
        lag = f" by={self._span(50, 300)}" if verb == "lag" else ""
        self._add(at_us, client, f"{verb} for={self._span(500, 3_000)}{lag}")
        if self._rng.chance(0.2):  # outlast the session, with a copy that a write waits for
            self._add(max(at_us - 100 * MS, 0), client, "get")
            self._add(at_us, client, f"{self._rng.pick(('pause', 'cut'))} for=2500ms")
            self._add(at_us, self._client(), "set")


def draw_steps(rng: Rng, scenario: Scenario) -> list[Step]:
    """Draw the steps of all clients, by time."""
    return _Plan(rng, scenario).draw() if scenario.clients else []


class CachesWorkload(LocksWorkload):
    """Programs that do what ``client/recipes/cache.py`` does."""

    usual_duration_us = 5 * SECOND
    plan = staticmethod(draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._caches: dict[ClientProcess, CacheCore] = {}
        self._reads: dict[CacheCore, dict[int, int]] = {}  # by ticket, the oldest state allowed
        self._writers: dict[Writer, ClientProcess] = {}
        self._states = [0]  # each mzxid that the znode has had; 0 while it was missing
        self._zxid = 0
        self._due_us = 0  # counts from the first look, which a joining node can put off

    def on_turn(self, host: Host, turn: Any) -> None:
        """Note a change of the znode, then send the node's replies."""
        tree = host.core.service.tree
        if tree.zxid > self._zxid:
            self._zxid, znode = tree.zxid, tree.znodes.get(_AT[0])
            if (state := 0 if znode is None else znode.mzxid) != self._states[-1]:
                self._states.append(state)
                for process, cache in self._open_caches():
                    self._serves(process, cache)
                    if process.route.rng.chance(0.5):  # while its node may still lag
                        process.after(0, partial(self._get, process))
        super().on_turn(host, turn)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a step; a dead process skips it."""
        parsed = parse_step(step.words)
        if parsed.verb in _VERBS:
            process = self._processes.get(step.client) or self._start(step.client)
            process.after(0, partial(self._call, process, parsed))
            done()
        else:
            super().begin(step, done)

    def _sample(self) -> None:
        """Check none of the deadlines of locks."""

    def _call(self, process: ClientProcess, step: LockStep) -> None:
        if step.verb == "get":
            self._get(process)
        elif step.verb != "reopen":
            self._queue(process, step)
        elif process in self._caches:
            process.core.leave(self._caches.pop(process), self._world.now_ms)

    # ---- reading -------------------------------------------------------------------------------

    def _open_caches(self) -> list[tuple[ClientProcess, CacheCore]]:
        return [each for each in self._caches.items() if each[0].died_us is None]

    def _serves(self, process: ClientProcess, cache: CacheCore) -> bool:
        if cache.copy is None or not cache.copy.is_valid(self._world.now_ms):
            return False
        self.caches_are_never_stale(process, cache.copy.znode, len(self._states) - 1)
        return True

    def _get(self, process: ClientProcess) -> None:
        if process not in self._caches:
            cache = self._caches[process] = CacheCore(PATH)
            self._reads[cache] = {}
            cache.observers.append(partial(self._on_answer, process, cache))
            process.enter(cache)
        cache, now_ms = self._caches[process], self._world.now_ms
        if self._serves(process, cache):
            self._counts["hits"] += 1
        else:
            self._reads[cache][cache.want(process.enter, now_ms)] = len(self._states) - 1
            process.core.wake(cache, now_ms)

    def _on_answer(self, process: ClientProcess, cache: CacheCore) -> None:
        reads = self._reads[cache]
        for oldest in [reads.pop(ticket) for ticket in list(reads) if ticket <= cache.answered]:
            if not isinstance(cache.answer, QuorateError):
                self._counts["misses"] += 1
                self.caches_are_never_stale(process, cache.answer, oldest)
        self._serves(process, cache)

    @safety("Chubby §2.7")
    def caches_are_never_stale(
        self, process: ClientProcess, znode: Znode | None, oldest: int
    ) -> str | None:
        """A cache gives the znode, or its absence, as it was at some moment during the call."""
        seen, allowed = 0 if znode is None else znode.stat.mzxid, self._states[oldest:]
        return None if seen in allowed else f"{process.name} gets mzxid {seen}, not in {allowed}"

    # ---- writing -------------------------------------------------------------------------------

    def _queue(self, process: ClientProcess, step: LockStep) -> None:
        def observe() -> None:
            if writer.stage is HoldStage.HOLDING:
                late_us = self._limited(step.options.get("late", 0))
                process.after(late_us, partial(self._send, process, writer, step.verb))

        writer = Writer(_AT[0], b"", process.enter)
        self._writers[writer] = process
        writer.observers.append(observe)
        process.enter(writer)
        if "wait" in step.options:
            process.after(step.options["wait"], partial(self._release, writer))

    def _send(self, process: ClientProcess, writer: Writer, verb: str) -> None:
        def then(error: Exception | None) -> None:
            self._count("writes", error)
            self._report_event(process.name, f"{verb} {PATH}: {error or 'done'}")
            if isinstance(error, NoNode) and error.path == PATH and verb == "set":
                process.after(0, partial(self._queue, process, LockStep("create", "", {})))
            process.after(0, partial(self._release, writer))

        writes: dict[str, requests.Request[Any]] = {
            "set": requests.set_data(*_AT, b"", None),
            "create": requests.create(requests.create_part(_AT[0], b"", OPEN_ACL), *_AT),
            "delete": requests.delete(*_AT, None),
        }
        process.submit(requests.Multi([writer.guard(), writes[verb]], first=-1), then)

    def _release(self, writer: Writer) -> None:
        self._writers[writer].core.leave(writer, self._world.now_ms)

    # ---- the end -------------------------------------------------------------------------------

    def _unfinished(self) -> list[str]:
        return [
            f"{process.name} is still {writer.stage.value} to write"
            for writer, process in self._writers.items()
            if process.died_us is None and writer.stage is not HoldStage.OUT
        ] + [
            f"{process.name} waits for a read or a copy"
            for process, cache in self._open_caches()
            if self._reads[cache] or not self._serves(process, cache)
        ]

    def is_settled(self) -> bool:
        """Whether all calls have ended, every cache has a copy and the replicas are equal."""
        self._due_us = self._due_us or self._world.now_us + self._scenario.calm_us
        for process, cache in self._open_caches():
            if not (self._reads[cache] or self._serves(process, cache)):
                process.after(0, partial(self._get, process))
        return not self._unfinished() and super().is_settled()

    def check(self) -> None:
        while not self.is_settled() and self._world.now_us < self._due_us:
            self._world.run(100 * MS)
        self.caches_fill_again()

    @liveness("Chubby §2.7")
    def caches_fill_again(self) -> str | None:
        """Once faults stop, every read and write through a cache ends, and each has a copy."""
        return None if self.is_settled() else self._describe_overdue()

    def describe(self) -> str:
        return "\n".join([super().describe(), *self._unfinished()])

    def counters(self) -> dict[str, int]:
        return dict(self._counts)
