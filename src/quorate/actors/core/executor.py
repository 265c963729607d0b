"""Runs the methods of one actor's object, and puts the effects of commands into its record."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorate.actors.core.code import Code, Instance
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import Begin, Done, MethodRun, Outcome, Waiters, failure
from quorate.actors.core.record import CachedRecord
from quorate.client.core.actors.fibers import Steps
from quorate.errors import QuorateError
from quorate.protocol.actor_layout import Actor, partition_of
from quorate.protocol.actor_records import Letter, encode


class Executor:
    """Creates an actor's object on demand, and runs its commands one at a time."""

    def __init__(
        self,
        actor: Actor,
        code: Code,
        hold: Hold,
        suspended: dict[MethodRun, None],
        on_entered: Callable[[CachedRecord], None],
    ) -> None:
        self.instance: Instance | None = None  # between its __aenter__ and its __aexit__
        self.command: MethodRun | None = None  # while it runs, and during its save
        self.must_exit = False  # the object must be discarded before the next command
        self._actor, self._code, self._hold = actor, code, hold
        self._suspended, self._on_entered = suspended, on_entered

    def start(self, job: Job, begin: Begin, then: Done) -> None:
        """Start a method that saves nothing: a query, ``__aenter__`` or ``__aexit__``."""
        MethodRun(self._actor, job, self._hold, self._suspended).start(begin, then)

    def _run_hook(self, begin: Begin, name: bytes, then: Done) -> None:
        job = Job(f"{self._actor.kind}/{self._actor.key}/{self._hold.lock.fence}", 0, name)
        self.start(job, begin, then)

    def enter(self, record: CachedRecord) -> Steps[Instance | Outcome]:
        """Return the actor's object, created and entered if need be; or the failure to load it."""
        if record.state is None:
            return failure(f"it cannot be loaded: {record.defect}")
        if self.instance is None:
            instance = self._code.instance()
            begin = partial(instance.enter, record.state)
            outcome = yield partial(self._run_hook, begin, b"__aenter__")
            if outcome.state is None:
                return failure(f"it cannot be loaded: {outcome.reason}")
            self.instance = instance
            self._on_entered(record)
        return self.instance

    def request_exit(self) -> None:
        """Ask that the actor be deactivated before its next command."""
        self.must_exit = True

    def exit(self, then: Callable[[object], None]) -> None:
        """Discard the actor's object, if there is one; call ``then`` after its ``__aexit__``."""
        instance, self.instance, self.must_exit = self.instance, None, False
        if instance is None:
            then(None)
        else:
            self._run_hook(instance.exit, b"__aexit__", then)

    def execute(
        self, record: CachedRecord, job: Job, waiters: Waiters
    ) -> Steps[tuple[MethodRun, Outcome, bool]]:
        """Run a command, and apply its effects to ``record``. The flag says whether it had any."""
        assert self.command not in self._suspended, "an actor runs one command at a time"
        run = MethodRun(self._actor, job, self._hold, self._suspended, waiters, record.reminders)
        self.command = run
        instance = yield from self.enter(record)
        if isinstance(instance, Outcome):
            return run, instance, False
        assert record.state is not None
        outcome: Outcome = yield partial(run.start, partial(instance.command, record.state))
        self.must_exit |= run.has_leaked_tasks
        self._hold.counts["commands"] += not run.has_yielded
        if outcome.state is None:
            return run, outcome, False
        try:
            messages = yield from self._encode_messages(run)
        except QuorateError as error:
            return run, failure(f"its message cannot be sent: {error}"), False
        return run, outcome, record.apply(run, outcome.state, messages)

    def forget_command(self) -> None:
        """Clear ``command``, once its save is over or its changes were sent to its caller."""
        self.command = None

    def _encode_messages(self, run: MethodRun) -> Steps[list[tuple[Actor, bytes]]]:
        hold, messages = self._hold, []
        for kind, key, asked in run.sends:
            partitions = yield from hold.store.prepare(kind, hold.settings.partitions)
            letter = Letter(hold.host.unique(12).hex(), asked, hold.host.date_ms())
            messages.append((Actor(kind, partition_of(key, partitions), key), encode(letter)))
        return messages
