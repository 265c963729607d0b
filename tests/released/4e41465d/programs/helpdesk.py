"""A help desk: feeds, a job that is operated, idempotency keys, decorated locks, and traces.

python helpdesk.py HOST:PORT,...
"""

import asyncio
import sys
from dataclasses import dataclass, field
from datetime import timedelta

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import quorate

HOSTS = sys.argv[1] + "/helpdesk"
MINUTE = timedelta(minutes=1)
PATIENT = {"session_timeout_ms": 40_000, "request_timeout_ms": MINUTE, "hangup_timeout_ms": 0}


@dataclass
class Ticket:
    notes: list[str] = field(default_factory=list)

    @quorate.command
    async def note(self, text: str) -> int:
        self.notes.append(text)
        return len(self.notes)

    @quorate.command
    async def follow_up(self) -> None:
        quorate.remind(self.note, "never", name="late", after_ms=timedelta(days=30))
        quorate.remind(self.note, "reminded", name="soon", after_ms=1)
        quorate.forget("late")

    @quorate.command
    async def close(self) -> None:
        quorate.delete()

    @quorate.query
    async def read(self) -> list[str]:
        return self.notes


async def feeds(client):
    await client.create("/routes/eu", b"ann", make_parents=True)
    async with client.feed("/routes") as feed:
        first = await feed.next()
        assert first.is_reset
        assert {path: it.data for path, it in first.znodes.items()} == {"/routes": b"", "/routes/eu": b"ann"}
        async with client.transaction() as change:
            change.delete("/routes/eu")
            change.create("/routes/us", b"bob")
        async for batch in feed:
            assert not batch.is_reset and batch.znodes["/routes/eu"] is None
            assert batch.znodes["/routes/us"].data == b"bob"
            break
    return first.cursor


async def jobs(client):
    attempts, done = [], asyncio.Event()

    async def report(run):
        attempts.append(run.attempt)
        if run.attempt == 1:
            raise ConnectionRefusedError("the mail is down")
        done.set()

    async with client.job("/jobs/report", report, cron="@yearly", retries=1, timeout_ms=MINUTE):
        await client.job("/jobs/report").run_now()
        await done.wait()
    job = client.job("/jobs/report")
    retried, failed = await job.history()
    assert (retried.cause, retried.outcome, retried.attempt) == ("retry", "ok", 2)
    assert (failed.cause, failed.outcome, failed.due) == ("request", "failed", retried.due)
    assert "the mail is down" in failed.error and "report" in failed.where
    assert [await job.pause(), await job.pause(), await job.resume()] == [True, False, True]
    assert attempts == [1, 2]


async def locks(client):
    @client.lock("/locks/printer").if_free()
    async def if_free():
        return "printed"

    @client.lock("/locks/printer")
    async def while_held():
        return await asyncio.create_task(if_free())

    assert (await while_held(), await if_free()) == (None, "printed")


async def actors(client):
    async with quorate.worker(client, [Ticket]):
        ticket = client.actor("17", Ticket, timeout_ms=MINUTE)
        once = client.actor("17", Ticket, idempotency_key="request 1", timeout_ms=MINUTE)
        assert [await once.note("opened"), await once.note("opened")] == [1, 1]
        try:
            await once.note("something else")
        except quorate.UsageError:
            pass
        else:
            raise AssertionError("one key stood for two requests")
        await client.send(client.actor("17", Ticket, delay_ms=50).note, "delayed")
        await ticket.follow_up()
        while len(notes := await ticket.read()) < 3:
            await asyncio.sleep(0.02)
        assert sorted(notes) == ["delayed", "opened", "reminded"]
        await ticket.close()
        assert await ticket.read() == []


async def main():
    async with quorate.connect(sys.argv[1], **PATIENT) as client:
        await client.create("/helpdesk")
    async with quorate.connect(HOSTS, **PATIENT) as client:
        await client.sync("/")
        for part in (jobs, locks, actors):
            await part(client)
        return await feeds(client)


exporter, provider = InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(BatchSpanProcessor(exporter))
trace.set_tracer_provider(provider)

cursor = asyncio.run(main())
with quorate.connect_sync(HOSTS, **PATIENT) as client, client.feed("/routes", after=cursor) as feed:
    batch = feed.next()
    assert (batch.is_reset, sorted(batch.znodes)) == (False, ["/routes/eu", "/routes/us"])
    assert client.job("/jobs/report").history()[0].outcome == "ok"

provider.shutdown()
spans = {span.name: span for span in exporter.get_finished_spans()}
assert {"lock wait", "job run", "call Ticket.note", "send Ticket.note"} <= spans.keys()
assert spans["lock hold"].attributes["quorate.path"] == "/locks/printer"
assert spans["run Ticket.close"].parent.span_id == spans["call Ticket.close"].context.span_id
assert spans["run Ticket.close"].attributes["quorate.actor.key"] == "17"
