"""``quorate simulate run``: try seeds, one or thousands, on all cores."""

from __future__ import annotations

import shlex
import time
from collections.abc import Generator
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import Any

import click

from quorate.cli.live import Live
from quorate.cli.options import DIRECTORY, json_option, print_json
from quorate.cli.simulate import options as given
from quorate.cli.simulate import pages
from quorate.cli.simulate.report import (
    Identity,
    Tally,
    format_progress,
    format_speed,
    format_violation,
    show_totals,
    write_scenario,
)
from quorate.errors import UsageError
from quorate.fuzzing.pages import record
from quorate.fuzzing.pool import cores, in_interpreters
from quorate.fuzzing.trial import Failure, Verdict, attempt, attempt_seed, verdict_of
from quorate.simulation.faults.plan import draw_scenario

PAGES_MAX = 10
"""Maximum number of violations that get a page; each page costs another run."""


_workload_in_worker = cache(given.workload_of)


def _run_seed(options: dict[str, Any], seed: int) -> dict[str, Any]:
    workload_of = _workload_in_worker(options["machine"])
    return attempt_seed(seed, given.scenario_options(options), workload_of).as_dict()


class _Runs:
    """A range of seeds and their results so far."""

    def __init__(self, options: dict[str, Any], first_seed: int, seeds: int) -> None:
        self._options = options
        self._scenario_options = given.scenario_options(options)
        self._machine: str | None = options["machine"]
        self.first_seed = first_seed
        self.seeds = seeds
        self.tally = Tally()
        self.facts = [f"seeds {first_seed} to {first_seed + seeds - 1}"]
        self._fixed = given.arguments_of(options)
        self.identity = self._identity(first_seed, seeds)
        self._start = time.monotonic()

    @property
    def seconds(self) -> float:
        """Elapsed real time."""
        return time.monotonic() - self._start

    @property
    def is_whole(self) -> bool:
        """Whether every seed finished; only then is there a digest."""
        return len(self.tally.digests) == self.seeds

    def _identity(self, first_seed: int, seeds: int) -> Identity:
        arguments = ["run", "--first-seed", str(first_seed), "--seeds", str(seeds)]
        return Identity([*arguments, *self._fixed])

    def line(self, digest: str = "") -> str:
        """The reproduction line for all seeds."""
        return self.identity.line(*self.facts, f"digest {digest}" if digest else "")

    def alone(self, outputs: pages.Outputs) -> Generator[Verdict, None, None]:
        """Run the single seed in this process."""
        workload_of = given.workload_of(self._machine)
        scenario = draw_scenario(self.first_seed, self._scenario_options, workload_of)
        self.facts = [f"seed {scenario.seed}", scenario.summary()]
        if any(outputs):
            verdict, run = record(scenario, workload_of=workload_of, again=self.identity.command)
            outputs.write(run)
            yield verdict
        else:
            yield attempt(scenario, workload_of=workload_of)

    def many(self, jobs: int, *, keep_going: bool) -> Generator[Verdict, None, None]:
        """Run all seeds in worker processes."""
        seeds = range(self.first_seed, self.first_seed + self.seeds)
        calls = ((f"seed {seed}", (self._options, seed)) for seed in seeds)
        with closing(in_interpreters(_run_seed, calls, jobs)) as answers:
            for verdict in map(verdict_of, answers):
                yield verdict
                if isinstance(verdict, Failure) and not keep_going:
                    return

    def broken(self, failure: Failure, out: Path, *, with_page: bool) -> str:
        """Save the scenario of a violation; return its report."""
        path = out / f"quorate-{failure.seed}.scenario"
        again = self._identity(failure.seed, 1)
        file = shlex.quote(write_scenario(path, failure, again))
        if self._machine:
            file += f" --machine {shlex.quote(self._machine)}"
        lines = [format_violation(failure, again.command, file)]
        if with_page:
            lines.append(
                pages.page_beside(path, failure, given.workload_of(self._machine), again.command)
            )
        return "\n".join(lines)

    def as_dict(self) -> dict[str, Any]:
        """The ``--json`` output."""
        return {
            **self.identity.as_dict(),
            "first_seed": self.first_seed,
            "seeds": self.seeds,
            "about": ", ".join(self.facts),
            **self.tally.speed(self.seconds),
            **self.tally.as_dict(),
            "digest": self.tally.digest if self.is_whole else None,
        }


@click.command("run", short_help="Try seeds on all cores.")
@click.option(
    "--first-seed", type=click.IntRange(0), default=0, show_default=True, help="The first seed."
)
@click.option(
    "--seeds", type=click.IntRange(1), default=1, show_default=True, help="How many seeds."
)
@given.run_options
@click.option("--jobs", type=click.IntRange(1), help="Processes [default: one for each core].")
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
    """
    outputs = pages.Outputs(html, shiviz)
    if any(outputs) and seeds > 1:
        raise UsageError("--html and --shiviz show one run: use --first-seed N without --seeds")
    runs = _Runs(options, first_seed, seeds)
    verdicts = (
        runs.alone(outputs) if seeds == 1 else runs.many(jobs or cores(), keep_going=keep_going)
    )
    notes: list[str] = []
    try:
        if seeds > 1 and not as_json:
            click.echo(runs.line())
        with closing(verdicts), Live(quiet=as_json or seeds == 1) as line:
            for verdict in verdicts:
                runs.tally.add(verdict)
                line.show(format_progress(runs.tally, seeds, runs.seconds))
                if isinstance(verdict, Failure):
                    with_page = html is None and len(notes) < PAGES_MAX
                    notes.append(runs.broken(verdict, out, with_page=with_page))
    except KeyboardInterrupt:
        click.echo(f"interrupted after {len(runs.tally.digests)} of {seeds} seeds", err=True)
        _report(runs, notes, as_json=as_json)
        raise click.Abort from None
    _report(runs, notes, as_json=as_json)
    raise SystemExit(1 if runs.tally.failures else 0)


def _report(runs: _Runs, notes: list[str], *, as_json: bool) -> None:
    if as_json:
        print_json(runs.as_dict())
        return
    tally = runs.tally
    last = runs.line(tally.digest if runs.is_whole else "")
    if runs.seeds == 1:
        click.echo(last)
    click.echo()
    if tally.outcomes:
        show_totals(tally)
        click.echo()
    for note in notes:
        click.echo(f"{note}\n")
    click.echo(f"{_verdict(runs)} in {runs.seconds:.1f} s: {format_speed(tally, runs.seconds)}")
    click.echo(last)


def _verdict(runs: _Runs) -> str:
    tried, broken = len(runs.tally.digests), len(runs.tally.failures)
    seeds = "1 seed" if tried == 1 else f"{tried:,} seeds"
    if not runs.is_whole:
        seeds += f" (of {runs.seeds:,})"
    if not broken:
        return f"{seeds}, no violation"
    return f"{seeds}, {broken:,} with a violation"
