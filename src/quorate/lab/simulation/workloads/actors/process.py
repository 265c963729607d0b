"""A simulated process as the ``Host`` of a caller and a worker; see ``client/actor_host.py``."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.client.core.actors.caller import Caller
from quorate.client.core.actors.host import End, Stop
from quorate.client.core.effects import SessionSettings
from quorate.client.core.participant import Participant
from quorate.client.core.requests import Request
from quorate.client.core.watching import WatchInbox
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from quorate.lab.simulation.workloads.actors.account import OUTSIDE, Hiccup
from quorate.lab.simulation.workloads.actors.connections import Side
from quorate.lab.simulation.workloads.actors.core_process import ClientProcess
from quorate.lab.simulation.workloads.actors.tasks import Future, Tasks

if TYPE_CHECKING:
    from quorate.actors.core.worker import WorkerCore
    from quorate.lab.simulation.workloads.actors.machine import Machine

ROUNDS_MAX: Final = 100_000
RESTART_US: Final = 20 * MS


class ActorProcess(ClientProcess):
    """One start of a machine's program.

    Attributes:
        sides: its open ends of connections between callers and workers.
        answers_from_us: when the power is back, if its machine has crashed.
    """

    root = ""
    worker: WorkerCore | None = None
    answers_from_us = _latest_date_ms = 0

    def __init__(self, machine: Machine, settings: SessionSettings) -> None:
        self.machine, self.world, self._bank = machine, machine.bank.world, machine.bank
        self.sides: dict[Side, None] = {}
        self._soon: deque[Callable[[], object]] = deque()
        super().__init__(machine.name, settings, machine.bank.sockets, machine.new_route())
        self.caller, self.tasks = Caller(self), Tasks(self)
        self.tasks.context.run(OUTSIDE.set, self)

    def on_input(self, handle: Callable[[], Any]) -> None:
        """Handle an event of a connection, once the process runs."""
        self._run(handle, self._late_input)

    def die(self, *, hangs_up: bool) -> None:
        super().die(hangs_up=hangs_up)
        for side in list(self.sides) if hangs_up else ():
            side.abort()
        self.tasks.close()

    def _turn(self) -> None:
        """What the core does in a callback needs another turn of the client."""
        for _ in range(ROUNDS_MAX):
            for _ in range(len(self._soon)):
                if self.died_us is None:
                    self._soon.popleft()()
            if self.died_us is not None:
                return
            self._is_turn_due = False
            super()._turn()
            if not (self._soon or self._is_turn_due):
                return
        raise AssertionError(f"{self.name} is busy for ever")

    # ---- for the core --------------------------------------------------------------------------

    def now_ms(self) -> int:
        """The monotonic clock."""
        return self.world.now_ms

    def date_ms(self) -> int:
        """The wall clock."""
        date_ms = WALL_ORIGIN_MS + self.world.now_ms + self.machine.ahead_ms
        self._latest_date_ms = max(self._latest_date_ms, date_ms)
        return date_ms

    def unique(self, size: int) -> bytes:
        """Drawn bytes."""
        return self.route.rng.bytes(size)

    def later(self, delay_ms: int, call: Callable[[], object]) -> Stop:
        """Call this after a delay; with 0, after the current event, and for certain."""
        if delay_ms <= 0:
            self._soon.append(call)
            return lambda: None
        calls = [call]

        def ring() -> None:
            if calls:
                calls[0]()

        def fire() -> None:
            if calls:
                self._run(ring, self._late_timers)

        self.world.after(delay_ms * MS, fire)
        return calls.clear

    def submit(self, request: Request[Any], then: Callable[[Any], None]) -> None:
        """Send a request; ``then`` gets its value or its error."""
        self._is_turn_due = True
        self.call(request, lambda value, error: then(value if error is None else error))

    def enter(self, participant: Participant) -> None:
        self._is_turn_due = True
        super().enter(participant)

    def leave(self, participant: Participant) -> None:
        """Release a participant."""
        self.later(0, lambda: self.client.leave(participant, self.world.now_ms))

    def watch(self, inbox: WatchInbox, path: str, wake: Callable[[], None]) -> Request[None]:
        """Register an inbox."""
        inbox.waiter = wake
        return self.client.watch(inbox, path)

    def unwatch(self, inbox: WatchInbox) -> None:
        """Unregister an inbox."""

        def forget() -> None:
            inbox.is_over, self.client.now_ms = True, self.world.now_ms
            self.client.unwatch(inbox)

        self.later(0, forget)

    def dial(self, address: str, end: End) -> Stop:
        """Connect to a worker."""
        side = Side(self, end)
        self.world.after(200, partial(side.connect, address, self._bank.listeners))
        return side.abort

    def report(self, text: str, error: BaseException | None = None) -> None:
        """Show a warning. An error that no method has meant to raise is a violation."""
        self._bank.report(self.name, text)
        if error is not None and not isinstance(error, Hiccup):
            self._bank.on_failure(f"{self.name}: {text}", error)

    # ---- for the methods -----------------------------------------------------------------------

    def sleep(self, delay_ms: int) -> Future:
        """Stands for I/O."""
        future = Future()
        self.later(delay_ms, future.set_result)
        return future

    def end_process(self) -> None:
        """Die; the machine starts another process soon."""
        if self.died_us is None:
            self._bank.report(self.name, "is ended by a command")
            self.machine.end(self.world.now_us + RESTART_US, hangs_up=True)

    def on_reminded(self, due_ms: int) -> None:
        """Check a reminder. The clock may have been set back since it was found due."""
        check = self._bank.checker.no_reminder_is_early
        self.world.after(0, partial(check, self.name, due_ms - self._latest_date_ms))
