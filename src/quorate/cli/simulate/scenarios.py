"""``quorate simulate replay`` and ``shrink``: rerun or minimise a scenario file."""

from pathlib import Path
from typing import Any

import click

from quorate.cli.common.live import Live
from quorate.cli.common.options import FILE, json_option, print_json
from quorate.cli.simulate import options as given
from quorate.cli.simulate import pages
from quorate.cli.simulate.report import (
    Identity,
    Tally,
    counts,
    format_violation,
    show_totals,
    write_scenario,
)
from quorate.errors import UsageError
from quorate.lab import seed_runs
from quorate.lab.campaigns import shrink as shrinking
from quorate.lab.campaigns.pages import record
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.simulation.faults.plan import draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Scenario, format_scenario
from quorate.lab.simulation.timeline import Timeline, TraceLine
from quorate.lab.user_classes.isolated_runs import IsolatedRuns
from quorate.lab.user_classes.loading import load_machine_test

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


def _state_machine_arguments(state_machine: str | None) -> list[str]:
    return ["--machine", state_machine] if state_machine else []


@click.command("replay", short_help="Run a scenario file again.")
@click.argument("file", type=_FILE)
@click.option("--trace", is_flag=True, help="Print a timeline of events.")
@pages.html
@pages.shiviz
@given.machine
@json_option
def replay(
    file: Path,
    trace: bool,
    html: Path | None,
    shiviz: Path | None,
    machine: str | None,
    as_json: bool,
) -> None:
    """Run the scenario in FILE; exit with 0 only if no property is violated.

    The first and the last line show what ran, and its digest: equal digests mean equal runs.
    After a violation, a web page beside FILE shows the run.
    """
    scenario = given.read_scenario(file, machine)
    identity = Identity(["replay", str(file), *_state_machine_arguments(machine)])
    facts = (f"seed {scenario.seed}", scenario.summary())
    happenings: list[TraceLine] = []

    def watch(run: Run) -> None:
        if trace:
            Timeline(run, happenings.append)

    outputs, workload_of = pages.Outputs(html, shiviz), seed_runs.workload_of(machine)
    if any(outputs):
        verdict, recorded = record(
            scenario, workload_of=workload_of, watch=watch, title=file.name, again=identity.command
        )
        outputs.write(recorded)
    else:
        verdict = attempt(scenario, workload_of=workload_of, watch=watch)
    page = ""
    if isinstance(verdict, Failure) and html is None:
        page = pages.page_beside(file, verdict, workload_of, identity.command)
    if as_json:
        found = {**identity.as_dict(), "digest": verdict.digest, **_as_dict(verdict)}
        if trace:
            found["timeline"] = [happening._asdict() for happening in happenings]
        print_json(found)
    else:
        line = identity.line(*facts, f"digest {verdict.digest}")
        click.echo(f"{line}\n")
        for happening in happenings:
            click.echo(str(happening))
        if happenings:
            click.echo()
        _show(verdict)
        if page:
            click.echo(page)
        click.echo(f"\n{line}")
    raise SystemExit(1 if isinstance(verdict, Failure) else 0)


def _as_dict(verdict: Any) -> dict[str, Any]:
    key = "violation" if isinstance(verdict, Failure) else "outcome"
    return {"violation": None, "outcome": None, key: verdict.as_dict()}


def _show(verdict: Any) -> None:
    if isinstance(verdict, Failure):
        click.echo(format_violation(verdict, ""))
    else:
        tally = Tally()
        tally.add(verdict)
        show_totals(tally)
        click.echo("\nno violation")


@click.command("shrink", short_help="Minimise a failing scenario.")
@click.argument("file", type=_FILE, required=False)
@click.option("--seed", type=click.IntRange(0), help="Shrink this seed instead of a file.")
@given.run_options
@click.option(
    "--out",
    type=FILE,
    help="Output file [default: beside FILE, or here].",
)
@click.option(
    "--runs",
    type=click.IntRange(1),
    default=shrinking.RUNS_MAX,
    show_default=True,
    help="Maximum number of scenarios to try.",
)
@click.option("--time", "time_us", type=given.Duration(), help="Maximum real time [default: none].")
@json_option
def shrink(
    file: Path | None,
    seed: int | None,
    out: Path | None,
    runs: int,
    time_us: int | None,
    as_json: bool,
    **options: Any,
) -> None:
    """Minimise a failing scenario while it still violates the same property.

    Takes FILE, or the scenario that `quorate simulate run` generates from --seed and these options.
    """
    state_machine = options["machine"]
    scenario = _scenario(file, seed, options)
    isolated = IsolatedRuns(load_machine_test(state_machine) if state_machine else None)
    small_file = out or (
        Path(f"quorate-{seed}-small.scenario")
        if file is None
        else file.with_name(f"{file.stem}-small.scenario")
    )
    (verdict,) = isolated.verdicts([scenario], 1)
    if not isinstance(verdict, Failure):
        raise UsageError("this scenario does not fail: there is nothing to shrink")
    with Live(quiet=as_json) as line:

        def show(state: shrinking.Shrunk) -> None:
            line.show(f"run {state.runs}: {counts(state.scenario)}")

        small, doubt = isolated.minimise(verdict, time_us and time_us / 1e6, runs, show)
    if doubt:
        click.echo(doubt, err=True)
    identity = Identity(["replay", str(small_file), *_state_machine_arguments(state_machine)])
    path = write_scenario(small_file, small.failure, identity)
    page = pages.page_beside(small_file, small.failure, isolated.workload_of, identity.command)
    if as_json:
        found = {
            **identity.as_dict(),
            "runs": small.runs,
            "finished": small.is_finished,
            "before": _size(scenario),
            "after": _size(small.scenario),
            "file": path,
            "violation": small.failure.as_dict(),
        }
        print_json(found)
        return
    failure = small.failure
    click.echo(f"before: {counts(scenario)}")
    more = "" if small.is_finished else "; more --runs or --time may find a smaller one"
    click.echo(f"after:  {counts(small.scenario)} ({small.runs} runs){more}\n")
    click.echo(f"{format_scenario(small.scenario)}")
    click.echo(failure.describe())
    click.echo(f"  replay   {identity.command}\n{page}")


def _scenario(file: Path | None, seed: int | None, options: dict[str, Any]) -> Scenario:
    if (file is None) == (seed is None):
        raise UsageError("name a scenario file, or a seed with --seed N")
    if file is not None:
        return given.read_scenario(file, options["machine"])
    wanted = given.scenario_options(options)
    assert seed is not None
    return draw_scenario(seed, wanted, seed_runs.workload_of(options["machine"]))


def _size(scenario: Scenario) -> dict[str, int]:
    return {
        "actions": len(scenario.actions),
        "steps": len(scenario.steps),
        "nodes": scenario.nodes,
        "clients": scenario.clients,
        "duration_us": scenario.duration_us,
    }
