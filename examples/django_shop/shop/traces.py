"""Writes spans to a file, so that the example needs no backend and no further package."""

from pathlib import Path

from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter


def set_up():
    file = Path("spans.jsonl").open("a")  # noqa: SIM115 - for the life of the process
    exporter = ConsoleSpanExporter(out=file, formatter=lambda span: span.to_json(None) + "\n")
    provider = TracerProvider()
    provider.add_span_processor(BatchSpanProcessor(exporter))
    trace.set_tracer_provider(provider)


def middleware(get_response):
    tracer = trace.get_tracer("shop")

    def traced(request):
        parent = propagate.extract(request.headers)
        with tracer.start_as_current_span(request.method, parent, trace.SpanKind.SERVER):
            return get_response(request)

    return traced
