"""Tasks: pure generators that yield a step whenever they need time, the network or randomness.

A *runner* performs each step, and resumes the task with the result or throws the error into it.
``node/runner.py`` does that with asyncio, ``lab/simulation/model/runner.py`` in virtual time. Tasks
use the functions of this module, always with ``yield from``::

    def ask_until_answered(address: str, own: Hello) -> Task[Message]:
        while True:
            try:
                return (yield from ask(address, own, {"ask": "status"}, 2.0)).answer
            except QuorateError:
                yield from sleep(1.0)

Other tasks and the server run only while a task waits: never during ``now``, ``random_bytes``,
``log`` or ``spawn``. A task is cancelled by closing it: a ``finally`` clause must not yield.
"""

from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeAlias, TypeVar

from quorate.events import Event
from quorate.protocol.peer import Hello

T = TypeVar("T")

Message: TypeAlias = dict[str, Any]
"""A request or an answer on the peer port: a JSON object."""
Task: TypeAlias = Generator["Step", Any, T]
Handler: TypeAlias = Callable[[Message], Task[Message]]
"""Answers a request."""

CONNECT_SECONDS = 2.0
_POLL_SECONDS_MIN = 0.002


class Reply(NamedTuple):
    """Who answered a request, and what."""

    hello: Hello
    answer: Message


class Signal:
    """A flag that tasks can ``wait`` for; any code may set it."""

    def __init__(self) -> None:
        self.is_set = False
        self.waiters: list[Callable[[], None]] = []
        """For runners; a waiter only schedules its task."""

    def set(self) -> None:
        """Set the flag, and wake the tasks that wait for it."""
        self.is_set = True
        for waiter in list(self.waiters):
            waiter()

    def clear(self) -> None:
        """Clear the flag."""
        self.is_set = False


@dataclass(frozen=True, slots=True)
class Ask:
    """The step of ``ask``."""

    address: str
    own: Hello
    request: Message
    timeout_seconds: float


@dataclass(frozen=True, slots=True)
class Wait:
    """The step of ``wait`` and ``sleep``."""

    signal: Signal
    timeout_seconds: float | None


@dataclass(frozen=True, slots=True)
class Gather:
    """The step of ``gather``."""

    tasks: list[Task[Any]]


@dataclass(frozen=True, slots=True)
class Spawn:
    """The step of ``spawn``."""

    task: Task[None]


@dataclass(frozen=True, slots=True)
class Listen:
    """Runs a task with the peer port open, before the node runs: for requests, not for links.

    Attributes:
        own: this node's hello.
        answer: handles requests.
        refusal: what a node is told that dials for a link.
        dialled: called with the hello of each such node.
        task: the port closes when it ends; its result is that of the step. A disk error of
            ``answer`` ends it too.
    """

    own: Hello
    answer: Handler
    refusal: str
    dialled: Callable[[Hello], None]
    task: Task[Any]


@dataclass(frozen=True, slots=True)
class InThread:
    """The step of ``in_thread``."""

    work: Callable[[], Any]


@dataclass(frozen=True, slots=True)
class Now:
    """The step of ``now``."""


@dataclass(frozen=True, slots=True)
class Random:
    """The step of ``random_bytes``."""

    count: int


@dataclass(frozen=True, slots=True)
class Log:
    """The step of ``log``."""

    event: Event
    fields: dict[str, Any]


Step: TypeAlias = Ask | Wait | Gather | Spawn | Listen | InThread | Now | Random | Log


def ask(address: str, own: Hello, request: Message, timeout_seconds: float) -> Task[Reply]:
    """Send a request to a peer port. Connecting may take ``CONNECT_SECONDS`` more.

    Raises:
        NoQuorum: the address cannot be reached; nothing was asked.
        OutcomeUnknown: the node was asked and did not answer.
        RemoteProtocolError: the other side does not speak this protocol.
    """
    reply: Reply = yield Ask(address, own, request, timeout_seconds)
    return reply


def wait(signal: Signal, timeout_seconds: float | None = None) -> Task[bool]:
    """Wait until the signal is set; return False if the time ran out first."""
    return signal.is_set or bool((yield Wait(signal, timeout_seconds)))


def sleep(seconds: float) -> Task[None]:
    """Wait for this long."""
    yield Wait(Signal(), seconds)


def poll(condition: Callable[[], bool], timeout_seconds: float) -> Task[bool]:
    """Wait until a condition holds, looking less and less often; False if the time ran out."""
    start = yield from now()
    while not condition():
        waited = (yield from now()) - start
        if waited >= timeout_seconds:
            return False
        yield from sleep(max(_POLL_SECONDS_MIN, waited / 10))
    return True


def gather[T](tasks: Iterable[Task[T]]) -> Task[list[T]]:
    """Run tasks side by side; return their results in order. They must handle their own errors."""
    results: list[T] = yield Gather(list(tasks))
    return results


def spawn(task: Task[None]) -> Task[None]:
    """Start a task in the background; it ends with the process at the latest."""
    yield Spawn(task)


def listening[T](
    own: Hello,
    answer: Handler,
    refusal: str,
    task: Task[T],
    dialled: Callable[[Hello], None] = lambda _: None,
) -> Task[T]:
    """Run a task while answering requests; see ``Listen``.

    Raises:
        OSError: the peer address cannot be bound.
    """
    result: T = yield Listen(own, answer, refusal, dialled, task)
    return result


def in_thread[T](work: Callable[[], T]) -> Task[T]:
    """Call a function that waits for the disk, without blocking the node."""
    result: T = yield InThread(work)
    return result


def now() -> Task[float]:
    """The monotonic clock, in seconds."""
    seconds: float = yield Now()
    return seconds


def random_bytes(count: int) -> Task[bytes]:
    """Unpredictable bytes."""
    data: bytes = yield Random(count)
    return data


def log(event: Event, **fields: Any) -> Task[None]:
    """Write an event to the node's log."""
    yield Log(event, fields)


def at_once[T](result: T) -> Task[T]:
    """A task without steps, for a handler that need not wait."""
    yield from ()
    return result
