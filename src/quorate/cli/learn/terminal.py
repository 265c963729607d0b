"""Lessons as text: a story with the nodes and logs at each step, an experiment with its figures."""

from __future__ import annotations

import re
import shutil
import textwrap
from itertools import zip_longest

import click

from quorate.learn.catalogue import EXPERIMENTS, LESSONS, STORIES
from quorate.learn.experiment import Experiment, Result
from quorate.learn.figures import Cell, Rows
from quorate.learn.run_state import Node
from quorate.learn.story import Moment, Narration, Story
from quorate.runpage.writer import GROUP_STRIDE

_WIDTH_MAX = 100
_COLOURS = {"good": "cyan", "bad": "red", "warning": "yellow"}


def show_lessons() -> None:
    """List the lessons."""
    _print("Stories: a narrated run, then what breaks without its rule", bold=True)
    _show_rows([[Cell(each.name, "good"), Cell(each.title)] for each in STORIES])
    _print("Experiments: a measurement and its picture", bold=True)
    _show_rows([[Cell(each.name, "good"), Cell(each.title)] for each in EXPERIMENTS])
    _print("Start with `quorate learn election`; add --open to see it in a browser.")


def show_story(story: Story, real: Narration, broken: Narration, *, pauses: bool) -> None:
    """Print both runs of a story; with ``pauses``, wait for a key after each step."""
    epoch = real.writer.head["vocabulary"]["epoch"]
    _print(story.title, bold=True)
    entry, more = "2 x=1", "[1 123] names the voters."
    if story.scenario.groups > 1:
        entry = "2 prepare tx1"
        more = "Only the entries of transfers are shown; multi is a transfer within one group."
    _print(
        f"In the logs, [{entry}] is an entry of {epoch} 2 that the node knows to be committed, and "
        f"({entry}) one that it does not. {more} A * marks what has changed."
    )
    click.echo()
    if not _show_run(real, epoch, pauses=pauses):
        return
    _print(f"What breaks without this rule: {story.mutant.removes}", bold=True)
    _print(f"The next run uses the mutant {story.mutant.name}.")
    click.echo()
    if not _show_run(broken, epoch, pauses=pauses):
        return
    assert broken.violation is not None
    violated = broken.violation.property
    _print(f'The simulator reports a violation of "{violated.name}":', bold=True)
    _print(violated.claim)
    _show_next(story)


def _show_run(run: Narration, epoch: str, *, pauses: bool) -> bool:
    """Return whether the reader wants more."""
    before: dict[int, list[Cell]] = {}
    for number, moment in enumerate(run.moments, 1):
        _print(f"{number}/{len(run.moments)}  {moment.what}", bold=True)
        _print(moment.why)
        click.echo()
        for group in moment.holdings or [0]:
            _show_nodes(moment, group, run.labels, epoch, before)
        requests = []
        for request in moment.requests:
            outcome = "waiting" if request.is_waiting else request.answer or "outcome unknown"
            requests.append([Cell(f"{request.who}: {request.text} -> {outcome}")])
        _show_rows(requests)
        if pauses and not _wants_more():
            return False
    return True


def _show_nodes(
    moment: Moment,
    group: int,
    labels: dict[tuple[int, ...], str],
    epoch: str,
    before: dict[int, list[Cell]],
) -> None:
    """Print a group, or with 0 a single cluster; ``before`` keeps each node's last row."""
    nodes = [node for node in moment.nodes if node.id // GROUP_STRIDE == group]
    logs = [_entries(node, group, labels) for node in nodes]
    indexes = sorted({index for log in logs for index in log})
    headings = [f"{moment.at_us / 1e6:.3f} s", "role", epoch, "vote"]
    table = [[*map(Cell, headings), *(Cell(f"entry {index}") for index in indexes)]]
    for node, log in zip(nodes, logs, strict=True):
        role = f"{node.role}, paused" if node.is_paused else node.role
        row = [Cell(role, "good" if role == "leader" else "bad" if role == "down" else "plain")]
        row += [Cell(str(node.epoch)), Cell(str(node.vote or "-"))]
        mark = " " if before.get(node.id) in (None, [*row, *log.values()]) else "*"
        before[node.id] = [*row, *log.values()]
        name = f"{group}.{node.id % GROUP_STRIDE}" if group else node.id
        row += [log.get(index, Cell("")) for index in indexes if index <= max(log, default=0)]
        table.append([Cell(f"node {name} {mark}"), *row])
    while sum(width + 2 for width in _widths(table)) > _columns() and len(table[0]) > 6:
        table = [row[:4] + row[5:] for row in table]  # the oldest entry matters least
    if group:
        click.echo(f"  Group {group} holds {moment.holdings[group]}")
    _show_rows(table)


def _entries(node: Node, group: int, labels: dict[tuple[int, ...], str]) -> dict[int, Cell]:
    """A node's log by index; in a group, only the steps of transactions."""
    cells = {}
    for index, epoch in enumerate(node.log, 1):
        if group:
            label = " ".join(re.findall(r"\w+ tx\d+|multi", labels[index, epoch, group]))
        else:
            label = (labels[index, epoch] or "no-op").replace("voters ", "").replace(",", "")
        if label:
            text = f"{epoch} {label}"
            cells[index] = (
                Cell(f"[{text}]") if index <= node.commit else Cell(f"({text})", "warning")
            )
    return cells


def _wants_more() -> bool:
    click.secho("Press any key to continue, or q to quit.", dim=True, nl=False)
    key = click.getchar()
    click.echo("\r\x1b[K", nl=False)
    return key.lower() != "q"


def show_result(experiment: Experiment, result: Result) -> None:
    """Print an experiment."""
    _print(experiment.title, bold=True)
    _print(result.method)
    click.echo()
    for figure in result.figures:
        _print(figure.title, bold=True)
        _show_rows(figure.text())
    _print(result.conclusion)
    _show_next(experiment)


def _show_next(lesson: Story | Experiment) -> None:
    click.echo(f"\nIn a browser: quorate learn {lesson.name} --open")
    if lesson is not LESSONS[-1]:
        click.echo(f"Next lesson:  quorate learn {LESSONS[LESSONS.index(lesson) + 1].name}")


def _print(text: str, *, bold: bool = False) -> None:
    click.secho(textwrap.fill(text, _columns(), break_on_hyphens=False), bold=bold)


def _columns() -> int:
    return min(shutil.get_terminal_size((_WIDTH_MAX, 0)).columns, _WIDTH_MAX)


def _widths(rows: Rows) -> list[int]:
    columns = zip_longest(*rows, fillvalue=Cell(""))
    return [max(len(cell.text) for cell in column) for column in columns]


def _show_rows(rows: Rows) -> None:
    widths = _widths(rows)
    for row in rows:
        cells = [
            click.style(cell.text, fg=_COLOURS.get(cell.tone)) + " " * (width - len(cell.text))
            for cell, width in zip(row, widths, strict=False)
        ]
        click.echo(f"  {'  '.join(cells)}".rstrip())
    if rows:
        click.echo()
