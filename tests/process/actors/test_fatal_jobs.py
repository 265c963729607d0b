"""A call, message or reminder that ends its process is set aside, and the others go on."""

import importlib.util
import sys
import time

import pytest

import quorate
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import PARTITIONS, folder_of, partition_of
from support.harness import PATIENCE, wait_until
from support.worker_processes import WorkerProcesses

pytestmark = pytest.mark.process

SOURCE = """
import asyncio
import multiprocessing
import os
import time
from dataclasses import dataclass, field

import quorate


@dataclass
class Parser:
    seen: list[str] = field(default_factory=list)

    @quorate.command
    async def parse(self, text: str) -> None:
        self.seen.append(text)
        if text == "fatal":
            os._exit(1)

    @quorate.command
    async def ponder(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        self.seen.append("pondered")

    @quorate.command
    async def end_a_child(self) -> int:
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[5])
        child.start()
        await asyncio.sleep(0.2)
        child.terminate()
        child.join()
        return child.exitcode

    @quorate.command
    async def consult(self, keys: list[str]) -> None:
        await asyncio.gather(*(quorate.actor(key, Parser).ponder(1) for key in keys))

    @quorate.command
    async def relay(self, key: str) -> None:
        await quorate.actor(key, Parser).parse("fatal")

    @quorate.command
    async def plan(self) -> None:
        quorate.remind(self.scheduled, every_ms=200)

    @quorate.command
    async def scheduled(self) -> None:
        os._exit(1)

    @quorate.query
    async def get(self, is_fatal: bool = False) -> list[str]:
        return os._exit(1) if is_fatal else self.seen
"""


class Stage:
    """By default four workers of ``Parser``, which nobody restarts, and a blocking client."""

    def __init__(self, client, workers, cls):
        self.client, self.workers, self.cls = client, workers, cls

    def actor(self, key):
        return self.client.actor(key, self.cls, timeout_ms=PATIENCE * 1000)

    @property
    def deaths(self):
        return sum(each.process.poll() is not None for each in self.workers.running)

    def failed(self):
        folders = [folder_of("Parser", number, "failed") for number in range(PARTITIONS)]
        found = [it for path in folders for it in self.client.children_data(path).values()]
        return [records.decode(each.data, records.Letter) for each in found]


@pytest.fixture
def stage(hosts, tmp_path, monkeypatch, request):
    file = tmp_path / "parsers.py"
    file.write_text(SOURCE)
    spec = importlib.util.spec_from_file_location("parsers", file)
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "parsers", module)
    spec.loader.exec_module(module)
    with (
        quorate.connect_sync(hosts) as client,
        WorkerProcesses(tmp_path, f"{file}:Parser", hosts) as workers,
    ):
        for _ in range(getattr(request, "param", 4)):
            workers.start()
        workers.wait_settled(client)
        yield Stage(client, workers, module.Parser)


def test_a_fatal_message_is_set_aside_and_its_neighbours_run_once(stage):
    """They are in the same batch, and keep their order."""
    for text in ["a", "b", "fatal", "c", "d"]:
        stage.client.send(stage.actor("x").parse, text)
        stage.client.send(stage.actor("y").parse, text.upper())
    wait_until(stage.failed, PATIENCE, "it is set aside")
    wait_until(lambda: stage.actor("x").get() == list("abcd"), PATIENCE, "the others have run")
    wait_until(lambda: stage.actor("y").get() == [*"AB", "FATAL", *"CD"], PATIENCE, "y is done")
    (letter,) = stage.failed()
    assert b"fatal" in letter.asked
    assert "workers have ended" in letter.reason
    assert stage.deaths <= 3


def test_a_fatal_call_is_set_aside_and_its_caller_is_told(stage):
    """An operator may retry it, so its outcome is unknown."""
    with pytest.raises(quorate.OutcomeUnknown, match="set aside"):
        stage.actor("x").parse("fatal")
    assert (stage.deaths, stage.actor("x").get()) == (3, [])
    assert [records.method_of(each.asked) for each in stage.failed()] == ["parse"]


def test_a_fatal_reminder_does_not_come_again(stage):
    """Its schedule is set aside with it."""
    stage.actor("x").plan()
    wait_until(stage.failed, PATIENCE, "it is set aside")
    assert [each.reminder.every_ms for each in stage.failed()] == [200]
    assert (stage.actor("x").get(), stage.deaths) == ([], 3)
    assert not any(stage.client.children(folder_of("Parser", n, "alarms")) for n in range(64))


def test_a_fatal_query_is_not_sent_for_ever(stage):
    """It has changed nothing, so there is nothing to set aside."""
    with pytest.raises(quorate.CallFailed, match="workers have ended"):
        stage.actor("x").get(True)
    assert (stage.deaths, stage.failed()) == (3, [])


@pytest.mark.parametrize("stage", [7], indirect=True)
def test_a_command_whose_callee_is_fatal_is_set_aside(stage):
    """The two may share a worker or not, as the ports decide."""
    with pytest.raises(quorate.OutcomeUnknown, match="set aside"):
        stage.actor("x").relay("y")
    assert [records.method_of(each.asked) for each in stage.failed()] == ["relay"]
    assert stage.deaths <= 6


@pytest.mark.parametrize("stage", [1], indirect=True)
def test_slow_messages_beside_a_fatal_one_are_neither_blamed_nor_run_in_turn(stage):
    """One worker runs them all, and is restarted. In turn they would take four minutes."""
    workers, keys = stage.workers, [f"slow-{number}" for number in range(60)]
    for each in list(workers.running):
        workers.kill(each)
    for key in keys:
        stage.client.send(stage.actor(key).ponder, 4)
    stage.client.send(stage.actor("x").parse, "fatal")

    def is_done():
        if stage.deaths == len(workers.running):
            workers.start()
        folders = [folder_of("Parser", number, "inbox") for number in range(PARTITIONS)]
        return not any(map(stage.client.children, folders))

    wait_until(is_done, PATIENCE, "every message has run or is set aside")
    assert [records.method_of(each.asked) for each in stage.failed()] == ["parse"]
    assert {tuple(stage.actor(key).get()) for key in keys} == {("pondered",)}
    assert stage.deaths <= 4


@pytest.mark.parametrize("stage", [1], indirect=True)
def test_a_method_can_terminate_its_child_process(stage):
    """The child must not inherit the handler that drains the worker."""
    assert stage.actor("x").end_a_child() == -15


def test_one_death_does_not_set_aside_a_command_with_many_callees(stage):
    """The dead worker had several of their partitions."""
    lock = folder_of("Parser", partition_of("x", PARTITIONS), "lock")
    own = stage.client.election(lock).leader().note.decode()
    keys = [f"callee-{number}" for number in range(40)]
    stage.client.send(stage.actor("x").consult, keys)
    time.sleep(0.5)
    stage.workers.kill(next(each for each in stage.workers.running if each.address != own))
    wait_until(lambda: stage.actor(keys[0]).get() or stage.failed(), PATIENCE, "it has ended")
    assert [stage.actor(key).get() for key in keys] == [["pondered"]] * len(keys)
