"""Builder for a fault schedule, shared by all fault generators.

It holds the nodes, the duration and the nodes that may be damaged permanently.

Invariant: nothing is added at or after the end of the faults.
"""

from typing import Any

from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.world import Rng

MS = 1_000
SECOND = 1_000_000


class Draft:
    """A fault schedule under construction.

    Attributes:
        rng: the current random stream.
        nodes: all nodes.
        duration_us: how long faults act.
        victims: the nodes that may be damaged permanently.
    """

    def __init__(self, rng: Rng, nodes: int, duration_us: int, election_us: int) -> None:
        self.rng = rng
        self.nodes = list(range(1, nodes + 1))
        self.duration_us = duration_us
        self.election_us = election_us
        self.actions: list[Action] = []
        self.victims = rng.some(self.nodes, rng.draw((nodes - 1) // 2 + 1))

    def add(self, at_us: int, name: str, *arguments: Any) -> None:
        """Add an action."""
        if at_us < self.duration_us:
            self.actions.append(Action(at_us, name, arguments))

    def node(self) -> int:
        """Any node."""
        return self.rng.pick(self.nodes)

    def pair(self) -> tuple[int, int]:
        """Two different nodes; the same one twice when there is only one."""
        one, other = (*self.rng.some(self.nodes, 2), self.nodes[0])[:2]
        return one, other

    def halves(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """The nodes in two groups, neither empty if there are two nodes."""
        nodes = self.rng.some(self.nodes, len(self.nodes))
        split = 1 + self.rng.draw(max(1, len(nodes) - 1))
        return tuple(sorted(nodes[:split])), tuple(sorted(nodes[split:]))

    def span(self, low_us: int, high_us: int) -> int:
        """Draw a duration, log-uniformly."""
        factor = self.rng.draw(1001) / 1000
        return int(low_us * (high_us / low_us) ** factor)
