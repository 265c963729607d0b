"""Plain-text tables, coloured only on a terminal.

Cells are never truncated or wrapped, so that ``grep`` finds them.
"""

import os
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

import click

from quorate.printable import printable

_GAP = "  "


class Painted(NamedTuple):
    """A cell with a ``click.style`` colour."""

    text: str
    colour: str


Cell = str | Painted


def print_table(
    headings: Sequence[str], rows: Iterable[Sequence[Cell]], right: Collection[str] = ()
) -> None:
    """Print the lines of ``format_table``."""
    click.echo("\n".join(format_table(headings, rows, right)))


def format_table(
    headings: Sequence[str], rows: Iterable[Sequence[Cell]], right: Collection[str] = ()
) -> Iterator[str]:
    """The lines of columns under headings.

    Args:
        headings: of all columns.
        rows: cells; a row may be shorter.
        right: headings of columns that hold numbers.
    """
    lines = [[_painted(cell) for cell in row] for row in (headings, *rows)]
    widths = [
        max(len(line[column].text) for line in lines if column < len(line))
        for column in range(len(headings))
    ]
    for line in lines:
        cells = []
        for cell, heading, width in zip(line, headings, widths, strict=False):
            text = cell.text.rjust(width) if heading in right else cell.text.ljust(width)
            cells.append(click.style(text, fg=cell.colour) if cell.colour else text)
        yield _GAP.join(cells).rstrip()


def _painted(cell: Cell) -> Painted:
    text, colour = cell if isinstance(cell, Painted) else (cell, "")
    return Painted(printable(text), "" if os.environ.get("NO_COLOR") else colour)
