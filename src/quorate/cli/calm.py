"""``quorate calm``: shows the analysis of a class as a table, as JSON or as a picture."""

import json
import sys
from contextlib import redirect_stdout
from html import escape
from pathlib import Path

import click

from quorate.cli.common.columns import print_table
from quorate.cli.common.options import FILE
from quorate.errors import UsageError
from quorate.merging.calm import analyse
from quorate.merging.calm.flow import Report
from quorate.objects.loading import import_classes
from quorate.printable import printable
from quorate.runpage.page import asset

_COLOURS = {
    "monotone": "good",
    "asynchronous": "epoch-0",
    "non-monotone": "epoch-5",
    "divergent": "bad",
}
_ROW_PX = 48


@click.command("calm")
@click.argument("target", metavar="FILE.py:NAME")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--html", type=FILE, help="Also write a page with a picture of the flow.")
def command(target: str, as_json: bool, html: Path | None) -> int:
    """Show where a merging class or a rule program needs coordination.

    It imports the file (or MODULE:NAME), and labels each field, method or collection:

    \b
    monotone        only adds facts
    asynchronous    learns facts in any order, and takes none back
    non-monotone    negates or aggregates, but only local, ordered or sealed data
    divergent       can depend on the order of delivery, or is not understood

    Exit codes: 0 nothing is divergent; 1 something is; 2 the class cannot be analysed.
    """  # noqa: D301 - click's marker
    with redirect_stdout(sys.stderr):  # what the file prints is no part of the result
        classes = list(import_classes(target))
    if len(classes) != 1:
        raise UsageError("name one class, such as usage.py:Usage")
    report = analyse(classes[0])
    if html:
        html.parent.mkdir(parents=True, exist_ok=True)
        html.write_text(_page(classes[0].__name__, report), encoding="utf-8")
    if as_json:
        points = [point._asdict() for point in report.points]
        click.echo(json.dumps({**report._asdict(), "points": points}, indent=2))
    else:
        rows = [(name, report.kinds[name], label) for name, label in report.labels.items()]
        print_table(("name", "kind", "label"), rows)
        click.echo(f"\n{_findings(report)}")
    return 1 if report.divergent else 0


def _findings(report: Report) -> str:
    lines = []
    for diverges, title in ((False, "that are coordinated"), (True, "that need coordination")):
        points = [point for point in report.points if point.diverges == diverges]
        lines += [f"Points of order {title}:"] if points else []
        for point in points:
            if Path(point.file).is_relative_to(Path.cwd()):
                point = point._replace(file=str(Path(point.file).relative_to(Path.cwd())))
            lines.append(printable(f"  {point}"))
    if channels := sorted({name for point in report.points for name in point.channels}):
        lines.append(f"Make these rules monotone, or set ordered=True on: {', '.join(channels)}.")
    elif report.divergent and "method" in report.kinds.values():
        lines.append("Return a threshold such as at_least(n), or ask merging.sealed(self).")
    return "\n".join(lines) or "There is no point of order."


def _page(title: str, report: Report) -> str:
    """Boxes in a column; arcs lead down on the left and up on the right, so none crosses a box."""
    y_of = {name: _ROW_PX * row + 30 for row, name in enumerate(report.labels)}
    shapes = []
    for source, target in report.edges:
        side = -1 if y_of[source] < y_of[target] else 1
        x, start, end = 450 + side * 230, y_of[source] + 8, y_of[target] - 8
        bend = x + side * (40 + 240 * abs(end - start) // (_ROW_PX * len(y_of)))
        shapes.append(
            f'<path d="M{x} {start}C{bend} {start} {bend} {end} {x} {end}" fill="none" '
            f'stroke="var(--{_COLOURS[report.labels[target]]})" marker-end="url(#tip)"/>'
        )
    for name, label in report.labels.items():
        shapes.append(
            f'<g transform="translate(220 {y_of[name]})" color="var(--{_COLOURS[label]})">'
            '<rect y="-18" width="460" height="36" rx="6" fill="none" stroke="currentColor"/>'
            f'<text x="12" y="5" fill="var(--ink)">{escape(name)} '
            f'<tspan fill="var(--soft)">({escape(report.kinds[name])})</tspan></text>'
            f'<text x="448" y="5" text-anchor="end" fill="currentColor">{label}</text></g>'
        )
    return f"""<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{escape(title)}</title><link rel="icon" href="data:,"><style>{asset("theme.css")}
main {{ max-width: 948px; margin: auto; padding: 24px; font-size: 15px }} h1 {{ font-size: 22px }}
pre {{ white-space: pre-wrap; font: 13px/1.6 var(--mono) }}</style>
<main><h1>The flow of data in {escape(title)}</h1>
<svg viewBox="0 0 900 {_ROW_PX * len(y_of) + 12}" stroke-width="1.5">
<marker id="tip" refX="6" refY="3" markerWidth="6" markerHeight="6" orient="auto">
<path d="M0 0L6 3L0 6" fill="var(--soft)"/></marker>{"".join(shapes)}</svg>
<pre>{escape(_findings(report))}</pre></main></html>
"""
