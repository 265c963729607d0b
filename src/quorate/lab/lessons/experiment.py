"""An experiment: a measurement of the real code that ends in one picture and its conclusion."""

from collections.abc import Callable, Sequence
from html import escape
from typing import NamedTuple, TypeAlias

from quorate.errors import InvariantBroken
from quorate.lab.lessons.figures import NARROW_PX, WIDTH_PX, Figure, draw
from quorate.runpage.page import asset

Progress: TypeAlias = Callable[[str], None]
"""Told what is being computed."""


class Result(NamedTuple):
    """What was done, its picture in ``columns`` columns, and what follows from it."""

    method: str
    figures: Sequence[Figure]
    conclusion: str
    columns: int = 1


class Experiment(NamedTuple):
    """A lesson that measures; ``point`` is its id in acceptance.md, if it has one."""

    name: str
    title: str
    run: Callable[[Progress], Result]
    point: str = ""


def confirm(holds: bool, conclusion: str) -> str:
    """Return a conclusion that the measurement supports.

    Raises:
        InvariantBroken: it does not.
    """
    if not holds:
        raise InvariantBroken(f"the experiment contradicts its conclusion: {conclusion}")
    return conclusion


def render_result(experiment: Experiment, result: Result) -> str:
    """A self-contained HTML page, with the picture in two shapes, of which one is shown."""
    title = escape(experiment.title)
    return f"""<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{title}</title><link rel="icon" href="data:,">
<style>{asset("theme.css")}
main {{ max-width: {WIDTH_PX}px; margin: 0 auto; padding: 24px; font-size: 16px }}
main h1 {{ font-size: 22px; white-space: normal }}
main p {{ margin: 14px 0 }}
svg {{ border: 1px solid var(--rule); border-radius: 8px }}
#narrow {{ display: none; max-width: {NARROW_PX * 4 // 3}px }}
@media (max-width: 820px) {{
  main {{ padding: 10px }} #wide {{ display: none }} #narrow {{ display: block }}
}}
</style>
<main><h1>{title}</h1>
<p>{escape(result.method)}</p>
<div id="wide">{draw(experiment.title, result.figures, result.columns)}</div>
<div id="narrow">{draw(experiment.title, result.figures, 1, NARROW_PX)}</div>
<p id="conclusion">{escape(result.conclusion)}</p>
<p>Run it again with <code>quorate learn {experiment.name}</code>, or break a cluster by hand with
<code>quorate learn play</code>.</p></main></html>
"""
