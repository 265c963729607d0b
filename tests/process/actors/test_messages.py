"""Messages to actors, on a real node."""

import asyncio
import time
from dataclasses import dataclass, field

import pytest

import quorate
from process.actors.stage import stage, staged, until
from quorate.protocol import actor_records as records
from quorate.testing import QuorateServer

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def server():
    with QuorateServer() as server:
        yield server


@dataclass
class Log:
    lines: list[str] = field(default_factory=list)

    @quorate.command
    async def add(self, line: str) -> None:
        self.lines.append(line)
        stage().note(line, time.time())
        if line in stage().broken:
            raise ConnectionError(line)
        if line == "unwanted":
            raise quorate.Refused("not here")

    @quorate.command
    async def add_at(self, gate: str) -> None:
        self.lines.append(gate)
        await stage().gate(gate)

    @quorate.command
    async def forward(self, to: str, lines: list[str]) -> None:
        self.lines.append("forwarded")
        for line in lines:
            quorate.send(quorate.actor(to, Log).add, line)
        await stage().gate("forward")

    @quorate.command
    async def forward_by_client(self, to: str) -> None:
        await stage().client.send(stage().client.actor(to, Log).add, "by client")
        if "by client" in stage().broken:
            raise quorate.Refused("after all")

    @quorate.command
    async def flood(self) -> None:
        for _ in range(3):
            quorate.send(self.add, "x" * 400_000)

    @quorate.command
    async def leave_a_task(self) -> None:
        async def late():
            await stage().gate("late")
            quorate.send(self.add, "late")

        stage().note("task", asyncio.create_task(late()))

    @quorate.query
    async def read(self) -> list[str]:
        return self.lines


async def letters(on, key, folder):
    found = [await on.client.get(path) for path in await on.paths(Log, key, folder)]
    return [records.decode(each.data, records.Letter) for each in found]


@staged
async def test_messages_wait_for_a_worker_and_run_once_in_order(on):
    """Those that were sent before it started, and those sent since."""
    log, lines = on.client.actor("a", Log), [str(number) for number in range(140)]
    for line in lines[:100]:
        await on.client.send(log.add, line)
    await on.worker(Log)
    for line in lines[100:]:
        await on.client.send(log.add, line=line)
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == lines


@staged
async def test_a_message_that_arrives_while_its_worker_is_disconnected_runs(on):
    """The worker keeps its session, and gets no event for it."""
    client, log = await on.connect(), on.client.actor("a", Log)
    await on.worker(Log, client=client)
    await log.add("call")
    with on.server.cut(client):
        on.server.disconnect(client)
        await on.client.send(log.add, "unseen")
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["call", "unseen"]


@staged
async def test_a_command_that_runs_twice_sends_once(on):
    """Its messages and its state are one write, and nothing is sent before that."""
    first = await on.worker(Log)
    call = asyncio.create_task(on.client.actor("a", Log).forward("b", ["x", "y"]))
    await on.noted("forward")
    first.abort()
    second = await on.worker(Log)
    await on.noted("forward", 2)
    assert (await on.paths(Log, "b", "inbox"), on.notes["x"]) == ([], [])
    on.broken.add("x")  # so that they stay in the inbox
    on.open("forward")
    await call
    stats = [await on.client.exists(path) for path in await on.paths(Log, "b", "inbox")]
    assert [each.czxid for each in stats] == [(await on.znode(Log, "a")).stat.mzxid] * 2
    on.broken.clear()
    on.skip(second, 60_000)
    await on.emptied(Log, "b", "inbox")
    assert await on.client.actor("b", Log).read() == ["x", "y"]


@staged
async def test_a_message_whose_worker_ends_runs_again_with_the_same_id(on):
    """It changes the state once, and the next message has another id."""
    first, log = await on.worker(Log), on.client.actor("a", Log)
    for _ in range(2):
        await on.client.send(log.add_at, "gate")
    await on.noted("gate")
    first.abort()
    on.open("gate")
    await on.worker(Log)
    await on.emptied(Log, "a", "inbox")
    cut_short, again, other = (each.id for each in on.notes["gate"])
    assert (cut_short == again != other, await log.read()) == (True, ["gate", "gate"])


@staged
async def test_a_message_that_raises_is_tried_again_and_holds_back_only_messages(on):
    """The pauses double, the message says why, and calls and other actors are served."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    on.broken.add("first")
    for line in ("first", "second"):
        await on.client.send(log.add, line)
    await on.client.send(on.client.actor("b", Log).add, "other")
    times = await on.noted("first", 3)
    assert (times[1] - times[0] > 0.09, times[2] - times[1] > 0.19) == (True, True)
    await log.add("call")
    await on.noted("other")
    assert [each.reason for each in await letters(on, "a", "inbox")] == [
        "it raised ConnectionError('first')",
        "",
    ]
    on.broken.clear()
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["call", "first", "second"]


@staged
async def test_a_refused_message_is_set_aside(on):
    """It runs once, changes nothing, and the next one follows."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    for line in ("unwanted", "next"):
        await on.client.send(log.add, line)
    await on.emptied(Log, "a", "inbox")
    (failed,) = await letters(on, "a", "failed")
    assert "not here" in failed.reason
    assert (await log.read(), len(on.notes["unwanted"])) == (["next"], 1)


@staged
async def test_deleting_a_message_that_is_stuck_lets_the_next_run(on):
    """The deleted one changes nothing."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    on.broken.add("stuck")
    for line in ("stuck", "next"):
        await on.client.send(log.add, line)
    await on.noted("stuck")
    await on.client.delete((await on.paths(Log, "a", "inbox"))[0])
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["next"]


@staged
async def test_a_message_for_an_unknown_method_waits_for_better_code(on):
    """It is not set aside, and runs on the first worker that has the method."""

    @dataclass
    class LogV1:
        @quorate.command
        async def other(self) -> None: ...

    old, log = await on.worker(LogV1), on.client.actor("a", Log)
    await on.client.send(log.add, "new")
    await until(lambda: old.core.counts["retries"])
    await old.close()
    await on.worker(Log)
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["new"]


@staged
async def test_the_workers_own_client_sends_with_the_save(on):
    """Within a command, ``client.send`` is undone as ``quorate.send`` is."""
    await on.worker(Log, client=on.client)
    on.broken.add("by client")
    with pytest.raises(quorate.Refused, match="after all"):
        await on.client.actor("a", Log).forward_by_client("b")
    on.broken.clear()
    await on.client.actor("a", Log).forward_by_client("b")
    await on.emptied(Log, "b", "inbox")
    assert await on.client.actor("b", Log).read() == ["by client"]


@staged
async def test_what_cannot_be_a_message_is_refused(on):
    """A query, a call, wrong arguments, too many bytes, and a task that outlives its command."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    for wrong, text in [((log.read,), "query"), ((Log.add, "x"), "handle"), ((log.add, 1), "str")]:
        with pytest.raises(quorate.UsageError, match=text):
            await on.client.send(*wrong)
    with pytest.raises(quorate.CallFailed, match="must fit one request"):
        await log.flood()
    await log.leave_a_task()
    on.open("late")
    with pytest.raises(quorate.UsageError, match="outlived"):
        await on.notes["task"][0]
    assert (await on.paths(Log, "a", "inbox"), await log.read()) == ([], [])
