"""Spans for OpenTelemetry (docs/guides/traces.md). No other module knows that library.

    with tracing.start(engine, "job run", {"quorate.path": path}, parent=tracing.ROOT) as span:
        ...  # the span is current here, and ends with the block and its exception

Without ``with``, a span is never current, and any thread or task may ``end`` it.

Invariants:
    * Nothing is imported until the program has set a tracer provider. Each ``start`` looks for
      one, so it may be set at any time, also after a fork.
    * An error in a sampler, processor, exporter or propagator reaches no caller. What a signal
      handler raises meanwhile does.
    * A span ends at most once, and only in the process that has started it.
"""

import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache, wraps
from itertools import pairwise
from traceback import walk_tb
from typing import Any, Final, Literal, Self, TypeAlias

from quorate.client.environment import Environment
from quorate.client.log import warn
from quorate.late_imports import late_import

Kind: TypeAlias = Literal["INTERNAL", "CLIENT", "SERVER", "PRODUCER", "CONSUMER"]

ROOT: Final = b""
"""As a ``parent``: the span begins a trace, whichever span is current."""

CONTEXT_BYTES_MAX: Final = 1024
"""The limit of a context that travels to another process; workers refuse a larger one."""

_API: Final = "opentelemetry.trace"
_FIELD: Final = re.compile(rb"([!-9;-~]+):([ -~]*)")
_REPORTED: Final[set[type]] = set()


def _guarded[**P, T](function: Callable[P, T]) -> Callable[P, T | None]:
    """Decorate a function that calls OpenTelemetry, so that it returns None if that fails."""

    @wraps(function)
    def guarded(*args: P.args, **kwargs: P.kwargs) -> T | None:
        try:
            return function(*args, **kwargs)
        except Exception as error:
            if _is_from_signal_handler(error):
                raise
            if (kind := type(error)) not in _REPORTED:
                _REPORTED.add(kind)
                warn("spans are lost, because OpenTelemetry has raised %r", error)
            return None

    return guarded


def _is_from_signal_handler(error: Exception) -> bool:
    """A handler is called with the frame that it interrupts, which is its caller's."""
    for (caller, _), (frame, _) in pairwise(walk_tb(error.__traceback__)):
        for value in list(frame.f_locals.values()):
            if value is caller or (type(value) is tuple and any(it is caller for it in value)):
                return True
    return False


class Span:
    """One span. ``NO_SPAN`` stands for none: it is false, and its methods do nothing."""

    def __init__(self, span: Any = None, context: Any = None) -> None:
        self._span, self._context, self._pid = span, context, os.getpid()
        self._unended = {} if span is None else {self._pid: span}
        self._token: object = None

    def __bool__(self) -> bool:
        return self._span is not None

    def __enter__(self) -> Self:
        if self._span is not None:
            self._token = self.attach()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _: object) -> None:
        if self._span is not None:
            # The collector closes an abandoned coroutine in any context.
            if self._token is not None and not isinstance(error, GeneratorExit):
                self._detach()
            self.end(error)

    @_guarded
    def attach(self) -> object:
        """Make the span current for good, in a ``Context`` that only its own work uses."""
        return _library().context.attach(self._context)

    @_guarded
    def _detach(self) -> None:
        _library().context.detach(self._token)

    @_guarded
    def set(self, key: str, value: str | int) -> None:
        """Set an attribute. It must not hold a call's arguments, a znode's data or a secret."""
        if self._unended:
            self._span.set_attribute(key, value)

    @_guarded
    def fail(self, error: BaseException | None) -> None:
        """Record an ``Exception``; a cancellation or the program's exit is not a failure."""
        if isinstance(error, Exception) and self._unended and self._span.is_recording():
            name = type(error).__qualname__
            self._span.set_attribute("error.type", name)
            self._span.set_status(_library().trace.StatusCode.ERROR, name)
            self._span.record_exception(error)

    @_guarded
    def end(self, error: BaseException | None = None) -> None:
        """End the span, after ``fail(error)``; harmless if it has ended."""
        self.fail(error)
        if (span := self._unended.pop(os.getpid(), None)) is not None:
            span.end()

    def carried(self, *, with_baggage: bool = True) -> bytes:
        """The span's context, for ``start`` in another process: lines of ``name:value``."""
        if self._span is None:
            return b""
        return _inject(self._span, self._context if with_baggage else None) or b""


NO_SPAN: Final = Span()


def is_on(engine: Environment) -> bool:
    """Whether the program has set a tracer provider. A hot path asks before it builds a span."""
    return _API in sys.modules and engine.is_traced and _tracer() is not None


def start(
    engine: Environment,
    name: str,
    attributes: Mapping[str, str | int],
    *,
    kind: Kind = "INTERNAL",
    parent: bytes | None = None,
    links: Sequence[bytes] = (),
) -> Span:
    """Start a span, without making it current.

    Args:
        engine: the client's engine or driver. Those of the simulator make no spans.
        name: one of few; what varies, such as a path, belongs in ``attributes``.
        attributes: what samplers see.
        kind: the name of a ``SpanKind``.
        parent: None for the current span, ``ROOT``, or what another span has ``carried``.
        links: what related spans have ``carried``.
    """
    return (is_on(engine) and _start(name, attributes, kind, parent, links)) or NO_SPAN


@_guarded
def _start(
    name: str, attributes: object, kind: Kind, parent: bytes | None, links: Sequence[bytes]
) -> Span:
    trace = _library().trace
    context = None if parent is None else _extract(parent) or _library().context.Context()
    related = [trace.get_current_span(it).get_span_context() for it in map(_extract, links) if it]
    linked = [trace.Link(each) for each in related if each.is_valid]
    tracer: Any = _tracer()
    span = tracer.start_span(name, context, trace.SpanKind[kind], attributes, linked)
    return Span(span, trace.set_span_in_context(span, context))


@_guarded
def _inject(span: object, context: object) -> bytes:
    """Short fields come first, so that large baggage does not displace the trace's id."""
    fields: dict[str, str] = {}
    context = _library().trace.set_span_in_context(span, context or _library().context.Context())
    _library().propagate.inject(fields, context)
    carried = b""
    for line in sorted((f"{name}:{value}".encode() for name, value in fields.items()), key=len):
        if _FIELD.fullmatch(line) and len(carried) + len(line) < CONTEXT_BYTES_MAX:
            carried += line + b"\n"
    return carried


@_guarded
def _extract(carried: bytes) -> Any:
    if not 0 < len(carried) <= CONTEXT_BYTES_MAX:
        return None
    matches = filter(None, map(_FIELD.fullmatch, carried.split(b"\n")))
    fields = {match[1].decode(): match[2].decode() for match in matches}
    return _library().propagate.extract(fields, _library().context.Context())


@_guarded
def _tracer() -> Any:
    api = sys.modules[_API]
    if not hasattr(api, "get_tracer_provider"):  # another thread is importing it
        return None
    provider = api.get_tracer_provider()
    is_unset = isinstance(provider, (api.ProxyTracerProvider, api.NoOpTracerProvider))
    return None if is_unset else _tracer_of(provider)


@lru_cache(maxsize=1)
def _tracer_of(provider: Any) -> Any:
    return provider.get_tracer("quorate", sys.modules["quorate"].__version__)


@cache
def _library() -> Any:
    with late_import():
        import opentelemetry.context  # noqa: PLC0415
        import opentelemetry.propagate  # noqa: PLC0415

    return opentelemetry
