"""Two ClickHouse servers with the replicated table of docs/reference/works-with.md."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from conformance.applications import eventually, example, http, require, running
from support.harness import Cluster
from support.ports import HOST, free_ports
from support.services import SECONDS_MAX, STABLE_LEADER

pytestmark = pytest.mark.conformance

SERVER = "/usr/sbin/clickhouse-server"
SETTINGS = """<yandex>
  <logger><console>1</console><level>information</level></logger>
  <listen_host>{host}</listen_host>
  <http_port>{ports[0]}</http_port>
  <tcp_port>{ports[1]}</tcp_port>
  <interserver_http_host>{host}</interserver_http_host>
  <interserver_http_port>{ports[2]}</interserver_http_port>
  <path>{directory}/</path>
  <timezone>UTC</timezone>
  <mark_cache_size>10000000</mark_cache_size>
  <profiles><default/></profiles>
  <quotas><default/></quotas>
  <users><default>
    <password/><networks><ip>{host}</ip></networks><profile>default</profile><quota>default</quota>
  </default></users>
  {shown}
</yandex>
"""


@contextlib.contextmanager
def replica(name: str, cluster: Cluster) -> Iterator[int]:
    """Run a server that has the table; yield its HTTP port."""
    directory, ports = cluster.directory / name, free_ports(3)
    directory.mkdir()
    shown = example("xml", cluster).replace("first", name)
    settings = directory / "config.xml"
    settings.write_text(SETTINGS.format(host=HOST, ports=ports, directory=directory, shown=shown))
    with running([SERVER, f"--config-file={settings}"], directory / "log"):
        eventually(lambda: http(ports[0], "/ping"), f"{name} answers")
        assert http(ports[0], "/", example("sql", cluster)) == ""
        yield ports[0]


def insert(port: int, number: int) -> None:
    statement = f"INSERT INTO events VALUES ({number})"
    eventually(lambda: http(port, "/", statement) == "", f"{number} is inserted")


def rows(port: int) -> list[str]:
    return (http(port, "/", "SELECT id FROM events ORDER BY id") or "").split()


def test_replicas_get_every_row_once(tmp_path: Path) -> None:
    """Inserts reach the other replica; a repeated one is discarded, also by a new leader."""
    require(SERVER)
    with Cluster(tmp_path, options=STABLE_LEADER) as cluster:
        cluster.start(SECONDS_MAX)
        with replica("first", cluster) as first, replica("second", cluster) as second:
            insert(first, 1)
            eventually(lambda: rows(second) == ["1"], "the row is replicated")
            cluster.leader(SECONDS_MAX).kill()
            insert(second, 1)
            insert(second, 2)
            insert(first, 3)
            eventually(lambda: "2" in rows(first) and "3" in rows(second), "both have caught up")
            assert rows(first) == rows(second) == ["1", "2", "3"]
