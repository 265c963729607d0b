"""The results of ``quorate simulate run``: counted, written to the journal, and reported."""

import shlex
import time
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import Any

import click

from quorate.cli.common.options import print_json
from quorate.cli.common.progress import Progress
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
from quorate.cli.simulate.stopping import StopSignals
from quorate.lab import seed_runs
from quorate.lab.campaigns.campaign import NoVerdict
from quorate.lab.campaigns.journal import Journal
from quorate.lab.campaigns.pages import record
from quorate.lab.campaigns.trial import Failure, Verdict, attempt
from quorate.lab.simulation.faults.plan import draw_scenario

PAGES_MAX = 10
"""Maximum number of violations that get a page; each page costs another run."""
LISTED_MAX = 10
NO_VERDICTS_MAX = 10
"""After so many seeds without a verdict, the cause is not in the seeds, and --keep-going ends."""


class Runs:
    """A range of seeds and their results so far.

    Attributes:
        tally: of all verdicts.
        fresh: of those that are not from the journal; it gives the speed.
    """

    def __init__(self, options: dict[str, Any], first_seed: int, seeds: int) -> None:
        self.scenario_options = given.scenario_options(options)
        self.state_machine: str | None = options["machine"]
        self.first_seed = first_seed
        self.seeds = seeds
        self.tally = Tally()
        self.fresh = Tally()
        self.no_verdicts: list[NoVerdict] = []
        self.facts = [f"seeds {first_seed} to {first_seed + seeds - 1}"]
        self._fixed = given.arguments_of(options)
        self.identity = self.identity_of(first_seed, seeds)
        self._start = time.monotonic()

    @property
    def seconds(self) -> float:
        """Elapsed real time."""
        return time.monotonic() - self._start

    @property
    def is_whole(self) -> bool:
        """Whether every seed finished; only then is there a digest."""
        return len(self.tally.digests) == self.seeds

    @property
    def all_seeds(self) -> range:
        """The seeds that the user asked for."""
        return range(self.first_seed, self.first_seed + self.seeds)

    def identity_of(self, first_seed: int, seeds: int) -> Identity:
        """The command that runs these seeds."""
        arguments = ["run", "--first-seed", str(first_seed), "--seeds", str(seeds)]
        return Identity([*arguments, *self._fixed])

    def line(self, digest: str = "") -> str:
        """The reproduction line for all seeds."""
        return self.identity.line(*self.facts, f"digest {digest}" if digest else "")

    def alone(self, outputs: pages.Outputs) -> Generator[Verdict]:
        """Run the single seed in this process."""
        workload_of = seed_runs.workload_of(self.state_machine)
        scenario = draw_scenario(self.first_seed, self.scenario_options, workload_of)
        self.facts = [f"seed {scenario.seed}", scenario.summary()]
        if any(outputs):
            verdict, run = record(
                scenario,
                workload_of=workload_of,
                with_situations=not self.state_machine,
                again=self.identity.command,
            )
            outputs.write(run)
            yield verdict
        else:
            yield attempt(scenario, workload_of=workload_of)

    def progress(self) -> str:
        """The bar; the seeds of the journal count as if they had run at the present speed."""
        share = len(self.fresh.digests) / max(len(self.tally.digests), 1)
        return format_progress(self.tally, self.seeds, self.seconds / (share or 1))

    def as_dict(self) -> dict[str, Any]:
        """The ``--json`` output."""
        return {
            **self.identity.as_dict(),
            "first_seed": self.first_seed,
            "seeds": self.seeds,
            "about": ", ".join(self.facts),
            **self.fresh.speed(self.seconds),
            **self.tally.as_dict(),
            "digest": self.tally.digest if self.is_whole else None,
            "resumed": len(self.tally.digests) - len(self.fresh.digests),
            "no_verdict": [each._asdict() for each in self.no_verdicts],
        }


class Recorder:
    """Counts each answer, writes it to the journal, and reports a violation at once."""

    def __init__(
        self, runs: Runs, signals: StopSignals, out: Path, *, with_pages: bool, as_json: bool
    ) -> None:
        self._runs = runs
        self._signals = signals
        self._out = out
        self._with_pages = with_pages
        self._as_json = as_json
        self._journal: Journal | None = None
        self.progress = Progress(quiet=as_json or runs.seeds == 1)

    def resume(self, journal: Journal, *, keep_going: bool) -> bool:
        """Count a journal's verdicts, and write later ones to it; return whether to run seeds."""
        self._journal = journal
        runs = self._runs
        known = [each for seed, each in sorted(journal.verdicts.items()) if seed in runs.all_seeds]
        if known:
            self.progress.say(f"resuming: the journal has {len(known):,} of {runs.seeds:,} seeds")
        for verdict in known:
            runs.tally.add(verdict)
            if isinstance(verdict, Failure):
                self._page(verdict, self._violation(verdict))
        if runs.tally.failures and not keep_going and not runs.is_whole:
            self.progress.say("\nthe journal has a violation; add --keep-going to run the rest")
            return False
        return not runs.is_whole

    def take(self, answers: Iterable[Verdict | NoVerdict], *, keep_going: bool) -> None:
        """Record answers until there are no more, or one of them ends the campaign."""
        runs = self._runs
        for answer in answers:
            if isinstance(answer, NoVerdict):
                runs.no_verdicts.append(answer)
                again = runs.identity_of(answer.seed, 1).command
                self.progress.say(f"no verdict for seed {answer.seed}: {answer.cause}")
                self.progress.say(f"  again    {again}")
            else:
                self._add(answer)
            is_good = not runs.tally.failures and not runs.no_verdicts
            if not (is_good or keep_going) or len(runs.no_verdicts) >= NO_VERDICTS_MAX:
                return
            if not runs.is_whole:
                self.progress.update(runs.progress)

    def _add(self, verdict: Verdict) -> None:
        with self._signals.held():
            self._runs.tally.add(verdict)
            self._runs.fresh.add(verdict)
            try:
                if self._journal is not None:
                    self._journal.add(verdict)
            finally:
                file = self._violation(verdict) if isinstance(verdict, Failure) else None
        if isinstance(verdict, Failure):
            self._page(verdict, file)

    def _say(self, text: str) -> None:
        if self._runs.seeds > 1 or not self._as_json:  # else the JSON follows at once
            self.progress.say(text, err=self._as_json)

    def _violation(self, failure: Failure) -> Path | None:
        """Save the scenario and print the violation; return the file, if it could be written."""
        path, state_machine = (
            self._out / f"quorate-{failure.seed}.scenario",
            self._runs.state_machine,
        )
        again = self._runs.identity_of(failure.seed, 1)
        if self._runs.seeds == 1:
            self._say(self._runs.line(failure.digest))
        try:
            file = shlex.quote(write_scenario(path, failure, again))
        except OSError as error:
            self._say(f"\n{format_violation(failure, again.command)}")
            self._say(f"  replay   none: cannot write {path}: {error.strerror}; use --out")
            return None
        file += f" --machine {shlex.quote(state_machine)}" if state_machine else ""
        self._say(f"\n{format_violation(failure, again.command, file)}")
        return path

    def _page(self, failure: Failure, file: Path | None) -> None:
        runs = self._runs
        if file and self._with_pages and len(runs.tally.failures) <= PAGES_MAX:
            again = runs.identity_of(failure.seed, 1).command
            self._say(
                pages.page_beside(file, failure, seed_runs.workload_of(runs.state_machine), again)
            )


def show_report(runs: Runs, *, as_json: bool) -> None:
    """Print the totals of the seeds so far."""
    if as_json:
        print_json(runs.as_dict())
        return
    tally = runs.tally
    last = runs.line(tally.digest if runs.is_whole else "")
    if runs.seeds == 1 and not tally.failures:  # a violation has printed it
        click.echo(last)
    click.echo()
    if tally.outcomes:
        show_totals(tally)
        click.echo()
    if runs.seeds > 1:
        _list_seeds("a violation", [each.seed for each in tally.failures])
        _list_seeds("no verdict", [each.seed for each in runs.no_verdicts])
    speed = f": {format_speed(runs.fresh, runs.seconds)}" if runs.fresh.digests else ""
    click.echo(f"{_verdict(runs)} in {runs.seconds:.1f} s{speed}")
    click.echo(last)


def _list_seeds(what: str, seeds: list[int]) -> None:
    """Their reports may have left the screen."""
    if seeds:
        more = ", ..." if len(seeds) > LISTED_MAX else ""
        listed = ", ".join(map(str, sorted(seeds)[:LISTED_MAX]))
        click.echo(f"seeds with {what}, reported above: {listed}{more}")


def _verdict(runs: Runs) -> str:
    tried, broken = len(runs.tally.digests), len(runs.tally.failures)
    seeds = "1 seed" if tried == 1 else f"{tried:,} seeds"
    if not runs.is_whole:
        seeds += f" (of {runs.seeds:,})"
    if not tried:
        return f"{seeds} finished"
    if not broken:
        return f"{seeds}, no violation"
    return f"{seeds}, {broken:,} with a violation"
