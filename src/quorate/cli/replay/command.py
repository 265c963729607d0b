"""``quorate replay``: options, progress and the report."""

import re
from bdb import BdbQuit
from dataclasses import asdict, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import click

from quorate.cli.common.columns import Painted, print_table
from quorate.cli.common.live import Live
from quorate.cli.common.options import FILE, json_option, print_json
from quorate.cli.replay.page import PageObserver, first_shown_us
from quorate.cli.replay.text import Trace, date, describe_failure
from quorate.compiling import sources
from quorate.errors import UsageError
from quorate.migration.released_classes import find_for_offered
from quorate.node.objects.kept_code import KeptClasses
from quorate.node.settings.units import parse_duration_ms
from quorate.objects.loading import load_classes
from quorate.printable import printable
from quorate.recording.objects import Classes
from quorate.recording.playback import Outcome, Playback, ended_us, select
from quorate.recording.ring import code_checksum
from quorate.runpage.page import write_page

_NEVER_US = 1 << 62
_PROGRESS_STEPS = 10_000


def _parse_date_us(text: str) -> int:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise UsageError(f"{text!r} is not a date such as '2026-03-01 14:05:30'") from None
    return round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1e6)


def _parse_step(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"([0-9]+):([1-9][0-9]*)", text)
    if found is None:
        raise UsageError(f"{text!r} is not a step such as 2:1500; --trace lists them")
    return int(found[1]), int(found[2])


@click.command("replay")
@click.argument(
    "directories", metavar="DIR...", nargs=-1, required=True, type=click.Path(path_type=Path)
)
@click.option(
    "--html",
    metavar="FILE",
    type=FILE,
    help="Write a page that shows the latest part of the run.",
)
@click.option(
    "--last",
    "last_ms",
    metavar="TIME",
    type=parse_duration_ms,
    help="Show only this much, such as 30s; start at the checkpoint before it.",
)
@click.option(
    "--until",
    "until_us",
    metavar="DATE",
    type=_parse_date_us,
    help="Stop at this date and time; UTC unless it has an offset.",
)
@click.option("--trace", is_flag=True, help="Print every input and its effects.")
@click.option(
    "--break-at",
    metavar="NODE:STEP",
    type=_parse_step,
    help="Start the Python debugger before this step of the trace.",
)
@click.option(
    "--show-data",
    is_flag=True,
    help="Include paths, values, addresses, session passwords and the messages of exceptions.",
)
@click.option(
    "--objects",
    metavar="MODULE:CLASS,...",
    multiple=True,
    help="The replicated classes that the nodes ran with.",
)
@click.option(
    "--data",
    metavar="DIR",
    multiple=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="A node's data directory, for the code of the classes that it keeps; only read.",
)
@json_option
def command(
    directories: tuple[Path, ...],
    html: Path | None,
    last_ms: int | None,
    until_us: int | None,
    trace: bool,
    break_at: tuple[int, int] | None,
    show_data: bool,
    objects: tuple[str, ...],
    data: tuple[Path, ...],
    as_json: bool,
) -> None:
    """Run recorded nodes again, offline, and check that they reach the same states.

    Each DIR is the directory of one node's "quorate serve --record DIR". The output leaves out
    clients' data; the directories themselves are as confidential as data directories.

    Exit codes: 0 the replay matches; 1 it differs, or a step raised an exception; 2 bad input.
    """
    if as_json and trace:
        raise UsageError("--json and --trace both use standard output; give one of them")
    for path in directories:
        if path.is_file():
            raise UsageError(f"{path} is not a directory; for a scenario: quorate simulate replay")
    sources.reexec_with_sources()
    last_us = None if last_ms is None else last_ms * 1000
    until_us = _NEVER_US if until_us is None else until_us
    spans = select(directories, last_us, until_us)
    for release in {
        span[0].header.release for span in spans if span[0].header.code != code_checksum()
    }:
        message = f"recorded with other sources (quorate {printable(release)})"
        click.echo(f"quorate: {message}; the replay may differ", err=True)
    kept = [KeptClasses(path, is_program=False).find for path in data]
    offered = load_classes(",".join(objects))
    classes = Classes(offered, [*kept, partial(find_for_offered, offered)])
    playback = Playback(spans, ended_us(spans, until_us), classes)
    playback.break_at = break_at or (0, 0)
    since_us = 0 if last_us is None else playback.until_us - last_us
    if trace:
        playback.observers.append(Trace(since_us, shows_data=show_data))
    if html is not None:
        page = PageObserver(playback, max(since_us, first_shown_us(playback)), shows_data=show_data)
        playback.observers.append(page)
    _run(playback, quiet=trace or break_at is not None)
    outcomes = sorted(playback.outcomes, key=lambda outcome: outcome.node_id)
    (_print_json if as_json else _print_table)(outcomes, show_data)
    if html is not None:
        write_page(html, page.finish())
        click.echo(f"{html} shows the run from {date(page.since_us)}", err=as_json)
    raise SystemExit(int(any(outcome.failure is not None for outcome in outcomes)))


def _run(playback: Playback, *, quiet: bool) -> None:
    with Live(quiet=quiet) as line:
        try:
            for count, time_us in enumerate(playback.run()):
                if count % _PROGRESS_STEPS == 0:
                    left = (playback.until_us - time_us) / 1e6
                    line.show(f"{count:,} steps; {left:,.0f} s of the recording are left")
        except BdbQuit:
            raise click.Abort from None
    node, step = playback.break_at
    if playback.steps[node] < step:
        raise UsageError(f"--break-at {node}:{step}: node {node} has {playback.steps[node]} steps")


def _print_json(outcomes: list[Outcome], shows_data: bool) -> None:
    spans = [
        asdict(replace(each, failure=None))
        | {"failure": each.failure and describe_failure(each.failure, shows_data=shows_data)}
        for each in outcomes
    ]
    matches = not any(span["failure"] for span in spans)
    print_json({"matches": matches, "spans": spans})


def _print_table(outcomes: list[Outcome], shows_data: bool) -> None:
    headings = ("node", "from (UTC)", "seconds", "steps", "index", "digest", "equal to the node's")
    rows = [
        (
            str(each.node_id),
            date(each.began_us)[:-4],
            f"{(each.ended_us - each.began_us) / 1e6:,.1f}",
            f"{each.steps:,}",
            str(each.applied_index),
            each.digest or Painted("failed", "red"),
            _compared(each),
        )
        for each in outcomes
    ]
    print_table(headings, rows, right=headings[2:5])
    for each in outcomes:
        if each.failure is not None:
            step = f"{each.node_id}:{each.failed_step}"
            message = describe_failure(each.failure, shows_data=shows_data)
            click.echo(f"step {step}, at {date(each.ended_us)}: {message}")
            click.echo(f"    to debug it, add --break-at {step}")
    if all(each.failure is None for each in outcomes):
        click.echo("the replay matches the recording")


def _compared(outcome: Outcome) -> str:
    counts = {"turn": outcome.turns_compared, "checkpoint": outcome.checkpoints_compared}
    parts = [f"{count:,} {what}{'s' * (count > 1)}" for what, count in counts.items() if count]
    return ", ".join(parts + ["digest"] * outcome.is_digest_compared)
