"""Serial numbers for exactly-once writes (docs/reference/exactly-once.md).

The first numbered write detects support: a service without it refuses the write as unimplemented.
Some services close the connection instead; after ``SILENCES_MAX`` such connections the client also
stops numbering, until the next session.

The service caches replies until the client acknowledges them, and refuses writes when that cache is
full. The client holds back writes whose replies might overflow it.

Serials begin above ``PATIENT_SERIALS`` (``put_off.py``).

Invariants: a write keeps its number while it may be resent; numbers increase in sending order; the
client acknowledges only replies that have arrived.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Any, Final

from quorate.client.core.requests import Request
from quorate.protocol.zookeeper import OpCode, encode_request
from quorate.protocol.zookeeper_client import HEADS_BYTES_MAX, ONCE_HEADER, PATIENT_SERIALS

ANSWERS_BYTES_MAX: Final = 192 << 10
"""Maximum size of the replies cached for this client; the service refuses writes at 256 KiB."""

SILENCES_MAX: Final = 3

_ONCE: Final = int(OpCode.ONCE)
_pack_header: Final = ONCE_HEADER.pack


class Numbering:
    """Assigns serial numbers to one client's writes.

    Attributes:
        known: whether the service supports numbered writes; None: not detected yet.
        serial: the serial number of the latest write.
    """

    __slots__ = (
        "_answers_bytes",
        "_assumed",
        "_settled",
        "_unanswered_connections",
        "known",
        "serial",
    )

    def __init__(self, known: bool | None) -> None:
        self.known = self._assumed = known
        self._unanswered_connections = 0
        self.serial = self._settled = PATIENT_SERIALS
        self._answers_bytes = 0

    def has_capacity(self, request: Request[Any]) -> bool:
        """Whether the service can cache this request's reply too."""
        fits = self._answers_bytes + request.answer_bytes <= ANSWERS_BYTES_MAX
        return fits or self.known is False or not self._answers_bytes

    def encode(self, request: Request[Any]) -> bytes:
        """A write's frame, with a serial number unless the service is known to lack support."""
        body = request.body
        if self.known is False:
            return encode_request(request.xid, request.opcode, body)
        if not request.serial:
            request.serial = self.serial = self.serial + 1
        self._answers_bytes += request.answer_bytes
        size, first = HEADS_BYTES_MAX + len(body), self._settled + 1
        return _pack_header(size, request.xid, _ONCE, request.serial, first, request.opcode) + body

    def answered(self, request: Request[Any]) -> None:
        """Record a reply, which implies that all earlier writes were answered."""
        assert request.serial > self._settled
        self.known = True
        self._settled = request.serial
        self._answers_bytes -= request.answer_bytes

    def withhold(self, request: Request[Any]) -> None:
        """Record a reply that must not be acknowledged before ``confirm``."""
        self.known = True
        self._answers_bytes -= request.answer_bytes

    def confirm(self) -> None:
        """Acknowledge all replies; no write is in flight."""
        self._settled = self.serial

    def skip_to(self, serial: int) -> None:
        """Record that the writes up to ``serial`` were sent and answered (``shortcut.py``)."""
        if serial != self.serial:
            self.serial = self._settled = serial

    @property
    def is_settled(self) -> bool:
        """Whether the latest numbered write was answered; always True without numbering."""
        return self._settled == self.serial or self.known is False

    def interrupted(self, sent: Iterable[Request[Any]], waiting: Iterable[Request[Any]]) -> None:
        """Handle a lost connection; ``sent`` holds its unanswered requests."""
        self._answers_bytes = 0
        if self.known is None and any(request.serial for request in sent):
            self._unanswered_connections += 1
            if self._unanswered_connections >= SILENCES_MAX:
                self.stop(chain(sent, waiting), nothing_happened=False)

    def stop(self, requests: Iterable[Request[Any]], *, nothing_happened: bool) -> None:
        """Stop numbering and clear these requests' serials; ``nothing_happened``: mark unsent."""
        self.known = False
        if nothing_happened:
            self._assumed = False
        for request in requests:
            if request.serial and nothing_happened:
                request.sendings = 0
            request.serial = 0

    def begin_session(self) -> None:
        """Restart the serial numbers for a new session."""
        self._unanswered_connections = 0
        self.known = self._assumed if self._assumed is not None else (self.known or None)
        self.serial = self._settled = PATIENT_SERIALS
        self._answers_bytes = 0
