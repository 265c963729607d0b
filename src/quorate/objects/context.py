"""Time and randomness for replicated classes: from the log entry, and so equal on every node.

A runner draws fresh entropy instead of the entry's seed, since the log has what its calls did.

Outside a call the functions use this machine's clocks and entropy, so that a class also works as a
plain object. The call is kept per thread, because readers replay calls on their own copies.
"""

import os
import threading
import time
from collections.abc import MutableSequence, Sequence
from contextvars import ContextVar
from hashlib import shake_128
from typing import TYPE_CHECKING, Any, Final, TypeVar

from quorate.errors import Refused
from quorate.late_imports import late_import
from quorate.objects.wire import CALL_HEAD, SESSION_LEASE_MS

if TYPE_CHECKING:
    from uuid import UUID

    from quorate.objects.metering import Meter

T = TypeVar("T")


class Random:
    """Some methods of ``random.Random``, with the same results in every version of Python.

    On a cluster and in an actor, each call gets its seed from ``os.urandom``.
    """

    def __init__(self, seed: bytes) -> None:
        self._seed = seed
        self._draws = 0

    def randbytes(self, count: int) -> bytes:
        """This many random bytes."""
        self._draws += 1
        return shake_128(self._seed + self._draws.to_bytes(8)).digest(count)

    def randrange(self, start: int, stop: int | None = None) -> int:
        """A number of ``range(start, stop)``, or of ``range(start)``."""
        if stop is None:
            start, stop = 0, start
        if stop <= start:
            raise ValueError(f"empty range({start}, {stop})")
        size = (stop - start).bit_length() // 8 + 9  # the extra bytes make the bias negligible
        return start + int.from_bytes(self.randbytes(size)) % (stop - start)

    def randint(self, low: int, high: int) -> int:
        """A number from ``low`` to ``high``, both included."""
        return self.randrange(low, high + 1)

    def random(self) -> float:
        """A number from 0 up to, but not including, 1."""
        return self.randrange(1 << 53) / (1 << 53)

    def choice(self, items: Sequence[T]) -> T:
        """One of the items."""
        return items[self.randrange(len(items))]

    def shuffle(self, items: MutableSequence[Any]) -> None:
        """Reorder the items in place."""
        for last in range(len(items) - 1, 0, -1):
            other = self.randrange(last + 1)
            items[last], items[other] = items[other], items[last]

    def sample(self, items: Sequence[T], count: int) -> list[T]:
        """This many items from different positions."""
        if not 0 <= count <= len(items):
            raise ValueError(f"cannot take {count} of {len(items)} items")
        left = list(items[:])  # the slice refuses sets, whose order differs between nodes
        return [left.pop(self.randrange(len(left))) for _ in range(count)]

    def uuid(self) -> UUID:
        """In place of ``uuid.uuid4()``."""
        with late_import():  # slow to import, and few classes need it
            from uuid import UUID  # noqa: PLC0415

        return UUID(bytes=self.randbytes(16), version=4)


class Context(threading.local):
    """Thread-local state of the running call: its time, random generator and meter.

    ``HERE`` is the only instance; ``with HERE.of(call)`` sets the call for a block.
    ``is_in_runner`` is set in the processes of runners, and so not in the simulator.
    """

    call = b""
    generator: Random | None = None
    has_read_time = is_in_runner = False
    meter: Meter | None = None

    def __reduce__(self) -> str:
        return "HERE"  # pickle by name: instrumented functions hold this object as a constant

    def of(self, call: bytes) -> Context:
        """Make ``call`` this thread's current call, with its own seed, until the block ends."""
        self.call, self.has_read_time = call, False
        self.generator = Random(call[: CALL_HEAD.size])
        return self

    def __enter__(self) -> None:
        pass  # ``of`` has already set the call

    def __exit__(self, *_: object) -> None:
        self.call = b""


HERE: Final = Context()
IN_ACTOR: Final[ContextVar[Any]] = ContextVar("quorate's running method", default=None)
"""The method of an actor that this code runs in, if any."""


def now() -> float:
    """In place of ``time.time()``: the date of the log entry, in seconds since 1970."""
    if not HERE.call:
        return time.time()
    HERE.has_read_time = True
    return float(CALL_HEAD.unpack_from(HERE.call)[1] / 1000)


def monotonic_ms() -> int:
    """The time of the log, for leases and other durations. Setting a clock does not move it."""
    if not HERE.call:
        return time.monotonic_ns() // 1_000_000
    HERE.has_read_time = True
    return int(CALL_HEAD.unpack_from(HERE.call)[0])


def session_lease(it: object, earlier: int) -> int:
    """For a shipped class: what stands in its state for a lease as long as the caller's session.

    It differs from the ``earlier`` value of that lease, so that the nodes see who has asked last.
    """
    called = None if HERE.meter is None else HERE.meter.called
    if (called is not it) if called is not None else (IN_ACTOR.get() is not None):
        raise Refused("name a lease_ms: the nodes end no lease in a field of an object or actor")
    return max(SESSION_LEASE_MS, earlier + 1)


def random() -> Random:
    """The random number generator of this call: ``quorate.random().choice(items)``."""
    if not HERE.call:
        return Random(os.urandom(32))
    if HERE.generator is None:
        is_fresh = HERE.is_in_runner and HERE.meter is not None and not HERE.meter.is_replay
        HERE.generator = Random(os.urandom(32) if is_fresh else HERE.call[: CALL_HEAD.size])
    return HERE.generator
