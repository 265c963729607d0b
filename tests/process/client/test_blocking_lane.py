"""The blocking client's callers do their own I/O, and may be interrupted anywhere in it."""

import gc
import inspect
import logging
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from importlib.util import find_spec
from itertools import count
from types import SimpleNamespace

import pytest

import quorate
from process.client.test_client_in_programs import run
from quorate.client.clock import now_ms
from quorate.client.config.address import encode_path
from quorate.client.core import requests
from quorate.client.sync.lane import Lane
from quorate.client.sync.loop_thread import LoopThread
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process


SHARING = ("/lane.py", "/wires.py", "/bypass.py", "/engine.py")

everywhere = pytest.mark.parametrize("place", ["relayed", "secured", "moved"], indirect=True)
with_tls = pytest.mark.parametrize("place", ["relayed", "secured"], indirect=True)
in_groups = pytest.mark.parametrize("place", ["moved"], indirect=True)


@pytest.fixture
def place(request, clusters):
    """Has the ``hosts`` of ``server``, or of a chroot behind TLS or in the second of two groups."""
    name = getattr(request, "param", "relayed")
    if name == "relayed":
        return request.getfixturevalue("server")
    cluster = clusters[name]
    root = cluster.new_root()
    with quorate.connect_sync(cluster.hosts("")) as own:
        own.create(root)
        if name == "moved":
            own.place(root, group=2)
    return SimpleNamespace(hosts=cluster.hosts(root), move=partial(cluster.move, root))


@pytest.fixture
def client(place):
    """A client that must keep its first connection."""
    with quorate.connect_sync(place.hosts, session_timeout_ms=40_000) as opened:
        states = opened.states()
        yield opened
        opened.sync()
    assert list(states) == [quorate.State.CONNECTED, quorate.State.CLOSED]


@pytest.fixture
def posts(monkeypatch):
    """One item for each time that a caller turns to a client's thread."""
    seen, post = [], LoopThread.call_soon_threadsafe
    monkeypatch.setattr(
        LoopThread, "call_soon_threadsafe", lambda *given: (seen.append(1), post(*given))
    )
    return seen


def lent(client):
    """Wait until the next call can use the lane."""
    for _ in range(1_000):
        lane = client._engine._opening.lane(requests.exists(encode_path("/", client._root), "/"))
        if lane is not None and not lane.last.claims:
            return
        client.exists("/")
    pytest.fail("the connection is never lent")


def interrupted(call, point, handler):
    """Call this, and the handler at that point of it; return whether it was reached."""
    steps, reached = count(), []

    def trace(frame, event, _):
        # Elsewhere a caller changes nothing that is shared, so each function is one point.
        frame.f_trace_opcodes = frame.f_code.co_filename.endswith(SHARING)
        if event in ("opcode", "call") and next(steps) == point:
            reached.append(True)
            handler()
        return trace

    former = sys.gettrace()
    gc.disable()  # an exception in a callback of the collector reaches no caller
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(former)
        gc.enable()
    return bool(reached)


def points(client, call, handler, prepare=tuple, stride=1):
    """Interrupt a call at each instruction in turn, and yield after each attempt."""
    point = misses = 0
    while misses < 5:  # a call that finds the lane recalled is shorter
        lent(client)
        prepare()
        is_reached = True
        with suppress(Alarm):
            is_reached = interrupted(call, point, handler)
        yield point
        point, misses = (point + stride, 0) if is_reached else (point, misses + 1)
    assert point > 200


class Alarm(TimeoutError):
    """What a program's handler raises. It is an OSError, like those of a socket."""


def alarm():
    raise Alarm


@everywhere
def test_a_lone_caller_does_not_post_to_the_clients_thread(client, posts):
    """Neither for a read, a write nor a refusal, except when the machine stalls."""
    client.create("/alone")
    for number in range(100):
        assert client.set("/alone", b"%d" % number).version == number + 1
        assert client.get("/alone").data == b"%d" % number
        assert client.exists("/missing") is None
    assert len(posts) < 100


@everywhere
def test_a_handler_may_raise_at_every_instruction_of_a_write(client):
    """The exception arrives, the write happens at most once, and the connection stays usable."""
    client.create("/raised")
    version, raised, returned = 0, [], []

    def handler():
        raised.append(True)
        alarm()

    def write():
        client.set("/raised", b"")
        returned.append(True)

    for _ in points(client, write, handler):
        now = client.get("/raised").version
        assert now - version in ((1,) if returned else (0, 1))
        version = now
        returned.clear()
    assert 0 < version < len(raised)


@with_tls
def test_a_handler_may_call_at_every_instruction_of_a_write(client):
    """Both writes happen once, and each caller gets its own reply."""
    client.create("/nested")
    versions = []

    def write():
        versions.append(client.set("/nested", b"").version)

    for _ in points(client, write, write):
        assert sorted(versions) == list(range(1, len(versions) + 1))
    assert client.get("/nested").version == len(versions)


def test_a_handler_may_close_at_every_instruction_of_a_write(server, client):
    """The write has happened unless its caller is told that it has not."""
    client.create("/closed")
    version = 0

    def write():
        nonlocal version
        with suppress(quorate.ClientClosed):
            own.set("/closed", b"")
            version += 1

    for point in count(0, 5):
        with quorate.connect_sync(server.hosts, exactly_once=True) as own:
            lent(own)
            is_reached = interrupted(write, point, own.close)
        assert client.get("/closed").version == version
        if not is_reached:
            break


@in_groups
def test_writes_to_several_groups_use_a_lane_each(client, posts):
    """A handler may also use one while it has interrupted a call on another."""
    for group in (1, 2):
        client.place(client.create(f"/in-{group}"), group=group)
    versions = {1: [], 2: []}

    def write(group):
        versions[group].append(client.set(f"/in-{group}", b"").version)

    def handler():
        write(1)
        assert client.get("/in-1").version == len(versions[1])  # a sync recalls both lanes

    def call():
        assert client.get("/in-2").version == len(versions[2])
        write(2)

    posts.clear()
    for number in range(300):
        write(1 + number % 2)
    assert len(posts) < 100
    for _ in points(client, call, handler, stride=13):
        pass
    assert all(each == list(range(1, len(each) + 1)) for each in versions.values())


@in_groups
def test_calls_and_locks_on_the_lane_follow_their_shard(place, client):
    """Each write happens once and is read back, no hold is lost, and each outdates settings."""
    lock, version, router = warm(client), 0, client._engine.router
    client.create("/moving")
    with ThreadPoolExecutor(1) as pool:
        moves = pool.submit(lambda: place.move() and place.move())
        while not moves.done():
            milestones = router.milestones
            with lock as hold:
                assert router.milestones > milestones
                version += 1
                assert client.set("/moving", b"").version == version
                assert client.get("/moving").version == version
                assert hold.is_sure
        assert moves.result()
    assert client.children(lock.path) == []


def warm(client):
    """A lock whose next hold needs nothing of the client's thread."""
    lock = client.lock(client.create("/lock", sequential=True))
    for _ in range(2):
        lock.acquire().release()
    return lock


@everywhere
def test_a_free_lock_does_not_post_to_the_clients_thread(client, posts):
    """Nor do the calls in its block, except when the machine stalls."""
    lock, fence = warm(client), 0
    for _ in range(100):
        with lock as hold:
            assert client.exists(hold.path).czxid == hold.fence > fence
            assert hold.is_sure
        fence = hold.fence
        assert (hold.is_sure, hold.lost, client.children(lock.path)) == (False, "", [])
    assert len(posts) < 100


@pytest.mark.short
def test_a_hold_of_the_lane_is_lost_with_its_znode(server, client):
    """At once if its own client deletes it, and without any call if another one does."""
    lock = warm(client)
    with quorate.connect_sync(server.hosts) as other:
        for _ in range(5):
            hold = lock.acquire()
            client.delete(hold.path)
            assert (hold.is_sure, hold.lost) == (False, "its znode was deleted")
            hold.release()
            hold = lock.acquire()
            other.delete(hold.path)
            wait_until(lambda hold=hold: hold.lost, PATIENCE, "the loss")
            hold.release()


@everywhere
@pytest.mark.parametrize("half", ["enter", "leave"])
@pytest.mark.parametrize("nested", [False, True], ids=["raises", "calls"])
def test_a_handler_may_come_at_every_instruction_of_a_lock(client, half, nested):
    """No hold is lost or left behind, and none is sure without its znode."""
    lock, engine, contender = warm(client), client._engine, None

    def handler():
        if not nested:
            alarm()
        was_granted, names = contender.was_granted, client.children(lock.path)
        assert names or not (was_granted and contender.is_sure(now_ms()))
        if half == "leave":
            engine.leave(contender)

    def prepare():
        nonlocal contender
        contender = lock._contender()
        if half == "leave":
            assert engine.enter(contender, None)

    def call():
        if half == "leave":
            engine.leave(contender)
        else:
            assert engine.enter(contender, None)
            sys.settrace(None)
            assert contender.is_sure(now_ms())
            assert client.exists(contender.path).czxid == contender.fence

    def is_gone():
        return not (client.children(lock.path) or any(core.participants for core in engine.cores))

    # With TLS and groups, the tests of a write have tried each instruction that differs.
    for _ in points(client, call, handler, prepare, stride=29 if client._root else 1):
        engine.abandon(contender)
        wait_until(is_gone, PATIENCE, "its znode to go")
        assert not contender.lost
    assert not any(core.one_shots or core.lease_keeper.holders for core in engine.cores)


def test_the_session_outlives_a_handler_that_does_not_return(server, monkeypatch):
    """The client's thread takes the connection back from a caller that has written."""
    with quorate.connect_sync(server.hosts, session_timeout_ms=4_000) as own:
        hold, commit = own.lock("/held-up").acquire(), Lane._commit

        def held_up(*given):
            monkeypatch.undo()
            assert not threading.Event().wait(5)
            return commit(*given)

        monkeypatch.setattr(Lane, "_commit", held_up)
        while Lane._commit is held_up:
            assert own.exists(hold.path) is not None
        assert hold.is_sure


@with_tls
def test_a_storm_of_signals_loses_and_doubles_nothing(place):
    """Handlers raise or write, also within each other, while a lock is held."""
    program = """
        class Alarm(Exception):
            pass
        def handle(*_):
            global signals
            signals += 1
            try:
                if signals % 3 == 0:
                    made.append(client.create("/storm/n", sequential=True))
            finally:
                if signals < 900:
                    signal.setitimer(signal.ITIMER_REAL, 0.00002 + signals % 41 / 40_000)
            if signals % 3 == 1 and sys._getframe(1).f_globals is not globals():
                raise Alarm
        signals, made = 0, []
        signal.signal(signal.SIGALRM, handle)
        with quorate.connect_sync(HOSTS) as client, client.lock("/storm-lock") as hold:
            states = client.states()
            client.create("/storm", b"calm")
            signal.setitimer(signal.ITIMER_REAL, 0.001)
            tried = 0
            while signals < 900:
                try:
                    assert client.get("/storm").data == b"calm"
                    tried += 1
                    made.append(client.create("/storm/n", sequential=True))
                except Alarm:
                    pass
            found = {f"/storm/{name}" for name in client.children("/storm")}
            print(len(set(made)) == len(made), set(made) <= found, len(found) <= tried + 300)
            print(hold.is_sure)
        print(len(list(states)))
    """
    assert run(place, program) == ["True", "True", "True", "True", "2"]


def test_a_child_of_a_fork_without_hooks_does_not_use_the_lane(client, monkeypatch):
    """Its bytes would mix with those of its parent."""
    lent(client)
    pid, caller = os.getpid(), threading.get_ident()
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: pid + (threading.get_ident() == caller))
        with pytest.raises(quorate.UsageError, match="fork"):
            client.exists("/")


def test_writes_wait_for_a_node_that_does_not_read(server, client):
    """They fill the socket, and all happen afterwards."""
    client.create("/congested")
    engine, data = client._engine, bytes(900_000)
    with ThreadPoolExecutor(30) as pool:
        with server.pause():
            writes = [pool.submit(client.set, "/congested", data) for _ in range(30)]
            wait_until(lambda: engine.core.traffic.is_congested, PATIENCE, "congestion")
        assert sorted(write.result().version for write in writes) == list(range(1, 31))


@with_tls
def test_threads_take_the_lane_from_each_other(client):
    """Each gets its own replies, of any size."""

    def work(number):
        path, data = f"/thread-{number}", bytes([number]) * 40 ** (number % 4) * 9
        client.create(path)
        for version in range(1, 60):
            assert client.set(path, data).version == version
            assert client.get(path).data == data
            threading.Event().wait(version % 5 * 0.005)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))


def test_events_arrive_after_the_last_call(server, client):
    """Nobody waits for them, so the client's thread must poll again by itself."""
    with client.watch("/late") as events, quorate.connect_sync(server.hosts) as other:
        lent(client)
        client.exists("/")
        other.create("/late")
        wait_until(lambda: events.last_unread is not None, PATIENCE, "the event")


@pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed")
@with_tls
def test_under_gevent_asyncio_runs_beside_it_and_greenlets_may_be_stopped(place):
    """By a timeout or a kill, while they wait for a reply."""
    program = """
        import gevent.monkey
        gevent.monkey.patch_all()
        import asyncio
        def read():
            while True:
                assert client.get("/green").data == b"leaf"
        with quorate.connect_sync(HOSTS) as client:
            client.create("/green", b"leaf")
            print(asyncio.run(asyncio.sleep(0.01, "ran")))
            for step in range(20):
                with gevent.Timeout(0.001 + step / 5000, False):
                    read()
                readers = [gevent.spawn(read) for _ in range(step % 3 + 1)]
                gevent.sleep(0.015)
                gevent.killall(readers)
                assert all(reader.successful() for reader in readers)
            print(client.set("/green", b"").version)
    """
    assert run(place, program) == ["ran", "1"]


def test_a_log_handler_that_raises_costs_no_hold(server, client):
    """The client's thread logs the loss of one hold, and goes on keeping the other."""

    class Broken(logging.Handler):
        def emit(self, _record):
            raise ConnectionRefusedError

    kept, lost = client.lock("/kept").acquire(), client.lock("/lost").acquire()
    logger, handler = logging.getLogger("quorate"), Broken()
    logger.addHandler(handler)
    try:
        with quorate.connect_sync(server.hosts) as other:
            other.delete(lost.path)
            lost.wait_over()
            assert client.exists(kept.path)
    finally:
        logger.removeHandler(handler)
    assert kept.is_sure


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_holders_are_told_if_the_clients_thread_dies(server):
    """Its connection closes, so the lock soon goes to another."""
    with quorate.connect_sync(server.hosts) as client:
        hold, told, thread = (
            client.lock("/dies").acquire(),
            threading.Event(),
            client._engine._opening.thread,
        )
        hold.on_lost(told.set)
        thread.call_soon_threadsafe(sys.exit)
        assert told.wait(PATIENCE)
        assert (hold.is_sure, hold.lost) == (False, "the client's thread has ended")
        thread._thread.join()
        with pytest.raises(quorate.ClientClosed):
            client.exists("/")


@pytest.mark.parametrize("free", range(6))
def test_a_lazy_client_outlives_a_lack_of_descriptors_at_its_first_use(server, free):
    """That call ends, with an error or not, and the next one works."""
    program = f"""
        import contextlib, os, resource
        client = quorate.connect_sync(HOSTS, lazy=True)
        resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
        taken = []
        with contextlib.suppress(OSError):
            while True:
                taken.append(os.open(os.devnull, os.O_RDONLY))
        for _ in range({free}):
            os.close(taken.pop())
        with contextlib.suppress(OSError, quorate.QuorateError):
            client.exists("/", timeout_ms=100)
        for each in taken:
            os.close(each)
        print(bool(client.exists("/")))
    """
    assert run(server, program) == ["True"]


@pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed")
@with_tls
def test_under_gevent_real_threads_and_signal_handlers_may_call(place):
    """Its thread pool has real threads, and ``signal_handler`` starts a greenlet."""
    program = """
        import gevent.monkey
        gevent.monkey.patch_all()
        import signal
        with quorate.connect_sync(HOSTS) as client:
            pool = gevent.get_hub().threadpool
            for _ in range(40):
                assert all(pool.apply(lambda: [client.exists("/") for _ in range(5)]))
                gevent.sleep(0.02)
            gevent.signal_handler(signal.SIGUSR1, client.create, "/signalled")
            signal.raise_signal(signal.SIGUSR1)
            while not client.exists("/signalled"):
                gevent.sleep(0.01)
        print("done")
    """
    assert run(place, program) == ["done"]


@pytest.mark.skipif(find_spec("gevent") is None, reason="gevent is not installed")
def test_under_gevent_a_lazy_client_refuses_to_begin_in_the_pool(server):
    """Its session would stall whenever the pool is idle. The advice works."""
    program = """
        import gevent.monkey
        gevent.monkey.patch_all()
        client = quorate.connect_sync(HOSTS, lazy=True)
        def take():
            try:
                return client.lock("/pooled").acquire().is_sure
            except quorate.UsageError as error:
                return "advised" if "open()" in str(error) else error
        print(gevent.get_hub().threadpool.apply(take))
        client.open()
        print(gevent.get_hub().threadpool.apply(take))
    """
    assert run(server, program) == ["advised", "True"]


# Unlike a signal, the tracer also strikes in a generator that is being dropped.
@pytest.mark.filterwarnings("ignore:Exception ignored.*generator object _stack")
def test_a_handler_that_raises_while_a_block_begins_leaves_no_hold(client):
    """The same lock can be entered again, wherever the exception has struck."""
    lock = client.lock("/begins", timeout_ms=10_000)
    entered = []
    for _ in points(client, lambda: entered.append(lock.__enter__()), alarm):
        if entered:
            lock.__exit__(None, None, None)
            entered.clear()
        with lock:
            pass


def test_a_handler_that_raises_while_a_block_ends_leaves_no_hold(client):
    """Wherever it strikes once ``__exit__`` has begun."""
    lock, begun = client.lock("/ends", timeout_ms=10_000), []

    def handler():
        # The first point precedes __exit__. Closing a generator is traced, but runs no handler.
        if begun and not sys._getframe(2).f_code.co_flags & inspect.CO_GENERATOR:
            alarm()
        begun.append(True)

    for _ in points(client, partial(lock.__exit__, None, None, None), handler, lock.__enter__):
        with lock:
            pass


def test_a_signal_that_comes_with_the_grant_leaves_no_hold(server):
    """Python runs its handler when the next C function returns, which no tracer sees."""
    program = """
        import _thread, functools
        from quorate.client.sync.recipes.lock import Lock
        class Fuse:
            __del__ = staticmethod(functools.partial(_thread.interrupt_main))
        def granted(*given, contend=Lock._contend, **named):
            result = contend(*given, **named)
            fuse = Fuse()
            return result
        Lock._contend = granted
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
        with quorate.connect_sync(HOSTS) as client:
            client.create("/grant")
            for manager in client.lock("/grant"), client.lock("/grant").if_free():
                try:
                    with manager:
                        print("entered")
                except KeyboardInterrupt:
                    client.set("/grant", b"")  # behind the release
                    print(len(client.children("/grant")))
    """
    assert run(server, program) == ["0", "0"]
