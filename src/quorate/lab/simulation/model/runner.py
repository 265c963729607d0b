"""Runs the tasks of ``cluster/`` in virtual time; ``cluster/steps.py`` describes their steps."""

from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.cluster import steps
from quorate.cluster.peer_checks import Refusal
from quorate.cluster.steps import Message, Step, Task
from quorate.errors import QuorateError, StorageError
from quorate.events import Event
from quorate.lab.simulation.model.peer_ports import Machine, PeerPorts
from quorate.lab.simulation.world import World
from quorate.protocol.peer import Hello

Then = Callable[[Any], None]


class VirtualRunner:
    """The tasks of one host's process.

    Args:
        ports: carries requests.
        machine: where the process runs.
        failed: called with a disk error that no task handles.

    Attributes:
        on_event: called with each event that a task logs, and its fields.
    """

    def __init__(
        self,
        world: World,
        ports: PeerPorts,
        machine: Machine,
        failed: Callable[[StorageError], None],
    ) -> None:
        self.on_event: Callable[[Event, dict[str, Any]], None] = lambda _event, _fields: None
        self._world = world
        self._ports = ports
        self._machine = machine
        self._failed = failed
        self._tasks: dict[Task[Any], Then] = {}
        self._held: list[Callable[[], None]] = []  # while the process is paused

    def start(self, task: Task[Any], then: Then = lambda _: None) -> None:
        """Run a task; ``then`` gets its result, or None if it is cancelled."""
        self._tasks[task] = then
        self._world.after(0, partial(self._advance, task, None))

    def start_now(self, task: Task[None]) -> None:
        """Run a task; it has ended or waits when this returns."""
        self._tasks[task] = lambda _: None
        self._advance(task, None)

    def cancel(self, task: Task[Any]) -> None:
        """End a task, unless it has ended."""
        then = self._tasks.pop(task, None)
        if then is not None:
            self._world.after(0, task.close)  # later, since the caller may be the task itself
            then(None)

    def stop(self) -> None:
        """End all tasks, because the process has died."""
        self._held.clear()
        for task in list(self._tasks):
            self.cancel(task)

    def resume(self) -> None:
        """Continue what became due while the process was paused."""
        while self._held:
            self._world.after(0, self._held.pop(0))

    def _advance(self, task: Task[Any], result: Any) -> None:
        """Run a task until it waits or ends; a result that is an error is thrown into it."""
        if self._machine.paused:
            self._held.append(partial(self._advance, task, result))
            return
        while task in self._tasks:
            try:
                step = task.throw(result) if isinstance(result, Exception) else task.send(result)
            except StopIteration as end:
                self._tasks.pop(task, lambda _: None)(end.value)
                return
            except StorageError as error:
                self._failed(error)
                return
            match step:
                case steps.Now():
                    result = self._world.now_us / 1e6
                case steps.Random(count):
                    result = self._machine.rng.bytes(count)
                case steps.Log(event, fields):
                    event.message.format(**fields)  # raises if one is missing, as in a node
                    self.on_event(event, fields)
                    result = None
                case steps.Spawn(spawned):
                    self.start(spawned)
                    result = None
                case _:
                    if task in self._tasks:
                        self._begin(step, _once(partial(self._advance, task)))
                    return

    def _begin(self, step: Step, then: Then) -> None:
        """Begin a step that takes time."""
        match step:
            case steps.Ask():
                self._ports.ask(self._machine, step, then)
            case steps.Wait(signal, timeout_seconds):
                self._wait(signal, timeout_seconds, then)
            case steps.Gather(tasks):
                self._gather(tasks, then)
            case steps.InThread(work):
                self.start(_caught(_call(work)), partial(self._soon, then))
            case steps.Listen():
                self._ports.listeners[self._machine.number] = EarlyListener(step, self)
                self.start(_caught(step.task), partial(self._stop_listening, then))

    def _soon(self, then: Then, result: Any) -> None:
        self._world.after(0, partial(then, result))

    def _wait(self, signal: steps.Signal, timeout_seconds: float | None, then: Then) -> None:
        def wake(is_set: bool = True) -> None:
            if wake in signal.waiters:
                signal.waiters.remove(wake)
                self._soon(then, is_set)

        signal.waiters.append(wake)
        if timeout_seconds is not None:
            self._world.after(max(1, round(timeout_seconds * 1e6)), partial(wake, False))

    def _gather(self, tasks: list[Task[Any]], then: Then) -> None:
        results: dict[Task[Any], Any] = {}

        def ended(task: Task[Any], result: Any) -> None:
            results[task] = result
            if len(results) == len(tasks):
                self._soon(then, [results[each] for each in tasks])

        for task in tasks:
            self.start(task, partial(ended, task))
        if not tasks:
            self._soon(then, [])

    def _stop_listening(self, then: Then, result: Any) -> None:
        self._ports.listeners.pop(self._machine.number, None)
        self._soon(then, result)


class EarlyListener:
    """The peer port during a ``Listen`` step."""

    def __init__(self, step: steps.Listen, runner: VirtualRunner) -> None:
        self._step = step
        self.hello = step.own
        self._runner = runner

    def serve(self, request: Message, then: Callable[[Message | None], None]) -> None:
        """Handle a request."""
        self._runner.start(self._step.answer(request), then)

    def greet(self, _caller: object, hello: Hello) -> tuple[Hello, Refusal]:
        """Refuse a link."""
        self._step.dialled(hello)
        return self.hello, Refusal(self._step.refusal, is_final=False)


def _once(then: Then) -> Then:
    """Ignore all calls but the first."""
    waiting = [then]
    return lambda result: waiting.pop()(result) if waiting else None


def _call(work: Callable[[], Any]) -> Task[Any]:
    return (yield from steps.at_once(work()))


def _caught(task: Task[Any]) -> Task[Any]:
    """Return a task's error as its result, to be thrown into the task that waits for it."""
    try:
        return (yield from task)
    except QuorateError as error:
        return error
