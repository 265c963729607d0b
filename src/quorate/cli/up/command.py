"""``quorate up``: a local cluster until Ctrl-C.

Starts the nodes, polls their admin pages, and reports changes. Dead nodes are not restarted,
so that users can observe a failure.
"""

import signal
import threading
import time
import webbrowser
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

import click

from quorate.cli.common.ask import status_page
from quorate.cli.common.options import DIRECTORY, read_duration_ms
from quorate.cli.up.local_cluster import (
    GROUP_PORT_STEP,
    HOST,
    PEER_PORT_OFFSET,
    LocalCluster,
    LocalNode,
)
from quorate.cli.up.machines import LocalMachines, MachineWatcher
from quorate.cli.up.screen import Screen
from quorate.consensus.registry import DEFAULT_ENGINE, ENGINES
from quorate.errors import UsageError
from quorate.node.settings.dns_settings import require_dns_extra
from quorate.node.settings.object_settings import check_sources, parse_classes
lazy from quorate.cli.certs.dev_authority import ensure_certificates

_POLL_SECONDS_STARTING = 0.05
_POLL_SECONDS = 0.25
_CALM_SECONDS = 4.0
"""Between polls of several groups in which nothing changes; answers cost them CPU time."""
_ASK_SECONDS = 0.5
_NODES_MAX = 9
_GROUPS_MAX = PEER_PORT_OFFSET // GROUP_PORT_STEP
_POLLS_PATIENT = 12
"""A switch that only waits for a node is not reported sooner: every start has one."""


class Watcher:
    """Polls the nodes of a started cluster and reports each change once."""

    def __init__(self, cluster: LocalCluster, screen: Screen) -> None:
        self._cluster = cluster
        self._screen = screen
        self._context = cluster.context()
        self._serving: set[int] = set()
        self._dead: set[int] = set()
        self._misplaced: set[int] = set()  # their folders are another group's
        self._leaders: dict[int, int] = {}
        self._waited: dict[str, int] = {}
        self._reasons: dict[str, str] = {}
        self._state: list[object] = []
        self._changed_seconds = self._due_seconds = 0.0
        self.is_ready = False

    def poll(self) -> bool:
        """Poll every node once and report changes; False when no node is left."""
        running = sum(node.is_running for node in self._cluster.nodes)
        has_died = running + len(self._dead) < len(self._cluster.nodes)
        if time.monotonic() < self._due_seconds and not has_died:
            return True
        pages: dict[int, dict[str, Any] | None] = {}
        for node in self._cluster.nodes:
            pages[node.key] = self._poll_node(node)
        for nodes in self._cluster.groups:
            self._report_leader(nodes, pages)
        if not self.is_ready and len(self._serving) == len(self._cluster.nodes):
            self.is_ready = True
            self._cluster.note_ready()
            self._screen.report(f"live page: {self._cluster.page}")
            self._screen.report(f"ready: {self._cluster.servers}")
        self._screen.show(self._cluster, pages)
        if self.is_ready and len(self._cluster.groups) > 1:
            self._slow_down(pages)
        return len(self._dead) < len(self._cluster.nodes)

    def _slow_down(self, pages: dict[int, dict[str, Any] | None]) -> None:
        """Pause for as long as nothing has changed, up to a limit."""
        now, keys = time.monotonic(), ("role", "serving", "applied_index")
        state: list[object] = [page and [page.get(key) for key in keys] for page in pages.values()]
        if state != self._state:
            self._state, self._changed_seconds = state, now
        self._due_seconds = now + min(max(now - self._changed_seconds, 0.5), _CALM_SECONDS)

    def _poll_node(self, node: LocalNode) -> dict[str, Any] | None:
        number = node.key
        if number in self._dead:
            return None
        if not node.is_running:
            self._dead.add(number)
            self._serving.discard(number)
            if node.was_removed:
                self._screen.report(f"{node.name} was removed from the cluster and has stopped")
                return None
            tail = "".join(f"\n    {line}" for line in node.log_tail())
            self._screen.report(
                f"{node.name} died ({node.exit_reason()}); end of {node.log}:{tail}"
            )
            return None
        page = status_page(node.admin, _ASK_SECONDS, self._context)
        if page is not None and page.get("serving") and number not in self._serving:
            self._serving.add(number)
            self._screen.report(f"{node.name} serves clients on {node.client} (pid {node.pid})")
        elif page is not None and not page.get("serving") and number in self._serving:
            self._serving.discard(number)
            self._screen.report(f"{node.name} does not serve: it has no leader")
        group = page.get("group", {}) if page else {}
        is_founded = group.get("founded") and group.get("doubt") != "new"
        if is_founded and group["why_not_serving"] and number not in self._misplaced:
            self._misplaced.add(number)
            self._screen.report(f"{node.name} does not serve: {group['why_not_serving']}")
        return page

    def _report_leader(
        self, nodes: list[LocalNode], pages: dict[int, dict[str, Any] | None]
    ) -> None:
        answers = [(node, page) for node in nodes if (page := pages[node.key])]
        leading = [(node, page) for node, page in answers if page.get("role") == "leader"]
        if not leading:
            return
        leader, newest = max(leading, key=lambda each: int(each[1]["epoch"]))
        if leader.node_id != self._leaders.get(leader.group) and newest.get("serving"):
            self._leaders[leader.group] = leader.node_id
            self._screen.report(f"{leader.name} leads (epoch {newest['epoch']})")
        where = f" in group {leader.group}" if leader.group else ""
        for each in newest.get("objects", ()):
            self._report_class(each["name"] + where, each["waiting"], each["runs_given_code"])

    def _report_class(self, name: str, reason: str, runs_given_code: bool) -> None:
        if runs_given_code:
            self._waited.pop(name, None)
            if self._reasons.pop(name, None):
                self._screen.report(f"{name} runs the given code")
            return
        self._waited[name] = self._waited.get(name, 0) + self.is_ready
        is_lasting = "held back" in reason or self._waited[name] > _POLLS_PATIENT
        if reason and is_lasting and reason != self._reasons.get(name):
            self._reasons[name] = reason
            self._screen.report(f"{name} does NOT run the given code: {reason}")


@click.command("up")
@click.option(
    "--nodes",
    envvar="QUORATE_NODES",
    type=click.IntRange(1, _NODES_MAX),
    default=3,
    show_default=True,
    help="How many nodes; 3 survive the loss of 1, 5 of 2.",
)
@click.option(
    "--groups",
    envvar="QUORATE_GROUPS",
    type=click.IntRange(1, _GROUPS_MAX),
    default=1,
    show_default=True,
    help="How many clusters of --nodes each share one namespace; fixed for a DIR. Each further "
    "group's ports are 10 higher.",
)
@click.option(
    "--machines",
    type=click.IntRange(1, _NODES_MAX),
    help="Run so many machines, which place the --groups (at least 2) of --nodes each among "
    "themselves, and rebuild what a dead one held. Each further machine's ports are 300 higher. "
    "Not with --tls, --record or --engine.",
)
@click.option(
    "--rebuild-after",
    metavar="TIME",
    callback=read_duration_ms,
    help="With --machines: how long one may be gone before that happens.  [default: 5s]",
)
@click.option(
    "--dir",
    "directory",
    envvar="QUORATE_DIR",
    default="./quorate-data",
    show_default=True,
    type=DIRECTORY,
    help="Where data and logs go; kept for the next start.",
)
@click.option(
    "--base-port",
    envvar="QUORATE_BASE_PORT",
    type=click.IntRange(1024, 65000),
    default=2181,
    show_default=True,
    help="Client port of node 1; its peer port is 100 and its admin port 200 higher.",
)
@click.option(
    "--dns-port",
    metavar="PORT",
    type=click.IntRange(1, 65000),
    help="Answer DNS queries: node 1 on this port, node 2 on the next (needs the extra dns).",
)
@click.option(
    "--tls",
    "with_tls",
    is_flag=True,
    help="TLS on all ports, with certificates made for it in DIR/certs (needs the extra tls).",
)
@click.option(
    "--objects",
    envvar="QUORATE_OBJECTS",
    multiple=True,
    metavar="MODULE:CLASS,...",
    help="Python classes to replicate, such as shop.py:Stock or shop:Stock.",
)
@click.option(
    "--engine",
    envvar="QUORATE_ENGINE",
    type=click.Choice(list(ENGINES)),
    default=DEFAULT_ENGINE,
    show_default=True,
    help="Consensus engine; paxos and zab are for study. Each needs a DIR of its own.",
)
@click.option("--open", "opens_page", is_flag=True, help="Show the live page in a browser.")
@click.option(
    "--record", is_flag=True, help="Record each node in DIR/node-N/recording, for quorate replay."
)
def command(
    nodes: int,
    groups: int,
    machines: int | None,
    rebuild_after: int | None,
    directory: Path,
    base_port: int,
    dns_port: int | None,
    with_tls: bool,
    opens_page: bool,
    record: bool,
    engine: str,
    objects: tuple[str, ...],
) -> None:
    """Run a local cluster, one process per node, until Ctrl-C.

    Each node's data and log are kept in DIR/node-N, DIR/group-G/node-N or DIR/machine-N; the next
    "up" continues from there. What dies is not restarted, except for a running machine's nodes. To
    start over, delete DIR.

    Closing the terminal ends the cluster, as Ctrl-C does, unless it was started with nohup. A node
    that is sent SIGHUP reloads its files.
    """
    classes = ",".join(objects)
    # One clear error instead of three dead nodes.
    kept = [*directory.glob("node-*/data"), *directory.glob("group-*/node-*/data")]
    check_sources(parse_classes(classes), *kept, *directory.glob("machine-*/data/group-*"))
    cluster: LocalCluster
    if machines is not None:
        if with_tls or record or engine != DEFAULT_ENGINE:
            raise UsageError("--machines cannot be combined with --tls, --record or --engine")
        if machines < nodes:
            raise UsageError(f"each of a group's {nodes} --nodes needs one of the --machines")
        flags = [f"--groups={max(2, groups)}", f"--replicas={nodes}"]
        flags += [f"--rebuild-after={max(1000, rebuild_after or 5000)}ms", "--"]
        cluster = LocalMachines(directory, machines, base_port, flags)
    elif rebuild_after is not None:
        raise UsageError("--rebuild-after needs --machines")
    else:
        certificates = _make_certificates(directory / "certs", nodes) if with_tls else None
        cluster = LocalCluster(
            directory, nodes, base_port, certificates, records=record, groups=groups
        )
        cluster.flags += ["--engine", engine]
    cluster.check_directory()
    cluster.flags += ["--objects", classes] if classes else []
    if dns_port is not None:
        require_dns_extra("--dns-port")
        cluster.add_dns(dns_port)
    cluster.check_ports()
    if dns_port is not None:
        click.echo(f"DNS: dig @{HOST} -p {dns_port} zookeeper.quorate SRV")
    if engine != DEFAULT_ENGINE:
        click.echo(
            f"the {engine} engine is for study, and has fixed membership (docs/learning/engines.md)"
        )
    # Not an Event: its ``set`` would wait for a lock that the interrupted ``wait`` may hold.
    signals: SimpleQueue[int] = SimpleQueue()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # by nohup
            signal.signal(number, lambda caught, _: signals.put(caught))
    try:
        is_alive = _run(cluster, Screen(), signals, opens_page)
    finally:
        cluster.stop()
    click.echo("stopped" if is_alive else "no node is left")
    raise SystemExit(0 if is_alive else 1)


def _make_certificates(directory: Path, nodes: int) -> Path:
    ensure_certificates(directory, nodes)
    click.echo(
        f"TLS with certificates for development in {directory}; clients need ca.pem, client.pem "
        "and client-key.pem from there"
    )
    return directory


def _run(
    cluster: LocalCluster, screen: Screen, signals: SimpleQueue[int], opens_page: bool
) -> bool:
    """Watch until told to stop (True) or until no node is left (False)."""
    cluster.start()
    watcher: Watcher | MachineWatcher
    if isinstance(cluster, LocalMachines):
        watcher = MachineWatcher(cluster, screen)
    else:
        watcher = Watcher(cluster, screen)
    while watcher.poll():
        if opens_page and watcher.is_ready:
            opens_page = False
            # In a thread, because some browsers return only when they are closed.
            threading.Thread(target=_open_page, args=(cluster, screen), daemon=True).start()
        starting_seconds = _POLL_SECONDS_STARTING * len(cluster.groups)
        try:
            signals.get(timeout=_POLL_SECONDS if watcher.is_ready else starting_seconds)
        except Empty:
            continue
        screen.report("stopping")
        return True
    return False


def _open_page(cluster: LocalCluster, screen: Screen) -> None:
    if cluster.certificates is not None:
        screen.report(
            f"the browser needs the CA and the client certificate in {cluster.certificates}"
        )
    if not webbrowser.open(cluster.page):
        screen.report(f"found no browser to start; open {cluster.page} yourself")
