"""Benchmark results as JSON lines, from which plots and pages are generated.

The first line describes the run: subject, date, machine and versions. Every other line is one
measurement, as a flat object.
"""

import datetime as dt
import json
import math
import statistics
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import machine
from systems import ROOT

DIRECTORY = ROOT / "bench" / "results"
Row = dict[str, Any]


@dataclass
class Results:
    """One run: its head, and what it measured."""

    head: Row
    rows: list[Row] = field(default_factory=list)

    @classmethod
    def begin(
        cls, subject: str, versions: dict[str, str], directory: Path, **facts: Any
    ) -> Results:
        """Note where and when a run begins; ``directory`` is on the disk that is measured."""
        python = ".".join(map(str, sys.version_info[:3]))
        head = {
            "subject": subject,
            "date": dt.datetime.now(dt.UTC).date().isoformat(),
            "hardware": machine.hardware(directory),
            "versions": versions | {"CPython": python},
        }
        return cls(head | facts)

    @classmethod
    def read(cls, path: Path) -> Results:
        """Read a file that ``lines`` made."""
        return cls.parse(path.read_text(encoding="utf-8"))

    @classmethod
    def parse(cls, text: str) -> Results:
        """Read the text that ``lines`` made."""
        head, *rows = map(json.loads, text.splitlines())
        return cls(head, rows)

    def add(self, **row: Any) -> None:
        """Note one measurement."""
        self.rows.append({k: round(v, 5) if isinstance(v, float) else v for k, v in row.items()})

    def lines(self) -> str:
        """The file's text."""
        return "".join(json.dumps(row) + "\n" for row in (self.head, *self.rows))

    def save(self) -> Path:
        """Write the file of this subject, in place of an earlier one."""
        DIRECTORY.mkdir(exist_ok=True)
        path = DIRECTORY / f"{self.head['subject']}.jsonl"
        path.write_text(self.lines(), encoding="utf-8")
        return path

    def where(self, **wanted: Any) -> list[Row]:
        """Measurements with these values."""
        return [row for row in self.rows if all(row.get(k) == v for k, v in wanted.items())]

    def values(self, name: str) -> list[Any]:
        """Different values of a column, in the order in which they came first."""
        return list(dict.fromkeys(row[name] for row in self.rows if name in row))


def median(rows: Iterable[Row], name: str) -> float:
    """The median of a column; NaN if it is empty."""
    found = [row[name] for row in rows if name in row]
    return statistics.median(found) if found else math.nan


def ratios(ours: Sequence[Row], theirs: Sequence[Row], name: str = "ops_s") -> list[float]:
    """The ratios within each rotation, in order: what slows the whole machine cancels out."""
    other = {row["rotation"]: row[name] for row in theirs}
    return sorted(row[name] / other[row["rotation"]] for row in ours if other.get(row["rotation"]))


def quantile(ordered: Sequence[float], share: float) -> float:
    """Nearest-rank percentile of sorted values, as in the load generator (``load/latency.c``)."""
    rank = math.ceil(share * len(ordered) - 1e-6)  # 0.07 * 100 is a little more than 7
    return ordered[max(0, rank - 1)]
