"""A cluster of engines without replicas, disks or network, for a scheduler to drive.

Messages go to ``post``, clocks move only by ``tick``, and persistence is instant and never fails.

It works with any engine and treats messages as opaque.
"""

from collections.abc import Callable
from typing import NamedTuple

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import (
    Draw,
    Effects,
    Engine,
    Event,
    Leadership,
    Message,
    Persisted,
    Received,
    Tick,
)
from quorate.consensus.entry import Entry, Recovered
from quorate.consensus.registry import create_engine
from quorate.consensus.settings import EngineSettings
from quorate.lab.simulation.checks.consensus import EngineChecker, ObservedEngine


class Letter(NamedTuple):
    """A message on its way."""

    sender: int
    receiver: int
    message: Message


class BareCluster:
    """Engines 1 .. ``nodes``, driven by a scheduler.

    Args:
        nodes: how many voters.
        settings: of every engine.
        draw_for: makes each node's source of randomness.
        post: receives every message sent; called during a step, so it must only queue it.
    """

    def __init__(
        self,
        nodes: int,
        settings: EngineSettings,
        *,
        draw_for: Callable[[int], Draw],
        post: Callable[[Letter], None],
        engine: str = "raft",
    ) -> None:
        self.settings = settings
        self.checker = EngineChecker()
        self.post = post
        self.clocks: dict[int, int] = {}  # each node's own time, in the engine's milliseconds
        self.leaderships: dict[int, Leadership] = {}
        self.committed: dict[int, list[Entry]] = {}
        self.engines: dict[int, ObservedEngine] = {}
        configuration = Configuration.of(range(1, nodes + 1))
        for node in configuration.voters:
            recovered = Recovered()
            made = create_engine(
                engine,
                node_id=node,
                configuration=configuration,
                recovered=recovered,
                settings=settings,
                draw=draw_for(node),
                now_ms=0,
            )
            self.clocks[node] = 0
            self.leaderships[node] = Leadership(0, 0, established=False)
            self.committed[node] = []
            self.engines[node] = self.checker.observe(node, made, recovered)

    # ---- steps ---------------------------------------------------------------------------------

    def step(self, node: int, event: Event) -> None:
        """Give one event to a living node and carry out everything that follows from it."""
        engine = self.engines[node]
        engine.step(event)
        self._carry_out(node, engine)

    def deliver(self, letter: Letter) -> None:
        """Let a message arrive; at a dead node nothing happens."""
        if letter.receiver in self.engines:
            self.step(letter.receiver, Received(letter.sender, letter.message))

    def tick(self, node: int, now_ms: int) -> None:
        """Set a node's clock, as if it had ticked all the way.

        An engine treats a long gap between ticks as a pause, so this ticks twice: just before
        ``now_ms``, then at it. No timer may be due in between.
        """
        gap_ms = now_ms - self.clocks[node]
        assert gap_ms >= 0, "clocks do not go back"
        if gap_ms > 1:
            self.step(node, Tick(now_ms - 1))
        self.clocks[node] = now_ms
        if gap_ms > 0:
            self.step(node, Tick(now_ms))

    def kill(self, node: int) -> None:
        """End a node's process for good; what it sent still travels."""
        del self.engines[node]
        self.leaderships[node] = Leadership(0, 0, established=False)

    def _carry_out(self, node: int, engine: Engine) -> None:
        while True:
            effects = engine.take()
            self._note(node, effects)
            for receiver, message in effects.messages:
                self.post(Letter(node, receiver, message))
            if effects.persist is not None:
                engine.step(Persisted(effects.persist.sequence))
            for receiver, message in effects.messages_after_persist:
                self.post(Letter(node, receiver, message))
            if effects.persist is None:
                return

    def _note(self, node: int, effects: Effects) -> None:
        assert effects.install is None, "nothing takes snapshots here"
        self.committed[node] += effects.committed
        if effects.leadership is not None:
            self.leaderships[node] = effects.leadership

    # ---- queries ---------------------------------------------------------------------------------

    def leads(self, node: int) -> bool:
        """Whether this node believes that it leads."""
        return self.leaderships[node].leader == node

    def epoch(self) -> int:
        """The highest epoch that any living node is in."""
        epochs: list[int] = [engine.statistics().epoch for engine in self.engines.values()]
        return max(epochs)
