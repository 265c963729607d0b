"""Partial synchrony: arbitrary faults until an unknown time, then bounded delays.

This is Dwork, Lynch and Stockmeyer's way around FLP, and Raft's: safety never depends on timing,
and liveness needs bounds on messages and clocks only after the global stabilisation time (GST).
Before GST, messages are lost or take seconds and nodes pause. A run measures the time from GST
until a proposal made after it is delivered on all nodes.

Invariants:
    * safety is checked at every effect, before and after
    * what was sent before GST and not lost arrives within the bound after it
"""

from dataclasses import dataclass
from functools import partial

from quorate.consensus.engine import Draw, Propose, Tick
from quorate.consensus.settings import EngineSettings
from quorate.errors import InvariantBroken
from quorate.lab.lessons.theory.bare_engines import BareCluster, Letter
from quorate.lab.simulation.world import World

TIMEOUT_MS = 150
"""The shortest election timeout; the longest is twice that."""
BOUND_US = 15_000
"""No message takes longer after GST."""
TICK_US = 10_000
DECIDED_WITHIN = 10
"""The asserted bound, in longest election timeouts; no bound holds for every seed."""


@dataclass(frozen=True, slots=True)
class Stabilised:
    """One seed's run.

    Attributes:
        seed: fixes everything.
        epochs_before: epochs started before GST: how much turmoil there was.
        lost: messages lost before GST.
        decided_ms: from GST until a proposal of that time was delivered on all nodes.
    """

    seed: int
    epochs_before: int
    lost: int
    decided_ms: float


def stabilise(seed: int, *, nodes: int = 5) -> Stabilised:
    """Run one seed through turmoil and stabilisation.

    Raises:
        InvariantBroken: nothing was decided within the stated bound, or safety does not hold.
    """
    return _Run(seed, nodes).run()


class _Run:
    """One cluster on its way to GST and beyond."""

    def __init__(self, seed: int, nodes: int) -> None:
        self.seed = seed
        self.world = world = World(seed)
        self.loss = world.draw(90) / 100
        self.delay_us = world.between(BOUND_US, 4_000_000)
        self.pause_us = world.between(TICK_US, 1_000_000)
        self.gst_us = world.between(1_000_000, 10_000_000)
        self.lost = 0
        self.proposed: set[int] = set()  # epochs that got a proposal after GST
        settings = EngineSettings(election_timeout_ms=TIMEOUT_MS, heartbeat_ms=TIMEOUT_MS // 5)
        self.cluster = BareCluster(nodes, settings, draw_for=self._draw_for, post=self._post)
        for node in self.cluster.engines:
            self._later(partial(self._tick, node), world.between(0, TICK_US))

    def _draw_for(self, node: int) -> Draw:
        return self.world.rng(f"node {node}").draw

    @property
    def is_stable(self) -> bool:
        return self.world.now_us >= self.gst_us

    def _later(self, action: partial[None], delay_us: int) -> None:
        """Schedule an action; one scheduled before GST runs at most the bound after GST."""
        if not self.is_stable:
            latest_us = self.gst_us - self.world.now_us + self.world.between(0, BOUND_US)
            delay_us = min(delay_us, latest_us)
        self.world.after(delay_us, action)

    def _tick(self, node: int) -> None:
        now_ms = self.world.now_ms
        self.cluster.clocks[node] = now_ms
        self.cluster.step(node, Tick(now_ms))
        is_paused = not self.is_stable and self.world.chance(0.02)
        delay_us = self.world.between(0, self.pause_us) if is_paused else TICK_US
        self._later(partial(self._tick, node), delay_us)

    def _post(self, letter: Letter) -> None:
        world = self.world
        if self.is_stable:
            delay_us = world.between(100, BOUND_US)
        elif world.chance(self.loss):
            self.lost += 1
            return
        else:
            # Most are quick, so that leaders come and go; some take as long as the seed allows.
            delay_us = world.between(100, self.delay_us if world.chance(0.4) else BOUND_US)
        self._later(partial(self.cluster.deliver, letter), delay_us)

    def run(self) -> Stabilised:
        """Run until GST, then measure the time to a decision."""
        world, cluster = self.world, self.cluster
        while not self.is_stable:
            world.run(min(TICK_US, self.gst_us - world.now_us))
            self._propose(b"before")
        epochs_before = cluster.epoch()
        limit_us = DECIDED_WITHIN * 2 * TIMEOUT_MS * 1_000
        while not self._is_decided():
            if world.now_us - self.gst_us > limit_us:
                raise InvariantBroken(
                    f"undecided {DECIDED_WITHIN} timeouts after stabilisation (seed {self.seed})"
                )
            world.run(1_000)
            self._propose(b"after")
        return Stabilised(self.seed, epochs_before, self.lost, (world.now_us - self.gst_us) / 1_000)

    def _propose(self, payload: bytes) -> None:
        """Propose through every node that takes proposals; once each epoch after GST."""
        cluster = self.cluster
        for node, leadership in cluster.leaderships.items():
            if leadership.established:
                if payload == b"after":
                    if leadership.epoch in self.proposed:
                        continue
                    self.proposed.add(leadership.epoch)
                cluster.step(node, Propose(payload))

    def _is_decided(self) -> bool:
        return all(
            any(entry.payload == b"after" for entry in entries)
            for entries in self.cluster.committed.values()
        )
