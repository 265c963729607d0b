"""Formats benchmark results as text and Markdown tables, with one layout per subject."""

import math
import statistics
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from results import Results, Row, median, ratios
from summaries import GOAL_TABLES, SUMMARIES
from systems import SYSTEMS

NOISE_MAX = 0.10
BUSY = "THE MACHINE WAS BUSY: do not quote or compare these results"


@dataclass
class Table:
    """Rows of cells. The first ``names`` columns are labels, the others numbers."""

    title: str
    head: list[str]
    rows: list[list[str]]
    names: int = 1

    def sparse(self) -> list[list[str]]:
        """Return the rows, omitting leading labels that repeat the row above."""
        found, above = [], [""] * self.names
        for row in self.rows:
            same = 0
            while same < self.names - 1 and row[same] == above[same]:
                same += 1
            found.append([""] * same + row[same:])
            above = row
        return found

    def text(self) -> str:
        """Format the table for a terminal."""
        rows = [self.head, *self.sparse()]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines: list[str] = []
        for row in rows:
            pairs = enumerate(zip(row, widths, strict=True))
            cells = [
                cell.ljust(width) if place < self.names else cell.rjust(width)
                for place, (cell, width) in pairs
            ]
            if self.names > 1 and row[0] and lines:
                lines.append("")
            lines.append("  ".join(cells).rstrip())
        return "\n".join([self.title, *lines])

    def markdown(self) -> str:
        """Format the table as Markdown."""
        ruler = ["---"] * self.names + ["---:"] * (len(self.head) - self.names)
        rows = [self.head, ruler, *self.sparse()]
        return "\n".join(f"| {' | '.join(row)} |" for row in rows)


class Column(NamedTuple):
    """A numeric column; ``how`` aggregates the measurements of each row."""

    head: str
    name: str
    format: str
    how: Callable[[Collection[float]], float] = statistics.median


class Layout(NamedTuple):
    """A table with a row for each combination of ``names`` that was measured.

    ``base`` is a column and a value. The throughput of the rows that match it is divided by that of
    the others, within each rotation.
    """

    title: str
    names: dict[str, str]
    """Heading by column."""
    columns: tuple[Column, ...]
    base: tuple[str, str] | None = None


LOAD_COLUMNS = (
    Column("ops/s", "ops_s", ",.0f"),
    Column("p50 ms", "p50_ms", ".2f"),
    Column("p99 ms", "p99_ms", ".2f"),
    Column("p99.9 ms", "p999_ms", ".1f"),
    Column("CPU s/1,000", "cpu_s_per_1000", ".4f"),
    Column("MiB", "memory_mib", ",.0f"),
)
WAYS = {
    "kill": "kill -9",
    "stop": "SIGSTOP",
    "term": "SIGTERM, a planned stop",
    "transfer": "a transfer request",
}
COMPARISON = Layout(
    "Medians; CPU and memory of the three nodes together",
    {"title": "", "load": "", "system": ""},
    (
        *LOAD_COLUMNS[:2],
        Column("floor ms", "floor_ms", ".3f"),
        Column("x floor", "floors", ".1f"),
        *LOAD_COLUMNS[2:],
    ),
    ("system", "quorate"),
)
LAYOUTS = {
    "compare": COMPARISON,
    "goals": COMPARISON,
    "programs": Layout(
        "Medians; CPU of the calling processes",
        {"title": "", "load": "", "client": ""},
        (
            Column("calls/s", "ops_s", ",.0f"),
            Column("p50 ms", "p50_ms", ".3f"),
            Column("p99 ms", "p99_ms", ".2f"),
            Column("max ms", "max_ms", ",.0f"),
            Column("CPU µs/call", "client_us", ",.0f"),
        ),
        ("client", "quorate"),
    ),
    "plain": Layout(
        "Medians; CPU of the three nodes together",
        {"title": "", "load": "", "build": ""},
        LOAD_COLUMNS,
        ("build", "compiled"),
    ),
    "inserts": Layout(
        "Medians; CPU of the three nodes together, and the share of a core that the clients took",
        {"tables": "tables", "system": ""},
        (
            Column("inserts/s", "ops_s", ",.0f"),
            *LOAD_COLUMNS[1:3],
            Column("CPU ms/insert", "cpu_s_per_1000", ".2f"),
            Column("clients", "client_cpu", ".0%"),
        ),
        ("system", "quorate"),
    ),
    "feeds": Layout(
        "Medians; changes that all readers together got, and the CPU for each",
        {"title": "", "load": "readers", "system": ""},
        (
            Column("changes/s", "ops_s", ",.0f"),
            *LOAD_COLUMNS[1:3],
            Column("readers' µs", "client_us", ",.1f"),
            Column("nodes' µs", "nodes_us", ",.1f"),
            Column("resets", "resets", "d", sum),
        ),
        ("system", "quorate"),
    ),
    "cores": Layout(
        "Measured; µs are CPU time per operation",
        {"title": ""},
        (Column("median", "value", ",.1f"),),
    ),
    "groups": Layout(
        "Groups of three nodes",
        {"title": ""},
        (
            Column("median", "value", ",.2f"),
            Column("min", "value", ",.2f", min),
            Column("max", "value", ",.2f", max),
            Column("runs", "value", "d", len),
        ),
    ),
    **{
        subject: Layout(
            f"{title} on three nodes",
            {"title": ""},
            (
                Column("median", "value", ",.2f"),
                Column("min", "value", ",.2f", min),
                Column("max", "value", ",.2f", max),
            ),
        )
        for subject, title in (("actors", "Actors"), ("merging", "Merging values"))
    },
    "scaling": Layout(
        "Simulated groups whose leaders are saturated",
        {"groups": "groups"},
        (
            Column("writes/s", "rate", ",.0f"),
            Column("min", "rate", ",.0f", min),
            Column("max", "rate", ",.0f", max),
            Column("times one group", "factor", ".1f"),
            Column("the least busy leader", "busy", ".0%", min),
        ),
    ),
    "group_cpu": Layout(
        "For each group of three real nodes; setData of {value_bytes} B in bursts of {burst}",
        {"groups": "groups"},
        (
            Column("writes/s", "rate", ",.0f"),
            Column("CPU µs/write", "write_us", ",.0f"),
            Column("min", "write_us", ",.0f", min),
            Column("max", "write_us", ",.0f", max),
            Column("of a core", "loaded", ".0%"),
            Column("when idle", "idle", ".1%"),
            Column("MiB", "memory_mib", ",.0f"),
        ),
    ),
    "machines": Layout(
        "Simulated machines",
        {"title": ""},
        (
            Column("median", "value", ",.2f"),
            Column("min", "value", ",.2f", min),
            Column("max", "value", ",.2f", max),
        ),
    ),
    "rebuild": Layout(
        "Machines that lose one, and then the coordinator",
        {"title": ""},
        (Column("median", "value", ",.2f"), Column("max", "value", ",.2f", max)),
    ),
    "failover": Layout(
        "The longest time in which no client's write was acknowledged",
        {"way": "the leader gets", "system": ""},
        (
            Column("median ms", "gap_ms", ",.0f"),
            Column("max ms", "gap_ms", ",.0f", max),
            Column("trials", "gap_ms", "d", len),
        ),
    ),
    "footprint": Layout(
        "With {znodes:,} values of 128 bytes; seconds until a write is answered; memory per node",
        {"system": ""},
        (
            Column("start s", "start_s", ".1f"),
            Column("restart s", "restart_s", ".1f"),
            Column("empty MiB", "empty_mib", ",.0f"),
            Column("full MiB", "full_mib", ",.0f"),
            Column("restarted MiB", "restarted_mib", ",.0f"),
            Column("fill s", "fill_s", ".1f"),
        ),
    ),
    "growth": Layout(
        "setData as one parameter grows",
        {"what": "", "amount": "", "load": "", "system": ""},
        LOAD_COLUMNS,
    ),
    "snapshot": Layout(
        "Writes to a tree of {znodes:,} znodes",
        {"when": "snapshot running"},
        (
            *LOAD_COLUMNS[:4],
            Column("longest gap ms", "silence_ms", ".0f", max),
            Column("less the disk's", "own_ms", ".0f", max),
        ),
    ),
}


def label(column: str, value: Any) -> str:
    """Format the value of a label column."""
    if column == "system":
        return SYSTEMS[value].title
    return f"{value:,}" if isinstance(value, int) else WAYS.get(value, value)


def combinations(results: Results, names: Iterable[str]) -> list[dict[str, Any]]:
    """Return the measured combinations of these columns, in order of first appearance."""
    found: list[dict[str, Any]] = [{}]
    for name in names:
        found = [
            key | {name: value}
            for key in found
            for value in Results({}, results.where(**key)).values(name)
        ]
    return found


def tables(results: Results) -> list[Table]:
    """The measurements of a run, and what is computed from them."""
    subject = results.head["subject"]
    found = [measured(results, LAYOUTS[subject])] if subject in LAYOUTS else []
    if subject in SUMMARIES:
        found += [Table(*summary) for summary in SUMMARIES[subject](results)]
    return found


def goal_tables(results: Results) -> list[Table]:
    """Whether a run meets its goals. These are for developers, and stay out of the manual."""
    goals = GOAL_TABLES.get(results.head["subject"])
    return [Table(*summary) for summary in goals(results)] if goals else []


def cell(column: Column, rows: list[Row]) -> str:
    """Aggregate a column; empty if these rows do not have it."""
    found = [row[column.name] for row in rows if column.name in row]
    return f"{column.how(found):{column.format}}" if found else ""


def measured(results: Results, layout: Layout) -> Table:
    """The table of the measurements themselves."""
    title, names, columns, base = layout
    columns = tuple(column for column in columns if results.values(column.name))
    rows = []
    for wanted in combinations(results, names):
        mine = results.where(**wanted)
        cells = [label(*pair) for pair in wanted.items()]
        cells += [cell(column, mine) for column in columns]
        if base:
            cells.append(paired_ratio(results.where(**wanted | {base[0]: base[1]}), mine))
        rows.append(cells)
    head = [*names.values(), *(column.head for column in columns)]
    if base and any(row[-1] for row in rows):
        head.append(f"{base[1]} / this (min-max)")
    rows = [row[: len(head)] for row in rows]
    return Table(title.format(**results.head), head, rows, len(names))


def paired_ratio(ours: list[Row], theirs: list[Row]) -> str:
    """Format the throughput ratios ``ours / theirs`` per rotation: median, minimum, maximum."""
    found = ratios(ours, theirs)
    if not found or ours == theirs or theirs[0].get("work") in ("half", "paced"):  # a fixed rate
        return ""
    return f"{statistics.median(found):.2f} x ({found[0]:.2f}-{found[-1]:.2f})"


def circumstances(results: Results) -> list[str]:
    """Describe the test conditions: hardware, versions and background load."""
    head = results.head
    if "model" in head:
        return [head["model"]]
    before, others = head.get("busy_before", 0.0), median(results.rows, "noise")
    busy = [before] if math.isnan(others) else [before, others]
    parts = [
        head["hardware"],
        ", ".join(f"{name} {text}" for name, text in head["versions"].items()),
        f"background load {before:.0%} before the run",
    ]
    if len(busy) > 1:
        parts[-1] += f", {others:.0%} during it"
    if syncs := results.values("syncs_s"):
        span = " to ".join(dict.fromkeys(f"{each:,.0f}" for each in (min(syncs), max(syncs))))
        parts.append(f"{span} disk syncs per second")
    return [*parts, BUSY] if max(busy) > NOISE_MAX else parts
