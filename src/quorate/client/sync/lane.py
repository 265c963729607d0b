"""The connection of a quiet session, lent to callers: one sends a request and reads its reply.

The client's thread may take the connection back at any moment without the caller's help, because
the caller may stand in a signal handler that waits for that thread, or may never come back. So no
lock is held, and the caller changes what is shared by single calls of C functions, between which
Python runs no handler and no other thread:

    claim     ``append`` to the list of the last turn; the first item has won
    write     ``results.extend(map(write, islice(permits, 1)))``: takes a permit, makes the system
    read      call and keeps its result. The client's thread ends both by taking all permits
    commit    ``append`` to another list; again the first item has won
    change    ``any(starmap(setattr, changes))``: whichever thread comes first uses the iterator up

A caller that loses, or meets anything but a plain reply, leaves its request to the client's thread.

Invariants:
    * a request is completed either by its caller or by the core
    * every byte that a caller has written or read is in ``Exchange.results``
"""

from __future__ import annotations

import io
import select
import time
from collections.abc import Iterator
from itertools import islice, starmap
from types import BuiltinFunctionType
from typing import Any, Final

from quorate.client.clock import now_ms
from quorate.client.core.contender import ContenderCore
from quorate.client.core.free_locks import Acquisition, Release
from quorate.client.core.requests import Request
from quorate.client.core.shortcut import Position, Shortcut
from quorate.client.dialling import READ_BYTES
from quorate.client.sync.loop_thread import LoopThread, WakeupSocket

REPLY_WAIT_MS: Final = 50
"""How long a caller waits for bytes before it leaves its request to the client's thread."""

_READS: Final = (READ_BYTES,) * 4
_ATTEMPTS_MAX: Final = 5_000
_NO_CHANGES: Final[Iterator[tuple[object, str, object]]] = iter(())


class Exchange:
    """One round trip on a lane.

    Attributes:
        subject: its request, or the contender that enters or leaves by it.
        data: its bytes.
        sent_ms: when it began.
        permits: the arguments of the write and of the reads.
        results: what these have returned; None if the socket was not ready.
        error: what one of them has raised.
        commits: first the position after it, or None if the client's thread has taken it over.
        claims: first the next exchange, or None if the lane was recalled.
        before: the changes to its contender once it is claimed.
        after: those once it is committed.
        is_io_done: its caller no longer polls.
    """

    __slots__ = (
        "after", "before", "claims", "commits", "data", "error", "is_io_done",
        "permits", "results", "sent_ms", "subject",
    )  # fmt: skip

    def __init__(
        self, subject: Request[Any] | ContenderCore | None, data: bytes, sent_ms: int
    ) -> None:
        self.subject, self.data, self.sent_ms = subject, data, sent_ms
        self.before = self.after = _NO_CHANGES
        self.permits: Iterator[Any] = iter((data, *_READS))
        self.results: list[Any] = []
        self.error: OSError | None = None
        self.commits: list[Position | None] = []
        self.claims: list[Exchange | None] = []
        self.is_io_done = False

    def stop(self) -> tuple[bytes, list[bytes]]:
        """End the caller's I/O; return what it has written, and the chunks that it has read."""
        used = 1 + len(_READS) - len(list(self.permits))
        for attempt in range(_ATTEMPTS_MAX):  # not a time: the whole process may be paused
            if len(self.results) == used or self.error is not None:
                break
            time.sleep(0.001 if attempt > 10 else 0)  # the caller is within its system call
        else:
            self.error = OSError("a caller's system call has left no result")
        written, *chunks = self.results or [0]
        return self.data[: written or 0], [chunk for chunk in chunks if chunk is not None]


class Lane:
    """One loan of a connection.

    Args:
        shortcut: of the session.
        file: its socket, which does not block.
        wakeup: rings when the lane is recalled.
        loop: of the client's thread.

    Attributes:
        last: the latest exchange that its caller has completed; a later one may have too.
        loop_polls: the client's thread polls the socket, and must be told to stop that.
    """

    def __init__(
        self, shortcut: Shortcut, file: io.FileIO, wakeup: WakeupSocket, loop: LoopThread
    ) -> None:
        self.shortcut = shortcut
        self.last = Exchange(None, b"", 0)
        self.last.commits.append(shortcut.start)
        self.loop_polls = True
        self._loop = loop
        self._file = file
        self._descriptors = (file.fileno(), wakeup.reader.fileno())
        # gevent's belongs to the real thread that made it, and crashes the process in another.
        self._poll = self._new_poll() if isinstance(select.poll, BuiltinFunctionType) else None

    def call(self, request: Request[Any]) -> bool:
        """Send a request, whose future will get the result; return False if that cannot be done."""
        last, sent_ms = self.last, now_ms()
        at = last.commits[0]
        assert at is not None
        exchange = Exchange(request, self.shortcut.encode(at, request), sent_ms)
        frame = self._send(last, exchange, 1, request.due_ms)
        if frame is None:
            return False
        answer = self.shortcut.decode(at, request, frame, sent_ms, now_ms())
        if answer is None or not self._commit(exchange, answer[0]):
            self._loop.call_soon_threadsafe(_nothing)  # any post recalls the lane
        elif answer[2] is None:
            request.future.set_result(answer[1])
        else:
            request.future.set_exception(answer[2])
        return True

    def acquire(self, contender: ContenderCore, due_ms: int | None) -> bool | None:
        """Start a contender; return whether it holds already, or None if it was not started."""
        return self._contend(Acquisition, contender, due_ms)

    def release(self, contender: ContenderCore) -> bool:
        """Release a hold of this lane; return whether its znode is gone."""
        return bool(self._contend(Release, contender, None))

    def _contend(
        self, kind: type[Acquisition | Release], contender: ContenderCore, due_ms: int | None
    ) -> bool | None:
        last, sent_ms = self.last, now_ms()
        at = last.commits[0]
        assert at is not None
        if kind is Release and contender not in at.holds:
            return None
        trip = kind(self.shortcut, at, contender, sent_ms)
        exchange = Exchange(contender, trip.data, sent_ms)
        exchange.before = iter(trip.before)
        data = self._send(last, exchange, 2, due_ms)
        if data is None:
            return None
        answer = trip.decode(data, now_ms())
        if answer is None:
            return False
        exchange.after = iter(answer[1])
        return self._commit(exchange, answer[0])

    def _send(
        self, last: Exchange, exchange: Exchange, frames: int, due_ms: int | None
    ) -> bytes | None:
        """Claim the lane, write, and read one or two frames; return what has come, if claimed."""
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
            any(starmap(setattr, exchange.before))
        return self._transfer(exchange, frames, min(due_ms - exchange.sent_ms, REPLY_WAIT_MS))

    def _new_poll(self) -> select.poll:
        poll = select.poll()
        for each in self._descriptors:
            poll.register(each, select.POLLIN)
        return poll

    def _transfer(self, exchange: Exchange, frames: int, wait_ms: int) -> bytes:
        results, permits, data = exchange.results, exchange.permits, b""
        try:
            results.extend(map(self._file.write, islice(permits, 1)))
            if self.loop_polls:
                self.loop_polls = False
                self._loop.wakeup.wake()
            count = 1
            if results and results[0] == len(exchange.data):
                poll = self._poll or self._new_poll()
                while poll.poll(wait_ms):
                    results.extend(map(self._file.read, islice(permits, 1)))
                    if len(results) == count or not results[count]:
                        break
                    data += results[count]
                    count += 1
                    end = 4 + int.from_bytes(data[:4])
                    if frames == 2:
                        end += 4 + int.from_bytes(data[end : end + 4])
                    if len(data) >= end:
                        break
        except OSError as error:
            if error.__traceback__ and error.__traceback__.tb_next:
                raise  # from a signal handler
            exchange.error = error
        finally:
            exchange.is_io_done = True
        return data

    def _commit(self, exchange: Exchange, after: Position) -> bool:
        exchange.commits.append(after)
        if exchange.commits[0] is not after:
            return False
        if exchange.after is not _NO_CHANGES:
            any(starmap(setattr, exchange.after))
        self.last = exchange
        return True

    # ---- in the client's thread ----------------------------------------------------------------

    def recall(self) -> tuple[Position, Exchange | None]:
        """End the loan; return the last position, and the exchange that was not completed."""
        last = self.last
        while True:
            at = last.commits[0]
            assert at is not None
            last.claims.append(None)
            if (following := last.claims[0]) is None:
                return at, None
            any(starmap(setattr, following.before))
            following.commits.append(None)
            if following.commits[0] is None:
                return at, following
            any(starmap(setattr, following.after))
            last = following


def _nothing() -> None:
    pass
