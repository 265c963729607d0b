"""Keeps a holder's znode while a write that it guards may take effect in another group.

    pin at the lock's group  ->  the plain write, in its main session  ->  finish the pin

A *pin* is a prepared check of the holder's znode, so neither a delete nor the end of a session can
remove that. Its id has a negative number, and names the session of the write. If the client does
not finish it, a supervisor does, but only once that session has ended or has given the pin up
(``tree/groups/commit.py``). Writes that are made together share a pin.

Invariants:
    * a write is submitted only while its pins are prepared, and only to the session that they name
    * a pin ends only after its writes are answered, or a later write of their session is
"""

from itertools import count
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.groups import messages
from quorate.client.core.groups.commit import FINISH_WAIT_MS
from quorate.client.core.groups.messages import Applied, Rejected
from quorate.client.core.groups.procedure import (
    Await,
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    Signal,
)
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import RETRY_MS, Stage, Steps
from quorate.client.core.requests import SYNC_PATH, Request
from quorate.client.core.session import SessionCore, session_of
from quorate.client.errors import ClientClosed, NoAuth, NoNode, error_of
from quorate.client.values import State
from quorate.errors import OutcomeUnknown, QuorateError
from quorate.protocol.groups import TransactionId

SHARING_MS: Final = 200
"""How long further writes may join a pin. A move of the lock waits for its end."""


class Pin:
    """One prepared check of a holder's znode, for writes in the session ``core``.

    Attributes:
        txn: its id, once it is prepared and until it begins to end.
        error: why it cannot be prepared.
        writes: those that wait for it, or for their answer.
        blocked: commands that an object has blocked.
        is_in_doubt: a write has left without its answer.
    """

    def __init__(self, holder: ContenderCore, core: SessionCore) -> None:
        self.holder, self.core = holder, core
        self.txn: TransactionId | None = None
        self.error: QuorateError | None = None
        self.writes: set[Request[Any]] = set()
        self.blocked: list[Request[Any]] = []
        self.is_in_doubt = self.is_ending = False
        self.prepared_ms = 0
        self.idle = Signal()

    @property
    def is_stale(self) -> bool:
        """Whether no write may be submitted under it any more."""
        return self.is_ending or (self.txn is not None and self.txn.session != self.core.session.id)

    def serves(self, core: SessionCore) -> bool:
        """Whether its writes may still be submitted to this session."""
        return self.core is core and not self.is_stale

    def leave(self, write: Request[Any], *, is_answered: bool, is_blocked: bool = False) -> None:
        """Take note that a write is over for its caller."""
        self.writes.discard(write)
        self.is_in_doubt |= not is_answered and write.sendings > 0
        if is_blocked:
            self.blocked.append(write)
        if not self.writes:
            self.idle.set()

    def has_blocked_command(self) -> bool:
        """Whether a command still waits in its object, under a hold that is not released."""
        return any(
            each in self.holder.writes and each.guard and self.holder not in each.guard.released()
            for each in self.blocked
        )

    def outlast(self) -> Steps[None]:
        """For ``ContenderCore.writes``: a release would wait at the node, and stall its session."""
        while self in self.holder.writes:
            yield None


class Pins:
    """The pins of one client."""

    def __init__(self, context: Context, sessions: Sessions) -> None:
        self._context, self._sessions = context, sessions
        self._latest: dict[tuple[ContenderCore, SessionCore], Pin] = {}
        self._numbers = count(-(1 << 62))

    def join(self, holder: ContenderCore, core: SessionCore, write: Request[Any]) -> Pin:
        """Return a pin for a write in this session; it may not be prepared yet."""
        pin = self._latest.get((holder, core))
        is_old = pin and pin.txn and self._context.now_ms >= pin.prepared_ms + SHARING_MS
        if pin is not None and not (is_old or pin.is_stale):
            pin.writes.add(write)
            return pin
        pin = self._latest[holder, core] = Pin(holder, core)
        pin.writes.add(write)
        holder.writes[pin] = pin.outlast
        core.expect_participants()  # so that a killed process's session ends soon here too
        self._context.spawn(self._run(pin))
        return pin

    def _on_change(self) -> None:
        """A pin is prepared or has failed, so the writes that wait for it can go on."""
        self._sessions.needs_release = True
        self._sessions.main(self._sessions.entry_group)  # so that the router's turn goes on

    def _run(self, pin: Pin) -> Procedure[None]:
        holder, context = pin.holder, self._context
        yield []
        while pin.writes and not (pin.is_ending or holder.lost or context.is_closing):
            if not (yield from self._try(pin)):
                yield Pause(RETRY_MS)
        pin.is_ending = True
        if context.is_closing:
            pin.error = ClientClosed("the client was closed")
        self._on_change()
        if self._latest.get((holder, pin.core)) is pin:
            del self._latest[holder, pin.core]
        del holder.writes[pin]
        if holder.stage is Stage.LEAVING:
            holder.scheduler.wake(holder)
            self._sessions.touched[session_of(holder)] = None

    def _try(self, pin: Pin) -> Procedure[bool]:
        """Prepare the pin, and keep it for its writes; return False if that should be repeated."""
        context, core, holder = self._context, pin.core, pin.holder
        if core.state is not State.CONNECTED:  # a group that is down must not keep the lock
            sync = requests.sync(SYNC_PATH, "/")
            sync.due_ms = context.now_ms + FINISH_WAIT_MS
            yield [Send(core.group, Role.MAIN, sync)]
        group = context.shards.owner_of(holder.wire_parent)
        if group == core.group or not self._is_connected(core):
            return False
        txn = TransactionId(core.group, core.session.id, next(self._numbers))
        prepare = messages.prepare(txn, [holder.guard()], context.now_ms + FINISH_WAIT_MS)
        (answer,) = yield [Send(group, Role.COMMIT, prepare)]
        if isinstance(answer, Applied):
            yield from self._keep(pin, txn)
        elif isinstance(answer, (Rejected, NoAuth)):
            self._refuse(pin, answer)
        if isinstance(answer, (Applied, OutcomeUnknown)):
            yield from self._end(pin, txn, group)
        return pin.is_ending

    @staticmethod
    def _is_connected(core: SessionCore) -> bool:
        return core.state is State.CONNECTED

    def _refuse(self, pin: Pin, answer: Rejected | NoAuth) -> None:
        holder, pin.is_ending = pin.holder, True
        error = (
            answer if isinstance(answer, NoAuth) else error_of(answer.code, "check", holder.path)
        )
        if isinstance(error, NoNode):
            holder.is_refuted_by(error)
            self._sessions.touched[session_of(holder)] = None
        pin.error = error

    def _keep(self, pin: Pin, txn: TransactionId) -> Procedure[None]:
        context = self._context
        pin.txn, pin.prepared_ms = txn, context.now_ms
        self._on_change()
        while not context.is_closing and (pin.writes or pin.has_blocked_command()):
            pin.idle = Signal()
            yield Await(pin.idle, None if pin.writes else context.now_ms + RETRY_MS)
        pin.is_in_doubt |= bool(pin.writes or pin.blocked)  # a withdrawal may be on its way
        pin.is_ending = True

    def _end(self, pin: Pin, txn: TransactionId, group: int) -> Procedure[None]:
        """Finish the pin. While that fails, allow a supervisor to do so."""
        context = self._context
        while pin.is_in_doubt and not (yield from self._give_up(pin, txn)):
            if context.is_closing:
                return
        while True:
            finish = messages.finish(txn, (), context.now_ms + FINISH_WAIT_MS, commit=False)
            (answer,) = yield [Send(group, Role.COMMIT, finish)]
            if not isinstance(answer, QuorateError) or context.is_closing:
                return
            # The writes' group remembers only so many pins, so this goes on until the pin is gone.
            if (yield from self._give_up(pin, txn)):
                yield Pause(RETRY_MS)

    def _give_up(self, pin: Pin, txn: TransactionId) -> Procedure[bool]:
        """Tell the writes' group, behind them; return whether none of them can take effect now."""
        if pin.core.session.id != txn.session:
            return True
        request = messages.outcome(txn, self._context.now_ms + FINISH_WAIT_MS)
        (answer,) = yield [Send(txn.home, Role.MAIN, request)]
        if not isinstance(answer, QuorateError) or isinstance(answer, NoAuth):  # of an old node
            return True
        yield Pause(RETRY_MS)
        return False
