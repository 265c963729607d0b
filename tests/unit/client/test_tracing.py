"""The interface to OpenTelemetry, with the real SDK."""

import os
import signal
import subprocess
import sys

import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import Span
from opentelemetry.sdk.trace.sampling import ParentBased

from quorate.client import tracing
from quorate.client.environment import Environment

ENGINE = Environment()
pytestmark = pytest.mark.usefixtures("traces")

LATE_PROVIDER = """
import sys
from quorate.client import tracing
def works():
    with tracing.start(tracing.Environment(), "a", {}) as span:
        return bool(span.carried())
def loaded():
    return {name for name in sys.modules if name.startswith("opentelemetry")}
assert not works() and not loaded()
from opentelemetry import trace
before = loaded()
assert not works() and loaded() == before
from opentelemetry.sdk.trace import TracerProvider
trace.set_tracer_provider(TracerProvider())
assert works()
"""


def test_nothing_is_imported_until_a_provider_is_set():
    """A provider that is set after quorate's first calls is used."""
    subprocess.run([sys.executable, "-c", LATE_PROVIDER], check=True)


def test_a_block_makes_its_span_current_and_records_its_exception(traces):
    """A root ignores the current span, and that is current again afterwards."""
    with traces.span("outer") as outer:
        span = tracing.start(ENGINE, "run", {"a": 1}, parent=tracing.ROOT)
        with pytest.raises(KeyError), span, traces.span("inner"):
            raise KeyError("x")
        assert trace.get_current_span() is outer
    span.end()
    run = traces.one("run")
    assert run.parent is None and traces.one("inner").parent == run.context
    assert run.attributes == {"a": 1, "error.type": "KeyError"} and not run.status.is_ok
    assert [event.name for event in run.events] == ["exception"]


@pytest.mark.parametrize("size", [10, 2000])
def test_a_carried_context_is_bounded(traces, size):
    """Baggage travels if it fits, and the trace goes on in any case."""
    token = context.attach(baggage.set_baggage("a", "x" * size))
    carried = tracing.start(ENGINE, "call", {}).carried()
    context.detach(token)
    assert len(carried) <= tracing.CONTEXT_BYTES_MAX
    with tracing.start(ENGINE, "method", {}, parent=carried, links=[carried]):
        assert (baggage.get_baggage("a") is not None) == (size == 10)
    method = traces.one("method")
    assert method.parent.is_remote and method.links[0].context == method.parent


@pytest.mark.parametrize("junk", [b"\xff\n:", b"traceparent:00-zz", b"a:b\n" * 1000])
def test_an_invalid_context_begins_a_new_trace(traces, junk):
    """The span does not join whichever trace is current."""
    with traces.span("outer"):
        tracing.start(ENGINE, "method", {}, parent=junk, links=[junk]).end()
    assert traces.one("method").parent is None and not traces.one("method").links


@pytest.mark.parametrize("part", [(ParentBased, "should_sample"), (Span, "end")])
def test_a_broken_sdk_is_reported_once(monkeypatch, caplog, part):
    """Its error reaches no caller."""
    monkeypatch.setattr(*part, None)
    for _ in range(2):
        with tracing.start(ENGINE, "a", {}):
            pass
    assert caplog.text.count("spans are lost") == 1


def test_what_a_signal_handler_raises_is_not_taken_for_a_broken_sampler(monkeypatch):
    """Celery's soft time limit, for example, is an ordinary exception."""

    def handler(*_):
        raise TimeoutError

    monkeypatch.setattr(
        ParentBased, "should_sample", lambda *_, **__: signal.raise_signal(signal.SIGUSR1)
    )
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TimeoutError):
            tracing.start(ENGINE, "a", {})
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_a_forked_child_does_not_end_its_parents_span(traces, monkeypatch):
    """Both processes would export it."""
    span = tracing.start(ENGINE, "a", {})
    with monkeypatch.context() as child:
        child.setattr(os, "getpid", lambda: 1)
        span.end()
    assert not traces.ended
    span.end()
    assert traces.names == ["a"]
