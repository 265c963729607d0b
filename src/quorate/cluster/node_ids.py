"""Node id ownership: an id belongs to one data directory for a whole era.

The table of applied batches (``replication/origins.py``) has one row per node, with its newest
incarnation. It is replicated and part of every snapshot, so all leaders decide alike, even about
nodes they have never seen:

    no row, or a row of an earlier era    the id is free
    a row of this era                     used by the directory that the incarnation names
    the highest incarnation of the era    closed: the member was removed

The leader writes a row as an empty batch on the node's behalf. Before adding a node it writes the
directory's first incarnation minus one, which reserves the id even if the node never sends a batch.
After a removal it writes the highest incarnation (``MemberRows``).
"""

from collections.abc import Callable, Collection, Mapping
from enum import Enum

from quorate.cluster.steps import Signal
from quorate.consensus.configuration import Configuration
from quorate.replication.incarnations import (
    are_of_one_directory,
    closing_incarnation,
    era_of,
    is_closing,
)
from quorate.replication.removals import settled_members


class Claim(Enum):
    """The outcome of a data directory's request for a node id."""

    GRANTED = "granted"
    USED = "used"  # by another directory, or by a later start of this one
    CLOSED = "closed"  # the member with this id was removed


def is_free(row: int, era: int) -> bool:
    """Whether a node id is unused in this era.

    Args:
        row: the newest incarnation under this id that the log knows; 0: none.
        era: the cluster's.
    """
    return not row or era_of(row) < era


def check_claim(
    row: int,
    era: int,
    incarnation: int,
    *,
    is_known: bool | None = None,
    has_left: bool = False,
) -> Claim:
    """Decide whether a data directory may have a node id.

    Args:
        row: the newest incarnation under this id that the log knows; 0: none.
        era: the cluster's.
        incarnation: the directory's; 0: it does not exist yet, and will be assigned one.
        is_known: whether the directory that was linked under this id is this one; None: none was.
            It is the only evidence of a member for which the log has no row.
        has_left: a member with this id was removed, and the log does not show it yet.
    """
    if has_left or (is_closing(row) and not is_free(row, era)):
        return Claim.CLOSED
    if is_known is False or (incarnation and era_of(incarnation) != era):
        return Claim.USED
    if is_free(row, era):
        return Claim.GRANTED
    is_owner = are_of_one_directory(row, incarnation) and incarnation >= row
    return Claim.GRANTED if is_owner else Claim.USED


class MemberRows:
    """Tracks the rows that the log should have for current and removed members.

    Every node tracks membership and restarts, so a new leader can write rows that its predecessor
    missed. The ids of nodes in an aborted change are not closed, because those nodes may retry.

    Args:
        era: the cluster's.
        node_id: this node; its own batches update its row.
        configuration: in force at the start.
        removed: returns the members that applied entries have removed.

    Attributes:
        changed: is set when rows may have become missing.
    """

    def __init__(
        self,
        era: int,
        node_id: int,
        configuration: Configuration,
        removed: Callable[[], Collection[int]] = tuple,
    ) -> None:
        self.changed = Signal()
        self._era = era
        self._node_id = node_id
        self._members = settled_members(configuration)
        self._starts: dict[int, int] = {}
        self._removed = removed
        self._left = frozenset[int]()  # since the start, also by entries that are not applied yet

    def configured(self, configuration: Configuration) -> None:
        """Track the current configuration, including a rollback after log truncation."""
        self._left = (self._left | self._members) - set(configuration.members)
        self._members = settled_members(configuration)
        self.changed.set()

    def started(self, node: int, incarnation: int) -> None:
        """Record the incarnation of a connected node."""
        self._starts[node] = incarnation
        self.changed.set()

    def has_left(self, node: int) -> bool:
        """Whether a member with this id was removed, and the log may not show it yet."""
        return node in self._left or (node in self._removed() and node not in self._members)

    def is_used(self, node: int, row: int) -> bool:
        """Whether a directory has had this id in this era, given its row in the log."""
        return self.has_left(node) or not is_free(row, self._era)

    def missing(self, row_of: Callable[[int], int]) -> dict[int, int]:
        """Rows that the log lacks, by node.

        A running member's row is its previous start. This detects an older copy of its directory
        even if no client ever wrote through that node.

        Args:
            row_of: the newest incarnation under an id that the log knows.
        """
        closing = closing_incarnation(self._era)
        self._left -= {node for node in self._left if row_of(node) == closing}
        before = {node: self._starts.get(node, 1) - 1 for node in self._members}
        left = filter(self.has_left, [*sorted(self._left), *self._removed()])
        wanted = before | dict.fromkeys(left, closing)
        return {
            node: incarnation
            for node, incarnation in sorted(wanted.items())
            if row_of(node) < incarnation and node != self._node_id
        }

    def writable(self, missing: Mapping[int, int], informed: Collection[int]) -> dict[int, int]:
        """The missing rows that a leader with a committed configuration may write now.

        Args:
            missing: the result of ``missing``.
            informed: nodes that the leader still replicates to. A removed node is one until it
                learns of its removal; closing its id earlier would leave its clients hanging.
        """
        return {
            node: incarnation
            for node, incarnation in missing.items()
            if not self.has_left(node) or node not in informed
        }
