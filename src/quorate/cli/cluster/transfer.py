"""``quorate cluster transfer``: transfer leadership without an election timeout."""

import click

from quorate.cli.cluster.api import Cluster, admin_option
from quorate.cli.common.options import json_option, print_json


@click.command("transfer", short_help="Transfer leadership to another node.")
@click.argument("node", type=click.IntRange(1), required=False, metavar="[ID]")
@admin_option
@json_option
def transfer(node: int | None, admin: str, as_json: bool) -> None:
    """Transfer leadership to node ID, or to the most up-to-date voter.

    Clients do not notice: their writes wait for a few milliseconds.
    """
    _, answer = Cluster(admin).post("/cluster/transfer", {"to": node or 0})
    if as_json:
        print_json(answer)
    else:
        click.echo(answer["words"])
