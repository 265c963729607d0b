"""Paragraphs and tables that fit the terminal, and the table of a cluster's nodes."""

import re
import shutil
import textwrap
from collections.abc import Sequence
from itertools import zip_longest

import click

from quorate.lab.lessons.figures import Cell, Rows, Tone, narrowed, wrap
from quorate.lab.lessons.run_state import Node, node_name
from quorate.lab.lessons.story import Moment
from quorate.lab.lessons.words import word, zxid_of
from quorate.runpage.writer import GROUP_STRIDE

_WIDTH_MAX = 100
_COLOURS = {"good": "cyan", "bad": "red", "warning": "yellow"}
_LABEL_CHARACTERS_MAX = 24
_ENTRIES_MAX = 12
_ENTRIES_MIN = 3  # if fewer fit beside the roles, the logs get a table of their own


def columns() -> int:
    """How wide the output may be."""
    return max(30, min(shutil.get_terminal_size((_WIDTH_MAX, 0)).columns, _WIDTH_MAX))


def show_text(text: str, *, bold: bool = False, indent: str = "") -> None:
    """Print each line of a text as a paragraph."""
    for line in text.splitlines():
        wrapped = textwrap.fill(
            line, columns(), initial_indent=indent, subsequent_indent=indent, break_on_hyphens=False
        )
        click.secho(wrapped, bold=bold)


def show_rows(rows: Rows) -> None:
    """Print a table, and wrap its cells if it is too wide. A row of one cell takes all columns."""
    full = [row for row in rows if len(row) > 1]
    widths = narrowed(full, columns() - 2 * len(_widths(full)))
    for row in rows:
        rooms = widths if len(row) > 1 else [columns() - 2]
        wrapped = [wrap(cell.text, room) for cell, room in zip(row, rooms, strict=False)]
        for texts in zip_longest(*wrapped, fillvalue=""):
            cells = [
                (text and click.style(text, fg=_COLOURS.get(cell.tone))) + " " * (room - len(text))
                for text, cell, room in zip(texts, row, rooms, strict=False)
            ]
            click.echo(f"  {'  '.join(cells)}".rstrip())
    if rows:
        click.echo()


def _widths(rows: Rows) -> list[int]:
    table = zip_longest(*rows, fillvalue=Cell(""))
    return [max(len(cell.text) for cell in column) for column in table]


def fits(rows: Rows) -> bool:
    """Whether a table needs no wrapping."""
    return sum(width + 2 for width in _widths(rows)) <= columns()


def legend(engine: str, *, has_groups: bool) -> str:
    """How to read the table of nodes."""
    entry, more = "2 x=1", "[1 123] names the voters."
    what = f"an entry of {word(engine, 'epoch')} 2"
    if engine == "paxos":
        what = "a value, first proposed in ballot 2,"
    elif engine == "zab":
        entry, more, what = "2:4 x=1", "[1:1 123] names the voters.", "the proposal with zxid 2:4"
    if has_groups:
        entry = "2 prepare tx1"
        more = "Only the entries of transfers are shown; multi is a transfer within one group."
    return (
        f"In the logs, [{entry}] is {what} that the node knows to be {word(engine, 'committed')}, "
        f"and ({entry}) one that it does not. {more} A * marks what has changed."
    )


class NodeTable:
    """Prints the nodes and their logs, and marks those that have changed since the last time."""

    def __init__(self, engine: str) -> None:
        self._engine = engine
        self._before: dict[int, list[Cell]] = {}

    def show(self, moment: Moment, labels: dict[tuple[int, ...], str]) -> None:
        """Print every group; ``labels`` is that of ``RunState``."""
        for group in moment.holdings or [0]:
            if group:
                click.echo(f"  Group {group} holds {moment.holdings[group]}")
            nodes = [node for node in moment.nodes if node.id // GROUP_STRIDE == group]
            self._show_group(moment, nodes, [self._entries(node, labels) for node in nodes])

    def _show_group(
        self, moment: Moment, nodes: Sequence[Node], logs: list[dict[int, Cell]]
    ) -> None:
        indexes = sorted({index for log in logs for index in log})[-_ENTRIES_MAX:]
        facts = moment.standings[nodes[0].id].facts
        states = [[*map(Cell, (f"{moment.at_us / 1e6:.3f} s", "role", *facts))]]
        entries = [[Cell(f"{word(self._engine, 'entry')} {index}") for index in indexes]]
        for node, log in zip(nodes, logs, strict=True):
            role, facts = moment.standings[node.id]
            tone: Tone = "good" if node.role == "leader" else "bad" if role == "down" else "plain"
            row = [Cell(f"{role}, paused" if node.is_paused else role, tone)]
            row += map(Cell, facts.values())
            mark = " " if self._before.get(node.id) in (None, [*row, *log.values()]) else "*"
            self._before[node.id] = [*row, *log.values()]
            states.append([Cell(f"node {node_name(node.id)} {mark}"), *row])
            entries.append([log.get(index, Cell("")) for index in indexes])
        table, count = _with_newest(states, entries)
        if count < min(len(indexes), _ENTRIES_MIN):
            show_rows(states)
            names = [[Cell("")], *([Cell(f"node {node_name(node.id)}")] for node in nodes)]
            table, _ = _with_newest(names, entries)
        show_rows(table)

    def _entries(self, node: Node, labels: dict[tuple[int, ...], str]) -> dict[int, Cell]:
        """A node's log by index; in a group, only the steps of transactions."""
        cells, group = {}, node.id // GROUP_STRIDE
        for index, epoch in enumerate(node.log, 1):
            if group:
                label = " ".join(re.findall(r"\w+ tx\d+|multi", labels[index, epoch, group]))
            else:
                label = (labels[index, epoch] or "no-op").replace("voters ", "").replace(",", "")
            if len(label) > _LABEL_CHARACTERS_MAX:
                label = f"{label[: _LABEL_CHARACTERS_MAX - 3]}..."
            if label:
                text = f"{zxid_of(node.log, index) if self._engine == 'zab' else epoch} {label}"
                is_committed = index <= node.commit
                cells[index] = Cell(f"[{text}]") if is_committed else Cell(f"({text})", "warning")
        return cells


def _with_newest(left: Rows, entries: Rows) -> tuple[Rows, int]:
    """A table with as many of the newest entries as fit, and their number."""
    for first in range(len(entries[0])):
        table = [row + more[first:] for row, more in zip(left, entries, strict=True)]
        if fits(table):
            return table, len(entries[0]) - first
    return left, 0
