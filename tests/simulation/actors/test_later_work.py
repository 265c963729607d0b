"""Delayed messages, and reminders with names and arguments."""

import asyncio
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace

import pytest

import quorate
from process.actors.stage import stage, until
from quorate.client.core.actors.wire import Lock
from quorate.protocol import actor_records as records
from quorate.protocol.actor_records import REMINDERS_BYTES_MAX, REMINDERS_MAX
from simulation.actors.stage import staged, staged_in_two_groups

DAY_MS = 86_400_000


@dataclass
class Diary:
    lines: list[str] = field(default_factory=list)

    @quorate.command
    async def add(self, line: str = "", price: Decimal = Decimal(0)) -> None:
        stage().note(line, (quorate.this_call().id, price))
        if line in stage().broken:
            raise quorate.Refused(line) if line == "unwanted" else ConnectionError(line)
        self.lines.append(line)

    @quorate.command
    async def pass_on(self, to: str, delay_ms: int, by: str = "") -> None:
        if by:
            await quorate.actor(by, Diary).pass_on(to, delay_ms)
        else:
            quorate.send(quorate.actor(to, Diary, delay_ms=delay_ms).add, "passed on")

    @quorate.command
    async def plan(self, lines: dict[str, str], after_ms: int, every_ms: int | None = None) -> None:
        for name, line in lines.items():
            price = Decimal("1.5")
            quorate.remind(self.add, line, price, name=name, after_ms=after_ms, every_ms=every_ms)

    @quorate.command
    async def plan_unnamed(self, *line: str) -> None:
        quorate.remind(self.add, *line, after_ms=DAY_MS)

    @quorate.command
    async def plan_past(self, line: str) -> None:
        quorate.remind(self.add, line, name="past", at=datetime(2020, 1, 1, tzinfo=UTC))

    @quorate.command
    async def cancel(self, name: str) -> None:
        quorate.forget(name or self.add)

    @quorate.query
    async def read(self) -> list[str]:
        return self.lines


@staged
async def test_a_delayed_message_runs_at_its_date_and_holds_up_no_other(on):
    """Its actor sleeps meanwhile, and another worker takes over."""
    first, diary = await on.worker(Diary), on.client.actor("a", Diary)
    for line, delay_ms in (("year", timedelta(days=365)), ("late", 3_000), ("soon", 500)):
        await on.client.send(on.client.actor("a", Diary, delay_ms=delay_ms).add, line)
    await asyncio.sleep(0.45)
    assert not first.core.active
    await on.client.send(diary.add, "now")
    await asyncio.sleep(0.1)
    assert await diary.read() == ["now", "soon"]
    first.abort()
    second = await on.worker(Diary)
    await on.noted("late")
    on.skip(second, 364 * DAY_MS)
    await asyncio.sleep(1)
    assert await diary.read() == ["now", "soon", "late"]
    on.skip(second, DAY_MS)
    await on.emptied(Diary, "a", "inbox")
    assert await diary.read() == ["now", "soon", "late", "year"]
    with pytest.raises(quorate.UsageError, match="only a message can have a delay"):
        on.client.actor("a", Diary, delay_ms=1).add("call")
    with pytest.raises(quorate.UsageError, match="delay_ms is"):
        on.client.actor("a", Diary, delay_ms=-1)


@staged
async def test_a_transaction_that_names_no_lock_is_refused(on, monkeypatch):
    """Its worker is from before 0.3.0, and would store a delayed message without its date."""
    await on.worker(Diary)
    old_locks = SimpleNamespace(SHARED=Lock.UNNAMED, EXCLUSIVE=Lock.UNNAMED)
    monkeypatch.setattr("quorate.actors.core.method_run.Lock", old_locks)
    with pytest.raises(quorate.CallFailed, match="upgrade them together"):
        await on.client.actor("a", Diary).pass_on("c", DAY_MS, "b")


@staged
async def test_delayed_messages_keep_their_order_without_a_worker(on):
    """Each runs after those that were stored before its date, and before the later ones."""
    for line, delay_ms in (("4", 2_500), ("2", 1_500), ("1", 0), ("never", DAY_MS)):
        await on.client.send(on.client.actor("a", Diary, delay_ms=delay_ms).add, line)
    for line, seconds in (("3", 2), ("5", 1)):
        await asyncio.sleep(seconds)
        await on.client.send(on.client.actor("a", Diary).add, line)
    await on.worker(Diary)
    await asyncio.sleep(1)
    assert await on.client.actor("a", Diary).read() == list("12345")


@staged_in_two_groups
async def test_a_command_sends_a_delayed_message_with_its_save(on):
    """So does one that another awaits. A message that an operator deletes never runs."""
    worker = await on.worker(Diary)
    for by in ("", "b", ""):
        await on.client.actor("a", Diary).pass_on("c", DAY_MS, by)
    await asyncio.sleep(1)
    await on.client.delete((await on.paths(Diary, "c", "inbox"))[2])
    assert not on.notes["passed on"]
    on.skip(worker, DAY_MS)
    await on.emptied(Diary, "c", "inbox")
    assert await on.client.actor("c", Diary).read() == ["passed on"] * 2


@staged
async def test_reminders_of_one_command_are_told_apart_by_their_names(on):
    """Each keeps its arguments for the next worker, and one that fails holds up no other."""
    first, diary = await on.worker(Diary), on.client.actor("a", Diary)
    on.broken.add("failing")
    lines = {" ": "failing", "x/\n": "replaced", "cancel": "forgotten", "add": "plain"}
    await diary.plan(lines, DAY_MS)
    await diary.plan({"x/\n": "repeating"}, DAY_MS, DAY_MS)
    await diary.cancel("cancel")
    first.abort()
    worker = await on.worker(Diary)
    for day in (1, 2):
        await diary.read()
        on.skip(worker, DAY_MS)
        await on.noted("repeating", day)
    on.broken.clear()
    await until(lambda: len(on.notes["failing"]) > 1)
    on.skip(worker, 60_000)
    await asyncio.sleep(0.1)
    assert sorted(await diary.read()) == ["failing", "plain", "repeating", "repeating"]
    (one, price), (other, _) = on.notes["repeating"]
    assert (one != other, one.isprintable(), price) == (True, True, Decimal("1.5"))
    assert list((await on.record(Diary, "a")).reminders) == ["x/\n"]


@staged
async def test_reminders_with_other_arguments_have_other_ids(on):
    """Their name and date may be the same; a provider would take the second for a repeat."""
    await on.worker(Diary)
    for line in ("one", "other"):
        await on.client.actor("a", Diary).plan_past(line)
        await on.noted(line)
    assert on.notes["one"] != on.notes["other"]


@staged
async def test_a_reminder_without_a_name_has_that_of_its_command(on):
    """Without arguments too, it is stored as every release reads it."""
    await on.worker(Diary)
    diary = on.client.actor("a", Diary)
    for arguments, fields in ((["line"], {"due_ms", "asked"}), ([], {"due_ms"})):
        await diary.plan_unnamed(*arguments)
        stored = records.decode((await on.znode(Diary, "a")).data, dict)["reminders"]
        assert {name: set(each) for name, each in stored.items()} == {"add": fields}
    await diary.cancel("")
    assert not (await on.record(Diary, "a")).reminders


@staged
async def test_a_named_reminder_is_set_aside_and_set_again_under_its_name(on):
    """The others of its command stay."""
    await on.worker(Diary)
    diary = on.client.actor("a", Diary)
    on.broken.add("unwanted")
    await diary.plan_unnamed()
    await diary.plan({"mine": "unwanted"}, 0)
    (path,) = await until(lambda: on.paths(Diary, "a", "failed"))
    assert list((await on.record(Diary, "a")).reminders) == ["add"]
    on.broken.clear()
    inbox = (await on.place(Diary, "a")).mail()
    await on.client.create(inbox, (await on.client.get(path)).data, sequential=True)
    first, again = await on.noted("unwanted", 2)
    assert (first, await diary.read()) == (again, ["unwanted"])


@staged
async def test_reminders_are_bounded_in_number_and_size(on):
    """A command that exceeds a limit changes nothing."""
    await on.worker(Diary)
    diary = on.client.actor("a", Diary)
    await diary.plan(dict.fromkeys(map(str, range(REMINDERS_MAX)), ""), DAY_MS)
    for lines in ({"more": ""}, {"0": "x" * REMINDERS_BYTES_MAX}):
        with pytest.raises(quorate.CallFailed, match="at most 1,000 reminders"):
            await diary.plan(lines, 0)
    for name in ("", "é" * 129):
        with pytest.raises(quorate.UsageError, match="1 to 256 bytes"):
            await diary.plan({name: ""}, 0)
    assert (len((await on.record(Diary, "a")).reminders), await diary.read()) == (REMINDERS_MAX, [])
