"""The lease: until when the client can be sure, by its own clock, that its session lives.

quorate's leader expires a session no earlier than one timeout after it applied the session's last
write or handshake. The client counts from when it *sent* that request, which is earlier still.
Pings and reads alone prove nothing, because a follower that is cut off goes on answering them.

ZooKeeper's leader does not count a write that a follower forwards. The follower notes the session
of every request, and reports its notes in its reply to the leader's next ping (``Learner.ping``).
The leader pings twice per tick (``Leader.lead``). Both directions of their link keep order. So:

1. A request was answered: the follower has noted the session, after the request was sent.
2. A write that was sent a ping interval later has succeeded: a ping came before its commit, so the
   follower has sent the note.
3. A write that was sent after that answer has succeeded: the leader read the note before this
   write, and the session was alive then. A majority still followed that leader, so any later one
   starts its timers later, each with a full timeout.

The session then lasts one timeout from the sending of the first request. A new session counts at
once, because it is committed like a write. The handshake that resumes one reaches the leader at
once (``Leader.revalidateSession``), but no majority: a deposed leader answers it for up to
``syncLimit`` ticks. It needs step 3. A client of the leader itself cannot tell, and does the same.

The client cannot see the tick. It assumes that a timeout is at least two ticks, as ZooKeeper
enforces unless ``minSessionTimeout`` is lowered, and that the leader pings on time. Behind
``observerMasters`` a note waits for two pings, so the timeout must be at least four ticks.

A hang-up timeout does not shorten the lease. Only an orderly close starts it, and a client that
leaves a connection while its session lives resets that connection (``Link.reset``).

``lease_keeper.py`` renews the lease, and ends the holds when it runs out.

Invariant: while the process lives, the service cannot end the session before ``until_ms``.
"""

from collections import deque
from typing import Final

MARGIN_PARTS: Final = 10
"""The lease ends ``timeout / MARGIN_PARTS`` early, for clock drift and a holder's clean-up."""

LEASE_ENDED: Final = "the service did not confirm the session in time"

_NOTES_PER_TIMEOUT: Final = 32


class _Reports:
    """Infers when ZooKeeper's leader last heard of the session; the module lists the steps.

    Attributes:
        counted_ms: the leader's timer of the session began no earlier than this.
        useful_ms: a write that is sent before this time would hardly extend the lease.
        silence_ended_ms: the end of the last gap between notes that no hold would survive.
    """

    def __init__(self, counted_ms: int, handshake_ms: int, timeout_ms: int) -> None:
        self.counted_ms = counted_ms
        self.useful_ms = self.silence_ended_ms = handshake_ms
        self._timeout_ms = timeout_ms
        self._ping_interval_ms = timeout_ms * 3 // 10  # half a tick, and a fifth to spare
        self._noted_ms = handshake_ms
        self._notes: deque[tuple[int, int]] = deque(maxlen=_NOTES_PER_TIMEOUT)  # sent, answered
        # After step 2: when the note's request was sent, and when the write was answered.
        self._reported: tuple[int, int] | None = (handshake_ms, -1)

    @property
    def ends_ms(self) -> int:
        """Until when the session is certain to live."""
        return self.counted_ms + _without_margin(self._timeout_ms)

    def note(self, sent_ms: int, now_ms: int) -> None:
        """Record an answered request, which the follower will report to its leader (step 1)."""
        if sent_ms - self._noted_ms >= self._timeout_ms // _NOTES_PER_TIMEOUT:
            left_ms = self._noted_ms + _without_margin(self._timeout_ms) - now_ms
            if left_ms < self._ping_interval_ms + self._timeout_ms // 8:
                self.silence_ended_ms = sent_ms
            self._noted_ms = sent_ms
            self._notes.append((sent_ms, now_ms))

    def prove(self, sent_ms: int, now_ms: int) -> None:
        """Record a successful write, which shows that earlier requests were reported (2 and 3)."""
        # Strictly later: within one millisecond, the order of sending and answer is unknown.
        if self._reported is not None and sent_ms > self._reported[1]:
            self.counted_ms, self._reported = max(self.counted_ms, self._reported[0]), None
        while self._notes and self._notes[0][1] + self._ping_interval_ms <= sent_ms:
            if self._reported is not None and self._reported[1] < now_ms:
                break  # or a stream of writes would put off step 3 for ever
            self._reported = (self._notes.popleft()[0], now_ms)
        self.useful_ms = now_ms + (1 if self._reported else self._timeout_ms // 16)


class Lease:
    """Until when a session is certain to live, by the client's clock; its holds share this.

    Attributes:
        proved_ms: when the last answered write or handshake was sent; on ZooKeeper, earlier if
            its leader may not have heard enough.
        span_ms: how long the lease lasts from ``proved_ms``; 0 without a session.
        hangup_timeout_ms: in force on the session's connection, or asked for there; 0: none.
    """

    def __init__(self) -> None:
        self.proved_ms = self.span_ms = self.hangup_timeout_ms = 0
        self._lapsed_ms: int | None = None  # when a proof arrived too late; None once confirmed
        self._reports: _Reports | None = None  # on ZooKeeper

    @property
    def until_ms(self) -> int:
        """When the lease ends unless it is renewed."""
        return self.proved_ms + self.span_ms

    def left_ms(self, now_ms: int) -> int:
        """How long the lease lasts unless it is renewed; not positive if it has ended."""
        return self.until_ms - now_ms

    @property
    def useful_ms(self) -> int:
        """The earliest time at which a write extends the lease: 0, except on ZooKeeper."""
        return 0 if self._reports is None else self._reports.useful_ms

    def is_fresh(self, now_ms: int) -> bool:
        """Whether a hold may begin: enough of the lease is left to renew it in time."""
        if self._reports is not None and self._reports.counted_ms < self._reports.silence_ended_ms:
            return False
        return self._lapsed_ms is None and self.left_ms(now_ms) > self.span_ms // 2

    def attached(
        self, sent_ms: int, now_ms: int, timeout_ms: int, *, is_new: bool, is_quorate: bool
    ) -> None:
        """Record an answered handshake. The previous connection no longer owns the session."""
        span_ms = _without_margin(timeout_ms) if is_quorate else timeout_ms // 2
        if is_quorate or is_new:
            self._reports = None
            self.prove(sent_ms, now_ms)
        else:
            self.proved_ms -= max(span_ms - self.span_ms, 0)  # a longer timeout proves nothing yet
        if not is_quorate:
            self._reports = _Reports(sent_ms if is_new else -timeout_ms, sent_ms, timeout_ms)
        self.span_ms = span_ms
        self.hangup_timeout_ms = 0
        if is_new:
            self._lapsed_ms = None

    def note(self, sent_ms: int, now_ms: int) -> None:
        """Record an answered request of any kind. That matters only on ZooKeeper."""
        if self._reports is not None:
            self._reports.note(sent_ms, now_ms)

    def prove(self, sent_ms: int, now_ms: int) -> None:
        """Renew the lease for a successful write, sent at ``sent_ms`` and answered now.

        After the lease has run out, a write may be ordered just before an expiry that the leader
        has already decided. Only a second write, sent after that answer, rules this out.
        """
        if (reports := self._reports) is not None:
            reports.note(sent_ms, now_ms)
            reports.prove(sent_ms, now_ms)
            sent_ms = min(sent_ms, reports.ends_ms - self.span_ms)
        elif now_ms >= self.proved_ms + self.span_ms:
            self._lapsed_ms = now_ms
        elif self._lapsed_ms is not None and sent_ms >= self._lapsed_ms:
            self._lapsed_ms = None
        self.proved_ms = max(self.proved_ms, sent_ms)

    def end(self) -> None:
        """Record that the session is over."""
        self.span_ms = self.hangup_timeout_ms = 0


def _without_margin(timeout_ms: int) -> int:
    return timeout_ms - timeout_ms // MARGIN_PARTS
