"""A client's connection to a node of a group, where requests may wait for a prepared transaction.

A read of an exclusively locked path waits here, since the transaction may have been committed at
its home already. It holds back the connection's later writes. A parked write stays in ``pending``
until it is applied. Pings overtake both, or the client would give up on the node.

``begin_apply`` cannot let a read wait once a later write is in the log. So a write is admitted only
when the reads ahead of it have their read barriers and meet no lock. A lock that such a read meets
afterwards is of a transaction that was prepared after its barrier (docs/reference/reads.md).

Invariant: a client with a parked write or a waiting read is in ``LockWaits.clients``.
"""

from typing import Final

from quorate.protocol.connection import FrameKind
from quorate.protocol.groups import TransactionId
from quorate.protocol.integers import header_at
from quorate.protocol.shards import Scope
from quorate.protocol.zookeeper import OpCode
from quorate.service.client import LOGGED, Client, Due, RequestHandler
from quorate.tree.tree import Tree

# A constant is quicker than an enum member, and every request uses these.
_READ: Final = FrameKind.READ

PING_DELAY_MS: Final = 50
"""How often the queues of waiting clients are searched for pings."""


class LockWaits:
    """The clients of one node that wait for a lock, or whose writes wait for a runner.

    Attributes:
        clients: by connection; some may have ended, or wait no longer.
    """

    def __init__(self, tree: Tree) -> None:
        self.clients: dict[int, Client] = {}
        self._tree = tree
        self._state = tree.state
        self._pings_due_ms = 0

    @property
    def has_locks(self) -> bool:
        """Whether any read could have to wait."""
        group = self._state.group
        return group is not None and bool(group.locks)

    def add(self, clients: dict[int, Client]) -> None:
        """The held writes of these clients may wait for a lock, so their pings must overtake."""
        if self.has_locks:
            for number, client in clients.items():
                if isinstance(client, GroupClient) and client.session is not None:
                    self.clients[number] = client

    def meets_lock(self, client: GroupClient, frame: bytes) -> bool:
        """Whether this read must wait. A read-only session accepts stale data."""
        session = client.session
        if session is None or client.is_read_only or not self._tree.must_wait(session, frame):
            return False
        self.clients[client.number] = client
        return True

    def keeps_waiting(self, client: GroupClient, frame: bytes) -> bool:
        """Whether the read at the head of ``pending`` waits.

        Transactions that are prepared meanwhile must not starve it, so it is ordered before them.
        A multiRead cannot be: one of its parts may show a write that followed their commit.
        """
        group = self._state.group
        if group is None or not self.meets_lock(client, frame):
            return False
        prepared = group.ledger.prepared
        if not client.awaited or header_at(frame, 0)[2] == OpCode.MULTI_READ:
            client.awaited = list(prepared)
        while client.awaited and client.awaited[-1] not in prepared:
            client.awaited.pop()
        return bool(client.awaited)

    def wake_reads(self, handler: RequestHandler) -> None:
        """Locks were released: try the waiting reads again."""
        for client in list(self.clients.values()):
            if not client.is_parked:
                del self.clients[client.number]
                client.advance(handler)

    def answer_pings(self, handler: RequestHandler) -> None:
        """Let pings overtake; call on each tick."""
        if handler.now_ms < self._pings_due_ms:
            return
        self._pings_due_ms = handler.now_ms + PING_DELAY_MS
        for client in list(self.clients.values()):
            if client.ended:
                del self.clients[client.number]
            elif not client.full:
                client.answer_pings(handler)
                client.advance(handler)


class GroupClient(Client):
    """See the module. Call ``join`` first.

    Attributes:
        has_layout: it has negotiated, and so is told of every new map.
        scope: that of the last layout that it was told.
        awaited: what was prepared when the read at the head of ``pending`` began to wait.
    """

    __slots__ = ("_waits", "awaited", "has_layout", "scope")

    def join(self, waits: LockWaits) -> None:
        """Set what a plain ``Client`` does not have."""
        self._waits = waits
        self.has_layout = False
        self.scope: Scope | None = None
        self.awaited: list[TransactionId] = []

    @property
    def is_idle(self) -> bool:
        """Whether a read can be answered on arrival, without a look at its path."""
        is_busy = self.outstanding_bytes > 0 or self.full or self._work.left <= 0
        return not is_busy and self.session is not None and not self._waits.has_locks

    def ends_with_a_barrier(self) -> bool:
        """Never: a later write must wait until the reads ahead of it can see all locks."""
        return False

    def advance(self, handler: RequestHandler) -> None:
        """As a plain client, but stop at a read that waits."""
        while self.pending and (self.awaited or self._waits.has_locks):
            due, kind, frames, token = self.pending[0]
            if due is Due.APPLY or self.full or self._barriers.is_waiting(token):
                break
            if self._work.left <= 0 and self._puts_off(due, kind, frames):
                return  # before the next check, or ``awaited`` would begin again in each turn
            if kind is _READ and self._waits.keeps_waiting(self, frames):
                return
            self._answer_head(handler)
        super().advance(handler)

    def _admit(self, kind: FrameKind, frames: bytes, handler: RequestHandler) -> bool:
        if kind is _READ:
            is_next = not (self.pending or self.full or self.needs_barrier(frames))
            if is_next and self._waits.keeps_waiting(self, frames):
                self.pending.append((Due.ANSWER, kind, frames, 0))
                self.reads += 1
                return True
        elif self.reads and kind in LOGGED and self.has_read_that_may_wait():
            return False
        return super()._admit(kind, frames, handler)

    def _answer_head(self, handler: RequestHandler) -> None:
        self.awaited = []
        super()._answer_head(handler)

    def holds_writes(self) -> bool:
        """As a plain client, and also behind a read that may wait."""
        return super().holds_writes() or (self.reads > 0 and self.has_read_that_may_wait())

    def has_read_that_may_wait(self) -> bool:
        """Whether a write must be held for one of the reads in ``pending``."""
        if self.is_fresh and self._barriers.is_waiting(self.read_token):
            return True
        return self._waits.has_locks and any(
            kind is _READ and self._waits.meets_lock(self, frames)
            for _due, kind, frames, _token in self.pending
        )
