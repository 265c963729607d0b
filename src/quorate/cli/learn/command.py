"""``quorate learn``: runs a lesson or the playground, in the terminal or for a page.

Exit codes: 0 done; 1 the run contradicts the lesson, which is a bug; 2 usage error.
"""

import sys
import tempfile
import webbrowser
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.live import Live
from quorate.cli.common.options import FILE
from quorate.cli.learn import terminal
from quorate.cli.learn.prompt import Prompt
from quorate.compiling.sources import reexec_with_sources
from quorate.errors import UsageError
from quorate.lab.lessons.catalogue import LESSONS, lesson_named
from quorate.lab.lessons.experiment import render_result
from quorate.lab.lessons.figures import draw
from quorate.lab.lessons.playground import NODES_MAX
from quorate.lab.lessons.story import Story, tell
from quorate.lab.lessons.words import TITLES
from quorate.runpage.page import render


def _complete(_context: click.Context, _parameter: click.Parameter, prefix: str) -> list[str]:
    names = ("play", *(lesson.name for lesson in LESSONS))
    return [name for name in names if name.startswith(prefix)]


@click.command("learn")
@click.argument("words", nargs=-1, metavar="[LESSON | play]", shell_complete=_complete)
@click.option("--open", "opens", is_flag=True, help="Show the lesson in a browser.")
@click.option("--html", type=FILE, help="Write the lesson or your run as one page.")
@click.option("--svg", type=FILE, help="Write an experiment's picture.")
@click.option("--no-pause", is_flag=True, help="Print a story without waiting for keys.")
@click.option("--engine", type=click.Choice(list(TITLES)), help="With play: raft unless you say.")
@click.option(
    "--nodes", type=int, metavar="N", help=f"With play: 1 to {NODES_MAX}; 3 unless you say."
)
@click.option("--seed", type=int, metavar="N", help="With play: decides the election timeouts.")
@click.option("--story", metavar="NAME", help="With play: take over this story.")
@click.option(
    "--step", type=int, metavar="N", help="With --story: after this step; else the first."
)
@click.option("--without", metavar="RULE", help="With play: switch off a rule; `rules` lists them.")
def command(
    words: tuple[str, ...],
    opens: bool,
    html: Path | None,
    svg: Path | None,
    no_pause: bool,
    **choices: Any,
) -> None:
    """Learn how consensus works from simulated runs of quorate's own code.

    A story narrates a run step by step, then shows what breaks without its rule. An experiment
    measures a result of the theory and draws one picture. With `play`, you kill the nodes, cut the
    links and write the values yourself; commands may come from a pipe. There, `tasks` asks you to
    break Raft with one rule off at a time. None needs a cluster.

    \b
    quorate learn                    list the lessons
    quorate learn why                why consensus is needed
    quorate learn election           step through a story
    quorate learn figure-8 --open    watch one in a browser
    quorate learn play               try it yourself
    quorate learn play --story figure-8 --step 4
    """  # noqa: D301 - click's marker
    choices = {name: value for name, value in choices.items() if value is not None}
    if words[:1] == ("play",):
        if svg or words[1:]:
            raise UsageError("play takes --story NAME to begin in a story, and --html for a page")
        _play(choices, html, opens=opens)
        return
    if choices:
        raise UsageError(f"--{next(iter(choices))} is an option of `quorate learn play`")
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
        _show_page(page, html, lesson.name, opens=opens)


def _play(choices: dict[str, Any], html: Path | None, *, opens: bool) -> None:
    if "story" in choices and choices.keys() & {"engine", "nodes"}:
        raise UsageError("a story has its own engine and nodes; leave out --engine and --nodes")
    reexec_with_sources()
    prompt = Prompt(choices)
    if html:  # refuse a bad path before the run, not after it
        html.parent.mkdir(parents=True, exist_ok=True)
        html.touch()
    try:
        prompt.run()
    finally:
        if html or opens:
            _show_page(prompt.page(), html, "play", opens=opens)


def _show_page(page: str, html: Path | None, name: str, *, opens: bool) -> None:
    path = html or Path(tempfile.mkdtemp(prefix="quorate-learn-"), f"{name}.html")
    _write(path, page)
    if opens and not webbrowser.open(path.resolve().as_uri()):
        click.echo("quorate: found no browser; open the file yourself", err=True)


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    click.echo(f"wrote {path}")
