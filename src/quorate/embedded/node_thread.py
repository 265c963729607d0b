"""Runs the node of ``quorate serve`` in a thread of the user's program.

The thread is a daemon: a program that exits without closing its member is a crash to the cluster.

Invariants:
    * nothing here changes signals, log handlers, the garbage collector or resource limits
    * other threads reach the node only through its event loop, and never wait for a lock, so a
      signal handler may close the member
"""

import asyncio
import contextlib
import logging
import os
import socket
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from quorate import events
from quorate.client.errors import ClientClosed
from quorate.embedded.lateness import SAMPLE_MS, Lateness
from quorate.errors import QuorateError, SettingsError, UsageError
from quorate.node import exit_codes
from quorate.node.event_log import RateLimit
from quorate.node.node import Node
from quorate.node.process import run_once
from quorate.node.service_manager import ServiceManager
from quorate.node.settings.node_settings import NodeSettings
from quorate.tree.tree import Tree

_LOGGER = logging.getLogger("quorate.node")
_READY_POLL_SECONDS = 0.005


class NodeThread:
    """The ``Owner`` of an embedded node. Other threads may read the attributes.

    Attributes:
        node: the running node; None before, after, and during a restart for repair.
        tree: for local reads. During a restart the old one, so that reads never go back.
        why_not_ready: empty while the node serves and has caught up.
        leader: the node that leads, as of the last sample; 0: none.
        failure: why the node stopped on its own.
    """

    load_again: Callable[[], NodeSettings] | None = None
    is_program = True

    def __init__(self, settings: NodeSettings) -> None:
        self.settings = settings
        self.log: RateLimit | None = RateLimit()
        self.node: Node | None = None
        self.why_not_ready = "it is starting"
        self.tree: Tree | None = None
        self.leader = 0
        self.failure: QuorateError | None = None
        self._pid = os.getpid()
        self._why_stopped = ""
        self._is_stop_wanted = False
        self._post_stop: Callable[[], object] = lambda: None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._unaccepted: set[socket.socket] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._started_seconds = 0.0
        self._thread = threading.Thread(
            target=self._run, name=f"quorate-member-{settings.node_id}", daemon=True
        )

    # ---- in the program's threads --------------------------------------------------------------

    def start(self) -> None:
        """Start the thread."""
        _THREADS.add(self)
        self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread runs; never in a forked child."""
        return self._thread.is_alive()

    def stop(self) -> None:
        """Ask the node to stop, without waiting."""
        self._is_stop_wanted = True
        if self.is_alive:
            with contextlib.suppress(RuntimeError):  # that loop is closed; the next sees the flag
                self._post_stop()

    def why_unusable(self) -> QuorateError:
        """The error for a local read when there is no tree."""
        if self._pid != os.getpid():
            return UsageError("this member was started before a fork and belongs to the parent")
        return self.failure or ClientClosed("this member is closed")

    def open_socket(self) -> socket.socket:
        """Connect to the node without a port.

        Raises:
            OSError: the node does not run at the moment.
            QuorateError: it has failed.
        """
        if self.failure is not None:
            raise self.failure
        ours, theirs = socket.socketpair()
        self._unaccepted.add(theirs)
        if (loop := self._loop) is not None:
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._spawn, partial(self._accept, theirs))
                return ours
        self._unaccepted.discard(theirs)
        ours.close()
        theirs.close()
        raise OSError("the member is not running")

    # ---- in the node's thread ------------------------------------------------------------------

    def _run(self) -> None:
        assert self.log is not None
        _LOGGER.addFilter(self.log)
        try:
            code = exit_codes.RESTART
            while code == exit_codes.RESTART and not self._is_stop_wanted:
                self._started_seconds = time.monotonic()
                code = run_once(self.settings, self)
            if code not in (exit_codes.EXIT_CLEAN, exit_codes.RESTART):
                self.failure = exit_codes.error_for(code, self._why_stopped)
        except QuorateError as error:
            self.failure = error
        except OSError as error:
            self.failure = SettingsError(f"cannot start: {error}")
        except BaseException as error:
            self.failure = exit_codes.error_for(exit_codes.EXIT_INVARIANT, repr(error))
            self.failure.__cause__ = error
        finally:
            self.tree = None
            _LOGGER.removeFilter(self.log)

    def begin_loading(self) -> None:
        """Leave the garbage collector as the program set it."""
        self.why_not_ready = "it is loading its data"

    @contextlib.contextmanager
    def waiting(self, stop: Callable[[], None]) -> Iterator[None]:
        """Stop when the program asks, or has asked already."""
        self.why_not_ready = (
            "it is waiting for its peers or its address; a new cluster starts when all of its "
            "members are running"
        )
        self._post_stop = partial(asyncio.get_running_loop().call_soon_threadsafe, stop)
        if self._is_stop_wanted:
            self._post_stop()
        try:
            yield
        finally:
            self._post_stop = lambda: None

    @contextlib.contextmanager
    def serving(self, node: Node) -> Iterator[None]:
        """Offer the node to the program, and watch its loop."""
        self.node, self._loop = node, asyncio.get_running_loop()
        self._spawn(partial(self._sample, node))
        try:
            with self.waiting(partial(node.stop, "the program closes its member")):
                yield
        finally:
            self.node = self._loop = None
            for task in self._tasks:
                task.cancel()
            self._why_stopped = node.why_stopped
            self.why_not_ready, self.leader = "it has stopped", 0
            for unaccepted in self._unaccepted.copy():
                unaccepted.close()

    def allow_descriptors(self, wanted: int) -> None:
        """Leave the limit as the program set it."""

    def service_manager(self) -> ServiceManager:
        """None that listens: only the program knows when it is ready."""
        return ServiceManager({}, os.getpid())

    def age_seconds(self) -> float:
        """Time since this start of the node."""
        return time.monotonic() - self._started_seconds

    def _spawn(self, work: Callable[[], Any]) -> None:
        if self._loop is not None:
            task = self._loop.create_task(work())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _accept(self, end: socket.socket) -> None:
        self._unaccepted.discard(end)
        if self.node is None or self.node.why_stopped or not self._publish(self.node):
            end.close()
        else:
            await asyncio.get_running_loop().connect_accepted_socket(self.node.connect_client, end)

    def _publish(self, node: Node) -> bool:
        """Let readers use this node's tree, unless they have seen a newer one."""
        tree = node.server.service.tree
        if self.tree is None or tree.zxid >= self.tree.zxid:
            self.tree = tree
        return self.tree is tree

    async def _sample(self, node: Node) -> None:
        """Publish the node's readiness, and transfer leadership if the program is busy."""
        lateness = Lateness()
        while True:
            self._publish(node)
            self.leader = node.server.replica.leadership.leader
            self.why_not_ready = node.why_not_ready()
            is_starting = self.why_not_ready and self.age_seconds() < 1
            seconds = _READY_POLL_SECONDS if is_starting else SAMPLE_MS / 1000
            started_ms, loop_before_ms, others_before_ms = _clocks_ms()
            await asyncio.sleep(seconds)
            now_ms, loop_ms, others_ms = _clocks_ms()
            late_ms = now_ms - started_ms - seconds * 1000
            if not is_starting:
                lateness.observe(late_ms, loop_ms - loop_before_ms, others_ms - others_before_ms)
            if lateness.is_transfer_due(now_ms) and (successor := node.transfer_to_next()):
                lateness.transferred(now_ms)
                events.PROGRAM_BUSY.log(successor=successor)


def _clocks_ms() -> tuple[float, float, float]:
    """Monotonic time, this thread's CPU time, and that of all other threads."""
    own = time.thread_time()
    return time.monotonic() * 1000, own * 1000, (time.process_time() - own) * 1000


_THREADS: weakref.WeakSet[NodeThread] = weakref.WeakSet()


def _after_fork() -> None:
    """A child's copy of the tree would never change again."""
    for thread in _THREADS:
        thread.tree = None


os.register_at_fork(after_in_child=_after_fork)
