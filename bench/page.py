"""Updates docs/performance.md and cores.md from ``bench/results``: plots, tables and conditions.

    python bench page

Only the text between ``<!-- measured: SUBJECT -->`` and ``<!-- end -->`` is replaced.
"""

from __future__ import annotations

import argparse
import math
import re
import sys
from pathlib import Path
from typing import Any, NamedTuple

import plots
import report
from results import DIRECTORY, Results, median
from systems import ROOT, SYSTEMS

PAGES = (ROOT / "docs" / "performance.md", ROOT / "docs" / "cores.md")
IMAGES = ROOT / "docs" / "images"
NOT_YET = "Not measured yet."
COLUMNS = 3
"""Charts per row of a plot."""
LOADS_TITLE = "connections x outstanding requests on each"
AMOUNTS_TITLE = "amount of what the title names; 16x1: 16 connections, 1 outstanding request each"


class Plot(NamedTuple):
    """One SVG file: a chart for each combination of ``charts``, with a line for each system."""

    name: str
    unit: str
    column: str
    charts: tuple[str, ...]
    steps: str
    steps_title: str


PLOTS = {
    "compare": (
        Plot("throughput", "operations per second", "ops_s", ("title",), "load", LOADS_TITLE),
        Plot("latency", "p99 in milliseconds", "p99_ms", ("title",), "load", LOADS_TITLE),
    ),
    "growth": (
        Plot("growth", "writes per second", "ops_s", ("what", "load"), "amount", AMOUNTS_TITLE),
    ),
}


def charts(plot: Plot, results: Results) -> list[tuple[str, Results]]:
    """Return the title and rows of each chart that has more than one point."""
    found = []
    for key in dict.fromkeys(tuple(r.get(c) for c in plot.charts) for r in results.rows):
        rows = Results({}, results.where(**dict(zip(plot.charts, key, strict=True))))
        if len(rows.values(plot.steps)) > 1:
            found.append((", ".join(map(str, key)), rows))
    return found


def draw(plot: Plot, drawn: list[tuple[str, Results]], path: Path) -> None:
    """Draw the medians of a column, on logarithmic scales."""
    figure, axes = plots.axes(math.ceil(len(drawn) / COLUMNS), COLUMNS, 3.2, 2.5)
    for place, (title, rows) in zip(axes, drawn, strict=False):
        steps = rows.values(plot.steps)
        for (name, system), style in zip(SYSTEMS.items(), plots.STYLES, strict=False):
            found = [median(rows.where(system=name, **{plot.steps: s}), plot.column) for s in steps]
            if not all(map(math.isnan, found)):
                place.plot([short(step) for step in steps], found, label=system.title, **style)
        plots.scale_by_factors(place)
        place.set_title(title)
    for place in axes[len(drawn) :]:
        place.remove()
    figure.supylabel(plot.unit, fontsize="medium")
    figure.supxlabel(plot.steps_title, fontsize="medium")
    handles: dict[str, Any] = {}
    for place in axes[: len(drawn)]:
        handles |= dict(zip(*reversed(place.get_legend_handles_labels()), strict=True))
    figure.legend(handles.values(), handles, loc="outside upper center", ncols=len(handles))
    plots.write(figure, path)


def short(step: object) -> str:
    """Format 1000000 as 1M, 65536 as 64Ki."""
    for unit, letters in ((1 << 10, "Ki"), (10**6, "M"), (10**3, "k")):
        if isinstance(step, int) and step >= unit and step % unit == 0:
            return f"{step // unit}{letters}"
    return str(step)


def section(subject: str) -> str:
    """Write the plots of one subject, and return its section as Markdown."""
    path = DIRECTORY / f"{subject}.jsonl"
    if not path.exists():
        return NOT_YET
    results = Results.read(path)
    parts = []
    for plot in PLOTS.get(subject, ()):
        image = IMAGES / f"performance-{plot.name}.svg"
        if drawn := charts(plot, results):
            draw(plot, drawn, image)
            parts.append(f"![{plot.unit}](images/{image.name})")
    parts += [f"{table.title}:\n\n{table.markdown()}" for table in report.tables(results)]
    return "\n\n".join([*parts, f"Conditions: {'; '.join(report.circumstances(results))}."])


def filled(text: str) -> str:
    """Return the page with every marked section regenerated."""

    def fill(mark: re.Match[str]) -> str:
        return f"{mark[1]}\n{section(mark[2])}\n{mark[3]}"

    pattern = r"(<!-- measured: (\w+) -->)\n.*?\n(<!-- end -->)"
    return re.sub(pattern, fill, text, flags=re.DOTALL)


def write() -> None:
    """Regenerate the pages in place."""
    for path in PAGES:
        path.write_text(filled(path.read_text(encoding="utf-8")), encoding="utf-8")
        print(f"wrote {path}", file=sys.stderr)


def main() -> int:
    argparse.ArgumentParser(description=__doc__).parse_args()
    write()
    return 0
