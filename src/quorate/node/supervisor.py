"""Runs the group's supervisor while this node leads.

The supervisor is a client of all groups (``supervisor_client.py``). It has a thread and an event
loop of its own, so neither its imports, its handshakes nor its errors can hold up the node. That
thread never touches the tree: the node's loop hands it a copy of the work ten times a second.
"""

import asyncio
import threading
import time
import traceback
from collections.abc import Callable
from typing import Final

from quorate import events
from quorate.node.settings.node_settings import NodeSettings
from quorate.protocol.directory import NOWHERE
from quorate.protocol.groups import Pending
from quorate.protocol.reconciling import GroupReport
from quorate.service.server import CoordinationServer
lazy from quorate.node.supervisor_client import supervise

CHECK_SECONDS: Final = 0.1
FOLLOWER_CHECK_SECONDS: Final = 0.5  # waking up is most of an idle node's cost
RESTART_SECONDS: Final = 1.0


class SupervisorThread:
    """Watches a node of a group for overdue work.

    Args:
        server: only read.
        settings: returns those in force.

    Attributes:
        work: what the thread has not taken yet.
        report, is_suspect: for its checks of the groups; None if it has to make none.
        namespace: of the node's own group.
        hosts: the addresses of the node's own group.
        is_wanted: the node leads, and is not stopping.
    """

    def __init__(self, server: CoordinationServer, settings: Callable[[], NodeSettings]) -> None:
        self.settings = settings
        self.work: Pending | None = None
        self.report: GroupReport | None = None
        self.is_suspect = False
        self.namespace = b""
        self.hosts = ""
        self.is_wanted = False
        self._server = server
        self._timer: asyncio.TimerHandle | None = None
        self._wake = threading.Event()
        self._thread = threading.Thread(target=self._run, name="quorate-supervisor", daemon=True)

    def start(self) -> None:
        """Start to watch, if the node is in a group."""
        if self.settings().group is not None:
            self._check()

    def stop(self) -> None:
        """Stop, without waiting: the next leader's supervisor does the rest."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self.is_wanted = None, False
        self._wake.set()

    def _check(self) -> None:
        server = self._server
        self.is_wanted = server.replica.leadership.established
        seconds = CHECK_SECONDS if self.is_wanted else FOLLOWER_CHECK_SECONDS
        self._timer = asyncio.get_running_loop().call_later(seconds, self._check)
        self.work = server.pending() if server.has_supervisor_work() else None
        self.report, self.is_suspect = server.group_report(), server.service.group.is_suspect
        if (group := server.service.tree.state.group) is not None:
            self.namespace = group.namespace
        if self.work is not None or self.report is not None:
            own = server.service.group.directory().get(server.settings.service.group, NOWHERE)
            self.hosts = own.hosts
            self._wake.set()
        # The imports are done while the first transaction is still young.
        if (
            self._thread.ident is None
            and self.is_wanted
            and (self._wake.is_set() or any(server.pending()))
        ):
            try:
                self._thread.start()
            except RuntimeError as error:  # no thread can be had; the next check tries again
                events.SUPERVISOR_FAILED.log(details=error)

    def _run(self) -> None:
        while self._timer is not None:
            try:
                with asyncio.Runner() as runner:
                    while self._wake.wait() and self._timer is not None:
                        self._wake.clear()
                        if self.work is not None or self.report is not None:
                            runner.run(supervise(self))
            except Exception:  # the node goes on, and so must its supervisor
                events.SUPERVISOR_FAILED.log(details=traceback.format_exc())
                time.sleep(RESTART_SECONDS)
