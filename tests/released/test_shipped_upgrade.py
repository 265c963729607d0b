"""The shipped classes that 0.3.0 has in another text, through a rolling upgrade.

It needs processes, since the nodes and one client run the sources of that release.
"""

import subprocess
import sys
from pathlib import Path

import pytest

import quorate
from quorate.objects.shipped import RateLimiter, Semaphore
from released.test_edited_shipped import call, wait_switched
from released.test_upgrade import assert_agreement, start_old, wait_caught_up, wait_level
from support.harness import PATIENCE, SteadyCluster, environment
from support.releases import LAST, release_environ

pytestmark = pytest.mark.process

HELD = "--feature-level-max=3"
DAY_MS = 86_400_000
SHIPPED = "quorate.objects.shipped:Queue,RateLimiter,Semaphore,PriorityLock"
SUBCLASS = '''
from quorate.objects import command, shipped

class Pool(shipped.Semaphore):
    @command
    def borrow(self) -> int:
        return self.acquire()

class Shelf:
    """Its shape covers the classes that this file imports."""

    def __init__(self):
        self.things = []

    def keep(self, thing):
        self.things.append(thing)

QUEUE = shipped.Queue
'''
OLD_PROGRAM = """
import sys, quorate
from quorate.objects import shipped

with quorate.connect_sync(sys.argv[1]) as client:
    queue, lock = client.object("/q", shipped.Queue), client.object("/p", shipped.PriorityLock)
    queue.put(b"work")
    queue.ack(queue.take().receipt)
    lock.acquire(ticket := lock.request())
    lock.release(ticket)
    assert client.object("/limiter", shipped.RateLimiter).try_acquire("ann")
    client.object(sys.argv[2], shipped.Semaphore).acquire()
"""


@pytest.mark.lasts(seconds=25)
def test_the_new_texts_take_over_at_level_4_with_the_old_states(tmp_path: Path) -> None:
    """Until then the old ones run, also on new nodes, and a permit outlasts its session."""
    (tmp_path / "pool.py").write_text(SUBCLASS)
    options = ["--objects", f"{tmp_path}/pool.py:Pool,Shelf,{SHIPPED}"]

    def outlasts_its_session(path: str) -> bool:
        command = [sys.executable, "-c", OLD_PROGRAM, cluster.servers, path]
        subprocess.run(
            command, env=environment() | release_environ(LAST), timeout=PATIENCE, check=True
        )
        call(cluster.servers, f"{path}-pool Pool.borrow")
        free = client.object(path, Semaphore).available()
        assert call(cluster.servers, f"{path}-pool available") == free
        return not free

    with SteadyCluster(tmp_path, 3, options) as cluster:
        start_old([cluster])
        nodes = list(cluster.nodes.values())
        with quorate.connect_sync(cluster.servers, request_timeout_ms=60_000) as client:
            limiter = client.object("/limiter", RateLimiter)
            limiter.configure(10, DAY_MS)
            call(cluster.servers, "/shelf Shelf.keep 1")
            for node in nodes:
                node.kill()
                node.environ, node.options = {}, [*options, *[HELD] * (node is nodes[-1])]
                node.start()
                wait_caught_up(cluster, node)
                assert outlasts_its_session(f"/s{node.node_id}")
            nodes[-1].kill()
            nodes[-1].options = options
            nodes[-1].start()
            wait_level(nodes, 4)
            wait_switched(nodes)
            assert not outlasts_its_session("/s")
            call(cluster.servers, "/shelf keep 2")
            client.sync("/")
            assert client.get("/shelf").stat.version == 2  # its conversion is no change
            limiter.configure(6, DAY_MS)
            assert sum(limiter.try_acquire("ann") for _ in range(6)) == 2
        assert_agreement(cluster)
