"""``client.merging`` among threads, forks and outages. The simulator has the faults of its core."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import make_dataclass
from itertools import count

import pytest

import quorate
from process.behaviour.test_merging import Usage
from quorate import merging
from support.harness import PATIENCE, Cluster, environment, wait_until

pytestmark = pytest.mark.process

PATHS = (f"/usage/{number}" for number in count())
WAIT = {"timeout_ms": PATIENCE * 1_000}


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts) as client:
        yield client


@pytest.fixture
def other(server):
    with quorate.connect_sync(server.hosts) as client:
        yield client


@pytest.fixture
def path():
    return next(PATHS)


def total_at(client, path):
    return client.merging(path, Usage).settled().total.so_far()


def test_a_seal_has_exactly_the_updates_that_did_not_raise(server, client, path):
    """Threads add without pause, while an asyncio client waits for a threshold and seals."""
    made = [0] * 3

    def add(number):
        with suppress(merging.Sealed):
            while True:
                usage.state.total.add()
                made[number] += 1

    async def seal():
        async with quorate.connect(server.hosts) as second, second.merging(path, Usage) as replica:
            await replica.when(lambda u: u.total.at_least(1_000), **WAIT)
            return await replica.seal(**WAIT)

    with client.merging(path, Usage) as usage:
        threads = [threading.Thread(target=add, args=(n,), daemon=True) for n in range(3)]
        for thread in threads:
            thread.start()
        final = asyncio.run(seal())
        for thread in threads:
            thread.join(PATIENCE)
        assert merging.sealed(final).total.so_far() == sum(made)
        assert usage.seal() == final
        with pytest.raises(merging.Sealed):
            usage.when(lambda u: "nobody" in u.visitors, **WAIT)


def test_the_clients_replica_begins_again_after_a_close_in_an_outage(server, other, path):
    """The closed one has yet to leave."""
    usage = other.merging(path, Usage)
    usage.state.total.add()
    usage.flush()
    with server.cut(other):
        wait_until(lambda: other.state is not quorate.State.CONNECTED, PATIENCE, "the outage")
        usage.close()
        usage.state.total.add()
    assert usage.settled(**WAIT).total.so_far() == 2


def test_a_signal_handler_within_an_update_is_refused_and_does_not_hang(server, path):
    """The client's thread would wait for the update, which waits for the handler."""

    class Signalling(int):
        def __ge__(self, _other):
            for call in (usage.flush, client.close, lambda: client.exists("/")):
                with pytest.raises(quorate.UsageError, match="signal handler"):
                    call()
            refused.append(self)
            return True

        __le__ = __ge__

    refused, highest = [], make_dataclass("Highest", [("n", merging.Max[int])])
    with (
        quorate.connect_sync(server.hosts) as client,
        client.merging(path, highest, every_ms=60_000) as usage,
    ):
        usage.state.n.offer(2)
        usage.state.n.offer(Signalling(1))
        assert refused
        assert usage.settled().n.so_far() == 2


def test_a_count_is_read_without_a_lock(client, path):
    """A signal handler that flushes, or a fork, may come in the middle of a threshold."""
    with client.merging(path, Usage) as usage, ThreadPoolExecutor(1) as pool:
        usage.state.total.add()
        with usage.state.total._lock:
            assert pool.submit(usage.state.total.at_least, 1).result(PATIENCE)


FORKING = """
import os, sys, quorate
from dataclasses import dataclass
from quorate import merging
@dataclass
class Usage:
    total: merging.Count
usage = quorate.connect_sync(sys.argv[1], lazy=True).merging(sys.argv[2], Usage)
inherited = usage.state.total
inherited.add(1)
if os.fork():
    sys.exit(os.wait()[1] != 0)
try:
    inherited.at_least(1)
except quorate.UsageError:
    usage.state.total.add(10)
"""


def test_a_forked_child_has_its_own_replica_and_both_flush_at_exit(server, client, path):
    """The parent's updates count once, and its lattices refuse the child's."""
    command = [sys.executable, "-c", FORKING, server.hosts, path]
    subprocess.run(command, env=environment(), timeout=PATIENCE, check=True)
    assert client.merging(path, Usage).seal(**WAIT).total.so_far() == 11


IMPORTING = (
    FORKING.partition("usage = ")[0]
    + """
import signal, threading, time
client, is_importing = quorate.connect_sync(sys.argv[1], lazy=True), threading.Event()
def linger(event, arguments):
    if event == "exec" and getattr(arguments[0], "co_filename", "").endswith(sys.argv[3]):
        is_importing.set()
        time.sleep(0.3)
def add():
    client.merging(sys.argv[2], Usage).state.total.add()
sys.addaudithook(linger)
threading.Thread(target=add).start()
is_importing.wait()
if os.fork():
    sys.exit(os.wait()[1] != 0)
signal.alarm(30)
add()
"""
)


@pytest.mark.parametrize("module", ["recipes/merging.py", "sync/exits.py", "merging/replicas.py"])
def test_a_fork_during_the_first_use_in_another_thread(server, client, path, module):
    """The child does not wait for an import that a thread of its parent has begun."""
    command = [sys.executable, "-c", IMPORTING, server.hosts, path, module]
    subprocess.run(command, env=environment(), timeout=PATIENCE, check=True)
    assert total_at(client, path) == 2


POOLED = (
    FORKING.partition("inherited")[0]
    + """
import concurrent.futures, multiprocessing
def work(_):
    usage.state.total.add()
with concurrent.futures.ProcessPoolExecutor(2, multiprocessing.get_context("fork")) as pool:
    list(pool.map(work, range(100)))
"""
)


def test_the_workers_of_a_pool_flush_when_they_end(server, client, path):
    """They run no ``atexit``, and still close their replicas."""
    command = [sys.executable, "-c", POOLED, server.hosts, path]
    subprocess.run(command, env=environment(), timeout=PATIENCE, check=True)
    assert client.merging(path, Usage).seal(**WAIT).total.so_far() == 100


def test_a_process_that_a_signal_ends_makes_the_seal_incomplete(server, client, path):
    """SIGTERM runs no exit handler, so only a real process shows it."""
    program = (
        FORKING.partition("inherited")[0] + "usage.state.total.add(); os.kill(os.getpid(), 15)"
    )
    command = [sys.executable, "-c", program, server.hosts, path]
    assert subprocess.run(command, env=environment(), timeout=PATIENCE, check=False).returncode
    with pytest.raises(merging.Incomplete, match="without closing"):
        client.merging(path, Usage).seal(**WAIT)


def test_the_first_use_knows_the_committed_state(server, client, other, path):
    """So a new process passes no limit and no seal. A client lets go of old sealed values."""
    for month in (f"{path}/{number}" for number in range(8)):
        other.merging(month, Usage).state.total.add(5)
        other.merging(month, Usage).seal(**WAIT)
        assert client.children(month) == []
        state = client.merging(month, Usage).state
        assert state.total.at_least(5)
        with pytest.raises(merging.Sealed, match=f"^{month} is sealed"):
            state.total.add()
    assert len(client._replicas) <= 6

    async def main():
        async with quorate.connect(server.hosts) as third:
            with pytest.raises(quorate.UsageError, match="ready"):
                third.merging(month, Usage).state.total.add()
            assert await third.merging(month, Usage).ready() == state

    asyncio.run(main())


def test_the_replica_of_a_client_begins_again_after_a_close(server, client, path):
    """Also after one that timed out, whose updates it still sends."""
    usage = client.merging(path, Usage)
    usage.ready()
    with server.pause():
        usage.state.total.add()
        with pytest.raises(quorate.TimedOutMeanwhile):
            usage.close(timeout_ms=50)
    wait_until(lambda: b"replica" not in client.get(path).data, PATIENCE, "its end")
    client.sync()
    usage.state.total.add()
    assert total_at(client, path) == 2


def test_bl_2_a_threshold_fires_in_a_minority(tmp_path):
    """Two of five nodes relay between their clients; with a quorum, each update counts once."""
    with Cluster(tmp_path, 5, ["--read-only", "on"]) as cluster, ExitStack() as stack:
        cluster.start()
        nodes, replicas = list(cluster.nodes.values()), []
        for node in nodes[:2]:
            client = stack.enter_context(quorate.connect_sync(node.server))
            client.authenticate("digest", "ada:secret")
            replicas.append(
                stack.enter_context(client.merging("/u", Usage, acl=quorate.CREATOR_ACL))
            )
            replicas[-1].state.total.add()
            replicas[-1].flush()
        for node in nodes[2:]:
            node.kill()
        for total in (4, 6):
            for replica in replicas:
                replica.state.total.add()
            for replica in replicas:
                replica.when(lambda u, total=total: u.total.at_least(total), **WAIT)
        nodes[2].start()
        for replica in replicas:
            replica.flush(**WAIT)
        assert replicas[0].seal(**WAIT).total.so_far() == replicas[1].state.total.so_far() == 6
