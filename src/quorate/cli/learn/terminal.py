"""Lessons as text: a story with the nodes and logs at each step, an experiment with its figures."""

import click

from quorate.cli.learn.layout import NodeTable, columns, legend, show_rows, show_text
from quorate.lab.lessons.catalogue import EXPERIMENTS, LESSONS, STORIES
from quorate.lab.lessons.experiment import Experiment, Result
from quorate.lab.lessons.figures import Cell
from quorate.lab.lessons.story import Narration, Story
from quorate.lab.lessons.words import in_words_of


def show_lessons() -> None:
    """List the lessons."""
    for heading, lessons in (
        ("First", LESSONS[:1]),
        ("Stories: a narrated run, then what breaks without its rule", STORIES),
        ("Experiments: a measurement and its picture", EXPERIMENTS[1:]),
    ):
        show_text(heading, bold=True)
        show_rows([[Cell(each.name, "good"), Cell(each.title)] for each in lessons])
    show_text(
        f"Start with `quorate learn {LESSONS[0].name}`; add --open to see a lesson in a browser.\n"
        "`quorate learn play` gives you a cluster to break by hand."
    )


def show_story(story: Story, real: Narration, broken: Narration, *, pauses: bool) -> None:
    """Print both runs of a story; with ``pauses``, wait for a key after each step."""
    engine = story.scenario.engine
    show_text(story.title, bold=True)
    show_text(legend(engine, has_groups=story.scenario.groups > 1))
    click.echo()
    if shown := _show_run(real, engine, pauses=pauses):
        _show_next(story, shown)
        return
    show_text(f"What breaks without this rule: {story.mutant.removes}", bold=True)
    show_text(f"The next run uses the mutant {story.mutant.name}.")
    click.echo()
    if shown := _show_run(broken, engine, pauses=pauses):
        _show_next(story, len(real.moments) + shown)
        return
    assert broken.violation is not None
    violated = broken.violation.property
    show_text(f'The simulator reports a violation of "{violated.name}":', bold=True)
    show_text(in_words_of(engine, violated.claim))
    click.echo()
    _show_next(story)


def _show_run(run: Narration, engine: str, *, pauses: bool) -> int:
    """Return the step at which the reader quits, or 0."""
    table = NodeTable(engine)
    for number, moment in enumerate(run.moments, 1):
        show_text(f"{number}/{len(run.moments)}  {moment.what}", bold=True)
        show_text(moment.why)
        click.echo()
        table.show(moment, run.labels)
        show_rows([[Cell(f"{it.who}: {it.text} -> {it.outcome}")] for it in moment.requests])
        if pauses and not _wants_more():
            return number
    return 0


def _wants_more() -> bool:
    click.secho("Press any key to continue, or q to quit.", dim=True, nl=False)
    key = click.getchar()
    click.echo("\r\x1b[K", nl=False)
    return key.lower() != "q"


def show_result(experiment: Experiment, result: Result) -> None:
    """Print an experiment."""
    show_text(experiment.title, bold=True)
    show_text(result.method)
    click.echo()
    for figure in result.figures:
        show_text(figure.title, bold=True)
        show_rows(figure.text(columns()))
    show_text(result.conclusion)
    click.echo()
    _show_next(experiment)


def _show_next(lesson: Story | Experiment, step: int = 0) -> None:
    """Say how to go on; ``step`` is where the reader has left a story."""
    ways = {"Try it yourself": "play"}
    if isinstance(lesson, Story):
        heading = "Take over here" if step else "Take over at any step"
        ways = {heading: f"play --story {lesson.name} --step {step or 1}"}
    ways["In a browser"] = f"{lesson.name} --open"
    if lesson is not LESSONS[-1]:
        ways["Next lesson"] = LESSONS[LESSONS.index(lesson) + 1].name
    for heading, arguments in ways.items():
        click.echo(f"{heading}:\n  quorate learn {arguments}")
