"""Updates the figures of the manual, README.md and measurements.md from ``bench/results``.

    python bench page

Only the text between ``<!-- measured: SUBJECT -->`` and ``<!-- end -->`` is replaced.
"""

import argparse
import math
import re
import sys
from pathlib import Path
from typing import Any, NamedTuple

import headline
import plots
import report
from results import DIRECTORY, Results, median
from systems import ROOT, SYSTEMS

PAGES = (
    ROOT / "README.md",
    ROOT / "docs/reference/performance.md",
    ROOT / "bench/measurements.md",
    ROOT / "docs/internals/groups-protocol.md",
)
IMAGES = ROOT / "bench" / "images"
NO_RESULTS = "No results are saved."
COLUMNS = 3
"""Charts per row of a plot."""
LOADS_TITLE = "connections x outstanding requests on each"


class Plot(NamedTuple):
    """One SVG file: a chart for each kind of work, with a line for each system."""

    name: str
    unit: str
    column: str


PLOTS = {
    "compare": (
        Plot("throughput", "operations per second", "ops_s"),
        Plot("latency", "p99 in milliseconds", "p99_ms"),
    ),
}
RATIOS_ONLY = ("growth",)
"""Their absolute figures would be a second answer beside those of ``compare``."""


def charts(results: Results) -> list[tuple[str, Results]]:
    """Return the title and rows of each chart that has more than one point."""
    found = [(title, Results({}, results.where(title=title))) for title in results.values("title")]
    return [(title, rows) for title, rows in found if len(rows.values("load")) > 1]


def draw(plot: Plot, drawn: list[tuple[str, Results]], path: Path) -> None:
    """Draw the medians of a column, on logarithmic scales."""
    figure, axes = plots.axes(math.ceil(len(drawn) / COLUMNS), COLUMNS, 3.2, 2.5)
    for place, (title, rows) in zip(axes, drawn, strict=False):
        loads = rows.values("load")
        for (name, system), style in zip(SYSTEMS.items(), plots.STYLES, strict=False):
            found = [median(rows.where(system=name, load=load), plot.column) for load in loads]
            if not all(map(math.isnan, found)):
                place.plot(loads, found, label=system.title, **style)
        plots.scale_by_factors(place)
        place.set_title(title)
    for place in axes[len(drawn) :]:
        place.remove()
    figure.supylabel(plot.unit, fontsize="medium")
    figure.supxlabel(LOADS_TITLE, fontsize="medium")
    handles: dict[str, Any] = {}
    for place in axes[: len(drawn)]:
        handles |= dict(zip(*reversed(place.get_legend_handles_labels()), strict=True))
    figure.legend(handles.values(), handles, loc="outside upper center", ncols=len(handles))
    plots.write(figure, path)


def saved(subject: str) -> Results | None:
    path = DIRECTORY / f"{subject}.jsonl"
    return Results.read(path) if path.exists() else None


def saved_overview() -> headline.Parts:
    paths = sorted((DIRECTORY / "overview").glob("*.jsonl"))
    return {path.stem: Results.read(path) for path in paths}


def section(subject: str) -> str:
    """Write the plots of one subject, and return its section as Markdown."""
    if subject == "headline":
        return headline.text(saved_overview()) or NO_RESULTS
    if subject == "overview":
        return headline.overview(saved_overview()) or NO_RESULTS
    results = saved(subject)
    if results is None:
        return NO_RESULTS
    parts = []
    for plot in PLOTS.get(subject, ()):
        image = IMAGES / f"performance-{plot.name}.svg"
        if drawn := charts(results):
            draw(plot, drawn, image)
            parts.append(f"![{plot.unit}](images/{image.name})")
    tables = report.tables(results)[1 if subject in RATIOS_ONLY else 0 :]
    parts += [f"{table.title}:\n\n{table.markdown()}" for table in tables]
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
