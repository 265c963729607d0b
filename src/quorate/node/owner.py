"""The owner of a node: everything that differs between ``quorate serve`` and an embedded member.

Signals, standard input, the garbage collector, resource limits and the service manager belong to
the whole process. A node uses them only through its owner.
"""

import asyncio
import contextlib
import os
import resource
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Protocol

from quorate import events
from quorate.node import exit_codes, memory
from quorate.node.admin.process_usage import process_age_seconds
from quorate.node.event_log import RateLimit
from quorate.node.service_manager import ServiceManager
from quorate.node.settings.node_settings import NodeSettings
lazy from quorate.node.objects.cycles import OBJECT_ZNODES, Cycles

if TYPE_CHECKING:
    from quorate.node.node import Node

_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_LINE_BYTES_MAX = 18
_MACOS_DESCRIPTORS_MAX = 10_240
"""macOS may refuse more, although its hard limit is infinite."""


class Owner(Protocol):
    """What runs a node. All methods are called in the node's thread.

    Attributes:
        log: polled for suppressed lines.
        load_again: reloads all settings.
        is_program: the modules of replicated classes may be those of an application.
    """

    log: RateLimit | None
    load_again: Callable[[], NodeSettings] | None
    is_program: bool

    def begin_loading(self) -> None:
        """Prepare for reading the snapshot and the log."""

    def waiting(self, stop: Callable[[], None]) -> AbstractContextManager[None]:
        """Surround a start-up step that may wait for peers; ``stop`` cancels it."""

    def serving(self, node: Node) -> AbstractContextManager[None]:
        """Surround the node's run; ``node.stop`` ends it."""

    def allow_descriptors(self, wanted: int) -> None:
        """Raise the open-file limit, if the node may."""

    def service_manager(self) -> ServiceManager:
        """Where the node reports readiness and progress; the caller closes it."""

    def age_seconds(self) -> float:
        """Time since the start-up began."""


class ProcessOwner:
    """A process that exists for its node. ``Owner`` documents the methods.

    Args:
        log: the log handler.
        load_again: reloads all settings, for SIGHUP.
        stop_with_stdin: stop when standard input ends. Until then each line there is this node's
            share of its machine's memory, in bytes; an empty one withdraws it.
    """

    is_program = False

    def __init__(
        self,
        log: RateLimit | None = None,
        load_again: Callable[[], NodeSettings] | None = None,
        *,
        stop_with_stdin: bool = False,
    ) -> None:
        self.log, self.load_again = log, load_again
        self._stop_with_stdin = stop_with_stdin
        self._share_bytes: int | None = None
        self._begun_line = b""

    def begin_loading(self) -> None:
        """Disable garbage collection."""
        memory.begin_loading()

    @contextlib.contextmanager
    def waiting(self, stop: Callable[[], None]) -> Iterator[None]:
        """Stop at SIGTERM, SIGINT or the end of standard input."""
        loop = asyncio.get_running_loop()
        self._watch_stdin(stop)
        try:
            with _handling_stop(lambda _: stop()) as received:
                yield
            if received:  # too late to cancel the step
                signal.raise_signal(received[0])
        finally:
            if self._stop_with_stdin:
                loop.remove_reader(sys.stdin.fileno())

    @contextlib.contextmanager
    def serving(self, node: Node) -> Iterator[None]:
        """Stop likewise, quit at a second signal, and reload at SIGHUP."""
        loop = asyncio.get_running_loop()

        def signalled(name: str) -> None:
            if node.why_stopped:
                events.QUITTING.log(signal=name)
                exit_codes.quit_at_once()
            node.stop(name)

        service = node.server.service
        memory.begin_serving()
        # Not the loop's handler: closing the loop would restore the default, which kills us.
        signal.signal(signal.SIGHUP, lambda *_: loop.call_soon_threadsafe(node.reload))
        node.set_share(self._share_bytes)
        self._watch_stdin(lambda: node.stop("the parent process stops or is gone"), node)
        try:
            with (
                _handling_stop(signalled),
                _freeing_cycles(node),
                memory.giving_back(
                    lambda: (
                        service.tree.state.size_bytes
                        + memory.CONNECTION_BYTES * len(service.connections.clients)
                    ),
                    lambda: service.tree.zxid,
                    lambda: node.is_saving,
                ),
            ):
                yield
        finally:
            signal.signal(signal.SIGHUP, signal.SIG_IGN)

    def _watch_stdin(self, stop: Callable[[], None], node: Node | None = None) -> None:
        loop = asyncio.get_running_loop()

        def read() -> None:
            if not (data := os.read(sys.stdin.fileno(), 4096)):
                loop.remove_reader(sys.stdin.fileno())
                stop()
            pieces = (self._begun_line + data).split(b"\n")
            *lines, self._begun_line = (each[:_LINE_BYTES_MAX] for each in pieces)
            if lines:
                self._share_bytes = int(lines[-1]) if lines[-1].isdigit() else None
            if node is not None:
                node.set_share(self._share_bytes)

        if self._stop_with_stdin:
            loop.add_reader(sys.stdin.fileno(), read)

    def allow_descriptors(self, wanted: int) -> None:
        """Raise the soft limit, up to the hard one."""
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if hard != resource.RLIM_INFINITY:
            wanted = min(wanted, hard)
        for limit in (min(wanted, _MACOS_DESCRIPTORS_MAX), wanted):
            if soft < limit:
                with contextlib.suppress(ValueError, OSError):
                    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))

    def service_manager(self) -> ServiceManager:
        """The one that the environment names."""
        return ServiceManager(os.environ, os.getpid())

    def age_seconds(self) -> float:
        """The age of the process."""
        return process_age_seconds()


@contextlib.contextmanager
def _handling_stop(stop: Callable[[str], None]) -> Iterator[list[int]]:
    """Call ``stop`` on the loop with the name of each stop signal; yield those received.

    The loop's own handlers would leave the default behind, with which PID 1 misses a signal.
    """
    loop = asyncio.get_running_loop()
    received: list[int] = []

    def handle(number: int, _: object) -> None:
        received.append(number)
        loop.call_soon_threadsafe(stop, signal.Signals(number).name)

    before = {number: signal.signal(number, handle) for number in _STOP_SIGNALS}
    try:
        yield received
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@contextlib.contextmanager
def _freeing_cycles(node: Node) -> Iterator[None]:
    """Free the cyclic garbage of replicated classes, if the node has any."""
    tree = node.server.service.tree
    host = tree.host
    if not host.has_code:
        yield
        return
    cycles = Cycles(
        lambda: host.is_calling,
        lambda: len(tree.znodes) + (OBJECT_ZNODES - 1) * len(host.instances),
        lambda: any(
            active.kind is not None and active.kind.has_sharing
            for active in tree.state.classes.values()
        ),
    )
    with cycles.installed():
        yield
