"""Disks that run full under real nodes: on small file systems in memory, made for one test each.

Nobody restarts anything: the nodes stay up, say what is wrong, and go on when there is room again.
"""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from kazoo.exceptions import ThrottledOpError

from faults.clients import Clients
from faults.workloads.steady import SteadyWrites
from faults.workloads.writers import Pipelines
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, run_quorate, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process

MIB = 1 << 20
DISK_BYTES = 64 * MIB
OPTIONS = ["--segment-size", "1MiB", "--disk-reserve", "8MiB", "--snapshot-every", "2MiB"]


@contextmanager
def small_disk(directory: Path) -> Iterator[None]:
    """A file system of its own for this directory, as long as the test runs."""
    if shutil.which("mount") is None:
        pytest.skip("there is no mount command")
    directory.mkdir(parents=True)
    command = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(directory)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"no file system can be mounted here: {done.stderr.strip()}")
    try:
        yield
    finally:
        log = directory / "log"
        text = log.read_bytes() if log.exists() else b""
        subprocess.run(["umount", "-l", str(directory)], check=True)
        log.write_bytes(text)  # it would vanish with the file system


@contextmanager
def cluster_on_small_disks(tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        cluster = SteadyCluster(tmp_path, options=OPTIONS, election_seconds=2)
        for node in cluster.nodes.values():
            stack.enter_context(small_disk(node.directory))
        with cluster:
            cluster.start()
            yield cluster


def occupy(node: Node, left_bytes: int = 2 * MIB) -> None:
    """Somebody else fills the disk: less is left than the reserve."""
    usage = shutil.disk_usage(node.directory)
    with suppress(OSError):  # the node writes too: then it is fuller than was wanted
        (node.directory / "somebody-elses").write_bytes(bytes(usage.free - left_bytes))


def free(node: Node) -> None:
    (node.directory / "somebody-elses").unlink()


def is_full(node: Node) -> bool:
    page = node.status()
    return bool(page and page["disk_full"])


def test_the_full_disk_of_a_leader_costs_no_client_an_error(tmp_path: Path) -> None:
    """It transfers leadership, stays up and follows; with space again it catches up by itself."""
    with cluster_on_small_disks(tmp_path) as cluster:
        leader = cluster.leader()
        pid = leader.process.pid if leader.process else 0
        others = cluster.followers()
        servers = [node.server for node in others]
        with Clients(servers, [SteadyWrites, Pipelines], rate=100) as clients:
            occupy(leader)
            wait_until(lambda: "the disk is full" in leader.log, PATIENCE, "it notices")
            wait_until(lambda: any(is_leading(node) for node in others), PATIENCE, "another leads")
            clients.wait_answers(50)
            wait_until(lambda: not serves(leader), PATIENCE, "its clients are better off elsewhere")
            assert is_full(leader)
            free(leader)
            wait_until(lambda: "the disk has space again" in leader.log, PATIENCE, "it notices")
            wait_until(lambda: serves(leader), PATIENCE, "it serves again")
        assert leader.process is not None
        assert leader.process.poll() is None
        assert leader.process.pid == pid
        assert clients.check([leader.server]) == []


def test_an_archive_that_is_larger_than_the_disk_refuses_no_write(tmp_path: Path) -> None:
    """It gives way to the log, and to another program that takes the free space."""
    cluster = SteadyCluster(tmp_path, 1, [*OPTIONS, "--log-archive", "1GiB"], election_seconds=1)
    node = cluster.nodes[1]
    with small_disk(node.directory), cluster:
        cluster.start()
        with client(node.server) as kazoo:
            kazoo.create("/a")
            for number in range(400):
                kazoo.set("/a", bytes(MIB // 4))
                if number == 300:
                    occupy(node, 6 * MIB)
        wait_until(  # the status has the archive as it was last tidied
            lambda: node.status()["log_archive"]["oldest_index"] > 100, PATIENCE, "a newer archive"
        )
        assert "the disk is full" not in node.log


def test_full_disks_refuse_writes_and_serve_reads_until_there_is_space(tmp_path: Path) -> None:
    """All three are full: reads are answered, a write says that it did not happen."""
    with cluster_on_small_disks(tmp_path) as cluster:
        nodes = [cluster.leader(), *cluster.followers()]
        with client(nodes[0].server) as kazoo:
            kazoo.create("/kept", b"before")
            cluster.wait_quiet_log()  # a full node that misses a commit stops serving
            for node in reversed(nodes):  # the leader last, so that nobody takes over
                occupy(node)
                wait_until(lambda node=node: is_full(node), PATIENCE, "it notices")
            with pytest.raises(ThrottledOpError):
                kazoo.set("/kept", b"refused")
            assert kazoo.get("/kept")[0] == b"before"

            def has_offered() -> bool:
                page = nodes[0].status()
                assert page is None or page["serving"], "it serves while it offers its leadership"
                return page is not None and page["ignored"].get("transfer given up", 0) >= 2

            wait_until(has_offered, PATIENCE, "both others decline to lead")
            page = nodes[0].status()
            assert page is not None
            assert page["writes_refused"] >= 1
            saved = run_quorate(
                *("snapshot", "save", str(tmp_path / "backup")),
                *("--admin", ",".join(f"127.0.0.1:{node.admin_port}" for node in nodes)),
            )
            assert saved.returncode != 0
            assert "the disk of this node is full" in saved.stdout + saved.stderr
            for node in nodes:
                free(node)
            wait_until(lambda: not any(is_full(node) for node in nodes), PATIENCE, "all notice")
            wait_until(lambda: is_set(kazoo), PATIENCE, "writes are taken")
            assert kazoo.get("/kept")[0] == b"after"
        assert all(node.process and node.process.poll() is None for node in nodes)


def test_disks_without_a_single_byte_left_stop_nobody_in_the_middle_of_writing(
    tmp_path: Path,
) -> None:
    """Nobody saw it come: steps that do not fit wait, and what was acknowledged is there."""
    with cluster_on_small_disks(tmp_path) as cluster:
        nodes = list(cluster.nodes.values())
        with client(nodes[0].server) as kazoo:
            kazoo.create("/kept", b"")
            kazoo.create("/many", b"")
            sent = [kazoo.create_async(f"/many/{n}", bytes(2_000)) for n in range(3_000)]
            for node in nodes:
                occupy(node, 0)
            wait_until(lambda: all(is_full(node) for node in nodes), PATIENCE, "all notice")
            for node in nodes:
                free(node)
            wait_until(lambda: is_set(kazoo), PATIENCE, "writes are taken")
            wait_until(lambda: all(each.ready() for each in sent), PATIENCE, "each is answered")
            done = {n for n, each in enumerate(sent) if each.exception is None}
            assert {type(each.exception) for each in sent} <= {type(None), ThrottledOpError}
            kazoo.sync("/many")
            assert {int(name) for name in kazoo.get_children("/many")} == done
        assert all(node.process and node.process.poll() is None for node in nodes)


def is_set(kazoo: object) -> bool:
    try:
        kazoo.set("/kept", b"after")  # type: ignore[attr-defined]
    except ThrottledOpError:
        return False
    return True


def is_leading(node: Node) -> bool:
    page = node.status()
    return bool(page and page["role"] == "leader")


def serves(node: Node) -> bool:
    page = node.status()
    return bool(page and page["serving"])
