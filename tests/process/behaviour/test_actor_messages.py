"""Messages to actors."""

import asyncio
import time
from dataclasses import dataclass, field

import quorate
from process.actors.stage import stage, staged_behaviour
from quorate.protocol import actor_records as records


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


@staged_behaviour(short="secured-asyncio")
async def test_a_refused_message_is_set_aside(on):
    """It runs once, changes nothing, and the next one follows."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    for line in ("unwanted", "next"):
        await on.client.send(log.add, line)
    await on.emptied(Log, "a", "inbox")
    await on.move()
    (failed,) = await letters(on, "a", "failed")
    assert "not here" in failed.reason
    assert (await log.read(), len(on.notes["unwanted"])) == (["next"], 1)


@staged_behaviour()
async def test_a_message_whose_worker_ends_runs_again_with_the_same_id(on):
    """It changes the state once, and the next message has another id."""
    first, log = await on.worker(Log), on.client.actor("a", Log)
    for _ in range(2):
        await on.client.send(log.add_at, "gate")
    await on.noted("gate")
    await on.move()
    first.abort()
    on.open("gate")
    await on.worker(Log)
    await on.emptied(Log, "a", "inbox")
    cut_short, again, other = (each.id for each in on.notes["gate"])
    assert (cut_short == again != other, await log.read()) == (True, ["gate", "gate"])


@staged_behaviour()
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
    await on.move()
    on.broken.clear()
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["call", "first", "second"]


@staged_behaviour()
async def test_deleting_a_message_that_is_stuck_lets_the_next_run(on):
    """The deleted one changes nothing."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    on.broken.add("stuck")
    for line in ("stuck", "next"):
        await on.client.send(log.add, line)
    await on.noted("stuck")
    await on.move()
    await on.client.delete((await on.paths(Log, "a", "inbox"))[0])
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["next"]
