"""Mutants that amplify overload."""

from typing import Any

from quorate.consensus.progress import PROBE
from quorate.consensus.raft import sending
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group
from quorate.replication.outbox import Outbox

GROUP = Group("load", faults=("load",))


@GROUP.mutant(Outbox, "_probe", "metastable failures, HotOS '21")
def repeats_all_that_is_outstanding(self: Outbox) -> Any:
    """While nothing is applied, a node sends only its oldest batch to the leader again."""
    return Outbox.resend(self)


@GROUP.mutant(sending, "_repair_losses", "metastable failures, HotOS '21")
def probes_with_entries_again_and_again(
    original: Any, state: RaftState, leading: LeaderState
) -> None:
    """A follower with a stalled disk is sent the entries of a probe only once."""
    for peer in leading.peers:
        if peer.state is PROBE:
            peer.is_paused = False
    original(state, leading)
