"""A local cluster: starts and stops one ``quorate serve`` process per node.

    DIR/node-N/data    the node's data directory
    DIR/node-N/log     its standard output and error

Ports follow from the base port B: node N listens for clients on B + N - 1, for other nodes on
B + 100 + N - 1, and for administration on B + 200 + N - 1. Only loopback is used. With a directory
of certificates all three require mutual TLS.

Invariant: no node outlives this process. Each node's standard input is a pipe whose other end only
this process holds; when it dies, even by kill -9, the nodes read end-of-file and stop.
"""

from __future__ import annotations

import os
import signal
import socket
import ssl
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from quorate.cli.tls_options import TlsFiles
from quorate.cluster.addresses import Address
from quorate.errors import UsageError
from quorate.node.exit_codes import EXIT_REMOVED

_HOST = "127.0.0.1"
PEER_PORT_OFFSET = 100
ADMIN_PORT_OFFSET = 200
_STOP_SECONDS = 10.0
_TAIL_BYTES, _TAIL_LINES = 4096, 5


@dataclass(slots=True)
class LocalNode:
    """One node of the cluster and its process."""

    node_id: int
    directory: Path
    client: Address
    peer: Address
    admin: Address
    process: subprocess.Popen[bytes] | None = None

    @property
    def log(self) -> Path:
        """The path of its log file."""
        return self.directory / "log"

    @property
    def pid(self) -> int:
        """Its process id; 0 before it is started."""
        return self.process.pid if self.process is not None else 0

    @property
    def is_running(self) -> bool:
        """Whether its process is running."""
        return self.process is not None and self.process.poll() is None

    @property
    def was_removed(self) -> bool:
        """Whether it stopped because it was removed from the cluster."""
        return self.process is not None and self.process.poll() == EXIT_REMOVED

    def exit_reason(self) -> str:
        """How its process ended."""
        assert self.process is not None
        code = self.process.returncode
        assert code is not None
        if code < 0:
            return f"killed by {signal.Signals(-code).name}"
        return f"exit code {code}"

    def log_tail(self) -> list[str]:
        """The end of its log."""
        try:
            with self.log.open("rb") as log:
                log.seek(0, os.SEEK_END)
                log.seek(max(0, log.tell() - _TAIL_BYTES))
                return log.read().decode("utf-8", "replace").splitlines()[-_TAIL_LINES:]
        except OSError:
            return []


class LocalCluster:
    """Starts and stops the nodes.

    Args:
        directory: holds one folder per node.
        nodes: how many.
        base_port: client port of node 1.
        certificates: what ``quorate certs dev`` made, for TLS everywhere; None: no TLS.
        records: each node keeps a recording in its folder.
    """

    def __init__(
        self,
        directory: Path,
        nodes: int,
        base_port: int,
        certificates: Path | None = None,
        *,
        records: bool = False,
    ) -> None:
        self._records = records
        self.certificates = certificates
        self.flags: list[str] = []  # for every node
        self.nodes = [
            LocalNode(
                number,
                directory / f"node-{number}",
                Address(_HOST, base_port + number - 1),
                Address(_HOST, base_port + PEER_PORT_OFFSET + number - 1),
                Address(_HOST, base_port + ADMIN_PORT_OFFSET + number - 1),
            )
            for number in range(1, nodes + 1)
        ]

    @property
    def servers(self) -> str:
        """The connection string for clients."""
        return ",".join(str(node.client) for node in self.nodes)

    @property
    def page(self) -> str:
        """The address of the live page, with the ports that it tries when its node dies."""
        scheme = "http" if self.certificates is None else "https"
        ports = ",".join(str(node.admin.port) for node in self.nodes)
        return f"{scheme}://{self.nodes[0].admin}/#ports={ports}"

    def context(self) -> ssl.SSLContext | None:
        """The TLS context for querying the nodes; None without TLS."""
        if self.certificates is None:
            return None
        here = self.certificates
        files = TlsFiles(here / "ca.pem", here / "client.pem", here / "client-key.pem")
        return files.context(checks_hostname=False)

    def check_ports(self) -> None:
        """Check that all ports are free before starting any node.

        Raises:
            UsageError: one is not; the message says which and what to do.
        """
        for node in self.nodes:
            uses = (("clients", node.client), ("peers", node.peer), ("admin", node.admin))
            for use, address in uses:
                with socket.socket() as sock:
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    try:
                        sock.bind(address)
                    except OSError as error:
                        raise UsageError(
                            f"port {address.port} (node {node.node_id}, {use}) cannot be used: "
                            f"{error.strerror}; free it (is another cluster running?) or "
                            "choose another --base-port"
                        ) from None

    def start(self) -> None:
        """Start every node."""
        members = ",".join(f"{node.node_id}={node.peer}" for node in self.nodes)
        reading, self._writing = os.pipe()
        try:
            for node in self.nodes:
                node.directory.mkdir(parents=True, exist_ok=True)
                record = ["--record", str(node.directory / "recording")] if self._records else []
                with node.log.open("ab") as log:
                    node.process = subprocess.Popen(  # noqa: S603 - our own program
                        [*_serve_command(node, members, self.certificates), *record, *self.flags],
                        stdin=reading,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,  # the parent handles Ctrl-C and stops the nodes
                    )
        finally:
            os.close(reading)

    def stop(self) -> None:
        """Send SIGTERM to all nodes, and SIGKILL to those still running after ten seconds."""
        running = [node.process for node in self.nodes if node.process is not None]
        for process in running:
            if process.poll() is None:
                process.terminate()
        deadline = time.monotonic() + _STOP_SECONDS
        for process in running:
            try:
                process.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def _serve_command(node: LocalNode, members: str, certificates: Path | None) -> list[str]:
    command = [
        *(sys.executable, "-m", "quorate", "serve", "--stop-with-stdin"),
        *("--id", str(node.node_id), "--data", str(node.directory / "data")),
        *("--peer-listen", str(node.peer), "--cluster", members),
        *("--admin-listen", str(node.admin)),
    ]
    if certificates is None:
        return [*command, "--listen", str(node.client)]
    name = f"node-{node.node_id}"
    return [
        *command,
        *("--listen", "none", "--client-tls-listen", str(node.client), "--admin-tls", "mutual"),
        *("--tls-ca", str(certificates / "ca.pem")),
        *("--tls-cert", str(certificates / f"{name}.pem")),
        *("--tls-key", str(certificates / f"{name}-key.pem")),
    ]
