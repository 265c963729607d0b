"""Two PostgreSQL servers under Patroni, with the settings of docs/reference/works-with.md."""

import contextlib
import json
import os
import pwd
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

import quorate
from conformance.applications import eventually, example, require, running
from support.harness import Cluster, is_alive
from support.ports import HOST, free_ports
from support.services import SECONDS_MAX, STABLE_LEADER

pytestmark = pytest.mark.conformance

PATRONI = "/usr/bin/patroni"
PASSWORD = os.urandom(8).hex()


class Member:
    """One Patroni with its PostgreSQL."""

    def __init__(self, name: str, binaries: Path, directory: Path) -> None:
        self.name, self.binaries, self.directory = name, binaries, directory
        self.port, self.api_port = free_ports(2)
        self.patroni: subprocess.Popen[bytes] | None = None

    def settings(self) -> dict[str, Any]:
        """What the page leaves out because it does not concern quorate."""
        api, address = f"{HOST}:{self.api_port}", f"{HOST}:{self.port}"
        return {
            "name": self.name,
            "watchdog": {"mode": "off"},
            "restapi": {"listen": api},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": str(self.binaries),
                "data_dir": str(self.directory / "data"),
                "pgpass": str(self.directory / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": PASSWORD},
                    "replication": {"username": "replicator", "password": PASSWORD},
                },
                "pg_hba": [f"host all,replication all {HOST}/32 md5"],
                "parameters": {"unix_socket_directories": str(self.directory), "fsync": "off"},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
            },
        }

    def sql(self, statement: str) -> str:
        """The result; empty if the statement fails."""
        address = f"postgresql://postgres@{HOST}:{self.port}/postgres"
        command = [self.binaries / "psql", "-XAtw", address, "-c", statement]
        variables = {"PGPASSWORD": PASSWORD}
        done = subprocess.run(
            command, env=variables, capture_output=True, timeout=SECONDS_MAX, check=False
        )
        return done.stdout.decode().strip()

    def crash(self) -> None:
        """End both at once. Patroni starts PostgreSQL outside its own process group."""
        assert self.patroni is not None
        self.patroni.kill()
        self.patroni.wait()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            pid = abs(int((self.directory / "data" / "postmaster.pid").read_text().split()[0]))
            os.kill(pid, signal.SIGQUIT)  # unlike SIGKILL, this frees the shared memory
            eventually(lambda: not is_alive(pid), "PostgreSQL has ended")


@contextlib.contextmanager
def member(name: str, binaries: Path, shown: dict[str, Any], logs: Path) -> Iterator[Member]:
    # PostgreSQL does not run as root, and other users cannot enter pytest's directories.
    with tempfile.TemporaryDirectory(prefix="quorate-patroni-") as directory:
        options: dict[str, Any] = {"env": {"PATH": os.defpath, "HOME": directory}, "cwd": directory}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(directory, nobody.pw_uid, nobody.pw_gid)
            options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        found = Member(name, binaries, Path(directory))
        settings = Path(directory, "patroni.yml")
        settings.write_text(json.dumps(shown | found.settings()))
        settings.chmod(0o644)
        with running([PATRONI, settings], logs / f"patroni-{name}.log", **options) as found.patroni:
            try:
                yield found
            finally:
                found.crash()


def test_patroni_fails_over_only_when_the_primary_dies(tmp_path: Path) -> None:
    """The leader key survives quorate's leader; after a crash the replica leads with all rows."""
    require(PATRONI, "/usr/lib/python3/dist-packages/kazoo")
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        pytest.skip("no PostgreSQL here: make applications")
    with Cluster(tmp_path, options=STABLE_LEADER) as cluster, contextlib.ExitStack() as stack:
        cluster.start(SECONDS_MAX)
        shown = yaml.safe_load(example("yaml", cluster))
        client = stack.enter_context(quorate.connect_sync(cluster.servers))
        key = "/service/orders/leader"
        first = stack.enter_context(member("first", initdb.parent, shown, tmp_path))
        eventually(lambda: client.exists(key), "the first member leads")
        second = stack.enter_context(member("second", initdb.parent, shown, tmp_path))
        assert first.sql("CREATE TABLE orders AS SELECT 1 AS id")
        eventually(lambda: second.sql("SELECT sum(id) FROM orders") == "1", "the replica follows")

        held = client.get(key)
        cluster.leader(SECONDS_MAX).kill()
        cluster.leader(SECONDS_MAX)
        client.sync("/")
        status = client.get("/service/orders/status").version
        assert first.sql("INSERT INTO orders VALUES (2)")
        eventually(lambda: client.get("/service/orders/status").version > status, "Patroni writes")
        eventually(lambda: second.sql("SELECT sum(id) FROM orders") == "3", "the replica follows")
        assert client.get(key) == held
        assert second.sql("SELECT pg_is_in_recovery()") == "t"

        begin = time.monotonic()
        first.crash()
        eventually(lambda: second.sql("INSERT INTO orders VALUES (4)"), "the replica is promoted")
        seconds = time.monotonic() - begin
        print(f"fail-over took {seconds:.1f} s")
        assert seconds > shown["bootstrap"]["dcs"]["ttl"] / 2
        assert second.sql("SELECT sum(id) FROM orders") == "7"
        client.sync("/")
        assert client.get(key).data == b"second"
