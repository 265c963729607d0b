"""What the methods of an actor call: ``actor``, ``send``, ``remind`` and their like."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from functools import lru_cache, partial
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    Literal,
    NamedTuple,
    TypeVarTuple,
    cast,
)
from zoneinfo import ZoneInfo

from quorate.actors.classes import calendar_of
from quorate.actors.core.method_run import Callee, MethodRun
from quorate.actors.fenced_work import FencedWork
from quorate.actors.leaked_tasks import is_awaited_by
from quorate.client.actors.handles import (
    RUNNING,
    TIMEOUT_MS,
    WORK,
    Handle,
    Stub,
    message_of,
    sending,
    span_of,
)
from quorate.client.config.address import Duration
from quorate.client.core.actors.caller import Caller
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.message import Message
from quorate.client.environment import Environment
from quorate.errors import CallFailed, UsageError
from quorate.protocol.actor_layout import KEY_BYTES_MAX
from quorate.protocol.actor_records import Reminder

if TYPE_CHECKING:
    from quorate.actors.instance import Kind

Ts = TypeVarTuple("Ts")

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MS: Final = timedelta(milliseconds=1)
_HANDLES_MAX: Final = 1_024
_CALL_MS: Final = 1_000
"""A call of background work that takes so long may be waiting for the actor of that work."""


class ThisCall(NamedTuple):
    """The call, message or reminder that a method is running for.

    Attributes:
        key: the actor's key.
        id: stays the same if the method runs again, also for a repeat with the same
            ``idempotency_key``; use it as an idempotency key elsewhere.
        fence: a fencing token, which rises whenever the actor's partition is taken anew.
        due: for a reminder, when this occurrence was due; else None.
        date: the worker's date now, which the fixture ``quorate_actors`` can advance.
    """

    key: str
    id: str
    fence: int
    due: datetime | None
    date: datetime


def _read_fence(call: ThisCall) -> int:
    """The fencing token."""
    if isinstance(running := RUNNING.get(), Running):
        running.kind.uses_fence = True
    return call[2]


# Until a class has read its fence, no value that its work gets is taken for one.
ThisCall.fence = property(_read_fence)  # type: ignore[assignment]


class Handles:
    """Makes the handles for a worker's methods. They have no state, so ``get`` reuses them."""

    def __init__(self, caller: Caller, engine: Environment) -> None:
        self.caller, self.engine = caller, engine
        self.get: Callable[..., Handle] = lru_cache(_HANDLES_MAX, typed=True)(partial(Handle, self))

    def future(self) -> Any:
        """Make a future with which the current task can await a reply."""
        return asyncio.get_running_loop().create_future()


class Running:
    """The context that all tasks of one run of a method share; it routes their calls to actors."""

    def __init__(self, run: MethodRun, kind: Kind) -> None:
        self.run, self.kind, self.caller = run, kind, run.caller
        self.task: object = None
        self.fenced_work: FencedWork | None = None

    def track_work(self) -> FencedWork | None:
        """What tracks the background work of a command, which is about to start some."""
        if self.fenced_work is None and self.run.is_command and not self.run.is_over:
            self.fenced_work = FencedWork(self.kind.loop, self.run.actor)
        return self.fenced_work

    def call(self, stub: Stub, asked: bytes, then: Callable[[Any], None]) -> Stop:
        """Begin a call to an actor: in the running command's transaction, or else on its own."""
        run, (_, kind, key, timeout_ms, _, receipt) = self.run, stub.target
        if not run.is_over and key == run.actor.key and kind == run.actor.kind:
            self._refuse_in_hook()
        is_query = stub.method.is_query
        receipt = b"" if is_query else receipt
        callee = Callee(stub.described, key, asked, is_query, timeout_ms, receipt, stub.trace)
        if is_query and run.joins_queries:
            return run.call(callee, then, for_update=self._may_update(stub))
        if not is_query:
            if run.is_open:
                return run.call(callee, then)
            if run.job.is_query and not run.is_over:
                raise UsageError(f"a query changes nothing, so it cannot call {stub.method.title}")
            self._refuse_if_undone()
            if (work := WORK.get()) is not None:
                work.note_command(stub.target)
                then = partial(_stop_before, run.host.later(_CALL_MS, work.note_command), then)
        if run.is_over or not (run.is_open or is_awaited_by(self.task)):
            return stub.begin(self.caller, asked, then)
        return run.call_unjoined(callee, then)

    def _may_update(self, query: Stub) -> bool:
        """Whether the method may go on to a command there; two such readers would deadlock."""
        methods, called = query.interface.methods, self.kind.called[self.run.job.method]
        return any(name in methods and not methods[name].is_query for name in called)

    def send(self, message: Message) -> bool:
        """Send a message with the command's save; False if no command is running."""
        if self.run.is_open:
            self.run.send(message)
        self._refuse_if_undone()
        return self.run.is_open

    def _refuse_in_hook(self) -> None:
        """Refuse a call of ``__aenter__`` or ``__aexit__`` to its own actor: it would deadlock."""
        hook = self.run.job.method
        if hook == "__aexit__" or (hook == "__aenter__" and asyncio.current_task() is self.task):
            raise CallFailed(
                f"{hook} cannot call its own actor, whose calls wait for {hook}; use client.send"
            )

    def _refuse_if_undone(self) -> None:
        if self.run.is_command and self.run.has_failed:
            raise UsageError(f"{self.run.job.method} has failed, so its tasks can change no actor")


def _stop_before(stop: Stop, then: Callable[[Any], None], outcome: object) -> None:
    stop()
    then(outcome)


def _running(what: str) -> Running:
    if not isinstance(running := RUNNING.get(), Running):
        outside = {"actor": "; outside one, use client.actor", "send": "; outside one, client.send"}
        raise UsageError(f"quorate.{what} works in a method of an actor{outside.get(what, '')}")
    return running


def this_call() -> ThisCall:
    """Describe the call, message or reminder for which the current method of an actor runs."""
    run = _running("this_call").run
    reminder, date = run.job.reminder, _EPOCH + run.host.date_ms() * _MS
    due = None if reminder is None else _EPOCH + reminder.due_ms * _MS
    return ThisCall(run.actor.key, run.job.public_id, run.fence, due, date)


def actor[A](
    key: str, cls: type[A], *, timeout_ms: Duration = TIMEOUT_MS, delay_ms: Duration = 0
) -> A:
    """A handle of another actor. Calls that a command awaits are part of its transaction.

    Args:
        key: any text of up to 256 bytes.
        cls: the class of that actor.
        timeout_ms: for each call.
        delay_ms: the messages that are sent through this handle run no sooner than after this.
    """
    handles = _running("actor").kind.handles
    try:
        return cast("A", handles.get(key, cls, timeout_ms, delay_ms))
    except TypeError:  # an argument cannot be hashed; the handle says which is wrong
        pass
    return cast("A", Handle(handles, key, cls, timeout_ms, delay_ms))


def send[**P](method: Callable[P, Awaitable[object]], /, *args: P.args, **kwargs: P.kwargs) -> None:
    """Send a message, which is saved with this command and runs later, to completion once.

    Args:
        method: a command of a handle, or of ``self``.
        *args: its arguments.
        **kwargs: its keyword arguments.
    """
    running = _running("send")
    stub = method if isinstance(method, Stub) else _stub_of_own_method(running, method, "send")
    with sending(stub) as span:
        running.run.send(message_of(stub, args, kwargs, span))


def remind[*Ts](
    method: Callable[[*Ts], Awaitable[object]],
    /,
    *args: *Ts,
    name: str | None = None,
    after_ms: Duration | None = None,
    at: datetime | None = None,
    every_ms: Duration | None = None,
    cron: str | None = None,
    zone: str | ZoneInfo = "UTC",
    missed: Literal["once", "all"] = "once",
) -> None:
    """Run a command of ``self`` later. The reminder is saved with this command.

    It replaces the one of the same name. Setting the same call with the same ``every_ms`` or
    ``cron`` again, without a first date, changes nothing.

    Args:
        method: a command of ``self``.
        *args: its arguments, by position.
        name: any text of up to 256 bytes; by default the name of the method.
        after_ms: when it first runs; by default after one period, or at the first match.
        at: when it first runs, as a date with a time zone.
        every_ms: the period in which it runs again.
        cron: the local times at which it runs again, as for ``client.job``.
        zone: the time zone of ``cron``.
        missed: after an outage, whether it runs once or for every occurrence.
    """
    running = _running("remind")
    running.run.require_open("quorate.remind")
    stub = _stub_of_own_method(running, method, "remind")
    asked = message_of(stub, args, {}).asked
    name = stub.method.name if name is None else _checked_name(name)
    if name == stub.method.name and not args:
        asked = b""  # how a record stores a reminder that only names its method
    if missed not in ("once", "all"):
        raise UsageError(f'missed is "once" or "all", not {missed!r}')
    if (after_ms is not None and at is not None) or (every_ms is not None and cron is not None):
        raise UsageError("give at most one of after_ms and at, and one of every_ms and cron")
    date_ms = running.run.host.date_ms()
    period_ms = 0 if every_ms is None else span_of("every_ms", every_ms, 1)
    calendar = None if cron is None else calendar_of(cron, str(zone))
    if at is not None:
        given: object = at
        if not isinstance(given, datetime) or at.utcoffset() is None:
            raise UsageError(f"at is a datetime with a time zone, not {at!r}")
        due_ms: int | None = max(-((_EPOCH - at) // _MS), 1)
    elif after_ms is not None:
        due_ms = date_ms + span_of("after_ms", after_ms, 0)
    else:
        due_ms = calendar.after(date_ms) if calendar else period_ms and date_ms + period_ms
    if not due_ms:
        raise UsageError("say when the reminder is due: after_ms, at, every_ms or cron")
    reminder = Reminder(due_ms, period_ms, cron or "", str(zone), missed == "all", asked)
    running.run.remind(name, reminder, has_date=at is not None or after_ms is not None)


def forget(method: Callable[..., Awaitable[object]] | str, /) -> None:
    """Remove a reminder, if it is set: by its name, or by its command if it was given no name."""
    running = _running("forget")
    running.run.require_open("quorate.forget")
    if isinstance(method, str):
        running.run.forget(method)
    elif (found := _stub_of_own_method(running, method, "forget").method).is_query:
        raise UsageError(f"{found.title} is a query, so it has no reminder")
    else:
        running.run.forget(found.name)


def deactivate() -> None:
    """Remove this actor from memory after this command. The next call loads it again."""
    run = _running("deactivate").run
    run.require_open("quorate.deactivate")
    run.wants_exit = True


def delete() -> None:
    """Delete this actor's state and reminders with this command. A later call finds a new actor.

    The command's messages are still sent, and those that wait for this actor still run.
    """
    run = _running("delete").run
    run.require_open("quorate.delete")
    run.delete()


def _stub_of_own_method(running: Running, method: Any, what: str) -> Stub:
    """Turn a bound method of the running actor into a stub, or raise ``UsageError``."""
    cls, function = running.kind.cls, getattr(method, "__func__", None)
    for each in running.kind.methods.values():
        if each.function is function and isinstance(method.__self__, cls):
            return Stub(running.kind.handles.get(running.run.actor.key, cls, TIMEOUT_MS), each)
    handles = " or of a handle" if what == "send" else ""
    raise UsageError(f"quorate.{what} takes a command of self{handles}, uncalled; not {method!r}")


def _checked_name(name: object) -> str:
    is_text = isinstance(name, str) and name.encode(errors="replace").decode() == name
    if not (is_text and 0 < len(cast("str", name).encode()) <= KEY_BYTES_MAX):
        raise UsageError(
            f"a reminder's name is text of 1 to {KEY_BYTES_MAX} bytes, not {name!r:.300}"
        )
    return str.__str__(cast("str", name))
