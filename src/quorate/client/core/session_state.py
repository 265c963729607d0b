"""What the parts of a session may know about it: the time, its identity and its connection state.

``SessionCore`` extends ``SessionState`` and changes it. Participants and the other parts get the
session under this type, so they can read these facts but cannot reach each other through it. A base
class, unlike a member object, adds no attribute lookup to the request path.
"""

from typing import Protocol

from quorate.client.core.frames import Frames
from quorate.client.core.host_selector import Rng
from quorate.client.core.lease import Lease
from quorate.client.core.traffic import SendHooks
from quorate.client.values import Session, State
from quorate.errors import QuorateError
from quorate.protocol.extensions import is_own_session
from quorate.protocol.shards import Layout


class RouterHooks(SendHooks, Protocol):
    """What a session reports to its router. ``groups/siblings.py`` documents the members."""

    group: int
    opened_ms: int

    def touch(self) -> None: ...
    def report_loss(self) -> None: ...
    def receive(self, frames: Frames, chunk: bytes) -> list[bytes]: ...
    def examine(self, layout: Layout | None) -> str: ...
    def on_layout(self, layout: Layout) -> None: ...


class SessionState:
    """The facts about one session that its parts and the recipes read.

    Attributes:
        now_ms: the latest time that the driver or the router has reported, on a monotonic clock.
        rng: for host order, backoff jitter, SASL nonces and the names of participants' znodes.
        state: the connection state that callers see.
        session: the id and the granted timeout; the id is 0 while there is no session.
        password: the session's password; without a session, a constant that announces this client.
        lease: until when the session is certain to live.
        is_closing: the client is closed or about to be.
        last_failure: why the last connection failed, for error messages.
        failure: the fatal error that closed the client.
        refusal: why the nodes refuse the client, from that verdict until the next attempt.
        grants_locks: the current or latest node does (``protocol/lock_grants.py``).
        layout: the shard map and addresses that the node has sent; None on a single cluster.
        sibling: reports to the router, which has the client's other sessions; None without one.
    """

    def __init__(self, timeout_ms: int, initial_password: bytes, rng: Rng, now_ms: int) -> None:
        self.now_ms = now_ms
        self.rng = rng
        self.state = State.SUSPENDED
        self.session = Session(0, timeout_ms)
        self.password = self._initial_password = initial_password
        self.lease = Lease()
        self.is_closing = self.grants_locks = False
        self.last_failure = "no node has answered yet"
        self.failure: QuorateError | None = None
        self.refusal: QuorateError | None = None
        self.layout: Layout | None = None
        self.sibling: RouterHooks | None = None
        self._heard_ms = now_ms  # when bytes last arrived
        self._work_due_ms: int | None = None  # while closing: the deadline for work under holds

    def copy_at(self, now_ms: int) -> SessionState:
        """What a contender reads of an open session, with a clock of its own (``rehearsal.py``)."""
        state = SessionState(0, self._initial_password, self.rng, now_ms)
        state.session, state.password, state.lease = self.session, self.password, self.lease
        state.layout, state.sibling = self.layout, self.sibling
        state.grants_locks = self.grants_locks
        return state

    @property
    def group(self) -> int:
        """The number of the group that this session connects to; 0 without a router."""
        return 0 if self.sibling is None else self.sibling.group

    @property
    def is_own(self) -> bool:
        """Whether the service is known to have quorate's extensions."""
        return is_own_session(self.password)

    @property
    def is_foreign(self) -> bool:
        """Whether the service is known to lack quorate's extensions, as ZooKeeper does."""
        return self.password != self._initial_password and not is_own_session(self.password)

    def state_at(self, now_ms: int) -> State:
        """The state that callers see, correct even if a pause of the process delays ``tick``."""
        if self._work_due_ms is not None:
            return State.CLOSED
        is_stale = now_ms - self._heard_ms >= self.session.timeout_ms
        return State.SUSPENDED if is_stale and self.state is State.CONNECTED else self.state
