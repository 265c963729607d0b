"""Bounds a worker's activations, across its partitions, by their number and their idle time."""

from collections import OrderedDict
from itertools import islice, takewhile

from quorate.actors.core.activation import Activation
from quorate.client.core.actors.host import Host
from quorate.protocol.actor_layout import Actor


class ActivationPool:
    """A worker's activations with the dates of their last use, the least recently used first."""

    def __init__(self, host: Host, size_max: int) -> None:
        self._host, self._size_max = host, size_max
        self._used: OrderedDict[Actor, tuple[Activation, int]] = OrderedDict()

    def __len__(self) -> int:
        return len(self._used)

    def touch(self, activation: Activation) -> None:
        """Make an activation the most recently used, adding it if it is new."""
        self._used[activation.actor] = activation, self._host.date_ms()
        self._used.move_to_end(activation.actor)

    def remove(self, actor: Actor) -> None:
        """Forget an actor whose activation has ended."""
        self._used.pop(actor, None)

    def announce_call(self, callee: Actor) -> None:
        """If ``callee`` is active in this worker, tell it that a joined call is on its way."""
        if (used := self._used.get(callee)) is not None:
            used[0].joins.expect_call()

    def make_room(self) -> bool:
        """Return whether another activation fits now. If not, begin to evict the oldest ones."""
        if len(self) < self._size_max:
            return True
        for activation, _ in list(islice(self._used.values(), 1 + min(len(self) // 16, 255))):
            self.touch(activation)  # if it is busy, the next eviction must try others
            activation.evict()
        return False

    def evict_unused_since(self, date_ms: int) -> None:
        """Begin to end the idle activations that have received no job after ``date_ms``."""
        for activation, _ in list(takewhile(lambda it: it[1] <= date_ms, self._used.values())):
            self.touch(activation)
            activation.deactivate_if_idle()
