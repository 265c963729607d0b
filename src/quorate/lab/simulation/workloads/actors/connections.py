"""TCP between the processes of callers and workers, behind asyncio's interface for sockets.

Invariants:
    * each direction delivers in order, the close last; only a reset loses bytes
    * a machine without power answers nothing; once it is back, it answers with a reset
"""

import asyncio
import errno
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from quorate.lab.simulation.model.event_loop import VirtualLoop
from quorate.lab.simulation.world import Rng, World

NEVER_US: Final = 1 << 60
DIAL_US: Final = 200
LINGER_US: Final = 100_000
"""How long the worker's end of a stranded connection outlasts the last bytes."""

Listeners = dict[tuple[str, int], "Listener"]
"""The latest listener at each host and port. All processes of a run share it."""


class TcpStack:
    """The sockets of one process. It replaces the loop's methods for listening and connecting.

    Attributes:
        sides: the process's ends of its open connections.
        answers_from_us: when the power is back, if its machine has crashed.
    """

    def __init__(self, loop: VirtualLoop, world: World, rng: Rng, listeners: Listeners) -> None:
        self.loop, self.world, self.rng, self._listeners = loop, world, rng, listeners
        self.sides: dict[Side, None] = {}
        self.answers_from_us = 0
        vars(loop).update(
            getaddrinfo=self._resolve, create_server=self._listen, create_connection=self._connect
        )

    async def _resolve(self, host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        return [(0, 0, 0, "", (host, port))]

    async def _listen(self, accept: Any, host: str, port: int, **_: object) -> Listener:
        listener = self._listeners[host, port] = Listener(self, accept)
        return listener

    async def _connect(self, make_protocol: Any, host: str, port: int) -> tuple[Side, Any]:
        await asyncio.sleep(DIAL_US / 1e6)
        while (listener := self._listeners.get((host, port))) and (
            silent_us := listener.stack.answers_from_us - self.world.now_us
        ) > 0:
            await asyncio.sleep((silent_us + 1) / 1e6)
        if listener is None or not listener.is_serving or listener.stack.loop.is_closed():
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        own, other = Side(self, make_protocol()), Side(listener.stack, listener.accept())
        own.other, other.other, own.has_dialled = other, own, True
        listener.stack.loop.call_soon(other.protocol.connection_made, other)
        own.protocol.connection_made(own)
        return own, own.protocol

    def strike(self, fault: str, until_us: int) -> None:
        """Let a fault hit the connections that this process has opened."""
        for side in [each for each in self.sides if each.has_dialled]:
            other = side.other
            if fault in ("delay", "mute"):
                slowed = other if fault == "delay" else side
                slowed.arrival_us = max(slowed.arrival_us, until_us)
            elif fault == "sever":
                side.arrival_us = other.arrival_us = NEVER_US
            elif fault == "strand":
                side.reset()
                self.world.at(max(other.arrival_us, self.world.now_us) + LINGER_US, other.reset)
            else:
                side.reset()
                other.reset()


class Listener:
    """A listening socket, with the methods of ``asyncio.Server`` that a worker calls."""

    def __init__(self, stack: TcpStack, accept: Callable[[], asyncio.Protocol]) -> None:
        self.stack, self.accept, self.is_serving = stack, accept, False

    async def start_serving(self) -> None:
        """Accept connections."""
        self.is_serving = True

    def close(self) -> None:
        """Refuse new connections."""
        self.is_serving = False


class Side(asyncio.Transport):
    """One end of a connection. What is sent to it arrives no earlier than ``arrival_us``."""

    def __init__(self, stack: TcpStack, protocol: asyncio.Protocol) -> None:
        super().__init__({"socket": SimpleNamespace(setsockopt=lambda *_: None)})
        self._stack, self.protocol, self.other = stack, protocol, self
        self.arrival_us, self.has_dialled = 0, False
        stack.sides[self] = None

    def is_closing(self) -> bool:
        return self not in self._stack.sides

    def get_write_buffer_size(self) -> int:
        return 0

    def write(self, data: Any) -> None:
        if not self.is_closing():
            self._stack.world.mark(data)
            self._send(partial(self.other.receive, data))

    def abort(self) -> None:
        if not self.is_closing():
            del self._stack.sides[self]
            self._stack.loop.call_soon(self.protocol.connection_lost, None)
            self._send(self.other.reset)

    def reset(self) -> None:
        """Close this end, and tell only its own process."""
        if not self.is_closing():
            del self._stack.sides[self]
            error = ConnectionResetError("connection reset")
            self._stack.loop.on_input(self.protocol.connection_lost, error)

    def receive(self, data: bytes) -> None:
        """Pass bytes to the process. If it is dead, its machine answers with a reset."""
        stack = self._stack
        if stack.loop.is_closed():
            stack.world.at(stack.answers_from_us, partial(self._send, self.other.reset))
        else:
            stack.loop.on_input(self._deliver, data)

    def _deliver(self, data: bytes) -> None:
        if not self.is_closing():
            self.protocol.data_received(data)

    def _send(self, arrive: Callable[[], None]) -> None:
        other, world = self.other, self._stack.world
        other.arrival_us = max(other.arrival_us, world.now_us + self._stack.rng.between(50, 200))
        world.at(other.arrival_us, arrive)
