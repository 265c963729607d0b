"""Membership changes: ``quorate cluster add``, ``remove``, ``promote`` and related commands.

Each requests one change and waits for it. The cluster completes an accepted change on its own, so
Ctrl-C and ``--no-wait`` only end the waiting.
"""

import json
import sys
from collections.abc import Callable
from typing import Any

import click

from quorate.cli.cluster.api import Cluster, Refused, admin_option
from quorate.cli.cluster.progress import is_already_requested, watch
from quorate.cli.cluster.removal import members_at, members_except, parse_kept, parse_members
from quorate.cli.cluster.view import ClusterView, describe
from quorate.cli.common.options import json_option, print_json
from quorate.errors import UsageError
from quorate.node.settings.units import parse_cluster

_wait_option = click.option(
    "--wait/--no-wait",
    default=True,
    show_default=True,
    help="Wait until the change is done, or return as soon as it is accepted.",
)
_yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
_new_members = click.argument("new", nargs=-1, required=True, metavar="ID=HOST:PORT...")
_ids = click.argument("nodes", nargs=-1, required=True, type=click.IntRange(1), metavar="ID...")


def _change_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that ``_change`` takes."""
    return _wait_option(admin_option(json_option(command)))


@click.command("add", short_help="Add members.")
@_new_members
@click.option(
    "--as",
    "role",
    type=click.Choice(["voter", "learner", "witness"]),
    default="voter",
    show_default=True,
    help="A voter first catches up as a learner. A witness votes, and has no tree.",
)
@click.option(
    "--priority",
    type=click.IntRange(0, 100),
    default=0,
    show_default=True,
    help="The member with the highest priority leads whenever it can.",
)
@_change_options
def add(new: tuple[str, ...], role: str, priority: int, **options: Any) -> None:
    """Add members, given as ID=HOST:PORT with their peer address.

    A node started with --join requests this itself; adding it here too shows its progress and waits
    until it is a member. A node added before it runs must also be started with --join.
    """
    _change({"add": _members(new, role, priority)}, **options)


@click.command("remove")
@click.argument("members", nargs=-1, metavar="[ID|HOST:PORT]...")
@click.option(
    "--all-but",
    metavar="HOST:PORT,...",
    help="Remove every member whose peer address is not one of these.",
)
@_yes_option
@_change_options
def remove(
    members: tuple[str, ...], all_but: str | None, yes: bool, wait: bool, admin: str, as_json: bool
) -> None:
    """Remove members, running or not, by id or by peer address.

    An address at which no member is counts as removed, so the command can be repeated.

    A running node stops once it is removed. Its id cannot be reused: to reuse the machine, start a
    node with an empty directory, --join and a new --id.
    """
    if bool(members) == (all_but is not None):
        raise UsageError("name the members to remove, or give --all-but with those that stay")
    cluster = Cluster(admin)
    nodes, addresses = parse_members(members)
    if all_but is not None:
        kept = parse_kept(all_but)
        nodes = members_except(describe(cluster.page()), kept)
    elif addresses:
        nodes = sorted({*nodes, *members_at(describe(cluster.page()), addresses)})
    if not nodes:
        view = describe(cluster.page())
        done = json.dumps({"done": True, **view.to_json()}, indent=2)
        click.echo(done if as_json else f"nothing to remove: {view.verdict}")
        return
    if not yes and sys.stdin.isatty() and sys.stdout.isatty():
        _confirm_removal(describe(cluster.page()), set(nodes))
    _change({"remove": list(nodes)}, admin=admin, wait=wait, as_json=as_json)


@click.command("promote", short_help="Promote learners to voters.")
@_ids
@_change_options
def promote(nodes: tuple[int, ...], **options: Any) -> None:
    """Promote learners to voters, once they have caught up."""
    _change({"promote": list(nodes)}, **options)


@click.command("demote", short_help="Demote voters to learners.")
@_ids
@_change_options
def demote(nodes: tuple[int, ...], **options: Any) -> None:
    """Demote voters to learners, which replicate the log but do not vote."""
    _change({"demote": list(nodes)}, **options)


@click.command("replace")
@click.argument("old", type=click.IntRange(1), metavar="OLD_ID")
@click.argument("new", metavar="NEW_ID=HOST:PORT")
@_change_options
def replace(old: int, new: str, **options: Any) -> None:
    """Replace a member with a new node, in one step.

    The new node catches up first; the old one remains a voter until then. The number of voters
    never changes.
    """
    content = {"add": _members((new,), "voter", 0), "remove": [old]}
    _change(content, **options)


@click.command("move", short_help="Change a member's peer address.")
@click.argument("new", metavar="ID=HOST:PORT")
@_change_options
def move(new: str, **options: Any) -> None:
    """Change a member's peer address.

    Then restart that node with the new --peer-listen.
    """
    found = parse_cluster(new)
    if len(found) > 1:
        raise UsageError(f"{new!r} names {len(found)} members; move one at a time")
    content = {"addresses": {str(node): str(address) for node, address in found.items()}}
    _change(content, **options)


@click.command("prefer", short_help="Set a member's leadership priority.")
@click.argument("node", type=click.IntRange(1), metavar="ID")
@click.argument("priority", type=click.IntRange(0, 100))
@_change_options
def prefer(node: int, priority: int, **options: Any) -> None:
    """Set a member's priority: the highest one leads whenever it can; 0 is no preference."""
    content = {"priorities": {str(node): priority}}
    _change(content, **options)


def _members(new: tuple[str, ...], role: str, priority: int) -> list[dict[str, Any]]:
    return [
        {"node_id": node, "address": str(address), "role": role, "priority": priority}
        for node, address in parse_cluster(",".join(new)).items()
    ]


def _change(content: dict[str, Any], *, admin: str, wait: bool, as_json: bool) -> None:
    """Request a change, wait for it if asked to, and print the outcome."""
    cluster = Cluster(admin)
    try:
        code, answer = cluster.post("/cluster/change", content)
    except Refused:
        if not is_already_requested(content, describe(cluster.page())):
            raise
        code, answer = 202, {"words": "the change was already requested"}
    if wait or code == 200:
        view = watch(cluster, content, quiet=as_json)
        if as_json:
            print_json({"done": True, **view.to_json()})
        else:
            click.echo(f"done: {view.verdict}")
            for note in view.notes:
                click.echo(f"  {note}")
    elif as_json:
        print_json({"done": False, **answer})
    else:
        click.echo("the change is in progress; see `quorate cluster status`")


def _confirm_removal(view: ClusterView, leaving: set[int]) -> None:
    """Show the fault tolerance left after the removal, and ask for confirmation."""
    voters = {
        member.node_id for member in view.members if member.role in ("voter", "witness")
    } - leaving
    silent = {member.node_id for member in view.members if member.state == "no answer"}
    left = max(0, len(voters - silent) - (len(voters) // 2 + 1))
    names = ", ".join(str(node) for node in sorted(leaving))
    click.echo(
        f"removing {names} leaves {len(voters)} voters, {len(voters & silent)} of which do not "
        f"answer; {left} more may fail then"
    )
    click.confirm("continue?", abort=True)
