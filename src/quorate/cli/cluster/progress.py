"""Progress of a membership change: a bar on a terminal, plain lines elsewhere."""

from __future__ import annotations

import sys
from time import monotonic, sleep
from types import TracebackType
from typing import Any, Self, TypeAlias

import click

from quorate.cli.cluster.api import Cluster, Refused
from quorate.cli.cluster.view import ClusterView, describe
from quorate.errors import NoQuorum, OutcomeUnknown

_POLL_SECONDS = 0.1
_SILENCE_SECONDS_MAX = 30.0
_STEP_PERCENT = 10

EntryRange: TypeAlias = dict[str, Any]


def watch(cluster: Cluster, wanted: EntryRange, *, quiet: bool) -> ClusterView:
    """Poll until the change ``wanted`` has finished; show progress unless ``quiet``.

    Raises:
        Refused: the change was rolled back; the message says why.
        OutcomeUnknown: there was no leader for too long; the next one may or may not finish it.
    """
    heard = monotonic()
    with _Screen(quiet=quiet) as screen:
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
                screen.show(view)
            sleep(_POLL_SECONDS)
    if not is_applied(wanted, view):
        reason = view.change_failed or "another change was made since"
        raise Refused(f"the change was aborted: {reason}")
    return view


def is_applied(wanted: EntryRange, view: ClusterView) -> bool:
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


def is_already_requested(wanted: EntryRange, view: ClusterView) -> bool:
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

    def __init__(self, *, quiet: bool) -> None:
        self._is_quiet = quiet
        self._printed: dict[int, int] = {}
        self._change = ""
        self._bars: dict[int, Any] = {}
        self._progress: Any = None
        if not quiet and sys.stdout.isatty():
            from rich import progress  # noqa: PLC0415 - not needed without a terminal

            self._progress = progress.Progress(
                progress.TextColumn("{task.description}"),
                progress.BarColumn(bar_width=32),
                progress.TaskProgressColumn(),
                transient=True,
            )

    def __enter__(self) -> Self:
        if self._progress is not None:
            self._progress.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._progress is not None:
            self._progress.stop()

    def show(self, view: ClusterView) -> None:
        """Show the progress of the current change."""
        if self._is_quiet:
            return
        if view.change != self._change:
            self._change = view.change
            self._print(f"in progress: {view.change}")
        for member in view.members:
            if member.percent is None:
                continue
            if self._progress is not None:
                self._move_bar(member.node_id, member.percent)
            elif (
                member.percent >= self._printed.get(member.node_id, -_STEP_PERCENT) + _STEP_PERCENT
            ):
                self._printed[member.node_id] = member.percent
                self._print(f"node {member.node_id} is {member.description}")

    def _move_bar(self, node: int, percent: int) -> None:
        if node not in self._bars:
            message = f"node {node} is catching up"
            self._bars[node] = self._progress.add_task(message, total=100)
        self._progress.update(self._bars[node], completed=percent)

    def _print(self, message: str) -> None:
        if self._progress is not None:
            self._progress.console.print(message)
        else:
            click.echo(message)
            sys.stdout.flush()
