"""The blocking client's fast path: a calling thread writes its request and reads the reply itself.

While no request is outstanding, the client's thread lends its socket to callers; one loan is a
*lane*. That thread must be able to *recall* the lane at any moment without the caller's help,
because a signal handler may have interrupted the caller. So nobody holds a lock, and each of the
caller's steps is a single call of a C function:

    claim     ``append`` to the previous exchange's ``claims``; the first item wins
    I/O       takes a permit, makes a call and stores its result (``wires.py``). A recall stops
              further I/O by taking all permits
    commit    ``append`` to the exchange's ``commits``; the first item wins
    change    ``any(map(vars(x).update, [changes]))``; the first thread to run it exhausts the map

A caller that loses a race, or gets anything but an ordinary reply, leaves its request to the
client's thread and the session core. For example:

    1. The main thread claims the lane and writes request A.
    2. A signal handler interrupts it and makes request B. The handler's claim comes second, so it
       posts B to the client's thread and waits.
    3. The client's thread recalls the lane: it appends None to A's ``commits`` and takes A's
       permits. It submits A to the core, but skips the bytes that were written. Then it sends B.
    4. The client's thread reads both replies and completes both futures. The handler returns.
    5. The main thread has no permit left, so it reads nothing, and takes A's result from the
       future.

This relies on details of CPython:
    * Signal handlers and thread switches happen between bytecodes, and a step runs no bytecode.
      Without the GIL there is no lane.
    * I/O does release the GIL, so a recall waits for a step that has its permit.

Rejected alternatives:
    * Posting every request costs two thread switches, which take longer than a read itself.
    * A mutex around the core would deadlock in step 2, and a reentrant one would let the handler
      see a half-updated core. With either kind, a handler that raises could leave it that way.

Invariant: a request is completed either by its caller or by the core, never by both.
"""

import select
from collections.abc import Callable, Iterator
from types import BuiltinFunctionType
from typing import Any, Final, TypeVar

from quorate.client.clock import now_ms
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.rehearsal import Rehearsal, after_release, may_rehearse
from quorate.client.core.requests import Request
from quorate.client.core.shortcut import Position, Shortcut
from quorate.client.sync.loop_thread import LoopThread, WakeupSocket
from quorate.client.sync.wires import Steps, Wire

T = TypeVar("T")

REPLY_WAIT_MS: Final = 50
"""How long a caller waits for bytes before it leaves its request to the client's thread."""

_NO_CHANGES: Final[Iterator[None]] = iter(())


class Exchange:
    """One round trip that a calling thread makes itself, recorded so that it can be taken over.

    Attributes:
        subject: the request, or the contender whose lock is being acquired or released.
        data: the bytes to send.
        sent_ms: when the round trip began.
        steps: the caller's I/O so far.
        commits: only the first item counts: the session's new position if the caller has completed
            the round trip, or None if the client's thread has taken it over.
        claims: only the first item counts: the next exchange, or None if the lane was recalled.
        before: updates the contender once the claim has won.
        after: updates the contender once the commit has won.
        wants_more: given the bytes with all replies, and the time: whether to wait for an event.
        is_io_done: the calling thread has stopped polling, and needs no wake-up.
    """

    __slots__ = (
        "after", "before", "claims", "commits", "data", "is_io_done", "sent_ms", "steps", "subject",
        "wants_more",
    )  # fmt: skip

    def __init__(
        self, subject: Request[Any] | ContenderCore | None, data: bytes, sent_ms: int
    ) -> None:
        self.subject, self.data, self.sent_ms = subject, data, sent_ms
        self.before = self.after = _NO_CHANGES
        self.steps = Steps()
        self.commits: list[Position | None] = []
        self.claims: list[Exchange | None] = []
        self.wants_more: Callable[[bytes, int], bool] | None = None
        self.is_io_done = False


class Lane:
    """One loan of the session's socket to calling threads, which use it one at a time.

    Args:
        shortcut: encodes requests and decodes replies without changing the session core.
        wire: the session's connection.
        wakeup: interrupts a caller's ``poll`` when the client's thread ends the loan.
        loop: the event loop of the client's thread.

    Attributes:
        last: the latest completed exchange; it lags if a caller is interrupted after its commit.
        loop_polls: the client's thread polls the socket too; the next caller tells it to stop.
    """

    def __init__(
        self, shortcut: Shortcut, wire: Wire, wakeup: WakeupSocket, loop: LoopThread
    ) -> None:
        self.shortcut = shortcut
        self.last = Exchange(None, b"", 0)
        self.last.commits.append(shortcut.start)
        self.loop_polls = True
        self._loop = loop
        self.wire = wire
        self._descriptors = (wire.descriptor, wakeup.reader.fileno())
        # Do not reuse gevent's poll object: it crashes the process if another OS thread uses it.
        self._poll = self._new_poll() if isinstance(select.poll, BuiltinFunctionType) else None

    def call(self, request: Request[T]) -> tuple[T] | tuple[()] | None:
        """Try to send a request from the calling thread; None means that nothing was sent.

        The tuple has the request's value. It is empty if the result goes to ``request.future``.
        """
        last, sent_ms = self.last, now_ms()
        at = last.commits[0]
        assert at is not None
        # After ``last`` is read, so that the claim fails if another thread releases the hold.
        guard: Any = request.guard
        if guard is not None and not guard.is_kept_in(self.shortcut.core):
            return None
        exchange = Exchange(request, self.shortcut.encode(at, request), sent_ms)
        frame = self._send(last, exchange, 1, request.due_ms)
        if frame is None:
            return None
        answer = self.shortcut.decode(at, request, frame, sent_ms, now_ms())
        if answer is None or not self._commit(exchange, answer[0]):
            self._loop.call_soon_threadsafe(_nothing)  # any post recalls the lane
        elif answer[2] is None:
            return (answer[1],)
        else:
            request.future.set_exception(answer[2])
        return ()

    def acquire(self, contender: ContenderCore, due_ms: int | None) -> bool | None:
        """Try to take a lock from the calling thread; return True if it is now held.

        False: the attempt has begun, and the client's thread continues it. None: nothing was sent.
        """
        last, sent_ms = self.last, now_ms()
        at = last.commits[0]
        assert at is not None
        if not may_rehearse(self.shortcut, contender, sent_ms):
            return None
        rehearsal = Rehearsal(self.shortcut, at, contender, sent_ms)
        exchange = Exchange(contender, rehearsal.data, sent_ms)
        exchange.wants_more = rehearsal.advance
        data = self._send(last, exchange, 2, due_ms)
        held = rehearsal.finish(data or b"")
        if held is None:
            return None if data is None else False
        exchange.after = map(vars(contender).update, (held[1],))
        return self._commit(exchange, held[0])

    def release(self, contender: ContenderCore) -> bool:
        """Try to release a lock taken on this lane; after False, the client's thread must do it."""
        last = self.last
        at = last.commits[0]
        assert at is not None
        if contender not in at.holds:
            return False
        delete, before, after = contender.release_aside()
        delete.sent_ms = now_ms()
        exchange = Exchange(contender, self.shortcut.encode_write(at, delete), delete.sent_ms)
        update = vars(contender).update
        exchange.before, exchange.after = map(update, (before,)), map(update, (after,))
        data = self._send(last, exchange, 2, None) or b""
        at = after_release(self.shortcut, at, contender, delete, data, now_ms())
        return at is not None and self._commit(exchange, at)

    def _send(
        self, last: Exchange, exchange: Exchange, frames: int, due_ms: int | None
    ) -> bytes | None:
        """Claim the lane, write, and read up to ``frames`` replies; None if it was not claimed."""
        at = last.commits[0]
        assert at is not None
        if due_ms is None or due_ms > at.until_ms:
            due_ms = at.until_ms
        if not exchange.data or exchange.sent_ms >= due_ms:
            return None
        last.claims.append(exchange)
        if last.claims[0] is not exchange:
            return None
        if exchange.before is not _NO_CHANGES:
            any(exchange.before)
        return self._transfer(exchange, frames, min(due_ms - exchange.sent_ms, REPLY_WAIT_MS))

    def _new_poll(self) -> select.poll:
        poll = select.poll()
        for each in self._descriptors:
            poll.register(each, select.POLLIN)
        return poll

    def _transfer(self, exchange: Exchange, frames: int, wait_ms: int) -> bytes:
        """Write the exchange's bytes; return ``frames`` frames or more, or else nothing."""
        wire, steps, data, end = self.wire, exchange.steps, b"", 0
        wants_more = exchange.wants_more
        try:
            is_sent = wire.send(steps, exchange.data)
            if self.loop_polls:
                self.loop_polls = False
                self._loop.wakeup.wake()
            poll = self._poll or self._new_poll()
            while is_sent and poll.poll(wait_ms) and (more := wire.receive(steps)) is not None:
                data += more
                while (following := end + 4 + int.from_bytes(data[end : end + 4])) <= len(data):
                    end, frames = following, frames - 1
                    if frames <= 0 and not (wants_more and wants_more(data, now_ms())):
                        return data
            return b""
        finally:
            exchange.is_io_done = True

    def _commit(self, exchange: Exchange, after: Position) -> bool:
        """Mark an exchange as completed by its caller; False if it was taken over first."""
        exchange.commits.append(after)
        if exchange.commits[0] is not after:
            return False
        if exchange.after is not _NO_CHANGES:
            any(exchange.after)
        self.last = exchange
        return True

    # ---- in the client's thread ----------------------------------------------------------------

    def recall(self) -> tuple[Position, Exchange | None]:
        """Take the socket back; return the session's position, and any unfinished exchange."""
        last = self.last
        while True:
            at = last.commits[0]
            assert at is not None
            last.claims.append(None)
            if (following := last.claims[0]) is None:
                return at, None
            any(following.before)
            following.commits.append(None)
            if following.commits[0] is None:
                return at, following
            any(following.after)
            last = following


def _nothing() -> None:
    pass
