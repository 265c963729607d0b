"""Status messages shared by ``quorate status`` and ``quorate cluster``."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple


def tolerance(left: int) -> str:
    """``tolerates 1 more failure``."""
    if left == 0:
        return "tolerates no more failure"
    return f"tolerates {left} more failure{'' if left == 1 else 's'}"


def verdict(leader: str, voters: int, left: int) -> str:
    """The status of a cluster with a quorum, in one sentence."""
    if voters == 1:
        return f"{leader} serves alone; {tolerance(0)}"
    return f"{leader} leads {voters} voters; {tolerance(left)}"


class Leaderless(NamedTuple):
    """A node that answers and knows no leader.

    Attributes:
        cluster_id: of its cluster.
        node_id: its id.
        voters: the voters that it knows; during a change, the new and the old ones.
    """

    cluster_id: str
    node_id: int
    voters: list[list[int]]


def no_quorum(nodes: Sequence[Leaderless]) -> str:
    """The status without a leader: of the cluster, only if the other voters are no majority."""
    ids = {node.node_id for node in nodes}
    groups = [set(group) for node in nodes for group in node.voters if group]
    is_one_cluster = len({node.cluster_id for node in nodes}) == 1
    if is_one_cluster and groups and all(2 * len(group - ids) <= len(group) for group in groups):
        return NO_QUORUM
    return NO_QUORUM_REACHED


NO_QUORUM = "no quorum: writes and new sessions wait"
NO_QUORUM_REACHED = (
    "no quorum is reached by the nodes that answer; the others may be working: "
    "ask them before `quorate cluster recover`"
)


def several_clusters(found: Mapping[str, str]) -> list[str]:
    """A note if addresses belong to different clusters.

    Args:
        found: cluster ids by address; empty where it is not known.
    """
    members: dict[str, list[str]] = {}
    for address, cluster in found.items():
        if cluster:
            members.setdefault(cluster, []).append(address)
    if len(members) < 2:
        return []
    listed = "; ".join(f"{', '.join(names)} in {cluster[:8]}" for cluster, names in members.items())
    return [f"these addresses belong to {len(members)} clusters ({listed})"]
