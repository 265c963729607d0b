"""Requests on their way: from the call to the one result.

A request waits in ``queue``, leaves, stands in ``sent`` until its answer, and is finished. Answers
come in the order of the requests, so no other look-up is needed. When a connection breaks:

    reads                are sent again
    numbered writes      are sent again, too: the service does each once (``numbering.py``)
    other writes         are in doubt; ``in_doubt_writes.py`` finds out on the next connection

Knows nothing of nodes, handshakes and waits: ``session.py`` says when there is a connection.

Invariants:
    * writes take effect in the order in which they were submitted; a read sees all writes before
      it (and those behind it only if it had to be sent again)
    * a request is finished exactly once, or given up
    * at most ``outstanding_max`` requests are under way; the queue is as long as callers wait
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from quorate.client.core.effects import SessionSettings
from quorate.client.core.in_doubt_writes import InDoubtWrites
from quorate.client.core.numbering import Numbering
from quorate.client.core.requests import Kind, Request
from quorate.client.errors import (
    ClientClosed,
    ConnectionLost,
    ExpiredBefore,
    ExpiredMeanwhile,
    Unreachable,
)
from quorate.errors import OutcomeUnknown, QuorateError, RemoteProtocolError, UsageError
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import REPLY_HEADER, ErrorCode, OpCode, Xid, encode_request

MALFORMED: Final = (RemoteProtocolError, struct.error, ValueError, LookupError)
"""What reading bytes raises that no correct service sends."""

_XID_MAX: Final = 2**31 - 1
_HEADER: Final = REPLY_HEADER.unpack_from
_WRITE, _AUTH = Kind.WRITE, Kind.AUTH


class LeaveNode(Exception):
    """The connection is of no use any more. The requests are in order.

    Args:
        reason: for people.
        is_to_return: a new connection to the same node is fine.
    """

    def __init__(self, reason: str, *, is_to_return: bool) -> None:
        super().__init__(reason)
        self.is_to_return = is_to_return


class Traffic:
    """All requests of one client.

    Args:
        settings: of the session.

    Attributes:
        last_zxid: the newest state that an answer showed.
        credentials: bodies of the claims to be made on every connection.
        numbering: of the writes.
        is_congested: the connection takes no more bytes for now.
        out: frames for the connection.
        finished: (request, value, error), until somebody takes them.
    """

    def __init__(self, settings: SessionSettings) -> None:
        self.last_zxid = 0
        self.credentials = [wire.auth(*claim).body for claim in settings.credentials]
        self.numbering = Numbering(settings.exactly_once)
        self.is_congested = False
        self.out: list[bytes] = []
        self.finished: list[tuple[Request[Any], Any, QuorateError | None]] = []
        self._settings = settings
        self._xid = 0
        self._queue: deque[Request[Any]] = deque()
        self._sent: deque[Request[Any]] = deque()
        self._auths: deque[Request[Any]] = deque()  # answered out of order by some services
        self._doubts = InDoubtWrites()

    # ---- what callers wait for -----------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._queue) + len(self._sent)

    def submit(self, request: Request[Any], now_ms: int) -> None:
        """Take a request, unless no service would."""
        size_bytes, size_bytes_max = len(request.body), self._settings.request_bytes_max
        if size_bytes + wire.HEADS_BYTES_MAX > size_bytes_max:
            reason = f"{size_bytes} bytes are too much; with all that belongs to it a request has "
            error = UsageError(f"{request.name} {request.path}: {reason}at most {size_bytes_max}")
            self.finish(request, None, error)
            return
        request.deadline_ms = now_ms + self._settings.request_timeout_ms
        self._queue.append(request)

    def finish(
        self, request: Request[Any], value: Any, error: QuorateError | None, zxid: int = 0
    ) -> None:
        """Give a request its one result."""
        assert not request.is_settled
        request.is_settled = True
        if request.then is None:
            self.finished.append((request, value, error))
        else:
            request.then(zxid, value, error)

    def living(self) -> Iterator[Request[Any]]:
        """What callers wait for, about the oldest first."""
        return (
            request
            for request in chain(self._sent, self._auths, self._queue)
            if request.deadline_ms and not request.is_settled
        )

    def expire(self, now_ms: int, trouble: str) -> None:
        """Fail what has taken too long."""
        for request in list(self.living()):
            if request.deadline_ms > now_ms:
                return
            patience = f"no answer within {self._settings.request_timeout_ms} ms"
            reason = f"{request.name} {request.path}: {patience}; {trouble}"
            is_unknown = request.kind is _WRITE and request.sendings
            self.finish(request, None, (ConnectionLost if is_unknown else Unreachable)(reason))

    # ---- what goes out -------------------------------------------------------------------------

    def pump(self) -> None:
        """Send what may leave."""
        queue, room = self._queue, self._settings.outstanding_max - len(self._sent)
        while queue and room > 0 and not self._doubts and not self.is_congested:
            request = queue[0]
            if not request.is_settled:
                if request.kind is _WRITE and not self.numbering.has_capacity(request):
                    return
                self.send(request)
                room -= 1
            queue.popleft()

    def send(self, request: Request[Any]) -> None:
        """Give a request its number and its place among the sent ones."""
        opcode, body = request.opcode, request.body
        request.sendings += 1
        if request.kind is _AUTH:
            request.xid = Xid.AUTH
            self._auths.append(request)
        else:
            if opcode == OpCode.SET_WATCHES2:
                request.xid = Xid.SET_WATCHES
            else:
                request.xid = self._xid = self._xid % _XID_MAX + 1
            self._sent.append(request)
            if request.kind is _WRITE:
                if request.sendings == 1:
                    request.sent_zxid = self.last_zxid
                opcode, body = self.numbering.wrap(request)
        self.out.append(encode_request(request.xid, opcode, body))

    def end_doubts(self, trouble: str) -> None:
        """Find out what became of writes in doubt; nothing else leaves before that is known."""

        def stay_in_doubt(request: Request[Any]) -> None:
            if not request.is_settled:
                self.finish(request, None, _lost(request, trouble))

        for look in self._doubts.looks(self._queue, stay_in_doubt):
            self.send(look)

    # ---- what comes in -------------------------------------------------------------------------

    def receive(self, frame: bytes) -> None:
        """Take an answer.

        Raises:
            LeaveNode: go on elsewhere, or on a new connection.
            others of MALFORMED: no correct service sends this.
        """
        _, xid, zxid, error = _HEADER(frame)
        if zxid > self.last_zxid:
            self.last_zxid = zxid
        if xid == Xid.PING:
            return
        waiting = self._auths if xid == Xid.AUTH else self._sent
        if not waiting or waiting[0].xid != xid:
            raise RemoteProtocolError(f"an answer to request {xid}, which is not the next")
        request = waiting.popleft()
        if error in (ErrorCode.SESSION_EXPIRED, ErrorCode.SESSION_MOVED):
            waiting.appendleft(request)  # the next handshake tells which
            raise LeaveNode("the session is over or elsewhere", is_to_return=False)
        if request.serial:
            self._learn_from(request, error)
        if not request.is_settled:
            self._finish_with(request, zxid, error, frame)

    def _learn_from(self, request: Request[Any], error: int) -> None:
        """A numbered write is answered; or the service says that it knows none."""
        if error == ErrorCode.UNIMPLEMENTED and self.numbering.known is None:
            self._sent.appendleft(request)
            self.numbering.stop(chain(self._sent, self._queue), nothing_happened=True)
            raise LeaveNode("it does not know numbered writes", is_to_return=True)
        self.numbering.answered(request)

    def _finish_with(self, request: Request[Any], zxid: int, error: int, frame: bytes) -> None:
        try:
            value, refusal = request.read(error, frame)
        except MALFORMED:
            reason = f"{request.name} {request.path}: the answer cannot be read"
            self.finish(request, None, OutcomeUnknown(reason))
            raise
        is_claim = request.kind is _AUTH and request.then is None and refusal is None
        if is_claim and request.body not in self.credentials:
            self.credentials.append(request.body)
        self.finish(request, value, refusal, zxid)

    # ---- ends ----------------------------------------------------------------------------------

    def break_off(self, trouble: str) -> None:
        """The connection is gone: put what has no answer before everything that waits."""
        self.out.clear()
        self.is_congested = False
        self.numbering.interrupted(self._sent, self._queue)
        # What restores a connection is made anew for the next one.
        unanswered = (each for each in chain(self._auths, self._sent) if each.then is None)
        waiting = [each for each in chain(unanswered, self._queue) if not each.is_settled]
        for requests in (self._queue, self._sent, self._auths):
            requests.clear()
        for request in waiting:
            # Also one that left on an earlier connection, and had a number until now.
            if request.kind is _WRITE and request.sendings and not request.serial:
                if request.clue is None:
                    self.finish(request, None, _lost(request, trouble))
                    continue
                request.in_doubt = True
            self._queue.append(request)
        self._doubts.clear()

    def end_session(self) -> None:
        """The session is over. Reads go on in the next one; writes were meant for this one."""
        self.numbering.begin_session()
        for request in self._queue:
            if request.kind is _WRITE and not request.is_settled:
                expired = ExpiredMeanwhile if request.sendings else ExpiredBefore
                error = expired(f"{request.name} {request.path}: the session is over")
                self.finish(request, None, error)

    def end(self, failure: QuorateError | None) -> None:
        """The client does nothing more: everybody who waits hears of it."""
        for request in list(self.living()):
            if request.kind is _WRITE and request.sendings:
                error: QuorateError = _lost(request, "the client was closed")
            else:
                error = failure or ClientClosed(f"{request.name}: the client was closed")
            self.finish(request, None, error)
        for requests in (self._queue, self._sent, self._auths):
            requests.clear()


def _lost(request: Request[Any], trouble: str) -> ConnectionLost:
    what = f"{request.name} {request.path}".rstrip()
    return ConnectionLost(f"{what}: it may or may not have happened; {trouble}")
