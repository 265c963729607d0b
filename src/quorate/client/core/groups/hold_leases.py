"""With several groups, each held lock has a lease of its own (docs/internals/groups-protocol.md).

A hold's znode may have moved to another group without the client's knowledge, and expire there
while the session here lives on. So only a write that has found the znode in this session renews
its lease. That write precedes any hand-over, at which a full timeout begins.

Invariant: a hold ends with its own lease, and with its session's unless it waits for a claim.
"""

from functools import partial
from typing import Any, Final

from quorate.client.core.lease import LEASE_ENDED
from quorate.client.core.lease_keeper import LeaseKeeper
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import RETRY_MS
from quorate.client.core.requests import Request, claim, internal
from quorate.client.core.session import SessionCore
from quorate.client.core.timetable import Timetable
from quorate.errors import QuorateError
from quorate.protocol.groups import Presence

_HEADS_BYTES: Final = 256


class HoldLeases(LeaseKeeper):
    """A ``LeaseKeeper`` with one lease per held lock; one probe renews many of them at once."""

    def __init__(self, core: SessionCore) -> None:
        super().__init__(core, core.traffic)
        self._participants = core.participants
        self.holders = core.lease_keeper.holders
        self._retry_ms = 0
        self._ends: Timetable[ContenderCore] = Timetable()  # of each holder's own lease
        for holder in self.holders:
            self._note_end(holder)

    def track(self, contender: ContenderCore) -> None:
        """Take note that a contender has changed its stage, its session or its own lease."""
        super().track(contender)
        self._note_end(contender)

    def _note_end(self, contender: ContenderCore) -> None:
        if contender in self.holders:
            self._ends.put(contender, contender.own_until_ms)
        else:
            self._ends.discard(contender)

    def _first_end_ms(self) -> int:
        assert self._ends.first_ms is not None
        return self._ends.first_ms

    def shorten(self, now_ms: int) -> None:
        """Cap each lock's lease at this session's timeout, which may have become shorter."""
        core = self._core
        for each in self._participants:
            if not each.is_unclaimed:
                each.set_own_lease(min(each.own_until_ms, now_ms + core.lease.span_ms))
        for holder in self.holders:
            self._note_end(holder)

    def due_ms(self, *, is_connected: bool) -> int:
        """When ``check_lease`` or ``renew`` is due, if there are holders."""
        until_ms = min(self._first_end_ms(), self._core.lease.until_ms)
        # A moved lock that is not claimed yet outlives this session.
        if until_ms <= self._core.now_ms:
            until_ms = min(holder.until_ms for holder in self.holders)
        return min(until_ms, self._renewal_due_ms) if is_connected else until_ms

    def check_lease(self) -> None:
        """End the holds whose lease has run out."""
        core = self._core
        if not self.holders or (
            core.lease.left_ms(core.now_ms) > 0 and core.now_ms < self._first_end_ms()
        ):
            return
        for holder in [each for each in self.holders if core.now_ms >= each.until_ms]:
            holder.lose(LEASE_ENDED)
            assert core.sibling is not None
            core.sibling.report_loss()

    @property
    def _renewal_due_ms(self) -> int:
        span_ms = self._core.lease.span_ms
        if self._probe_ms is not None:
            return self._probe_ms + span_ms * 3 // 8
        return max(self._first_end_ms() - span_ms * 3 // 4, self._retry_ms)

    def _probe(self) -> Request[Any]:
        asked: list[ContenderCore] = []
        room_bytes = self._traffic.request_bytes_max - _HEADS_BYTES
        for holder in sorted(self.holders, key=lambda each: each.own_until_ms):
            room_bytes -= 4 + len(holder.wire_path)
            if room_bytes > 0 or not asked:
                asked.append(holder)
        probe = claim(0, [], [holder.wire_path for holder in asked])
        return internal(probe, partial(self._on_found, asked))

    def _on_found(self, asked: list[ContenderCore], found: bytes | QuorateError) -> None:
        core, sent_ms = self._core, self._probe_ms
        assert sent_ms is not None
        if isinstance(found, QuorateError):  # treat it as unanswered: another node may accept it
            return
        self._probe_ms = None
        core.lease.prove(sent_ms, core.now_ms)
        for holder, presence in zip(asked, found, strict=True):
            if presence == Presence.GONE:
                holder.lose("its znode was deleted")
            elif presence == Presence.OWN and holder.core is core:
                holder.set_own_lease(max(holder.own_until_ms, sent_ms + core.lease.span_ms))
                self._note_end(holder)
            else:
                self._retry_ms = core.now_ms + min(RETRY_MS, core.lease.span_ms // 16)
