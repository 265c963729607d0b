"""A damaged log is put together again from what others have, to the last byte where it can be."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

import pytest

from quorate.consensus.entry import Entry, EntryKind, Persist, Recovered, SnapshotMeta
from quorate.errors import CorruptData, DiskFailed
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.storage.gaps import EntryRange, entries_between
from quorate.storage.identity import load_identity
from quorate.storage.inspection import Verdict, inspect_directory
from quorate.storage.log_backfill import LogBackfill
from quorate.storage.record import Stamp
from quorate.storage.recovery import segment_name
from quorate.storage.survey import GroupFound, survey_log
from support.small_log import CLUSTER, DIRECTORY, open_store, payload

STAMP = Stamp(CLUSTER, DIRECTORY, 1)
GROUPS = 14


def epoch_of(index: int) -> int:
    return 1 + index // 9


ENTRIES = [Entry(index, epoch_of(index), 1, payload(index)) for index in range(1, 2 * GROUPS + 1)]


def a_log(*, is_closed: bool = True) -> VirtualDisk:
    """A log of several files: two entries in a group, and a new vote in every fourth."""
    disk = VirtualDisk()
    store, _ = open_store(disk)
    for number in range(GROUPS):
        vote = b"vote %d" % number if number % 4 == 0 else None
        steps = ENTRIES[2 * number : 2 * number + 2]
        store.persist([Persist(number + 1, hard_state=vote, entries=steps)])
    if is_closed:
        store.close()
    return disk


def backfill_of(disk: VirtualDisk) -> LogBackfill | None:
    identity = load_identity(disk)
    assert identity is not None
    return LogBackfill.find(disk, identity)


def answers(
    backfill: LogBackfill, held: Sequence[Entry] = ENTRIES
) -> dict[EntryRange, list[Entry]] | None:
    """What a node with these entries, from the first on, says."""
    found = {wanted: entries_between(held, 1, wanted) for wanted in backfill.wanted}
    return None if None in found.values() else found  # type: ignore[return-value]


def contents(disk: VirtualDisk) -> dict[str, bytes]:
    names = [name for name in disk.names() if name.startswith("wal-")]
    return {name: disk.open(name).read(0, disk.open(name).size()) for name in names}


def fill_gaps(disk: VirtualDisk) -> bool:
    """Whether the log could be put together."""
    backfill = backfill_of(disk)
    found = answers(backfill) if backfill is not None else None
    return backfill is not None and found is not None and backfill.fill_gaps(found)


def start(disk: VirtualDisk) -> Recovered:
    """Start as a node that is alone does: it takes nothing that is damaged."""
    return open_store(disk, may_repair=False)[1]


@pytest.mark.long
def test_pl_4_a_flip_anywhere_in_the_log_is_backfilled_or_left_to_the_other_way() -> None:
    """Every third byte of each file: what is backfilled is nearly always what was there."""
    pristine = a_log()
    before, whole = contents(pristine), start(pristine.clone())
    outcomes: Counter[str] = Counter()
    for name, data in before.items():
        for at in range(0, len(data), 3):
            disk = pristine.clone()
            disk.flip(name, at)
            try:
                start(disk.clone())
                continue  # behind the end of the log
            except CorruptData:
                damaged = contents(disk)
            if not fill_gaps(disk):
                assert contents(disk) == damaged
                outcomes["the other way"] += 1
                continue
            outcomes["as it was" if contents(disk) == before else "the same in effect"] += 1
            assert inspect_directory(disk).verdict is Verdict.GOOD
            assert start(disk) == whole
    assert outcomes["as it was"] > 9 * outcomes["the other way"]
    assert outcomes["the same in effect"] == 0
    assert outcomes["the other way"] > 0  # the oldest header, and entries that nothing follows


def place_of(disk: VirtualDisk, index: int) -> GroupFound:
    """The last group with this entry."""
    groups = [group for segment in survey_log(disk, STAMP) for group in segment.groups]
    return [g for g in groups if any(r[0] == 1 and r[3] == index for r in g.records or ())][-1]


def overwrite(disk: VirtualDisk, first: int, last: int) -> None:
    """Zeros where the groups with these entries are; they are in one file."""
    one, other = place_of(disk, first), place_of(disk, last)
    assert one.segment == other.segment
    size = other.offset + other.length - one.offset
    disk.open(segment_name(one.segment)).write(one.offset, bytes(size))


def test_several_lost_groups_are_replaced_by_one_that_says_what_follows() -> None:
    """A sector of many small groups: nobody knows how the entries were grouped."""
    disk = a_log()
    whole = start(disk.clone())
    overwrite(disk, 5, 8)
    with pytest.raises(CorruptData):
        start(disk.clone())
    assert fill_gaps(disk)
    assert inspect_directory(disk).verdict is Verdict.GOOD
    store, recovered = open_store(disk, may_repair=False)
    assert recovered == whole
    assert [damage for damage in store.scrub() if damage is not None] == []
    store.persist([Persist(1, entries=[Entry(29, 9, 1, b"")])])
    assert start(disk).entries == [*ENTRIES, Entry(29, 9, 1, b"")]


def test_what_a_lost_truncation_removed_does_not_come_back() -> None:
    """Entries 9 and 10 were replaced, and the group that says so is gone."""
    disk = VirtualDisk()
    store, _ = open_store(disk)
    store.persist([Persist(1, hard_state=b"vote", entries=ENTRIES[:8])])
    stale = [Entry(9, 2, 1, b"stale"), Entry(10, 2, 1, b"stale")]
    store.persist([Persist(2, entries=stale)])
    fresh = [Entry(index, 3, 1, payload(index)) for index in range(9, 14)]
    store.persist([Persist(3, truncate_from=9, entries=fresh[:2])])
    store.persist([Persist(4, entries=fresh[2:])])
    assert start(disk.clone()).entries == [*ENTRIES[:8], *fresh]
    overwrite(disk, 9, 9)
    backfill = backfill_of(disk)
    assert backfill is not None
    # What is read before the gap ends with the stale 10; nobody has that and the fresh 11.
    assert answers(backfill, [*ENTRIES[:8], *fresh]) is None


def damage(disk: VirtualDisk, index: int) -> None:
    """Flip a byte of an entry's group."""
    place = place_of(disk, index)
    disk.flip(segment_name(place.segment), place.offset + place.length - 3)


def test_nodes_that_are_damaged_at_different_places_backfill_each_other() -> None:
    """A majority at once, and none of them whole: each has what another one lacks."""
    disks = [a_log() for _ in range(3)]
    before = contents(disks[0])
    for disk, indexes in zip(disks, [(5, 25), (13,), (21, 3)], strict=True):
        for index in indexes:
            damage(disk, index)
    backfills = [backfill_of(disk) for disk in disks]
    for backfill in backfills:
        assert backfill is not None
        found = {}
        for wanted in backfill.wanted:
            shown = [other.entries(wanted) for other in backfills if other not in (backfill, None)]
            found[wanted] = next(entries for entries in shown if entries is not None)
        assert backfill.fill_gaps(found)
    assert [contents(disk) for disk in disks] == [before] * 3


def test_a_crash_anywhere_in_backfill_leaves_a_log_that_can_still_be_backfilled() -> None:
    """Power fails at every operation, with every fate of what was not synced yet."""
    pristine = a_log()
    before = contents(pristine)
    damage(pristine, 5)
    damage(pristine, 21)
    for operations in range(100):
        for fate in range(3):
            disk = pristine.clone()
            disk.fail_after(operations)
            try:
                assert fill_gaps(disk)
            except DiskFailed:
                disk.crash([lambda n: 0, lambda n: n - 1, lambda n: n // 2][fate])
            else:
                assert operations > 5
                return
            if contents(disk) != before:
                assert fill_gaps(disk)
            assert contents(disk) == before
    raise AssertionError("backfill never came to an end")


def test_entries_that_cannot_be_the_lost_ones_are_not_taken() -> None:
    """Of another epoch, without a place in common, or withheld by a witness."""
    disk = a_log()
    damage(disk, 5)
    backfill = backfill_of(disk)
    assert backfill is not None
    (wanted,) = backfill.wanted
    right = entries_between(ENTRIES, 1, wanted)
    assert right == ENTRIES[4:6]
    assert wanted.accepts(right)
    assert not wanted.accepts(right[:1])
    assert not wanted.accepts([right[0], replace(right[1], epoch=7)])
    assert not wanted.accepts([right[0], replace(right[1], kind=EntryKind.WITHHELD)])
    other_history = [replace(entry, epoch=3) for entry in ENTRIES]
    assert entries_between(other_history, 1, wanted) is None
    assert entries_between(ENTRIES[:6], 1, wanted) is None
    assert entries_between(ENTRIES[4:], 5, wanted) is None


def test_damage_below_a_whole_snapshot_needs_nobody() -> None:
    """What the snapshot covers is not asked for, even if others have forgotten it, too."""
    disk = a_log(is_closed=False)
    store, _ = open_store(disk)
    writer = store.begin_snapshot(SnapshotMeta(12, epoch_of(12), b"members"))
    writer.write(b"state")
    writer.finish()
    store.close()
    damage(disk, 5)
    backfill = backfill_of(disk)
    assert backfill is not None
    assert backfill.wanted == []
    assert backfill.fill_gaps({})
    recovered = start(disk)
    assert recovered.damage is None
    assert recovered.snapshot is not None
    assert [entry for entry in recovered.entries if entry.index > 12] == ENTRIES[12:]


def test_a_log_that_may_have_lost_its_vote_is_left_alone() -> None:
    """The newest group is damaged, too: entries alone would not make it whole."""
    disk = a_log(is_closed=False)
    damage(disk, 5)
    damage(disk, 28)
    assert backfill_of(disk) is None


def test_a_marked_directory_goes_on_as_it_began() -> None:
    """Part of its log was set aside at an earlier start."""
    disk = a_log()
    damage(disk, 5)
    open_store(disk)
    assert backfill_of(disk) is None


def test_damage_outside_of_the_log_is_not_backfilled() -> None:
    """The only snapshot is damaged, and the log does not reach back: no entry can help."""
    disk = a_log(is_closed=False)
    store, _ = open_store(disk)
    writer = store.begin_snapshot(SnapshotMeta(25, epoch_of(25), b"members"))
    writer.write(b"state")
    writer.finish()
    store.persist([Persist(1, compact_to=25)])
    store.close()
    disk.flip(next(name for name in disk.names() if name.startswith("snapshot-")), 60)
    with pytest.raises(CorruptData):
        start(disk)
    assert backfill_of(disk) is None


def test_sectors_that_fail_while_peers_are_asked_are_not_overwritten_with_zeros() -> None:
    """They hold acknowledged entries and votes, and may be readable again later."""
    disk = a_log()
    overwrite(disk, 3, 4)
    before = contents(disk)
    backfill = backfill_of(disk)
    disk.fail_reads()
    assert not backfill.fill_gaps(answers(backfill))
    disk.calm()
    assert contents(disk) == before
