"""The pictures of experiments: bars, a table, histories and a cycle, each as text and as SVG.

They need no plotting library. Colour is never the only signal: every mark also has a text. Where
there is little room, a figure wraps its labels or takes another shape; it cuts nothing off.
"""

import math
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from itertools import zip_longest
from typing import Literal, NamedTuple, TypeAlias

Tone: TypeAlias = Literal["plain", "good", "bad", "warning"]

WIDTH_PX = 1000
NARROW_PX = 340
_ROOMY_PX = 400
_CHARACTER_PX = 7.8
_TITLE_CHARACTER_PX = 9.4
_LINE_PX = 17
_ROW_PX = 28
_PADDING_PX = 14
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


def narrowed(rows: Rows, room: int) -> list[int]:
    """Widths of columns, in characters, that add up to at most ``room``; words break last."""
    widths, words = _longest(rows, "\n"), _longest(rows, " ")
    while sum(widths) > max(room, len(widths)):
        widest = max(range(len(widths)), key=lambda at: (widths[at] > words[at], widths[at]))
        widths[widest] -= 1
    return widths


def _longest(rows: Rows, separator: str) -> list[int]:
    columns = zip_longest(*rows, fillvalue=Cell(""))
    return [max(len(it) for cell in each for it in cell.text.split(separator)) for each in columns]


def wrap(text: str, characters: float) -> list[str]:
    """The lines of a label."""
    if len(text) <= characters:
        return [text]
    return textwrap.wrap(text, max(1, int(characters)), break_on_hyphens=False)


def _lines(
    x: float, y: float, lines: list[str], style: str = "", anchor: str = "start"
) -> list[str]:
    return [_text(x, y + _LINE_PX * row, line, style, anchor) for row, line in enumerate(lines)]


def _grid(rows: Rows, width: float, *, has_headings: bool) -> tuple[list[str], float]:
    """Cells that wrap, and their height. A row of one cell is a heading over the whole width."""
    full = [row for row in rows if len(row) > 1] or rows
    counts = narrowed(full, _characters(width, len(full[0])))
    needs = [count * _CHARACTER_PX + _PADDING_PX for count in counts]
    widths = [width * need / sum(needs) for need in needs]
    parts, y = [], 0
    for number, row in enumerate(rows):
        is_heading = len(row) < len(counts) or (has_headings and not number)
        rooms = counts if len(row) == len(counts) else [_characters(width, 1) * 7 // 8]
        texts = [wrap(cell.text, room) for cell, room in zip(row, rooms, strict=True)]
        height = _ROW_PX + _LINE_PX * (max(map(len, texts)) - 1)
        for column, (cell, lines) in enumerate(zip(row, texts, strict=True)):
            x = sum(widths[:column])
            if not is_heading:
                length = (widths[column] - 3) * cell.share
                parts.append(_box(x, y, length, height - 3, f"pale {cell.tone}"))
            parts += _lines(x + 6, y + 12, lines, "strong" if is_heading else "")
        y += height
    return parts, y


def _characters(width: float, columns: int) -> int:
    return int((width - columns * _PADDING_PX) / _CHARACTER_PX)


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

    def text(self, columns: int) -> Rows:
        """The figure for a terminal of this width."""
        room = columns - 5 - max(len(bar.label) for bar in self.bars)
        room -= max(len(bar.text) for bar in self.bars)
        longest = min(_BAR_COLUMNS, max(_BAR_COLUMNS // 3, room))
        return [
            [Cell(bar.label), Cell(f"{'#' * self._length(bar, longest)} {bar.text}", bar.tone)]
            for bar in self.bars
        ]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        left = max(len(bar.label) for bar in self.bars) * _CHARACTER_PX + 16
        longest = width - left - max(len(bar.text) for bar in self.bars) * _CHARACTER_PX - 16
        parts, y = [], 0
        for bar in self.bars:
            if longest < width / 4:  # the texts go above the bar
                lines = wrap(f"{bar.label}: {bar.text}", width / _CHARACTER_PX)
                parts += _lines(0, y + 8, lines)
                y += _LINE_PX * len(lines)
                parts.append(_box(0, y + 1, self._length(bar, width), 10, bar.tone))
                y += 20
            else:
                length = self._length(bar, longest)
                parts.append(_text(0, y + 10, bar.label))
                parts.append(_box(left, y, length, 20, bar.tone))
                parts.append(_text(left + length + 8, y + 10, bar.text))
                y += _ROW_PX
        return parts, y


@dataclass(frozen=True)
class Table:
    """Coloured cells under headings."""

    title: str
    headings: Sequence[str]
    rows: Rows

    def _rows(self, room: int) -> tuple[Rows, bool]:
        """The table, or if that is too wide a list for each row; and whether it is the table."""
        rows = [[Cell(heading) for heading in self.headings], *self.rows]
        first, *others = _longest(rows, " ")
        if max(first, min(_longest(rows, "\n")[0], room // 3)) + sum(others) <= room:
            return rows, True
        lists, label = [], Cell("")
        for own, *cells in self.rows:
            label = own if own.text else label
            lists += [[label], *map(list, zip(rows[0][1:], cells, strict=True))]
        return lists, False

    def text(self, columns: int) -> Rows:
        """The figure for a terminal of this width."""
        rows, is_table = self._rows(columns - 2 * len(self.headings))
        return rows if is_table else [row if len(row) == 1 else [Cell(""), *row] for row in rows]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        rows, is_table = self._rows(_characters(width, len(self.headings)))
        return _grid(rows, width, has_headings=is_table)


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

    def text(self, columns: int) -> Rows:
        """The figure for a terminal of this width."""
        rows, room = [], columns - 5 - max(len(span.client) for span in self.spans)
        for client, spans in self._rows(min(66, room)).items():
            line = ""
            for start, length, span in spans:
                text = f" {span.text} WRONG " if span.tone == "bad" else f" {span.text} "
                line = f"{line.ljust(start)}[{text.center(length - 2, '-')}]"
            if len(line) > room:
                return self._listed()
            rows.append([Cell(client), Cell(line)])
        return rows

    def _listed(self) -> Rows:
        """An operation on each row, with its text beside its bar."""
        return [
            [
                Cell(it.client),
                Cell(f"{'.' * 2 * it.start}[{'-' * (2 * (it.end - it.start) - 1)}]"),
                Cell(f"{it.text} WRONG" if it.tone == "bad" else it.text, it.tone),
            ]
            for it in sorted(self.spans, key=lambda span: span.start)
        ]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        if width < _ROOMY_PX:
            return self._upright(width)
        parts, rows, left = [], self._rows(width - 60), 60
        for row, (client, spans) in enumerate(rows.items()):
            y = row * _ROW_PX
            parts.append(_text(0, y + 12, client))
            for start, length, span in spans:
                parts.append(_box(left + start, y, length, 24, f"pale {span.tone}"))
                parts.append(
                    _text(left + start + length / 2, y + 12, _marked(span), anchor="middle")
                )
        return parts, len(rows) * _ROW_PX

    def _upright(self, width: float) -> tuple[list[str], float]:
        """A column for each client, and time from top to bottom."""
        clients = sorted({span.client for span in self.spans})
        pitch = width / len(clients)
        texts = {span: wrap(_marked(span), _characters(pitch, 1)) for span in self.spans}
        unit = max((len(texts[it]) * _LINE_PX + 8) / (it.end - it.start + 0.8) for it in texts)
        parts = [
            _text(pitch * (at + 0.5), 10, f"{it} ↓", "strong", "middle")
            for at, it in enumerate(clients)
        ]
        for span, lines in texts.items():
            x, y = pitch * clients.index(span.client), _ROW_PX + span.start * unit
            height = (span.end - span.start + 0.8) * unit
            parts.append(_box(x, y, pitch - 4, height, f"pale {span.tone}"))
            top = y + (height - _LINE_PX * (len(lines) - 1)) / 2
            parts += _lines(x + pitch / 2 - 2, top, lines, anchor="middle")
        return parts, _ROW_PX + (max(span.end for span in self.spans) + 0.8) * unit


def _marked(span: Span) -> str:
    return f"✗ {span.text}" if span.tone == "bad" else span.text


@dataclass(frozen=True)
class Cycle:
    """States in a ring: for each, the step to the next state and the ways out of the ring."""

    title: str
    legend: str
    states: Sequence[tuple[str, Sequence[Cell]]]

    def text(self, _columns: int) -> Rows:
        """The figure for a terminal."""
        marks = ["+->", *["|  "] * (len(self.states) - 2), "+--"]
        return [
            [Cell(f"{mark} {step}"), *exits]
            for mark, (step, exits) in zip(marks, self.states, strict=True)
        ]

    def svg(self, width: float) -> tuple[list[str], float]:
        """Its elements and its height."""
        if width < _ROOMY_PX:
            rows = [[Cell(self.legend)]]
            for step, exits in self.states:
                rows += [[Cell("●"), cell] for cell in exits] + [[Cell(f"↓ {step}")]]
            return _grid([*rows, [Cell("↺ and again from the top")]], width, has_headings=False)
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


def draw(title: str, figures: Sequence[Figure], columns: int = 1, width: int = WIDTH_PX) -> str:
    """One self-contained SVG image of the figures, row by row."""
    margin = 24 if width >= _ROOMY_PX else 10
    pitch = (width - margin) / columns
    body = []
    top = bottom = float(margin)
    for number, figure in enumerate(figures):
        if number % columns == 0:
            top = bottom
        parts, height = figure.svg(pitch - margin)
        x = margin + number % columns * pitch
        lines = wrap(figure.title, (pitch - margin) / _TITLE_CHARACTER_PX)
        below = top + 13 + _LINE_PX * len(lines)
        body += _lines(x, top + 8, lines, "title")
        body += [f'<g transform="translate({x:.0f} {below:.0f})">', *parts, "</g>"]
        bottom = max(bottom, below + height + 24)
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {bottom:.0f}" '
        f'aria-label="{escape(title)}"><style>{_STYLE}</style>'
        '<marker id="tip" refX="6" refY="3" markerWidth="6" markerHeight="6" orient="auto">'
        '<path d="M0 0L6 3L0 6z" class="plain"/></marker>'
    )
    return "\n".join([head, *body, "</svg>\n"])
