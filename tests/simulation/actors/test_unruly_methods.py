"""Methods that leave tasks behind, hang, or go round in circles cost no data and stop no worker."""

import asyncio
import uuid
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

import quorate
from quorate.actors.core import method_run
from quorate.objects.interface import interface_of, raised
from quorate.objects.raising import error_in
from quorate.protocol.actor_layout import Actor, partition_of
from quorate.protocol.actor_records import Letter, encode
from simulation.actors.stage import staged


@dataclass
class Purse:
    coins: int = 100

    async def _pay(self, to, pause):
        await asyncio.sleep(pause)
        if not to:
            raise quorate.Refused("nobody")
        self.coins -= 10
        await quorate.actor(to, Purse).add(10)

    async def add(self, coins: int, pause: float = 0) -> int:
        await asyncio.sleep(pause)
        self.coins += coins
        return self.coins

    async def pay_two(self) -> None:
        await asyncio.gather(self._pay("", 0), self._pay("bob", 0.05))

    async def pay_two_from_outside(self) -> None:
        await asyncio.gather(self._pay("", 0), give_later("bob"))

    async def pay_two_in_a_group(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._pay("", 0))
            group.create_task(self._pay("bob", 0.05))

    async def refuse(self) -> None:
        self._tries = getattr(self, "_tries", 0) + 1
        await asyncio.sleep(0)
        raise quorate.Refused(self._tries)

    async def pay(self, to: str) -> None:
        await self._pay(to, 0)

    async def leak(self) -> None:
        asyncio.get_running_loop().call_soon(setattr, self, "coins", 0)

    async def name(self) -> str:
        return quorate.this_call().id

    async def name_twice(self, to: str) -> list[str]:
        self._names = [*getattr(self, "_names", ()), await quorate.actor(to, Purse).name()]
        self.coins += 1
        return self._names


async def give_later(to):
    await asyncio.sleep(0.05)
    with pytest.raises(quorate.UsageError, match="has failed"):
        await quorate.actor(to, Purse).add(10)


@pytest.mark.parametrize("method", ["pay_two", "pay_two_from_outside", "pay_two_in_a_group"])
@staged
async def test_the_other_branch_of_a_failed_gather_changes_nothing(on, method):
    """Not even while the next command is running, and not in another actor."""
    await on.worker(Purse, client=on.client)
    ann, bob = on.client.actor("ann", Purse), on.client.actor("bob", Purse)
    with pytest.raises(quorate.Refused, match=r"^nobody$"):
        await getattr(ann, method)()
    assert (await ann.add(1, 0.2), await bob.add(0)) == (101, 100)


@staged
async def test_a_plain_refusal_keeps_the_activation(on):
    """It has left no task."""
    await on.worker(Purse, client=on.client)
    for tries in "12":
        with pytest.raises(quorate.Refused, match=tries):
            await on.client.actor("ann", Purse).refuse()


@pytest.mark.long
@staged
async def test_joined_calls_do_not_starve_an_actors_own(on):
    """Four payers always have a call waiting there."""
    await on.worker(Purse, client=on.client)

    async def pay(payer):
        while True:
            await on.client.actor(payer, Purse).pay("bob")

    payers = [asyncio.ensure_future(pay(payer)) for payer in "wxyz"]
    await asyncio.sleep(0.2)
    assert await on.client.actor("bob", Purse, timeout_ms=10_000).add(0) > 100
    for each in payers:
        each.cancel()


@staged
async def test_a_dropped_message_that_was_read_ahead_does_not_run(on):
    """Its I/O would happen, although its save is refused."""
    await on.worker(Purse, client=on.client)
    ann, actor = (
        on.client.actor("ann", Purse),
        Actor("Purse", partition_of("ann", on.partitions), "ann"),
    )
    busy = asyncio.ensure_future(ann.add(0, 0.3))
    await asyncio.sleep(0.1)
    await on.client.send(ann.add, 1, 0.5)
    await on.client.send(ann.refuse)
    await busy
    await asyncio.sleep(0.1)
    await on.client.delete(actor.path("inbox") + "-0000000001")
    while await ann.add(0) == 100:
        await asyncio.sleep(0.01)
    with pytest.raises(quorate.Refused, match="1"):
        await ann.refuse()


@staged
async def test_a_change_between_commands_is_undone_with_a_warning(on, caplog):
    """Otherwise it would be saved or lost, depending on the next command."""
    await on.worker(Purse, client=on.client)
    await on.client.actor("ann", Purse).leak()
    assert await on.client.actor("ann", Purse).add(1) == 101
    assert "a task has changed the field coins" in caplog.text


@staged
async def test_a_callee_whose_record_was_set_loads_it_and_keeps_its_id(on):
    """The transaction runs again, and the callee's idempotency key is the same."""
    await on.worker(Purse, client=on.client)
    ann, path = (
        on.client.actor("ann", Purse),
        Actor("Purse", partition_of("bob", on.partitions), "bob"),
    )
    await ann.pay("bob")
    await on.client.set(path.path("state"), (await on.client.get(path.path("state"))).data)
    first, second = await ann.name_twice("bob")
    assert first == second != (await ann.name_twice("bob"))[2]


@dataclass
class Timed:
    ticks: int = 0

    async def start(self) -> None:
        quorate.remind(self.broken, after_ms=0)
        quorate.remind(self.tick, every_ms=20)

    async def broken(self) -> None:
        raise RuntimeError

    async def tick(self) -> None:
        self.ticks += 1

    async def again(self) -> None:
        quorate.remind(self.again, at=datetime(2020, 1, 1, tzinfo=UTC))

    async def count(self) -> int:
        return self.ticks


@staged
async def test_a_failing_reminder_delays_no_other(on):
    """Its pauses double, so it runs five times in 3 s at most."""
    await on.worker(Timed, client=on.client)
    await on.client.actor("a", Timed).start()
    await asyncio.sleep(1.5)
    assert await on.client.actor("a", Timed).count() > 10


@staged
async def test_a_reminder_that_sets_itself_for_a_past_date_does_not_freeze_the_worker(on):
    """It changes nothing else, so no save would come between its runs."""
    await on.worker(Timed, client=on.client)
    await on.client.actor("a", Timed).again()
    await asyncio.sleep(0.1)
    assert await on.client.actor("a", Timed).count() == 0


@dataclass(eq=False)
class Town:
    roads: list["Town"] = field(default_factory=list)


@dataclass
class Atlas:
    token: str = ""
    towns: list[Town] = field(default_factory=list)
    visits: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))

    def __post_init__(self):
        self.token = self.token or uuid.uuid4().hex

    @quorate.command
    async def build(self) -> str:
        self.towns = [Town() for _ in range(4)]
        for town in self.towns:
            town.roads = [other for other in self.towns if other is not town]
        return self.token

    @quorate.query
    async def visited(self, name: str, count: int = 0) -> int:
        self.visits[name] += count
        return len(self.visits)


@staged
async def test_a_query_may_read_a_defaultdict_but_not_change_it(on):
    """The comparison also ends for values that refer to each other."""
    await on.worker(Atlas, client=on.client)
    atlas = on.client.actor("a", Atlas)
    assert await atlas.build() != await on.client.actor("b", Atlas).build()
    assert [await atlas.visited(name) for name in "xy"] == [1, 1]
    with pytest.raises(quorate.CallFailed, match="has changed the field visits"):
        await atlas.visited("x", 1)


@dataclass
class Slow:
    async def __aenter__(self):
        await asyncio.sleep(0.1)

    @quorate.command
    async def hang(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.Event().wait()

    @quorate.query
    async def ping(self) -> bool:
        return True


@staged
async def test_a_method_that_hangs_twice_is_cancelled_twice_and_delays_no_query(on, monkeypatch):
    """The query has arrived during ``__aenter__``."""
    monkeypatch.setattr(method_run, "_CANCEL_AGAIN_MS", 100)
    await on.worker(Slow, client=on.client, call_timeout_ms=1_500)
    hanging = asyncio.ensure_future(on.client.actor("a", Slow).hang())
    await asyncio.sleep(0.05)
    assert await on.client.actor("a", Slow).ping()
    assert not hanging.done()
    with pytest.raises(quorate.CallFailed, match="more than 1500 ms"):
        await hanging


@pytest.mark.long
@staged
async def test_a_class_whose_znodes_are_deleted_begins_again(on):
    """The worker's locks may create the class's znode first, and empty."""
    on.partitions = 64  # the caller's number, since either may store its own
    await on.worker(Purse, client=(own := await on.connect()))
    assert await on.client.actor("ann", Purse).add(1) == 101
    with on.server.cut(own):
        await asyncio.sleep(25)  # its locks end with its session
        await on.client.delete("/actors/Purse", recursive=True)
    assert await on.client.actor("ann", Purse).add(2) == 102
    assert (await on.client.get("/actors/Purse")).data.startswith(b'00064[{"name":"Purse"')


@staged
async def test_a_message_that_was_copied_with_a_high_number_hides_no_other(on):
    """Its number is ahead of the inbox's counter."""
    await on.worker(Purse, client=on.client)
    ann, actor = (
        on.client.actor("ann", Purse),
        Actor("Purse", partition_of("ann", on.partitions), "ann"),
    )
    letter = Letter("copied", b"add " + encode({"coins": 1}), 0)
    await on.client.create(actor.path("inbox") + "-0000000042", encode(letter))
    for coins in (101, 103):
        while await ann.add(0) != coins:
            await asyncio.sleep(0.01)
        await on.client.send(ann.add, 2)


@dataclass
class Circular:
    async def __aenter__(self):
        await quorate.actor(quorate.this_call().key, Circular).touch()

    async def touch(self) -> None: ...


@staged
async def test_a_hook_that_calls_its_own_actor_fails_at_once(on):
    """That call would wait for the hook."""
    await on.worker(Circular, client=on.client)
    with pytest.raises(quorate.CallFailed, match="cannot call its own actor"):
        await on.client.actor("a", Circular, timeout_ms=10_000).touch()


@dataclass
class Curious:
    @quorate.command
    async def ask(self, other: str) -> None:
        await asyncio.sleep(0.4)
        await quorate.actor(other, Curious).ping()

    @quorate.query
    async def ping(self) -> None: ...


@staged
async def test_a_drain_does_not_wait_for_a_query_that_no_worker_answers(on):
    """The only worker has released that actor's partition already."""
    on.partitions = 64
    worker = await on.worker(Curious, client=on.client, drain_ms=600_000)
    await on.client.actor("ann", Curious).ping()
    asking = asyncio.ensure_future(on.client.actor("ann", Curious).ask("bob"))
    await asyncio.sleep(0.1)
    await asyncio.wait_for(worker.close(), 20)
    asking.cancel()


class UsageError(Exception):
    """Has the name of one of quorate's, in a module that is not the actor's."""

    __module__ = "another_library"


def test_an_error_of_quorate_does_not_arrive_as_its_namesake():
    """Errors travel by name."""
    carrier = interface_of(Curious, is_async=True).methods["ask"].error_parts
    answer = raised(quorate.UsageError("why"), True)
    assert type(error_in(answer, "Curious.ask", {"__name__": "app"}, carrier)) is quorate.UsageError
