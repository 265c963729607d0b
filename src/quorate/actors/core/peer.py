"""A worker's connection with one caller."""

import hmac
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from quorate.actors.core.access import Access
from quorate.client.core.actors import wire
from quorate.client.core.actors.host import Host, Stop
from quorate.client.core.actors.wire import Reply, Status
from quorate.objects.wire import failed
from quorate.protocol.extensions import UPGRADE_STEP

UNCONFIRMED_MAX: Final = 1 << 18
PROOF_MS: Final = 500
"""How long a connected caller has to prove a new secret."""
SIGN_OF_LIFE_MS: Final = 1_000
_TOO_OLD: Final = failed(f"a worker in this transaction is too old; {UPGRADE_STEP}")

Confirm: TypeAlias = Callable[[str], None]
"""Is given the id of a call once the caller has confirmed that it received the answer."""


class Peer(wire.Channel):
    """Authenticates a caller, passes its requests on, and tracks which replies it has received."""

    def __init__(
        self,
        host: Host,
        address: str,
        access: Access,
        on_trusted: Callable[[Peer], None],
        on_request: Callable[[wire.Ask | wire.Over | wire.Behind, Peer], None],
        on_closed: Callable[[Peer], None],
    ) -> None:
        super().__init__(host)
        self.caller = ""  # the caller's id, from its Hello
        self._address, self._access, self._expected = address, access, b""
        self._on_trusted, self._on_request, self._report_closed = on_trusted, on_request, on_closed
        self._unconfirmed: deque[tuple[Confirm, str] | None] = deque()  # one for each reply
        self._confirmed = self._sign_due_ms = 0
        self._callers_nonce = b""
        self._stop_closing: Stop | None = None

    def _on_frame(self, frame: wire.Frame) -> None:
        if not self.is_trusted:
            self._shake_hands(frame)
        elif isinstance(frame, wire.Ask):
            self._confirm(frame.heard)
            if frame.joint is None or frame.joint.lock:
                self._on_request(frame, self)
            else:  # its sender would lose delayed messages, and not end the holds of queries
                self.reply(Reply(frame.xid, Status.DONE, _TOO_OLD, doom=_TOO_OLD))
        elif isinstance(frame, wire.Heard):
            self._confirm(frame.heard)
            if frame.is_probe:
                self.reply(Reply(0, Status.DONE))
        elif isinstance(frame, (wire.Over, wire.Behind)):
            self._on_request(frame, self)
        elif isinstance(frame, wire.Proof):
            # A wrong one may be of a yet newer secret, for which another challenge will follow.
            if self._stop_closing and hmac.compare_digest(frame.digest, self._expected):
                self._stop_closing()
                self._stop_closing = None
        else:
            self.close("it has sent an unexpected frame")

    def _on_part_of_frame(self) -> None:
        """On a slow link, the caller's probe waits behind the rest, so answer it in advance."""
        if (now_ms := self._host.now_ms()) >= self._sign_due_ms:
            self._sign_due_ms = now_ms + SIGN_OF_LIFE_MS
            self.reply(Reply(0, Status.DONE))

    def challenge(self) -> None:
        """Close the connection unless the caller soon proves the new secret.

        To close it at once would abort the transactions that use it, and run their commands again.
        """
        close = partial(self.close, "the secret has changed")
        if self.is_trusted:
            nonce = self._host.unique(wire.NONCE_BYTES)
            proven = (self._address, self._callers_nonce, nonce)
            self._expected = wire.digest(self._access.secret, b"r", *proven)
            self._stop_closing = self._stop_closing or self._host.later(PROOF_MS, close)
            self.reply(Reply(0, Status.DONE, nonce))
        else:
            close()

    def _shake_hands(self, frame: wire.Frame) -> None:
        secret = self._access.secret
        if (
            isinstance(frame, wire.Hello)
            and frame.protocol == wire.PROTOCOL
            and secret
            and not self._expected
        ):
            nonce = self._host.unique(wire.NONCE_BYTES)
            self._callers_nonce = frame.nonce
            proven = (self._address, frame.nonce, nonce)
            self.caller, self._expected = (frame.caller, wire.digest(secret, b"c", *proven))
            self.put(wire.Proof(nonce, wire.digest(secret, b"w", *proven), wire.LEVEL))
        elif (
            isinstance(frame, wire.Proof)
            and self._expected
            and hmac.compare_digest(frame.digest, self._expected)
        ):
            self.is_trusted = True
            self._on_trusted(self)
        else:
            self.close("it has not proved that it can read the secret")

    def _confirm(self, heard: int) -> None:
        while self._confirmed < heard and self._unconfirmed:
            self._confirmed += 1
            if (on_receipt := self._unconfirmed.popleft()) is not None:
                confirm, call_id = on_receipt
                confirm(call_id)

    def reply(self, reply: Reply, on_receipt: tuple[Confirm, str] | None = None) -> None:
        """Send a reply. ``on_receipt`` is a callback and its argument, run on confirmation."""
        if len(self._unconfirmed) >= UNCONFIRMED_MAX:
            self.close("it does not confirm replies")
        if not self.is_closed:
            self._unconfirmed.append(on_receipt)
            self.put(reply)

    def _on_closed(self, reason: str) -> None:  # noqa: ARG002
        self._unconfirmed.clear()
        self._report_closed(self)
