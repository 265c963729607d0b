"""The blocking client's driver, which runs in the client's thread. Only it changes the core.

While no request is outstanding, this thread lends the socket to calling threads (``lane.py``), and
takes it back before it does anything else. It does not poll the socket while they use it, or every
reply would wake it. Instead it checks at intervals whether the calls have stopped. There is no lane
with groups, whose router must see every request.

Invariant: the core and the link do not change while the socket is lent.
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
from quorate.client.sync.wires import Progress
from quorate.client.values import State

POLL_MS: Final = 10
"""How often the client's thread checks whether calling threads still use the lent socket."""

FAST_POLL_MS: Final = 2
"""Replaces ``POLL_MS`` while watch events are expected, since one may wait for two intervals."""

CONTENTION_PAUSE_MS: Final = 10
"""How long the socket is not lent after two calls have overlapped; batching serves them better."""


class ThreadDriver(Driver):
    """Runs the blocking client's sessions in a background thread, which also sends heartbeats.

    Attributes:
        lane: lets calling threads use the socket directly; None while the socket is not lent.
    """

    CANCELLED = Cancelled

    _thread: LoopThread

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(settings, tls)
        self.lane: Lane | None = None
        self._recalled: Exchange | None = None  # its calling thread may still be in poll()
        self._recalled_ms = self._no_lane_until_ms = 0

    def begin_on(self, thread: LoopThread) -> None:
        """Start connecting, with ``thread`` as the event loop. Later calls do nothing."""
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
        """Close all sockets as the thread ends. If the client is open, mark its holds lost."""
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
        """The path of the merging value that the calling thread is updating right now, or "".

        A path means that the caller is nested in that update, usually as a signal handler.
        """
        stores = (replica.data.state.store for replica in self._replicas or ())
        return next((store.path for store in stores if store.is_mid_update), "")

    @property
    def survives_fork(self) -> bool:
        """Always False: a forked child does not have the client's thread."""
        return False

    def connect(self, endpoint: Endpoint, owner: Owner) -> Link:
        """Start connecting to ``endpoint``. The returned link reports its events to ``owner``."""
        return SocketLink(owner, self._thread, endpoint)

    def _callers_loop(self) -> Loop:
        return self._thread

    def _cancel_later(self) -> None:
        pass  # the calling thread has already raised its exception

    # ---- the lane ------------------------------------------------------------------------------

    def _idle(self) -> list[Call]:
        """Wait for the loop's next work; if possible, lend the socket to callers meanwhile."""
        link, thread = self._links.get(self.core), self._thread
        if not (isinstance(link, SocketLink) and (wire := link.idle_wire) and self._may_lend()):
            return thread.wait()
        lane = self.lane = Lane(Shortcut(self.core), wire, thread.caller_wakeup, thread)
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
                return False  # that thread has yet to see the wake-up, so do not drain it
            self._recalled = None
            self._thread.caller_wakeup.drain()
        return True

    def _monitor(self, lane: Lane, link: SocketLink) -> list[Call]:
        """Wait while callers use the socket, until the loop has work or the calls stop or stall."""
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
                    return ready  # the calling thread has stalled during its round trip
            elif last is seen:
                if ready or not loop_polls:
                    return ready
                continue
            lane.loop_polls, seen = False, last

    def _recall(self, lane: Lane, link: SocketLink) -> None:
        """Take the socket back, and update the core with what the callers have done on it."""
        at, exchange = lane.recall()
        lane.shortcut.catch_up(at)
        if at is lane.shortcut.start and exchange is None:
            return
        if exchange is not None:
            self._take_over(exchange, lane.wire.take_over(exchange.steps), link)
        elif at.holds:
            self._turn()
        link.read()

    def _take_over(self, exchange: Exchange, progress: Progress, link: SocketLink) -> None:
        """Replay a caller's unfinished round trip into the core, without sending any byte twice."""
        link.resume_writing(progress)
        if not exchange.is_io_done:
            self._recalled, self._recalled_ms = exchange, now_ms()
            self._thread.caller_wakeup.wake()
            if self._thread.posts:
                self._no_lane_until_ms = self._recalled_ms + CONTENTION_PAUSE_MS
        subject = exchange.subject
        assert subject is not None
        is_sent = bool(progress.written) or progress.error is not None
        sent_ms = exchange.sent_ms if is_sent else now_ms()
        if isinstance(subject, Request):
            self.core.submit(subject, sent_ms)
        elif subject.wants_out:
            self.core.leave(subject, sent_ms)
        else:
            self.core.enter(subject, sent_ms)
        if is_sent:
            self._turn()
        else:  # send later, since a cancellation by the caller may be waiting in ``posts``
            self._thread.posts.append(self._turn)
        link.resume_reading(progress)
        if isinstance(subject, Request) and subject.due_ms is not None and not subject.is_settled:
            self._set_deadline(subject, subject.due_ms)
