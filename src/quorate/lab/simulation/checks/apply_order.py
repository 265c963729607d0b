"""Checks that each batch is applied once, in order and at the same index on every replica.

The checker wraps each node's state machine and observes the batches that the replica passes to it.
It treats their contents as opaque.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from quorate.lab.simulation.properties import safety
from quorate.replication.state_machine import ApplyContext, StateMachine

Origin = tuple[int, int]
"""(node, incarnation) whose clients sent a batch."""


class ApplicationChecker:
    """Checks what all replicas apply.

    Attributes:
        on_first: called just before a batch is first applied on any node: once each, in log order.
    """

    def __init__(self) -> None:
        self.on_first: Callable[[bytes, ApplyContext], None] = lambda _payload, _context: None
        self.applied = 0  # batches, each counted once
        self._places: dict[tuple[int, int, int], tuple[int, int]] = {}
        self._last: dict[Origin, int] = {}  # number of the newest batch applied anywhere

    def observe(self, node_id: int, state_machine: StateMachine) -> ObservedStateMachine:
        """Wrap a node's state machine (again after each restart)."""
        return ObservedStateMachine(node_id, state_machine, self)

    def on_apply(self, node_id: int, payload: bytes, context: ApplyContext) -> None:
        """A replica applies a batch."""
        origin = (context.node, context.incarnation)
        identity = (*origin, context.number)
        place = (context.index, len(payload))
        known = self._places.get(identity)
        if known is not None:
            self.exactly_once(node_id, identity, place, known)
            return
        self.batches_in_order(node_id, origin, context.number)
        self._places[identity] = place
        self._last[origin] = context.number
        self.applied += 1
        self.on_first(payload, context)

    @safety("dissertation §6.3")
    def exactly_once(
        self,
        node_id: int,
        identity: tuple[int, int, int],
        place: tuple[int, int],
        known: tuple[int, int],
    ) -> str | None:
        """A batch takes effect at one place in the order, however often it was sent."""
        if place == known:
            return None
        return f"node {node_id} applies batch {identity} at {place[0]} instead of {known[0]}"

    @safety("ZooKeeper: FIFO client order")
    def batches_in_order(self, node_id: int, origin: Origin, number: int) -> str | None:
        """The batches of one start of a node take effect in the order in which they were sent."""
        last = self._last.get(origin, 0)
        if number == last + 1:
            return None
        return f"node {node_id} applies batch {number} of {origin} after batch {last}"


class ObservedStateMachine:
    """A state machine wrapper that reports each batch to the checker."""

    def __init__(
        self, node_id: int, state_machine: StateMachine, checker: ApplicationChecker
    ) -> None:
        self.inner = state_machine
        self._node_id = node_id
        self._checker = checker
        self._apply = state_machine.apply
        self.digest: Callable[[], int] = state_machine.digest

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        """Check the batch, then apply it."""
        self._checker.on_apply(self._node_id, payload, context)
        return self._apply(payload, context)

    def snapshot(self) -> Iterator[bytes]:
        return self.inner.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.inner.restore(chunks)
