"""A client's machine in the ``actors`` workload: its program, its restarts and its faults.

The program does what ``actors/serving.py`` does. Client 1 is always a worker.

Invariant: when the faults end, every machine has a process again.
"""

from __future__ import annotations

from copy import copy
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.actors.core.worker import WorkerCore, WorkerSettings
from quorate.actors.instance import Kind
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.link import Link
from quorate.client.core.effects import SessionSettings
from quorate.client.core.routing import messages, reshard
from quorate.client.values import State
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.workloads.actors import connections
from quorate.lab.simulation.workloads.actors.account import Account, AccountV1
from quorate.lab.simulation.workloads.actors.process import ActorProcess
from quorate.lab.simulation.workloads.actors.steps import CONNECTION_FAULTS, ActorStep
from quorate.protocol.actor_layout import ROOT
from quorate.protocol.groups import SPREAD

if TYPE_CHECKING:
    from quorate.lab.simulation.workloads.actors.bank import Bank

DRAIN_MS: Final = 4_000
CALL_TIMEOUT_MS: Final = 5_000
EXIT_MS: Final = 10


@cache
def kind_of(cls: type) -> Kind:
    """A class without its runner. Analysing it for every process would take much of a run."""
    return Kind(cls, cast("Any", None))


class Machine:
    """Starts its process at its first step.

    Attributes:
        options: of its next process.
        ahead_ms: the error of its wall clock.
        stopping_us: when its process got SIGTERM; None if it has not.
    """

    def __init__(self, bank: Bank, number: int, options: dict[str, int]) -> None:
        self.bank, self.name, self.options, self.ahead_ms = bank, f"client {number}", options, 0
        self._number, self._world, self._rng = number, bank.world, bank.world.rng(self.name)
        self._starts = 0
        self._start()

    @property
    def is_up(self) -> bool:
        """Whether its process takes steps."""
        return self.process.died_us is None and self.process.caller.failure is None

    def new_route(self) -> Route:
        """For a new process."""
        return Route(f"10.1.0.{self._number}", self._rng)

    def _start(self) -> None:
        options, entries = self.options, self.bank.entries
        settings = SessionSettings(
            entries[(options.get("entry", 1) - 1) % len(entries)],
            timeout_ms=options.get("timeout", 1_500),
            request_timeout_ms=options.get("request", 30_000),
            hangup_timeout_ms=options.get("hangup"),
        )
        self.process = process = ActorProcess(self, settings)
        self.stopping_us: int | None = None
        self._starts += 1
        self._opening = Fibers(partial(self.bank.on_failure, f"{self.name} cannot start"))
        if self._number == 1 or "caller" not in options:
            process.after(0, partial(self._opening.advance, self._open(process)))

    def _open(self, process: ActorProcess) -> Steps[None]:
        options, kind = self.options, copy(kind_of(AccountV1 if "old" in self.options else Account))
        kind.runner = process.tasks
        settings = WorkerSettings(
            f"{process.route.address}:{7_000 + self._starts * ('port' not in options)}",
            idle_ms=options.get("idle", 300_000),
            drain_ms=DRAIN_MS,
            call_timeout_ms=CALL_TIMEOUT_MS,
            quiet_ms=options.get("quiet", 100),
            partitions=self.bank.checker.partitions,
        )
        worker = WorkerCore(process.caller, [kind], settings, partial(self._on_change, process))
        process.worker, self.bank.listeners[settings.address] = worker, process
        self.bank.workers.append(worker)
        yield from worker.prepare()
        if process.router is not None:
            path = f"{ROOT}/{kind.name}"
            yield worker.store.send(reshard.errand(messages.reshard(path.encode(), path, SPREAD)))
        worker.start()

    def _on_change(self, process: ActorProcess) -> None:
        worker = process.worker
        assert worker is not None
        if worker.failure is not None:
            self.bank.on_failure(f"the worker of {self.name} has stopped", worker.failure)
        elif worker.is_ready:
            self.bank.on_ready()

    # ---- its end -------------------------------------------------------------------------------

    def terminate(self, back_us: int | None) -> None:
        """Drain, close the client and exit; start again then, or never."""
        process = self.process

        def stop() -> None:
            self._opening.is_stopped = True
            if process.worker is not None:
                process.worker.stop()
            close()

        def close() -> None:
            if process.caller.failure is None and (not process.worker or process.worker.is_over):
                self.bank.on_drained(self)
                process.caller.close()
                process.client.close(self._world.now_ms)
            if process.client.state is State.CLOSED:
                self.end(back_us, hangs_up=True)
            else:
                process.later(EXIT_MS, close)

        if self.stopping_us is None:
            self.stopping_us = self._world.now_us
            process.after(0, stop)

    def end(self, back_us: int | None, *, hangs_up: bool) -> None:
        """End its process; without ``hangs_up``, its power too."""
        self.process.die(hangs_up=hangs_up)
        if back_us is not None:
            self.process.answers_from_us = 0 if hangs_up else back_us
            self._world.at(back_us, self._start)

    # ---- faults --------------------------------------------------------------------------------

    def strike(self, step: ActorStep, until_us: int) -> None:
        """Let a fault hit it, until this time."""
        process, verb, route = self.process, step.verb, self.process.route
        if verb == "term":
            self.terminate(until_us)
        elif verb == "clock":
            self.ahead_ms = step.options.get("ahead", 0) - step.options.get("behind", 0)
        elif verb in ("kill", "crash"):
            self.end(until_us, hangs_up=verb == "kill")
        elif verb == "pause":
            process.pause(until_us)
        elif verb == "lag":
            route.lag_us, route.lag_until_us = step.options.get("by", 0) * MS, until_us
        elif verb in CONNECTION_FAULTS:
            for side in [each for each in process.sides if isinstance(each.end, Link)]:
                connections.strike(side, verb, until_us)
        else:
            if verb != "stall":
                route.no_dial_until_us = max(route.no_dial_until_us, until_us)
            for socket in process.open_sockets():
                if verb != "reset":
                    socket.stall(until_us, only_replies=verb == "deafen")
                elif not process.is_paused:  # it would notice that later than its node
                    socket.reset()
