"""A worker's connection with one caller."""

from __future__ import annotations

import hmac
from collections import deque
from typing import TYPE_CHECKING, Final

from quorate.client.core.actors import wire
from quorate.client.core.actors.wire import Reply, Status

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation
    from quorate.actors.core.worker import WorkerCore

UNCONFIRMED_MAX: Final = 1 << 18


class Peer(wire.Channel):
    """Checks a caller's proof, admits its calls, and learns which answers it has received.

    Attributes:
        caller: its id, once it has greeted.
    """

    def __init__(self, worker: WorkerCore) -> None:
        super().__init__(worker.host)
        self.caller = ""
        self._worker, self._expected = worker, b""
        self._unconfirmed: deque[tuple[Activation, str] | None] = deque()  # one for each reply
        self._confirmed = 0

    def _on_frame(self, frame: wire.Frame) -> None:
        if not self.is_trusted:
            self._shake_hands(frame)
        elif isinstance(frame, wire.Ask):
            self._confirm(frame.heard)
            self._worker.on_ask(frame, self)
        elif isinstance(frame, wire.Heard):
            self._confirm(frame.heard)
            if frame.is_probe:
                self.reply(Reply(0, Status.DONE))
        elif isinstance(frame, (wire.Over, wire.Behind)):
            self._worker.on_news(frame)
        else:
            self.close("it has sent an unexpected frame")

    def _shake_hands(self, frame: wire.Frame) -> None:
        worker, secret = self._worker, self._worker.access.secret
        if (
            isinstance(frame, wire.Hello)
            and frame.protocol == wire.PROTOCOL
            and secret
            and not self._expected
        ):
            nonce = self._host.unique(wire.NONCE_BYTES)
            proven = (worker.address, frame.nonce, nonce)
            self.caller, self._expected = (
                frame.caller,
                wire.digest(secret, b"c", *proven),
            )
            self.put(wire.Proof(nonce, wire.digest(secret, b"w", *proven)))
        elif (
            isinstance(frame, wire.Proof)
            and self._expected
            and hmac.compare_digest(frame.digest, self._expected)
        ):
            self.is_trusted = True
            worker.on_trusted(self)
        else:
            self.close("it has not proved that it can read the secret")

    def _confirm(self, heard: int) -> None:
        while self._confirmed < heard and self._unconfirmed:
            self._confirmed += 1
            if (kept := self._unconfirmed.popleft()) is not None:
                kept[0].confirm(kept[1])

    def reply(self, reply: Reply, kept: tuple[Activation, str] | None = None) -> None:
        """Send a reply; ``kept`` names the answer that a record keeps until it is confirmed."""
        if len(self._unconfirmed) >= UNCONFIRMED_MAX:
            self.close("it does not confirm replies")
        if not self.is_closed:
            self._unconfirmed.append(kept)
            self.put(reply)

    def _on_closed(self, reason: str) -> None:  # noqa: ARG002
        self._unconfirmed.clear()
        self._worker.on_closed(self)
