"""A cache of a release without access policies, on a cluster that enables one."""

import subprocess
import sys

import pytest

import quorate
from quorate.client.core import access
from quorate.client.core.recipes.cache import lock_of
from quorate.protocol.access import ANY_OLDER, no_policy
from support.harness import PATIENCE, SteadyCluster, environment, wait_until
from support.releases import release_environ
from support.teams import digest_id, grant, login

pytestmark = pytest.mark.process

PROGRAM = """
import sys, quorate
with quorate.connect_sync(sys.argv[1], auth=tuple(sys.argv[2:])) as client:
    cache = client.cache("/a/value")
    with client.lock("/a/lock") as hold:
        for line in sys.stdin:
            try:
                if line.strip():
                    cache.set(line.strip().encode())
                print(cache.get().data.decode(), hold.is_sure, flush=True)
            except quorate.NoAuth:
                print("refused", flush=True)
"""


@pytest.mark.parametrize("name", ["a", "super"])
def test_it_lets_go_reads_through_and_cannot_write(tmp_path, name):
    """Until then it shares the lock with this release. Its program keeps its own lock."""

    def ask(line=""):
        print(line, file=old.stdin, flush=True)
        return old.stdout.readline().strip()

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    environ = environment() | release_environ("d4f4c14a")
    with SteadyCluster(tmp_path, 1, ["--super-digest", digest_id("super")]) as cluster:
        cluster.start()
        hosts = cluster.leader().server
        command = [sys.executable, "-c", PROGRAM, hosts, *login(name)]
        with (
            quorate.connect_sync(hosts, auth=login("super")) as ops,
            subprocess.Popen(command, env=environ, **pipes) as old,
        ):
            cache, lock = ops.cache("/a/value"), lock_of(b"/a/value")
            assert (ask("1"), cache.get().data) == ("1 True", b"1")
            wait_until(lambda: len(ops.children(lock)) == 2, PATIENCE, "both caches hold")
            policy = no_policy()._replace(version=1, is_enabled=True, grants=[grant("/a", "a")])
            ops._call(access.set_policy(policy, ANY_OLDER), None)
            wait_until(lambda: not ops.lock(lock).contenders(), PATIENCE, "both have let go")
            for data in "23":
                cache.set(data.encode())
                assert ask() == f"{data} True"
            assert (ask("4"), cache.get().data) == ("refused", b"3")
