"""One run of the bank: its processes, its steps, and its end.

Invariant: when the faults have ended, every call is answered, and every message and reminder runs.
Then each account is read once more, and all processes drain and exit.
"""

import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from quorate.actors.classes import ActorClass
from quorate.actors.serving import Worker
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.recipes.participant import Stage as HoldStage
from quorate.errors import DidNotHappen, QuorateError, UsageError
from quorate.lab.simulation.checks.actors import STALL_US, ActorChecker, Order
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.sockets import Route, Sockets
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.actors.account import Account, Declined, Hiccup
from quorate.lab.simulation.workloads.actors.connections import NEVER_US, Listeners
from quorate.lab.simulation.workloads.actors.process import ActorProcess
from quorate.lab.simulation.workloads.actors.steps import ORDERS, STEPS
from quorate.lab.simulation.workloads.actors.teller import call, tamper
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage

LOOK_US: Final = 20 * MS
SOON_MS: Final = 500
"""A reminder that is due later than this after the faults is reached by setting all clocks."""


class Bank:
    """What both workloads share. ``entries`` has the nodes of each group.

    Attributes:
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
        self.checker = ActorChecker(self.world, ActorClass(Account), partitions, len(entries))
        self.listeners: Listeners = {}
        self.workers: list[Worker] = []
        self.ready_us: int | None = None
        self._end_us = stage.scenario.duration_us
        self._options: dict[int, dict[str, int]] = {}  # of each client's next process
        self._processes: dict[int, ActorProcess] = {}
        self._unanswered: list[tuple[Order, ActorProcess]] = []
        self._keyed: dict[str, Order] = {}  # by their steps, which their repeats have too
        self._is_calm, self._is_synced = not stage.scenario.actions, False
        self._ending, self._left = self._end(), "the faults have not ended"

    def start(self) -> None:
        """Start the first worker, after the steps that give it its settings."""
        self.world.after(1, partial(self._process, 1))
        self.world.at(self._end_us + 2, self._look)

    def _process(self, client: int) -> ActorProcess:
        return self._processes.get(client) or self._start(client)

    def _start(self, client: int) -> ActorProcess:
        former, options = self._processes.get(client), self._options.get(client, {})
        rng = former.route.rng if former else self.world.rng(f"client {client}")
        route = Route(f"10.1.0.{client}", rng)
        process = self._processes[client] = ActorProcess(self, client, route, options)
        process.ahead_ms = former.ahead_ms if former else 0
        process.on_exit = lambda at_us: self.world.at(at_us, partial(self._start, client))
        return process

    def report(self, who: str, what: str) -> None:
        """Tell the observers."""
        for observer in self.world.observers:
            observer.on_event(who, what)

    # ---- steps ---------------------------------------------------------------------------------

    def begin(self, step: Step) -> None:
        """Start a step; a dead process skips it."""
        parsed = STEPS(step.words)
        if parsed.verb == "settings":
            self._options[step.client] = parsed.options
        process = self._process(step.client)
        self._is_calm &= parsed.verb != "poison" and not {"patience", "key"} & set(parsed.options)
        if parsed.verb in ORDERS:
            process.spawn(self._order, process, parsed)
        elif parsed.verb == "depose":
            process.spawn(self._depose, process, parsed.name)
        elif parsed.verb != "settings":
            self._strike((parsed.name and self._holder_of(parsed.name)[0]) or process, parsed)

    async def _order(self, process: ActorProcess, step: ParsedStep) -> None:
        if not process.is_up:
            return
        order = self._keyed.get(str(step)) or self.checker.begin(process.name, step.verb, step.name)
        if "key" in step.options:
            self._counts["keyed_repeats"] += str(step) in self._keyed
            self._keyed[str(step)] = order
        self._unanswered.append((order, process))
        try:
            if step.verb == "set":
                outcome = await tamper(process.client, order, self.checker)
            else:
                outcome = await call(process, order, step)
        except Exception as error:
            outcome = error
            if not isinstance(error, (QuorateError, Hiccup)) or type(error) is UsageError:
                self.on_failure(f"{order} has raised", error)
        self._unanswered.remove((order, process))
        self._on_outcome(order, outcome, is_closed=process.is_closing)

    def _holder_of(self, key: str) -> tuple[ActorProcess | None, str, int]:
        """The process that has an account, with the path and the fence of its hold."""
        for process in self._processes.values():
            worker = process.worker.core if process.is_up and process.worker else None
            partition = worker and worker.partitions.get(self.checker.actors[key][:2])
            if partition and partition.lock.stage is HoldStage.HOLDING:
                return process, partition.lock.path, partition.lock.fence
        return None, "", 0

    async def _depose(self, process: ActorProcess, key: str) -> None:
        _, path, _ = self._holder_of(key)
        if path and process.is_up:
            self._is_calm = False
            with suppress(QuorateError):
                await process.client.delete(path)

    def _strike(self, process: ActorProcess, step: ParsedStep) -> None:
        if process.died_us is not None:
            return
        options, span_us = step.options, step.options.get("for", 0)
        self._is_calm &= step.verb == "term" and span_us < STALL_US // 8
        self._counts["drains" if step.verb == "term" else "client_faults"] += 1
        self.report(process.name, f"fault: {step.verb}")
        if step.verb == "clock":
            process.set_clock((options.get("ahead", 0) - options.get("behind", 0)) // MS)
        else:
            until_us = min(self.world.now_us + span_us, self._end_us)
            process.strike(step.verb, until_us, options.get("by", 0))

    # ---- events --------------------------------------------------------------------------------

    def on_drained(self, client: str, took_us: int) -> None:
        """Check how long a worker has taken to release its partitions."""
        if self._is_calm:
            self.checker.drains_disturb_nobody(f"the drain of {client}", took_us, None)

    def _on_outcome(self, order: Order, outcome: object, *, is_closed: bool) -> None:
        """An order has its result or its error."""
        error = outcome if isinstance(outcome, Exception) else None
        name = (
            "refused" if isinstance(error, DidNotHappen) else "unknown" if error else "acknowledged"
        )
        self._counts[name] += 1
        self.report(order.client, f"{order}: {error or name}")
        if order.has_key:
            self.checker.end_attempt(order, outcome, is_declined=isinstance(error, Declined))
        else:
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
        processes = self._processes.values()
        for process in processes:
            process.set_clock(0)
        yield from self._wait_for_work()
        # A new leader may yet commit the message of a sender that has died or given up.
        while not self._is_synced:
            *_, reader = processes
            syncing = reader.spawn(self._sync, reader)
            yield "the cluster does not answer"
            while reader.is_up and not syncing.done():
                yield "the cluster does not answer"
        yield from self._wait_for_work()
        *_, reader = processes
        for key in self.checker.used():
            reader.spawn(self._order, reader, STEPS(("get", key)))
        yield "the last queries have not begun"
        yield from self._wait_for_work()
        for process in processes:
            process.strike("term", NEVER_US)
        while any(each.died_us is None for each in processes):
            yield "a process has not exited"

    async def _sync(self, process: ActorProcess) -> None:
        with suppress(QuorateError):
            for actor in self.checker.actors.values():
                await process.client.sync(actor.path("inbox"))
            self._is_synced = True

    def _wait_for_work(self) -> Iterator[str]:
        while True:
            due_ms = self.checker.last_due_ms()
            for process in self._processes.values():
                if (left_ms := due_ms - process.host.date_ms()) > SOON_MS:
                    process.host.ahead_ms += left_ms
            waiting = self._unanswered
            left = [f"{order} has no answer" for order, it in waiting if it.died_us is None]
            processes = self._processes.values()
            left += [f"{it.name} is not back" for it in processes if not it.is_up or it.stopping_us]
            if not (left := left or self.checker.pending()):
                return
            yield "; ".join(left)

    def left(self) -> list[str]:
        """What has not come to its end."""
        return [self._left] if self._left else self.checker.pending()

    def counters(self) -> dict[str, int]:
        """The workers' own, and those of the run."""
        counts = sum((worker.core.counts for worker in self.workers), self._counts)
        return {"requests": len(self.checker.orders), **dict(sorted(counts.items()))}
