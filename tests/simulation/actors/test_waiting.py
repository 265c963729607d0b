"""Transactions wait for each other, and only a cycle undoes one. In virtual time."""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage, until
from quorate.actors.core import deadlocks
from simulation.actors.stage import staged, staged_in_two_groups
from support.mutants import catches


@dataclass
class Stock:
    count: int = 100

    @quorate.command
    async def take(self) -> None:
        self.count -= 1

    @quorate.query
    async def left(self) -> int:
        return self.count

    @quorate.query
    async def left_of(self, other: str) -> int:
        return await quorate.actor(other, Stock).left()

    @quorate.command
    async def follow(self, other: str, gate: str, via: str = "") -> None:
        """Go one below the other; two of these must not both see the old counts."""
        reading = quorate.actor(via or other, Stock)
        self.count = await (reading.left_of(other) if via else reading.left()) - 1
        await stage().gate(gate)


@dataclass
class Order:
    @quorate.command
    async def place(self, looks: bool) -> None:
        stage().note("io")
        stock = quorate.actor("tea", Stock)
        if not looks or await stock.left():
            taking = stock.take()
            await taking
        await asyncio.sleep(0.05)

    @quorate.command
    async def play(self, steps: list[list[str]], pause: float = 0.1) -> None:
        """Each step makes some calls at once, such as ``take a``."""
        stage().note("io")
        for step in steps:
            calls = [each.split() for each in step]
            await asyncio.gather(*(getattr(quorate.actor(k, Stock), it)() for it, k in calls))
            await asyncio.sleep(pause)

    @quorate.command
    async def glance(self) -> int | None:
        with suppress(TimeoutError):
            return await asyncio.wait_for(quorate.actor("a", Stock).left(), 0.1)


async def two_workers(on, *classes):
    workers = [await on.worker(*classes) for _ in range(2)]
    await until(lambda: len({len(each.core.partitions) for each in workers}) == 1)
    await asyncio.sleep(0.5)
    return workers


def play(on, *plays, **options):
    orders = [on.client.actor(str(number), Order) for number in range(len(plays))]
    return asyncio.gather(*(it.play(plays[at], **options) for at, it in enumerate(orders)))


async def counts(on, keys):
    return [await on.client.actor(key, Stock).left() for key in keys]


async def hundred_orders(on, looks):
    await two_workers(on, Order, Stock)
    await asyncio.gather(*(on.client.actor(str(n), Order).place(looks) for n in range(100)))
    assert (len(on.notes["io"]), await counts(on, ["tea"])) == (100, [0])


@pytest.mark.sampled
@pytest.mark.parametrize("looks", [True, False])
@pytest.mark.parametrize("cluster", [staged, staged_in_two_groups], ids=["one", "groups"])
def test_a_hundred_orders_on_one_stock_run_a_hundred_times(cluster, looks):
    """Also if each reads the stock first."""
    cluster(hundred_orders)(looks=looks)


@staged_in_two_groups
async def test_readers_share_an_actor_and_a_writer_waits_for_them(on):
    """None of them runs again."""
    await two_workers(on, Order, Stock)
    async with asyncio.timeout(2):
        reading = play(on, *[[["left a"]]] * 20, pause=1)
        await asyncio.sleep(0.5)
        taking = asyncio.create_task(on.client.actor("a", Stock).take())
        await asyncio.sleep(0.3)
        assert (await counts(on, "a"), taking.done()) == ([100], False)
        await asyncio.gather(reading, taking)
    assert len(on.notes["io"]) == 20


@staged
async def test_readers_pass_waiting_writers_rather_than_run_again(on):
    """They read two actors in opposite orders, and a write waits at each."""
    await two_workers(on, Order, Stock)
    reading = play(on, [["left a"], ["left b"] * 2], [["left b"], ["left a"] * 2], pause=0.2)
    await asyncio.sleep(0.1)
    await asyncio.gather(reading, *(on.client.actor(key, Stock).take() for key in "ab"))
    assert len(on.notes["io"]) == 2


@staged
async def test_a_command_reads_more_actors_than_fit_in_memory(on):
    """Its commit checks those that have left."""
    await on.worker(Order, Stock, active_max=5)
    await play(on, [[f"left {key}"] for key in range(12)], pause=0)
    assert len(on.notes["io"]) == 1


@pytest.mark.parametrize("via", ["", "c"])
@catches("leaves-awaited-queries-out")
@staged
async def test_two_commands_that_read_each_other_do_not_skew(on, via):
    """Also if a third actor's query does the reading."""
    await two_workers(on, Stock)
    calls = [on.client.actor(one, Stock).follow(other, "gate", via) for one, other in ("ab", "ba")]
    asyncio.get_running_loop().call_later(1, on.open, "gate")
    await asyncio.gather(*calls)
    assert sorted(await counts(on, "ab")) == [98, 99]


@catches("commits-without-checking-reads")
@staged
async def test_a_command_runs_again_if_an_actor_that_it_has_read_loses_sight_of_it(on):
    """That actor has changed by then."""
    first, second = await two_workers(on, Stock)
    a, b = await on.key_at(Stock, first), await on.key_at(Stock, second)
    call = asyncio.create_task(on.client.actor(a, Stock).follow(b, "gate"))
    await on.noted("gate")
    for peer in list(second.core._peers):
        peer.close("the network has failed")
    await on.client.actor(b, Stock).take()
    on.open("gate")
    await call
    assert await counts(on, [a, b]) == [98, 99]


@staged
async def test_an_actor_that_is_only_read_notices_that_its_record_was_set(on):
    """Otherwise the check of its old version would fail every run of the reader."""
    await on.worker(Stock)
    on.open("gate")
    await on.client.actor("b", Stock).take()
    path = (await on.place(Stock, "b")).path("state")
    await on.client.set(path, (await on.client.get(path)).data)
    await on.client.actor("a", Stock).follow("b", "gate")
    assert (await counts(on, "a"), len(on.notes["gate"])) == ([98], 2)


@staged
async def test_a_command_may_give_up_a_query(on):
    """Unlike a command, that has no effect to undo."""
    await on.worker(Order, Stock)
    slow = play(on, [["take a"]], pause=1)
    await asyncio.sleep(0.2)
    assert await on.client.actor("x", Order).glance() is None
    await slow
    assert await on.client.actor("x", Order).glance() == 99


def searches_nothing(patches):
    patches.put(deadlocks, "cycle_through", lambda *_: [])


async def promptly(call):
    done, pending = await asyncio.wait([call := asyncio.ensure_future(call)], timeout=5)
    call.cancel()
    await asyncio.gather(*pending, return_exceptions=True)
    assert done, "the deadlock lasts"
    return call.result()


@pytest.mark.sampled
@pytest.mark.parametrize(
    "plays",
    [
        ["take a,take b", "take b,take c", "take c,take a"],
        ["left a,take b", "left b,take a"],
        ["left a,take a", "left a,take a"],
    ],
)
@catches(searches_nothing)
@staged
async def test_a_cycle_through_held_actors_undoes_one_transaction(on, plays):
    """No actor in it is running a command."""
    await two_workers(on, Order, Stock)
    await promptly(play(on, *([[step] for step in each.split(",")] for each in plays)))
    assert len(on.notes["io"]) == len(plays) + 1
    assert await counts(on, "abc") == [100 - str(plays).count(f"take {key}") for key in "abc"]


@pytest.mark.parametrize("seed", range(40))
@staged
async def test_random_transactions_all_end_and_ordered_ones_run_once(on, seed):
    """Transactions that take their actors in one order cannot form a cycle."""
    await two_workers(on, Order, Stock)
    rng = random.Random(seed)

    def call(key):
        return f"{rng.choice(['left', 'take'])} {key}"

    ordered = [[[call(key)] for key in sorted(rng.sample("abcde", 3))] for _ in range(8)]
    await play(on, *ordered)
    assert len(on.notes["io"]) == 8
    wild = [[[*map(call, rng.choices("abcde", k=k))] for k in (1, 2, 1)] for _ in range(8)]
    await play(on, *wild, pause=0.01)
    taken = [str(ordered + wild).count(f"take {key}") for key in "abcde"]
    assert await counts(on, "abcde") == [100 - each for each in taken]


@dataclass
class Member:
    """The notes under its key say what ``__aenter__`` calls."""

    greeted: int = 0

    async def __aenter__(self):
        me = quorate.this_call().key
        stage().note("enter")
        if me in stage().notes:
            method, other, *arguments = stage().notes[me]
            await asyncio.gather(getattr(quorate.actor(other, Member), method)(*arguments))

    @quorate.command
    async def greet(self, other: str = "") -> None:
        self.greeted += 1
        if other:
            await quorate.actor(other, Member).greet()

    @quorate.query
    async def get(self) -> int:
        return self.greeted


@catches(searches_nothing)
@staged
async def test_a_transaction_gives_way_to_a_hook_that_it_waits_for(on):
    """The callee's ``__aenter__`` calls the caller."""
    await two_workers(on, Member)
    on.notes["b"] = ["greet", "a"]
    await promptly(on.client.actor("a", Member).greet("b"))
    assert [await on.client.actor(key, Member).get() for key in "ab"] == [2, 1]


@pytest.mark.parametrize(
    "hooks",
    [
        {"a": ["get", "b"], "b": ["get", "a"]},
        {"a": ["greet", "b"], "b": ["greet", "a"]},
        {"a": ["greet", "b", "a"]},
        {"a": ["get", "a"]},
    ],
)
@staged
async def test_a_hook_that_waits_for_itself_fails_and_names_the_cycle(on, hooks):
    """No undo would help. Nothing of it runs later."""
    await two_workers(on, Member)
    on.notes.update(hooks)
    with pytest.raises(quorate.CallFailed, match=r"a cycle: .*__aenter__ -> .*Member"):
        await promptly(on.client.actor("a", Member).greet())
    await asyncio.sleep(3)
    assert len(on.notes["enter"]) <= 3
    on.notes.clear()
    assert [await on.client.actor(key, Member).get() for key in "ab"] == [0, 0]
