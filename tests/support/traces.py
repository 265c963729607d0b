"""OpenTelemetry's real SDK as the global provider of one test, with its spans in memory."""

from collections.abc import Iterator
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from quorate.client import tracing
from quorate.lab.simulation.model.client_process import VirtualEngine


class Traces:
    """The provider, a tracer for the test's own spans, and the spans that have ended."""

    def __init__(self) -> None:
        self.provider, self._exporter = (
            TracerProvider(shutdown_on_exit=False),
            InMemorySpanExporter(),
        )
        self.provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.span = self.provider.get_tracer("test").start_as_current_span

    @property
    def ended(self) -> list[ReadableSpan]:
        return list(self._exporter.get_finished_spans())

    @property
    def names(self) -> list[str]:
        return [span.name for span in self.ended]

    def named(self, name: str) -> list[Any]:
        return [span for span in self.ended if span.name == name]

    def one(self, name: str) -> Any:
        assert self.names.count(name) == 1, self.names
        return self.named(name)[0]


def traced(monkeypatch: pytest.MonkeyPatch) -> Iterator[Traces]:
    """The fixture ``traces``."""
    made = Traces()
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", made.provider)  # the API sets it only once
    monkeypatch.setattr(VirtualEngine, "is_traced", True)
    monkeypatch.setattr(tracing, "_REPORTED", set())
    yield made
    assert not trace.get_current_span().get_span_context().is_valid, "a span has stayed current"
