"""When a disk counts as full, and that the log asks for room before it writes."""

from collections.abc import Callable, Sequence

import pytest

from quorate.consensus.entry import Entry, EntryKind, Persist, SnapshotChunk, SnapshotMeta
from quorate.errors import DiskFull
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.settings import StorageSettings
from quorate.storage.space import SpaceGauge, Write, need_of, next_write
from quorate.storage.store import Store
from support.mutants import catches
from support.store_story import CLUSTER, DIRECTORY, Node

SETTINGS = StorageSettings(
    segment_bytes=4_096,
    preallocate_bytes=512,
    spare_segments_max=1,
    snapshot_block_bytes=512,
    reserve_bytes=16_384,
)
MARGIN = SETTINGS.reserve_bytes // 8


def test_a_disk_is_full_below_the_reserve_and_has_space_a_quarter_above_it() -> None:
    """So it does not change its mind with every file that somebody writes."""
    gauge = SpaceGauge(1_000)
    assert not gauge.update(1_000)
    assert gauge.update(999)
    assert gauge.is_full
    assert not gauge.update(1_249), "somebody removed a small file"
    assert gauge.update(1_250)
    assert not gauge.is_full


def running(free_bytes: int | None = None) -> Node:
    node = Node(VirtualDisk(), SETTINGS)
    node.open()
    if free_bytes is not None:
        node.disk.fill(free_bytes)
    return node


def entries(node: Node, count: int, size: int) -> Persist:
    return node.step(
        entries=[
            Entry(node.store.statistics().next_index + number, 1, EntryKind.BATCH, bytes(size))
            for number in range(count)
        ],
        hard_state=b"vote",
    )


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize("size", [0, 1, 100, 3_000, 5_000])
@pytest.mark.parametrize("count", [1, 2, 9])
def test_steps_that_have_room_never_meet_a_full_disk(count: int, size: int) -> None:
    """Whatever the space: either it is not started, or it is done."""
    done = 0
    for free_bytes in range(0, 3 * MARGIN + 9 * 5_000, 997):
        node = running(free_bytes)
        while node.store.has_capacity([step := entries(node, count, size)]):
            node.store.persist([step])
            done += 1
        assert node.disk.fault_counts().no_space == 0

    assert done


@catches("writes-without-asking-for-room")
def test_votes_may_use_what_writes_may_not() -> None:
    """An eighth of the reserve is theirs."""
    node = running(MARGIN)
    node.store.persist([entries(node, 1, 600)])  # behind what was filled with zeros before
    assert not node.store.has_capacity([entries(node, 1, 100)])
    votes = 0
    while node.store.has_capacity([step := node.step(hard_state=b"%d" % votes)]) and votes < 100:
        node.store.persist([step])
        votes += 1
    assert votes >= 5
    assert node.disk.fault_counts().no_space == 0


def test_a_long_hard_state_needs_its_room_in_every_group() -> None:
    """That of Paxos grows with the gaps in its log."""
    for free_bytes in range(0, 6_000, 61):
        node = running(free_bytes)
        if node.store.has_capacity([step := node.step(hard_state=bytes(1_000))]):
            node.store.persist([step])
        for _ in range(5):
            node.store.seal()
        assert node.disk.fault_counts().no_space == 0


def test_a_part_of_a_snapshot_needs_its_own_room() -> None:
    """It is not written into the log, however much of that was filled before."""
    meta = SnapshotMeta(5, 1, b"members")
    chunk = SnapshotChunk(meta, 0, bytes(10_000), False, False, b"")
    assert need_of([Persist(1, chunk=chunk)], None).beside_log_bytes > 10_000
    assert not running(10_000).store.has_capacity([Persist(1, chunk=chunk)])
    assert running(20_000).store.has_capacity([Persist(1, chunk=chunk)])


def test_a_snapshot_never_takes_the_reserve_and_can_be_given_up() -> None:
    """The log goes on, and once there is space the next snapshot fits."""
    node = running(SETTINGS.reserve_bytes + 3_000)
    node.store.persist([entries(node, 3, 10)])
    writer = node.store.begin_snapshot(SnapshotMeta(2, 1, b"members"))
    writer.write(bytes(2_000))
    with pytest.raises(DiskFull, match="are kept for the log"):
        writer.write(bytes(8_000))
    writer.abandon()
    node.store.persist([entries(node, 1, 10)])
    node.disk.free()
    writer = node.store.begin_snapshot(SnapshotMeta(2, 1, b"members"))
    writer.write(bytes(9_000))
    writer.finish()
    assert node.store.statistics().snapshot_index == 2


def test_a_store_without_room_is_closed_without_a_word() -> None:
    """The last group that vouches for all before it is a courtesy."""
    node = running(0)
    node.store.persist([])
    while node.store.has_capacity([step := node.step(hard_state=b"vote")]):
        node.store.persist([step])
    node.store.close()
    assert node.disk.fault_counts().no_space == 0


# ---- what is written next ------------------------------------------------------------------------


def batch(sequence: int, size: int = 10, hard_state: bytes | None = None) -> Persist:
    return Persist(sequence, hard_state=hard_state, entries=[Entry(1, 1, 1, bytes(size))])


def below(size: int) -> Callable[[Sequence[Persist]], bool]:
    """A disk with room for so many bytes of payload, and for hard states."""
    return lambda steps: sum(len(each.payload) for step in steps for each in step.entries) <= size


def test_steps_are_written_together_or_at_least_the_first() -> None:
    """In their order, whatever is behind."""
    steps = [batch(1), Persist(2, hard_state=b"vote"), batch(3, 100)]
    for size, count in ((110, 3), (10, 1)):
        waiting = steps[:]
        assert next_write(waiting, below(size)) == Write(steps[:count], is_ahead=False)
        assert waiting == steps[count:]


def test_only_the_newest_hard_state_is_written_ahead() -> None:
    """The older ones are dropped: a crash between them would bring an old vote back."""
    waiting = [batch(1, hard_state=b"old"), Persist(2, hard_state=b"new"), batch(3)]
    assert next_write(waiting, below(5)) == Write([Persist(2, hard_state=b"new")], is_ahead=True)
    assert waiting == [batch(1), Persist(2), batch(3)]
    assert next_write(waiting, below(5)) == Write([], is_ahead=False), "once is enough"
    waiting.append(Persist(4, hard_state=b"newer"))
    assert next_write(waiting, below(5)) == Write([Persist(4, hard_state=b"newer")], is_ahead=True)
    assert next_write(waiting, below(99)).steps == [batch(1), Persist(2), batch(3), Persist(4)]


def test_without_any_room_nothing_is_taken() -> None:
    """Not even a vote."""
    waiting = [batch(1), Persist(2, hard_state=b"vote")]
    assert next_write(waiting, lambda _steps: False) == Write([], is_ahead=False)
    assert waiting == [batch(1), Persist(2, hard_state=b"vote")]


@pytest.mark.parametrize("is_free_again", [False, True])
def test_a_start_finds_the_vote_that_was_written_ahead(is_free_again: bool) -> None:
    """With the entries that it passed, or without them."""
    node = running(MARGIN)
    node.store.persist([entries(node, 1, 400)])
    older = entries(node, 1, 10_000)
    waiting = [older, Persist(3, hard_state=b"newer vote")]
    steps, is_ahead = next_write(waiting, node.store.has_capacity)
    assert is_ahead
    node.store.persist(steps)
    if is_free_again:
        node.disk.free()
        node.store.persist(next_write(waiting, node.store.has_capacity).steps)
    node.disk.crash(lambda _n: 0)
    node.disk.free()
    _, recovered = Store.open(
        node.disk,
        node_id=1,
        cluster_id=CLUSTER,
        new_directory_id=DIRECTORY,
        settings=SETTINGS,
    )
    assert recovered.hard_state == b"newer vote"
    assert len(recovered.entries) == 1 + is_free_again
