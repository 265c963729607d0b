"""The health monitor: periodic checks of the event loop, disk, members and clocks.

Cheap checks run ten times a second, the others once a second. They produce log events, measurements
and reports to the service manager. The watchdog is notified only if the driver has taken a turn
since the last notification.

Invariant: the checks run on the loop, so a hung node never reports that it is alive.
"""

import asyncio
import gc
from collections.abc import Callable
from time import monotonic
from typing import Any

from quorate.events import GROUP_REFUSED, LOOP_BLOCKED
from quorate.node.admin.explanations import missing_links, reasons, warnings
from quorate.node.admin.measures import Measures
from quorate.node.checks.clock_watch import ClockWatch
from quorate.node.checks.data_watch import DataWatch
from quorate.node.checks.member_watch import MemberWatch
from quorate.node.clock import Clock
from quorate.node.disk.latency_watch import DiskWatch
from quorate.node.disk.space_watch import SpaceWatch
from quorate.node.event_log import RateLimit
from quorate.node.listeners.clients import ClientListener
from quorate.node.preemption import Preemption
from quorate.node.service_manager import ServiceManager

CHECK_SECONDS = 0.1
CHECKS_PER_HEALTH_CHECK = 10
GROUP_CHECKS_PATIENT = 3
"""For this many health checks a group may wait for its founding, or a node for its log."""


class Watch:
    """Monitors a node until stopped.

    Args:
        health: the server's report on leadership and members.
        measures: supplies the turn count; records garbage collection pauses.
        disk: checked for a stalled write.
        upkeep: called at every check, to look after the files.
        space: checked for free space.
        clients: their load decides the scheduling policy.
        manager: receives status and watchdog notifications.
        log: polled for suppressed lines; None in tests.
        late_ms: a longer event loop delay is logged.
        may_batch: whether the scheduling policy may change.
    """

    def __init__(
        self,
        *,
        health: Callable[[], dict[str, Any]],
        measures: Measures,
        disk: DiskWatch,
        upkeep: Callable[[], None],
        space: SpaceWatch,
        clients: ClientListener,
        manager: ServiceManager,
        log: RateLimit | None,
        late_ms: int,
        may_batch: bool = True,
    ) -> None:
        self._health = health
        self._measures = measures
        self._disk = disk
        self._upkeep = upkeep
        self._space = space
        self._clients = clients
        self._preemption = Preemption(is_allowed=may_batch)
        self._manager = manager
        self._log = log
        self._late_seconds = late_ms / 1000
        self._members = MemberWatch()
        self._clocks = ClockWatch()
        self._data = DataWatch()
        self._clock = Clock()
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._due_seconds = 0.0
        self._checks = 0
        self._refusal, self._refusal_checks = "", 0
        self._alive_turns = -1
        self._alive_due_seconds = 0.0
        self._collection_started_seconds = 0.0

    def start(self) -> None:
        """Start the periodic checks."""
        gc.callbacks.append(self._on_collection)
        self._due_seconds = monotonic()
        self._check()

    def stop(self) -> None:
        """Stop the periodic checks."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._on_collection in gc.callbacks:
            gc.callbacks.remove(self._on_collection)

    def _check(self) -> None:
        now = monotonic()
        late = now - self._due_seconds
        if late > self._late_seconds:
            LOOP_BLOCKED.log(milliseconds=round(late * 1000))
        self._due_seconds = now + CHECK_SECONDS
        self._timer = self._loop.call_later(CHECK_SECONDS, self._check)
        self._disk.check()
        self._upkeep()
        self._space.check()
        self._preemption.check(self._clients.sender_changes)
        self._report_alive(now)
        self._checks += 1
        if self._checks % CHECKS_PER_HEALTH_CHECK == 1:
            self._check_health()

    def _report_alive(self, now: float) -> None:
        """Report at most four times per interval of the watchdog, and only after progress."""
        turns = self._measures.turns
        if turns != self._alive_turns and now >= self._alive_due_seconds:
            self._alive_turns = turns
            self._alive_due_seconds = now + self._manager.watchdog_seconds / 4
            self._manager.alive()

    def _check_health(self) -> None:
        health = self._health()
        events = self._members.check(health, self._clock.now_ms())
        for event, fields in events + self._clocks.check(health) + self._data.check(health):
            event.log(**fields)
        self._check_group(health)
        self._manager.status(describe(health))
        if self._log is not None:
            self._log.report_suppressed()

    def _check_group(self, health: dict[str, Any]) -> None:
        reason = (
            health["group"]["why_not_serving"] if "group" in health and health["leader"] else ""
        )
        self._refusal_checks = self._refusal_checks + 1 if reason == self._refusal else 1
        self._refusal = reason
        is_passing = health.get("group", {}).get("doubt") in ("new", "recovered")
        if reason and self._refusal_checks == GROUP_CHECKS_PATIENT * (3 if is_passing else 1):
            GROUP_REFUSED.log(reason=reason)

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:  # noqa: ARG002 - gc's own
        if phase == "start":
            self._collection_started_seconds = monotonic()
        elif self._collection_started_seconds:
            self._measures.gc_pause.observe(monotonic() - self._collection_started_seconds)


def describe(health: dict[str, Any]) -> str:
    """Summarise the node's role and the cluster's fault tolerance in one line."""
    if not health["serving"]:
        return "; ".join([f"does not serve: {health['why_not_serving']}", *missing_links(health)])
    if health["disk_full"]:
        return "serves reads and refuses writes: the disk is full"
    role = (
        "leads" if health["leader"] == health["node_id"] else f"follows node {health['leader']} in"
    )
    parts = [f"{role} epoch {health['epoch']}"]
    if health["tolerates"] is not None:
        whole = health["failures_tolerated_when_whole"]
        parts.append(f"the cluster tolerates {health['tolerates']} more of {whole} failures")
    return "; ".join([*parts, *reasons(health), *warnings(health)])
