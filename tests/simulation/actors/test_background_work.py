"""Work that outlasts its command gets nothing saved, and does not share a later command's fence."""

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field

import pytest

import quorate
from process.actors.stage import stage
from quorate.actors.classes import ActorClass
from simulation.actors.stage import staged


async def append_later(items):
    await asyncio.sleep(1)
    items.append("stray")


@dataclass
class Diary:
    lines: list[str] = field(default_factory=list)
    counts: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))

    async def _count(self, step):
        await asyncio.sleep(1)
        self.counts["new"] += step

    async def _serve(self):
        while True:
            line = await asyncio.wait_for(self._queue.get(), 100)
            await asyncio.sleep(0.1)
            self.lines.append(line)
            self._queue.task_done()

    async def _poll(self):
        await asyncio.sleep(0.5)
        self.lines.append(self._queue.get_nowait())
        self._queue.task_done()

    async def start(self, how: str) -> None:
        self._queue, loop = asyncio.Queue(), asyncio.get_running_loop()
        self._work = {
            "task": lambda: loop.create_task(self._count(1)),
            "reader": lambda: loop.create_task(self._count(0)),
            "part": lambda: loop.create_task(append_later(self.lines)),
            "timer": lambda: loop.call_later(1, setattr, self, "lines", ["stray"]),
            "poller": lambda: loop.create_task(self._poll()),
            "server": lambda: loop.create_task(self._serve()),
        }[how]()
        stage().note("work", self._work)

    async def write(self, seconds: float) -> list[str]:
        async def branch(line):
            await asyncio.sleep(seconds / 4)
            self.lines.append(line)
            await asyncio.sleep(seconds)

        self.counts = defaultdict(int)
        await asyncio.gather(*map(branch, "ab"))
        return self.lines

    async def delegate(self) -> list[str]:
        self._queue.put_nowait("given")
        await asyncio.sleep(1)
        await self._queue.join()
        return self.lines

    async def collect_late(self) -> list[str]:
        await asyncio.sleep(2)
        await self._work
        return self.lines

    async def collect(self) -> list[str]:
        await asyncio.wait_for(stage().notes["work"][0], 100)
        return self.lines


async def started(on, how):
    await on.worker(Diary)
    await (diary := on.client.actor("a", Diary)).start(how)
    return diary


@pytest.mark.parametrize(
    ("how", "name"), [("task", "Diary._count"), ("part", "append_later"), ("timer", "setattr")]
)
@staged
async def test_a_command_does_not_save_what_background_work_changes_meanwhile(on, how, name):
    """The error names that work."""
    diary = await started(on, how)
    with pytest.raises(quorate.CallFailed, match=f"{name}, which start has started, has changed"):
        await diary.write(2)
    assert await diary.write(0) == ["a", "b"]


@staged
async def test_a_task_that_only_reads_is_not_blamed(on):
    """Neither for the command's branches, nor for the key that a defaultdict adds."""
    assert await (await started(on, "reader")).write(2) == ["a", "b"]


@pytest.mark.parametrize(
    ("how", "method", "line"),
    [
        ("server", "delegate", "given"),
        ("poller", "delegate", "given"),
        ("part", "collect", "stray"),
        ("part", "collect_late", "stray"),
    ],
)
@staged
async def test_a_task_that_a_command_uses_is_part_of_it(on, how, method, line):
    """The command wakes it, waits for it, or shares an attribute with it."""
    diary = await started(on, how)
    assert await getattr(diary, method)() == [line]
    assert await diary.write(0) == [line, "a", "b"]


async def store(row, fence, seconds):
    await asyncio.sleep(seconds)
    stage().note("rows", (row, fence))


def fence_of(call):
    return call.fence


@dataclass
class Exporter:
    async def write(self, row: str, seconds: float, is_kept: bool = False) -> None:
        task = asyncio.create_task(store(row, fence_of(quorate.this_call()), seconds))
        self._kept = task if is_kept else None

    async def _store_late(self):
        await asyncio.sleep(2)
        await store("old", quorate.this_call().fence, 0)

    async def write_late(self, is_last: bool = False) -> None:
        if is_last:
            quorate.deactivate()
        stage().note("tasks", asyncio.create_task(self._store_late()))

    async def write_by_timer(self, is_cancelled: bool = False) -> None:
        loop, row = asyncio.get_running_loop(), ("old", quorate.this_call().fence)
        timer = loop.call_later(2, stage().note, "rows", row)
        if is_cancelled:
            loop.call_later(1, timer.cancel)
            stage().note("rows", row)

    async def write_soon(self) -> None:
        work = store("old", quorate.this_call().fence, 2)
        asyncio.get_running_loop().call_soon(asyncio.create_task, work)

    async def write_after_a_call(self) -> None:
        async def work(fence):
            await quorate.actor("b", Exporter).touch()
            await store("old", fence, 2)

        stage().note("tasks", asyncio.create_task(work(quorate.this_call().fence)))

    async def write_with_id(self) -> None:
        async def work(call):
            await store("old", -len(call.id), 2)

        stage().note("fences", quorate.this_call().fence)
        stage().note("tasks", asyncio.create_task(work(quorate.this_call())))

    async def write_unfenced(self) -> None:
        stage().note("fences", quorate.this_call().fence)
        stage().note("tasks", asyncio.create_task(store("old", 0, 2)))

    async def write_twice(self, key: str, seconds: float = 2) -> None:
        await quorate.actor(key, Exporter).write("old", seconds)
        await quorate.actor(key, Exporter).write("new", 0)

    async def write_beside_a_caller(self) -> None:
        async def update(row):
            await store("old", row["token"], 2)

        stage().note("tasks", asyncio.create_task(update({"token": quorate.this_call().fence})))
        stage().note("tasks", asyncio.ensure_future(quorate.actor("b", Exporter).touch()))

    async def touch(self) -> None: ...

    async def __aexit__(self, *_):
        for task in stage().notes["tasks"]:
            task.cancel()

    async def write_and_report(self) -> None:
        async def work(call):
            await store("old", call.fence, 1)
            await asyncio.wait_for(quorate.actor(call.key, Exporter).write("new", 0), 100)

        stage().note("tasks", asyncio.create_task(work(quorate.this_call())))


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("calls", "order", "fences"),
    [
        ([("write", "old", 2), ("write", "new", 0)], "old new", 1),
        ([("write_late", True), ("write", "new", 0)], "new", 1),
        ([("write_late",), ("write", "new", 0)], "old new", 1),
        ([("write_beside_a_caller",), ("write", "new", 0)], "old new", 1),
        ([("write_by_timer",), ("write", "new", 0)], "old new", 1),
        ([("write_by_timer", True), ("write", "new", 0)], "old new", 1),
        ([("write_soon",), ("write", "new", 0)], "old new", 1),
        ([("write_after_a_call",), ("write", "new", 0)], "old new", 1),
        ([("write_with_id",), ("write", "new", 0)], "new old", 2),
        ([("write_twice", "b")], "old new", 1),
        ([("write_and_report",)], "old new", 1),
        ([("write", "old", 20), ("write", "new", 0)], "new old", 2),
        ([("write", "old", 2, True), ("write", "new", 0)], "new old", 1),
        ([("write_unfenced",), ("write", "new", 0)], "new old", 2),
    ],
)
@staged
async def test_a_task_with_the_fence_ends_or_is_fenced_before_the_next_command(
    on, calls, order, fences
):
    """Unless the actor keeps it in an attribute. The calls could otherwise share a save."""
    await on.worker(Exporter)
    exporter = on.client.actor("a", Exporter)
    await asyncio.gather(*(getattr(exporter, name)(*given) for name, *given in calls))
    await asyncio.sleep(25)
    rows = dict(on.notes["rows"])
    assert (" ".join(rows), len(set(rows.values()))) == (order, fences)
    assert rows.get("old", 0) <= rows["new"]


@staged
async def test_a_long_task_keeps_its_fence_while_no_command_waits(on):
    """A handover would disturb the partition's other actors."""
    await on.worker(Exporter)
    for row in ("old", "new"):
        await on.client.actor("a", Exporter).write(row, 20)
        await asyncio.sleep(25)
    (_, first), (_, second) = on.notes["rows"]
    assert first == second


@staged
async def test_a_transaction_that_waits_too_long_for_its_own_task_fails(on):
    """With a higher fence it would run again, and start that task again."""
    await on.worker(Exporter)
    with pytest.raises(quorate.CallFailed, match="write has left a thread or task"):
        await on.client.actor("a", Exporter).write_twice("b", 100)


@dataclass
class Asker:
    async def order(self, key: str) -> int:
        async def work():
            await asyncio.sleep(1)
            await quorate.actor(key, Asker).ponder(20)

        stage().note("tasks", asyncio.create_task(work()))
        stage().note("tasks", asyncio.create_task(store("", quorate.this_call().fence, 3)))
        return quorate.this_call().fence

    async def ponder(self, seconds: float) -> int:
        await asyncio.sleep(seconds)
        return quorate.this_call().fence


@staged
async def test_another_actors_command_is_no_work_of_its_caller(on):
    """Within one worker, its task is created in the caller's context."""
    await on.worker(Asker, client=on.client)
    ann, bob = (on.client.actor(key, Asker, timeout_ms=5_000) for key in ("ann", "bob"))
    await bob.ponder(0)
    assert await ann.order("bob") == await ann.ponder(0)


@staged
async def test_a_change_during_the_encoding_is_not_saved_later(on, monkeypatch):
    """A thread can make one at that moment."""
    diary, plain = await started(on, "server"), ActorClass.state_of

    def state_of(kind, it, *more):
        state = plain(kind, it, *more)
        it.lines.append("stray")
        return state

    with monkeypatch.context() as patch:
        patch.setattr(ActorClass, "state_of", state_of)
        await diary.write(0)
    assert await diary.write(0) == ["a", "b", "a", "b"]
