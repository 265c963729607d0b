"""``quorate simulate machines``: seeds of machines and their coordinator."""

from contextlib import closing

import click

from quorate.cli.common.live import Live
from quorate.cli.common.options import json_option, print_json
from quorate.lab.campaigns.pool import cores, in_interpreters
from quorate.lab.simulation.machines.trials import run_seed
from quorate.lab.simulation.properties import Violation


def _try_seed(seed: int) -> tuple[int, str]:
    try:
        run_seed(seed)
    except Violation as error:
        return seed, str(error)
    return seed, ""


@click.command("machines", short_help="Try seeds of machines and their coordinator.")
@click.option(
    "--first-seed", type=click.IntRange(0), default=0, show_default=True, help="The first seed."
)
@click.option(
    "--seeds", type=click.IntRange(1), default=1, show_default=True, help="How many seeds."
)
@click.option("--jobs", type=click.IntRange(1), help="Processes [default: one for each core].")
@json_option
def command(first_seed: int, seeds: int, jobs: int | None, as_json: bool) -> None:
    """Crash, cut off, wipe, drain and forget five machines, while groups are added and removed.

    Machines also hang, their disks and group 1 fill up, and rebuilds get stuck.
    A seed takes some seconds. Exit with 0 only if no property is violated.
    """
    calls = ((f"seed {seed}", (seed,)) for seed in range(first_seed, first_seed + seeds))
    answers, found = in_interpreters(_try_seed, calls, jobs or cores()), {}
    with closing(answers), Live(quiet=as_json) as line:
        for done, (seed, words) in enumerate(answers, 1):
            if words:
                found[seed] = words
            line.show(
                f"{done:,} of {seeds:,} seeds; violations: {', '.join(map(str, found)) or 'none'}"
            )
    if as_json:
        print_json({"first_seed": first_seed, "seeds": seeds, "violations": found})
    else:
        for seed, words in found.items():
            click.echo(f"{words}\n  again: quorate simulate machines --first-seed {seed}\n")
        click.echo(f"seeds {first_seed} to {first_seed + seeds - 1}: {len(found)} with a violation")
    raise SystemExit(1 if found else 0)
