"""The output of ``quorate up``: a line per event, and on a terminal a live table below them."""

import threading
from typing import Any

import click

from quorate.cli.common.columns import Cell, Painted, format_table
from quorate.cli.common.live import Live
from quorate.cli.up.local_cluster import LocalCluster, LocalNode

_HEADINGS = ("node", "role", "client", "admin", "pid", "state", "zxid", "lag", "data")
_COLOURS = {"leader": "bright_green", "follower": "green"}


class Screen:
    """Events and the table of nodes."""

    def __init__(self) -> None:
        self._live = Live(err=False)
        self._table: list[str] = []
        self._lock = threading.Lock()  # the thread that opens the browser reports too

    def report(self, message: str) -> None:
        """Print an event."""
        with self._lock:
            self._live.show()
            click.echo(message)
            self._live.show(*self._table)

    def show(self, cluster: LocalCluster, pages: dict[int, dict[str, Any] | None]) -> None:
        """Redraw the table from the nodes' status pages."""
        serving = sum(1 for page in pages.values() if page and page.get("serving"))
        if serving == len(cluster.nodes):
            line = f"ready: connect with {cluster.servers}"
        elif serving:
            line = f"{serving} of {len(cluster.nodes)} nodes serve: {cluster.servers}"
        else:
            line = "no node serves (yet)"
        rows: list[list[Cell]] = []
        for nodes in cluster.groups:
            found = [pages.get(node.key) for node in nodes]
            newest = max((int(page["commit_index"]) for page in found if page), default=0)
            rows += [_row(node, page, newest) for node, page in zip(nodes, found, strict=True)]
        headings = ("group", *_HEADINGS) if len(cluster.groups) > 1 else _HEADINGS
        table = format_table(headings, rows, right=("zxid", "lag"))
        self.show_lines(*table, line)

    def show_lines(self, *lines: str) -> None:
        """Replace the table."""
        with self._lock:
            self._table = ["", *lines, "Ctrl-C stops all nodes", ""]
            self._live.show(*self._table)


def _row(node: LocalNode, page: dict[str, Any] | None, newest: int) -> list[Cell]:
    role = zxid = lag = ""
    state: Cell = "no answer"
    if not node.is_running:
        state = Painted(f"dead ({node.exit_reason()})", "red")
    elif page is not None:
        role, zxid = str(page["role"]), f"0x{int(page.get('zxid', 0)):x}"
        state = "not serving" if page.get("leader") else "waiting for a leader"
        if page.get("serving"):
            state = "serving"
        lag = str(max(0, newest - int(page["applied_index"])))
    return [
        *([str(node.group)] if node.group else []),
        *(str(node.node_id), Painted(role, _COLOURS.get(role, ""))),
        *(str(node.client), str(node.admin), str(node.pid)),
        *(state, zxid, lag, str(node.directory / "data")),
    ]
