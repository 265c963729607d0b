"""Membership changes: ``quorate cluster add``, ``remove``, ``promote`` and related commands.

Each requests one change and waits for it. The cluster completes an accepted change on its own, so
Ctrl-C and ``--no-wait`` only end the waiting.
"""

from __future__ import annotations

import json
import sys
from typing import Any

import click

from quorate.cli.cluster.api import Cluster, Refused, admin_option, json_option
from quorate.cli.cluster.progress import is_already_requested, watch
from quorate.cli.cluster.removal import members_at, members_except, parse_kept, parse_members
from quorate.cli.cluster.view import ClusterView, describe
from quorate.errors import SettingsError, UsageError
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


@click.command("add", short_help="Add members.")
@_new_members
@click.option(
    "--as",
    "role",
    type=click.Choice(["voter", "learner", "witness"]),
    default="voter",
    show_default=True,
    help="A voter first catches up as a learner. A witness votes and keeps no data.",
)
@click.option(
    "--priority",
    type=click.IntRange(0, 100),
    default=0,
    show_default=True,
    help="The member with the highest priority leads whenever it can.",
)
@_wait_option
@admin_option
@json_option
def add(
    new: tuple[str, ...], role: str, priority: int, wait: bool, admin: str, as_json: bool
) -> None:
    """Add members, given as ID=HOST:PORT with their peer address.

    A node started with --join requests this itself; adding it here too shows its progress and waits
    until it is a member. A node added before it runs must also be started with --join.
    """
    _change(Cluster(admin), {"add": _members(new, role, priority)}, wait=wait, as_json=as_json)


@click.command("remove")
@click.argument("members", nargs=-1, metavar="[ID|HOST:PORT]...")
@click.option(
    "--all-but",
    metavar="HOST:PORT,...",
    help="Remove every member whose peer address is not one of these.",
)
@_yes_option
@_wait_option
@admin_option
@json_option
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
    _change(cluster, {"remove": list(nodes)}, wait=wait, as_json=as_json)


@click.command("promote", short_help="Promote learners to voters.")
@_ids
@_wait_option
@admin_option
@json_option
def promote(nodes: tuple[int, ...], wait: bool, admin: str, as_json: bool) -> None:
    """Promote learners to voters, once they have caught up."""
    _change(Cluster(admin), {"promote": list(nodes)}, wait=wait, as_json=as_json)


@click.command("demote", short_help="Demote voters to learners.")
@_ids
@_wait_option
@admin_option
@json_option
def demote(nodes: tuple[int, ...], wait: bool, admin: str, as_json: bool) -> None:
    """Demote voters to learners, which replicate the log but do not vote."""
    _change(Cluster(admin), {"demote": list(nodes)}, wait=wait, as_json=as_json)


@click.command("replace")
@click.argument("old", type=click.IntRange(1), metavar="OLD_ID")
@click.argument("new", metavar="NEW_ID=HOST:PORT")
@_wait_option
@admin_option
@json_option
def replace(old: int, new: str, wait: bool, admin: str, as_json: bool) -> None:
    """Replace a member with a new node, in one step.

    The new node catches up first; the old one remains a voter until then. The number of voters
    never changes.
    """
    content = {"add": _members((new,), "voter", 0), "remove": [old]}
    _change(Cluster(admin), content, wait=wait, as_json=as_json)


@click.command("move", short_help="Change a member's peer address.")
@click.argument("new", metavar="ID=HOST:PORT")
@_wait_option
@admin_option
@json_option
def move(new: str, wait: bool, admin: str, as_json: bool) -> None:
    """Change a member's peer address.

    Then restart that node with the new --peer-listen.
    """
    found = _parse((new,))
    if len(found) > 1:
        raise UsageError(f"{new!r} names {len(found)} members; move one at a time")
    content = {"addresses": {str(node): str(address) for node, address in found.items()}}
    _change(Cluster(admin), content, wait=wait, as_json=as_json)


@click.command("prefer", short_help="Set a member's leadership priority.")
@click.argument("node", type=click.IntRange(1), metavar="ID")
@click.argument("priority", type=click.IntRange(0, 100))
@_wait_option
@admin_option
@json_option
def prefer(node: int, priority: int, wait: bool, admin: str, as_json: bool) -> None:
    """Set a member's priority: the highest one leads whenever it can; 0 is no preference."""
    content = {"priorities": {str(node): priority}}
    _change(Cluster(admin), content, wait=wait, as_json=as_json)


def _parse(new: tuple[str, ...]) -> dict[int, Any]:
    try:
        return parse_cluster(",".join(new))
    except SettingsError as error:
        raise UsageError(str(error)) from None


def _members(new: tuple[str, ...], role: str, priority: int) -> list[dict[str, Any]]:
    return [
        {"node_id": node, "address": str(address), "role": role, "priority": priority}
        for node, address in _parse(new).items()
    ]


def _change(cluster: Cluster, content: dict[str, Any], *, wait: bool, as_json: bool) -> None:
    """Request a change, wait for it if asked to, and print the outcome."""
    try:
        code, answer = cluster.post("/cluster/change", content)
    except Refused:
        if not is_already_requested(content, describe(cluster.page())):
            raise
        code, answer = 202, {"words": "the change was already requested"}
    if wait or code == 200:
        view = watch(cluster, content, quiet=as_json)
        if as_json:
            click.echo(json.dumps({"done": True, **view.to_json()}, indent=2))
        else:
            click.echo(f"done: {view.verdict}")
            for note in view.notes:
                click.echo(f"  {note}")
    elif as_json:
        click.echo(json.dumps({"done": False, **answer}, indent=2))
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
