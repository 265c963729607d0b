"""The pictures of experiments: bars, a table, histories and a cycle, each as text and as SVG.

They need no plotting library. Colour is never the only signal: every mark also has a text.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from typing import Literal, NamedTuple, TypeAlias

Tone: TypeAlias = Literal["plain", "good", "bad", "warning"]

WIDTH_PX = 1000
_MARGIN_PX = 24
_CHARACTER_PX = 7.4
_ROW_PX = 28
_BAR_COLUMNS = 30
_STYLE = """
svg { --paper: #fff; --text: #1c1e24; --plain: #7d8796; --good: #0072b2; --bad: #d55e00;
  --warning: #e0b000; background: var(--paper); font: 13px system-ui, sans-serif }
@media (prefers-color-scheme: dark) {
  svg { --paper: #16181d; --text: #e6e8ec; --good: #56b4e9; --bad: #f07f3c } }
text { fill: var(--text); dominant-baseline: central }
.title { font-size: 15px; font-weight: 600 } .strong { font-weight: 600 }
.plain { fill: var(--plain) } .good { fill: var(--good) } .bad { fill: var(--bad) }
.warning { fill: var(--warning) } .pale { fill-opacity: .3 } .pale.plain { fill-opacity: .12 }
line { stroke: var(--plain); stroke-width: 1.5; marker-end: url(#tip) }
"""


class Cell(NamedTuple):
    """A text, its colour, and how much of a table's cell the colour fills, as a bar."""

    text: str
    tone: Tone = "plain"
    share: float = 1


Rows: TypeAlias = list[list[Cell]]
"""A figure for the terminal; the caller aligns the columns."""


def _text(x: float, y: float, text: str, style: str = "", anchor: str = "start") -> str:
    place = f'x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}"'
    return f'<text {place} class="{style}">{escape(text)}</text>'


def _box(x: float, y: float, width: float, height: float, style: str) -> str:
    size = f'width="{width:.0f}" height="{height:.0f}"'
    return f'<rect x="{x:.0f}" y="{y:.0f}" {size} rx="3" class="{style}"/>'


class Bar(NamedTuple):
    """One bar, with ``text`` at its end."""

    label: str
    value: float
    text: str
    tone: Tone = "good"


@dataclass(frozen=True)
class Bars:
    """Horizontal bars on a linear scale from zero."""

    title: str
    bars: Sequence[Bar]

    def _length(self, bar: Bar, longest: float) -> int:
        return math.ceil(longest * bar.value / (max(each.value for each in self.bars) or 1))

    def text(self) -> Rows:
        """The figure for a terminal."""
        return [
            [
                Cell(bar.label),
                Cell(f"{'#' * self._length(bar, _BAR_COLUMNS)} {bar.text}", bar.tone),
            ]
            for bar in self.bars
        ]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        left = max(len(bar.label) for bar in self.bars) * _CHARACTER_PX + 16
        longest = width - left - max(len(bar.text) for bar in self.bars) * _CHARACTER_PX - 16
        parts = []
        for row, bar in enumerate(self.bars):
            y, length = row * _ROW_PX, self._length(bar, longest)
            parts.append(_text(0, y + 10, bar.label))
            parts.append(_box(left, y, length, 20, bar.tone))
            parts.append(_text(left + length + 8, y + 10, bar.text))
        return parts, len(self.bars) * _ROW_PX


@dataclass(frozen=True)
class Table:
    """Coloured cells under headings."""

    title: str
    headings: Sequence[str]
    rows: Rows

    def text(self) -> Rows:
        """The figure for a terminal."""
        return [[Cell(heading) for heading in self.headings], *self.rows]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        rows = self.text()
        needs = [max(len(cell.text) for cell in column) + 4 for column in zip(*rows, strict=True)]
        widths = [width * need / sum(needs) for need in needs]
        parts = []
        for number, row in enumerate(rows):
            for column, cell in enumerate(row):
                x, y = sum(widths[:column]), number * _ROW_PX
                if number:
                    length = (widths[column] - 3) * cell.share
                    parts.append(_box(x, y, length, _ROW_PX - 3, f"pale {cell.tone}"))
                parts.append(_text(x + 8, y + 12, cell.text, "" if number else "strong"))
        return parts, len(rows) * _ROW_PX


class Span(NamedTuple):
    """An operation of a client, from its call to its return, by position in the history."""

    client: str
    start: int
    end: int
    text: str
    tone: Tone


@dataclass(frozen=True)
class Timeline:
    """A history: one row per client, time from left to right."""

    title: str
    spans: Sequence[Span]

    def _rows(self, width: float) -> dict[str, list[tuple[int, int, Span]]]:
        """Each client's operations, with their offset and length."""
        unit = width / (max(span.end for span in self.spans) + 0.8)
        rows: dict[str, list[tuple[int, int, Span]]] = {}
        for span in sorted(self.spans):
            length = int((span.end - span.start + 0.8) * unit)
            rows.setdefault(span.client, []).append((int(span.start * unit), length, span))
        return rows

    def text(self) -> Rows:
        """The figure for a terminal."""
        rows = []
        for client, spans in self._rows(66).items():
            line = ""
            for start, length, span in spans:
                text = f" {span.text} WRONG " if span.tone == "bad" else f" {span.text} "
                line = f"{line.ljust(start)}[{text.center(length - 2, '-')}]"
            rows.append([Cell(client), Cell(line)])
        return rows

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        parts, rows, left = [], self._rows(width - 60), 60
        for row, (client, spans) in enumerate(rows.items()):
            y = row * _ROW_PX
            parts.append(_text(0, y + 12, client))
            for start, length, span in spans:
                text = f"✗ {span.text}" if span.tone == "bad" else span.text
                parts.append(_box(left + start, y, length, 24, f"pale {span.tone}"))
                parts.append(_text(left + start + length / 2, y + 12, text, anchor="middle"))
        return parts, len(rows) * _ROW_PX


@dataclass(frozen=True)
class Cycle:
    """States in a ring: for each, the step to the next state and the ways out of the ring."""

    title: str
    legend: str
    states: Sequence[tuple[str, Sequence[Cell]]]

    def text(self) -> Rows:
        """The figure for a terminal."""
        marks = ["+->", *["|  "] * (len(self.states) - 2), "+--"]
        return [
            [Cell(f"{mark} {step}"), *exits]
            for mark, (step, exits) in zip(marks, self.states, strict=True)
        ]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        radius, middle = 250, 310

        def at(place: float, out_x: float = 0, out_y: float = 0) -> tuple[float, float]:
            angle = 2 * math.pi * place / len(self.states)
            x, y = (radius + 50 + out_x) * math.sin(angle), (radius + out_y) * math.cos(angle)
            return width / 2 + x, middle - y

        parts = [
            _text(width / 2, middle - 30 + 20 * row, line, anchor="middle")
            for row, line in enumerate(textwrap.wrap(self.legend, 40))
        ]
        for place, (step, exits) in enumerate(self.states):
            (x, y), (x1, y1), (x2, y2) = at(place), at(place + 0.14), at(place + 0.86)
            parts.append(f'<circle cx="{x:.0f}" cy="{y:.0f}" r="9" class="plain"/>')
            parts.append(f'<line x1="{x1:.0f}" y1="{y1:.0f}" x2="{x2:.0f}" y2="{y2:.0f}"/>')
            parts.append(_text(*at(place + 0.5, -64, -26), step, anchor="middle"))
            x, y = at(place, 96, 40)
            for row, cell in enumerate(exits):
                top = y - 10 * len(exits) + 20 * row
                parts.append(_box(x - 70, top, 140, 18, f"pale {cell.tone}"))
                parts.append(_text(x, top + 9, cell.text, anchor="middle"))
        return parts, 2 * middle


Figure: TypeAlias = Bars | Table | Timeline | Cycle


def draw(title: str, figures: Sequence[Figure], columns: int = 1) -> str:
    """One self-contained SVG image of the figures, row by row."""
    pitch = (WIDTH_PX - _MARGIN_PX) / columns
    body = []
    top = bottom = float(_MARGIN_PX)
    for number, figure in enumerate(figures):
        if number % columns == 0:
            top = bottom
        parts, height = figure.svg(pitch - _MARGIN_PX)
        x = _MARGIN_PX + number % columns * pitch
        body.append(_text(x, top + 8, figure.title, "title"))
        body += [f'<g transform="translate({x:.0f} {top + 30:.0f})">', *parts, "</g>"]
        bottom = max(bottom, top + 30 + height + _MARGIN_PX)
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH_PX} {bottom:.0f}" '
        f'aria-label="{escape(title)}"><style>{_STYLE}</style>'
        '<marker id="tip" refX="6" refY="3" markerWidth="6" markerHeight="6" orient="auto">'
        '<path d="M0 0L6 3L0 6z" class="plain"/></marker>'
    )
    return "\n".join([head, *body, "</svg>\n"])
