"""Numbers for writes, so that the service does each of them once (docs/exactly-once.md).

Whether a service knows numbered writes is learned from the first one: a service that does not
refuses it as unknown, which changes nothing. Some hang up without a word instead; after a few
connections that ended so we stop numbering, too, until the next session.

The service keeps answers until it hears that they have arrived, and refuses more than it can keep.
So writes whose answers may take more together wait here.

Invariants: a write keeps its number for as long as it may be sent; numbers rise in the order of
sending; every answer is known to have arrived before the service is told so.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Any, Final

from quorate.client.core.requests import Request
from quorate.protocol import zookeeper_client as wire

ANSWERS_BYTES_MAX: Final = 192 << 10
"""Answers that the service may have to keep for us; it refuses at 256 KiB."""

SILENCES_MAX: Final = 3


class Numbering:
    """The numbers of one client's writes.

    Args:
        known: whether the service knows numbered writes; None: find out.

    Attributes:
        known: what is known of that by now.
    """

    __slots__ = ("_answers_bytes", "_serial", "_settled", "_silences", "_wish", "known")

    def __init__(self, known: bool | None) -> None:
        self.known = self._wish = known
        self._silences = 0
        self._serial = self._settled = self._answers_bytes = 0

    def has_capacity(self, request: Request[Any]) -> bool:
        """Whether the service can keep this answer, too."""
        size_bytes = self._answers_bytes + request.answer_bytes
        return self.known is False or not self._answers_bytes or size_bytes <= ANSWERS_BYTES_MAX

    def wrap(self, request: Request[Any]) -> wire.Part:
        """The write as it leaves: with its number, if the service may know them."""
        part = wire.Part(request.opcode, request.body)
        if self.known is False:
            return part
        if not request.serial:
            self._serial += 1
            request.serial = self._serial
        self._answers_bytes += request.answer_bytes
        return wire.once(part, request.serial, self._settled + 1)

    def answered(self, request: Request[Any]) -> None:
        """An answer came, so those of all writes before it have come, too."""
        assert request.serial > self._settled
        self.known = True
        self._settled = request.serial
        self._answers_bytes -= request.answer_bytes

    def interrupted(self, sent: Iterable[Request[Any]], waiting: Iterable[Request[Any]]) -> None:
        """The connection ended; what was ``sent`` on it has no answer."""
        self._answers_bytes = 0
        if self.known is None and any(request.serial for request in sent):
            self._silences += 1
            if self._silences >= SILENCES_MAX:
                self.stop(chain(sent, waiting), nothing_happened=False)

    def stop(self, requests: Iterable[Request[Any]], *, nothing_happened: bool) -> None:
        """The service does not know numbered writes: these become ordinary ones."""
        self.known = False
        if nothing_happened:
            self._wish = False
        for request in requests:
            if request.serial and nothing_happened:
                request.sendings = 0
            request.serial = 0

    def begin_session(self) -> None:
        """A new session counts from 1."""
        self._silences = 0
        self.known = self._wish if self._wish is not None else (self.known or None)
        self._serial = self._settled = self._answers_bytes = 0
