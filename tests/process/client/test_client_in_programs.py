"""The client among forks, signals, gevent, pauses and outages, on a real node."""

import asyncio
import gc
import subprocess
import sys
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec

import pytest

import quorate
from support.harness import environment
from support.local_cluster import logged_server

pytestmark = pytest.mark.process


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as opened:
        yield opened


def command(server, program):
    head = f"import os, signal, sys, time\nimport quorate\nHOSTS = {server.hosts!r}\n"
    strict = ["-X", "dev", "-W", "error", "-W", "ignore:This process"]  # 3.12 warns of any fork
    return [sys.executable, *strict, "-c", head + textwrap.dedent(program)]


def run(server, program):
    """Run a program that must end without any warning; return the words that it printed."""
    done = subprocess.run(
        command(server, program),
        env=environment(),
        capture_output=True,
        text=True,
        timeout=90,
        check=False,
    )
    # asyncio's debug mode also reports steps that a busy machine made slow.
    complaints = [line for line in done.stderr.splitlines() if not line.startswith("Executing <")]
    assert (done.returncode, complaints) == (0, []), done.stderr
    return done.stdout.split()


@pytest.mark.short
def test_a_forked_child_is_told_and_leaves_its_parent_alone(server):
    """It can leave the blocks that it inherited, and open a client of its own."""
    program = """
        with quorate.connect_sync(HOSTS) as client, client.lock("/fork") as hold:
            if child := os.fork():
                os.waitpid(child, 0)
                print(hold.is_sure, client.exists(hold.path) is not None)
            else:
                try:
                    client.get("/")
                except quorate.UsageError as error:
                    print("fork" in str(error), hold.is_sure)
        if not child:
            with quorate.connect_sync(HOSTS) as own:
                print(own.lock("/fork").try_acquire(), flush=True)
            os._exit(0)
    """
    assert run(server, program) == ["True", "False", "None", "True", "True"]


def test_only_a_session_with_recipes_ends_with_its_process(server, client):
    """Even if a forked child lives on; other sessions last for their timeout."""
    program = """
        def connect(**options):
            return quorate.connect_sync(HOSTS, **{"session_timeout_ms": 60_000} | options).open()
        plain, holder = connect(), connect()
        patient = connect(hangup_timeout_ms=0, session_timeout_ms=20_000)  # the clean-up waits
        plain.create("/outlives", ephemeral=True)
        patient.lock("/kept").acquire()
        holder.lock("/freed").acquire()
        if not os.fork():
            sys.stdin.read()
        os._exit(0)
    """
    with subprocess.Popen(
        command(server, program), env=environment(), stdin=subprocess.PIPE
    ) as parent:
        assert parent.wait(60) == 0
        with client.lock("/freed", timeout_ms=30_000):
            time.sleep(0.5)
    assert client.exists("/outlives") is not None
    assert client.lock("/kept").try_acquire() is None


def test_a_signal_handler_may_use_and_close_the_client(server):
    """Wherever it interrupts the main thread's own calls."""
    program = """
        def handle(*_):
            global signals
            signals += 1
            client.get("/")
            if signals % 50:
                signal.setitimer(signal.ITIMER_REAL, 0.0003 + signals % 17 / 20_000)
            else:
                client.close()
        signals = 0
        signal.signal(signal.SIGALRM, handle)
        for _ in range(8):
            with quorate.connect_sync(HOSTS) as client:
                try:
                    signal.setitimer(signal.ITIMER_REAL, 0.001)
                    while True:
                        client.exists("/")
                except quorate.ClientClosed:
                    pass
        print(signals)
    """
    assert run(server, program) == ["400"]


def test_ctrl_c_during_a_wait_leaves_no_contender(server):
    """The client goes on working."""
    program = """
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        with quorate.connect_sync(HOSTS) as client:
            with client.lock("/interrupted"):
                try:
                    signal.setitimer(signal.ITIMER_REAL, 0.2)
                    client.lock("/interrupted").acquire()
                except KeyboardInterrupt:
                    pass
            with client.lock("/interrupted"):
                print(client.count("/interrupted"))
    """
    assert run(server, program) == ["1"]


@pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed")
def test_blocking_clients_work_under_gevent(server):
    """Several at once, and a greenlet that waits for a lock lets the holder run."""
    program = """
        import gevent.monkey
        gevent.monkey.patch_all()
        def work():
            with quorate.connect_sync(HOSTS) as client, client.lock("/green"):
                print("in")
                time.sleep(0.02)
                print("out")
        gevent.joinall([gevent.spawn(work) for _ in range(3)], raise_error=True)
        work()
    """
    assert run(server, program) == ["in", "out"] * 4


def test_closing_ends_the_calls_of_other_threads_and_its_own_thread(server):
    """Callers get ClientClosed, whenever they come."""

    def read(client):
        with pytest.raises(quorate.ClientClosed):
            while True:
                client.children_data("/zookeeper")

    for _ in range(10):
        before = set(threading.enumerate())
        with ThreadPoolExecutor(4) as pool, quorate.connect_sync(server.hosts) as client:
            readers = [pool.submit(read, client) for _ in range(4)]
            client.sync()
        assert [reader.result() for reader in readers] == [None] * 4
        assert set(threading.enumerate()) <= before


def test_another_event_loop_is_refused_before_the_write(server):
    """The error says what to do, and the client goes on working in its own loop."""

    async def scenario():
        async with await quorate.connect(server.hosts, session_timeout_ms=2.5e4) as client:
            for call in (client.create("/elsewhere"), client.lock("/elsewhere").acquire()):
                with pytest.raises(quorate.UsageError, match="one client per loop"):
                    await asyncio.to_thread(asyncio.run, call)
            assert await client.exists("/elsewhere") is None

    asyncio.run(scenario())


def test_single_calls_time_out_and_say_whether_they_happened(server, client):
    """The client and its watch go on working."""
    with client.watch("/slow") as events:
        with server.pause():
            with pytest.raises(quorate.TimedOutBefore):
                client.children_data("/", timeout_ms=20)
            with pytest.raises(quorate.TimedOutMeanwhile):
                client.create("/slow", timeout_ms=3_000)
            with pytest.raises(TimeoutError):
                events.next(timeout_ms=20)
        assert events.next(timeout_ms=30_000).kind is quorate.EventKind.CREATED


def test_try_acquire_does_not_wait_out_an_outage(server):
    """And the contender that it may have made is deleted afterwards."""
    with quorate.connect_sync(server.hosts, request_timeout_ms=4_000) as client:
        client.ensure("/tried")
        with server.pause(), pytest.raises(quorate.DidNotHappen):
            client.lock("/tried").try_acquire()
        assert client.lock("/tried").acquire(timeout_ms=30_000).is_sure


def test_a_forgotten_client_warns(server):
    """Its session goes on, as programs that drop the reference expect."""
    client = quorate.connect_sync(server.hosts).open()
    hold = client.lock("/forgotten").acquire()
    with pytest.warns(ResourceWarning, match="unclosed quorate client"):
        del client
        gc.collect()
    assert hold.is_sure
    hold.engine.stop()


@pytest.mark.parametrize("limit_kib", [128, 4096])
def test_the_client_follows_the_nodes_request_limit(limit_kib, tmp_path):
    """Above or below the default, from the first request on, without losing the connection."""
    with (
        logged_server(tmp_path, request_max=f"{limit_kib}KiB") as server,
        quorate.connect_sync(server.hosts) as client,
    ):
        assert client.request_bytes_max == limit_kib << 10
        data = bytes(client.request_bytes_max - 200)
        assert client.get(client.create("/large", data)).data == data
        with pytest.raises(quorate.UsageError, match=f"at most {limit_kib << 10}"):
            client.set("/large", data + bytes(200))
