"""quorate's locks and Curator's on one path."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from conformance.applications import PROGRAMS, build, running
from support.harness import PATIENCE, Cluster, wait_until
from support.services import SECONDS_MAX, STABLE_LEADER

pytestmark = pytest.mark.conformance


@pytest.fixture(scope="module")
def command(tmp_path_factory):
    return build(PROGRAMS / "CuratorContender.java", tmp_path_factory.mktemp("classes"))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    options = ["--four-letter-words", "*", *STABLE_LEADER]
    with Cluster(tmp_path_factory.mktemp("nodes"), 1, options=options) as nodes:
        nodes.start(SECONDS_MAX)
        yield nodes.servers


def watchers(server, path):
    """How many sessions watch a path."""
    host, _, port = server.rpartition(":")
    with socket.create_connection((host, int(port)), SECONDS_MAX) as link:
        link.sendall(b"wchp")
        with link.makefile() as answer:
            sessions = answer.read().partition(f"{path}\n")[2]
    return sessions.partition("\n/")[0].count("0x")


@pytest.mark.parametrize("kind", ["mutex", "latch", "read", "write"])
def test_curator_and_quorate_take_turns(command, server, kind, tmp_path):
    """Curator waits for our holder, our next contender waits for Curator, and all get a turn."""
    path = f"/{kind}"
    with ThreadPoolExecutor() as pool, quorate.connect_sync(server) as client:
        lock = client.lock(path)
        first = lock.acquire()
        with running([*command, server, path, kind], tmp_path / "log") as curator:
            wait_until(lambda: watchers(server, first.path) == 2, SECONDS_MAX, "Curator waits")
            last = pool.submit(lock.acquire)
            wait_until(
                lambda: sum("__lock__" not in name for name in client.children(path)) == 2,
                PATIENCE,
                "our contender has Curator's label",
            )
            assert (len(lock.contenders()), client.exists(f"{path}-held")) == (3, None)
            first.release()
            wait_until(lambda: client.exists(f"{path}-held"), SECONDS_MAX, "Curator holds")
            assert (lock.try_acquire(), last.done()) == (None, False)
            curator.stdin.close()
            assert last.result(SECONDS_MAX).is_sure
