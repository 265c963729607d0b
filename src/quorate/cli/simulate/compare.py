"""``quorate simulate compare``: the engines side by side (``lab/lessons/engine_costs.py``)."""

import click

from quorate.cli.common.columns import print_table
from quorate.cli.common.live import Live
from quorate.cli.common.options import json_option, print_json
from quorate.lab.lessons.engine_costs import Figures, each_figure

_NUMBERS = ("writes", "messages", "bytes", "syncs", "elections", "recovery")


@click.command("compare", short_help="Compare Raft, Multi-Paxos and ZAB under the same faults.")
@click.option(
    "--first-seed", type=click.IntRange(0), default=1, show_default=True, help="The first seed."
)
@click.option(
    "--seeds",
    type=click.IntRange(1, 1000),
    default=5,
    show_default=True,
    help="Runs per line; the one with the median recovery is shown.",
)
@json_option
def command(first_seed: int, seeds: int, as_json: bool) -> None:
    """Give each engine the same writes and faults on three nodes, and count what it spends.

    Recovery is the virtual time from the fault until a new write is acknowledged. The JSON output
    also counts each kind of message.
    """
    found: list[Figures] = []
    with Live(quiet=as_json) as line:
        for figures in each_figure(first_seed, seeds):
            found.append(figures)
            line.show(f"measured {figures.engine}: {figures.situation}")
    if as_json:
        rows = [figures._asdict() for figures in found]
        print_json({"first_seed": first_seed, "seeds": seeds, "runs": rows})
    else:
        headings = ("situation", "engine", *_NUMBERS)
        print_table(headings, map(_row, found), right=_NUMBERS)


def _row(of: Figures) -> tuple[str, ...]:
    counts = (of.requests, of.messages, of.sent_bytes, of.syncs, of.elections)
    recovery = f"{of.recovery_ms} ms" if of.recovery_ms else "-"
    return (of.situation, of.engine, *(f"{count:,}" for count in counts), recovery)
