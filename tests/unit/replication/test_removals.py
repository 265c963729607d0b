"""A removal is remembered until the log has closed the id, also through a snapshot."""

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import ChangeMembership
from quorate.consensus.entry import Entry, EntryKind, Recovered
from quorate.consensus.member_change import Change
from quorate.consensus.raft.codec import encode_hard_state
from quorate.replication import removals
from quorate.replication.controls import NoteIncarnation
from quorate.replication.incarnations import before_era_after, closing_incarnation, era_of
from quorate.replication.log_state import LogState
from quorate.replication.replica import Replica
from quorate.service.server import CoordinationServer, ServerSettings
from support.mutants import catches
from support.server_trio import WALL_MS, Trio

RESTORED = before_era_after(0) + 1


def forgets_removals_in_snapshots(patches) -> None:
    patches.put(removals, "still_open", lambda _removed, _applied: {})


def removes_before_the_first_batch_of_an_era(patches) -> None:
    patches.put(Replica, "_begin_era", lambda _self: None)


def without_node_3(incarnation: int) -> Trio:
    trio = Trio(incarnation=incarnation)
    trio.servers[1].control(ChangeMembership(1, Change(remove=(3,))))
    trio.settle()
    assert trio.servers[2].configuration().members == (1, 2)
    return trio


def restarted(server: CoordinationServer, incarnation: int) -> CoordinationServer:
    """The node after a start from a snapshot of all that it has applied."""
    server.ask_for_snapshot()
    job = server.take().save_snapshot
    chunks = list(job.chunks)
    return started(incarnation, Recovered(snapshot=job.meta), chunks)


def started(incarnation: int, recovered: Recovered, chunks=()) -> CoordinationServer:
    return CoordinationServer(
        node_id=2,
        incarnation=incarnation,
        configuration=Configuration.of((1, 2, 3)),
        recovered=recovered,
        restore=lambda _: chunks,
        settings=ServerSettings(),
        draw=lambda _: 0,
        random_bytes=bytes,
        now_ms=0,
        wall_ms=WALL_MS,
    )


@catches(forgets_removals_in_snapshots)
def test_a_snapshot_keeps_a_removal_whose_id_is_open() -> None:
    """The leader that would have closed the id may never return."""
    follower = without_node_3(1).servers[2]
    assert restarted(follower, 2).replica.removed_members() == [3]


@catches(removes_before_the_first_batch_of_an_era)
def test_a_removal_before_any_write_of_a_restored_cluster_counts() -> None:
    """It must not be taken for the recovery's own change of members."""
    assert without_node_3(RESTORED).servers[2].replica.removed_members() == [3]


def test_a_closed_id_is_no_longer_kept() -> None:
    """Snapshots do not grow with the removals."""
    trio = without_node_3(1)
    trio.servers[1].control(NoteIncarnation(3, closing_incarnation(0)))
    trio.settle()
    assert restarted(trio.servers[2], 2).replica.removed_members() == []


def test_a_recovery_frees_the_ids_of_removed_members_and_of_those_left_behind() -> None:
    """Both were members of an earlier era."""
    assert restarted(without_node_3(1).servers[2], RESTORED).replica.removed_members() == []
    members = [Configuration.of(voters).encode() for voters in ((1, 2, 3), (2,))]
    entries = [Entry(index, 1, EntryKind.CONFIGURATION, members[index - 1]) for index in (1, 2)]
    server = started(RESTORED, Recovered(hard_state=encode_hard_state(1, 0), entries=entries))
    for now_ms in range(0, 2_000, 20):
        server.tick(now_ms, WALL_MS)
        for step in server.take().persists:
            server.persisted(step.sequence)
    assert server.replica.applied_index > 2
    assert server.replica.removed_members() == []


@pytest.mark.parametrize("wait_ms", [None, 0, 7])
def test_removals_are_stored_behind_the_other_fields(wait_ms: int | None) -> None:
    """Earlier releases stop reading at a tag that they do not know."""
    state, copy = LogState(), LogState()
    state.removed = {3: era_of(RESTORED), 70_000: 0}
    if wait_ms is not None:
        state.gaps, state.wait_ms = [(1, 9)], wait_ms
    copy.decode(state.encode_with_gaps())
    assert (copy.removed, copy.gaps, copy.wait_ms) == (state.removed, state.gaps, state.wait_ms)
