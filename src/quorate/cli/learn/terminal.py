"""Lessons as text: a story with the nodes and logs at each step, an experiment with its figures."""

from __future__ import annotations

import shutil
import textwrap
from itertools import zip_longest

import click

from quorate.learn.catalogue import EXPERIMENTS, LESSONS, STORIES
from quorate.learn.experiment import Experiment, Result
from quorate.learn.figures import Cell, Rows
from quorate.learn.story import Moment, Narration, Story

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
    _print(
        f"In the logs, [2 x=1] is an entry of {epoch} 2 that the node knows to be committed, and "
        "(2 x=1) one that it does not. [1 123] names the voters. A * marks what has changed."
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
    before: Rows = []
    for number, moment in enumerate(run.moments, 1):
        _print(f"{number}/{len(run.moments)}  {moment.what}", bold=True)
        _print(moment.why)
        click.echo()
        rows = _node_rows(moment, run.labels)
        indexes = range(1, 1 + max(len(node.log) for node in moment.nodes))
        headings = [f"{moment.at_us / 1e6:.3f} s", "role", epoch, "vote"]
        headings += [f"entry {index}" for index in indexes]
        marked = [
            [Cell(f"node {node.id} {' ' if row == old else '*'}"), *row]
            for node, row, old in zip(moment.nodes, rows, before or rows, strict=True)
        ]
        table = [list(map(Cell, headings)), *marked]
        while sum(width + 2 for width in _widths(table)) > _columns() and len(table[0]) > 6:
            table = [row[:4] + row[5:] for row in table]  # the oldest entry matters least
        _show_rows(table)
        requests = []
        for request in moment.requests:
            outcome = "waiting" if request.is_waiting else request.answer or "outcome unknown"
            requests.append([Cell(f"client at node {request.node}: {request.text} -> {outcome}")])
        _show_rows(requests)
        before = rows
        if pauses and not _wants_more():
            return False
    return True


def _node_rows(moment: Moment, labels: dict[tuple[int, int], str]) -> Rows:
    rows = []
    for node in moment.nodes:
        role = f"{node.role}, paused" if node.is_paused else node.role
        row = [Cell(role, "good" if role == "leader" else "bad" if role == "down" else "plain")]
        row += [Cell(str(node.epoch)), Cell(str(node.vote or "-"))]
        for index, epoch in enumerate(node.log, 1):
            label = labels[index, epoch] or "no-op"
            text = f"{epoch} {label.replace('voters ', '').replace(',', '')}"
            is_committed = index <= node.commit
            row.append(Cell(f"[{text}]") if is_committed else Cell(f"({text})", "warning"))
        rows.append(row)
    return rows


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
