"""One partition in one worker: admits calls, activates actors, and hands the partition over."""

from collections.abc import Callable
from typing import Final

from quorate.actors.core.activation import Activation
from quorate.actors.core.code import Code
from quorate.actors.core.crash_marks import SuspectQueue
from quorate.actors.core.deadlocks import BREAK, WAITS, Vertex
from quorate.actors.core.hold import Hold, Phase
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import SuspendedRuns
from quorate.actors.core.pool import ActivationPool
from quorate.actors.core.wakeups import WakeupSchedule
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.wire import Behind, Over, Status
from quorate.client.core.recipes.participant import TRANSIENT, Stage
from quorate.client.errors import ClientClosed
from quorate.errors import QuorateError
from quorate.objects.wire import RESULT
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import Actor, partition_of

QUEUE_MAX: Final = 1_000
SLOW_MS: Final = 100
JOINS_MS: Final = 200  # how long a closing partition lets its actors join new transactions
GRACE_MS: Final = 2_000
"""A release allows at least this long for cancelled methods to end, and again for ``__aexit__``."""
_POLL_MS: Final = 5


class Partition:
    """A share of a class's actors, from the worker's request for its lock to the lock's release.

    ``on_released`` is given the pause, in ms, after which the worker may request the lock again.
    """

    def __init__(
        self,
        code: Code,
        make_hold: Callable[[Callable[[Exception], None], Callable[[], None]], Hold],
        pool: ActivationPool,
        suspects: SuspectQueue,
        on_released: Callable[[int], None],
        on_bug: Callable[[Exception], None],
    ) -> None:
        hold = self._hold = make_hold(self.give_up, self._renew)
        self.code, self.number, self.lock = code, hold.place[1], hold.lock
        self.host, self._store, settings = hold.host, hold.store, hold.settings
        self.address, self._drain_ms = settings.address, settings.drain_ms
        self._pool, self._suspects = pool, suspects
        self._callbacks = pool.announce_call, self._on_ended  # bound once, for all activations
        self._on_released, self._on_bug = on_released, on_bug
        self.lock.observers.append(self._on_lock_changed)
        self.active: dict[str, Activation] = {}
        self.wakeups = WakeupSchedule(
            self._hold, self.active, pool.make_room, self._wake, self._on_message_deleted
        )
        self._timeouts = SuspendedRuns(self.host, settings.call_timeout_ms)
        self._suspended = self._timeouts.runs
        self._has_begun, self._takes_joins = False, True
        self._partitions = self._store.prepared.get(code.name, settings.partitions)
        self._due_ms = 0  # the deadline of the drain

    def __str__(self) -> str:
        return f"partition {self.number} of {self.code.name}"

    @property
    def is_serving(self) -> bool:
        """Whether the worker holds the partition's lock and accepts calls, or at least queries."""
        return self._hold.is_serving

    def _on_lock_changed(self) -> None:
        self.host.later(0, self._follow_lock)

    def _follow_lock(self) -> None:
        lock = self.lock
        if lock.stage in (Stage.LEAVING, Stage.OUT):
            if lock.lost and self._hold.phase is not Phase.RELEASING:
                self._hold.counts["holds_lost"] += 1
            self.give_up(lock.error)
        elif lock.stage is Stage.HOLDING and not self._has_begun:
            self._has_begun = True
            self._hold.counts["partitions_taken"] += 1
            self._hold.fibers.advance(self._serve())

    def _serve(self) -> Steps[None]:
        yield from self.wakeups.read()
        self._hold.advance_to(Phase.SERVING)
        if not self.code.has_fields:  # their records go when they leave memory, not with a worker
            yield from self.wakeups.wake_stored()
        yield from self.wakeups.follow()

    # ---- calls ---------------------------------------------------------------------------------

    def serves(self, fence: int) -> bool:
        """Whether the partition accepts calls, and ``fence`` is the fencing token of its lock."""
        return self._hold.is_serving and fence == self.lock.fence

    def on_call(self, key: str, job: Job) -> None:
        """Pass a call to the actor ``key``, which is activated if need be; or refuse the call."""
        if job.is_query and job.asked.startswith((WAITS, BREAK)):
            job.reply(Status.DONE, RESULT + records.encode(self._on_search(key, job.asked)))
        elif (status := self._refusal_of(key, job)) is not None:
            job.reply(status)
        else:
            self._activate(key).on_call(job)

    def on_news(self, news: Over | Behind) -> None:
        """Pass a transaction's outcome, or a deadlock probe, to its actor if that is active."""
        if (activation := self.active.get(news.actor.key)) is not None:
            if isinstance(news, Over):
                activation.joins.on_over(news)
            else:
                activation.joins.on_behind(news)

    def _on_search(self, key: str, asked: bytes) -> list[Vertex]:
        """Answer a search for deadlocks with the jobs for which a job waits; or break a cycle."""
        body, found = asked.partition(b" ")[2], self.active.get(key)
        if found is not None and asked.startswith(BREAK):
            if victim := records.decode(body, tuple[Vertex, str]):
                found.break_cycle(*victim)
        elif found is not None and (vertex := records.decode(body, Vertex)):
            runs = [it for it in self._suspended if (it.actor.key, it.job.id) == (key, vertex.job)]
            asks = [call.ask for run in runs for call in run.pending_calls()]
            return [Vertex(ask.actor, ask.id) for ask in asks] or found.blockers_of(vertex)
        return []

    def _refusal_of(self, key: str, job: Job) -> Status | None:
        found = self.active.get(key)
        if job.joint is not None and found is not None and found.joins.is_held_by(job.joint):
            return None
        # A command that a drain waits for may itself wait for a query or a joined call.
        if self._hold.is_closing and (job.is_joined or not job.is_query):
            if job.joint is None:
                return Status.MOVED
            if not self._takes_joins:
                return Status.CONFLICT
        if found is None:
            if partition_of(key, self._partitions) != self.number:
                return Status.MOVED  # or the key would have a second actor
            return None if self._pool.make_room() else Status.BUSY
        return Status.BUSY if found.queue_length(job) >= QUEUE_MAX else None

    def _activate(self, key: str) -> Activation:
        """Return the activation of ``key``, created if need be, and mark it as recently used."""
        if (found := self.active.get(key)) is None:
            assert self._hold.is_serving, "only the holder of the lock activates actors"
            found = self.active[key] = Activation(
                Actor(self.code.name, self.number, key),
                self.code,
                self._hold,
                self.wakeups,
                self._suspects,
                self._timeouts,
                *self._callbacks,
            )
        self._pool.touch(found)
        return found

    def _wake(self, key: str) -> None:
        self._activate(key).wake()

    def _on_message_deleted(self, key: str, name: str) -> None:
        if key in self.active:
            self.active[key].backlog.drop(name)

    def _on_ended(self, actor: Actor) -> None:
        del self.active[actor.key]
        self._pool.remove(actor)

    # ---- the end -------------------------------------------------------------------------------

    def drain(self) -> None:
        """Begin a graceful handover: let commands finish, for up to ``drain_ms``; then unlock."""
        if not self.is_serving:
            self.give_up()
        elif self._hold.phase is Phase.SERVING:
            self._hold.advance_to(Phase.DRAINING)
            self._due_ms = self.host.now_ms() + self._drain_ms
            self._hold.fibers.advance(self._drain())

    def _renew(self) -> None:
        self.host.later(0, lambda: self.drain() if self._hold.phase is Phase.SERVING else None)

    def _drain(self) -> Steps[None]:
        """Keep serving while a slow command runs; then refuse new commands, and finish the rest."""
        now_ms, active, runs = self.host.now_ms, self.active.values(), self._suspended
        half_ms = self._due_ms - self._drain_ms // 2
        while now_ms() < half_ms and any(it.began_ms < now_ms() - SLOW_MS for it in runs):
            yield from self._poll()
        self._hold.advance_to(Phase.CLOSING)
        self.host.later(JOINS_MS, lambda: setattr(self, "_takes_joins", False))
        for each in [each for each in active if each.is_unseen]:  # the next holder could not tell
            each.deactivate_if_idle()
        busy = [each for each in active if each.is_working]
        while busy and now_ms() < self._due_ms:
            yield from self._poll()
            busy = [it for it in busy if it.is_working] or [it for it in active if it.is_working]
        self._hold.advance_to(Phase.DRAINED)
        # A job that the drain cuts short must not be blamed for a crash.
        if marks := [part for each in busy for part in each.mark.deletion()]:
            yield from self._hold.commit(marks)
        self.give_up()

    def _poll(self) -> Steps[None]:
        for run in list(self._suspended):
            run.restart_if_callee_is_unserved()
        yield self._store.sleep(_POLL_MS)

    def give_up(self, error: Exception | None = None) -> None:
        """Stop serving at once: cancel the running methods, and release the lock; idempotent."""
        if self._hold.phase is Phase.RELEASING:
            return
        was_draining = self._hold.phase >= Phase.DRAINING
        self._hold.advance_to(Phase.RELEASING)
        is_usual = error is None or isinstance(error, (*TRANSIENT, ClientClosed))
        if not is_usual and getattr(error, "path", "") != self.lock.path:
            is_bug = not isinstance(error, QuorateError)
            self.host.report(f"{self} is released: {error}", error if is_bug else None)
        self.wakeups.close()
        for activation in self.active.values():
            activation.abandon()
            self._pool.remove(activation.actor)
        for run in list(self._suspended):
            run.cancel()
        if not was_draining:
            self.host.leave(self.lock)
        Fibers(self._on_bug).advance(self._release(10 if is_usual else 1_000))

    def _release(self, pause_ms: int) -> Steps[None]:
        """Run each ``__aexit__``. A drain unlocks only then, so that no activations overlap."""
        yield self._store.sleep(0)
        yield from self._wait_for_methods()
        for activation in self.active.values():
            activation.end()
        yield from self._wait_for_methods()
        for run in list(self._suspended):
            run.cancel()
        for activation in self.active.values():
            activation.close()
        self.active.clear()
        self.host.leave(self.lock)
        due_ms = self.host.now_ms() + GRACE_MS
        while self.lock.stage is not Stage.OUT and self.host.now_ms() < due_ms:
            yield self._store.sleep(_POLL_MS)
        # In a cycle, it would wait for a full collection, which may be days away.
        self._hold.close()
        del self._callbacks
        self._on_released(pause_ms)

    def _wait_for_methods(self) -> Steps[None]:
        due_ms = max(self._due_ms, self.host.now_ms() + GRACE_MS)
        while self._suspended and self.host.now_ms() < due_ms:
            yield self._store.sleep(_POLL_MS)
