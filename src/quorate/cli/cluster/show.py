"""``quorate cluster status`` and ``members``: the cluster as its leader sees it."""

from time import monotonic, sleep
from typing import Any

import click

from quorate.cli.cluster.api import Cluster, admin_option
from quorate.cli.cluster.nodes import FORMING_SECONDS, complete, is_forming, second_hand
from quorate.cli.cluster.view import CONDITIONS, ClusterView, Page, describe
from quorate.cli.common.columns import Painted, print_table
from quorate.cli.common.messages import Leaderless, no_quorum
from quorate.cli.common.options import EXIT_AT_RISK, json_option, print_json, strict_option
from quorate.errors import NoQuorum
from quorate.node.admin.explanations import missing_links, missing_voters
from quorate.protocol.cache_marks import AWAITS_COPIES
from quorate.replication.health import JUST_STARTED

_POLL_SECONDS = 0.05
_COLOURS = {
    **dict.fromkeys(("leads", "in step"), "green"),
    **dict.fromkeys(("no answer", *CONDITIONS.values()), "red"),
}


@click.command("status", short_help="Show leader, fault tolerance and pending change.")
@strict_option
@admin_option
@json_option
def status(strict: bool, admin: str, as_json: bool) -> None:
    """Show the leader, how many more failures are tolerated, and any change in progress.

    Says why fewer are tolerated than could be, and without a quorum, who is missing. For the nodes
    in --admin, also reports settings that differ. Exits with 0 when a quorum serves, else with 1.
    """
    cluster, deadline = Cluster(admin), monotonic() + FORMING_SECONDS
    view, pages = _look(cluster, as_json=as_json)
    while is_forming(view, pages) and monotonic() < deadline:
        sleep(_POLL_SECONDS)
        view, pages = _look(cluster, as_json=as_json)
    if as_json:
        print_json(view.to_json())
    else:
        click.echo(view.verdict)
        for note in view.notes:
            click.echo(f"  {note}")
        if view.members:
            click.echo()
            _show_table(view, addresses=False)
    if any(page.get("why_not_serving") == AWAITS_COPIES for page in pages.values()):
        raise SystemExit(1)
    if strict and view.is_at_risk:
        raise SystemExit(EXIT_AT_RISK)


@click.command("members", short_help="List the members and their peer addresses.")
@admin_option
@json_option
def members(admin: str, as_json: bool) -> None:
    """List the members with their role, peer address and replication progress.

    Exits with 0 when a quorum serves, else with 1.
    """
    view = describe(Cluster(admin).page())
    if as_json:
        print_json(view.to_json()["members"])
    else:
        _show_table(view, addresses=True)


def _look(cluster: Cluster, *, as_json: bool) -> tuple[ClusterView, dict[str, Page]]:
    """The view and the nodes' own pages. Without a leader, print why and exit."""
    try:
        view, pages = describe(cluster.page()), cluster.pages()
    except NoQuorum as error:
        pages = cluster.pages()
        if repeated := second_hand(pages, str(error)):
            return repeated, pages
        asked = {str(address): pages.get(str(address)) for address in cluster.addresses}
        _show_without_leader(asked, str(error), as_json=as_json)
        raise SystemExit(1) from None
    return complete(view, pages), pages


def _show_table(view: ClusterView, *, addresses: bool) -> None:
    headings = [
        "node",
        "role",
        "state",
        "index",
        *(("priority", "peer address") if addresses else ()),
    ]
    rows: list[list[str | Painted]] = []
    for member in view.members:
        state = Painted(member.description, _COLOURS.get(member.state, "yellow"))
        more = (str(member.priority or ""), member.address) if addresses else ()
        rows.append([str(member.node_id), member.role, state, f"{member.match_index:,}", *more])
    print_table(headings, rows, right=("index", "priority"))


def _show_without_leader(pages: dict[str, Page | None], reason: str, *, as_json: bool) -> None:
    """Print each node's own status when there is no leader."""
    nodes = [{"admin": address, **_summary(page)} for address, page in pages.items()]
    answers = [page for page in pages.values() if page]
    verdict = f"no address gives a status, so no quorum is known: {reason}"
    if answers:
        verdict = no_quorum([_leaderless(page) for page in answers if _is_leaderless(page)])
    if as_json:
        shown = {"quorum": False, "verdict": verdict, "reason": reason, "nodes": nodes}
        print_json(shown)
        return
    click.echo(verdict)
    if not answers:
        return
    for node, page in zip(nodes, pages.values(), strict=True):
        click.echo(f"  {node['admin']}: {node['words']}")
        for link in missing_links(page) if page else []:
            click.echo(f"    {link}")


def _is_leaderless(page: Page) -> bool:
    """A node that waits to found or join a cluster knows nothing of it."""
    return not page["leader"] and "voters" in page


def _leaderless(page: Page) -> Leaderless:
    voters = [page["voters"], page.get("outgoing", [])]
    return Leaderless(page.get("cluster_id", ""), page["node_id"], voters)


def _summary(page: dict[str, Any] | None) -> dict[str, Any]:
    if page is None:
        return {"words": "no answer"}
    known = f"epoch {page['epoch']}, {page['applied_index']:,} entries applied"
    name = f"node {page['node_id']}" if page["node_id"] else "a node without an id"
    words = f"{name} is {page['role']} and knows no leader ({known})"
    if page["leader"]:
        words = f"{name} follows node {page['leader']} ({known})"
    elif (why := page.get("why_not_serving", "")).startswith(JUST_STARTED):
        words = f"{why.replace('this node', name, 1)} ({known})"
    return {"node_id": page["node_id"], "missing": missing_voters(page), "words": words}
