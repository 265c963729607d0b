"""Proxies for calling actors, from either client or from within another actor's method."""

import math
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextvars import ContextVar
from copy import copy
from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Final,
    NamedTuple,
    ParamSpec,
    Protocol,
    Self,
    TypeVar,
    cast,
)

from quorate.client import tracing
from quorate.client.actors.descriptions import description_of
from quorate.client.actors.host import host_of
from quorate.client.config.address import Duration, from_timedelta, milliseconds
from quorate.client.core.actors.caller import Caller, Then
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.message import Message
from quorate.client.core.actors.receipts import fingerprint_of, receipt_for
from quorate.client.core.actors.wire import HOLD_IS_GONE, HOLDS_MAX, Reply
from quorate.client.driver import Driver
from quorate.client.environment import Environment
from quorate.client.errors import HoldLostBefore
from quorate.client.guards import GUARD, require_holds, require_order
from quorate.errors import UsageError
from quorate.objects.context import IN_ACTOR
from quorate.objects.interface import Interface, Method, interface_of
from quorate.objects.wire import failed
from quorate.protocol.actor_layout import KEY_BYTES_MAX
from quorate.protocol.actor_records import ASKED_BYTES_MAX

if TYPE_CHECKING:
    from quorate.client.engine import Engine
    from quorate.client.sync.engine import Engine as BlockingEngine

P = ParamSpec("P")
R = TypeVar("R")

TIMEOUT_MS: Final = 30_000
_HOLD_IS_GONE: Final = failed(HOLD_IS_GONE)
_SPAN_MS_MAX: Final = 1_000 * 365 * 86_400_000


class WorkerScope(Protocol):
    """The worker through which a handle of ``quorate.actor`` calls."""

    caller: Caller
    engine: Environment

    def future(self) -> Any:
        """Create a future that the current task can await."""


class Running(Protocol):
    """The actor method that the current task runs in a worker. ``caller`` sends its calls."""

    caller: Caller

    def call(self, stub: Stub, asked: bytes, then: Callable[[Any], None]) -> Stop:
        """Start a call from this method; return a function that cancels it.

        If both methods are commands, they commit in one transaction. ``then`` gets the outcome.
        """
        ...

    def send(self, message: Message) -> bool:
        """Queue a message to commit with the running command; return False if no command runs."""
        ...


class Work(Protocol):
    """A task or thread that a command has started, and for which its actor may be waiting."""

    def note_command(self, target: Target | None = None) -> None:
        """Note that it calls a command."""


WORK: Final[ContextVar[Work | None]] = ContextVar("quorate's background work", default=None)
RUNNING: Final[ContextVar[Running | None]] = IN_ACTOR


class Scope(NamedTuple):
    """The client through which a handle calls: its engine and its chroot."""

    engine: Engine | BlockingEngine
    root: str


class Handle:
    """A proxy for one remote actor; its attributes are the actor's commands and queries."""

    def __init__(
        self,
        scope: Scope | WorkerScope,
        key: object,
        cls: type,
        timeout_ms: Duration,
        delay_ms: Duration = 0,
        idempotency_key: str | None = None,
    ) -> None:
        if not isinstance(key, str):
            raise UsageError(f"an actor's key is a str, not {key!r}; pass the key first")
        try:
            size_bytes = len(key.encode())
        except UnicodeError:
            raise UsageError(f"the key {key!r} cannot be encoded as UTF-8") from None
        if size_bytes > KEY_BYTES_MAX:
            raise UsageError(f"a key has at most {KEY_BYTES_MAX} bytes, and this has {size_bytes}")
        interface = interface_of(cls, is_async=True)
        target = Target(
            scope,
            interface.name,
            key := str.__str__(key),
            milliseconds("timeout_ms", timeout_ms),
            span_of("delay_ms", delay_ms, 0),
            receipt_for(interface.name, key, idempotency_key),
        )
        vars(self).update(_target=target, _interface=interface)

    def __repr__(self) -> str:
        target = vars(self)["_target"]
        return f"<{target.kind}({target.key!r})>"

    if not TYPE_CHECKING:  # type checkers would accept every name

        def __getattr__(self, name):
            interface = vars(self).get("_interface")
            if interface is None or name not in interface.methods:
                raise AttributeError(
                    f"{name} is not a command or query; the fields of an actor are in its worker, "
                    "so read them with a query"
                )
            stub = vars(self)[name] = self._stub(interface.methods[name])
            return stub

        def __setattr__(self, name, value):
            raise AttributeError(f"only a command can change {name} of an actor")

    def _stub(self, method: Method) -> Stub:
        return Stub(self, method)


class Target(NamedTuple):
    """The actor that a handle calls (class name and key), through which client, and its options."""

    scope: Scope | WorkerScope
    kind: str
    key: str
    timeout_ms: int
    delay_ms: int
    receipt: bytes


class Stub:
    """A callable that invokes one method of one remote actor.

    Attributes:
        trace: the context that goes to the worker; a traced call has a copy of the stub to itself.
    """

    __slots__ = ("described", "interface", "method", "target", "trace")

    def __init__(self, handle: Handle, method: Method) -> None:
        self.target: Target = vars(handle)["_target"]
        self.interface: Interface = vars(handle)["_interface"]
        self.method, self.described = method, description_of(self.interface)
        self.trace = b""

    def __repr__(self) -> str:
        return f"<{self.target.kind}({self.target.key!r}).{self.method.name}>"

    def encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes:
        """Encode a call of this method; raise ``UsageError`` for invalid or too large arguments."""
        asked = self.method.encode(args, kwargs)
        if len(asked) > ASKED_BYTES_MAX:
            raise UsageError(
                f"{self.method.usage}: the arguments have {len(asked):,} bytes, and the limit is "
                f"{ASKED_BYTES_MAX:,}; store the data elsewhere, and pass its name"
            )
        return asked

    def _refusal_of_delay(self) -> UsageError:
        return UsageError(f"only a message can have a delay; send {self!r}, or leave delay_ms out")

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        """Encode the arguments now; return a coroutine that calls the actor's method."""
        if self.target.delay_ms:
            raise self._refusal_of_delay()
        if tracing.is_on(self.target.scope.engine):
            return self._traced_call(self.encode(args, kwargs))
        return self._call(self.encode(args, kwargs))

    async def _traced_call(self, asked: bytes) -> Any:
        with self.span("call", "CLIENT") as span:
            return await self._carrying(span)._call(asked)  # noqa: SLF001

    def span(self, verb: str, kind: tracing.Kind) -> tracing.Span:
        """Start the span of a call or a message."""
        target = self.target
        if not tracing.is_on(target.scope.engine):
            return tracing.NO_SPAN
        name, attributes = describe_span(verb, target.kind, target.key, self.method.name)
        return tracing.start(target.scope.engine, name, attributes, kind=kind)

    def _carrying(self, span: tracing.Span) -> Self:
        stub = copy(self)
        stub.trace = span.carried()
        return stub

    def begin(self, caller: Caller, asked: bytes, then: Then, holds: tuple[str, ...] = ()) -> Stop:
        """Start a call outside any transaction; return a function that cancels it."""
        (_, kind, key, timeout_ms, _, receipt), is_query = self.target, self.method.is_query
        call = caller.call(
            kind,
            key,
            asked,
            then,
            is_query=is_query,
            timeout_ms=timeout_ms,
            described=self.described,
            receipt=b"" if is_query else receipt,
            trace=self.trace,
            holds=holds,
        )
        return partial(caller.cancel, call)

    def _holds(self) -> tuple[str, ...]:
        """The znodes that the call's save must check; raise ``HoldLostBefore`` for a lost hold."""
        guard = None if self.method.is_query else require_holds(f"call {self!r}")
        engine: Any = self.target.scope.engine
        blocks = [it for it in guard.blocks if it.is_near(engine)] if guard else []
        return tuple(block.holder.wire_path.decode() for block in blocks[-HOLDS_MAX:])

    def _require_kept_holds(self, answer: bytes) -> None:
        if answer == _HOLD_IS_GONE:
            raise HoldLostBefore(f"call {self!r}: it was not done, because {HOLD_IS_GONE}")

    def _tell_work(self) -> None:
        if (work := WORK.get()) is not None and not self.method.is_query:
            work.note_command(self.target)

    async def _call(self, asked: bytes) -> Any:
        scope, running = self.target.scope, RUNNING.get()
        if isinstance(scope, Scope):
            assert isinstance(scope.engine, Driver)
            future, caller = scope.engine.future(), host_of(scope.engine, scope.root).caller
        else:
            future, caller = scope.future(), scope.caller
        holds = () if GUARD.get() is None else self._holds()
        if running is not None and running.caller is caller:
            stop = running.call(self, asked, partial(_resolve, future))
        else:
            self._tell_work()
            stop = self.begin(caller, asked, partial(_resolve, future), holds)
        answer = await _answer(future, stop)
        if holds:
            self._require_kept_holds(answer)
        return self.method.read(answer)


class BlockingStub(Stub):
    """A callable that invokes one method of one remote actor, and blocks for the result."""

    __slots__ = ()

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        """Call the method, and wait for its result."""
        if self.target.delay_ms:
            raise self._refusal_of_delay()
        asked = self.encode(args, kwargs)
        if tracing.is_on(self.target.scope.engine):
            with self.span("call", "CLIENT") as span:
                return self._carrying(span)._block(asked)  # noqa: SLF001
        return self._block(asked)

    def _block(self, asked: bytes) -> Any:
        scope = self.target.scope
        assert isinstance(scope, Scope)
        self._tell_work()
        holds = () if GUARD.get() is None else self._holds()

        async def call(driver: Driver) -> bytes:
            future, caller = driver.future(), host_of(driver, scope.root).caller
            return await _answer(
                future, self.begin(caller, asked, partial(_resolve, future), holds)
            )

        answer: Any = scope.engine.with_driver(call)
        if holds:
            self._require_kept_holds(answer)
        return self.method.read(answer)


class ActorHandle[A](Handle):
    """A blocking proxy for an actor. ``handle.deposit(5)`` works too, but is not type-checked."""

    def _stub(self, method: Method) -> BlockingStub:
        return BlockingStub(self, method)

    def call(
        self,
        method: Callable[Concatenate[A, P], Awaitable[R]],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> R:
        """Call a method, with static type checking: ``handle.call(Account.deposit, 5)``."""
        result: R = self._stub_of(method)(*args, **kwargs)
        return result

    def send(
        self,
        method: Callable[Concatenate[A, P], Awaitable[object]],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> None:
        """Send a durable message: ``handle.send(Account.deposit, 5)``. No worker need run."""
        stub = self._stub_of(method)
        scope = stub.target.scope
        assert isinstance(scope, Scope)
        with sending(stub) as span:
            scope.engine.with_driver(posting(stub, scope, args, kwargs, span))

    def _stub_of(self, function: object) -> BlockingStub:
        return self._stub(vars(self)["_interface"].method_for(function))


def blocking_handle[A](scope: Scope, key: str, cls: type[A], *options: Any) -> ActorHandle[A]:
    """Create an actor's proxy for the blocking client.

    If the actor has a method ``call`` or ``send``, that is used unless a function is passed first.
    """
    handle: ActorHandle[A] = ActorHandle(scope, key, cls, *options)
    methods = vars(handle)["_interface"].methods
    for name in ("call", "send"):
        if name in methods:
            own, general = BlockingStub(handle, methods[name]), getattr(handle, name)
            vars(handle)[name] = partial(_dispatch, own, general)
    return handle


def _dispatch(own: Stub, general: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    return (general if args and hasattr(args[0], "__code__") else own)(*args, **kwargs)


def handle_of(scope: Scope, key: str, cls: type, *options: Any) -> Any:
    """Create an actor's proxy: awaitable for the asyncio client, blocking for the blocking one."""
    if isinstance(scope.engine, Driver):
        return Handle(scope, key, cls, *options)
    return blocking_handle(scope, key, cls, *options)


def span_of(name: str, value: object, least: int) -> int:
    """Validate a ``Duration`` that may last for years, and round it up to whole milliseconds."""
    number = from_timedelta(value)
    is_number = isinstance(number, (int, float)) and not isinstance(number, bool)
    if not (is_number and least <= cast("float", number) <= _SPAN_MS_MAX):
        raise UsageError(
            f"{name} is a number of milliseconds from {least} to 1,000 years, not {value!r}"
        )
    return math.ceil(cast("float", number))


def describe_span(verb: str, kind: str, key: str, method: str) -> tuple[str, dict[str, str]]:
    """The name and the attributes of a span, in a caller or in a worker."""
    attributes = {
        "quorate.actor.class": kind,
        "quorate.actor.key": key,
        "quorate.actor.method": method,
    }
    return f"{verb} {kind}.{method}", attributes


def sending(stub: object) -> tracing.Span:
    """Start the span of a message. ``posting`` refuses what is no stub."""
    return stub.span("send", "PRODUCER") if isinstance(stub, Stub) else tracing.NO_SPAN


def message_of(
    stub: Stub, args: Sequence[Any], kwargs: Mapping[str, Any], span: tracing.Span = tracing.NO_SPAN
) -> Message:
    """Encode a message to an actor; raise ``UsageError`` for a query."""
    if stub.method.is_query:
        raise UsageError(f"{stub.method.title} is a query, and nobody would get its result")
    target, asked = stub.target, stub.encode(args, kwargs)
    trace = span.carried(with_baggage=False)  # it is stored, and only makes a link
    fingerprint = target.receipt and fingerprint_of(asked, stub.method, is_message=True)
    return Message(
        stub.described, target.key, asked, target.delay_ms, target.receipt, trace, fingerprint
    )


def posting(
    stub: object, scope: Scope, args: Sequence[Any], kwargs: Mapping[str, Any], span: tracing.Span
) -> Callable[[Driver], Coroutine[Any, Any, None]]:
    """Encode a message for ``Client.send``; return a coroutine function that saves it durably."""
    if not isinstance(stub, Stub):
        raise UsageError(
            f"send takes a command of a handle, uncalled, and then its arguments; not {stub!r}"
        )
    message, due_ms = message_of(stub, args, kwargs, span), scope.engine.due(stub.target.timeout_ms)
    running, guard = RUNNING.get(), require_holds(where := f"send {stub!r}")
    require_order(scope.engine, guard, where)

    async def post(driver: Driver) -> None:
        host = host_of(driver, scope.root)
        # A command's message commits with its state, or each retry of the command would send it.
        if not (running and running.caller is host.caller and running.send(message)):
            await host.post(message, due_ms, guard)

    return post


async def _answer(future: Any, stop: Stop) -> bytes:
    try:
        outcome: Reply | Exception = await future
    except BaseException:
        stop()
        raise
    if isinstance(outcome, Exception):
        raise outcome
    return outcome.answer


def _resolve(future: Any, outcome: object) -> None:
    if outcome is None:
        future.cancel()  # unlike an error, the command's ``except Exception`` cannot catch this
    elif not future.done():
        future.set_result(outcome)
