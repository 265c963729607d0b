"""``quorate learn``: runs a lesson, and shows it in the terminal or as a page.

Exit codes: 0 done; 1 the run contradicts the lesson, which is a bug; 2 usage error.
"""

from __future__ import annotations

import sys
import tempfile
import webbrowser
from pathlib import Path

import click

from quorate.cli.learn import terminal
from quorate.cli.live import Live
from quorate.cli.options import FILE
from quorate.compiling.sources import reexec_with_sources
from quorate.errors import UsageError
from quorate.learn.catalogue import LESSONS, lesson_named
from quorate.learn.experiment import render_result
from quorate.learn.figures import draw
from quorate.learn.story import Story, tell
from quorate.runpage.page import render


def _complete(_context: click.Context, _parameter: click.Parameter, prefix: str) -> list[str]:
    return [lesson.name for lesson in LESSONS if lesson.name.startswith(prefix)]


@click.command("learn")
@click.argument("words", nargs=-1, metavar="[LESSON]", shell_complete=_complete)
@click.option("--open", "opens", is_flag=True, help="Show the lesson in a browser.")
@click.option("--html", type=FILE, help="Write the lesson as one self-contained page.")
@click.option("--svg", type=FILE, help="Write an experiment's picture.")
@click.option("--no-pause", is_flag=True, help="Print a story without waiting for keys.")
def command(
    words: tuple[str, ...], opens: bool, html: Path | None, svg: Path | None, no_pause: bool
) -> None:
    """Learn how consensus works from simulated runs of quorate's own code.

    A story narrates a run in ten steps, then shows what breaks without its rule. An experiment
    measures a result of the theory and draws one picture. Neither needs a cluster.

    \b
    quorate learn                      list the lessons
    quorate learn election             step through a story in the terminal
    quorate learn figure-8 --open      watch one in a browser
    """  # noqa: D301 - click's marker
    is_printed = not (opens or html or svg)
    if not words:
        if not is_printed:
            raise UsageError("name a lesson, such as election; `quorate learn` lists all")
        terminal.show_lessons()
        return
    lesson = lesson_named(" ".join(words))
    reexec_with_sources()  # mutants cannot patch compiled modules
    if isinstance(lesson, Story):
        if svg:
            raise UsageError(f"{lesson.name} is a story and has no single picture; use --html")
        real, broken = tell(lesson)
        if is_printed:
            pauses = not no_pause and sys.stdin.isatty() and sys.stdout.isatty()
            terminal.show_story(lesson, real, broken, pauses=pauses)
            return
        page = render(real.writer, broken.writer)
    else:
        with Live() as line:
            result = lesson.run(line.show)
        if is_printed:
            terminal.show_result(lesson, result)
            return
        if svg:
            _write(svg, draw(lesson.title, result.figures, result.columns))
        page = render_result(lesson, result)
    if html or opens:
        path = html or Path(tempfile.mkdtemp(prefix="quorate-learn-"), f"{lesson.name}.html")
        _write(path, page)
        if opens and not webbrowser.open(path.resolve().as_uri()):
            click.echo("quorate: found no browser; open the file yourself", err=True)


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    click.echo(f"wrote {path}")
