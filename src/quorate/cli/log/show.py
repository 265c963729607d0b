"""Output of ``quorate log``: tables and JSON."""

from collections.abc import Iterator, Sequence
from typing import Any

import click

from quorate.cli.common.columns import print_table
from quorate.consensus.entry import EntryKind
from quorate.consensus.registry import describe_hard_state
from quorate.printable import printable_lines
from quorate.replication.incarnations import start_of
from quorate.storage.inspection import Inspection, Problem, Verdict
from quorate.storage.record import Record, RecordKind
from quorate.storage.recovery import segment_name
from quorate.storage.survey import SegmentFound

_VERDICTS = {
    Verdict.GOOD: "good: nothing is missing",
    Verdict.DAMAGED: "damaged: something is missing, and other nodes can restore it",
    Verdict.UNUSABLE: "unusable: a node cannot start from this directory",
}


# ---- JSON ----------------------------------------------------------------------------------------


def verdict_dict(found: Inspection) -> dict[str, Any]:
    """The verdict and the problems."""
    return {
        "verdict": found.verdict.name.lower(),
        "problems": [
            {
                "file": problem.path,
                "offset": problem.offset,
                "found": problem.found,
                "meaning": problem.meaning,
                "advice": problem.advice,
                "verdict": problem.verdict.name.lower(),
            }
            for problem in found.problems
        ],
    }


def as_dict(found: Inspection, *, records: bool) -> dict[str, Any]:
    """The full inspection as JSON; individual records only if ``records``."""
    identity = found.identity
    result: dict[str, Any] = verdict_dict(found)
    result["identity"] = identity and {
        "cluster_id": identity.cluster_id.hex(),
        "node_id": identity.node_id,
        "directory_id": identity.directory_id.hex(),
        "starts": start_of(identity.incarnation),
        "peers": {str(node): directory.hex() for node, directory in identity.peers},
    }
    result["log"] = {
        "first_index": found.first_index,
        "last_index": found.last_index,
        "compacted_to": found.floor,
        "hard_state": describe_hard_state(found.hard_state),
    }
    result["segments"] = [_segment_dict(segment) for segment in found.segments]
    result["snapshots"] = [
        {
            "file": snapshot.name,
            "bytes": snapshot.size,
            "index": snapshot.meta.index if snapshot.meta else None,
            "epoch": snapshot.meta.epoch if snapshot.meta else None,
        }
        for snapshot in found.snapshots
    ]
    if records:
        result["records"] = [
            {
                "file": segment_name(group.segment),
                "group": group.sequence,
                "kind": _kind(record),
                "epoch": record[2],
                "index": record[3],
                "bytes": len(record[4]),
            }
            for group, record in found.records()
        ]
    return result


def _segment_dict(segment: SegmentFound) -> dict[str, Any]:
    first, last = _entries(segment)
    return {
        "file": segment_name(segment.number),
        "bytes": segment.size,
        "first_group": segment.header.header.first_sequence if segment.header else None,
        "groups": len(segment.groups),
        "wrong_groups": sum(group.records is None for group in segment.groups),
        "records": sum(len(group.records or ()) for group in segment.groups),
        "first_index": first,
        "last_index": last,
    }


def _entries(segment: SegmentFound) -> tuple[int | None, int | None]:
    indexes = [
        record[3]
        for group in segment.groups
        for record in group.records or ()
        if record[0] == RecordKind.ENTRY
    ]
    return (min(indexes), max(indexes)) if indexes else (None, None)


def _kind(record: Record) -> str:
    if record[0] not in set(RecordKind):
        return f"kind {record[0]}"
    if record[0] == RecordKind.ENTRY and record[1] in set(EntryKind):
        return f"entry ({EntryKind(record[1]).name.lower()})"
    return RecordKind(record[0]).name.lower().replace("_", " ")


# ---- tables --------------------------------------------------------------------------------------


def show(found: Inspection, *, records: bool) -> None:
    """Print identity, files, log range and problems."""
    identity = found.identity
    if identity is not None:
        click.echo(
            f"node {identity.node_id} of cluster {identity.cluster_id.hex()}, directory "
            f"{identity.directory_id.hex()}, starts: {start_of(identity.incarnation)}"
        )
        click.echo(
            f"log: entries {found.first_index} to {found.last_index}, compacted to {found.floor}; "
            f"{describe_hard_state(found.hard_state)}"
        )
    if found.segments:
        _print(("file", "bytes", "groups", "records", "entries", "note"), _segments(found))
    if found.snapshots:
        _print(("file", "bytes", "index", "epoch", "note"), _snapshots(found))
    if records:
        _print(("file", "group", "kind", "epoch", "index", "bytes"), _records(found))
    show_problems(found)


def _print(headings: tuple[str, ...], rows: Iterator[Sequence[object]]) -> None:
    numbers = set(headings) - {"file", "kind", "note"}
    print_table(headings, ([str(cell) for cell in row] for row in rows), right=numbers)


def _segments(found: Inspection) -> Iterator[Sequence[object]]:
    for segment in found.segments:
        row = _segment_dict(segment)
        entries = f"{row['first_index']}-{row['last_index']}" if row["first_index"] else ""
        note = "" if segment.header else "no header of its own: a spare, or damaged"
        if row["wrong_groups"]:
            note = f"{row['wrong_groups']} groups are corrupt"
        yield row["file"], row["bytes"], row["groups"], row["records"], entries, note


def _snapshots(found: Inspection) -> Iterator[Sequence[object]]:
    for snapshot in found.snapshots:
        meta = snapshot.meta
        rest = (meta.index, meta.epoch) if meta else ("", "", "fails its checks")
        yield snapshot.name, snapshot.size, *rest


def _records(found: Inspection) -> Iterator[Sequence[object]]:
    for group, record in found.records():
        numbers = (record[2], record[3], len(record[4]))
        yield segment_name(group.segment), group.sequence, _kind(record), *numbers


def show_problems(found: Inspection) -> None:
    """One paragraph per problem, then the verdict."""
    for problem in found.problems:
        click.echo(printable_lines(_format_problem(problem)))
    if not (found.problems or found.last_index or found.snapshots):
        click.echo("this directory holds no data; if the node had some, its volume was replaced")
    click.secho(_VERDICTS[found.verdict], fg="red" if found.verdict.value else "green")


def _format_problem(problem: Problem) -> str:
    where = f"{problem.path} at byte {problem.offset}: " if problem.path else ""
    advice = f"\n    to do: {problem.advice}" if problem.advice else ""
    return f"{where}{problem.found}\n    it means: {problem.meaning}{advice}"
