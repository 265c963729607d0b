"""Recipes among kills, threads and kazoo, against quorate and against ZooKeeper."""

import functools
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.client import KazooClient

import quorate
from support.harness import environment, wait_until

pytestmark = pytest.mark.process


@pytest.fixture
def hosts(ensemble, request):
    """A chroot for each test; the recipes create it."""
    return f"{ensemble.hosts}/{request.node.originalname}"


@pytest.fixture
def blocking(hosts):
    with quorate.connect_sync(hosts) as client:
        yield client


@pytest.fixture
def kazoo(hosts, blocking):
    blocking.ensure("/")
    client = KazooClient(hosts)
    client.start(60)
    yield client
    client.stop()
    client.close()


def test_a_recipe_leaves_what_kazoo_wrote_to_its_path(ensemble, hosts, kazoo):
    """On ZooKeeper, a closing client removes the other paths; quorate does so later."""
    with quorate.connect_sync(hosts) as client, client.lock("/written"), client.lock("/unused"):
        kazoo.sync("/")
        kazoo.set("/written", b"paid")
    kazoo.sync("/")
    assert kazoo.get("/written")[0] == b"paid"
    assert ensemble.system == "quorate" or kazoo.get_children("/") == ["written"]


DELAY_MS = 1_500
HOLDER = f"""
import sys, quorate
with quorate.connect_sync(sys.argv[1], session_timeout_ms=4_000) as client:
    with client.lock("/released", delay_ms=600_000):
        pass
    client.lock("/withheld", delay_ms=600_000).acquire()
    client.lock("/polled", delay_ms={DELAY_MS}).acquire()
    print(client.lock("/awaited", delay_ms={DELAY_MS}).acquire().path, flush=True)
    sys.stdin.read()
"""


def test_ch_5_a_dead_holders_lock_is_withheld(hosts, blocking):
    """After kill -9 of the holder, waiters and pollers wait for its delay, unless it released."""
    command, pipe = [sys.executable, "-c", HOLDER, hosts], subprocess.PIPE
    with subprocess.Popen(command, env=environment(), stdin=pipe, stdout=pipe, text=True) as holder:
        try:
            znode = holder.stdout.readline().strip()
            last_seen = time.monotonic()
        finally:
            holder.kill()
    assert holder.returncode == -signal.SIGKILL

    def is_gone():
        # The last time at which the session lived: a slow machine only makes it earlier.
        nonlocal last_seen
        asked = time.monotonic()
        blocking.sync()
        if blocking.exists(znode) is None:
            return True
        last_seen = asked
        return False

    def granted_at(acquire):
        wait_until(acquire, 60, "the lock is granted")
        return time.monotonic()

    ways = [
        functools.partial(blocking.lock("/awaited").acquire, timeout_ms=60_000),
        blocking.lock("/polled").try_acquire,
    ]
    with ThreadPoolExecutor(2) as pool:
        grants = pool.map(granted_at, ways)
        wait_until(is_gone, 60, "the holder's session ends")
        # Pollers go by the service's dates, which are coarser than this clock.
        assert (min(grants) - last_seen) * 1000 >= 0.8 * DELAY_MS
    assert blocking.count("/awaited") == 1
    assert blocking.lock("/withheld").try_acquire() is None
    assert blocking.lock("/released").try_acquire() is not None


def test_a_thread_is_notified_of_a_loss(blocking):
    """By a callback that may use the client, by ``wait_over``, and at the end of the block."""
    lost = threading.Event()
    lock = blocking.lock("/l")
    with pytest.raises(quorate.HoldLostMeanwhile, match="deleted"), lock as hold:
        with pytest.raises(quorate.UsageError, match="not reentrant"), lock:
            pass
        hold.on_lost(lambda: blocking.exists("/") and lost.set())
        assert not hold.wait_over(timeout_ms=1)
        blocking.delete(hold.path)
        assert hold.wait_over()
        assert lost.wait(30)
    fences = []

    def work(term):
        fences.append(term.fence)
        if len(fences) < 3:
            blocking.delete(term.path)
            term.wait_over()
        return len(fences)

    assert blocking.election("/e").run(work) == 3


def test_locks_exclude_kazoos_on_the_same_path(blocking, kazoo):
    """Threads of both libraries take turns; readers share; the counter is the same too."""
    blocking.ensure("/l")
    inside = []

    def work(make):
        for _ in range(15):
            with make("/l"):
                inside.append(make)
                blocking.sync()  # time for a second holder to come in
                assert len(inside) == 1
                inside.pop()

    with ThreadPoolExecutor(4) as pool:
        list(
            pool.map(
                work,
                [
                    blocking.lock,
                    functools.partial(blocking.lock, delay_ms=5),
                    kazoo.Lock,
                    kazoo.WriteLock,
                ],
            )
        )
    with kazoo.ReadLock("/l", "theirs"), blocking.lock("/l", shared=True, note=b"ours"):
        assert not kazoo.Lock("/l").acquire(blocking=False)
        assert not kazoo.WriteLock("/l").acquire(blocking=False)
        assert kazoo.WriteLock("/l").contenders() == ["theirs", "ours"]
    with kazoo.WriteLock("/l"):
        assert blocking.lock("/l", shared=True).try_acquire() is None
    counter = kazoo.Counter("/n")
    counter += 5
    assert blocking.counter("/n").add(-7) == -2


def test_an_idle_hold_is_renewed_and_a_waiter_survives_its_node(ensemble, hosts):
    """The lease grows again without any call; a waiter whose node is killed still gets its turn."""
    with quorate.connect_sync(hosts) as ann, quorate.connect_sync(hosts) as bob:
        hold = ann.lock("/l").acquire()
        assert ann.hangup_timeout_ms == (500 if ensemble.system == "quorate" else 0)
        until = time.monotonic() + hold.sure_for_ms / 1000
        wait_until(lambda: time.monotonic() + hold.sure_for_ms / 1000 > until + 0.5, 30, "renewed")
        assert hold.is_sure
        with ThreadPoolExecutor(1) as pool:
            waiter = pool.submit(bob.lock("/l").acquire, timeout_ms=90_000)
            wait_until(lambda: ann.count("/l") == 2, 30, "bob waits")
            victim = ensemble.number_of(bob.server)
            ensemble.kill(victim)
            hold.release()
            assert waiter.result().fence > hold.fence
    ensemble.start(victim)
    ensemble.wait_serving()
