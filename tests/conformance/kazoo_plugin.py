"""pytest plugin: kazoo's own test-suite, run against the servers that a launcher starts.

kazoo 2.11.0 ships its tests in the wheel. Its harness (``kazoo.testing.common``) writes a
``zoo.cfg`` and starts a JVM; this plugin replaces those few methods by "run the launcher command
with ``ZKC_*`` variables" (contract: ``tests/conformance/README.md``). No test of kazoo is changed.

One cluster lives through all test classes; each test has its own chroot. ``kazoo_races`` closes the
races in kazoo's tests. The servers' logs are ``node-N.log`` in the working directory.

Only the tests named in the file ``KAZOO_SUITE_EXPECTED`` run. A JSON line per start and outcome is
appended to the file ``KAZOO_SUITE_REPORT``, so that a killed run still names the test that hung.
Loaded with ``pytest -p conformance.kazoo_plugin``.
"""

import json
import os
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

# kazoo's harness reads these when it makes its cluster; values only have to be present.
os.environ.setdefault("ZOOKEEPER_VERSION", "3.8.0")
os.environ.setdefault("ZOOKEEPER_PATH", "unused: servers come from the launcher")

from kazoo.testing import common, harness
from OpenSSL import crypto

from conformance import kazoo_races
from support.ports import HOST, free_ports

START_SECONDS_MAX = 60.0
STOP_SECONDS_MAX = 60.0
PORTS_PER_SERVER = 10
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="  # "super:test", as kazoo's tests expect


def launch_command() -> list[str]:
    """The launcher: ``ZKC_LAUNCH`` if set, else the file ``launch`` beside this one."""
    default = shlex.quote(str(Path(__file__).with_name("launch")))
    return ["/bin/sh", "-c", "exec " + (os.environ.get("ZKC_LAUNCH") or default)]


def mode_of(port: int) -> str:
    """What ``srvr`` says after ``Mode:``, or "" while the server does not take writes."""
    try:
        with socket.create_connection((HOST, port), START_SECONDS_MAX) as client:
            client.sendall(b"srvr")
            answer = b"".join(_chunks(client))
    except OSError:
        return ""
    for line in answer.decode("utf-8", "replace").splitlines():
        if line.startswith("Mode:"):
            return line.removeprefix("Mode:").replace("read-only", "").strip()
    return ""


def _chunks(client: socket.socket) -> Iterator[bytes]:
    while chunk := client.recv(65536):
        yield chunk


# ---- what replaces kazoo's methods; ``self`` is kazoo's ManagedZooKeeper or ZookeeperCluster ----


def launcher_environment(info: Any, peers: list[Any], directory: str) -> dict[str, str]:
    """The ``ZKC_*`` variables for one server, from kazoo's ServerInfo records."""
    members = sorted([info, *peers]) if peers else []
    return {
        "ZKC_ID": str(info.server_id),
        "ZKC_DIR": directory,
        "ZKC_CLIENT_PORT": str(info.client_port),
        "ZKC_PEER_PORT": str(info.leader_port),
        "ZKC_ELECTION_PORT": str(info.election_port),
        "ZKC_ADMIN_PORT": str(info.admin_port),
        "ZKC_ROLE": info.peer_type,
        "ZKC_SERVERS": " ".join(
            f"{m.server_id}={HOST}:{m.leader_port}:{m.election_port}:{m.peer_type}:{m.client_port}"
            for m in members
        ),
        "ZKC_SUPER_DIGEST": SUPER_DIGEST,
    }


def tls_environment(info: Any, certificates: dict[str, Any], directory: Path) -> dict[str, str]:
    """The variables for TLS: kazoo's harness made certificates, servers want them as PEM files."""
    made = {
        "ZKC_TLS_CA": ("ca.pem", certificates["ca_cert_pem"]),
        "ZKC_TLS_CERT": (
            "server.pem",
            crypto.dump_certificate(crypto.FILETYPE_PEM, certificates["server_cert"]),
        ),
        "ZKC_TLS_KEY": (
            "server-key.pem",
            crypto.dump_privatekey(crypto.FILETYPE_PEM, certificates["server_key"]),
        ),
    }
    variables = {"ZKC_SECURE_PORT": str(info.secure_client_port)}
    for variable, (name, pem) in made.items():
        path = directory / name
        path.touch(mode=0o600)
        path.write_bytes(pem)
        variables[variable] = str(path)
    return variables


def sasl_environment(jaas: str | None, directory: Path) -> dict[str, str]:
    """The variable for SASL: the JAAS file that kazoo's harness wrote for ZooKeeper."""
    if not jaas:
        return {}
    path = directory / "jaas.conf"
    path.touch(mode=0o600)
    path.write_text(jaas)
    return {"ZKC_JAAS": str(path)}


def run_server(self: Any) -> None:
    """Start one member again, and wait until it serves; not for ever: it may be alone.

    Otherwise the next test would begin with a server that is still starting.
    """
    launch_server(self)
    deadline = time.monotonic() + START_SECONDS_MAX
    while not mode_of(self.client_port) and time.monotonic() < deadline:
        if self.process.poll() is not None:
            return
        time.sleep(0.05)


def log_of(server: Any) -> Path:
    """Outside the server's directory, which goes when kazoo makes a new cluster."""
    return Path(f"node-{server.server_info.server_id}.log")


def last_log_lines(self: Any, count: int = 20) -> list[str]:
    return log_of(self).read_text(errors="replace").splitlines(keepends=True)[-count:]


def launch_server(self: Any) -> None:
    if self.running:
        return
    directory = Path(self.working_path)
    directory.mkdir(parents=True, exist_ok=True)
    environment = launcher_environment(self.server_info, list(self.peers), str(directory))
    environment |= tls_environment(self.server_info, self.ssl_configuration, directory)
    environment |= sasl_environment(self.jaas_config, directory)
    with log_of(self).open("ab") as log:
        # Not a session of its own: whoever kills this run's process group leaves no server behind.
        self.process = subprocess.Popen(
            launch_command(),
            env=os.environ | environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
        )
    self._running = True


def stop_server(self: Any) -> None:
    if not self.running:
        return
    self.process.terminate()
    try:
        self.process.wait(STOP_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        self.process.kill()
        self.process.wait()
    self._running = False


def destroy_server(self: Any) -> None:
    self.stop()
    shutil.rmtree(self.working_path, ignore_errors=True)
    self.working_path = tempfile.mkdtemp(prefix="kazoo-server-")


class ClusterBroken(Exception):
    """The servers of this run do not serve; carries the ends of their logs."""


broken: list[ClusterBroken] = []  # said once: each further test would wait as long


def start_cluster(self: Any) -> None:
    if broken:
        raise ClusterBroken("the cluster did not start for an earlier test either")
    for server in self:
        launch_server(server)
    deadline = time.monotonic() + START_SECONDS_MAX
    while True:
        modes = [mode_of(server.client_port) for server in self]
        if all(modes):
            return
        dead = [s for s in self if s.process.poll() is not None]
        if dead or time.monotonic() > deadline:
            tail = "".join(line for s in (dead or self) for line in s.get_logs())
            error = ClusterBroken(f"servers do not serve (modes {modes}); logs:\n{tail}")
            broken.append(error)
            raise error
        time.sleep(0.05)


def pytest_configure(config: pytest.Config) -> None:
    """Put our methods in place of kazoo's, before any test module is imported."""
    common.ManagedZooKeeper.run = run_server
    common.ManagedZooKeeper.stop = stop_server
    common.ManagedZooKeeper.destroy = destroy_server
    common.ZookeeperCluster.start = start_cluster
    common.ManagedZooKeeper.get_logs = last_log_lines
    harness.KazooTestCase.tearDownClass = classmethod(lambda cls: None)  # keep the cluster
    # The launcher is not told of this setting, so its change needs no new cluster.
    harness.CLUSTER_DEFAULTS["ZOOKEEPER_LOCAL_SESSION_RO"] = "true"
    # kazoo would repeat every setUp that fails, and replace the cluster: that hides broken servers.
    harness.MAX_INIT_TRIES = 1
    size = os.environ.setdefault("ZOOKEEPER_CLUSTER_SIZE", "3")
    os.environ["ZOOKEEPER_PORT_OFFSET"] = str(free_ports(int(size) * PORTS_PER_SERVER)[0])


@pytest.fixture(autouse=True)
def without_races(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    kazoo_races.treat(short_name(request.node.nodeid), monkeypatch)


# ---- which tests run, and how they ended --------------------------------------------------------


def short_name(nodeid: str) -> str:
    """``.../kazoo/tests/test_lock.py::C::t`` and ``test_lock.py::C::t`` are one test."""
    path, _, rest = nodeid.partition("::")
    return f"{Path(path).name}::{rest}"


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    path = os.environ.get("KAZOO_SUITE_EXPECTED")
    if not path:
        return
    expected = frozenset(Path(path).read_text().splitlines())
    config.hook.pytest_deselected(
        items=[item for item in items if short_name(item.nodeid) not in expected]
    )
    items[:] = [item for item in items if short_name(item.nodeid) in expected]


def pytest_runtest_logstart(nodeid: str) -> None:
    _record(nodeid, "did not end", 0.0, "")
    for log in Path().glob("node-*.log"):
        with log.open("a") as out:
            out.write(f"---- {short_name(nodeid)}\n")


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "call" or not report.passed:
        _record(report.nodeid, report.outcome, report.duration, report.longreprtext[-4000:])


def _record(nodeid: str, outcome: str, seconds: float, why: str) -> None:
    if path := os.environ.get("KAZOO_SUITE_REPORT"):
        line = {"test": short_name(nodeid), "outcome": outcome, "seconds": seconds, "why": why}
        with Path(path).open("a", encoding="utf-8") as out:
            out.write(json.dumps(line) + "\n")
