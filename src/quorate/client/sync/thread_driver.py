"""The blocking client's thread: ``driver.py`` on a ``LoopThread``. No other one changes the core.

While the session is quiet, it lends the connection to callers (``lane.py``), and takes it back
before it does anything else. It does not poll the socket while they use it, or every reply would
wake it. It glances at the lane instead, and polls again when the calls have stopped. A session in
a group is never quiet, because a router must see every request.

Invariant: the core and the link do not change while a lane is out.
"""

from __future__ import annotations

import select
import ssl
import sys
from typing import Final

from quorate.client.clock import now_ms
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.requests import Request
from quorate.client.core.shortcut import Shortcut
from quorate.client.driver import Driver, Link, Loop, Owner
from quorate.client.sync.lane import REPLY_WAIT_MS, Exchange, Lane
from quorate.client.sync.link import SocketLink
from quorate.client.sync.loop_thread import Call, Cancelled, LoopThread
from quorate.client.values import State

POLL_MS: Final = 10
FAST_POLL_MS: Final = 2
"""While events are expected. One that comes just after a call waits for up to two glances."""

CONTENTION_PAUSE_MS: Final = 10
"""No lane for this long after two callers have met. Together they are served in batches."""


class ThreadDriver(Driver):
    """Keeps a session alive, and does for callers whatever a lane cannot.

    Attributes:
        lane: for callers, if one is out.
    """

    CANCELLED = Cancelled

    _thread: LoopThread

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(settings, tls)
        self.lane: Lane | None = None
        self._recalled: Exchange | None = None  # its caller may still have to hear the wakeup
        self._recalled_ms = self._no_lane_until_ms = 0
        self._unpolled_since_ms: int | None = None  # nobody has polled the socket since then

    def begin_on(self, thread: LoopThread) -> None:
        """Start to connect, unless that was done."""
        if self._loop is None:
            self._thread = thread
            has_gil = getattr(sys, "_is_gil_enabled", lambda: True)()  # a lane's steps need it
            if (
                has_gil
                and hasattr(select, "poll")
                and self.settings.request_timeout_ms > REPLY_WAIT_MS
            ):
                thread.idle = self._idle
            self.begin(thread)

    def end(self) -> None:
        """Release all sockets, because the thread ends. After an error, tell the holders first."""
        if self._loop is None:
            return
        if self.front.state is not State.CLOSED:
            self._thread.call_soon(self._fail)
            self._thread.run_ready()
        for link in self._open_links():
            link.abort()

    def _fail(self) -> None:
        for core in self.cores:
            core.lease_keeper.end_holds("the client's thread has ended")
        self.front.end()
        self._turn()

    def interrupted_update(self) -> str:
        """The path of a merging value whose update the calling thread has not finished, if any."""
        stores = (replica.ledger.state.store for replica in self._replicas or ())
        return next((store.path for store in stores if store.is_mid_update), "")

    @property
    def survives_fork(self) -> bool:
        """A thread does not."""
        return False

    def connect(self, endpoint: Endpoint, owner: Owner) -> Link:
        """Start to connect."""
        return SocketLink(owner, self._thread, endpoint)

    def _callers_loop(self) -> Loop:
        return self._thread

    def _cancel_later(self) -> None:
        pass  # the caller has left with its exception

    def on_closed(self, link: Link, reason: str, *, by_node: bool = True) -> None:
        """Count a reset from the earliest moment at which it may have come."""
        if link in self._core_by_link and not by_node and self._unpolled_since_ms is not None:
            self.core.lease.hung_up(self._unpolled_since_ms)
        super().on_closed(link, reason, by_node=by_node)

    # ---- the lane ------------------------------------------------------------------------------

    def _idle(self) -> list[Call]:
        link, thread = self._links.get(self.core), self._thread
        if not (isinstance(link, SocketLink) and link.is_plain_and_idle and self._may_lend()):
            return thread.wait()
        lane = self.lane = Lane(Shortcut(self.core), link.file, self._thread.caller_wakeup, thread)
        try:
            return self._monitor(lane, link)
        finally:
            self.lane = None
            self._recall(lane, link)

    def _may_lend(self) -> bool:
        if self._thread.posts or not self.core.is_quiet or now_ms() < self._no_lane_until_ms:
            return False
        if self._recalled is not None:
            if not self._recalled.is_io_done and now_ms() < self._recalled_ms + REPLY_WAIT_MS:
                return False
            self._recalled = None
            self._thread.caller_wakeup.drain()
        return True

    def _monitor(self, lane: Lane, link: SocketLink) -> list[Call]:
        """Return when there is work, or when the calls have stopped."""
        thread, seen = self._thread, lane.last
        expects_events = self.core.watching or self.core.participants
        poll_seconds = (FAST_POLL_MS if expects_events else POLL_MS) / 1000
        while True:
            loop_polls = lane.loop_polls
            ready = thread.wait() if loop_polls else thread.wait(poll_seconds, link.descriptor)
            if thread.has_work or (self.actors and any(each != link.read for each in ready)):
                return ready
            last = lane.last
            if last.claims:
                current = last.claims[0]
                if current is not None and now_ms() >= current.sent_ms + 2 * REPLY_WAIT_MS:
                    return ready  # its caller is held up
            elif last is seen:
                if ready or not loop_polls:
                    return ready
                continue
            lane.loop_polls, seen = False, last

    def _recall(self, lane: Lane, link: SocketLink) -> None:
        at, exchange = lane.recall()
        lane.shortcut.catch_up(at)
        if at is not lane.shortcut.start:
            self._unpolled_since_ms = at.heard_ms
        elif exchange is not None:
            self._unpolled_since_ms = exchange.sent_ms
        else:
            return
        if exchange is not None:
            self._take_over(exchange, link)
        elif at.holds:
            self._turn()
        link.read()
        self._unpolled_since_ms = None

    def _take_over(self, exchange: Exchange, link: SocketLink) -> None:
        """Put the core where it would be if it had made this round trip itself."""
        link.written, chunks = exchange.stop()
        if not exchange.is_io_done:
            self._recalled, self._recalled_ms = exchange, now_ms()
            self._thread.caller_wakeup.wake()
            if self._thread.posts:
                self._no_lane_until_ms = self._recalled_ms + CONTENTION_PAUSE_MS
        subject = exchange.subject
        assert subject is not None
        is_sent = bool(link.written) or exchange.error is not None
        sent_ms = exchange.sent_ms if is_sent else now_ms()
        if isinstance(subject, Request):
            self.core.submit(subject, sent_ms)
        elif subject.wants_out:
            self.core.leave(subject, sent_ms)
        else:
            self.core.enter(subject, sent_ms)
        if exchange.error is not None:
            link.abort()  # how much was written may be unknown
        if is_sent:
            self._turn()
        else:  # behind the post by which its caller may have given up
            self._thread.posts.append(self._turn)
        for chunk in chunks:
            link.receive(chunk)
        if exchange.error is not None:
            link.lose(exchange.error)
        if isinstance(subject, Request) and subject.due_ms is not None and not subject.is_settled:
            self._set_deadline(subject, subject.due_ms)
