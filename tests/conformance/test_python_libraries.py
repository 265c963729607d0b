"""tooz, APScheduler's job store and aiozk, as docs/reference/works-with.md describes them."""

import re
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

import quorate
from conformance.applications import (
    PROGRAMS,
    PYTHON,
    example,
    link_logs,
    output_of,
    require,
    running,
)
from quorate.testing.relay import Link, Relay
from support.harness import Cluster, run_quorate, wait_until
from support.locked_down import lock_down, login
from support.ports import HOST
from support.services import SECONDS_MAX, STABLE_LEADER

pytestmark = pytest.mark.conformance

TOP = "/teams/a"
OPERATOR, ANN, EVE = (":".join(login(user)) for user in ("super", "ann", "eve"))
DELETE, GET, SET, CHILDREN = 2, 4, 5, 8


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    require(PYTHON)
    with Cluster(tmp_path_factory.mktemp("nodes"), options=STABLE_LEADER) as nodes:
        nodes.start(SECONDS_MAX)
        yield nodes


@pytest.fixture
def cluster(shared_cluster: Cluster, tmp_path: Path) -> Cluster:
    link_logs(shared_cluster.directory, tmp_path)
    return shared_cluster


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster with an access policy: ann has ``TOP``, and this machine has ``/teams/c``."""
    require(PYTHON)
    options = ["--super-digest", quorate.AclEntry.digest(*login("super")).id, *STABLE_LEADER]
    with Cluster(tmp_path_factory.mktemp("guarded"), options=options) as nodes:
        nodes.start(SECONDS_MAX)
        lock_down(TOP, [nodes.servers], auth=login("super"))
        ann = quorate.AclEntry.digest(*login("ann")).id
        for grant in ((TOP, f"digest:{ann}"), ("/teams/c", f"ip:{HOST}")):
            done = run_quorate(
                "access", "grant", *grant, "--servers", nodes.servers, "--auth", OPERATOR
            )
            assert done.returncode == 0, done.stderr
        yield nodes


def leader_first(cluster: Cluster) -> str:
    return ",".join(node.server for node in (cluster.leader(SECONDS_MAX), *cluster.followers()))


def run_across(failure: Callable[[], None], directory: Path, name: str, *arguments: str) -> None:
    """Run a program that checks its own results, and cause the failure when it is ready."""
    log = directory / "log"
    with running([PYTHON, PROGRAMS / name, *arguments], log) as program:
        is_ready = lambda: "ready" in log.read_text().splitlines()
        wait_until(lambda: is_ready() or program.poll() is not None, SECONDS_MAX, "it is ready")
        assert is_ready()
        failure()
        program.communicate(b"\n", SECONDS_MAX)
        assert program.returncode == 0


def run_without_leader(cluster: Cluster, directory: Path, name: str, *arguments: str) -> None:
    leader = cluster.leader(SECONDS_MAX)
    try:
        run_across(leader.kill, directory, name, *arguments)
    finally:
        if not leader.is_running:
            leader.start()
            cluster.wait_serving(SECONDS_MAX)


def error_of(*arguments: str | Path) -> str:
    """What a program that must fail writes to stderr."""
    command = [PYTHON, *arguments]
    done = subprocess.run(
        command, input="", capture_output=True, text=True, timeout=SECONDS_MAX, check=False
    )
    assert done.returncode == 1, done.stderr
    return done.stderr


@pytest.fixture
def retrying_client(cluster: Cluster, tmp_path: Path) -> str:
    """A file with the page's class, and without the lines that use it."""
    path = tmp_path / "listing.py"
    path.write_text(example("python", cluster, "APScheduler").partition("\nclient = ")[0])
    return str(path)


@pytest.mark.parametrize("section", ["tooz", "APScheduler", "aiozk"])
def test_the_examples_run(cluster: Cluster, section: str) -> None:
    """Each prints what its comments say."""
    code = example("python", cluster, section)
    promised = re.findall(r"print\(.*\)  # (.*)", code)
    assert output_of(PYTHON, "-c", code).splitlines() == promised != []


def test_tooz_keeps_its_lock_group_and_leader(cluster: Cluster, tmp_path: Path) -> None:
    """They outlast the node that both members use, and pass on when their member stops."""
    url = f"zookeeper://{leader_first(cluster)}?randomize_hosts=false"
    run_without_leader(cluster, tmp_path, "tooz_members.py", url)


def test_tooz_works_only_with_the_granted_login(guarded: Cluster, tmp_path: Path) -> None:
    """It logs in again on the next node."""
    rest = f"{leader_first(guarded)}?randomize_hosts=false&namespace={TOP[1:]}/tooz"
    assert "NoAuthError" in error_of(PROGRAMS / "tooz_members.py", f"zookeeper://{EVE}@{rest}")
    run_without_leader(guarded, tmp_path, "tooz_members.py", f"zookeeper://{ANN}@{rest}")


def test_apscheduler_works_only_with_the_granted_login(
    guarded: Cluster, retrying_client: str, tmp_path: Path
) -> None:
    """Its jobs outlast the leader and the scheduler."""
    arguments = (retrying_client, leader_first(guarded) + TOP)
    assert "NoAuthError" in error_of(PROGRAMS / "apscheduler_jobs.py", *arguments, EVE)
    run_without_leader(guarded, tmp_path, "apscheduler_jobs.py", *arguments, ANN)


def test_apscheduler_loses_no_job_with_an_answer(
    cluster: Cluster, retrying_client: str, tmp_path: Path
) -> None:
    """The page's client survives a lost answer to each request that the scheduler itself sends."""
    uncut = {DELETE, GET, SET, CHILDREN}

    class Cutting(Link):
        def sent(self, chunk: bytes) -> bytes:
            if b"/stored" in chunk and (opcode := int.from_bytes(chunk[8:12])) in uncut:
                uncut.remove(opcode)
                self.outer.shutdown(socket.SHUT_RDWR)
            return chunk

    with closing(Relay()) as relay:
        hosts = f"{HOST}:{relay.forward(cluster.leader(SECONDS_MAX).client_port, Cutting)}"
        run_across(lambda: None, tmp_path, "apscheduler_jobs.py", retrying_client, hosts)
    assert not uncut


def test_aiozk_keeps_its_lock_election_and_watch(cluster: Cluster, tmp_path: Path) -> None:
    """They outlast the node that both clients use, and pass on when their client closes."""
    run_without_leader(cluster, tmp_path, "aiozk_recipes.py", leader_first(cluster))


def test_aiozk_works_only_below_the_grant_of_its_address(guarded: Cluster) -> None:
    """It creates the path of a recipe from the root down."""
    code = example("python", guarded, "aiozk")
    assert "NoAuth" in error_of("-c", code.replace('"/locks/', f'"{TOP}/locks/'))
    assert output_of(PYTHON, "-c", code.replace('"/locks/', '"/teams/c/locks/')) == "lock held\n"
