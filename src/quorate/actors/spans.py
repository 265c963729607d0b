"""The span around one run of an actor's method (docs/guides/traces.md).

Each run has a copy of the worker's context variables, and its span is current only there. So the
commands that share a save do not see each other's spans or baggage.
"""

from collections.abc import Callable

from quorate.actors.core.method_run import MethodRun
from quorate.client import tracing
from quorate.client.actors.handles import describe_span
from quorate.client.environment import Environment
from quorate.errors import CallFailed


def start(engine: Environment, run: MethodRun) -> tracing.Span:
    """A call continues its caller's trace.

    A message begins a trace, with a link to its sender's: it may run days later, and a chain of
    messages may never end.
    """
    job = run.job
    name, attributes = describe_span("run", run.actor.kind, run.actor.key, job.method)
    if job.ask is not None:
        return tracing.start(engine, name, attributes, kind="SERVER", parent=job.ask.trace)
    kind: tracing.Kind = "CONSUMER" if job.mail else "INTERNAL"
    return tracing.start(
        engine, name, attributes, kind=kind, parent=tracing.ROOT, links=[job.trace]
    )


def end(
    span: tracing.Span,
    run: MethodRun,
    then: Callable[[object, BaseException | None], None],
    value: object,
    error: BaseException | None,
) -> None:
    """End the span with the method, and pass the method's result or error on."""
    if run.is_conflict:
        span.set("quorate.actor.runs_again", True)
    elif isinstance(error, Exception):
        span.fail(error)
    elif error is not None or run.doom:
        span.fail(CallFailed("the method was cancelled, or a call of its transaction has failed"))
    span.end()
    then(value, error)
