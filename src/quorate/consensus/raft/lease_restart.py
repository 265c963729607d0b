"""Lease promises across restarts: whether a sole voter must wait before it campaigns.

A lease promise outlives its process (``leases.py``), so a starting node honours one for an election
timeout. This includes a sole voter, which may have become one only a moment ago: a leader that
removed itself may not know yet that the removal is committed, and still serve lease reads. A sole
voter elects itself, so only its promise keeps it from committing entries that this leader lacks.

A node that has always been alone need not wait. An undamaged disk proves that if

    * its newest vote is for itself, and
    * the configuration in force when the term of that vote began had no other voter.

Then no other node can have led in that term, so this node promised nothing since it voted; and it
voted only after all earlier promises had expired or their leader had given up its lease. If a
snapshot covers the beginning of the term, there is no proof, and the node waits.
"""

from quorate.consensus.log import Log
from quorate.consensus.raft.configurations import Configurations, configuration_at


def may_have_promised(
    node_id: int, term: int, voted_for: int, log: Log, configurations: Configurations
) -> bool:
    """Whether a leader may still hold a lease based on a promise from before this restart."""
    if term and voted_for != node_id:
        return True
    before = log.last_index  # the last index before the term began
    if term and log.last_epoch == term:
        if log.base_epoch == term:
            return True
        before = log.first_index_of_epoch_at(before) - 1
    since, configuration = configuration_at(configurations, before)
    return since > before or configuration.voters != (node_id,) or bool(configuration.outgoing)
