"""Read-only inspection of a data directory, for ``quorate log``.

It uses the same code as start-up, and also examines the bytes after any damage.

Verdicts:
    * GOOD: a node can start with it, and no acknowledged data is missing
    * DAMAGED: data is missing; a node that has peers can start and is repaired by them
    * UNUSABLE: no node can start with it
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum

from quorate.consensus.entry import SnapshotMeta
from quorate.errors import CorruptData, DiskFailed, StorageError, UnknownFormat, WrongDirectory
from quorate.storage.disk import Disk
from quorate.storage.gaps import describe_gaps, find_gaps
from quorate.storage.identity import Identity, find_identity
from quorate.storage.last_group import DOUBT_NAME, load_doubt
from quorate.storage.record import Record, RecordKind, Stamp
from quorate.storage.recovery import scan_log, segment_name
from quorate.storage.repair import Marker, load_marker
from quorate.storage.settings import StorageSettings
from quorate.storage.snapshot import SnapshotStore
from quorate.storage.survey import GroupFound, SegmentFound, newest_hard_state, survey_log

REPAIRABLE = (
    "start the node: its peers will repair it. A node without peers must be restored from a "
    "backup (quorate snapshot restore), or accept the loss (quorate cluster recover)"
)
REPLACE = (
    "keep a copy, then replace this node: remove it from the cluster and let it join as a new "
    "member with an empty directory"
)


class Verdict(Enum):
    """The health of a data directory; the values are exit codes."""

    GOOD = 0
    DAMAGED = 1
    UNUSABLE = 2


@dataclass(frozen=True, slots=True)
class Problem:
    """One finding of an inspection.

    Attributes:
        path: file name; "" when no single file is to blame.
        offset: of the first wrong byte.
        found: what is there, or not there.
        meaning: what that means for the node.
        advice: what to do; "" when nothing need be done.
        verdict: severity; GOOD is informational.
    """

    path: str
    offset: int
    found: str
    meaning: str
    advice: str
    verdict: Verdict


@dataclass(frozen=True, slots=True)
class SnapshotFound:
    """A snapshot file; ``meta`` is None when it fails its checks."""

    name: str
    size: int
    meta: SnapshotMeta | None


@dataclass(slots=True)
class Inspection:
    """The result of inspecting a data directory.

    Attributes:
        identity: the directory's owner; None: damaged or missing.
        segments: files of the log.
        snapshots: newest first.
        hard_state: the newest that can be read, opaque.
        first_index: of the first entry that a start would find; 0: no log can be read.
        last_index: of the last one.
        floor: entries up to here may be discarded.
        marker: what an earlier start found damaged, until it is repaired.
        problems: what is wrong, in the order of files.
    """

    identity: Identity | None = None
    segments: list[SegmentFound] = field(default_factory=list)
    snapshots: list[SnapshotFound] = field(default_factory=list)
    hard_state: bytes | None = None
    first_index: int = 0
    last_index: int = 0
    floor: int = 0
    marker: Marker | None = None
    problems: list[Problem] = field(default_factory=list)

    @property
    def verdict(self) -> Verdict:
        """The worst of all problems."""
        worst = max((problem.verdict.value for problem in self.problems), default=0)
        return Verdict(worst)

    def records(self) -> Iterator[tuple[GroupFound, Record]]:
        """Every record that can be read, in the order of writing."""
        groups = (group for segment in self.segments for group in segment.groups)
        for group in sorted(groups, key=lambda group: group.sequence):
            for record in group.records or ():
                yield group, record


def inspect_directory(disk: Disk) -> Inspection:
    """Inspect a data directory without changing it.

    Raises:
        DiskFailed: a file cannot be read at all.
    """
    result = Inspection()
    try:
        found = find_identity(disk)
    except WrongDirectory as error:
        meaning, advice = "no node starts with it", "put back the file that belongs here"
        result.problems.append(Problem("", 0, str(error), meaning, advice, Verdict.UNUSABLE))
        return result
    except CorruptData as error:
        result.problems.append(
            Problem(
                error.path,
                error.offset,
                str(error),
                "the directory's owner is unknown: no node starts with it",
                "restore this one file from a copy, or " + REPLACE,
                Verdict.UNUSABLE,
            )
        )
        return result
    if found is None:
        result.problems.append(_no_identity(disk))
        return result
    identity, problem = found
    result.identity = identity
    if problem is not None:
        meaning = "it has a second copy, which is intact; the next start rewrites both"
        place = (problem.path, problem.offset, str(problem).partition("; ")[0])
        result.problems.append(Problem(*place, meaning, "", Verdict.GOOD))
    stamp = Stamp(identity.files_id, identity.directory_id, identity.node_id)
    result.marker = load_marker(disk)
    result.segments = survey_log(disk, stamp)
    result.hard_state, _ = newest_hard_state(result.segments)
    _inspect_snapshots(disk, identity, result)
    _inspect_log(disk, stamp, result)
    if result.marker is not None:
        result.problems.append(_marked(result.marker))
    return result


def _no_identity(disk: Disk) -> Problem:
    data = [name for name in disk.names() if name.endswith(".q")]
    if not data:
        return Problem(
            "",
            0,
            "there is no data here",
            "a node that starts with it is a new one",
            "check that this is the directory that you mean",
            Verdict.UNUSABLE,
        )
    return Problem(
        "identity.q",
        0,
        f"it is missing, and {data[0]} is there",
        "part of the directory was lost or copied by hand: no node starts with it",
        "restore the whole directory, or " + REPLACE,
        Verdict.UNUSABLE,
    )


def _marked(marker: Marker) -> Problem:
    vote = "" if marker.damage.is_hard_state_known else "; its last vote may be lost, too"
    return Problem(
        "repair.q",
        0,
        marker.damage.reason,
        f"found at an earlier start; until it is repaired the node does not vote{vote}",
        REPAIRABLE,
        Verdict.DAMAGED,
    )


def _inspect_snapshots(disk: Disk, identity: Identity, result: Inspection) -> None:
    snapshot_store = SnapshotStore(disk, identity.files_id, StorageSettings())
    for _, _, name in snapshot_store.candidates():
        file = disk.open(name)
        size = file.size()
        file.close()
        try:
            result.snapshots.append(SnapshotFound(name, size, snapshot_store.load(name)))
        except UnknownFormat as error:
            result.snapshots.append(SnapshotFound(name, size, None))
            result.problems.append(_foreign(error))
        except CorruptData as error:
            result.snapshots.append(SnapshotFound(name, size, None))
            result.problems.append(
                Problem(
                    name,
                    error.offset,
                    str(error).partition("; ")[0],
                    "this snapshot is never used; an older one and the log may make up for it",
                    "",
                    Verdict.GOOD,
                )
            )


def _inspect_log(disk: Disk, stamp: Stamp, result: Inspection) -> None:
    if not result.segments and (result.marker is None or not result.marker.is_pending):
        initialised = result.identity is not None and result.identity.is_initialised
        verdict = Verdict.UNUSABLE if initialised else Verdict.GOOD
        meaning = "it was lost, with votes and entries: no node starts with this directory"
        if not initialised:
            meaning = "the first start of this node was interrupted; it begins again"
        advice = "restore the whole directory, or " + REPLACE if initialised else ""
        result.problems.append(
            Problem("", 0, "there is no write-ahead log", meaning, advice, verdict)
        )
        return
    problems = list(_damaged_groups(result.segments))
    result.problems += problems
    try:
        scan = scan_log(disk, stamp)
    except (WrongDirectory, UnknownFormat) as error:
        result.problems.append(_foreign(error))
        return
    except CorruptData as error:
        if not any(problem.verdict is Verdict.DAMAGED for problem in problems):
            result.problems.append(_damage(error.path, error.offset, str(error).partition("; ")[0]))
        if result.marker is None:
            result.problems += _can_backfill(stamp, result)
        return
    except DiskFailed as error:
        result.problems.append(_damage("", 0, str(error)))
        return
    if result.marker is None and (scan.in_doubt or load_doubt(disk)):
        path = segment_name(scan.segments[-1].number) if scan.in_doubt else DOUBT_NAME
        result.problems.append(_in_doubt(path, scan.offset if scan.in_doubt else 0))
    result.first_index = scan.image.first
    result.last_index = scan.image.state.next_index - 1
    result.floor = scan.image.state.floor
    covered = max((found.meta.index for found in result.snapshots if found.meta), default=0)
    if scan.image.first > covered + 1:
        lost = f"entries up to {scan.image.first - 1} are in no snapshot and not in the log"
        result.problems.append(_damage(segment_name(scan.segments[0].number), 0, lost))


def _in_doubt(path: str, offset: int) -> Problem:
    return Problem(
        path,
        offset,
        "the last write before a crash was torn, or was damaged later",
        "it may have been acknowledged: the node starts without it, and until it has caught up "
        "its vote counts only for a node that has such a write, or if all voters agree",
        "start the node and all its peers. A node without peers loses that write",
        Verdict.DAMAGED,
    )


def _foreign(error: StorageError) -> Problem:
    """Report an intact file that belongs to another node or has an unknown format."""
    return Problem("", 0, str(error), "no node starts with it", "", Verdict.UNUSABLE)


def _can_backfill(stamp: Stamp, result: Inspection) -> Iterator[Problem]:
    """Report if the damage can be repaired by fetching entries from peers."""
    snapshot = next((found.meta for found in result.snapshots if found.meta), None)
    gaps = find_gaps(result.segments, stamp, snapshot)
    if gaps is not None:
        yield Problem(
            "",
            0,
            f"missing: {describe_gaps(gaps[0])}; the rest of the log is readable",
            "the next start asks the other nodes for exactly that; if one has it, this node is "
            "repaired and keeps its vote",
            "",
            Verdict.GOOD,
        )


def _damage(path: str, offset: int, found: str) -> Problem:
    return Problem(
        path,
        offset,
        found,
        "if no peer can supply it at the next start, the log is truncated there, and "
        "the node neither votes nor campaigns until repaired",
        REPAIRABLE,
        Verdict.DAMAGED,
    )


def _damaged_groups(segments: Sequence[SegmentFound]) -> Iterator[Problem]:
    """Report missing, corrupt and torn groups."""
    starts = [found.header.header.first_sequence for found in segments if found.header is not None]
    groups = sorted((g for found in segments for g in found.groups), key=lambda g: g.sequence)
    newest = max((*starts, *(group.sequence for group in groups)), default=0)
    expected = min((*starts, *(group.sequence for group in groups)), default=1)
    following, where, end = 1, segment_name(segments[0].number) if segments else "", 0
    for group in groups:
        if group.sequence < expected:
            continue  # the same group once more: a misdirected write
        first = _first_entry(group.records)
        if group.sequence > expected:
            yield _damage(where, end, _lost(expected, group.sequence - 1, following, first))
        if group.records is None and group.sequence < newest:
            yield _damage(
                segment_name(group.segment), group.offset, f"group {group.sequence} is wrong"
            )
        elif group.records is None:
            yield Problem(
                segment_name(group.segment),
                group.offset,
                f"the newest group, {group.sequence}, is not whole",
                "the next start cuts it",
                "",
                Verdict.GOOD,
            )
        for kind, _, _, index, _ in group.records or ():
            if kind == RecordKind.ENTRY:
                following = index + 1
        where, end = segment_name(group.segment), group.offset + group.length
        expected = group.following


def _first_entry(records: Sequence[Record] | None) -> int:
    """Index of a group's first entry; 0: it has none."""
    return next((record[3] for record in records or () if record[0] == RecordKind.ENTRY), 0)


def _lost(first: int, last: int, following: int, next_entry: int) -> str:
    groups = f"group {first}" if first == last else f"groups {first} to {last}"
    if next_entry > following:
        return f"{groups} cannot be read, and with them entries {following} to {next_entry - 1}"
    return f"{groups} cannot be read"
