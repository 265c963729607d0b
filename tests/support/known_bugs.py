"""Helpers for scripted scenarios of the engines."""

from pathlib import Path
from typing import Any

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import Received
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import Append
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Patches
from support.raft_cluster import RaftCluster
from support.raft_story import replay

STORIES = Path(__file__).parents[1] / "consensus" / "traces" / "raft"


def goes_as_written(story: str) -> None:
    """The text story under ``tests/consensus/traces/raft`` gives what its file says."""
    text = (STORIES / f"{story}.txt").read_text()
    assert replay(text) == text


def batch(index: int, term: int) -> Entry:
    """An entry whose payload tells where it was written."""
    return Entry(index, term, EntryKind.BATCH, b"%d.%d" % (term, index))


def batches(first: int, last: int, term: int) -> list[Entry]:
    """Entries ``first .. last`` of one term."""
    return [batch(index, term) for index in range(first, last + 1)]


def sent(cluster: RaftCluster, sender: int, kind: type = object) -> list[Any]:
    """Messages of one node that wait on the network."""
    letters = [letter for letter in cluster.network if letter.sender == sender]
    return [letter.message for letter in letters if isinstance(letter.message, kind)]


def persist_all(cluster: RaftCluster, *nodes: int) -> None:
    """Confirm whatever these nodes have handed to their disks."""
    for node in nodes:
        while cluster.nodes[node].is_up and cluster.persist(node):
            pass


def settle_with_disks(cluster: RaftCluster, *nodes: int) -> None:
    """Deliver and store until nothing moves; the disks of other nodes stand still."""
    for _ in range(100):
        cluster.settle()
        persist_all(cluster, *nodes)
        if not cluster.network:
            return
    raise AssertionError("the cluster does not come to rest:\n" + cluster.describe())


def configuration_entry(index: int, term: int, configuration: Configuration) -> Entry:
    """An entry that changes the members."""
    return Entry(index, term, EntryKind.CONFIGURATION, configuration.encode())


def offer(cluster: RaftCluster, term: int, previous: int, *entries: Entry, commit: int = 0) -> None:
    """An Append for n2, from n1 in term 1 and from n3 in term 2."""
    previous_term = cluster.nodes[2].state.log.epoch_at(previous) or 0
    append = Append(term, previous, previous_term, commit, list(entries))
    cluster.step(2, Received(1 if term == 1 else 3, append))


def carry_over(patches: Patches, name: str) -> None:
    """Let a field of ``LeaderState`` pass to the same node's next leadership."""
    stop, begin = RaftState._stop_leading, RaftState.become_leader
    kept: dict[RaftState, Any] = {}

    def keep(self: RaftState, leading: LeaderState) -> None:
        kept[self] = getattr(leading, name)
        setattr(leading, name, type(kept[self])())
        stop(self, leading)

    def take_up(self: RaftState) -> LeaderState:
        leading = begin(self)
        if self in kept:
            setattr(leading, name, kept[self])
        return leading

    patches.put(RaftState, "_stop_leading", keep)
    patches.put(RaftState, "become_leader", take_up)
