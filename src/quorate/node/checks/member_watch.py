"""Detects changes in the members' health and in fault tolerance for the leader's event log.

Pure: compares successive health reports, about a second apart. A new leader's baseline is a healthy
cluster.

Invariant: within an epoch, ``member_lagging`` and ``member_caught_up`` alternate for each member.
"""

from typing import Any

from quorate.events import (
    MEMBER_CAUGHT_UP,
    MEMBER_LAGGING,
    TOLERANCE_HIGHER,
    TOLERANCE_LOWER,
    Event,
)
from quorate.replication.health import BLOCKED, CONDITIONS, LEADERLESS


class MemberWatch:
    """Remembers which members lagged at the previous check."""

    def __init__(self) -> None:
        self._lagging_since_ms: dict[int, int] = {}
        self._failures: int | None = None
        self._epoch = 0

    def check(self, status: dict[str, Any], now_ms: int) -> list[tuple[Event, dict[str, Any]]]:
        """Return the events for what changed in the leader's ``health()``."""
        failures = status["failures_tolerated"]
        if failures is None:  # not the leader
            self._lagging_since_ms.clear()
            self._failures = None
            return []
        if status["epoch"] != self._epoch:
            self._epoch = status["epoch"]
            self._lagging_since_ms.clear()
            self._failures = None
        found: list[tuple[Event, dict[str, Any]]] = []
        kinds = {each["node_id"]: each["kind"] for each in status["unhealthy"]}
        for member in status["members"]:
            kind = kinds.get(member["node_id"], "")
            if kind not in (BLOCKED, LEADERLESS):  # these say nothing of the member
                found += self._check_member(member, kind, now_ms)
        whole = status["failures_tolerated_when_whole"]
        before = whole if self._failures is None else self._failures
        self._failures = failures
        if before != failures:
            event = TOLERANCE_LOWER if failures < before else TOLERANCE_HIGHER
            reasons = "".join(f"; {weakness['message']}" for weakness in status["weaknesses"])
            found.append((event, {"failures": failures, "whole": whole, "reasons": reasons}))
        return found

    def _check_member(
        self, member: dict[str, Any], kind: str, now_ms: int
    ) -> list[tuple[Event, dict[str, Any]]]:
        node, lag = member["node_id"], member["lag_entries"]
        since_ms = self._lagging_since_ms.get(node)
        if since_ms is None and (kind or not member["active"]):
            self._lagging_since_ms[node] = now_ms
            state = f"and {CONDITIONS[kind]}" if member["active"] else "no answer"
            return [(MEMBER_LAGGING, {"member": node, "lag_entries": lag, "state": state})]
        if since_ms is not None and member["active"] and not kind:
            del self._lagging_since_ms[node]
            seconds = (now_ms - since_ms) / 1000
            return [(MEMBER_CAUGHT_UP, {"member": node, "seconds": seconds})]
        return []
