"""``quorate simulate mutants``: mutation testing of the safety rules (``lab/mutants/``)."""

from pathlib import Path
from typing import Any

import click

from quorate.cli.common.columns import print_table
from quorate.cli.common.live import Live
from quorate.cli.common.options import json_option, naming, print_json
from quorate.cli.simulate import options as given
from quorate.cli.simulate import pages
from quorate.compiling.sources import reexec_with_sources
from quorate.errors import UsageError
from quorate.lab.campaigns.pages import ENDLESS, record
from quorate.lab.mutants.campaign import Campaign, CampaignBudget, CampaignProgress
from quorate.lab.mutants.catalogue import mutant_named, mutants
from quorate.lab.mutants.hunt import UNMUTATED, Caught, Found
from quorate.lab.mutants.mutant import Mutant
from quorate.lab.simulation.faults.plan import draw_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named


@click.command("mutants", short_help="Check that removing any safety rule is detected.")
@click.option(
    "--seeds",
    type=click.IntRange(1),
    default=500,
    show_default=True,
    help="Maximum number of seeds per mutant.",
)
@click.option(
    "--first-seed", type=click.IntRange(0), default=1, show_default=True, help="The first seed."
)
@click.option(
    "--duration",
    type=given.Duration(),
    default="20s",
    show_default=True,
    help="Virtual time with faults; afterwards the cluster must recover.",
)
@click.option("--only", default="", metavar="NAME,...", help="Only these mutants.")
@click.option("--jobs", type=click.IntRange(1), help="Processes [default: one for each core].")
@pages.html
@json_option
def command(
    seeds: int,
    first_seed: int,
    duration: int,
    only: str,
    jobs: int | None,
    html: Path | None,
    as_json: bool,
) -> None:
    """Remove each safety rule from the code in turn, and check that the simulator detects it.

    Each mutant runs seeds until a property is violated. Then the unmodified code runs the same
    seeds. Exits with 0 only if every mutant was caught and the unmodified code passed.
    """
    reexec_with_sources()  # compiled modules cannot be patched
    chosen = _chosen(only)
    if html is not None and len(chosen) > 1:
        raise UsageError("--html shows the run that catches one mutant: name it with --only")
    budget = CampaignBudget(duration, seeds, first_seed, jobs or 0)
    with Live(quiet=as_json) as line:

        def show(now: CampaignProgress) -> None:
            done = f"{len(now.found)} of {len(chosen)} mutants"
            line.show(f"{done}, {now.runs} runs, {len(now.survivors)} survived")

        progress = Campaign(chosen, budget, show).run()
    if as_json:
        print_json(_as_dict(chosen, progress))
    else:
        _show(chosen, progress)
    if html is not None:
        _write_page(html, chosen[0], progress.found[chosen[0].name], duration)
    raise SystemExit(0 if progress.is_good else 1)


def _write_page(path: Path, mutant: Mutant, found: Found, duration_us: int) -> None:
    if not isinstance(found, Caught) or found.property == ENDLESS:
        click.echo(f"{path} was not written: no run ended with a violation", err=True)
        return
    scenario = draw_scenario(found.seed, mutant.scenario_options(duration_us), workload_named)
    with mutant.applied():
        _, run = record(scenario, title=f"Mutant {mutant.name}", about=f"seed {found.seed}")
    pages.Outputs(path).write(run)


def _chosen(only: str) -> list[Mutant]:
    names = [name.strip() for name in only.split(",") if name.strip()]
    with naming("--only"):
        return [mutant_named(name) for name in names] or mutants()


def _as_dict(chosen: list[Mutant], progress: CampaignProgress) -> dict[str, Any]:
    assert progress.unmutated is not None
    return {
        "good": progress.is_good,
        "runs": progress.runs,
        "mutants": [
            {
                **_found_as_dict(progress.found[mutant.name]),
                "removes": mutant.removes,
                "source": mutant.source,
                "workload": mutant.workload,
                "faults": mutant.faults,
            }
            for mutant in chosen
        ],
        "unmutated": _found_as_dict(progress.unmutated),
    }


def _found_as_dict(found: Found) -> dict[str, Any]:
    return {**found._asdict(), "caught": isinstance(found, Caught)}


def _show(chosen: list[Mutant], progress: CampaignProgress) -> None:
    assert progress.unmutated is not None
    rows = [_row(mutant, progress.found[mutant.name]) for mutant in chosen]
    rows.append(_row(None, progress.unmutated))
    print_table(("mutant", "removes", "caught by", "seeds"), rows, right=("seeds",))
    caught = len(chosen) - len(progress.survivors)
    click.echo(f"\n{caught} of {len(chosen)} mutants caught in {progress.runs:,} runs")
    if progress.survivors:
        click.echo(f"survived: {', '.join(progress.survivors)}")
    known = progress.unmutated
    if isinstance(known, Caught):
        click.echo(f"the unmodified code violates a property in seed {known.seed}: {known.detail}")


def _row(mutant: Mutant | None, found: Found) -> tuple[str, str, str, str]:
    name, removes = (mutant.name, mutant.removes) if mutant else (UNMUTATED, "nothing")
    by = f"{found.property} ({found.kind})" if isinstance(found, Caught) else "nothing"
    return name, removes, by, str(found.seeds)
