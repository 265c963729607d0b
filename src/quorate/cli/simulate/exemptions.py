"""The part of a campaign's report that says what its seeds have let pass."""

from collections import Counter
from collections.abc import Iterable

import click

from quorate.cli.common.columns import print_table
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.run import Outcome


def seeds_by_exemption(outcomes: Iterable[Outcome]) -> dict[str, int]:
    """For every declared exemption, in how many of these runs it applied."""
    counts = Counter(label for outcome in outcomes for label in outcome.exemptions)
    return {each.label: counts[each.label] for each in Exemption}


def show(outcomes: list[Outcome]) -> None:
    """Print the table."""
    counts = seeds_by_exemption(outcomes)
    rows = [(each.label, f"{counts[each.label]:,}", each.value) for each in Exemption]
    click.echo()
    print_table(("exemption", "seeds", "what passes"), rows, right=("seeds",))
