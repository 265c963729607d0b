"""``quorate simulate situations``, and the report of those that a campaign has reached."""

import textwrap
from collections.abc import Iterable
from typing import Any

import click

from quorate.cli.common.columns import print_table
from quorate.cli.common.options import json_option, print_json
from quorate.lab.simulation.run import Outcome
from quorate.lab.simulation.situations import SITUATIONS, Situation
from quorate.lab.simulation.workloads.catalogue import workload_names

_WIDTH = 100


def _needs(situation: Situation) -> str:
    """The options that a run needs to reach it."""
    needed = {"--workload": situation.workloads, "--engine": situation.engines}
    return " ".join(f"{option} {names[0]}" for option, names in needed.items() if names)


@click.command("situations")
@json_option
def command(as_json: bool) -> None:
    """List the rare situations that campaigns report."""
    rows = [(each.name, each.description, _needs(each)) for each in SITUATIONS]
    if as_json:
        print_json([dict(zip(("name", "description", "needs"), row, strict=True)) for row in rows])
    else:
        print_table(("situation", "what happens", "needs"), rows)


def as_dict(outcomes: Iterable[Outcome]) -> dict[str, Any]:
    """The ``--json`` fields: each situation is reached, missed, or beyond these runs."""
    seeds: dict[str, list[int]] = {each.name: [] for each in SITUATIONS}
    kinds = set()
    for outcome in outcomes:
        kinds.add((outcome.workload, outcome.engine))
        for name in outcome.situations:
            seeds[name].append(outcome.seed)
    others = [each for each in SITUATIONS if not seeds[each.name]]
    missed = [each.name for each in others if any(each.is_possible(*kind) for kind in kinds)]
    return {
        "situations": {
            "reached": {
                name: {"seeds": len(found), "first_seed": min(found)}
                for name, found in seeds.items()
                if found
            },
            "never_reached": missed,
            "not_run": [each.name for each in others if each.name not in missed],
        }
    }


def show(outcomes: list[Outcome]) -> None:
    """Print which situations these runs have reached, and which they have not."""
    if not outcomes or outcomes[0].workload not in workload_names():
        return  # they are about quorate's code, not about a user's
    found = as_dict(outcomes)["situations"]
    reached = found["reached"]
    if len(outcomes) == 1:
        _show_names("rare situations", reached)
        return
    rows = [
        (each.name, f"{seen['seeds']:,}", str(seen["first_seed"]), each.description)
        for each in SITUATIONS
        if (seen := reached.get(each.name))
    ]
    click.echo()
    if rows:
        print_table(("situation", "seeds", "first", "what happens"), rows, right=("seeds", "first"))
        click.echo()
    click.echo(f"{len(reached)} of {len(SITUATIONS)} rare situations reached")
    _show_names("never reached", found["never_reached"])
    _show_names("never reached, as no seed ran their workload on their engine", found["not_run"])


def _show_names(title: str, names: Iterable[str]) -> None:
    if text := ", ".join(names):
        lines = textwrap.fill(
            f"{title}: {text}", _WIDTH, subsequent_indent="  ", break_on_hyphens=False
        )
        click.echo(f"\n{lines}")
