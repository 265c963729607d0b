"""Launchers for quorate, ZooKeeper, etcd and Redis clusters on free loopback ports.

Every system runs with its defaults and syncs to the same disk. Only addresses and directories are
set, plus fsync and replication for Redis and a larger quota for etcd. A launcher kills only
processes that it started.
"""

import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

import machine

import quorate
from support.harness import Cluster, Node, end_on_sigterm, environment, wait_until
from support.ports import HOST, free_ports

ROOT = Path(__file__).resolve().parents[1]
START_SECONDS_MAX = 60
IS_COMPILED = "from quorate.compiling.sources import is_compiled; exit(not is_compiled())"


def ask(
    port: int, question: bytes, tls: ssl.SSLContext | None = None, *, until: bytes = b""
) -> str:
    """Send some bytes; what comes back, until the end or ``until``; "" on failure."""
    answer = b""
    try:
        with (
            socket.create_connection((HOST, port), timeout=5 if tls else 1) as plain,
            tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as sock,
        ):
            sock.sendall(question)
            while (chunk := sock.recv(65536)) and not (until and until in answer + chunk):
                answer += chunk
            answer += chunk
    except OSError:
        pass
    return answer.decode(errors="replace")


def first_number(command: list[str]) -> str | None:
    """Run a program for its version; None if there is no such program."""
    if shutil.which(command[0]) is None:
        return None
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    found = re.search(r"\d+(\.\d+)+", done.stdout + done.stderr)
    return found.group() if found else "unknown"


class System(ABC):
    """Nodes of one system, numbered from 1. A context manager: they are all dead at the end."""

    name = ""
    title = ""
    protocol = "zookeeper"
    """That of the load generator."""
    package = ""
    """What to install if it is missing."""
    warmup_seconds = 1.0
    """Of load before the first measurement: a JVM compiles what it runs often."""
    ports: dict[int, list[int]]
    """Of each node; clients use the first."""
    tls: ssl.SSLContext | None = None
    """What a client needs, if the nodes require TLS."""

    def __init__(self, directory: Path, size: int = 3, options: Iterable[str] = ()) -> None:
        self.directory, self.options = directory, list(options)
        self.numbers = range(1, size + 1)

    @property
    @abstractmethod
    def processes(self) -> dict[int, subprocess.Popen[bytes]]:
        """Of each node that was started."""

    @classmethod
    @abstractmethod
    def version(cls) -> str | None:
        """What is installed; None if it is not."""

    @abstractmethod
    def role(self, number: int) -> str:
        """The node's role, "leader" or "follower"; empty while it does not serve."""

    @abstractmethod
    def spawn(self, number: int) -> None:
        """Start one node; does not wait."""

    @abstractmethod
    def log_tail(self, number: int) -> str:
        """The end of a node's log."""

    # ---- starting and ending -------------------------------------------------------------------

    def __enter__(self) -> Self:
        end_on_sigterm()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill_all()

    def start(self) -> None:
        """Start all that do not run and wait until each serves."""
        for number in self.numbers:
            if not self.is_running(number):
                self.spawn(number)
        self.wait_serving()

    def wait_serving(self) -> None:
        """Wait until every running node reports its role."""
        for number in self.numbers:
            if self.is_running(number):
                self.wait_node(number)

    def wait_node(self, number: int) -> None:
        """Wait until one node serves; fails at once if it has died."""

        def serves() -> bool:
            if not self.is_running(number):
                raise SystemExit(f"{self.title} did not start:\n{self.log_tail(number)}")
            return bool(self.role(number))

        wait_until(serves, START_SECONDS_MAX, f"{self.title}, node {number}, serves")

    def is_running(self, number: int) -> bool:
        """Whether its process lives."""
        process = self.processes.get(number)
        return process is not None and process.poll() is None

    def kill_all(self) -> None:
        """Kill -9 for all nodes at once, and wait for their end."""
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait(20)

    def send(self, number: int, what: signal.Signals) -> None:
        """Send a signal to one node."""
        self.processes[number].send_signal(what)

    # ---- inspection ----------------------------------------------------------------------------

    def leader_among(self, numbers: Iterable[int]) -> int:
        """Number of the one of these nodes that leads now; 0 if none does."""
        running = filter(self.is_running, numbers)
        return next((number for number in running if self.role(number) == "leader"), 0)

    def leader(self) -> int:
        """Number of the node that leads; waits until there is one."""
        what = f"a node of {self.title} leads"
        return int(wait_until(lambda: self.leader_among(self.numbers), START_SECONDS_MAX, what))

    def wait_settled(self) -> None:
        """Wait until all nodes serve again and agree on who leads."""

        def is_settled() -> bool:
            roles = [self.role(number) for number in self.numbers]
            return all(roles) and roles.count("leader") == 1

        wait_until(is_settled, START_SECONDS_MAX, f"{self.title} has one leader")

    def address(self, number: int) -> str:
        """Where clients find a node."""
        return f"{HOST}:{self.ports[number][0]}"

    def addresses(self, connections: int) -> str:
        """Targets of a load: the leader for a single connection, else all nodes."""
        if connections == 1:
            return self.address(self.leader())
        return ",".join(self.address(number) for number in self.numbers)

    @property
    def pids(self) -> list[int]:
        """Processes of the running nodes."""
        return [self.processes[number].pid for number in self.numbers if self.is_running(number)]

    def resident_mib(self) -> float:
        """Memory of all nodes together."""
        return machine.resident_mib(self.pids)


class Quorate(System):
    """A checkout, by the interpreter that runs the measurement."""

    name, title, package = "quorate", "quorate", "quorate"
    checkout = ROOT

    def __init__(self, directory: Path, size: int = 3, options: Iterable[str] = ()) -> None:
        super().__init__(directory, size, options)
        self.cluster, *self._other_groups = self.clusters()
        self.numbers = range(1, len(self.nodes) + 1)
        self.ports = {n: [node.client_port] for n, node in self.nodes.items()}
        for node in self.nodes.values():
            node.environ = node.environ | self.search_path()

    def clusters(self) -> list[Cluster]:
        """Make a cluster for each group; the first takes the load."""
        return [Cluster(self.directory, len(self.numbers), self.options)]

    @property
    def nodes(self) -> dict[int, Node]:
        """Those of further groups are numbered after the first's."""
        others = (node for group in self._other_groups for node in group.nodes.values())
        return self.cluster.nodes | dict(enumerate(others, len(self.cluster.nodes) + 1))

    @classmethod
    def search_path(cls) -> dict[str, str]:
        """The variable that makes a process import the checkout."""
        return {"PYTHONPATH": str(cls.checkout / "src")}

    @property
    def processes(self) -> dict[int, subprocess.Popen[bytes]]:
        return {n: node.process for n, node in self.nodes.items() if node.process}

    @classmethod
    def version(cls) -> str | None:
        number = quorate.__version__
        git = ["git", "-C", str(cls.checkout)]
        describe = [*git, "describe", "--always"]
        commit = subprocess.run(
            describe, capture_output=True, text=True, check=False
        ).stdout.strip()
        # Not ``--dirty``: in a series, the saved results of one benchmark would mark the next.
        if commit and subprocess.call([*git, "diff", "--quiet", "HEAD", "--", "src"]):
            commit += "-dirty"
        probe = [sys.executable, "-c", IS_COMPILED]
        how = (
            "sources"
            if subprocess.call(probe, env=environment() | cls.search_path())
            else "compiled"
        )
        return f"{number} ({commit}, {how})" if commit else f"{number} ({how})"

    def spawn(self, number: int) -> None:
        self.nodes[number].start()

    def log_tail(self, number: int) -> str:
        return self.nodes[number].log[-1500:]

    def role(self, number: int) -> str:
        page = self.nodes[number].status()
        return str(page["role"]) if page and page["serving"] else ""

    def transfer(self, number: int) -> None:
        """Have the leader move its leadership to another node."""
        assert self.nodes[number].post("/cluster/transfer") == 200


class Installed(System):
    """A system whose nodes are one program each, as a package has installed it."""

    ports_per_node: int

    def __init__(self, directory: Path, size: int = 3, options: Iterable[str] = ()) -> None:
        super().__init__(directory, size, options)
        count = self.ports_per_node
        ports = free_ports(count * size)
        self.ports = {n: ports[(n - 1) * count : n * count] for n in self.numbers}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def processes(self) -> dict[int, subprocess.Popen[bytes]]:
        return self._processes

    @abstractmethod
    def command(self, number: int, home: Path) -> list[str]:
        """The command line of a node, whose files go below ``home``."""

    def environment(self, number: int, home: Path) -> dict[str, str]:
        """What a node needs in its environment."""
        return {}

    def spawn(self, number: int) -> None:
        home = self._home(number)
        home.mkdir(parents=True, exist_ok=True)
        with (home / "log").open("ab") as log:
            self._processes[number] = subprocess.Popen(
                self.command(number, home),
                env=os.environ | self.environment(number, home),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def log_tail(self, number: int) -> str:
        return (self._home(number) / "log").read_text(errors="replace")[-1500:]

    def _home(self, number: int) -> Path:
        return self.directory / str(number)


class ZooKeeper(Installed):
    """Debian's package, by the launcher that our conformance harness can use too."""

    name, title, package = "zookeeper", "ZooKeeper", "zookeeper, default-jre-headless"
    warmup_seconds = 24.0
    ports_per_node = 3
    jar = Path("/usr/share/java/zookeeper.jar")

    @classmethod
    def version(cls) -> str | None:
        if not cls.jar.exists() or shutil.which("java") is None:
            return None
        names = " ".join(path.name for path in cls.jar.parent.glob("zookeeper-[0-9]*.jar"))
        found = re.search(r"\d+(\.\d+)+", names)
        return found.group() if found else "unknown"

    def command(self, number: int, home: Path) -> list[str]:
        return [str(ROOT / "bench" / "launch_zookeeper")]

    def environment(self, number: int, home: Path) -> dict[str, str]:
        members = " ".join(
            f"{member}={HOST}:{peer}:{election}:participant:{client}"
            for member, (client, peer, election) in self.ports.items()
        )
        client = str(self.ports[number][0])
        places = {"ZKC_ID": str(number), "ZKC_DIR": str(home), "ZKC_CLIENT_PORT": client}
        return places | {"ZKC_SERVERS": members}

    def role(self, number: int) -> str:
        page = ask(self.ports[number][0], b"srvr", self.tls)
        found = re.search(r"^Mode: (\w+)", page, re.MULTILINE)
        return found.group(1) if found else ""


class Etcd(Installed):
    """etcd, spoken to by gRPC as its clients do."""

    name, title, protocol, package = "etcd", "etcd", "etcd", "etcd-server"
    ports_per_node = 2

    @classmethod
    def version(cls) -> str | None:
        return first_number(["etcd", "--version"])

    def command(self, number: int, home: Path) -> list[str]:
        url = f"{'https' if self.tls else 'http'}://{HOST}"
        client, peer = (f"{url}:{port}" for port in self.ports[number])
        members = ",".join(f"n{n}={url}:{ports[1]}" for n, ports in self.ports.items())
        return [
            *("etcd", "--name", f"n{number}", "--data-dir", str(home / "data")),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--initial-cluster", members, "--log-level", "warn", *self.options),
            # It keeps every version, and a long run would exceed the default of 2 GiB.
            *("--quota-backend-bytes", str(8 << 30)),
        ]

    def role(self, number: int) -> str:
        page = self.post(number, "/v3/maintenance/status", {})
        if not page or page.get("leader", "0") == "0":
            return ""
        return "leader" if page["leader"] == page["header"]["member_id"] else "follower"

    def post(
        self, number: int, path: str, body: dict[str, Any], seconds: float = 1
    ) -> dict[str, Any] | None:
        """Ask etcd's JSON gateway; None without an answer."""
        port = self.ports[number][0]
        connection = (
            http.client.HTTPSConnection(HOST, port, timeout=seconds, context=self.tls)
            if self.tls
            else http.client.HTTPConnection(HOST, port, timeout=seconds)
        )
        try:
            connection.request("POST", path, json.dumps(body))
            answer = connection.getresponse()
            page = json.loads(answer.read()) if answer.status == 200 else None
        except OSError, ValueError, http.client.HTTPException:
            return None
        finally:
            connection.close()
        return page


class Redis(Installed):
    """A primary with replicas, all of which sync every write; no consensus, no fail-over."""

    name, title, protocol, package = "redis", "Redis", "redis", "redis-server"
    ports_per_node = 1

    @classmethod
    def version(cls) -> str | None:
        return first_number(["redis-server", "--version"])

    def command(self, number: int, home: Path) -> list[str]:
        primary = ("--replicaof", HOST, str(self.ports[1][0])) if number > 1 else ()
        return [
            *("redis-server", "--port", str(self.ports[number][0]), "--bind", HOST),
            *("--dir", str(home), "--save", "", "--appendonly", "yes", "--appendfsync", "always"),
            *primary,
        ]

    def role(self, number: int) -> str:
        page = ask(
            self.ports[number][0], b"INFO replication\r\n", self.tls, until=b"master_repl_offset"
        )
        if "role:master" in page:
            return "leader"
        return "follower" if "master_link_status:up" in page else ""

    def addresses(self, connections: int) -> str:
        """Only the primary takes writes, and only it has all of them."""
        return self.address(1)


SYSTEMS: dict[str, type[System]] = {
    system.name: system for system in (Quorate, ZooKeeper, Etcd, Redis)
}


def installed(wanted: Iterable[str]) -> dict[str, str]:
    """Versions of the installed systems; prints which are missing and how to get them."""
    versions = {}
    for name in wanted:
        system = SYSTEMS[name]
        version = system.version()
        if version is None:
            how = f"make bench-peers, or: {system.package}"
            print(f"{system.title} is not installed: left out ({how})", file=sys.stderr)
        else:
            versions[name] = version
    return versions
