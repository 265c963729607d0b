"""The removed members whose ids the log has not closed yet.

The leader closes an id only when the removed node has had time to learn of its removal
(``cluster/node_ids.py``). Until then every node remembers the removal, also in its snapshots, so
that no later leader takes the node back.

This needs no feature level, because it changes how no entry is applied and is not in the digest.
"""

from quorate.consensus.configuration import Configuration
from quorate.replication.incarnations import closing_incarnation, era_of
from quorate.replication.origins import AppliedBatches

REMOVED_MAX = 255


def settled_members(configuration: Configuration) -> frozenset[int]:
    """Members now, without those that a planned change would add."""
    return frozenset((*configuration.voters, *configuration.learners, *configuration.outgoing))


def after_change(
    removed: dict[int, int], before: Configuration, after: Configuration, applied: AppliedBatches
) -> dict[int, int]:
    """The removed members, each with the era of its removal, once a configuration is applied.

    A recovery's own entry precedes every batch of its era, so the ids that it frees stay free.
    """
    era = era_of(applied.newest_incarnation())
    gone = removed | dict.fromkeys(sorted(settled_members(before)), era)
    return still_open({node: gone[node] for node in gone if node not in after.members}, applied)


def still_open(removed: dict[int, int], applied: AppliedBatches) -> dict[int, int]:
    """Leave out the ids that are closed, or in use again in a later era."""
    rows = [
        (node, era)
        for node, era in removed.items()
        if applied.incarnation(node) < closing_incarnation(era)
    ]
    return dict(rows[-REMOVED_MAX:])
