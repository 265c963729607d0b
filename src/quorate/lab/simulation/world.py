"""Discrete-event core: virtual time, the event queue and seeded random streams.

Everything in a simulated run happens because it was scheduled here, in an order that the seed
fixes. Time is an integer in microseconds and moves only from event to event, so a minute of
cluster life takes as long as its events take to compute.

Each random stream has a name and is independent of the others, so removing a fault or a request
does not change what the other streams draw. Shrinking relies on that.

Invariants:
    * events at the same time happen in the order in which they were scheduled
    * every choice comes from a Rng of this seed; nothing reads a clock or another source
    * neither the hash seed nor the process changes anything
"""

import heapq
import random
from collections.abc import Callable, Sequence
from typing import TypeVar
from zlib import crc32

from quorate.errors import InvariantBroken
from quorate.lab.simulation.observer import Observer

_T = TypeVar("_T")
EVENTS_MAX = 2_000_000
"""Some forty times what a minute of a busy cluster takes."""


class Rng:
    """A named, seeded random stream."""

    __slots__ = ("_bits", "_random")

    def __init__(self, seed: int, name: str) -> None:
        generator = random.Random(f"{seed}/{name}")  # noqa: S311 - repeatable on purpose
        self._random = generator.random
        self._bits = generator.getrandbits

    def draw(self, n: int) -> int:
        """Return an integer in ``0 .. n-1``."""
        assert n > 0
        return int(self._random() * n)

    def chance(self, probability: float) -> bool:
        """Return True with this probability; probability 0 consumes no draw."""
        return probability > 0 and self._random() < probability

    def between(self, low: int, high: int) -> int:
        """Return an integer in ``low .. high``, a duration for example."""
        return low + int(self._random() * (high - low + 1))

    def bytes(self, n: int) -> bytes:
        """Return ``n`` drawn bytes."""
        return self._bits(8 * n).to_bytes(n, "big") if n else b""

    def pick(self, things: Sequence[_T]) -> _T:
        """Return one of the things."""
        return things[int(self._random() * len(things))]

    def some(self, things: Sequence[_T], count: int) -> list[_T]:
        """Return ``count`` different things, in a drawn order."""
        rest = list(things)
        return [rest.pop(int(self._random() * len(rest))) for _ in range(min(count, len(rest)))]


class World:
    """Clock, event queue and rng of one run.

    Attributes:
        events: how many things have happened.
        events_max: a run with more of them is taken for one that never ends, and stopped.
        trace: checksum over everything that was marked so far: equal runs, equal traces.
        observers: are told what happens; usually none.
        closers: what ``close`` calls.
        drift_ppm: the most that a clock of its nodes has drifted so far.
    """

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.now_us = 0
        self.events = 0
        self.events_max = EVENTS_MAX
        self.trace = self.drift_ppm = 0
        self.observers: list[Observer] = []
        self.closers: list[Callable[[], None]] = []
        self._queue: list[tuple[int, int, Callable[[], object]]] = []
        self._scheduled = 0
        rng = Rng(seed, "world")
        self.draw = rng.draw
        self.chance = rng.chance
        self.between = rng.between
        self.bytes = rng.bytes

    @property
    def now_ms(self) -> int:
        """Virtual time in whole milliseconds."""
        return self.now_us // 1000

    def rng(self, name: str) -> Rng:
        """A new random stream with this name."""
        return Rng(self.seed, name)

    def mark(self, data: bytes) -> None:
        """Make something that happened part of the run's trace."""
        self.trace = crc32(data, self.trace)

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Schedule an action."""
        assert delay_us >= 0
        self._scheduled = number = self._scheduled + 1
        heapq.heappush(self._queue, (self.now_us + delay_us, number, action))

    def at(self, time_us: int, action: Callable[[], object]) -> None:
        """Schedule an action at a time, or now if that has passed."""
        self.after(max(0, time_us - self.now_us), action)

    def run(self, duration_us: int) -> None:
        """Let everything scheduled within the next ``duration_us`` happen.

        Raises:
            InvariantBroken: the run exceeded ``events_max``.
        """
        end = self.now_us + duration_us
        queue = self._queue
        pop = heapq.heappop
        count, count_max = 0, self.events_max - self.events
        try:
            while queue and queue[0][0] <= end:
                self.now_us, _, action = pop(queue)
                count += 1
                if count > count_max:
                    raise InvariantBroken(f"no end after {self.events_max} events")
                action()
        finally:
            self.events += count
        self.now_us = end

    def close(self) -> None:
        """End the programs that still wait for an event. The world must not run again."""
        while self.closers:
            self.closers.pop()()


class GroupWorld(World):
    """One group's view of a World: the same time, queue and trace, with its own streams.

    Nodes have the same numbers in every group, so a group also has its own observers.
    """

    def __init__(self, world: World, group: int) -> None:
        self._world, self._prefix = world, f"group {group}/"
        self.seed, self.closers = world.seed, world.closers
        self.observers, self.drift_ppm = [], 0
        rng = self.rng("world")
        self.draw, self.chance = rng.draw, rng.chance
        self.between, self.bytes = rng.between, rng.bytes
        # Bound methods, since a call that only delegates would slow every event.
        vars(self).update(after=world.after, at=world.at, mark=world.mark, run=world.run)

    @property
    def now_us(self) -> int:  # type: ignore[override]
        """Virtual time."""
        return self._world.now_us

    def rng(self, name: str) -> Rng:
        """A new random stream with this name, which no other group draws from."""
        return self._world.rng(self._prefix + name)


Dice = Rng
"""The name under which released programs import ``Rng``."""
