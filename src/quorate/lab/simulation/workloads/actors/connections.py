"""TCP connections between the processes of callers and workers.

Invariants:
    * each direction delivers in order, the close last; only a reset loses bytes
    * a machine without power answers nothing; once it is back, it answers with a reset
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.client.core.actors.host import End

if TYPE_CHECKING:
    from quorate.lab.simulation.workloads.actors.process import ActorProcess

NEVER_US: Final = 1 << 60
LINGER_US: Final = 100_000
"""How long the worker's end of a stranded connection outlasts the last bytes."""


class Side:
    """One end of a connection: the ``Pipe`` of a channel.

    Attributes:
        arrival_us: what is sent to it arrives no earlier.
    """

    def __init__(self, process: ActorProcess, end: End | None = None) -> None:
        self.process, self.end, self.other = process, end, self
        self.arrival_us, self.is_closed = 0, False
        process.sides[self] = None

    def write(self, data: bytes) -> None:
        """Send bytes."""
        if not self.is_closed:
            self.process.world.mark(data)
            self._send(partial(self.other.receive, data))

    def abort(self) -> None:
        """Close, and tell the other end."""
        if not self.is_closed and self.other is not self:
            self._send(self.other.reset)
        self._close()

    def reset(self) -> None:
        """Close, and tell only its own process."""
        if not self.is_closed:
            self._close()
            self._tell(lambda end: end.close("connection reset"))

    def receive(self, data: bytes) -> None:
        """Pass bytes to the process."""
        if self.process.died_us is not None:
            self.process.world.at(
                self.process.answers_from_us, partial(self._send, self.other.reset)
            )
        elif not self.is_closed:
            self._tell(lambda end: None if self.is_closed else end.on_data(data))

    def _close(self) -> None:
        self.is_closed = True
        self.process.sides.pop(self, None)

    def _send(self, arrive: Callable[[], None]) -> None:
        other, world = self.other, self.process.world
        other.arrival_us = max(
            other.arrival_us, world.now_us + self.process.route.rng.between(50, 200)
        )
        world.at(other.arrival_us, arrive)

    def connect(self, address: str, listeners: dict[str, ActorProcess]) -> None:
        """Reach the process that listens at an address."""
        process, world = listeners.get(address), self.process.world
        if self.is_closed or self.process.died_us is not None:
            return
        if process is not None and world.now_us < process.answers_from_us:
            world.at(process.answers_from_us + 1, partial(self.connect, address, listeners))
        elif process is None or process.died_us is not None:
            self.reset()
        else:
            self.other = other = Side(process)
            other.other = self
            process.on_input(other.accept)
            self._tell(lambda end: end.on_opened(self))

    def _tell(self, event: Callable[[End], None]) -> None:
        self.process.on_input(lambda: None if self.end is None else event(self.end))

    def accept(self) -> None:
        """Give it to the worker of its process."""
        assert self.process.worker is not None
        self.end = self.process.worker.accept()
        self.end.on_opened(self)


def strike(side: Side, verb: str, until_us: int) -> None:
    """Let a fault hit the connection of which this is the caller's end."""
    other, world = side.other, side.process.world
    if verb in ("delay", "mute"):
        slowed = other if verb == "delay" else side
        slowed.arrival_us = max(slowed.arrival_us, until_us)
    elif verb == "sever" and other is not side:
        side.arrival_us = other.arrival_us = NEVER_US
    else:
        side.reset()
        if verb == "strand":
            world.at(max(other.arrival_us, world.now_us) + LINGER_US, other.reset)
        else:
            other.reset()
