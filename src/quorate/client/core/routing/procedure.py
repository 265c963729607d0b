"""Procedures: work that takes several requests to several groups, written as generators.

A procedure yields steps, and the router resumes it with their results. It has no I/O and no clock,
so clients, supervisors and the simulator run the same code. No step raises: errors are results.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from enum import IntEnum
from typing import Any, NamedTuple, Protocol, TypeAlias, TypeVar

from quorate.client.core.host_selector import Rng
from quorate.client.core.requests import Request
from quorate.errors import QuorateError
from quorate.protocol.directory import Directory
from quorate.protocol.shards import ShardMap

T = TypeVar("T")


class Role(IntEnum):
    """Which of a client's two sessions in a group."""

    MAIN = 0  # a caller's requests, which may wait at a locked path
    COMMIT = 1  # those that never wait; a finish must not queue behind the write that it frees


class Send(NamedTuple):
    """A request for one session, which is opened if need be. ``Moved`` is a result, not a retry.

    A read in the main session sees all that the client has seen, in any group. The request fails at
    its ``due_ms``, and after the client's ``request_timeout_ms``.
    """

    group: int
    role: Role
    request: Request[Any]


class SessionIn(NamedTuple):
    """Wait until the commit session in a group is connected; the result is its id, or an error."""

    group: int
    due_ms: int | None


class Pause(NamedTuple):
    """Wait; the result is None. Closing the client ends the wait early."""

    duration_ms: int


class Signal:
    """Something that happens once, and that procedures can wait for."""

    def __init__(self) -> None:
        self.is_set = False
        self.waiters: list[Callable[[], None]] = []

    def set(self) -> None:
        """Let them go on."""
        self.is_set = True
        while self.waiters:
            self.waiters.pop(0)()


class Await(NamedTuple):
    """Wait for a signal, at most until ``due_ms`` if there is one; otherwise like a ``Pause``."""

    signal: Signal
    due_ms: int | None


Step: TypeAlias = list[Send] | SessionIn | Pause | Await
"""Requests in a list are sent together. Its result has the value or the error of each."""

Procedure: TypeAlias = Generator[Step, Any, T]
"""Returns its value, or raises a ``QuorateError``."""


class Context(Protocol):
    """What a procedure sees of its router."""

    @property
    def now_ms(self) -> int:
        """The time on a monotonic clock."""
        ...

    @property
    def rng(self) -> Rng:
        """For backoff."""
        ...

    @property
    def shards(self) -> ShardMap:
        """The newest map that any node has sent."""
        ...

    @property
    def directory(self) -> Directory:
        """The newest addresses that any node has sent."""
        ...

    @property
    def entry_group(self) -> int:
        """The group that the client connected to first."""
        ...

    @property
    def request_bytes_max(self) -> int:
        """The largest request that a node accepts."""
        ...

    @property
    def expiries(self) -> int:
        """How often a main session has expired, or a lease has run out under a hold."""
        ...

    @property
    def is_closing(self) -> bool:
        """Whether the client is being closed: finish what is begun, and begin nothing."""
        ...

    def spawn(self, procedure: Procedure[None]) -> None:
        """Run a procedure that no caller waits for. Closing waits for it, briefly."""


def ask(group: int, role: Role, request: Request[T]) -> Procedure[T]:
    """Send one request; return its value, or raise its error."""
    (answer,) = yield [Send(group, role, request)]
    raise_if_failed(group, answer)
    value: T = answer
    return value


def raise_if_failed(group: int, answer: object) -> None:
    """Raise an answer that is an error, and say from which group it is."""
    if isinstance(answer, QuorateError):
        raise type(answer)(f"group {group}: {answer}")
