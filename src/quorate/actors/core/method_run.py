"""One run of a method, with its unsaved effects and the calls that it awaits.

An awaited call joins the run's transaction: the callee returns what to write or to check, and the
first actor commits it all. If a callee's effect may be only partly known, the transaction fails.
"""

from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from itertools import islice
from typing import Final, Protocol, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.client.core.actors import wire
from quorate.client.core.actors.caller import Call, Then
from quorate.client.core.actors.fibers import Wait
from quorate.client.core.actors.host import Host, Stop
from quorate.client.core.actors.identity import Description
from quorate.client.core.actors.message import Message
from quorate.client.core.actors.wire import Age, Change, Ending, Joint, Lock, Reply, Status
from quorate.errors import CallFailed, UsageError
from quorate.objects.wire import FAILED, failed
from quorate.protocol.actor_layout import KEY_BYTES_MAX, Actor
from quorate.protocol.actor_records import Reminder, State, encode, method_of

SENT_BYTES_MAX: Final = 1 << 20
_TRACED_BYTES_MAX: Final = 16 << 10
"""Later messages of a command lose their contexts, so that tracing does not overfill its save."""
_UNSERVED_MS: Final = 50
_CANCEL_AGAIN_MS: Final = 5_000
_HELD_MAX: Final = 16  # a search finds the cycles through any others
_PROBES_MAX: Final = 1_000
_HAS_KEY: Final = (
    "the calls and messages of a command are saved with it, once, so they take no "
    "idempotency_key; give the key to the call of this command"
)


class Outcome(Struct, frozen=True):
    """How a run of a method has ended.

    Attributes:
        answer: the result or error, encoded as in ``objects/wire.py``; empty after a cancellation.
        state: the actor's state if the method has succeeded; else None.
        reason: why the method has failed, for logs and operators.
        is_refusal: the method has raised ``Refused``, so a retry would not help.
    """

    answer: bytes
    state: State | None = None
    reason: str = ""
    is_refusal: bool = False


class Callee(Struct, frozen=True):
    """An actor, with an encoded call of one of its methods."""

    cls: Description
    key: str
    asked: bytes
    is_query: bool = False
    timeout_ms: int = 0
    receipt: bytes = b""
    trace: bytes = b""


Done: TypeAlias = Callable[[Outcome], None]
OnReply: TypeAlias = Callable[[Reply | Exception | None], None]
Begin: TypeAlias = Callable[["MethodRun", Done], Stop | None]


class Waiters(Protocol):
    """The calls of other transactions that wait for the actor while it runs a command."""

    def claim_precedence(self) -> bool:
        """Return whether a waiting call should run before the command that is about to begin."""
        ...

    def on_awaiting(self, callee: Actor) -> None:
        """Note that the command now waits for ``callee``, which may complete a deadlock."""


class SuspendedRuns:
    """Times out a partition's suspended runs. They share one timer, since nearly all end in time.

    Attributes:
        runs: each with its deadline, the earliest first; 0 once that has passed.
    """

    def __init__(self, host: Host, timeout_ms: int) -> None:
        self.runs: dict[MethodRun, int] = {}
        self._host, self._timeout_ms, self._has_timer = host, timeout_ms, False

    def add(self, run: MethodRun) -> None:
        """List a run, which removes itself when it ends."""
        run.began_ms = self._host.now_ms()
        self.runs[run] = run.began_ms + self._timeout_ms
        if not self._has_timer:
            self._has_timer = True
            self._host.later(self._timeout_ms, self._expire)

    def _expire(self) -> None:
        now_ms = self._host.now_ms()
        for run, due_ms in list(self.runs.items()):
            if due_ms > now_ms:
                self._host.later(due_ms - now_ms, self._expire)
                return
            if due_ms:
                self.runs[run] = 0
                run.time_out()
        self._has_timer = False


class MethodRun:
    """One run of a query, of ``__aenter__`` or ``__aexit__``, or, with ``waiters``, of a command.

    Attributes:
        joint: the transaction of several actors that the run has begun or joined, if any.
        began_ms: set by ``SuspendedRuns``; 0 if the method does not suspend.
        sends: the messages to send.
        reminders: the reminders that the method has set, by name; None for a removed one.
        changes: what each actor that has joined the transaction would write.
        waiting: the joined calls that have no reply yet.
        doom: if not empty, the run fails with this answer even if the method returns normally.
        is_conflict: the run must be undone, and its job run again.
        has_leaked_tasks: set by ``Instance`` if tasks of a failed method may still be running.
        leftovers: set by ``Instance``; waits for the work that must end before the next command.
        wants_exit: set by ``quorate.deactivate``.
        deletes: the method has called ``quorate.delete``.
        has_commanded: a command of another actor has joined through this run.
        outcome: how it has ended; None until then.
        gives_way: it was undone for a call that may be queued behind it.
    """

    # Without slots, CPython is much slower at objects with over 30 attributes.
    __slots__ = (
        "_call_counts", "_calls", "_hold", "_old_reminders", "_probes", "_sent_bytes", "_stop",
        "_suspended", "_then", "_unjoined", "_unserved_ms", "_waiters", "_was_cancelled", "actor",
        "began_ms", "caller", "changes", "deletes", "doom", "fence", "gives_way", "has_commanded",
        "has_leaked_tasks", "has_yielded", "host", "is_command", "is_conflict", "is_over", "job",
        "joint", "leftovers", "on_bug", "outcome", "reminders", "sends", "waiting", "wants_exit",
    )  # fmt: skip

    def __init__(
        self,
        actor: Actor,
        job: Job,
        hold: Hold,
        suspended: SuspendedRuns,
        waiters: Waiters | None = None,
        old_reminders: dict[str, Reminder] | None = None,
    ) -> None:
        self.actor, self.job, self.is_command = actor, job, waiters is not None and not job.is_query
        self.host, self.caller, self.fence = hold.host, hold.caller, hold.lock.fence
        self.began_ms, self.joint, self.on_bug = 0, job.joint, hold.on_error
        self._hold, self._suspended, self._waiters = hold, suspended, waiters
        self._old_reminders, self.doom, self._sent_bytes = old_reminders or {}, b"", 0
        self.is_conflict = self.has_leaked_tasks = self.has_yielded = self.is_over = False
        self.wants_exit = self.deletes = self.has_commanded = False
        self.gives_way = self._was_cancelled = False
        self.outcome: Outcome | None = None
        self.leftovers: tuple[Wait, ...] = ()
        self._unserved_ms: int | None = None  # since when a callee's partition has had no worker
        self._stop: Stop | None = None
        self._then: Done | None = None
        self.sends: list[Message] = []
        self.reminders: dict[str, Reminder | None] = {}
        self.changes: dict[Actor, Change] = {}
        self.waiting: dict[Call, OnReply] = {}
        self._calls: dict[Call, Callee] = {}
        self._unjoined: list[Call] = []
        self._call_counts: dict[tuple[str, ...], int] = {}
        self._probes: dict[tuple[Call, Actor], None] = {}

    # ---- for the core --------------------------------------------------------------------------

    def start(self, begin: Begin, then: Done | None = None) -> None:
        """Start the method. If it suspends, list the run in ``suspended``."""
        self._then = then
        self._stop = begin(self, self._on_done)
        if not self.is_over:
            self._suspended.add(self)

    def wait(self, then: Done) -> None:
        """Pass on the outcome of a run that was started without ``then``."""
        if self.outcome is None:
            self._then = then
        else:
            then(self.outcome)

    def time_out(self) -> None:
        """Cancel the method, because it has run for too long."""
        timeout_ms = self._hold.settings.call_timeout_ms
        self.doom = self.doom or failed(f"it ran for more than {timeout_ms} ms; nothing changed")
        self._hold.counts["timeouts"] += 1
        self.host.later(_CANCEL_AGAIN_MS, self._cancel_again)
        self.cancel()

    def _cancel_again(self) -> None:
        """Keep cancelling a method that has timed out, since its ``finally`` may hang as well."""
        if self._stop is not None:
            self.host.report(f"{self.actor}.{self.job.method} goes on; it is cancelled again")
            self.host.later(_CANCEL_AGAIN_MS, self._cancel_again)
            self._stop()

    def cancel(self) -> None:
        """Interrupt the method. The run fails even if the method suppresses the cancellation."""
        self.doom = self.doom or failed("it was cancelled; nothing changed")
        if self._stop is not None and not self.is_over and not self._was_cancelled:
            self._was_cancelled = True
            self._stop()

    def yields_to_joined_call(self) -> bool:
        """Decide, before the method begins, whether to run it later, to avoid a likely deadlock."""
        if self._waiters is not None and self.joint is None and not self.job.needs_mark:
            self.has_yielded = self.is_conflict = self._waiters.claim_precedence()
        return self.has_yielded

    def restart_if_callee_is_unserved(self) -> None:
        """Restart the job if it awaits an actor that stays without a worker. A drain polls this."""
        now_ms = self.host.now_ms()
        calls = self.pending_calls() if self.is_command else ()
        if all(call.route is not None and call.route.address for call in calls):
            self._unserved_ms = None
        elif self._unserved_ms is None:
            self._unserved_ms = now_ms
        elif now_ms - self._unserved_ms >= _UNSERVED_MS:
            self.restart()

    def pending_calls(self) -> list[Call]:
        """The calls to actors for which the method waits."""
        return [call for call in (*self.waiting, *self._unjoined) if not call.is_over]

    def restart(self, *, gives_way: bool = False) -> None:
        """Cancel the method as a conflict, so that it is undone and its job runs again."""
        self.is_conflict, self.gives_way = True, gives_way
        self.cancel()

    def _on_done(self, outcome: Outcome) -> None:
        assert not self.is_over, "a run ends once"
        self.is_over, self._stop = True, None  # the task refers to the run, and both must be freed
        self._suspended.runs.pop(self, None)
        for call, on_reply in list(self.waiting.items()) if self.waiting else ():
            self._abandon_call(call, "it has ended before its call of")
            if call.ask.is_query and call in self._calls and self.caller.failure is None:
                self.call_unjoined(self._calls[call], on_reply)  # for a task that goes on
            else:
                on_reply(None)
        if self.doom and (outcome.state is not None or not outcome.answer):
            outcome = Outcome(self.doom, reason=_reason_of(self.doom))
        elif not outcome.answer:
            outcome = failure(outcome.reason)
        self.outcome, then, self._then = outcome, self._then, None
        if then is not None:
            then(outcome)

    @property
    def has_failed(self) -> bool:
        """Whether the run has ended, and is undone."""
        return self.outcome is not None and self.outcome.state is None

    def release_callees(self, ending: Ending) -> None:
        """Send the transaction's outcome to the called actors, so that they can take other work."""
        calls, self._calls = self._calls, {}
        for call in calls:
            if call.written_to is not None and self.joint is not None:
                call.written_to.put(wire.Over(call.ask.actor, self.joint.id, ending))

    def forward_waiters(self, behind: dict[Actor, Age]) -> None:
        """Send deadlock probes: tell each awaited callee, once, which actors wait for this run."""
        for call in self.commands():
            news = [actor for actor in behind if (call, actor) not in self._probes]
            if news and self.joint and call.written_to and len(self._probes) < _PROBES_MAX:
                self._probes.update(dict.fromkeys((call, actor) for actor in news))
                ages = [(actor, max(behind[actor], self.joint.age)) for actor in news]
                call.written_to.put(wire.Behind(call.ask.actor, self.joint.id, ages))

    def waits_for(self, actors: list[Actor]) -> bool:
        """Whether the method is awaiting a command of any of ``actors``."""
        return any(call.ask.actor in actors for call in self.commands())

    def commands(self) -> list[Call]:
        """The joined commands that have no reply yet."""
        return [call for call in self.waiting if not call.ask.is_query]

    # ---- for the method ------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Whether this is a command that is still running, and so can still add effects."""
        return self.is_command and not self.is_over

    def require_open(self, what: str) -> None:
        """Raise ``UsageError`` for the function named ``what``, unless this command is running."""
        if not self.is_open:
            where = "a task that has outlived its command" if self.is_command else self.job.method
            raise UsageError(f"{what} is saved with a command, so {where} cannot use it")

    def send(self, message: Message) -> None:
        """Queue a message; the command's save sends it."""
        self.require_open("quorate.send")
        if message.receipt:
            raise UsageError(_HAS_KEY)
        self._sent_bytes += len(message.asked) + len(message.key) + 100
        if self._sent_bytes > SENT_BYTES_MAX:
            raise CallFailed(
                "a command's messages must fit one request; send some, and a message to self "
                "that sends the next"
            )
        if self._sent_bytes > _TRACED_BYTES_MAX and self.sends:
            message = message._replace(trace=b"")
        self.sends.append(message)

    def remind(self, name: str, reminder: Reminder, *, has_date: bool) -> None:
        """Set a reminder with the save. An unchanged schedule keeps its date, unless given one."""
        old = self.reminders.get(name, self._old_reminders.get(name))
        if has_date or old is None or replace(old, due_ms=reminder.due_ms) != reminder:
            self.reminders[name] = reminder

    def forget(self, name: str) -> None:
        """Remove the reminder called ``name`` when the command is saved."""
        self.reminders[name] = None

    def delete(self) -> None:
        """Delete the actor's state and its reminders when the command is saved."""
        self.deletes, self.reminders = True, dict.fromkeys(self._old_reminders)

    @property
    def joins_queries(self) -> bool:
        """Whether a query that the method awaits is part of a transaction."""
        return not self.is_over and (self.is_command or self.joint is not None)

    def call(self, callee: Callee, then: OnReply, *, for_update: bool = False) -> Stop:
        """Call an actor in this transaction. ``then`` gets None on cancellation.

        A query shares its actor with those of other transactions, unless it is ``for_update``.
        """
        cls, key, is_query = callee.cls, callee.key, callee.is_query
        assert not self.is_over, "only a running method has callees"
        if callee.receipt:
            raise UsageError(_HAS_KEY)
        if (joint := self.joint) is None:
            age, path = (self.job.date_ms, self.job.id), self._hold.lock.path
            # Two readers that go on to write deadlock, and would do so again.
            least = Lock.EXCLUSIVE if self.job.conflicts else Lock.SHARED
            span_ms = self._hold.settings.call_timeout_ms
            joint = self.joint = Joint(self.caller.new_id(), age, path, span_ms, [], [], least)
        chain, held = [*joint.chain, self.actor], [self.actor]
        for each in () if is_query else chain:
            if each.key == key and each.kind == cls.name:
                raise CallFailed(describe_cycle([*chain, each]))
        if self.is_conflict or self._hold.fibers.is_stopped:
            then(None)
            return lambda: None
        if joint.held or self.changes:
            held = list(dict.fromkeys([*joint.held, *held, *islice(self.changes, _HELD_MAX)]))
        lock = Lock.EXCLUSIVE if for_update else joint.lock
        call = self.caller.call(
            cls.name,
            key,
            callee.asked,
            lambda reply: self._on_reply(call, reply),
            is_query=is_query,
            described=cls,
            timeout_ms=callee.timeout_ms,
            joint=Joint(joint.id, joint.age, joint.hold, joint.span_ms, chain, held, lock),
            name=self._next_call_id(cls.name, key, method_of(callee.asked)),
            trace=callee.trace,
        )
        self.waiting[call] = then
        self._calls[call] = callee
        if self._waiters is not None and not is_query:
            self._waiters.on_awaiting(call.ask.actor)
        return partial(self._abandon_call, call, "it has cancelled its call of")

    def call_unjoined(self, callee: Callee, then: Then) -> Stop:
        """Make a call that joins no transaction, and note that the method waits for it."""
        call = self.caller.call(
            callee.cls.name,
            callee.key,
            callee.asked,
            then,
            is_query=callee.is_query,
            timeout_ms=callee.timeout_ms,
            described=callee.cls,
            receipt=callee.receipt,
            trace=callee.trace,
        )
        if len(self._unjoined).bit_count() == 1:  # seldom, or a wide gather would be quadratic
            self._unjoined = [each for each in self._unjoined if not each.is_over]
        self._unjoined.append(call)
        return partial(self.caller.cancel, call)

    def _next_call_id(self, *callee: str) -> str:
        """An id for a joined call that is equal in every run of the job: an idempotency key."""
        count = self._call_counts[callee] = self._call_counts.get(callee, 0) + 1
        return blake2b(encode([self.job.public_id, callee, count]), digest_size=16).hexdigest()

    def _abandon_call(self, call: Call, why: str) -> None:
        if self.waiting.pop(call, None) is not None:
            self.caller.cancel(call)
            if not call.ask.is_query:
                self.doom = self.doom or failed(f"{why} {call}; nothing changed")

    def _on_reply(self, call: Call, reply: Reply | Exception) -> None:
        then = self.waiting.pop(call)
        if isinstance(reply, Exception):
            if not call.ask.is_query:
                self.doom = self.doom or failed(f"{reply}; nothing changed")
                reply = CallFailed(f"{reply}; nothing changed")
            then(reply)
            return
        self.has_commanded |= bool(reply.changes) and not call.ask.is_query
        if reply.lost and not self.is_conflict:  # one crash breaks several calls, but counts once
            self.job.lost[reply.lost[-1]] = None
        self.doom = self.doom or reply.doom
        self.is_conflict |= reply.status is not Status.DONE
        for change in reply.changes:
            if not _is_well_formed(change):
                self.doom = failed(f"{call} has returned a change outside its partition")
            self._merge(change)
        if self.is_conflict:
            self.cancel()
        then(None if self.is_conflict else reply)

    def _merge(self, change: Change) -> None:
        known = self.changes.setdefault(change.actor, change)
        if known is change:
            return
        # An actor that has left the transaction and joined again has lost its earlier steps.
        are_writes = bool(known.record and change.record)
        is_same = (known.version, known.pzxid) == (change.version, change.pzxid)
        self.is_conflict |= known.joining != change.joining if are_writes else not is_same
        if change.step > known.step:
            self.changes[change.actor] = change


def failure(reason: str) -> Outcome:
    """The outcome of a method that has failed; its caller gets ``CallFailed`` with ``reason``."""
    reason = reason.encode(errors="replace").decode()
    return Outcome(failed(reason), reason=reason)


def describe_cycle(actors: list[Actor]) -> str:
    """The error message for actors whose commands await each other in a circle."""
    return f"a cycle: {' -> '.join(map(str, actors))}; use quorate.send for one of these calls"


def _reason_of(answer: bytes) -> str:
    is_text = answer[:1] == FAILED
    return answer[1:].decode(errors="replace") if is_text else "a command that it called has raised"


def _is_well_formed(change: Change) -> bool:
    for each, _ in [(change.actor, b""), *change.posts]:
        if not each.kind.isidentifier() or len(each.key) > KEY_BYTES_MAX:
            return False
    return bool(change.hold.strip(".")) and "/" not in change.hold
