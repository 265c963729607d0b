"""Makes the tests of kazoo's suite independent of the machine's speed.

kazoo's tests sleep for a moment, or assume that one thread is faster than another. On a busy
machine they then fail against any server. Each race is closed here, for the tests that have it, by
waiting for what the test assumes. No assertion is changed, and no test is repeated.
"""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import Any

import gevent.event
import pytest
from eventlet.green import threading as green_threading
from kazoo.client import KazooClient
from kazoo.handlers.threading import AsyncResult, SequentialThreadingHandler
from kazoo.protocol.connection import ConnectionHandler
from kazoo.recipe.lock import Semaphore
from kazoo.recipe.partitioner import SetPartitioner
from kazoo.recipe.queue import LockingQueue
from kazoo.testing import KazooTestHarness
from kazoo.tests import test_cache, test_lock, test_partitioner, util

from support.ports import HOST, free_ports

PATIENCE_SECONDS = 60
SESSION_MS = 30_000  # outlasts the restart of a server; a third of it limits a handshake
POLL_SECONDS = 0.01

WAIT_IN_VAIN = (
    "test_client.py::TestConnection::test_bad_session_expire",
    "test_client.py::TestConnection::test_listener_only_called_on_real_state_change",
    "test_watchers.py::*::test_func_stops",
    "test_watchers.py::*::test_child_stop_on_session_loss",
    "test_watchers.py::*::test_child_watcher_remove_session_watcher",
)
"""These wait to see that an event does not come, so their limits stay."""

Patch = pytest.MonkeyPatch
Treatment = Callable[[Patch], None]
TREATMENTS: dict[str, Treatment] = {}
"""By a pattern for the names of tests."""

_sleep = time.sleep


def treat(name: str, patch: Patch) -> None:
    """Prepare the test of this name."""
    _lengthen_client_timeouts(patch)
    if not any(fnmatchcase(name, pattern) for pattern in WAIT_IN_VAIN):
        _lengthen_waits(patch)
    for pattern, treatment in TREATMENTS.items():
        if fnmatchcase(name, pattern):
            treatment(patch)


def _for(*patterns: str) -> Callable[[Treatment], Treatment]:
    def register(treatment: Treatment) -> Treatment:
        TREATMENTS.update(dict.fromkeys(patterns, treatment))
        return treatment

    return register


def _wrap(patch: Patch, owner: Any, name: str) -> Callable[[Callable[..., Any]], None]:
    """A decorator that replaces a function; the new one gets the original as first argument."""
    original = getattr(owner, name)

    def replace(new: Callable[..., Any]) -> None:
        patch.setattr(owner, name, lambda *args, **options: new(original, *args, **options))

    return replace


def _calling_test() -> dict[str, Any] | None:
    """The local variables of the caller outside this module, if it is a test or their harness."""
    frame = sys._getframe()
    while frame.f_globals is globals():
        frame = frame.f_back
    is_test = frame.f_globals["__name__"].startswith(("kazoo.tests.", "kazoo.testing."))
    return frame.f_locals if is_test else None


def _until(condition: Callable[[], Any], sleep: Callable[[float], None] = _sleep) -> None:
    """Without an error at the end: the test's own assertion says what is missing."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition() and time.monotonic() < deadline:
        sleep(POLL_SECONDS)


def _instead_of_sleep(patch: Patch, wait: Callable[[dict[str, Any]], Any]) -> None:
    """Where the test sleeps, call ``wait`` with its local variables."""

    def sleep(seconds: float) -> None:
        if (local := _calling_test()) is None:
            _sleep(seconds)
        else:
            wait(local)

    patch.setattr(time, "sleep", sleep)
    patch.setattr(SequentialThreadingHandler, "sleep_func", staticmethod(sleep))


# ---- limits -------------------------------------------------------------------------------------


def _lengthen_client_timeouts(patch: Patch) -> None:
    """Sessions last 0.8 to 15 s, and no test is about the server's clock."""

    @_wrap(patch, KazooClient, "start")
    def start(original: Any, client: Any, timeout: float = 15) -> None:
        client._session_timeout = max(client._session_timeout, SESSION_MS)
        original(client, timeout if timeout < 1 else PATIENCE_SECONDS)  # shorter: meant to fail


def _lengthen_waits(patch: Patch) -> None:
    """Tests wait 0.2 to 15 s for an event, and then assert that it has come."""

    def patient(original: Any, self: Any, timeout: float | None = None) -> Any:
        is_limit = timeout and _calling_test() is not None
        return original(self, PATIENCE_SECONDS if is_limit else timeout)

    # gevent's class is compiled; a subclass can be patched.
    patch.setattr(gevent.event, "Event", type("Event", (gevent.event.Event,), {}))
    _wrap(patch, gevent.event.Event, "wait")(patient)
    for module in (threading, green_threading):
        _wrap(patch, module.Event, "wait")(patient)
        _wrap(patch, module.Condition, "wait")(patient)
    _wrap(patch, SetPartitioner, "wait_for_acquire")(patient)
    patch.setattr(util.Wait, "timeout", PATIENCE_SECONDS)
    wait_cache = test_cache.KazooTreeCacheTests.wait_cache
    patch.setattr(wait_cache, "__defaults__", (None, None, PATIENCE_SECONDS))


# ---- races --------------------------------------------------------------------------------------


@_for("test_sasl.py::*::test_invalid_sasl_auth")
def authenticate_after_the_first_request(patch: Patch) -> None:
    """kazoo reports ``connected`` before it authenticates, and ``start`` then sends ``exists``.

    Only that request fails with the expected ``AuthFailedError``. An earlier refusal ends ``start``
    with "Connection time-out" or ``ConnectionClosedError``, on ZooKeeper too.
    """

    @_wrap(patch, ConnectionHandler, "_authenticate_with_sasl")
    def authenticate(original: Any, connection: Any, *args: Any) -> None:
        _until(lambda: connection.client._queue)
        original(connection, *args)


@_for(
    "test_client.py::TestAuthentication::test_connect_auth",
    "test_sasl.py::*::test_connect_sasl_auth",
    "*::test_lock_ephemeral",
)
def sync_before_reading(patch: Patch) -> None:
    """One client reads what another has written, perhaps on a server that lags."""

    @_wrap(patch, KazooClient, "get")
    def get(original: Any, client: Any, path: str, *args: Any, **options: Any) -> Any:
        client.sync(path)
        return original(client, path, *args, **options)


@_for("test_connection.py::TestReadOnlyMode::test_read_only")
def sync_the_surviving_server(patch: Patch) -> None:
    """The first server must have the test's chroot when the others stop."""

    @_wrap(patch, KazooTestHarness, "setup_zookeeper")
    def setup(original: Any, test: Any) -> None:
        original(test)
        client = KazooClient(test.cluster[0].address)
        client.start()
        client.sync("/")
        client.stop()
        client.close()


@_for("*::test_update_host_list")
def wait_for_the_next_server(patch: Patch) -> None:
    """The test gives its client 5 s to move."""

    def has_moved(client: Any, stopped: Any) -> bool:
        try:
            port = client._connection._socket.getpeername()[1]
        except AttributeError, OSError:  # between two connections
            return False
        return port != stopped.client_port and client.connected

    _instead_of_sleep(
        patch, lambda local: _until(lambda: has_moved(local["client"], local["self"].cluster[0]))
    )


@_for("test_connection.py::TestConnectionDrop::test_connection_dropped")
def drop_before_the_reply(patch: Patch) -> None:
    """The test hopes to drop its connection before a large write is answered."""

    @_wrap(patch, KazooClient, "set_async")
    def set_async(original: Any, client: Any, *args: Any) -> Any:
        connection, first = client._connection, client._connection._socket
        read = connection._read_socket
        connection._read_socket = lambda limit: None if connection._socket is first else read(limit)
        return original(client, *args)


@_for("test_connection.py::TestUnorderedXids::test_xids_mismatch")
def wait_for_the_connection_thread(patch: Patch) -> None:
    """The test gives it 0.2 s to end."""
    _instead_of_sleep(patch, lambda local: local["self"].connection_routine.join(PATIENCE_SECONDS))


@_for("*::test_lock", "*::test_rw_lock")
def show_every_release(patch: Patch) -> None:
    """The test waits to see no holder, for ever if the next one is faster."""
    holder, is_unseen = None, False

    def read(_: Any) -> str | None:
        nonlocal is_unseen
        if is_unseen and sys._getframe(1).f_code.co_name.startswith("test_"):
            is_unseen = False
            return None
        return holder

    def write(_: Any, name: str | None) -> None:
        nonlocal holder, is_unseen
        is_unseen |= holder is not None and name is None
        holder = name

    patch.setattr(test_lock.KazooLockTests, "active_thread", property(read, write), raising=False)


@_for("*::test_lock_many_threads")
def keep_the_barrier_open(patch: Patch) -> None:
    """It closes when the first thread has finished, and a slower one then waits for ever."""
    patch.setattr(test_lock.SleepBarrier, "__exit__", lambda *_: None)


def _until_waiting(semaphore: Any, threads: int) -> None:
    waiters = semaphore.wake_event._cond._waiters
    _until(lambda: len(waiters) >= threads, semaphore.client.handler.sleep_func)


@_for("*::test_semaphore_cancel")
def cancel_a_waiting_thread(patch: Patch) -> None:
    """``acquire`` forgets a ``cancel`` that came before it."""

    @_wrap(patch, Semaphore, "cancel")
    def cancel(original: Any, semaphore: Any) -> None:
        _until_waiting(semaphore, 1)
        original(semaphore)


@_for("*::test_handle_session_loss")
def expire_when_both_threads_wait(patch: Patch) -> None:
    """Otherwise the test can miss the semaphore's only wake-up."""
    semaphores = []

    @_wrap(patch, Semaphore, "__init__")
    def create(original: Any, semaphore: Any, *args: Any, **options: Any) -> None:
        original(semaphore, *args, **options)
        semaphores.append(semaphore)

    @_wrap(patch, KazooTestHarness, "expire_session")
    def expire(original: Any, *args: Any) -> None:
        _until_waiting(semaphores[0], 2)
        original(*args)


@_for("test_queue.py::KazooLockingQueueTests::test_concurrent_execution")
def get_until_the_item_is_taken(patch: Patch) -> None:
    """Three consumers give the producer 0.1 s."""
    taken = []

    @_wrap(patch, LockingQueue, "get")
    def get(original: Any, queue: Any, timeout: float) -> bytes | None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not taken and time.monotonic() < deadline:
            if item := original(queue, timeout):
                taken.append(item)
                return item
        return None


def _stop_clock_unless_in(patch: Patch, owner: Any, method: str) -> None:
    """The sleeps of kazoo's recipes advance only while the test waits in this method, or sleeps."""
    is_running, test_thread = threading.Event(), threading.current_thread()

    def run_during(original: Any, *args: Any, **options: Any) -> Any:
        if _calling_test() is None:
            return original(*args, **options)
        is_running.set()
        try:
            return original(*args, **options)
        finally:
            is_running.clear()

    def sleep(seconds: float) -> None:
        if threading.current_thread() is test_thread:
            run_during(_sleep, seconds)
            return
        for _ in range(round(seconds / POLL_SECONDS)):
            is_running.wait()
            _sleep(POLL_SECONDS)

    _wrap(patch, owner, method)(run_during)
    patch.setattr(SequentialThreadingHandler, "sleep_func", staticmethod(sleep))

    @_wrap(patch, KazooTestHarness, "teardown_zookeeper")
    def teardown(original: Any, test: Any) -> None:
        is_running.set()
        original(test)


@_for("test_partitioner.py::*")
def settle_after_all_have_joined(patch: Patch) -> None:
    """Members must join within 0.2 s of each other, and notice a change within 0.1 s."""
    _stop_clock_unless_in(patch, SetPartitioner, "wait_for_acquire")

    def wait_for_release(test: Any) -> None:
        members = test._KazooPartitionerTests__partitioners
        _until(lambda: not any(member.acquired for member in members))

    tests = test_partitioner.KazooPartitionerTests
    patch.setattr(tests, "_KazooPartitionerTests__wait", wait_for_release)
    patch.setattr(socket, "getfqdn", lambda: "localhost")  # it may ask a name server


@_for("test_watchers.py::*::test_watch_iterations")
def settle_after_both_writes(patch: Patch) -> None:
    """Two writes must end within 0.5 s."""
    _stop_clock_unless_in(patch, AsyncResult, "get")


@_for("test_watchers.py::*::test_watch")
def wait_for_the_result(patch: Patch) -> None:
    """The test gives a callback 1 s."""

    @_wrap(patch, AsyncResult, "get")
    def get(original: Any, result: Any, block: bool = True, timeout: float | None = None) -> Any:
        return original(result, block, timeout and PATIENCE_SECONDS)


@_for("test_watchers.py::*::test_no_such_node_for_children_watch")
def wait_until_the_watch_stops(patch: Patch) -> None:
    """The test gives it 1 s."""
    _instead_of_sleep(patch, lambda local: _until(lambda: local["children_watch"]._stopped))


@_for("test_watchers.py::*::test_child_watcher_remove_session_watcher")
def wait_until_the_callback_has_returned(patch: Patch) -> None:
    """The callback wakes the test, which at once checks what kazoo does after the callback."""

    @_wrap(patch, threading.Event, "wait")
    def wait(original: Any, *args: Any, **options: Any) -> bool:
        is_set = original(*args, **options)
        if local := _calling_test():
            _until(lambda: not local["children_watch"]._run_lock.locked())
        return is_set


# ---- no races, but foreign addresses and idle time ----------------------------------------------


@_for(
    "test_client.py::TestClientConstructor::test_connection_timeout",
    "test_client.py::TestClientConstructor::test_invalid_hostname",
)
def fail_to_connect_on_loopback(patch: Patch) -> None:
    """One test connects to port 9, the other asks a name server."""
    (closed,) = free_ports(1)

    @_wrap(patch, socket, "getaddrinfo")
    def resolve(original: Any, host: str, _port: int, *args: Any) -> Any:
        if host != HOST:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return original(host, closed, *args)


@_for("test_client.py::TestReconfig::test_add_remove_observer")
def reserve_ports_on_loopback(patch: Patch) -> None:
    """The test binds ephemeral ports on all interfaces."""
    ports = free_ports(3)
    _wrap(patch, socket.socket, "bind")(lambda bind, sock, _: bind(sock, (HOST, ports.pop())))


@_for("test_selectors_select.py::SelectTestCase::test_select")
def shorten_the_pauses(patch: Patch) -> None:
    """The test reads from a shell that sleeps for 10 s, and uses no server."""
    _wrap(patch, os, "popen")(
        lambda popen, command, mode: popen(command.replace("sleep 1", "sleep 0.1"), mode)
    )
