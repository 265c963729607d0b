"""Caches of the last release and of this one share a znode, on the nodes of either."""

import signal
import subprocess
import sys
from contextlib import ExitStack
from itertools import product

import pytest

from released.test_upgrade import start_old
from support.harness import SteadyCluster, environment
from support.releases import LAST, release_environ
from support.signals import send_signal

pytestmark = pytest.mark.process

PROGRAM = """
import sys, quorate
with quorate.connect_sync(sys.argv[1], session_timeout_ms=2_000) as client:
    cache = client.cache("/a")
    for line in sys.stdin:
        if line.strip():
            cache.set(line.strip().encode())
        print(cache.get().data.decode(), flush=True)
"""


def ask(process, data=b""):
    """Have a process write these data, if any, and read."""
    process.stdin.write(data + b"\n")
    process.send_signal(signal.SIGCONT)
    return process.stdout.readline().strip()


@pytest.mark.parametrize("is_node_old", [True, False])
def test_no_cache_of_either_release_misses_a_write_through_the_other(tmp_path, is_node_old):
    """Not even one that is stopped during the write, and reads as soon as it continues."""
    with SteadyCluster(tmp_path, 1) as cluster, ExitStack() as stack:
        start_old([cluster]) if is_node_old else cluster.start()
        processes = []
        for environ in (environment() | release_environ(LAST), environment()):
            command, pipe = [sys.executable, "-c", PROGRAM, cluster.servers], subprocess.PIPE
            process = subprocess.Popen(command, env=environ, stdin=pipe, stdout=pipe, bufsize=0)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        rounds = product([False] * 10 + [True], (processes, processes[::-1]))
        for number, (is_stopped, (writer, reader)) in enumerate(rounds):
            if number:
                assert ask(reader) == ask(reader) == b"%d" % (number - 1)
            if is_stopped:
                send_signal(reader.pid, signal.SIGSTOP)
            assert ask(writer, data := b"%d" % number) == data
            assert ask(reader) == data
