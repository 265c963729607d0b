"""One run of the bank: its machines, its steps, and its end.

Invariant: when the faults have ended, every call is answered, and every message and reminder runs.
Then each account is read once more, and all processes drain and exit.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from quorate.actors.core.worker import WorkerCore
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.participant import Stage as HoldStage
from quorate.errors import DidNotHappen
from quorate.lab.simulation.checks.actors import STALL_US, ActorChecker, Order
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from quorate.lab.simulation.model.sockets import Sockets
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.actors.account import Account
from quorate.lab.simulation.workloads.actors.machine import Machine, kind_of
from quorate.lab.simulation.workloads.actors.process import ActorProcess
from quorate.lab.simulation.workloads.actors.steps import CALLS, ActorStep, parse_step
from quorate.lab.simulation.workloads.actors.teller import Teller
from quorate.lab.simulation.workloads.workload import Stage

LOOK_US: Final = 20 * MS
SOON_MS: Final = 500
"""A reminder that is due later than this after the faults is reached by setting all clocks."""


class Bank:
    """What both workloads share. ``entries`` has the nodes of each group.

    Attributes:
        listeners: by address, the latest process that has listened there.
        workers: of all processes so far.
        ready_us: when the first of them was ready.
    """

    def __init__(
        self,
        stage: Stage,
        sockets: Sockets,
        entries: Sequence[tuple[Endpoint, ...]],
        counts: Counter[str],
    ) -> None:
        self.world, self.sockets, self.entries, self._counts = stage.world, sockets, entries, counts
        partitions = self.world.rng("partitions").pick(
            (2, 2, 3, 4, 6) if entries[1:] else (2, 2, 3, 4)
        )
        self.checker = ActorChecker(self.world, kind_of(Account), partitions, len(entries))
        self.listeners: dict[str, ActorProcess] = {}
        self.workers: list[WorkerCore] = []
        self.ready_us: int | None = None
        self._teller, self._end_us = Teller(self), stage.scenario.duration_us
        self._machines: dict[int, Machine] = {}
        self._is_calm = not stage.scenario.actions
        self._ending, self._left = self._end(), "the faults have not ended"

    def start(self) -> None:
        """Start the first worker, after the steps that give it its settings."""
        self.world.after(1, self._start_first)
        self.world.at(self._end_us + 2, self._look)

    def _start_first(self) -> None:
        self._machine(1, {})

    def _machine(self, number: int, options: dict[str, int]) -> Machine:
        if number not in self._machines:
            self._machines[number] = Machine(self, number, options)
        return self._machines[number]

    def report(self, who: str, what: str) -> None:
        """Tell the observers."""
        for observer in self.world.observers:
            observer.on_event(who, what)

    # ---- steps ---------------------------------------------------------------------------------

    def begin(self, step: Step) -> None:
        """Start a step; a dead process skips it."""
        parsed = parse_step(step.words)
        machine = self._machine(step.client, parsed.options if parsed.verb == "settings" else {})
        if parsed.verb == "settings":
            machine.options = parsed.options
            self._is_calm &= "patience" not in parsed.options
        elif parsed.verb == "depose":
            self._depose(machine, parsed.keys[0])
        elif parsed.verb in (*CALLS, "set"):
            self._is_calm &= parsed.verb != "poison"
            self._ask(machine, parsed)
        else:
            self._strike((parsed.keys and self._holder_of(parsed.keys[0])[0]) or machine, parsed)

    def _ask(self, machine: Machine, step: ActorStep) -> None:
        if machine.is_up:
            machine.process.after(0, partial(self._teller.begin, machine.process, step))

    def _holder_of(self, key: str) -> tuple[Machine | None, str, int]:
        """The machine that has an account, with the path and the fence of its hold."""
        for machine in self._machines.values():
            worker = machine.process.worker if machine.is_up else None
            partition = worker and worker.partitions.get(self.checker.actors[key][:2])
            if partition and partition.lock.stage is HoldStage.HOLDING:
                return machine, partition.lock.path, partition.lock.fence
        return None, "", 0

    def _depose(self, machine: Machine, key: str) -> None:
        (_, path, fence), process = self._holder_of(key), machine.process
        if path and machine.is_up:
            self._is_calm = False
            self.checker.deposed.add((self.checker.actors[key].partition, fence))
            deletion = process.caller.store.deletion(path)
            process.after(0, partial(process.submit, deletion, lambda _outcome: None))

    def _strike(self, machine: Machine, step: ActorStep) -> None:
        if machine.process.died_us is None:
            span_us = step.options.get("for", 0) * MS
            self._is_calm &= step.verb == "term" and span_us < STALL_US // 8
            self._counts["drains" if step.verb == "term" else "client_faults"] += 1
            self.report(machine.name, f"fault: {step.verb}")
            machine.strike(step, min(self.world.now_us + span_us, self._end_us))

    # ---- events --------------------------------------------------------------------------------

    def on_ready(self) -> None:
        """A worker has joined."""
        self.ready_us = self.ready_us or self.world.now_us

    def on_drained(self, machine: Machine) -> None:
        """A worker has released everything."""
        if self._is_calm and machine.stopping_us is not None:
            what, took_us = f"the drain of {machine.name}", self.world.now_us - machine.stopping_us
            self.world.after(0, partial(self.checker.drains_disturb_nobody, what, took_us, None))

    def on_outcome(self, order: Order, outcome: object, *, is_closed: bool) -> None:
        """An order has its result or its error."""
        error = outcome if isinstance(outcome, Exception) else None
        name = (
            "refused" if isinstance(error, DidNotHappen) else "unknown" if error else "acknowledged"
        )
        self._counts[name] += 1
        self.report(order.client, f"{order}: {error or name}")
        self.checker.end(order, outcome)
        if self._is_calm and not is_closed and order.verb != "set":
            took_us = self.world.now_us - max(order.began_us, self.ready_us or self.world.now_us)
            self.checker.drains_disturb_nobody(order, took_us, None if order.must_fail else error)

    def on_failure(self, what: str, error: BaseException) -> None:
        """The core has raised. The violation follows outside it, where nothing catches it."""
        frames = traceback.extract_tb(error.__traceback__)[-3:]
        path = " > ".join(f"{each.filename.rpartition('/')[2]}:{each.lineno}" for each in frames)
        self.world.after(
            0, partial(self.checker.workers_never_break, f"{what}: {error!r} ({path})")
        )

    # ---- the end -------------------------------------------------------------------------------

    def _look(self) -> None:
        self._left = next(self._ending, "")
        if self._left:
            self.world.after(LOOK_US, self._look)

    def _end(self) -> Iterator[str]:
        """Yields what it waits for."""
        machines = list(self._machines.values())
        for machine in machines:
            machine.ahead_ms = 0
        yield from self._wait_for_work()
        for key in self.checker.used():
            self._ask(machines[-1], ActorStep("get", [key], {}))
        yield "the last queries have not begun"
        yield from self._wait_for_work()
        for machine in machines:
            machine.terminate(None)
        while any(each.process.died_us is None for each in machines):
            yield "a process has not exited"

    def _wait_for_work(self) -> Iterator[str]:
        while True:
            ahead_ms = self.checker.last_due_ms() - WALL_ORIGIN_MS - self.world.now_ms
            for machine in self._machines.values():
                if ahead_ms > machine.ahead_ms + SOON_MS:
                    machine.ahead_ms = ahead_ms
            waiting = self._teller.waiting.items()
            left = [f"{order} has no answer" for order, it in waiting if it.died_us is None]
            machines = self._machines.values()
            left += [f"{it.name} is not back" for it in machines if not it.is_up or it.stopping_us]
            if not (left := left or self.checker.pending()):
                return
            yield "; ".join(left)

    def left(self) -> list[str]:
        """What has not come to its end."""
        return [self._left] if self._left else self.checker.pending()

    def counters(self) -> dict[str, int]:
        """The workers' own, and those of the run."""
        counts = sum((worker.counts for worker in self.workers), self._counts)
        return {"requests": len(self.checker.orders), **dict(sorted(counts.items()))}
