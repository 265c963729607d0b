"""Mutants that amplify overload."""

from __future__ import annotations

from quorate.consensus.progress import PROBE
from quorate.consensus.raft import sending
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, Patches
from quorate.replication.outbox import Outbox

GROUP = Group("load", faults=("load",))


@GROUP.mutant("metastable failures, HotOS '21")
def repeats_all_that_is_outstanding(patches: Patches) -> None:
    """While nothing is applied, a node sends only its oldest batch to the leader again."""
    patches.put(Outbox, "_probe", Outbox.resend)


@GROUP.mutant("metastable failures, HotOS '21")
def probes_with_entries_again_and_again(patches: Patches) -> None:
    """A follower with a stalled disk is sent the entries of a probe only once."""

    def repair_losses(state: RaftState, leading: LeaderState) -> None:
        for peer in leading.peers:
            if peer.state is PROBE:
                peer.is_paused = False
        original(state, leading)

    original = patches.put(sending, "_repair_losses", repair_losses)
