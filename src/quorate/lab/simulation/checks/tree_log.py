"""Replays the committed log into the reference model, giving each request its expected result.

It sees each batch when it is first applied on any node. It also checks session expiry, for which it
records when each node heard from each session, in that node's running time.

It parses batches (``service/batch.py``) and frame headers but does not use the tree under test.

Invariant: ``model`` is the state after all batches applied anywhere, never behind any node.
"""

from collections import deque
from dataclasses import dataclass
from typing import Any, Final

from quorate.lab.simulation.checks.tree_model import ModelTree, Outcome
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.workloads.tree_sessions import Request
from quorate.protocol.zookeeper import REQUEST_HEADER, ErrorCode
from quorate.replication.state_machine import ApplyContext
from quorate.replication.turn import Channel
from quorate.service.batch import Attach, Expire, Frames, Open, read_runs
from quorate.service.server import CoordinationServer, ServerTurn

TICK_MS: Final = 10
FAST_TICK_MS: Final = 11
"""The length of a tick on the fastest clock."""
HEARD_EVERY_MS: Final = 50
HEARD_MAX: Final = 300
REASON_MS: Final = 15_000
"""Maximum age of a silence that justifies an expiry: above any timeout plus proposal delay."""

_SESSION_BYTES: Final = 8


@dataclass(slots=True, eq=False)
class ModelSession:
    """A living session."""

    password: bytes
    timeout_ms: int
    owner: tuple[int, int, int]


class SessionActivity:
    """When one incarnation heard from each session, and when it led.

    Time is counted in the node's own ticks, so a pause does not count as a client's silence.
    """

    def __init__(self) -> None:
        self.running_ms = self._ticked_ms = 0
        self._heard: dict[int, deque[int]] = {}
        self._attached: dict[int, int] = {}
        self._periods: dict[int, list[tuple[int, int]]] = {}  # epoch -> (from, to); last is open
        self._epoch = 0  # in which it leads now, or 0

    def tick(self, now_ms: int) -> None:
        """Count one tick, by the node's clock if that runs fast: no node can notice its drift."""
        self.running_ms += FAST_TICK_MS if now_ms - self._ticked_ms == FAST_TICK_MS else TICK_MS
        self._ticked_ms = now_ms

    def hear(self, session_id: int) -> None:
        """Record activity of a session."""
        heard = self._heard.get(session_id)
        if heard is None:
            heard = self._heard[session_id] = deque(maxlen=HEARD_MAX)
        if not heard or self.running_ms - heard[-1] >= HEARD_EVERY_MS:
            heard.append(self.running_ms)

    def attach(self, session_id: int) -> None:
        """Restart the silence of a session that was opened or attached."""
        self._attached[session_id] = self.running_ms

    def lead(self, epoch: int) -> None:
        """Record that the node leads in this epoch; 0: it does not lead."""
        if epoch == self._epoch:
            return
        if self._epoch:
            periods = self._periods[self._epoch]
            periods[-1] = (periods[-1][0], self.running_ms)
        if epoch:  # possibly again, after an aborted leadership transfer
            self._periods.setdefault(epoch, []).append((self.running_ms, self.running_ms))
        self._epoch = epoch

    def silence_ms(self, session_id: int, epoch: int) -> int:
        """A session's longest recent silence while leading this epoch; -1 if it did not lead."""
        if epoch not in self._periods:
            return -1
        periods = self._periods[epoch]
        if epoch == self._epoch:
            periods = [*periods[:-1], (periods[-1][0], self.running_ms)]
        return max(self._silence_ms(session_id, begin, end) for begin, end in periods)

    def _silence_ms(self, session_id: int, begin: int, end: int) -> int:
        begin = max(begin, self.running_ms - REASON_MS, self._attached.get(session_id, 0))
        if begin > end:
            return 0
        heard = [at for at in self._heard.get(session_id, ()) if begin <= at <= end]
        gaps = zip([begin, *heard], [*heard, end], strict=True)
        return max(other - one for one, other in gaps)


class ObservedServer:
    """A coordination server wrapper that records session activity.

    It delegates instead of subclassing, because the server may be compiled.

    Args:
        log: receives the records; its ``session_of`` maps connections to sessions.
        arguments: see CoordinationServer.
    """

    def __init__(self, *, log: TreeLog, **arguments: Any) -> None:
        self._server = CoordinationServer(**arguments)
        self._log = log
        self._activity = log.activity[arguments["node_id"], arguments["incarnation"]] = (
            SessionActivity()
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._server, name)

    def tick(self, now_ms: int, wall_ms: int) -> None:
        """Count the node's running time."""
        self._activity.tick(now_ms)
        self._server.tick(now_ms, wall_ms)

    def client_received(self, connection: int, data: bytes, clock_ms: int) -> None:
        """Record activity of the connection's session."""
        self._activity.hear(self._log.session_of.get(connection, 0))
        self._server.client_received(connection, data, clock_ms)

    def peer_received(self, peer: int, channel: int, payload: bytes) -> None:
        """Record the session activity that a peer reports."""
        if channel == Channel.NOTICE:
            for at in range(0, len(payload), _SESSION_BYTES):
                self._activity.hear(int.from_bytes(payload[at : at + _SESSION_BYTES]))
        self._server.peer_received(peer, channel, payload)

    def take(self) -> ServerTurn:
        """Note whether it leads."""
        turn = self._server.take()
        if turn.leadership is not None:
            leads = turn.leadership.established
            self._activity.lead(turn.leadership.epoch if leads else 0)
        return turn


class TreeLog:
    """The reference state after all applied batches.

    Attributes:
        model: the tree as it must be, and as it was.
        sessions: living ones, by id.
        ended: zxid at which a session was closed or expired.
        expired: how many expired.
        session_of: session by connection number; filled in by the session checker.
        activity: session activity by (node, incarnation).
    """

    def __init__(self) -> None:
        self.model = ModelTree()
        self.sessions: dict[int, ModelSession] = {}
        self.ended: dict[int, int] = {}
        self.expired = 0
        self.session_of: dict[int, int] = {}
        self.activity: dict[tuple[int, int], SessionActivity] = {}
        self._asked: dict[tuple[int, int], Request] = {}
        self._commands: dict[tuple[int, int], Request] = {}  # asked for exactly once, by serial

    def ask(self, request: Request) -> None:
        """A client sends a write."""
        self._asked[request.session_id, request.xid] = request
        if request.serial:
            self._commands.setdefault((request.session_id, request.serial), request)

    def take(self, payload: bytes, context: ApplyContext) -> None:
        """Apply the next batch of the log."""
        node, incarnation = context.node, context.incarnation
        for run in read_runs(payload):
            if isinstance(run, Frames):
                self._frames(run, (node, incarnation, run.connection))
            elif isinstance(run, Open):
                owner = (node, incarnation, run.connection)
                session_id = self.model.open_session()
                self.sessions[session_id] = ModelSession(run.password, run.timeout_ms, owner)
                self._attach(session_id)
            elif isinstance(run, Attach):
                session = self.sessions.get(run.session_id)
                if session is not None and session.password == run.password:
                    session.owner = (node, incarnation, run.connection)
                    session.timeout_ms = run.timeout_ms
                    self._attach(run.session_id)
            elif isinstance(run, Expire):
                self._expire(run, context)

    def _attach(self, session_id: int) -> None:
        """Count an attachment as activity on every node, since it is in the log."""
        for activity in self.activity.values():
            activity.attach(session_id)

    def _frames(self, run: Frames, owner: tuple[int, int, int]) -> None:
        frames, at = run.frames, 0
        while at < len(frames):
            length, xid, _ = REQUEST_HEADER.unpack_from(frames, at)
            at += 4 + length
            request = self._asked.get((run.session_id, xid))
            self.only_what_was_asked_is_applied(run.session_id, xid, request)
            assert request is not None
            if request.serial:
                self._command(self._commands[run.session_id, request.serial], owner)
                continue
            self.requests_take_effect_once(request)
            self.refused_requests_take_no_effect(request)
            session = self.sessions.get(run.session_id)
            if session is None:
                request.outcome = Outcome(ErrorCode.SESSION_EXPIRED, self.model.zxid)
            elif session.owner != owner:
                request.outcome = Outcome(ErrorCode.SESSION_MOVED, self.model.zxid)
            else:
                request.outcome = self.model.perform(run.session_id, request.ask)
                if request.ask.verb == "close":
                    self._end(run.session_id)

    def _command(self, request: Request, owner: tuple[int, int, int]) -> None:
        """Apply an exactly-once command; only its first valid copy takes effect."""
        session = self.sessions.get(request.session_id)
        if session is None:
            request.refused = Outcome(ErrorCode.SESSION_EXPIRED, self.model.zxid)
        elif session.owner != owner:
            request.refused = Outcome(ErrorCode.SESSION_MOVED, self.model.zxid)
        elif request.outcome is None:
            request.outcome = self.model.perform(request.session_id, request.ask)

    def _expire(self, run: Expire, context: ApplyContext) -> None:
        for session_id, *holder in run.sessions if run.epoch == context.epoch else ():
            session = self.sessions.get(session_id)
            if session is None or session.owner != tuple(holder):
                continue
            if context.time_ms > run.as_of_ms + session.timeout_ms // 2:
                continue
            proposer = (context.node, context.incarnation)
            self.only_silence_ends_a_session(session_id, proposer, context.epoch)
            self.expired += 1
            self.model.end_session(session_id)
            self._end(session_id)

    def _end(self, session_id: int) -> None:
        del self.sessions[session_id]
        self.ended[session_id] = self.model.zxid

    # ---- properties ----------------------------------------------------------------------------

    @safety("ZAB §II: integrity")
    def only_what_was_asked_is_applied(
        self, session_id: int, xid: int, request: Request | None
    ) -> str | None:
        """Every request in the log was sent by a client."""
        return None if request is not None else f"session {session_id:#x} never sent {xid}"

    @safety("dissertation §6.3")
    def requests_take_effect_once(self, request: Request) -> str | None:
        """A request is in the log at most once, even across reconnects."""
        return None if request.outcome is None else f"{request} is applied a second time"

    @safety("ZooKeeper's THROTTLEDOP: not executed at all")
    def refused_requests_take_no_effect(self, request: Request) -> str | None:
        """A request refused for a full disk never enters the log."""
        reply = request.reply
        if reply is None or reply.error != ErrorCode.THROTTLED_OP:
            return None
        return f"{request} was refused, and is applied"

    @safety("ZooKeeper §2.2; faults: clock jump, pause")
    def only_silence_ends_a_session(
        self, session_id: int, proposer: tuple[int, int], epoch: int
    ) -> str | None:
        """A session expires only if the current leader heard nothing from it for a full timeout.

        Measured in that node's running time, despite clock faults and pauses. A deposed leader's
        proposal must have no effect, even if it reaches the log.
        """
        timeout_ms = self.sessions[session_id].timeout_ms
        silence_ms = self.activity[proposer].silence_ms(session_id, epoch)
        if silence_ms >= timeout_ms:
            return None
        what = f"session {session_id:#x} with a timeout of {timeout_ms} ms expires"
        if silence_ms < 0:
            return f"{what}; node {proposer[0]}, which proposed it, does not lead epoch {epoch}"
        return (
            f"{what}; node {proposer[0]}, which proposed it, had not heard from it for "
            f"{silence_ms} ms"
        )
