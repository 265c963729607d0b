"""A client's session as a pure machine: bytes and time in, bytes and results out.

It keeps one session alive on whatever nodes there are: it decides when to connect and where, when
to give a sign of life, and when to give a node up. It has no clock, socket, randomness or asyncio:
the shell tells it what happened and what time it is, and carries out what ``take`` says. So the
simulator can run it.

    submit, opened, received, closed, tick  ->  SessionCore  ->  take: dial, bytes, results, news

What becomes of single requests is decided in ``traffic.py``.

Invariants:
    * there is at most one connection, or attempt at one
    * nothing overtakes what restores a connection: credentials, watches, doubts
    * an idle client is heard after a third of its timeout, and looks elsewhere after two
"""

from __future__ import annotations

import struct
from itertools import chain
from typing import Any, Final

from quorate.client.core.effects import Effects, Phase, SessionSettings
from quorate.client.core.frames import Frames
from quorate.client.core.host_selector import Endpoint, HostSelector, Rng
from quorate.client.core.requests import Request, close_session
from quorate.client.core.restoring import claims, watches
from quorate.client.core.sasl import prove
from quorate.client.core.traffic import MALFORMED, LeaveNode, Traffic
from quorate.client.core.watching import Watching
from quorate.client.errors import ClientClosed
from quorate.client.values import Session, State
from quorate.errors import QuorateError
from quorate.protocol.handshake import NO_PASSWORD, encode_connect, parse_connected
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import EVENT_STATE, OpCode, Xid, encode_request

CLOSE_PATIENCE_MS: Final = 2_000
STEADY_MS: Final = 1_000
"""A connection that stood for so long was a good one: a new one may be made at once."""

_PING: Final = encode_request(Xid.PING, OpCode.PING)
_EVENT: Final = struct.Struct(">iiqiii")
"""Frame length, xid, zxid, error, type, state."""

assert _EVENT.size == EVENT_STATE.size + 4


class SessionCore:
    """One client's session.

    Args:
        settings: see there.
        rng: chooses nodes and waits.
        now_ms: any clock that never goes back.

    Attributes:
        state: how the client stands to the service.
        session: its identity.
        endpoint: where it is, or tries to be.
        trouble: why the last connection failed, for people.
        failure: why the client gave up for good.
        watching: who watches what.
        traffic: the requests.
    """

    def __init__(self, settings: SessionSettings, rng: Rng, now_ms: int) -> None:
        self.settings = settings
        self.state = State.SUSPENDED
        self.session = Session(0, settings.timeout_ms)
        self.endpoint: Endpoint | None = None
        self.trouble = "no node was tried yet"
        self.failure: QuorateError | None = None
        self.watching = Watching()
        self.traffic = Traffic(settings)
        self._password = NO_PASSWORD
        self._rng = rng
        self._hosts = HostSelector(settings.endpoints, rng)
        self._now_ms = now_ms
        self._phase = Phase.RESTING
        self._phase_due_ms = now_ms  # while there is no session on a connection
        self._heard_ms = self._sent_ms = self._ready_ms = now_ms
        self._seen_zxid = 0  # the newest state that earlier connections have shown
        self._snubs = 0  # handshakes in a row that had no answer
        self._claims = 0  # identities that are not accepted yet
        self._frames = Frames()
        self._closing_due_ms: int | None = None
        self._hang_up = False
        self._dial: Endpoint | None = None
        self._states: list[State] = []

    # ---- the shell tells -----------------------------------------------------------------------

    def submit(self, request: Request[Any], now_ms: int) -> None:
        """Ask for something. It is sent with the next ``take`` if there is a connection."""
        self._now_ms = now_ms
        if self._phase is Phase.OVER or self._closing_due_ms is not None:
            error = self.failure or ClientClosed("this client is closed")
            self.traffic.finish(request, None, error)
        else:
            self.traffic.submit(request, now_ms)

    def give_up(self, request: Request[Any]) -> None:
        """Nobody waits for this any more. What has left may still happen."""
        request.is_settled = True

    def opened(self, now_ms: int) -> None:
        """The connection that was asked for is there."""
        assert self._phase is Phase.DIALLING
        self._now_ms = now_ms
        self._phase = Phase.SHAKING
        traffic, timeout_ms = self.traffic, self.settings.timeout_ms
        if self._is_unknown_everywhere:
            traffic.last_zxid = 0
        self._seen_zxid = traffic.last_zxid
        traffic.out.append(
            encode_connect(self._seen_zxid, timeout_ms, self.session.id, self._password)
        )

    def closed(self, reason: str, now_ms: int) -> None:
        """The connection ended, or could not be made."""
        self._now_ms = now_ms
        if self._phase not in (Phase.RESTING, Phase.OVER):
            self._lose(reason)

    def received(self, chunk: bytes, now_ms: int) -> None:
        """Bytes came."""
        self._now_ms = self._heard_ms = now_ms
        try:
            for frame in self._frames.receive(chunk):
                if self._phase is Phase.SHAKING:
                    self._shake(frame)
                elif self._phase in (Phase.READY, Phase.PROVING):
                    self._take_frame(frame)
        except LeaveNode as leave:
            self._drop(str(leave), is_to_return=leave.is_to_return)
        except MALFORMED as error:
            self._drop(f"it does not speak the protocol: {error}")

    def tick(self, now_ms: int) -> None:
        """Time has passed. Due at ``deadline_ms``; earlier does no harm."""
        self._now_ms = now_ms
        self.traffic.expire(now_ms, self.trouble)
        if self._closing_due_ms is not None and now_ms >= self._closing_due_ms:
            self._end()
        elif self._phase is Phase.READY:
            timeout_ms = self.session.timeout_ms
            if now_ms - self._heard_ms >= timeout_ms * 2 // 3:
                self._drop(f"silent for {now_ms - self._heard_ms} ms")
            elif now_ms - self._sent_ms >= timeout_ms // 3:
                self.traffic.out.append(_PING)
        elif self._phase is not Phase.OVER and now_ms >= self._phase_due_ms:
            if self._phase is Phase.RESTING:
                self._begin()
            else:
                self._drop("no answer in time")

    def close(self, now_ms: int) -> None:
        """End the session, behind everything that was submitted."""
        self._now_ms = now_ms
        if self._phase is Phase.OVER or self._closing_due_ms is not None:
            return
        if self._phase is not Phase.READY:
            self._end()
            return
        self._closing_due_ms = now_ms + CLOSE_PATIENCE_MS
        goodbye = close_session()
        goodbye.then = self._on_goodbye
        self.traffic.submit(goodbye, now_ms)

    @property
    def deadline_ms(self) -> int | None:
        """When ``tick`` is due; None: never."""
        if self._phase is Phase.OVER:
            return None
        due_ms = self._phase_due_ms
        if self._phase is Phase.READY:
            third_ms = self.session.timeout_ms // 3
            due_ms = min(self._sent_ms + third_ms, self._heard_ms + 2 * third_ms + 1)
        if self._closing_due_ms is not None:
            due_ms = min(due_ms, self._closing_due_ms)
        for request in self.traffic.living():
            return min(due_ms, request.deadline_ms)
        return due_ms

    def take(self) -> Effects:
        """What is to be done now."""
        traffic, watching = self.traffic, self.watching
        if self._phase is Phase.READY and traffic:
            traffic.pump()
        if traffic.out:
            self._sent_ms = self._now_ms
        effects = Effects(
            self._hang_up,
            self._dial,
            b"".join(traffic.out),
            self._states,
            watching.woken,
            traffic.finished,
        )
        self._hang_up, self._dial = False, None
        traffic.out, traffic.finished, watching.woken, self._states = [], [], [], []
        return effects

    # ---- connections ---------------------------------------------------------------------------

    def _begin(self) -> None:
        self.endpoint = self._dial = self._hosts.choose()
        self._phase = Phase.DIALLING
        self._phase_due_ms = self._now_ms + self._hosts.patience_ms(self.session.timeout_ms)

    def _drop(self, reason: str, *, is_to_return: bool = False) -> None:
        """Leave this node; for another, or for a new connection to it."""
        self._hang_up = True
        self._lose(reason)
        if is_to_return:
            self._hosts.stay()
            self._phase_due_ms = self._now_ms

    def _lose(self, reason: str) -> None:
        """There is no connection any more."""
        if self._phase is Phase.SHAKING:
            self._snubs += 1
        elif self._phase is Phase.READY and self._now_ms - self._ready_ms >= STEADY_MS:
            self._hosts.succeeded()
        self.trouble = f"{self.endpoint}: {reason}"
        self._phase = Phase.RESTING
        self._phase_due_ms = self._now_ms + self._hosts.wait_ms()
        self._frames = Frames()
        self._dial = None
        self.traffic.break_off(self.trouble)
        if self._closing_due_ms is not None:
            self._end()
        elif self.state is State.CONNECTED:
            self._turn(State.SUSPENDED)

    def _turn(self, state: State) -> None:
        self.state = state
        self._states.append(state)

    def _on_goodbye(self, _zxid: int, _value: None, _error: QuorateError | None) -> None:
        self._end()

    def _end(self) -> None:
        """This client does nothing more."""
        if self._phase is Phase.OVER:
            return
        self._phase = Phase.OVER
        self._hang_up = True
        self._dial = None
        self.traffic.end(self.failure)
        self.watching.end()
        self._turn(State.CLOSED)

    def _take_frame(self, frame: bytes) -> None:
        if frame[4:8] == b"\xff\xff\xff\xff":  # xid -1: an event
            _, _, zxid, _, event_type, _ = _EVENT.unpack_from(frame)
            self.watching.on_event(event_type, Reader(frame, _EVENT.size).string(), zxid)
        else:
            self.traffic.receive(frame)

    # ---- sessions ------------------------------------------------------------------------------

    @property
    def _is_unknown_everywhere(self) -> bool:
        """Whether all nodes have hung up on our handshake for longer than the session can live.

        They do so as long as they have not seen what we have. After this time they never will: the
        service was restored from a backup. Insisting would lock this client out for good.
        """
        is_late = self._now_ms - self._heard_ms >= 2 * self.settings.timeout_ms
        return is_late and self._snubs >= 2 * len(self.settings.endpoints)

    def _shake(self, frame: bytes) -> None:
        """The handshake is answered."""
        timeout_ms, session_id, password = parse_connected(frame)
        self._snubs = 0
        known = self.session.id
        if known and session_id != known:  # refused; or, by some, replaced without a word
            self.session = Session(0, self.settings.timeout_ms)
            self._password = NO_PASSWORD
            self._turn(State.LOST)
            self.traffic.end_session()
        if not session_id:
            reason = "the session is over" if known else "it gives no new session"
            self._drop(reason, is_to_return=known != 0)
            return
        self.session, self._password = Session(session_id, timeout_ms), password
        if self.settings.sasl is None:
            self._restore()
        else:
            self._phase = Phase.PROVING
            nonce = b"%032x" % self._rng.randrange(1 << 128)
            prove(self.settings.sasl, nonce, self.traffic.send, self._on_proof)

    def _on_proof(self, error: QuorateError | None) -> None:
        """The password is accepted, or no node will have us with it."""
        if error is None:
            self._restore()
        else:
            self.failure = error
            self._end()

    def _restore(self) -> None:
        """Say on the new connection what must be said before anything else."""
        self._phase = Phase.READY
        self._ready_ms = self._now_ms
        traffic = self.traffic
        if not traffic.credentials:
            self._turn(State.CONNECTED)
        self._claims = len(traffic.credentials)
        for request in chain(
            claims(traffic.credentials, self._on_claim), watches(self.watching, self._seen_zxid)
        ):
            traffic.send(request)
        traffic.end_doubts(self.trouble)

    def _on_claim(self, _zxid: int, _value: None, error: QuorateError | None) -> None:
        """An identity is accepted, or not; "connected" means that all are."""
        self._claims -= 1
        if error is not None:
            self._on_proof(error)
        elif not self._claims:
            self._turn(State.CONNECTED)
