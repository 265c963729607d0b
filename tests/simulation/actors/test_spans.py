"""The spans of calls, messages and reminders, with OpenTelemetry's SDK."""

import asyncio
from dataclasses import dataclass

import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.trace import SpanKind

import quorate
from process.actors.stage import stage, until
from quorate.client.core.actors.wire import TRACE_BYTES_MAX
from quorate.client.tracing import CONTEXT_BYTES_MAX
from quorate.protocol import actor_records as records
from simulation.actors.stage import staged


@dataclass
class Till:
    cents: int = 0

    @quorate.command
    async def add(self, cents: int) -> None:
        with trace.get_tracer("test").start_as_current_span("own", attributes={"cents": cents}):
            stage().note("baggage", (cents, baggage.get_baggage("user")))
        if cents < 0:
            raise quorate.Refused("negative")
        if "add" in stage().broken:
            stage().broken.clear()
            raise ConnectionError
        self.cents += cents

    @quorate.command
    async def pass_on(self, to: str) -> None:
        await quorate.actor(to, Till).add(await quorate.actor(to, Till).get())

    @quorate.command
    async def later(self, count: int) -> None:
        for _ in range(count):
            quorate.send(self.add, 1)

    @quorate.command
    async def plan(self) -> None:
        quorate.remind(self.add, 1, after_ms=10)

    @quorate.command
    async def hang(self) -> None:
        await asyncio.Event().wait()

    @quorate.query
    async def get(self) -> int:
        return self.cents


def lineage(traces, span):
    """The names of a span and of its ancestors."""
    spans = {each.context.span_id: each for each in traces.ended}
    return [span.name, *(lineage(traces, spans[span.parent.span_id]) if span.parent else ())]


@staged
async def test_a_trace_goes_through_a_call_and_the_calls_that_it_awaits(on, traces):
    """The span under which the worker was opened takes no part, and no span has an argument."""
    with traces.span("start-up"):
        await on.worker(Till)
    with traces.span("request"):
        await on.client.actor("a", Till).pass_on("b")
    outer = ["run Till.pass_on", "call Till.pass_on", "request"]
    assert lineage(traces, traces.one("own")) == ["own", "run Till.add", "call Till.add", *outer]
    assert lineage(traces, traces.one("run Till.get"))[1:] == ["call Till.get", *outer]
    call, run = traces.one("call Till.add"), traces.one("run Till.add")
    assert (call.kind, run.kind, run.parent.is_remote) == (SpanKind.CLIENT, SpanKind.SERVER, True)
    assert call.attributes == run.attributes
    assert list(run.attributes.values()) == ["Till", "b", "add"]
    assert TRACE_BYTES_MAX == CONTEXT_BYTES_MAX


@staged
async def test_commands_that_share_a_save_keep_their_own_contexts(on, traces):
    """One whose caller does not trace begins a trace of its own."""
    with traces.span("start-up"):
        await on.worker(Till)
    untraced = await on.connect()
    untraced._engine.is_traced = False
    await untraced.actor("a", Till).add(0)

    async def request(cents):
        context.attach(baggage.set_baggage("user", str(cents)))
        with traces.span(f"request {cents}"):
            await (on.client if cents % 2 else untraced).actor("a", Till).add(cents)

    await asyncio.gather(*map(request, range(1, 9)))
    roots = {it.attributes["cents"]: lineage(traces, it)[-1] for it in traces.named("own")}
    assert roots == {n: f"request {n}" if n % 2 else "run Till.add" for n in range(9)}
    assert dict(on.notes["baggage"]) == {n: str(n) if n % 2 else None for n in range(9)}


@staged
async def test_both_spans_of_a_failed_call_have_an_error(on, traces):
    """That includes a method that the worker cancels."""
    await on.worker(Till, call_timeout_ms=100)
    with pytest.raises(quorate.Refused):
        await on.client.actor("a", Till).add(-1)
    with pytest.raises(quorate.CallFailed):
        await on.client.actor("a", Till).hang()
    errors = [it.attributes["error.type"] for it in traces.ended if it.name != "own"]
    assert errors == ["Refused", "Refused", "CallFailed", "CallFailed"]


@staged
async def test_each_run_of_a_message_has_a_link_to_its_sender(on, traces):
    """The stored message has no baggage, and reads as one without a context."""
    context.attach(baggage.set_baggage("user", "secret"))
    with traces.span("request"):
        await on.client.send(on.client.actor("a", Till).add, 1)
    (path,) = await on.paths(Till, "a", "inbox")
    data = (await on.client.get(path)).data
    assert b"secret" not in data and records.decode(data, records.Letter).reason == ""
    on.broken.add("add")
    await on.worker(Till)
    await on.emptied(Till, "a", "inbox")
    send, runs = traces.one("send Till.add"), traces.named("run Till.add")
    assert lineage(traces, send) == [send.name, "request"] and send.kind is SpanKind.PRODUCER
    assert [it.status.is_ok for it in runs] == [False, True]
    for run in runs:
        assert (run.kind, run.parent) == (SpanKind.CONSUMER, None)
        assert [link.context.span_id for link in run.links] == [send.context.span_id]


@staged
async def test_only_the_first_of_many_messages_of_a_command_have_a_context(on, traces):
    """A reminder has none either."""
    await on.worker(Till)
    await on.client.actor("a", Till).later(200)
    await on.emptied(Till, "a", "inbox")
    await on.client.actor("a", Till).plan()
    await until(lambda: len(traces.named("run Till.add")) == 201)
    first, *_, last, reminder = traces.named("run Till.add")
    assert first.links[0].context.span_id == traces.named("send Till.add")[0].context.span_id
    assert not last.links and (reminder.kind, reminder.parent) == (SpanKind.INTERNAL, None)
