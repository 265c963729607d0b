"""``quorate cluster wait``: wait for a healthy cluster, for rolling restarts."""

import sys
from collections.abc import Mapping
from time import monotonic, sleep

import click

from quorate.cli.cluster.api import Cluster, admin_option
from quorate.cli.cluster.nodes import complete, second_hand
from quorate.cli.cluster.view import ClusterView, Page, describe, report_age_seconds
from quorate.cli.common.options import json_option, print_json, read_duration_ms
from quorate.errors import NoQuorum, UsageError
from quorate.node.admin.explanations import missing_links
from quorate.node.settings.units import parse_duration_ms

_POLL_SECONDS = 0.2
_ELECTION_TIMEOUT_MS = 500  # assumed for nodes that do not report theirs


@click.command("wait", short_help="Wait until all members have caught up.")
@click.option(
    "--tolerates",
    type=click.IntRange(0),
    metavar="N",
    help="Wait only until N more voter failures are tolerated (default: full fault tolerance, "
    "with every member in step).",
)
@click.option(
    "--timeout",
    "timeout_ms",
    default="5m",
    show_default=True,
    metavar="TIME",
    callback=read_duration_ms,
    help="Exit with 1 after this long.",
)
@admin_option
@json_option
def wait(tolerates: int | None, timeout_ms: int, admin: str, as_json: bool) -> None:
    """Wait until all members are running and caught up, so that the next node may be stopped.

    Exits with 0 once this has held for longer than the leader needs to detect a stopped node, by
    reports that the members made after this command began, and with 1 on timeout. Prints what it is
    waiting for.
    """
    cluster = Cluster(admin)
    started = monotonic()
    deadline, holds_since, printed = started + timeout_ms / 1000, 0.0, [""]
    while True:
        waited_seconds = monotonic() - started
        view, hold_seconds, age_seconds = _poll(cluster)
        missing = why_wait(view, tolerates) if isinstance(view, ClusterView) else [view]
        now = monotonic()
        holds_since = 0.0 if missing else holds_since or now
        is_proven = now - holds_since >= hold_seconds and age_seconds <= waited_seconds
        if isinstance(view, ClusterView) and not missing and is_proven:
            break
        if now > deadline:
            _give_up(missing, timeout_ms, as_json=as_json)
        if missing and missing != printed and not as_json:
            printed = missing
            click.echo(f"waiting: {'; '.join(missing)}")
            sys.stdout.flush()
        sleep(_POLL_SECONDS)
    if as_json:
        print_json({"reached": True, **view.to_json()})
    else:
        click.echo(view.verdict)


def why_wait(view: ClusterView, tolerates: int | None) -> list[str]:
    """The conditions that are not met yet.

    Raises:
        UsageError: there are too few voters to ever reach ``tolerates``.
    """
    if tolerates is not None:
        if tolerates > view.tolerated_when_whole:
            raise UsageError(
                f"--tolerates is {tolerates}, but {view.voters} voters tolerate "
                f"{view.tolerated_when_whole} at most"
            )
        return [view.verdict, *view.reasons] if view.failures_tolerated < tolerates else []
    if not view.members:  # the leader could not be asked for them
        return view.notes
    missing = [
        f"node {member.node_id}: {member.description}"
        for member in view.members
        if member.state not in ("leads", "in step")
    ]
    if view.change:
        missing.append(f"a change is in progress: {view.change}")
    if not missing and view.failures_tolerated < view.tolerated_when_whole:
        missing += [view.verdict, *view.reasons]
    return missing


def _poll(cluster: Cluster) -> tuple[ClusterView | str, float, float]:
    """The cluster's state or why it is unknown, how long it must stay healthy, and its age."""
    pages = cluster.pages()
    hold_seconds = _hold_seconds(pages)
    try:
        page = cluster.page()
    except NoQuorum as error:
        if view := second_hand(pages, str(error)):
            ages = [report_age_seconds(page) for page in pages.values()]
            return view, hold_seconds, max(ages)
        absent = [link for page in pages.values() for link in missing_links(page)]
        return "; ".join([f"no {'quorum' if pages else 'answer'} ({error})", *absent]), 0.0, 0.0
    return complete(describe(page), pages), hold_seconds, report_age_seconds(page)


def _hold_seconds(pages: Mapping[str, Page]) -> float:
    """Twice the election timeout: the leader counts a stopped node as active for one."""
    timeouts = [page.get("settings", {}).get("election_timeout") for page in pages.values()]
    return (
        2
        * max([_ELECTION_TIMEOUT_MS, *(parse_duration_ms(text) for text in timeouts if text)])
        / 1000
    )


def _give_up(missing: list[str], timeout_ms: int, *, as_json: bool) -> None:
    reasons = missing or ["the cluster has not been healthy for long enough"]
    if as_json:
        print_json({"reached": False, "waiting_for": reasons})
    else:
        click.echo(
            f"quorate: timed out after {timeout_ms / 1000:g} s: {'; '.join(reasons)}", err=True
        )
    raise SystemExit(1)
