"""Caches among forks, threads and blocked loops, on real nodes."""

import asyncio
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.client import KazooClient

import quorate
from support.harness import PATIENCE, environment, wait_until
from support.signals import send_signal

pytestmark = pytest.mark.process

ANN = ("ann", "secret")


@pytest.fixture
def hosts(ensemble):
    return ensemble.hosts


@pytest.fixture
def path(request):
    return f"/{request.node.originalname}/value"


@pytest.fixture
def ann(hosts):
    with quorate.connect_sync(hosts, auth=ANN) as client:
        yield client


@pytest.fixture
def bob(hosts):
    with quorate.connect_sync(hosts) as client:
        yield client


def test_a_blocked_loop_holds_writes_up_and_a_polling_one_does_not(server, path):
    """The timeout names the process, and leaves the znode as it was."""

    async def main():
        async with quorate.connect(server.hosts, session_timeout_ms=20_000) as ann:
            cache, other = ann.cache(path), bob.cache(path)
            assert await asyncio.gather(*(cache.get() for _ in range(500))) == [None] * 500
            with pytest.raises(quorate.TimedOutBefore, match=r"the cache in '.*:\d+'"):
                other.set(b"never", timeout_ms=2_000)
            assert (other.get(), await cache.get()) == (None, None)
            with ThreadPoolExecutor(1) as pool:
                write = pool.submit(other.set, b"new", timeout_ms=8_000)
                while not write.done():
                    await cache.get()
            assert (await cache.get()).stat.mzxid == write.result().mzxid

    with quorate.connect_sync(server.hosts) as bob:
        asyncio.run(main())


READING = """
import sys, quorate
with quorate.connect_sync(sys.argv[1], session_timeout_ms=2_000) as client:
    cache = client.cache("/a")
    for _ in sys.stdin:
        print(cache.get().data.decode(), flush=True)
"""


def test_a_write_outwaits_a_stopped_process_and_a_dead_one(server):
    """Also beyond its request timeout. The first read after the stop is not stale."""
    command, pipe = [sys.executable, "-c", READING, server.hosts], subprocess.PIPE
    with (
        quorate.connect_sync(server.hosts, request_timeout_ms=1_000) as ann,
        subprocess.Popen(command, env=environment(), stdin=pipe, stdout=pipe, bufsize=0) as reader,
    ):
        cache = ann.cache("/a")
        try:
            for data in (b"old", b"new"):
                cache.set(data)
                reader.stdin.write(b"\n")
                reader.send_signal(signal.SIGCONT)
                assert reader.stdout.readline().strip() == data
                send_signal(reader.pid, signal.SIGSTOP)
        finally:
            reader.kill()
        assert cache.set(b"last", timeout_ms=PATIENCE * 1_000).version == 2


def test_threads_that_write_while_their_client_closes_know_the_outcome(ann, bob, path):
    """No write that is reported as not having happened is applied."""
    cache, done = ann.cache(path), []
    cache.set(b"")

    def write():
        while True:
            done.append(cache.set(b""))
            cache.get()

    with ThreadPoolExecutor(6) as pool:
        writers = [pool.submit(write) for _ in range(6)]
        try:
            wait_until(lambda: len(done) > 30, PATIENCE, "some writes")
        finally:
            ann.close()
    errors = [type(each.exception()) for each in writers]
    assert set(errors) <= {quorate.ClientClosed, quorate.ConnectionLost}
    assert 0 <= bob.cache(path).get().version - len(done) <= errors.count(quorate.ConnectionLost)


FORKING = """
import os, sys, quorate
lazy = quorate.connect_sync(sys.argv[1], lazy=True).cache(sys.argv[2])
with quorate.connect_sync(sys.argv[1]) as client, client.cache(sys.argv[2]) as eager:
    lazy.set(b"old"), lazy.get(), eager.get()
    if not os.fork():
        lazy.set(b"new")
        try:
            eager.get()
        except quorate.UsageError:
            print(lazy.get().data)
        sys.exit()
    print(os.wait()[1], lazy.get().data, eager.get().data)
"""


def test_a_child_never_serves_its_parents_copy(hosts, path):
    """A lazy client's cache starts anew there, and another one refuses."""
    command = [sys.executable, "-c", FORKING, hosts, path]
    out = subprocess.check_output(command, env=environment(), text=True, timeout=PATIENCE)
    assert out == "b'new'\n0 b'new' b'new'\n"


FORKING_EARLY = """
import os, signal, sys, threading, quorate
from quorate.client.sync.lane import Lane
client = quorate.connect_sync(sys.argv[1], lazy=True)
plain, inside, forked = Lane.__init__, threading.Event(), threading.Event()

def slow(*arguments, **named):
    Lane.__init__ = plain
    inside.set(), forked.wait()
    return plain(*arguments, **named)

Lane.__init__ = slow
client.open(), inside.wait()
if not os.fork():
    signal.alarm(20)
    threading.Thread(target=forked.wait, daemon=True).start()  # takes the id of the lost thread
    for _ in range(20):
        client.sync()
    sys.exit()
forked.set()
print(os.wait()[1])
"""


def test_a_fork_while_the_client_first_lends_its_socket_leaves_no_lock(server):
    """The child's thread would wait for it for ever."""
    command = [sys.executable, "-c", FORKING_EARLY, server.hosts]
    assert subprocess.check_output(command, env=environment(), timeout=PATIENCE) == b"0\n"


def test_kazoo_outwaits_a_reader_with_a_longer_timeout(server):
    """It keeps its connection, and its writes keep their order."""

    async def main(kazoo):
        async with quorate.connect(server.hosts, session_timeout_ms=6_000) as ann:
            cache = ann.cache("/a")
            assert await cache.get() is None
            first, second = kazoo.create_async("/a", b"new"), kazoo.create_async("/a/b")
            assert (first.get(PATIENCE), second.get(PATIENCE)) == ("/a", "/a/b")  # blocks the loop
            assert (await cache.get()).data == b"new"

    kazoo, states = KazooClient(server.hosts, timeout=2), []
    kazoo.start(PATIENCE)
    try:
        kazoo.add_listener(states.append)
        kazoo.create("/alive", ephemeral=True)
        asyncio.run(main(kazoo))
        assert (bool(kazoo.exists("/alive")), states) == (True, [])
    finally:
        kazoo.stop()
        kazoo.close()


def test_a_blocking_client_writes_what_it_caches_from_any_thread(ann, path):
    """A job's work runs in a thread of the client."""
    cache, done = ann.cache(path), threading.Event()
    cache.set(b"")

    def write(_run=None):
        for data in (b"1", b"2", b"3"):
            cache.get()
            ann.set(path, data)
            assert cache.get().data == data
        done.set()

    write()
    done.clear()
    with ann.job(path + "-job", write, cron="* * * * * *"):
        assert done.wait(PATIENCE)
