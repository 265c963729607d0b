"""``quorate simulate run``: try seeds, one or thousands, on all cores or on other machines."""

import signal
import traceback
from contextlib import ExitStack, closing, nullcontext, suppress
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.options import DIRECTORY, json_option
from quorate.cli.simulate import options as given
from quorate.cli.simulate import pages
from quorate.cli.simulate.places import workers_at
from quorate.cli.simulate.results import Recorder, Runs, show_report
from quorate.cli.simulate.stopping import Stopped, StopSignals
from quorate.errors import QuorateError, UsageError
from quorate.lab import seed_runs
from quorate.lab.campaigns.campaign import Answers
from quorate.lab.campaigns.journal import open_journal
from quorate.lab.campaigns.sources import user_code
from quorate.lab.simulation.units import format_duration
from quorate.printable import printable_lines

UNFINISHED = 3
"""The exit code after an error that is neither a violation nor the user's."""


@click.command("run", short_help="Try seeds on all cores, or on other machines.")
@click.option(
    "--first-seed", type=click.IntRange(0), default=0, show_default=True, help="The first seed."
)
@click.option(
    "--seeds", type=click.IntRange(1), default=1, show_default=True, help="How many seeds."
)
@given.run_options
@click.option(
    "--jobs",
    type=click.IntRange(1),
    help="Processes [default: one for each core]; with --on, batches submitted at a time.",
)
@click.option(
    "--on",
    metavar="WHERE",
    help="Run the seeds on dask://HOST:PORT, or on a concurrent.futures executor, "
    "named as MODULE:NAME or FILE.py:NAME.",
)
@click.option(
    "--journal",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Append each seed's verdict to this file, and skip the seeds that it has.",
)
@click.option("--keep-going", is_flag=True, help="Continue after a violation.")
@click.option(
    "--out",
    type=DIRECTORY,
    default=".",
    help="Where the scenarios and pages of violations are written [default: here].",
)
@pages.html
@pages.shiviz
@json_option
def command(
    first_seed: int,
    seeds: int,
    jobs: int | None,
    on: str | None,
    journal: Path | None,
    keep_going: bool,
    out: Path,
    html: Path | None,
    shiviz: Path | None,
    as_json: bool,
    **options: Any,
) -> None:
    """Try seeds; exit with 0 only if no property is violated.

    The first and the last line are a command that reproduces the runs, followed by a comment with
    version, commit, scenario and digest. Equal digests mean equal runs, bit for bit.

    Exit codes: 0 no violation; 1 a violation; 2 invalid usage; 3 seeds have no verdict because
    workers or the journal failed; 130, 143, 129 stopped by Ctrl-C, SIGTERM, SIGHUP.
    """
    outputs = pages.Outputs(html, shiviz)
    if any(outputs) and seeds > 1:
        raise UsageError("--html and --shiviz show one run: use --first-seed N without --seeds")
    if any(outputs) and (journal or on):
        raise UsageError("--html and --shiviz run their seed here: leave --journal and --on out")
    runs = Runs(options, first_seed, seeds)
    is_alone = seeds == 1 and not journal and not on
    with StopSignals() as signals:
        recorder = Recorder(runs, signals, out, with_pages=html is None, as_json=as_json)
        try:
            with recorder.progress, ExitStack() as stack:
                if not is_alone:
                    seed_runs.workload_of(
                        runs.state_machine
                    )  # a mistake in it is found before all else
                code = user_code(runs.state_machine).hash if journal else ""
                opened = journal and stack.enter_context(
                    open_journal(journal, _head(options), code)
                )
                if seeds > 1 and not as_json:
                    click.echo(runs.line())
                if not opened or recorder.resume(opened, keep_going=keep_going):
                    answers = runs.alone(outputs) if is_alone else _many(runs, recorder, on, jobs)
                    recorder.take(stack.enter_context(closing(answers)), keep_going=keep_going)
            exit_code = UNFINISHED if runs.no_verdicts else 1 if runs.tally.failures else 0
        except (KeyboardInterrupt, Exception) as error:
            if isinstance(error, UsageError) and not runs.tally.digests:
                raise
            exit_code = _explain(error, runs)
        try:
            with suppress(Stopped), signals.held():
                show_report(runs, as_json=as_json)
        except OSError:  # the terminal or the pipe has closed
            exit_code = exit_code or UNFINISHED
    raise SystemExit(exit_code)


def _many(runs: Runs, recorder: Recorder, on: str | None, jobs: int | None) -> Answers:
    rest = (seed for seed in runs.all_seeds if seed not in runs.tally.digests)
    with closing(workers_at(on, recorder.progress.say)) if on else nullcontext() as workers:
        yield from seed_runs.run_seeds(rest, runs.scenario_options, executor=workers, jobs=jobs)


def _head(options: dict[str, Any]) -> dict[str, Any]:
    """The options as the user writes them."""
    return options | {"duration": options["duration"] and format_duration(options["duration"])}


def _explain(error: BaseException, runs: Runs) -> int:
    """Say why the campaign ends early; return the exit code."""
    done = f"after {len(runs.tally.digests):,} of {runs.seeds:,} seeds"
    if isinstance(error, KeyboardInterrupt):
        number = error.number if isinstance(error, Stopped) else signal.SIGINT
        text, exit_code = f"interrupted {done} by {signal.Signals(number).name}", 128 + number
    else:
        is_known = isinstance(error, (QuorateError, OSError))
        cause = str(error) if is_known else "".join(traceback.format_exception(error))
        text = f"quorate: stopped {done}: {cause}"
        exit_code = 2 if isinstance(error, UsageError) else UNFINISHED
    with suppress(OSError):
        click.echo(printable_lines(text), err=True)
    return exit_code
