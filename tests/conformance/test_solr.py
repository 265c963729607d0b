"""Two SolrCloud servers, started as docs/reference/works-with.md shows."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import quorate
from conformance.applications import INSTALLED, eventually, example, http, require, running
from support.harness import Cluster
from support.ports import HOST, free_ports
from support.services import QUICK_JVM, SECONDS_MAX, STABLE_LEADER

pytestmark = pytest.mark.conformance

SOLR = INSTALLED / "solr" / "libexec" / "apache-solr" / "bin" / "solr"


@contextlib.contextmanager
def server(cluster: Cluster) -> Iterator[tuple[int, subprocess.Popen[bytes]]]:
    port, stop_port = free_ports(2)
    home = cluster.directory / f"solr-{port}"
    home.mkdir()
    variables = {
        "PATH": os.environ["PATH"],
        **dict.fromkeys(("SOLR_HOST", "SOLR_JETTY_HOST"), HOST),
        **dict.fromkeys(("HOME", "SOLR_HOME", "SOLR_PID_DIR"), str(home)),
        "SOLR_LOGS_DIR": str(home / "logs"),
        "SOLR_PORT": str(port),
        "STOP_PORT": str(stop_port),
        "GC_TUNE": " ".join(QUICK_JVM),
    }
    as_root = ["--force"] if os.geteuid() == 0 else []
    command = [SOLR, *example("sh", cluster).split()[1:], *as_root]
    with running(command, home / "log", env=variables) as process:
        eventually(lambda: ask(port, "admin/info/health"), "Solr is healthy")
        yield port, process


def ask(port: int, path: str, body: object = None) -> Any:
    return json.loads(http(port, f"/solr/{path}", body and json.dumps(body)) or "null")


def test_a_collection_survives_both_leaders(tmp_path: Path) -> None:
    """Solr finds the ensemble healthy, and elects a shard leader after quorate's leader died."""
    require("java", SOLR)
    with Cluster(tmp_path, options=STABLE_LEADER) as cluster, contextlib.ExitStack() as stack:
        cluster.start(SECONDS_MAX)
        client = stack.enter_context(quorate.connect_sync(cluster.servers))
        servers = dict(stack.enter_context(server(cluster)) for _ in range(2))
        port = min(servers)
        status = ask(port, "admin/zookeeper/status")["zkStatus"]
        assert (status["status"], status["mode"]) == ("green", "ensemble"), status
        create = "action=CREATE&name=books&numShards=1&replicationFactor=2&waitForFinalState=true"
        assert "success" in ask(port, f"admin/collections?{create}")
        assert ask(port, "books/update?commit=true", [{"id": "1"}])["responseHeader"]["rf"] == 2

        client.sync("/")
        leader = client.get("/solr/collections/books/leaders/shard1/leader").data.decode()
        (survivor,) = (port for port in servers if f":{port}_solr" not in leader)
        cluster.leader(SECONDS_MAX).kill()
        cluster.leader(SECONDS_MAX)
        eventually(lambda: all(ask(each, "admin/info/health") for each in servers), "reconnected")
        (stopped,) = (process for port, process in servers.items() if port != survivor)
        stopped.terminate()
        eventually(lambda: stopped.poll() is not None, "the shard leader has stopped")
        eventually(lambda: ask(survivor, "books/update?commit=true", [{"id": "2"}]), "a new leader")
        assert ask(survivor, "books/select?q=*:*")["response"]["numFound"] == 2
