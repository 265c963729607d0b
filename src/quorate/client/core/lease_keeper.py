"""Renews the lease while a lock is held, and ends every hold when the lease runs out.

Invariant: a hold that outlasts the lease is lost before any later reply can renew the lease.
"""

from functools import partial
from typing import Any

from quorate.client.core.lease import LEASE_ENDED
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.core.requests import Request, internal
from quorate.client.core.session_state import SessionState
from quorate.client.core.traffic import Traffic
from quorate.errors import QuorateError


class LeaseKeeper:
    """Renews one session's lease with probes while locks are held, and ends expired holds.

    Attributes:
        holders: the contenders that depend on the lease.
    """

    def __init__(self, core: SessionState, traffic: Traffic) -> None:
        self.holders: dict[ContenderCore, None] = {}
        self._core, self._traffic = core, traffic
        self._probe_ms: int | None = None  # when the probe without a successful reply was sent

    def track(self, contender: ContenderCore) -> None:
        """Update ``holders`` after a contender has changed its stage or its session."""
        if contender.stage is Stage.HOLDING and contender.core is self._core:
            self.holders[contender] = None
        else:
            self.holders.pop(contender, None)

    def due_ms(self, *, is_connected: bool) -> int:
        """When ``check_lease`` or ``renew`` is due, if there are holders."""
        until_ms = self._core.lease.until_ms
        return min(until_ms, self._renewal_due_ms) if is_connected else until_ms

    def check_lease(self) -> None:
        """End all holds if the lease has run out."""
        if self.holders and self._core.lease.left_ms(self._core.now_ms) <= 0:
            self.end_holds(LEASE_ENDED)
            if self._core.sibling is not None:
                self._core.sibling.report_loss()

    def end_holds(self, reason: str) -> None:
        """Tell every holder that it has lost its hold."""
        for holder in list(self.holders):
            holder.lose(reason)

    @property
    def _renewal_due_ms(self) -> int:
        """When to probe (a quarter into the lease), or to give up on an unanswered probe."""
        lease = self._core.lease
        if self._probe_ms is None:
            return max(lease.proved_ms + lease.span_ms // 4, lease.useful_ms)
        # This node gets half of the remaining lease, and the other nodes the rest.
        return max(self._probe_ms, lease.proved_ms) + lease.span_ms * 3 // 8

    def renew(self) -> bool:
        """Send a probe if one is due; return False if the client should try another node."""
        now_ms = self._core.now_ms
        if not self.holders or now_ms < self._renewal_due_ms:
            return True
        if self._probe_ms is not None:
            return False
        self._probe_ms = now_ms
        self._traffic.send(self._probe())  # ahead of the queue, which may be long
        return True

    def _probe(self) -> Request[Any]:
        holder = next(iter(self.holders))
        return internal(holder.probe(), partial(self._on_probe, holder))

    def _on_probe(self, holder: ContenderCore, answer: object) -> None:
        assert self._probe_ms is not None
        if not isinstance(answer, QuorateError):
            self._core.lease.prove(self._probe_ms, self._core.now_ms)
            self._probe_ms = None
        elif holder.is_refuted_by(answer):
            self._probe_ms = None

    def disconnected(self) -> None:
        """Forget the probe of a lost connection."""
        self._probe_ms = None
