"""A job, and one run of its method, with the effects and the commands that it awaits.

An awaited command joins the turn's transaction: the callee returns what it would write, and the
first actor commits it all. Whatever could leave a callee's effect half known dooms the transaction.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorate.actors.core.code import Outcome
from quorate.client.core.actors.caller import Call, Then
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.wire import (
    Age,
    Ask,
    Behind,
    Change,
    Ending,
    Joint,
    Over,
    Reply,
    Status,
)
from quorate.errors import CallFailed, UsageError
from quorate.objects.wire import FAILED, failed
from quorate.protocol.actor_layout import KEY_BYTES_MAX, Actor
from quorate.protocol.actor_records import Letter, Reminder, encode, method_of

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation
    from quorate.actors.core.peer import Peer
    from quorate.actors.core.worker import WorkerCore

SENT_BYTES_MAX: Final = 1 << 20
_VACANCY_MS: Final = 50
_INSIST_MS: Final = 5_000
_PASSED_MAX: Final = 1_000
_JOB_BYTES: Final = 512  # what a queued call costs besides its arguments


class Job:
    """A call (``ask``), a message (``mail``, its name in the inbox) or a reminder.

    Attributes:
        id: the same in every run, as is ``date_ms``.
        is_suspect: a worker may have ended while it ran this.
        lost: the connections on which its joined calls got no reply, at most one for each run.
        due_ms: when the caller of a call stops waiting.
        behind: of a joined call, the actors that wait for it, as in ``Behind``.
        answer: of its latest run, with ``status``.
    """

    ask: Ask | None = None
    joint: Joint | None = None
    letter: Letter | None = None
    reminder: Reminder | None = None
    mail, answer, status = "", b"", Status.DONE
    is_suspect = is_query = False
    due_ms = conflicts = 0
    behind: dict[Actor, Age]
    _peer: Peer | None = None
    _worker: WorkerCore | None = None  # until the reply

    def __init__(self, name: str, date_ms: int, asked: bytes) -> None:
        self.id, self.date_ms, self.asked = name, date_ms, asked
        self.lost: dict[int, None] = {}

    @staticmethod
    def of_call(ask: Ask, peer: Peer, worker: WorkerCore) -> Job:
        """The job for a call, which must get exactly one ``reply``."""
        job = Job(ask.id, ask.date_ms, ask.asked)
        job.ask, job.joint, job.is_query = ask, ask.joint, ask.is_query
        job._peer, job._worker = peer, worker
        job.is_suspect, job.due_ms = ask.is_repeat, worker.host.now_ms() + ask.left_ms
        worker.queued_bytes += len(ask.asked) + _JOB_BYTES
        return job

    @property
    def method(self) -> str:
        """The name of its method."""
        return method_of(self.asked)

    @property
    def is_cut_off(self) -> bool:
        """Whether the connection of its call is closed."""
        return self._peer is not None and self._peer.is_closed

    def as_letter(self, reason: str = "") -> Letter:
        """For setting it aside."""
        letter = self.letter or Letter(self.id, self.asked, self.date_ms, reminder=self.reminder)
        return replace(letter, reason=reason)

    def reply(self, status: Status, answer: bytes = b"", keeper: Activation | None = None) -> None:
        """Answer a call; ``keeper`` may have the answer in its record."""
        self.send(Reply(0, status, answer), keeper)

    def send(self, reply: Reply, keeper: Activation | None = None) -> None:
        """The same for any reply. Only the first counts."""
        if self._worker is not None and self._peer is not None and self.ask is not None:
            self._worker.queued_bytes -= len(self.asked) + _JOB_BYTES
            self._worker, reply.xid = None, self.ask.xid
            self._peer.reply(reply, None if keeper is None else (keeper, self.id))


class Turn:
    """One run of a command, a query, ``__aenter__`` or ``__aexit__``.

    Attributes:
        sends: the class, key and call of each message.
        reminders: those that it has set, and with None those that it has removed.
        changes: of the actors that have joined, at their latest step.
        waiting: its joined calls that have no reply yet.
        doom: the answer with which it must fail, whatever the method does.
        is_conflict: it must be undone and run again.
        has_strays: it has failed, and tasks or threads of it may still change the object.
        wants_rest: it has called ``deactivate``.
    """

    is_conflict = has_strays = has_stepped_back = is_over = has_failed = wants_rest = False
    _was_cancelled = False
    doom, _sent_bytes = b"", 0
    _vacant_ms: int | None = None  # since when a callee's partition has had no worker
    _stop: Stop | None = None
    _stop_timer: Stop | None = None

    def __init__(self, activation: Activation, job: Job, *, is_command: bool = False) -> None:
        self.activation, self.job, self.is_command = activation, job, is_command
        self.partition, self.actor = activation.partition, activation.actor
        self.worker = self.partition.worker
        self.began_ms, self.joint = self.worker.host.now_ms(), job.joint
        self.sends: list[tuple[str, str, bytes]] = []
        self.reminders: dict[str, Reminder | None] = {}
        self.changes: dict[Actor, Change] = {}
        self.waiting: dict[Call, Callable[[Reply | Exception | None], None]] = {}
        self._calls: list[Call] = []
        self._queries: list[Call] = []
        self._called: dict[tuple[str, ...], int] = {}
        self._passed: dict[tuple[Call, Actor], None] = {}

    # ---- for the activation --------------------------------------------------------------------

    def run(
        self,
        begin: Callable[[Turn, Callable[[Outcome], None]], Stop | None],
        then: Callable[[Outcome], None],
    ) -> None:
        """Start the method. If it suspends, it is cancelled after ``call_timeout_ms``."""
        self._stop = begin(self, partial(self._on_done, then))
        if not self.is_over:
            self.partition.turns[self] = None
            timeout_ms = self.worker.settings.call_timeout_ms
            self._stop_timer = self.worker.host.later(timeout_ms, self._time_out)

    def _time_out(self) -> None:
        timeout_ms = self.worker.settings.call_timeout_ms
        self.doom = self.doom or failed(f"it ran for more than {timeout_ms} ms; nothing changed")
        self.worker.counts["timeouts"] += 1
        self._stop_timer = self.worker.host.later(_INSIST_MS, self._insist)
        self.cancel()

    def _insist(self) -> None:
        """Its ``finally`` may wait for the same thing as the rest did."""
        self.worker.host.report(f"{self.actor}.{self.job.method} goes on; it is cancelled again")
        self._stop_timer = self.worker.host.later(_INSIST_MS, self._insist)
        if self._stop is not None:
            self._stop()

    def cancel(self) -> None:
        """Interrupt the method; it ends as a failure."""
        self.doom = self.doom or failed("it was cancelled; nothing changed")
        if self._stop is not None and not self.is_over and not self._was_cancelled:
            self._was_cancelled = True
            self._stop()

    def steps_back(self) -> bool:
        """Whether to let a joined call go first, before the method begins. It could be a cycle."""
        joins = self.activation.joins
        if self.is_command and self.joint is None and not self.job.is_suspect and joins.go_first:
            self.has_stepped_back = self.is_conflict = joins.is_expected or bool(joins.queue)
            joins.is_expected = False
        return self.has_stepped_back

    def give_way(self) -> None:
        """In a drain, start over rather than wait for a callee that no worker takes over."""
        now_ms = self.worker.host.now_ms()
        calls = [call for call in (*self.waiting, *self._queries) if not call.is_over]
        if all(call.route is not None and call.route.address for call in calls):
            self._vacant_ms = None
        elif self._vacant_ms is None:
            self._vacant_ms = now_ms
        elif now_ms - self._vacant_ms >= _VACANCY_MS:
            self.is_conflict = True
            self.cancel()

    def _on_done(self, then: Callable[[Outcome], None], outcome: Outcome) -> None:
        self.is_over = True
        if self._stop_timer is not None:
            self._stop_timer()
            del self.partition.turns[self]
        for call, tell in list(self.waiting.items()):
            self._give_up(call, "it has ended before its call of")
            tell(None)
        if self.doom and (outcome.state is not None or not outcome.answer):
            outcome = Outcome(self.doom, reason=_reason_of(self.doom))
        elif not outcome.answer:
            outcome = Outcome(failed(outcome.reason), reason=outcome.reason)
        self.has_failed = outcome.state is None
        self.activation.wants_rest |= self.has_strays
        then(outcome)

    def tell(self, ending: Ending) -> None:
        """Let the actors go that it has called."""
        calls, self._calls = self._calls, []
        for call in calls:
            if call.written_to is not None and self.joint is not None:
                call.written_to.put(Over(call.ask.actor, self.joint.id, ending))

    def pass_on(self, behind: dict[Actor, Age]) -> None:
        """Tell the actors that it waits for who waits for it. Each hears of each one once."""
        for call in self.waiting:
            news = [actor for actor in behind if (call, actor) not in self._passed]
            if news and self.joint and call.written_to and len(self._passed) < _PASSED_MAX:
                self._passed.update(dict.fromkeys((call, actor) for actor in news))
                ages = [(actor, max(behind[actor], self.joint.age)) for actor in news]
                call.written_to.put(Behind(call.ask.actor, self.joint.id, ages))

    def waits_for(self, actors: list[Actor]) -> bool:
        """Whether it awaits a command of one of these."""
        return any(call.ask.actor in actors for call in self.waiting)

    # ---- for the method ------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Whether it is a command that is still running."""
        return self.is_command and not self.is_over

    def require_open(self, what: str) -> None:
        """Raise ``UsageError`` unless it is."""
        if not self.is_open:
            where = "a task that has outlived its command" if self.is_command else self.job.method
            raise UsageError(f"{what} is saved with a command, so {where} cannot use it")

    def send(self, kind: str, key: str, asked: bytes) -> None:
        """Send a message with the save."""
        self.require_open("quorate.send")
        self._sent_bytes += len(asked) + len(key) + 100
        if self._sent_bytes > SENT_BYTES_MAX:
            raise CallFailed(
                "a command's messages must fit one request; send some, and a message to self "
                "that sends the next"
            )
        self.sends.append((kind, key, asked))

    def remind(self, name: str, reminder: Reminder, *, has_date: bool) -> None:
        """Set a reminder with the save. The same schedule again must not skip an occurrence."""
        ledger = self.activation.ledger
        old = self.reminders.get(name, ledger.record.reminders.get(name) if ledger else None)
        if has_date or old is None or replace(old, due_ms=reminder.due_ms) != reminder:
            self.reminders[name] = reminder

    def call(
        self,
        kind: str,
        key: str,
        asked: bytes,
        timeout_ms: int,
        then: Callable[[Reply | Exception | None], None],
    ) -> Stop:
        """Call a command within the transaction. ``then`` gets None if the turn is cancelled."""
        if self.joint is None:
            age, span_ms = (self.job.date_ms, self.job.id), self.worker.settings.call_timeout_ms
            self.joint = Joint(
                self.worker.host.unique(8), age, self.partition.hold.path, span_ms, [], []
            )
        chain = [*self.joint.chain, self.actor]
        if any((each.kind, each.key) == (kind, key) for each in chain):
            raise CallFailed(cycle([*chain, Actor(kind, 0, key)]))
        if self.is_conflict or self.partition.fibers.is_stopped:
            then(None)
            return lambda: None
        held = list(dict.fromkeys([*self.joint.held, self.actor, *self.changes]))
        call = self.worker.caller.call(
            kind,
            key,
            asked,
            lambda reply: self._on_reply(call, reply),
            is_query=False,
            timeout_ms=timeout_ms,
            joint=replace(self.joint, chain=chain, held=held),
            name=self._name_of_call(kind, key, method_of(asked)),
        )
        self.waiting[call] = then
        self._calls.append(call)
        self.activation.joins.judge()
        if (neighbour := self.worker.activation_of(call.ask.actor)) is not None:
            neighbour.joins.is_expected = True
        return partial(self._give_up, call, "it has cancelled its call of")

    def query(self, kind: str, key: str, asked: bytes, timeout_ms: int, then: Then) -> Stop:
        """Call a query, which sees the changes of the transaction but does not join it."""
        caller = self.worker.caller
        call = caller.call(
            kind, key, asked, then, is_query=True, timeout_ms=timeout_ms, joint=self.joint
        )
        self._queries = [each for each in self._queries if not each.is_over]
        self._queries.append(call)
        return partial(caller.cancel, call)

    def _name_of_call(self, *callee: str) -> str:
        """The same in every run of the job, so that the callee can use it as an idempotency key."""
        count = self._called[callee] = self._called.get(callee, 0) + 1
        return blake2b(encode([self.job.id, callee, count]), digest_size=16).hexdigest()

    def _give_up(self, call: Call, why: str) -> None:
        if self.waiting.pop(call, None) is not None:
            self.worker.caller.cancel(call)
            self.doom = self.doom or failed(f"{why} {call}; nothing changed")

    def _on_reply(self, call: Call, reply: Reply | Exception) -> None:
        then = self.waiting.pop(call)
        if isinstance(reply, Exception):
            self.doom = self.doom or failed(f"{reply}; nothing changed")
            then(CallFailed(f"{reply}; nothing changed"))
            return
        if not self.is_conflict:  # one death breaks several calls
            self.job.lost.update(dict.fromkeys(reply.lost[-1:]))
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
        # An actor that has left the transaction and joined again has lost its earlier steps.
        self.is_conflict |= known.joining != change.joining
        if change.step > known.step:
            self.changes[change.actor] = change


def cycle(actors: list[Actor]) -> str:
    """The text for calls that wait for each other."""
    return f"a cycle: {' -> '.join(map(str, actors))}; use quorate.send for one of these calls"


def _reason_of(answer: bytes) -> str:
    is_text = answer[:1] == FAILED
    return answer[1:].decode(errors="replace") if is_text else "a command that it called has raised"


def _is_well_formed(change: Change) -> bool:
    actors = [change.actor, *(receiver for receiver, _ in change.posts)]
    has_hold = bool(change.hold.strip(".")) and "/" not in change.hold
    return has_hold and all(
        it.kind.isidentifier() and len(it.key) <= KEY_BYTES_MAX for it in actors
    )
