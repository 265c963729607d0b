"""Sends writes that the service has put off again, in their order.

A write is *put off* if the service did not execute it, and will if it is sent again: too many
replies are stored, its method rests, its object is not ready, or caches have copies of its znode.
The service then puts off the session's later writes too, until the client confirms that reply. The
client goes through:

    draining   nothing new is sent; the writes that are put off come back, and the reads behind them
    pausing    the first of them waits, with the later ones of its recipe, or of all callers
    resuming   all are sent as new requests: few at first, and one more for each that is answered

Invariants:
    * no reply at or behind a write that was put off is confirmed while a request is in flight
    * requests of callers never pass each other, nor do those of one recipe
    * no release passes a write that was made under a hold

See docs/reference/exactly-once.md#order.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.client.core.host_selector import Rng
from quorate.client.core.requests import Callback, Kind, Origin, Request
from quorate.errors import QuorateError
from quorate.objects.wire import INACTIVE, LATER
from quorate.protocol.zookeeper import REPLY_HEADER, ErrorCode, OpCode

PAUSE_MIN_MS: Final = 25
PAUSE_MAX_MS: Final = 1_000
ACTIVATION_PAUSE_MAX_MS: Final = 100
RECALL_PAUSE_MAX_MS: Final = 100
WINDOW_MIN: Final = 8
"""How many requests are resent at first, unless there was a pause: then it is one."""

_BODY_AT: Final = REPLY_HEADER.size


def next_pause_ms(pause_ms: int, rng: Rng, pause_max_ms: int = PAUSE_MAX_MS) -> tuple[int, int]:
    """Double a backoff; return it, and a random time in its upper half."""
    next_ms = min(2 * pause_ms, pause_max_ms)
    return next_ms, next_ms - rng.randrange(next_ms // 2 + 1)


class PutOff:
    """The state of one session from a write that is put off until its queue is empty.

    Args:
        timeout_ms: the request timeout.
        fail: completes a request with an error, unless it is complete or in flight.

    Attributes:
        returned: the requests that have come back, in their order; empty unless it is draining.
        window: how many requests may be in flight.
        resume_ms: when the pause ends; 0 without one.
        reason: why the service put off the first write; for the error of a timeout.
    """

    def __init__(
        self,
        rng: Rng,
        now_ms: int,
        timeout_ms: int,
        fail: Callable[[Request[Any], QuorateError], None],
    ) -> None:
        self.returned: list[Request[Any]] = []
        self.window = WINDOW_MIN
        self.resume_ms = 0
        self.reason = ""
        self._rng, self._timeout_ms, self._fail = rng, timeout_ms, fail
        self._first: Request[Any] | None = None
        self._paused: list[Request[Any]] = []  # that one, and those that had passed it
        self._orphan: Request[Any] | None = None  # the last command whose parents were made
        self._remedy: list[Request[Any]] = []
        self._pause_ms, self._recall_pause_ms = PAUSE_MIN_MS, 1
        self._since_ms = now_ms  # of the last progress

    def comes_back(self, request: Request[Any], code: int, frame: bytes, now_ms: int) -> bool:
        """Take the reply to a request; return whether the request must be sent again."""
        if request.kind is not Kind.WRITE:
            is_back = bool(self.returned) and request.origin is not Origin.SESSION
        else:
            is_refused = code == ErrorCode.NO_NODE and request is self._orphan
            is_back = request.is_put_off(code, frame) and not is_refused
            if is_back and not self.returned:
                self._begin(request, code, frame[_BODY_AT:], now_ms)
        if is_back:
            self.returned.append(request)
        elif not self.returned and request.origin is Origin.CALLER:
            self.window += 1
            self._pause_ms, self._recall_pause_ms, self._since_ms = PAUSE_MIN_MS, 1, now_ms
        return is_back

    def _begin(self, request: Request[Any], code: int, answer: bytes, now_ms: int) -> None:
        self.window, self.reason = WINDOW_MIN, "the service has put off a write of this client"
        if code == ErrorCode.CACHED and not request.is_settled:
            self.reason = (
                f"{request.name} {request.path} waits for the copies in caches, "
                "also in those from before a restore"
            )
            self._recall_pause_ms, drawn_ms = next_pause_ms(
                self._recall_pause_ms, self._rng, RECALL_PAUSE_MAX_MS
            )
            self._pause(request, now_ms + drawn_ms)
            return
        if request.callee is None or request.is_settled or code == ErrorCode.RESULTS_FULL:
            return
        if code == ErrorCode.NO_NODE:
            self._orphan, self._remedy = request, request.callee.make_parents()
            return
        pause_max_ms = PAUSE_MAX_MS
        if answer.startswith(LATER):
            self.reason = f"{request.path}: {answer[len(LATER) :].decode(errors='replace')}"
        else:
            assert code or answer[:1] == INACTIVE
            self.reason = f"{request.path}: its class is not active"
            pause_max_ms = ACTIVATION_PAUSE_MAX_MS
            waited_ms = now_ms - max(self._since_ms, request.deadline_ms - self._timeout_ms)
            self._remedy = [request.callee.ask_for_class(waited_ms, partial(self._fail, request))]
        self._pause_ms, drawn_ms = next_pause_ms(self._pause_ms, self._rng, pause_max_ms)
        self._pause(request, now_ms + drawn_ms)

    def _pause(self, request: Request[Any], until_ms: int) -> None:
        self.window, self._first, self.resume_ms = 1, request, until_ms
        self._paused.append(request)

    def restore(self, queue: deque[Request[Any]], now_ms: int) -> None:
        """End the draining: queue what has come back, behind the requests that may help it."""
        for request in self._remedy:
            request.deadline_ms = now_ms + self._timeout_ms
        queue.extendleft(reversed([*self._remedy, *self.returned]))
        self._remedy, self.returned = [], []

    def is_pausing(self, now_ms: int) -> bool:
        """Whether some requests wait. The pause ends early if its command has been given up."""
        if self._first is None or self._first.is_settled or now_ms >= self.resume_ms:
            self._first, self.resume_ms = None, 0
            self._paused.clear()
        return self._first is not None

    def let_recipes_pass(self, queue: deque[Request[Any]]) -> Request[Any] | None:
        """Move the requests that need not wait for the pause ahead; return the first other one."""
        passing: list[Request[Any]] = []
        waiting: list[Request[Any]] = []
        stopped: set[object] = set()  # the senders with a request that waits; callers are one
        is_under_hold = False
        for request in queue:
            if request.is_settled:
                continue
            is_write, is_release = request.kind is Kind.WRITE, False
            sender: object = request.origin
            if request.origin is Origin.TASK and isinstance(request.future, Callback):
                sender = request.future.task
                is_release = request.future.may_release or request.opcode == OpCode.DELETE
            is_paused = request in self._paused or request is self._orphan  # its parents may wait
            if is_paused or (is_write and is_under_hold and is_release):
                stopped.add(sender)
            waits = sender in stopped and request.origin is not Origin.SESSION
            is_under_hold |= waits and is_write and request.is_bound
            (waiting if waits else passing).append(request)
        queue.clear()
        queue.extend(passing + waiting)
        return waiting[0] if waiting else None


def first_unsent(queue: deque[Request[Any]]) -> Request[Any] | None:
    """The first request that is not left over from a lost connection."""
    return next((each for each in queue if not each.sendings), None)
