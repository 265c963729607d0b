"""Ambushes: faults triggered by a protocol event instead of a time.

Some bugs show only if power fails at one instant: while a vote is being written, or after a leader
commits and before it tells the followers. Random times hit such an instant once in thousands of
runs. An ambush waits for a named moment and strikes the next node that reaches it.

Ambushes added at the same virtual time form a queue in which only the first is armed, so a plan can
script sequences such as Raft Fig. 8. Moments are defined on effects and exist for every engine.

Invariants:
    * an ambush strikes once, whatever else happens to the node meanwhile
    * a queue expires if its moments do not come
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from quorate.lab.simulation.world import World

PATIENCE_US = 6_000_000
"""A queue expires this long after it was created."""

ASKS = "asks"
COMMITS = "commits"
ELECTED = "elected"
FORWARDS = "forwards"
INSTALLS = "installs"
PROMISES = "promises"
PROMISED = "promised"
SAVES = "saves"
SNAPSHOTS = "snapshots"
SPREADS = "spreads"

MOMENTS = {
    ASKS: "asks its leader for a read barrier",
    COMMITS: "is the first to know that an entry is committed",
    ELECTED: "is elected",
    FORWARDS: "forwards a batch of its clients",
    INSTALLS: "passes the end of a received snapshot to its disk",
    PROMISES: "passes a promise (Raft: term and vote) to its disk",
    PROMISED: "has a promise on disk",
    SAVES: "has saved a snapshot of its own",
    SNAPSHOTS: "begins to write a snapshot of its own",
    SPREADS: "leads, and a follower stores an entry of an earlier epoch, but none of this one yet",
}
"""The moments a node can reach, with a description of each."""


class Ambush(NamedTuple):
    """A fault that waits for a moment.

    Attributes:
        moment: one of MOMENTS.
        nodes: the nodes that can trigger it.
        delay_us: how long after the moment.
        duration_us: how long the fault lasts.
    """

    moment: str
    nodes: tuple[int, ...]
    fault: str
    delay_us: int
    duration_us: int


class Ambushes:
    """The pending ambushes of one cluster.

    Args:
        strike: called as ``strike(fault, node, duration_us)``.
    """

    def __init__(self, world: World, strike: Callable[[str, int, int], None]) -> None:
        self._world = world
        self._strike = strike
        self._queues: list[tuple[int, deque[Ambush]]] = []  # (creation time, queue)

    def lay(self, ambush: Ambush) -> None:
        """Append an ambush to the queue of this instant, creating the queue if needed."""
        assert ambush.moment in MOMENTS, f"{ambush.moment} never comes"
        now_us, queues = self._world.now_us, self._queues
        queues[:] = [queue for queue in queues if queue[1] and now_us - queue[0] < PATIENCE_US]
        if not queues or queues[-1][0] != now_us:
            queues.append((now_us, deque()))
        queues[-1][1].append(ambush)

    def lift(self) -> None:
        """Cancel all ambushes."""
        self._queues.clear()

    def reached(self, moment: str, node: int) -> None:
        """Trigger on a moment; the fault follows all events already due at this instant."""
        for laid_us, queue in self._queues:
            if not queue or queue[0].moment != moment or node not in queue[0].nodes:
                continue
            if self._world.now_us - laid_us < PATIENCE_US:
                ambush = queue.popleft()
                fault = partial(self._strike, ambush.fault, node, ambush.duration_us)
                self._world.after(ambush.delay_us, fault)
                return
