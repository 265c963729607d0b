"""How many failures a cluster tolerates: the one place that decides.

*Tolerates N* means that after any N members fail, the rest elect a leader and commit writes. A
voter is *sound* if it shows no sign of ill health (``health.py``), however brief, and keeps up with
the leader's log. A set of failures is survived if both of these hold among the survivors:

1. The leader is still linked to a quorum of sound voters, or some quorum of sound voters is linked
   pairwise. One voter that reaches a quorum is not enough: a neighbour with a longer log refuses
   its vote, and may itself reach too few. In a pairwise linked quorum the longest log wins.
2. Every voter that may lead and reaches a quorum also reaches a quorum of sound voters, or would
   transfer. Otherwise it could be elected with the votes of full disks, commit nothing, and stay.

The answer may be lower than the truth, never higher. The simulator checks that.
"""

from dataclasses import dataclass
from itertools import combinations
from typing import Final

from quorate.replication import health
from quorate.replication.health import ABSENT

LINK: Final = "link"
CHANGE: Final = "change"
QUORUM: Final = "quorum"

_NO_WEAKNESSES: Final = (health.LEADERLESS, health.BLOCKED, health.STUCK)  # the last is lagging
CONDITIONS: Final = {
    kind: text for kind, text in health.CONDITIONS.items() if kind not in _NO_WEAKNESSES
}
"""Why a voter is not sound."""

SEARCHED_VOTERS_MAX: Final = 11
"""A larger cluster with missing links is promised nothing: the search would stall the leader."""


@dataclass(frozen=True, slots=True)
class Voter:
    """What the leader knows of one voter.

    Attributes:
        condition: one of ``CONDITIONS``; empty if it is sound.
        unlinked: the nodes that it has no working link to, each with the reason if it knows one.
    """

    node_id: int
    condition: str = ""
    unlinked: tuple[tuple[int, str], ...] = ()
    is_witness: bool = False


@dataclass(frozen=True, slots=True)
class Facts:
    """What the verdict depends on.

    Attributes:
        groups: a quorum is a majority of each; more than one while the members change.
        voters: everyone in these groups.
    """

    leader: int
    groups: tuple[tuple[int, ...], ...]
    voters: tuple[Voter, ...]


@dataclass(frozen=True, slots=True)
class Weakness:
    """One reason why the cluster tolerates less than it would with all well."""

    kind: str
    nodes: tuple[int, ...]
    message: str


@dataclass(frozen=True, slots=True)
class Verdict:
    """How many failures are tolerated, and why not more."""

    tolerates: int
    weaknesses: tuple[Weakness, ...] = ()


def decide(facts: Facts) -> Verdict:
    """The verdict. A weakness of kind ``QUORUM`` says that not even the present is safe."""
    tolerates = _Cluster(facts).tolerates()
    weaknesses = [*_conditions(facts), *_missing_links(facts)]
    if tolerates < 0:
        message = "too few voters are sound and linked: writes may be stalled already"
        weaknesses.append(Weakness(QUORUM, (), message))
    elif tolerates < (len(facts.groups[0]) - 1) // 2 and not weaknesses:
        message = "the members are changing, and both the old and the new voters need a majority"
        weaknesses.append(Weakness(CHANGE, (), message))
    return Verdict(max(0, tolerates), tuple(weaknesses))


def _conditions(facts: Facts) -> list[Weakness]:
    found = []
    for voter in facts.voters:
        if voter.condition:
            node = voter.node_id
            message = f"node {node} {CONDITIONS[voter.condition]}"
            if voter.condition == ABSENT:
                message += _reasons(facts, facts.leader, node)
            found.append(Weakness(voter.condition, (node,), message))
    return found


def _missing_links(facts: Facts) -> list[Weakness]:
    """Those of an absent voter are left out: its absence says it all."""
    present = {voter.node_id for voter in facts.voters if voter.condition != ABSENT}
    pairs = {
        (min(voter.node_id, other), max(voter.node_id, other))
        for voter in facts.voters
        for other, _ in voter.unlinked
        if voter.node_id in present and other in present
    }
    return [
        Weakness(LINK, (a, b), f"nodes {a} and {b} have no link{_reasons(facts, a, b)}")
        for a, b in sorted(pairs)
    ]


def _reasons(facts: Facts, one: int, other: int) -> str:
    """What either end says about the link between two nodes."""
    return "".join(
        f"; node {voter.node_id} says: {reason}"
        for voter in facts.voters
        for node, reason in voter.unlinked
        if reason and (voter.node_id, node) in ((one, other), (other, one))
    )


class _Cluster:
    """The facts as sets of node ids."""

    def __init__(self, facts: Facts) -> None:
        self._leader = facts.leader
        self._groups = [set(group) for group in facts.groups]
        self._nodes = [voter.node_id for voter in facts.voters]
        self._sound = {voter.node_id for voter in facts.voters if not voter.condition}
        self._may_lead = [voter.node_id for voter in facts.voters if not voter.is_witness]
        self._reach = {node: set(self._nodes) for node in self._nodes}  # includes the node itself
        for voter in facts.voters:
            for other, _ in voter.unlinked:
                if other in self._reach:
                    self._reach[voter.node_id].discard(other)
                    self._reach[other].discard(voter.node_id)

    def tolerates(self) -> int:
        """The largest number of failures that is always survived; -1 if not even none is."""
        most = max(-1, self._spare(self._sound))
        if most < 0 or not any(self._misses_links(node) for node in self._nodes):
            return most
        if len(self._nodes) > SEARCHED_VOTERS_MAX:
            return 0 if self._survives(set(), []) else -1
        quorums = self._linked_quorums()
        for count in range(most + 1):
            for failed in combinations(self._nodes, count):
                if not self._survives(set(failed), quorums):
                    return count - 1
        return most

    def _spare(self, nodes: set[int]) -> int:
        """How many of these nodes a quorum can do without; negative if they are no quorum."""
        return min(len(group & nodes) - len(group) // 2 - 1 for group in self._groups)

    def _misses_links(self, node: int) -> bool:
        """Whether a missing link of this node can matter; those of a dead node cannot."""
        reach = self._reach[node]
        return not self._sound <= reach and (node in self._sound or self._spare(reach) >= 0)

    def _linked_quorums(self) -> list[set[int]]:
        """The sets of sound voters that are a quorum and linked pairwise."""
        linked: list[set[int]] = [set()]
        for node in sorted(self._sound):
            linked += [nodes | {node} for nodes in linked if nodes <= self._reach[node]]
        return [nodes for nodes in linked if self._spare(nodes) == 0]

    def _survives(self, failed: set[int], quorums: list[set[int]]) -> bool:
        left = [quorum for quorum in quorums if quorum.isdisjoint(failed)]
        is_led = False
        for node in self._may_lead:
            reach = self._reach[node] - failed
            if node in failed or self._spare(reach) < 0:
                continue
            if self._spare(reach & self._sound) >= 0:
                is_led |= node == self._leader and node in self._sound
            elif not self._gives_way(node, reach, left):
                return False
        return is_led or bool(left)

    def _gives_way(self, node: int, reach: set[int], quorums: list[set[int]]) -> bool:
        """Whether a voter that lacks only its own disk for a quorum does no harm.

        With a full disk it transfers leadership once elected; with a stalled one it is not elected.
        """
        if node == self._leader or self._spare(reach & self._sound | {node}) < 0:
            return False
        heirs = reach.intersection(self._may_lead)
        return any(not quorum.isdisjoint(heirs) for quorum in quorums)
