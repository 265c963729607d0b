"""Dissertation §3.10: leadership that a leader gives away by itself."""

from quorate.consensus.engine import ChangeOutcome
from quorate.consensus.member_change import Change
from quorate.consensus.raft import transfer
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Patches
from support.known_bugs import settle_with_disks
from support.mutants import catches
from support.raft_cluster import RaftCluster

# ---- preferred leaders -------------------------------------------------------------------------


def preferring(node: int) -> RaftCluster:
    """n1 leads and ``node`` should."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    assert cluster.run_change(1, Change(priorities=((node, 5),))) is ChangeOutcome.DONE
    return cluster


def test_a_preferred_member_that_keeps_up_is_given_leadership() -> None:
    """After an election timeout of keeping up, by a transfer: no proposal is lost."""
    cluster = preferring(3)
    for number in range(100):
        cluster.run(10)
        if cluster.leader():
            cluster.propose(cluster.leader(), f"{number}")
    assert cluster.leader() == 3
    assert cluster.nodes[3].state.term == 2, "one transfer, and no election besides"


def prefers_whoever_is_named(patches: Patches) -> None:
    patches.put(transfer, "_keeps_up", lambda state, leading, peer: True)


@catches(prefers_whoever_is_named)
def test_a_preferred_member_that_cannot_be_reached_is_not_waited_for() -> None:
    """Proposals are taken all the time: no transfer goes to a node that does not answer."""
    cluster = preferring(3)
    cluster.isolate([1, 2], [3])
    for _ in range(300):
        cluster.run(10)
        assert cluster.nodes[1].leadership.established


def tries_again_at_once(patches: Patches) -> None:
    patches.put(transfer, "RETRY_TIMEOUTS", 0)


@catches(tries_again_at_once)
def test_a_transfer_that_fails_is_not_tried_again_at_once() -> None:
    """Each attempt holds proposals up; the next one waits for ten timeouts."""
    cluster = preferring(3)
    cluster.drop_if = lambda letter: type(letter.message).__name__ == "TimeoutNow"
    stops = 0
    for _ in range(500):
        before = cluster.nodes[1].leadership.established
        cluster.run(10)
        stops += before and not cluster.nodes[1].leadership.established
    assert stops == 1


# ---- a disk that stands still ------------------------------------------------------------------


def with_stalled_disk(*, writes: bool) -> RaftCluster:
    """n1 leads, and its disk answers nothing any more; time passes."""
    cluster = RaftCluster(3, instant_disk=False)
    cluster.campaign(1)
    settle_with_disks(cluster, 1, 2, 3)
    assert cluster.leader() == 1
    for number in range(60):
        if writes:
            cluster.propose(cluster.leader() or 1, f"{number}")
        cluster.advance(20)
        settle_with_disks(cluster, 2, 3)
    return cluster


def leads_with_the_others_disks(patches: Patches) -> None:
    patches.put(transfer, "is_disk_stalled", lambda state, leading: False)


@catches(leads_with_the_others_disks)
def test_a_leader_whose_disk_stands_still_transfers_leadership() -> None:
    """hashicorp/raft 614: it could go on with the others' disks for ever, one fault from the end.

    Commits do not need the leader's disk, so nothing else would make it step down.
    """
    assert with_stalled_disk(writes=True).leader() in (2, 3)


def blames_a_disk_that_is_idle(patches: Patches) -> None:
    def stalled(state: RaftState, leading: LeaderState) -> bool:
        mark, since_ms = leading.transfer.durable_mark
        if state.disk.durable_index != mark:
            leading.transfer.durable_mark = (state.disk.durable_index, state.now_ms)
        return state.now_ms - since_ms >= state.settings.election_timeout_ms

    patches.put(transfer, "is_disk_stalled", stalled)


@catches(blames_a_disk_that_is_idle)
def test_a_leader_that_has_nothing_to_write_stays() -> None:
    """A disk that is not asked for anything is not stalled."""
    assert with_stalled_disk(writes=False).leader() == 1
