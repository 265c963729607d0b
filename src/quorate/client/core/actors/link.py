"""A caller's connection to one worker."""

import hmac
from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from quorate.client.core.actors import wire
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.host import Pipe, Stop, do_nothing
from quorate.client.core.actors.store import Store
from quorate.client.errors import Unsupported
from quorate.protocol.actor_layout import SECRET
from quorate.protocol.extensions import UPGRADE_STEP

CONFIRM_MS: Final = 20
SILENCE_MS: Final = 5_000
"""After this long without an awaited reply the link probes; after twice as long it closes."""


class Sendable(Protocol):
    """What a link needs of a call. ``caller.Call`` documents the members."""

    ask: wire.Ask
    due_ms: int
    written_to: wire.Channel | None


class Sender[C: Sendable](Protocol):
    """What a link needs of the ``Caller`` that opened it, which documents the members."""

    id: str
    own_workers: dict[str, Callable[[], wire.Channel]]

    def fail(self, call: C, error: Exception) -> None: ...
    def on_reply(self, call: C, reply: wire.Reply) -> None: ...
    def on_closed(self, link: Link[C], reason: str) -> None: ...


class Link[C: Sendable](wire.Channel):
    """A caller's connection to one worker: authenticates, sends calls, acknowledges replies.

    Attributes:
        calls: the calls that wait for a reply or for the handshake, by xid.
    """

    def __init__(self, caller: Sender[C], store: Store, address: str) -> None:
        super().__init__(store.host)
        self.address = address
        self.calls: dict[int, C] = {}
        self._caller, self._store, self._secret = caller, store, b""
        self._nonce = store.host.unique(wire.NONCE_BYTES)
        self.id = int.from_bytes(self._nonce[:7])
        self._heard = self._acknowledged = self._silences = 0
        self._is_confirming = self._is_check_due = False
        self._stop_dialling: Stop = do_nothing
        Fibers(self.refuse).advance(self._dial(store))

    def _dial(self, store: Store) -> Steps[None]:
        yield store.sleep(0)
        self._secret = (yield from store.read_latest(SECRET)) or b""  # it may have been replaced
        if not self._secret:
            self.close(f"{SECRET} is missing")
        elif (accept := self._caller.own_workers.get(self.address)) is not None:
            peer = accept()
            peer.on_opened(wire.LocalPipe(self._host, self))
            self.on_opened(wire.LocalPipe(self._host, peer))
        elif not self.is_closed:
            self._stop_dialling = self._host.dial(self.address, self)

    def refuse(self, error: Exception) -> None:
        """End the connection, and its calls with ``error``."""
        for call in list(self.calls.values()):
            self._caller.fail(call, error)
        self.close(str(error))

    def on_opened(self, pipe: Pipe | wire.LocalPipe) -> None:
        """Begin the handshake."""
        super().on_opened(pipe)
        self.put(wire.Hello(wire.PROTOCOL, self._caller.id, self._nonce))

    def carry(self, call: C) -> None:
        """Send a call, now or after the handshake."""
        self.calls[call.ask.xid] = call
        if self.is_trusted:
            self._write(call)

    def _write(self, call: C) -> None:
        ask = replace(call.ask)  # the next attempt changes the original
        ask.heard = self._acknowledged = self._heard
        ask.left_ms = call.due_ms - self._host.now_ms()
        call.written_to = self
        self.put(ask, at_once=len(self.calls) == 1)
        if not self._is_check_due:
            self._is_check_due, self._silences = True, 1  # the first period is all silence
            self._host.later(SILENCE_MS, self._check_silence)

    def _on_frame(self, frame: wire.Frame) -> None:
        if self.is_trusted and isinstance(frame, wire.Reply):
            self._heard, self._silences = self._heard + 1, 0
            if not self._is_confirming:
                self._is_confirming = True
                self._host.later(CONFIRM_MS, self.confirm)
            if (call := self.calls.pop(frame.xid, None)) is not None:
                self._caller.on_reply(call, frame)
            elif frame.xid == 0 and frame.answer:
                Fibers(self.refuse).advance(self._prove_again(frame.answer))
        elif not self.is_trusted and isinstance(frame, wire.Proof):
            self._on_proof(frame)
        else:
            self.close("it has sent an unexpected frame")

    def _on_part_of_frame(self) -> None:
        self._silences = 0  # the answer to a probe waits behind the rest

    def _on_proof(self, proof: wire.Proof) -> None:
        proven = (self.address, self._nonce, proof.nonce)
        if not hmac.compare_digest(proof.digest, wire.digest(self._secret, b"w", *proven)):
            self.close(f"it is another worker, or does not know {SECRET}")
            return
        if not proof.level:
            self.refuse(Unsupported(f"the worker {self.address} is too old; {UPGRADE_STEP}"))
            return
        self.is_trusted = True
        self.put(wire.Proof(b"", wire.digest(self._secret, b"c", *proven)))
        for call in list(self.calls.values()):
            self._write(call)

    def _prove_again(self, nonce: bytes) -> Steps[None]:
        secret = (yield from self._store.read_latest(SECRET)) or b""
        self.put(wire.Proof(b"", wire.digest(secret, b"r", self.address, self._nonce, nonce)))

    def confirm(self) -> None:
        """Tell the worker which replies have arrived, so that it can drop their saved answers."""
        self._is_confirming = False
        if self._acknowledged < self._heard:
            self._acknowledged = self._heard
            self.put(wire.Heard(self._heard, is_probe=False))

    def _check_silence(self) -> None:
        """Probe a connection with pending calls; close it if the worker stays silent too long."""
        self._silences += 1
        self._is_check_due = bool(self.calls)
        if self.calls and self._silences > 2:
            self.close(f"it was silent for {2 * SILENCE_MS} ms")
        elif self.calls:
            self.put(wire.Heard(self._heard, is_probe=True))
            self._host.later(SILENCE_MS, self._check_silence)

    def _on_closed(self, reason: str) -> None:
        self._stop_dialling()
        self._stop_dialling = do_nothing
        self._caller.on_closed(self, reason)
