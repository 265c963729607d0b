"""Runs the methods of one actor's object, and puts the effects of commands into its record."""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.actors.core import deadlocks
from quorate.actors.core.code import Code, Instance
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import (
    Begin,
    Done,
    MethodRun,
    Outcome,
    SuspendedRuns,
    Waiters,
    failure,
)
from quorate.actors.core.record import CachedRecord
from quorate.client.core.actors.fibers import Steps, Wait
from quorate.client.core.actors.host import Stop
from quorate.errors import QuorateError
from quorate.protocol.actor_layout import Actor, partition_of
from quorate.protocol.actor_records import REMINDERS_BYTES_MAX, REMINDERS_MAX

THREADS_MS: Final = 10_000
"""How long work waits for what an earlier command has left; then the actor gets a higher fence."""
_TOO_MANY_REMINDERS: Final = (
    f"an actor has at most {REMINDERS_MAX:,} reminders, whose names and arguments have at most "
    f"{REMINDERS_BYTES_MAX >> 10} KiB together; send delayed messages instead. Nothing changed"
)


class Executor:
    """Creates an actor's object on demand, and runs its commands one at a time."""

    _stop_renewal: Stop | None = None

    def __init__(
        self,
        actor: Actor,
        code: Code,
        hold: Hold,
        suspended: SuspendedRuns,
        on_entered: Callable[[CachedRecord], None],
        on_unblocked: Callable[[], None],
    ) -> None:
        self.instance: Instance | None = None  # between its __aenter__ and its __aexit__
        self.command: MethodRun | None = None  # while it runs, and during its save
        self.hook: MethodRun | None = None  # __aenter__ or __aexit__, while it runs
        self.must_exit = False  # the activation must end before the next command
        self.is_outdated = False  # the next method needs a new object, as after a deletion
        self.left_by = ""  # the command whose threads or tasks outlast it, so no other may begin
        self._on_unblocked = on_unblocked
        self._actor, self._code, self._hold = actor, code, hold
        self._suspended, self._on_entered = suspended, on_entered

    def new_run(self, job: Job) -> MethodRun:
        """Make the run of a method that saves nothing: a query, ``__aenter__`` or ``__aexit__``."""
        return MethodRun(self._actor, job, self._hold, self._suspended)

    def _run_hook(self, begin: Begin, name: bytes, then: Done) -> None:
        def done(outcome: Outcome) -> None:
            if self.hook is not None and self.hook.is_over:  # else a later hook has begun
                self.hook = None
            then(outcome)

        job = Job(f"{self._actor.kind}/{self._actor.key}/{self._hold.lock.fence}", 0, name)
        run = self.hook = self.new_run(job)
        run.start(begin, done)
        if not run.is_over:
            self._hold.fibers.advance(self._watch_hook(run))

    def _watch_hook(self, run: MethodRun) -> Steps[None]:
        vertex = deadlocks.Vertex(self._actor, run.job.id, deadlocks.HOOK)
        period_ms = deadlocks.PERIOD_MS_MIN
        while not run.is_over:
            if run.pending_calls():
                yield from deadlocks.break_cycle_of_hook(run.caller, vertex, run.job.method)
            yield self._hold.store.sleep(period_ms)
            period_ms = min(2 * period_ms, deadlocks.PERIOD_MS_MAX)

    def enter(self, record: CachedRecord) -> Steps[Instance | Outcome]:
        """Return the actor's object, created and entered if need be; or the failure to load it."""
        if record.state is None:
            return failure(f"it cannot be loaded: {record.defect or 'a default has raised'}")
        if self.instance is None:
            instance = self._code.instance()
            outcome: Outcome = instance.load(record.state) or (
                yield partial(self._run_hook, instance.enter, b"__aenter__")
            )
            if outcome.state is None:
                return failure(f"it cannot be loaded: {outcome.reason}")
            self.instance = instance
            self._on_entered(record)
        return self.instance

    def request_exit(self) -> None:
        """Ask that the actor be deactivated before its next command."""
        self.must_exit = True

    def must_discard(self) -> bool:
        """Whether the object must end now, although the activation stays."""
        if self.must_exit:  # its ``__aexit__`` may cancel the work that keeps the activation
            return bool(self.left_by) and self.instance is not None
        return self.is_outdated

    def exit(self, then: Callable[[object], None]) -> None:
        """Discard the actor's object, if there is one; call ``then`` after its ``__aexit__``."""
        instance, self.instance, self.is_outdated = self.instance, None, False
        self.must_exit &= bool(self.left_by)
        if instance is None:
            then(None)
        else:
            self._run_hook(instance.exit, b"__aexit__", then)

    def execute(
        self, record: CachedRecord, job: Job, waiters: Waiters
    ) -> Steps[tuple[MethodRun, Outcome, bool]]:
        """Run a command, and apply its effects to ``record``. The flag says whether it had any."""
        assert self.command not in self._suspended.runs, "an actor runs one command at a time"
        reminders = record.content.reminders
        run = MethodRun(self._actor, job, self._hold, self._suspended, waiters, reminders)
        self.command = run
        if self.instance is not None and (
            self.is_outdated or record.state is None or not self.instance.prepare(record.state, run)
        ):
            yield self.exit
        instance = self.instance or (yield from self.enter(record))
        if isinstance(instance, Outcome):
            return run, instance, False
        if run.doom:
            return run, Outcome(run.doom), False
        assert record.state is not None
        run.start(partial(instance.command, record.state))
        # The method may have stopped its worker, and a fiber stops only where it yields.
        ended = None if self._hold.fibers.is_stopped else run.outcome
        outcome: Outcome = ended or (yield run.wait)
        if run.has_leaked_tasks:
            self.must_exit = self.is_outdated = True
        self._hold.counts["queries" if job.is_query else "commands"] += not run.has_yielded
        if run.leftovers:
            self._hold.fibers.advance(self._wait_for_leftovers(job.method, run.leftovers))
        if outcome.state is None:
            return run, outcome, False
        if run.reminders and not record.has_room_for(run.reminders):
            return run, failure(_TOO_MANY_REMINDERS), False
        try:
            messages = (yield from self._encode_messages(run)) if run.sends else []
        except QuorateError as error:
            return run, failure(f"its message cannot be sent: {error}"), False
        while record.is_writing:  # a query stores the defaults
            yield self._hold.store.sleep(1)
        self.is_outdated |= run.deletes
        if job.is_query and job.is_joined:
            record.is_unseen = False
            return run, outcome, False
        return run, outcome, record.apply(run, outcome.state, messages)

    def delete(self, record: CachedRecord) -> Steps[bool]:
        """Do what ``quorate.delete`` does, without a method; return whether it had an effect."""
        while record.is_writing:  # a query stores the defaults
            yield self._hold.store.sleep(1)
        self.is_outdated = True
        return record.delete(self._hold.host.date_ms())

    def _wait_for_leftovers(self, method: str, leftovers: tuple[Wait, ...]) -> Steps[None]:
        self.left_by = method
        for wait in leftovers:  # noqa: UP028, as a tuple takes no ``send``
            yield wait
        if self._stop_renewal is not None:
            self._stop_renewal()
        self.left_by, self._stop_renewal = "", None
        self._on_unblocked()

    def limit_wait(self) -> None:
        """Note that work waits because of ``left_by``. If that lasts, get a higher fence."""
        if self._stop_renewal is None:
            self._stop_renewal = self._hold.host.later(THREADS_MS, self._renew)

    @property
    def is_blocking(self) -> bool:
        """Whether work waits because of ``left_by``."""
        return self._stop_renewal is not None

    def describe_leftovers(self, consequence: str) -> str:
        """The message for a wait that has lasted too long."""
        return (
            f"{self._actor}.{self.left_by} has left a thread or task that still runs, so "
            f"{consequence}; give it a timeout, or a _ attribute of its own"
        )

    def _renew(self) -> None:
        if not self._hold.is_closing:
            self._hold.host.report(self.describe_leftovers("the actor gets a higher fence"))
            self._hold.renew()

    def close(self) -> None:
        """Drop the callbacks of an activation that has ended."""
        del self._on_entered, self._on_unblocked

    def forget_command(self) -> None:
        """Clear ``command``, once its save is over or its changes were sent to its caller."""
        self.command = None

    def _encode_messages(self, run: MethodRun) -> Steps[list[tuple[Actor, bytes]]]:
        hold, messages = self._hold, []
        for each, letter in [(it, it.letter(hold.host)) for it in run.sends]:  # all of one date
            cls, key = each.cls, each.key
            partitions = yield from hold.store.prepare(cls.name, hold.settings.partitions, cls)
            receiver = Actor(cls.name, partition_of(key, partitions), key)
            messages.append((receiver, letter))
        return messages
