"""The blocking client's driver, which runs in the client's thread. Only it changes the core.

While no request is outstanding, this thread lends the socket to calling threads (``lane.py``), and
takes it back before it does anything else. It does not poll the socket while they use it, or every
reply would wake it. Instead it checks at intervals whether the calls have stopped. With groups,
each group's connection is a lane, and all are lent and taken back together (``groups/bypass.py``).

Invariant: the router, the cores and the links do not change while a socket is lent.
"""

import select
import ssl
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from quorate.client.clock import now_ms
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.requests import Request
from quorate.client.core.session import SessionCore
from quorate.client.core.shortcut import Shortcut
from quorate.client.driver import Driver, Link, Loop, Owner
from quorate.client.sync.lane import REPLY_WAIT_MS, Exchange, Lane
from quorate.client.sync.link import SocketLink
from quorate.client.sync.loop_thread import Call, Cancelled, LoopThread
from quorate.client.sync.wires import Progress
from quorate.client.values import State

if TYPE_CHECKING:
    from quorate.client.core.groups.bypass import Bypass

_Unfinished: TypeAlias = list[tuple[Lane, Exchange, Progress]]

POLL_MS: Final = 20
"""So long after the last reply to a calling thread, the client's thread reads the socket again."""

FAST_POLL_MS: Final = 4
"""Replaces ``POLL_MS`` while watch events are expected, since one may wait that long."""

CONTENTION_PAUSE_MS: Final = 10
"""How long the socket is not lent after two calls have overlapped; batching serves them better."""


class ThreadDriver(Driver):
    """Runs the blocking client's sessions in a background thread, which also sends heartbeats.

    Attributes:
        lane: lets calling threads use a single cluster's socket; None while it is not lent.
    """

    CANCELLED = Cancelled

    _thread: LoopThread

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(settings, tls)
        self.lane: Lane | None = None
        self._group_lanes: tuple[Bypass, dict[SessionCore | None, Lane]] | None = None
        self._recalled: list[Exchange] = []  # their calling threads may still be in poll()
        self._recalled_ms = self._no_lane_until_ms = 0

    def begin_on(
        self, thread: LoopThread, settings: SessionSettings, tls: ssl.SSLContext | None
    ) -> None:
        """Start connecting, with ``thread`` as the event loop. Later calls do nothing."""
        if self._loop is None:
            self._thread = thread
            self._configure(settings, tls)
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
        for link in self._links.values():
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
        return "" if self._replicas is None else self._replicas.interrupted_update()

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

    def lane_for(self, subject: Request[Any] | Participant) -> Lane | None:
        """With groups, the lane that a calling thread may use for a request or a lock."""
        if (lent := self._group_lanes) is None:
            return None
        return lent[1].get(lent[0].core_for(subject, now_ms()))

    def _idle(self) -> list[Call]:
        """Wait for the loop's next work; if possible, lend the sockets to callers meanwhile."""
        thread, bypass, lanes = self._thread, None, {}
        if self.router is None:
            if self.core.is_quiet and self._may_lend():
                lanes = self._new_lanes([self.core])
                self.lane = next(iter(lanes), None)
        elif self._may_lend() and (bypass := self.router.bypass()):
            lanes = self._new_lanes(list(bypass.cores.values()))
            self._group_lanes = bypass, {lane.shortcut.core: lane for lane in lanes}
        try:
            return self._monitor(lanes) if lanes else thread.wait()
        finally:
            self.lane = self._group_lanes = None
            if lanes:
                self._recall(lanes, bypass)

    def _may_lend(self) -> bool:
        if self._thread.posts or now_ms() < self._no_lane_until_ms:
            return False
        if self._recalled:
            are_done = all(each.is_io_done for each in self._recalled)
            if not are_done and now_ms() < self._recalled_ms + REPLY_WAIT_MS:
                return False  # a thread has yet to see the wake-up, so do not drain it
            self._recalled.clear()
            self._thread.caller_wakeup.drain()
        return True

    def _new_lanes(self, cores: list[SessionCore]) -> dict[Lane, SocketLink]:
        thread, until_ms, lanes = self._thread, self.front.deadline_ms, {}
        for core in cores:
            link = self._links.get(core)
            if isinstance(link, SocketLink) and (wire := link.idle_wire):
                lanes[Lane(Shortcut(core, until_ms), wire, thread.caller_wakeup, thread)] = link
        return lanes

    def _monitor(self, lanes: dict[Lane, SocketLink]) -> list[Call]:
        """Wait while callers use the lanes, until the loop has work or the calls stop or stall."""
        thread, reads = self._thread, {link.read for link in lanes.values()}
        seen = {lane: lane.last for lane in lanes}
        expects_events = any(core.watching or core.participants for core in self.cores)
        expects_events |= self.feeds is not None and bool(self.feeds.open)
        wait_ms = poll_ms = FAST_POLL_MS if expects_events else POLL_MS
        while True:
            in_use = [lane.wire.descriptor for lane in lanes if not lane.loop_polls]
            ready = thread.wait(wait_ms / 1000, in_use) if in_use else thread.wait()
            if thread.has_work or not reads.issuperset(ready):
                return ready
            have_stopped, wait_ms = bool(in_use), poll_ms
            for lane, link in lanes.items():
                last = lane.last
                if last.claims or last is not seen[lane]:
                    current = last.claims[0] if last.claims else None
                    if current is not None and now_ms() >= current.sent_ms + 2 * REPLY_WAIT_MS:
                        return ready  # the calling thread has stalled during its round trip
                    lane.loop_polls = have_stopped = False
                    seen[lane] = last
                    if current is None and (at := last.commits[0]):
                        wait_ms = min(wait_ms, at.heard_ms + poll_ms - now_ms())
                elif link.read in ready or ((at := last.commits[0]) and at.holds):
                    return ready
                elif link.descriptor in in_use:
                    lane.loop_polls = True
            if have_stopped:
                return ready

    def _recall(self, lanes: dict[Lane, SocketLink], bypass: Bypass | None) -> None:
        """Take the sockets back, and update the cores with what the callers have done on them."""
        used, unfinished = {}, _Unfinished()
        for lane in lanes:
            at, exchange = lane.recall()
            if exchange is not None:
                unfinished.append((lane, exchange, self._stop(lane, exchange)))
            if exchange is not None or at is not lane.shortcut.start:
                used[lane] = at
        if not used:
            return
        for lane, at in used.items():
            lane.shortcut.catch_up(at)
        if bypass is None:
            self._replay(unfinished)
        else:
            bypass.end(partial(self._replay, unfinished))
        for lane, _, progress in unfinished:
            lanes[lane].resume_writing(progress)
        if not unfinished or any(progress.is_sent for _, _, progress in unfinished):
            self._turn()
        else:  # send later, since a cancellation by the caller may be waiting in ``posts``
            self._thread.posts.append(self._turn)
        for lane, exchange, progress in unfinished:
            lanes[lane].resume_reading(progress)
            request = exchange.subject
            if isinstance(request, Request) and request.due_ms and not request.is_settled:
                self._set_deadline(request, request.due_ms)
        for lane in used:
            lanes[lane].read()

    def _stop(self, lane: Lane, exchange: Exchange) -> Progress:
        progress = lane.wire.take_over(exchange.steps)
        if not exchange.is_io_done:
            self._recalled.append(exchange)
            self._recalled_ms = now_ms()
            self._thread.caller_wakeup.wake()
            if self._thread.posts:
                self._no_lane_until_ms = self._recalled_ms + CONTENTION_PAUSE_MS
        return progress

    def _replay(self, unfinished: _Unfinished) -> None:
        """Submit the callers' unfinished round trips, each as of the time when it was sent."""
        for lane, exchange, progress in unfinished:
            subject, core = exchange.subject, lane.shortcut.core
            assert subject is not None
            sent_ms = exchange.sent_ms if progress.is_sent else now_ms()
            if isinstance(subject, Request):
                self.front.submit(subject, sent_ms)
            elif subject.wants_out:
                self.front.leave(subject, sent_ms)
            else:
                self.front.enter(subject, sent_ms)
            if progress.is_sent:  # before a router can fail it as unsent, or put another ahead
                core.participants.advance()
                core.traffic.pump(sent_ms)
