"""One hold on a partition: its activations, their commits, and the handover.

Invariants:
    * every write is a transaction that checks the hold's znode
    * after a write with an unknown outcome, the hold is released. The release follows the write in
      the log, so the next holder reads what has become of it
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from quorate.actors.core.activation import Activation
from quorate.actors.core.agenda import Agenda
from quorate.actors.core.code import Code
from quorate.actors.core.turn import Job, Turn
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.wire import Ask, Reply, Status
from quorate.client.core.contender import ContenderCore
from quorate.client.core.participant import TRANSIENT, Stage
from quorate.client.core.requests import Multi, Request
from quorate.client.errors import ClientClosed, SessionExpired
from quorate.errors import DidNotHappen, QuorateError, UsageError
from quorate.protocol.actor_layout import Actor, folder_of, partition_of

if TYPE_CHECKING:
    from quorate.actors.core.peer import Peer
    from quorate.actors.core.worker import WorkerCore

QUEUE_MAX: Final = 1_000
SLOW_MS: Final = 100
JOINS_MS: Final = 200
GRACE_MS: Final = 2_000
"""The least time for cancelled methods to end, and for ``__aexit__``."""
_POLL_MS: Final = 5


class Partition:
    """From the wish for a lock to its release.

    Attributes:
        active: by key.
        turns: the methods that are running.
        is_serving: it holds, has read its folders, and has not given up.
        is_closing: it takes no new commands.
        has_joined: other workers may have written its records, and this one's node may lag.
        has_doubted: a late commit may still name a record's version, so no record is deleted.
    """

    def __init__(self, worker: WorkerCore, code: Code, number: int) -> None:
        self.worker, self.code, self.number = worker, code, number
        self.host, self.store = worker.host, worker.store
        path, note = folder_of(code.name, number, "lock"), worker.address.encode()
        self.hold = ContenderCore(path, root=self.host.root, note=note, acl=self.store.acl)
        self.hold.observers.append(lambda: self._later(self._observe))
        self.fibers = Fibers(self.give_up)
        self.agenda = Agenda(self)
        self.active: dict[str, Activation] = {}
        self.turns: dict[Turn, None] = {}
        self.is_serving = self.is_closing = self.has_joined = self.has_doubted = False
        self._has_begun = self._is_draining = False
        self._takes_joins = True
        self._guard: list[Request[Any]] = []
        self._partitions = self.store.prepared.get(code.name, worker.settings.partitions)
        self._due_ms = 0  # of the drain

    def __str__(self) -> str:
        return f"partition {self.number} of {self.code.name}"

    @property
    def is_sure(self) -> bool:
        """Whether no other worker can have the partition."""
        return self.hold.is_sure(self.host.now_ms())

    def _later(self, call: Callable[[], None]) -> None:
        self.host.later(0, call)

    def _observe(self) -> None:
        hold = self.hold
        if hold.stage in (Stage.LEAVING, Stage.OUT):
            if hold.lost and not self.fibers.is_stopped:
                self.worker.counts["holds_lost"] += 1
            self.give_up(hold.error)
        elif hold.stage is Stage.HOLDING and not self._has_begun:
            self._has_begun = True
            self.worker.counts["partitions_taken"] += 1
            self.fibers.advance(self._begin())

    def _begin(self) -> Steps[None]:
        yield from self.agenda.read()
        self.is_serving = True
        yield from self.agenda.follow()

    # ---- calls ---------------------------------------------------------------------------------

    def serves(self, fence: int) -> bool:
        """Whether a call for this hold is meant for it, and can be taken."""
        return self.is_serving and fence == self.hold.fence

    def on_ask(self, ask: Ask, peer: Peer) -> None:
        """Queue a call, or refuse it."""
        found = self.active.get(ask.actor.key)
        if (status := self._objection(ask, found)) is not None:
            peer.reply(Reply(ask.xid, status))
        else:
            (found or self.activation(ask.actor.key)).on_call(Job.of_call(ask, peer, self.worker))

    def _objection(self, ask: Ask, found: Activation | None) -> Status | None:
        if ask.joint is not None and found is not None and found.joins.is_within(ask.joint):
            return None
        # A command that a drain waits for may itself wait for a query or a joined command.
        if self.is_closing and not ask.is_query:
            if ask.joint is None:
                return Status.MOVED
            if not self._takes_joins:
                return Status.CONFLICT
        if found is None:
            if partition_of(ask.actor.key, self._partitions) != self.number:
                return Status.MOVED  # or the key would have a second actor
            return None if self.worker.has_room() else Status.BUSY
        return Status.BUSY if found.queued(ask) >= QUEUE_MAX else None

    def activation(self, key: str) -> Activation:
        """The activation of a key, which begins if need be."""
        if key not in self.active:
            self.active[key] = Activation(self, Actor(self.code.name, self.number, key))
        return self.active[key]

    def guard(self) -> list[Request[Any]]:
        """The first part of every write."""
        self._guard = self._guard or [self.hold.guard()]
        return self._guard

    def commit(self, parts: Sequence[Request[Any]]) -> Steps[QuorateError | None]:
        """Write under the hold; return the error if nothing was written and the hold lasts."""
        multi = Multi([*self.guard(), *parts], first=-1)
        multi.is_bound = True
        error = yield self.store.send(multi)
        if not isinstance(error, QuorateError):
            return None
        is_over = isinstance(error, (SessionExpired, ClientClosed))
        is_over |= getattr(error, "path", "") == self.hold.path
        if is_over or not isinstance(error, (DidNotHappen, UsageError)):
            raise error
        return error

    # ---- the end -------------------------------------------------------------------------------

    def drain(self) -> None:
        """Hand the partition over, within ``drain_ms``."""
        if not self.is_serving:
            self.give_up()
        elif not self._is_draining:
            self._is_draining = True
            self._due_ms = self.host.now_ms() + self.worker.settings.drain_ms
            self.fibers.advance(self._drain())

    def _drain(self) -> Steps[None]:
        """Serve on while a slow command runs; then take nothing new, and finish the rest."""
        now_ms, active = self.host.now_ms, self.active.values()
        half_ms = self._due_ms - self.worker.settings.drain_ms // 2
        while now_ms() < half_ms and any(it.began_ms < now_ms() - SLOW_MS for it in self.turns):
            yield from self._poll()
        self.is_closing = True
        self.host.later(JOINS_MS, lambda: setattr(self, "_takes_joins", False))
        busy = [each for each in active if each.is_working]
        while busy and now_ms() < self._due_ms:
            yield from self._poll()
            busy = [it for it in busy if it.is_working] or [it for it in active if it.is_working]
        self.is_serving = False
        # A job that the drain cuts short has not ended its process.
        if marks := [part for each in busy for part in each.trials.acquittal()]:
            yield from self.commit(marks)
        self.give_up()

    def _poll(self) -> Steps[None]:
        for turn in list(self.turns):
            turn.give_way()
        yield self.store.sleep(_POLL_MS)

    def give_up(self, error: Exception | None = None) -> None:
        """Cancel what is running, and release the lock; idempotent."""
        if self.fibers.is_stopped:
            return
        self.fibers.is_stopped = self.is_closing = True
        self.is_serving = False
        is_usual = error is None or isinstance(error, (*TRANSIENT, ClientClosed))
        if not is_usual and getattr(error, "path", "") != self.hold.path:
            is_bug = not isinstance(error, QuorateError)
            self.host.report(f"{self} is released: {error}", error if is_bug else None)
        self.agenda.close()
        for activation in self.active.values():
            activation.abandon()
        for turn in list(self.turns):
            turn.cancel()
        if not self._is_draining:
            self.host.leave(self.hold)
        Fibers(self.worker.fail).advance(self._release(10 if is_usual else 1_000))

    def _release(self, pause_ms: int) -> Steps[None]:
        """After a drain, the next activations begin only when these have ended."""
        yield self.store.sleep(0)
        yield from self._let_turns_end()
        for activation in self.active.values():
            activation.end()
        yield from self._let_turns_end()
        for turn in list(self.turns):
            turn.cancel()
        self.active.clear()
        self.host.leave(self.hold)
        due_ms = self.host.now_ms() + GRACE_MS
        while self.hold.stage is not Stage.OUT and self.host.now_ms() < due_ms:
            yield self.store.sleep(_POLL_MS)
        self.worker.on_released(self, pause_ms)

    def _let_turns_end(self) -> Steps[None]:
        due_ms = max(self._due_ms, self.host.now_ms() + GRACE_MS)
        while self.turns and self.host.now_ms() < due_ms:
            yield self.store.sleep(_POLL_MS)
