"""``quorate simulate properties`` and ``faults``: list the checked properties and the faults."""

import re
import textwrap
from importlib import import_module

import click

from quorate.cli.common.columns import print_table
from quorate.cli.common.options import json_option, print_json
from quorate.lab.simulation.faults.actions import ACTIONS, method_name, usage
from quorate.lab.simulation.faults.plan import KINDS, PLOT_KINDS
from quorate.lab.simulation.faults.plots import claim
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.properties import Kind
from quorate.lab.simulation.workloads.catalogue import all_properties

_WIDTH = 100
_NAME_WIDTH = 32
_KINDS = {
    Kind.SAFETY: "nothing bad ever happens; checked at each step.",
    Kind.LIVENESS: "something good eventually happens; checked once the faults have stopped.",
}


def claim_of(action: str) -> str:
    """What an action does, in a sentence."""
    text = getattr(VirtualCluster, method_name(action)).__doc__ or ""
    return " ".join(text.split("\n\n")[0].split())


@click.command("properties")
@json_option
def properties(as_json: bool) -> None:
    """List the properties that runs are checked against."""
    import_module("quorate.lab.user_classes.class_checker")  # late, because it loads msgspec
    known = all_properties()
    if as_json:
        print_json([{**one._asdict(), "kind": one.kind.value} for one in known])
        return
    for kind, description in _KINDS.items():
        click.echo(f"{kind.value.capitalize()}: {description}\n")
        rows = [(one.name, one.claim, one.source) for one in known if one.kind is kind]
        print_table(("property", "what must hold", "source"), rows)
        click.echo()


@click.command("faults", short_help="List the faults that a run can inject.")
@json_option
def faults(as_json: bool) -> None:
    """List the fault kinds that seeds draw from, and the actions of scenario files.

    Actions take nodes by number (NODE), or several with commas (NODES); DURATION is written 1.5s,
    20ms, 300us, 3h or 400d; QUALITY is `good`, or any of loss=0.1, duplication=0.1,
    corruption=0.01, delay_probability=0.2, delay_us=50000, latency_us=100..300, ordered=yes, with
    commas.
    """
    plots = {kind: claim(name) for kind, name in PLOT_KINDS.items()}
    actions = {name: (usage(name), claim_of(name)) for name in ACTIONS}
    if as_json:
        described = {name: {"usage": use, "claim": claim} for name, (use, claim) in actions.items()}
        print_json({"kinds": KINDS, "plots": plots, "actions": described})
        return
    _show_definitions([("kind", "for --faults: what it does"), *KINDS.items()])
    click.echo()
    _show_definitions([("plot", "for --faults: a scripted sequence, in every run"), *plots.items()])
    click.echo()
    _show_definitions([("action", "in scenario files, after `at TIME`"), *actions.values()])


def _show_definitions(rows: list[tuple[str, str]]) -> None:
    """Print names and descriptions within ``_WIDTH`` columns; a long name gets its own lines."""
    column = 2 + max(len(name) for name, _ in rows if len(name) <= _NAME_WIDTH)
    indent = " " * column
    for name, description in rows:
        line = ""
        for part in re.split(r"(?<=[ |])", name):  # break only between arguments or alternatives
            if len(line + part) > _WIDTH:
                click.echo(line.rstrip())
                line = "    "
            line += part
        if len(name) > _NAME_WIDTH:
            click.echo(line)
            line = ""
        click.echo(
            textwrap.fill(line.ljust(column) + description, _WIDTH, subsequent_indent=indent)
        )
