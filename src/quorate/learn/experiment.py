"""An experiment: a measurement of the real code that ends in one picture and its conclusion."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from html import escape
from typing import NamedTuple, TypeAlias

from quorate.errors import InvariantBroken
from quorate.learn.figures import WIDTH_PX, Figure, draw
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
    """A lesson that measures; ``point`` is its id in docs/acceptance.md, if it has one."""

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
    """A self-contained HTML page."""
    title = escape(experiment.title)
    return f"""<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{title}</title><link rel="icon" href="data:,">
<style>{asset("theme.css")}
main {{ max-width: {WIDTH_PX}px; margin: 0 auto; padding: 24px; font-size: 16px }}
main h1 {{ font-size: 22px; white-space: normal }}
main p {{ margin: 14px 0 }}
svg {{ border: 1px solid var(--rule); border-radius: 8px }}
</style>
<main><h1>{title}</h1>
<p>{escape(result.method)}</p>
{draw(experiment.title, result.figures, result.columns)}
<p id="conclusion">{escape(result.conclusion)}</p>
<p><code>quorate learn {experiment.name}</code></p></main></html>
"""
