"""No part of an actor is detached from its fields, or shared with another. In virtual time."""

import asyncio
from dataclasses import dataclass, field
from functools import cache, cached_property
from weakref import WeakValueDictionary

import pytest

import quorate
from process.actors.stage import stage
from quorate.actors.live_object import LiveObject
from simulation.actors.stage import staged
from support.mutants import catches


@dataclass
class Item:
    left: int


@dataclass
class Shelf:
    items: list[Item] = field(default_factory=lambda: [Item(100)])

    @quorate.command
    async def take(self, count: int, gate: str = "") -> None:
        self._first().left -= count
        if gate:
            await stage().gate(gate)
        if self._first().left < 0:
            raise quorate.Refused("sold out")

    @quorate.command
    async def clear(self) -> None:
        self.items[0] = Item(0)
        raise quorate.Refused("never")

    @quorate.command
    async def borrow(self, other: str) -> None:
        await quorate.actor(other, type(self)).take(1)
        raise quorate.Refused("never")

    @quorate.query
    async def left(self) -> int:
        return self._first().left

    @quorate.query
    async def left_later(self) -> int:
        await asyncio.sleep(0.05)
        return self._first().left

    @quorate.query
    async def stored(self) -> int:
        return self.items[0].left


class Entered(Shelf):
    async def __aenter__(self):
        self._index = dict(enumerate(self.items))

    def _first(self):
        return self._index[0]


class Closure(Shelf):
    async def __aenter__(self):
        items = self.items
        self._first = lambda: items[0]


@dataclass
class Constructed(Shelf):
    def __post_init__(self):
        self._index = dict(enumerate(self.items))

    _first = Entered._first


@dataclass
class Sorted(Constructed):
    notes: list[str] = field(init=False, default_factory=list)

    def __post_init__(self):
        self.items = sorted(self.items, key=lambda each: each.left)
        self.notes.append("constructed")
        super().__post_init__()


class Weak(Entered):
    async def __aenter__(self):
        self._index = WeakValueDictionary(enumerate(self.items))

    def _first(self):
        return self._index.get(0, Item(0))


class Lazy(Shelf):
    @cached_property
    def _index(self):
        return dict(enumerate(self.items))

    _first = Entered._first


@dataclass
class Cached(Shelf):
    _cache: dict = field(default_factory=dict)

    def _first(self):
        return self._cache.setdefault(0, self.items[0])


def sees_no_alias(patches):
    patches.put(LiveObject, "_leads_to", lambda *_, **__: False)


@pytest.mark.sampled
@pytest.mark.parametrize("cls", [Entered, Closure, Constructed, Sorted, Weak, Lazy, Cached])
@catches(sees_no_alias)
@staged
async def test_an_index_leads_to_what_is_saved(on, cls):
    """After a query has built it, after a refusal, and after another actor's."""
    await on.worker(cls)
    shelf, other = on.client.actor("a", cls), on.client.actor("b", cls)
    assert await shelf.left_later() == 100
    for left, refused in [(90, shelf.clear), (80, lambda: other.borrow("a")), (70, shelf.clear)]:
        await shelf.take(10)
        with pytest.raises(quorate.Refused):
            await refused()
        seen = await asyncio.gather(shelf.left(), shelf.stored(), return_exceptions=True)
        assert seen == [left, left]


@catches(sees_no_alias)
@staged
async def test_a_query_sees_no_unsaved_change_through_an_index(on):
    """It waits for the command; one that reads only fields does not."""
    await on.worker(Entered)
    shelf = on.client.actor("a", Entered)
    calls = [*map(asyncio.create_task, (shelf.left_later(), shelf.take(500, "gate")))]
    await on.noted("gate")
    calls.append(asyncio.create_task(shelf.left()))
    assert await shelf.stored() == 100
    await asyncio.sleep(0.1)
    on.open("gate")
    assert (await asyncio.gather(*calls, return_exceptions=True))[::2] == [100, 100]


class Emptied(Entered):
    @quorate.command
    async def clear(self) -> None:
        self.items.remove(self._index.pop(0))
        raise quorate.Refused("never")


@staged
async def test_an_index_that_a_failed_command_has_emptied_is_built_again(on):
    """By then it leads nowhere."""
    await on.worker(Emptied)
    with pytest.raises(quorate.Refused):
        await on.client.actor("a", Emptied).clear()
    assert await on.client.actor("a", Emptied).left() == 100


@dataclass
class Board:
    rows: list[bytearray] = field(default_factory=list)
    _index: dict = field(default_factory=dict)
    _changed: asyncio.Event = field(default_factory=asyncio.Event)

    @quorate.command
    async def mark(self) -> None:
        if not self.rows:
            self.rows.append(self._index.setdefault(0, bytearray(1)))
        self._index[0][0] += 1
        self._changed.set()

    @quorate.query
    async def await_mark(self) -> int:
        self._changed.clear()
        await self._changed.wait()
        return self._index[0][0]

    @quorate.query
    async def stored(self) -> int:
        return self.rows[0][0]


@staged
async def test_a_query_with_an_index_may_wait_for_a_command(on):
    """That index is a dict which the garbage collector does not track, and stays attached."""
    await on.worker(Board)
    board = on.client.actor("a", Board)
    await board.mark()
    waiting = asyncio.create_task(board.await_mark())
    await asyncio.sleep(0.1)
    await board.mark()
    assert (await waiting, await board.stored()) == (2, 2)


TRIAL = {"seats": 1}


@cache
def loaded_trial():
    return {"seats": 1}


@dataclass
class Customer:
    limits: list[dict[str, int]] = field(default_factory=list)
    _tries: list[int] = field(default_factory=list)

    async def sign_up(self, is_loaded: bool) -> int:
        self.limits.append(loaded_trial() if is_loaded else TRIAL)
        return self.limits[0]["seats"]

    async def buy(self) -> None:
        self.limits[0]["seats"] += 500
        self._tries.append(1)
        raise quorate.Refused(len(self._tries))


def keeps_globals(patches):
    patches.put(LiveObject, "unshare", lambda _: None)


@pytest.mark.parametrize("is_loaded", [False, True])
@catches(keeps_globals)
@staged
async def test_a_global_in_a_field_is_copied(on, is_loaded):
    """Also one that is made at run time. Unrelated private attributes outlast that, and an undo."""
    TRIAL["seats"] = 1
    loaded_trial.cache_clear()
    await on.worker(Customer)
    ann, bob = on.client.actor("ann", Customer), on.client.actor("bob", Customer)
    await ann.sign_up(is_loaded)
    for tries in "12":
        with pytest.raises(quorate.Refused, match=tries):
            await ann.buy()
    assert await bob.sign_up(is_loaded) == 1
