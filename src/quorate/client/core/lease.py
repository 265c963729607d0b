"""The lease: until when the client can be sure, by its own clock, that its session lives.

The leader expires a session no earlier than one timeout after it applied the session's last write
or handshake. The client counts from when it *sent* that request, which is earlier still. Pings and
reads prove nothing, because a follower that is cut off goes on answering them.

Invariant: ``until_ms`` is earlier than any moment at which the service may end the session.
"""

from __future__ import annotations

from typing import Final

MARGIN_PARTS: Final = 10
"""One such part of a timeout is left for clock drift and for a cancelled holder's clean-up."""


class Lease:
    """The lease of one client; all of its holds share it.

    Attributes:
        proved_ms: when the last answered write or handshake was sent.
        span_ms: how long a proof lasts; 0 without a session.
        hangup_timeout_ms: in force on the session's connection, or asked for there; 0: none.
    """

    def __init__(self) -> None:
        self.proved_ms = self.span_ms = self.hangup_timeout_ms = 0
        self._hangup_due_ms: int | None = None
        self._lapsed_ms: int | None = None  # when a proof arrived too late; None once confirmed

    @property
    def until_ms(self) -> int:
        """When the lease ends unless it is renewed."""
        until_ms, hangup_due_ms = self.proved_ms + self.span_ms, self._hangup_due_ms
        return until_ms if hangup_due_ms is None else min(until_ms, hangup_due_ms)

    def is_fresh(self, now_ms: int) -> bool:
        """Whether a hold may begin: enough of the lease is left to renew it in time."""
        return self._lapsed_ms is None and self.until_ms - now_ms > self.span_ms // 2

    def attached(
        self, sent_ms: int, now_ms: int, timeout_ms: int, *, is_new: bool, is_quorate: bool
    ) -> None:
        """Record an answered handshake. The previous connection no longer owns the session."""
        self.prove(sent_ms, now_ms)
        # ZooKeeper's leader learns of a client's requests only with the next ping between servers.
        self.span_ms = _without_margin(timeout_ms) if is_quorate else timeout_ms // 2
        self.hangup_timeout_ms, self._hangup_due_ms = 0, None
        if is_new:
            self._lapsed_ms = None

    def prove(self, sent_ms: int, now_ms: int) -> None:
        """Record a successful write.

        After the lease has run out, a write may be ordered just before an expiry that the leader
        has already decided. Only a second write, sent after that answer, rules this out.
        """
        if now_ms >= self.proved_ms + self.span_ms:
            self._lapsed_ms = now_ms
        elif self._lapsed_ms is not None and sent_ms >= self._lapsed_ms:
            self._lapsed_ms = None
        self.proved_ms = max(self.proved_ms, sent_ms)

    def hung_up(self, now_ms: int) -> None:
        """Record that the node may have seen this client hang up, and has started its timer."""
        if self.hangup_timeout_ms and self._hangup_due_ms is None:
            self._hangup_due_ms = now_ms + _without_margin(self.hangup_timeout_ms)

    def end(self) -> None:
        """Record that the session is over."""
        self.span_ms = self.hangup_timeout_ms = 0


def _without_margin(timeout_ms: int) -> int:
    return timeout_ms - timeout_ms // MARGIN_PARTS
