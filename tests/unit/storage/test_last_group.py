"""A last group that does not parse: torn, or possibly acknowledged and damaged later."""

from dataclasses import replace

import pytest

from quorate.consensus.entry import ANY_INDEX, Entry, Persist, Recovered
from quorate.errors import CorruptData, DiskFailed
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.inspection import Verdict, inspect_directory
from quorate.storage.last_group import DOUBT_NAME
from quorate.storage.record import RECORD_HEADER_BYTES, Stamp
from quorate.storage.recovery import segment_name
from quorate.storage.store import Store
from quorate.storage.survey import GroupFound, survey_log
from support.mutants import catches
from support.store_story import CLUSTER, DIRECTORY, SMALL

ROOMY = replace(SMALL, segment_bytes=20_000, preallocate_bytes=10_000)


def start(disk: VirtualDisk, settings=ROOMY, **options) -> tuple[Store, Recovered]:
    return Store.open(
        disk,
        node_id=1,
        cluster_id=CLUSTER,
        new_directory_id=DIRECTORY,
        settings=settings,
        **options,
    )


def written(*payloads: bytes, settings=ROOMY, vote: bytes | None = None):
    """A log with entry 1, and then these in one write."""
    disk = VirtualDisk()
    store, _ = start(disk, settings)
    store.persist([Persist(1, b"old vote", entries=[Entry(1, 1, 1, b"first")])])
    last = [Entry(index, 1, 1, payload) for index, payload in enumerate(payloads, 2)]
    store.persist([Persist(2, vote, entries=last)])
    return disk, store


def groups(disk: VirtualDisk) -> list[GroupFound]:
    found = survey_log(disk, Stamp(CLUSTER, DIRECTORY, 1))
    return [group for segment in found for group in segment.groups]


def flipped(disk: VirtualDisk, group: GroupFound, at: int) -> VirtualDisk:
    twin = disk.clone()
    twin.flip(segment_name(group.segment), group.offset + at, 0x10)
    return twin


@catches("cuts-the-last-group-in-silence")
@pytest.mark.parametrize("size", [10, 400], ids=["in a segment", "first of a segment"])
def test_every_flip_in_the_last_group_leaves_a_doubt_that_covers_it(size):
    """In its records, its header, and the segment header that was written with it."""
    disk, _ = written(b"a" * size, b"b" * size, settings=SMALL)
    last = groups(disk)[-1]
    assert (last.segment == 2) == (size == 400)
    for at in range(-last.offset if last.segment == 2 else 0, last.length, 1 + size // 200):
        twin = flipped(disk, last, at)
        assert inspect_directory(twin).verdict is Verdict.DAMAGED
        _, recovered = start(twin, SMALL)
        assert len(recovered.entries) == 1
        assert recovered.doubted_index == (ANY_INDEX if 16 <= at < 32 else 3)


def test_a_last_group_with_the_next_number_is_not_taken_for_a_later_one():
    """The node would refuse to vote, and a single node to start."""
    disk, _ = written(b"second")
    last = groups(disk)[-1]
    for mask in range(1, 256):
        twin = disk.clone()
        twin.flip(segment_name(last.segment), last.offset + 15, mask)
        assert start(twin)[1].doubted_index == 2


@catches("forgets-a-doubt-at-the-next-start")
def test_the_doubt_survives_a_crash_at_any_point_until_it_is_settled():
    """The next start overwrites the group, so the marker must be durable first."""
    disk, _ = written(b"a")
    for operations in range(25):
        twin = flipped(disk, groups(disk)[-1], 70)
        twin.fail_after(operations)
        try:
            start(twin)
        except DiskFailed:
            assert operations < 24
        twin.crash(lambda n: n // 3)
        store, recovered = start(twin)
        assert recovered.doubted_index == 2
    store.persist([Persist(1, is_repaired=True)])
    assert start(twin)[1].doubted_index == 0


def test_a_damaged_marker_doubts_everything():
    """It no longer says how far the log reached."""
    disk, _ = written(b"a")
    disk = flipped(disk, groups(disk)[-1], 70)
    start(disk)
    disk.flip(DOUBT_NAME, 7)
    assert start(disk)[1].doubted_index == ANY_INDEX


@catches("writes-a-vote-only-once")
def test_a_cut_never_takes_a_vote():
    """With one damaged group the vote is there; with two, the node knows that it may be lost."""
    disk, _ = written(b"a", vote=b"new vote")
    before, last = groups(disk)[-2:]
    for at in range(last.length):
        assert start(flipped(disk, last, at))[1].hard_state == b"new vote"
        for first in (5, 20, 70):
            twice = flipped(flipped(disk, before, first), last, at)
            damage = start(twice, may_repair=True)[1].damage
            assert damage is not None
            assert not damage.is_hard_state_known


def test_behind_a_closing_group_damage_is_damage():
    """A single node then refuses to start, instead of losing the write."""
    disk, store = written(b"a")
    last = groups(disk)[-1]
    store.seal()
    with pytest.raises(CorruptData):
        start(flipped(disk, last, 70))
    assert start(flipped(disk, groups(disk)[-1], 40))[1].doubted_index == 0


@pytest.mark.parametrize("tear", ["nothing", "short file", "no last record"])
def test_a_visible_tear_leaves_no_doubt(tear):
    """A part of the group was never written, so it was never acknowledged."""
    disk, _ = written(b"x" * 1500, b"y" * 100)
    last = groups(disk)[-1]
    file = disk.open(segment_name(1))
    if tear == "short file":
        file.truncate(1024)
    else:
        last_record = last.offset + last.length - 100 - RECORD_HEADER_BYTES
        file.write(last.offset if tear == "nothing" else last_record, bytes(2000))
    assert inspect_directory(disk).verdict is Verdict.GOOD
    _, recovered = start(disk)
    assert (len(recovered.entries), recovered.doubted_index) == (1, 0)


@pytest.mark.parametrize("places", [[200], [200, 1400], [120, 121, 122]])
def test_zeros_that_a_client_wrote_are_no_tear(places):
    """However many bytes are damaged beside them."""
    disk, _ = written(bytes(1500))
    last = groups(disk)[-1]
    for at in places:
        disk = flipped(disk, last, at)
    assert start(disk)[1].doubted_index == 2
