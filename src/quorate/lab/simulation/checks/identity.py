"""Checks cluster and node identity: which clusters exist and which directories belong to them.

The checker gets the ground truth about machines (right directory, copy, removed) and observes every
node that starts, becomes a member, links to a peer or stops.
"""

from typing import TYPE_CHECKING

from quorate.lab.simulation.properties import liveness, safety

if TYPE_CHECKING:
    from quorate.storage.identity import Identity


class IdentityChecker:
    """Checks all clusters and data directories of one run."""

    def __init__(self) -> None:
        # Cluster id by the source of its first directories; all empty ones count as one source.
        self._clusters: dict[bytes, bytes] = {}
        self._directories: dict[tuple[bytes, int], bytes] = {}

    @safety("etcd #12227: a second cluster, founded in the middle of the first")
    def one_list_founds_one_cluster(self, identity: Identity) -> str | None:
        """While one founder keeps its directory, the same founders start no second cluster.

        Checked whenever a node starts with a bootstrapped directory.
        """
        source = identity.files_id if identity.is_restored else b""
        known = self._clusters.setdefault(source, identity.cluster_id)
        if identity.cluster_id == known:
            return None
        return (
            f"node {identity.node_id} runs in cluster {identity.cluster_id.hex()[:8]}; there was "
            f"{known.hex()[:8]} already"
        )

    @safety("dissertation §3.8")
    def a_member_has_one_directory(self, identity: Identity) -> str | None:
        """Within a cluster, a node id always belongs to the same data directory."""
        place = identity.cluster_id, identity.node_id
        known = self._directories.setdefault(place, identity.directory_id)
        if identity.directory_id == known:
            return None
        return (
            f"node {identity.node_id} is a member with directory {identity.directory_id.hex()[:8]}"
            f"; it was {known.hex()[:8]}"
        )

    @safety("documentation: empty, old, copied and recovered directories")
    def outsiders_are_never_linked(self, node: int, other: int, one: str, two: str) -> str | None:
        """No member links to a node with a stray directory, or to one of another cluster."""
        if one == two:
            return None
        return f"node {node} ({one or 'a member'}) links to node {other} ({two or 'a member'})"

    @safety("documentation: one stray directory stops no other node")
    def healthy_nodes_stop_for_nobody(
        self, node: int, reason: str, *, is_excused: bool
    ) -> str | None:
        """A node with its own, intact directory stops only if it is removed."""
        return None if is_excused else f"node {node} stops: {reason}"

    @safety("documentation: the wrong volume")
    def wrong_volumes_do_not_serve(self, node: int, waited_us: int) -> str | None:
        """Another cluster's only node serves here only after 10 seconds without an answer."""
        if waited_us >= 10_000_000:
            return None
        return f"node {node} serves from the wrong volume after {waited_us / 1e6:.1f} s"

    @liveness("documentation: damaged disks, --id auto")
    def starts_come_to_an_end(self, node: int, waits_for: str) -> str | None:
        """Backfill and the check of listed peers give up in time; a led cluster gives out ids."""
        return f"node {node} still {waits_for}" if waits_for else None

    @liveness("documentation: moving machines")
    def clusters_serve_soon(self, leaderless: list[str], waited_us: int) -> str | None:
        """With intact disks and one correct address list, a leader is elected within 5 seconds.

        After a power loss the time counts from when dead connections are detected.
        """
        if not leaderless:
            return None
        return f"{waited_us / 1e6:.0f} s after the faults no node leads {', '.join(leaderless)}"
