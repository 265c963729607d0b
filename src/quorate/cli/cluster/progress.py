"""Progress of a membership change: a bar on a terminal, plain lines elsewhere."""

from time import monotonic, sleep
from typing import Any, TypeAlias

import click

from quorate.cli.cluster.api import Cluster, Refused
from quorate.cli.cluster.view import ClusterView, describe
from quorate.cli.common.live import Live, bar
from quorate.errors import NoQuorum, OutcomeUnknown

_POLL_SECONDS = 0.1
_SILENCE_SECONDS_MAX = 30.0
_STEP_PERCENT = 10

Change: TypeAlias = dict[str, Any]


def watch(cluster: Cluster, wanted: Change, *, quiet: bool) -> ClusterView:
    """Poll until the change ``wanted`` has finished; show progress unless ``quiet``.

    Raises:
        Refused: the change was rolled back; the message says why.
        OutcomeUnknown: there was no leader for too long; the next one may or may not finish it.
    """
    heard = monotonic()
    with Live(err=False) as live:
        screen = _Screen(live)
        while True:
            try:
                view = describe(cluster.page())
            except NoQuorum as error:
                if monotonic() > heard + _SILENCE_SECONDS_MAX:
                    raise OutcomeUnknown(f"the cluster has no leader: {error}") from None
            else:
                heard = monotonic()
                if not view.change:
                    break
                if not quiet:
                    screen.show(view)
            sleep(_POLL_SECONDS)
    if not is_applied(wanted, view):
        reason = view.change_failed or "another change was made since"
        raise Refused(f"the change was aborted: {reason}")
    return view


def is_applied(wanted: Change, view: ClusterView) -> bool:
    """Whether the membership reflects the requested change."""
    roles = {member.node_id: member.role for member in view.members}
    priorities = {str(member.node_id): member.priority for member in view.members}
    addresses = {str(member.node_id): member.address for member in view.members}
    return (
        all(roles.get(new["node_id"]) == new["role"] for new in wanted.get("add", []))
        and not any(node in roles for node in wanted.get("remove", []))
        and all(roles.get(node) == "voter" for node in wanted.get("promote", []))
        and all(roles.get(node) == "learner" for node in wanted.get("demote", []))
        and wanted.get("priorities", {}).items() <= priorities.items()
        and wanted.get("addresses", {}).items() <= addresses.items()
    )


def is_already_requested(wanted: Change, view: ClusterView) -> bool:
    """Whether these new members were already requested, as a joining node does for itself."""
    members = {member.node_id: member for member in view.members}
    new = wanted.get("add", [])
    return (
        set(wanted) == {"add"}
        and all(each["node_id"] in members for each in new)
        and all(members[each["node_id"]].address == each["address"] for each in new)
        and all(members[each["node_id"]].role.startswith(each["role"]) for each in new)
    )


class _Screen:
    """Where progress is shown."""

    def __init__(self, live: Live) -> None:
        self._live = live
        self._printed: dict[int, int] = {}
        self._change = ""

    def show(self, view: ClusterView) -> None:
        """Show the progress of the current change."""
        if view.change != self._change:
            self._change = view.change
            self._live.show()
            click.echo(f"in progress: {view.change}")
        bars = []
        for member in view.members:
            node, percent = member.node_id, member.percent
            if percent is None:
                continue
            if self._live.is_on:
                bars.append(f"node {node} is catching up {bar(percent, 100)} {percent:3} %")
            elif percent >= self._printed.get(node, -_STEP_PERCENT) + _STEP_PERCENT:
                self._printed[node] = percent
                click.echo(f"node {node} is {member.description}")
        self._live.show(*bars)
