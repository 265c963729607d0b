"""Releases of one class share their actors, and unrelated classes of one name do not."""

import asyncio
import sys
from dataclasses import dataclass
from types import ModuleType

import pytest

import quorate
from quorate.actors.serving import name_refusals
from quorate.client.actors.descriptions import description_of
from quorate.client.core.actors import identity
from quorate.objects.interface import interface_of
from simulation.actors.stage import staged, staged_in_two_groups
from support.mutants import catches, rewritten


@pytest.fixture
def define(monkeypatch):
    """Makes a module with one class, whose methods count their calls in its first field."""

    def make(module="billing", fields="cents", methods="add money", name="Account", above=""):
        first = (fields or "_count").split()[0]
        lines = ["import quorate", "from dataclasses import dataclass", above, "@dataclass"]
        lines += [f"class {name}:", *(f" {each}: int = 0" for each in fields.split())]
        for each in methods.split():
            lines += [f" async def {each}(self) -> int: self.{first} += 1; return self.{first}"]
        monkeypatch.setitem(sys.modules, module, made := ModuleType(module))
        made.__file__ = "billing.py"
        exec("\n".join(lines), vars(made))
        return getattr(made, name)

    return make


LOYALTY = ("loyalty", "points", "add score")
UPGRADES = "@dataclass\nclass AccountV1:\n {}: int = 0\n@quorate.upgrades(AccountV1)"


def described(cls):
    return description_of(interface_of(cls, is_async=True))


@pytest.mark.parametrize(
    ("module", "fields", "methods", "above", "is_same"),
    [
        ("moved", "cents note", "add money close", "", True),
        ("stub", "", "add", "", True),
        ("shop.billing", "cents", "pay get", "", True),
        ("__main__", "euros", "add money", "", True),
        ("moved", "euros", "add money", "@quorate.drops('cents')", True),
        ("moved", "euros", "add money", "@quorate.version(2)", True),
        ("moved", "euros", "add money", UPGRADES.format("cents"), True),
        (*LOYALTY, "@quorate.named('Account')", True),
        (*LOYALTY, "", False),
        ("billing", "points", "add score", "", False),
        ("loyalty", "cents", "add score", "", False),
        ("loyalty", "points", "add money", "", False),
        ("loyalty", "stars", "add money", UPGRADES.format("points"), False),
    ],
)
def test_a_release_agrees_in_two_of_three_traits(define, module, fields, methods, above, is_same):
    """The traits are the module, the fields and the methods."""
    stored = identity.releases_in(identity.encode(64, [described(define())]))
    new = described(define(module, fields, methods, above=above))
    assert (identity.refusal_of(new, stored) is None) == is_same


def test_only_recent_releases_are_stored(define):
    """A restart adds none."""
    releases = []
    for number in range(100):
        releases = identity.with_release(releases, described(define(f"m{number // 2}")))
    assert [it.module for it in releases] == [f"m{number}" for number in range(34, 50)]


@staged_in_two_groups
async def test_another_class_under_a_name_in_use_is_refused(on, define):
    """So are its calls and messages, until it has a name of its own."""
    billing, loyalty = define(), define(*LOYALTY)
    first = await on.worker(billing)
    assert await on.client.actor("ann", billing).add() == 1
    await first.close()
    add = on.client.actor("ann", loyalty).add
    for attempt in (add, lambda: on.client.send(add), lambda: on.worker(loyalty)):
        with pytest.raises(quorate.InvalidClass, match=r"billing\.Account.*@quorate\.named"):
            await attempt()
    assert list(await name_refusals(on.client, [loyalty])) == ["Account"]
    points = define(*LOYALTY, above="@quorate.named('Points')")
    await on.worker(define(), points)
    assert [await on.client.actor("ann", it).add() for it in (billing, points)] == [2, 1]


@staged
async def test_a_command_cannot_reach_actors_through_another_class(on, define):
    """Neither by a call nor by a message."""
    billing, loyalty = define(), define(*LOYALTY)

    @dataclass
    class Till:
        async def reward(self, by_message: bool) -> None:
            add = quorate.actor("ann", loyalty).add
            quorate.send(add) if by_message else await add()

    await on.worker(billing, Till)
    for by_message in (False, True):
        with pytest.raises(quorate.CallFailed, match=r"@quorate\.named"):
            await on.client.actor("a", Till).reward(by_message)
    assert await on.client.actor("ann", billing).add() == 1


@pytest.mark.parametrize("data", [None, b"", b"4"])
@staged
async def test_of_two_classes_that_start_together_one_is_refused(on, define, data):
    """The class's znode may be missing, empty, or have only the digits."""
    if data is not None:
        await (await on.worker(define())).close()
        await on.client.set("/actors/Account", data)
    starts = [on.worker(it, client=await on.connect()) for it in (define(), define(*LOYALTY))]
    ends = await asyncio.gather(*starts, return_exceptions=True)
    assert set(map(type, ends)) == {quorate.Worker, quorate.InvalidClass}
    assert int((await on.client.get("/actors/Account")).data[:5]) == 4


@staged
async def test_work_that_precedes_the_first_worker_runs_on_no_other_class(on, define):
    """A message claims the name, and a waiting call is then refused."""
    call = asyncio.ensure_future(on.client.actor("ann", define(*LOYALTY)).add())
    await asyncio.sleep(1)
    await on.client.send(on.client.actor("ann", define()).add)
    for attempt in (call, on.worker(define(*LOYALTY))):
        with pytest.raises(quorate.InvalidClass):
            await attempt


@staged
async def test_a_rewritten_class_can_be_rolled_back(on, define):
    """Callers of the earlier release are admitted meanwhile."""
    old, new = define(), define("bank", "cents", "add get", above="@quorate.named('Account')")
    for count, cls in enumerate((old, new, old), 1):
        worker = await on.worker(cls)
        assert await (await on.connect()).actor("ann", old).add() == count
        await worker.close()


def takes_a_namesake_for_a_moved_class(patches):
    patches.put(identity, "moved_from", lambda *_: None)


@catches(takes_a_namesake_for_a_moved_class)
@staged
async def test_a_class_from_another_module_must_say_that_it_has_moved(on, define):
    """Another application's class could have the same name, fields and methods."""
    worker = await on.worker(define())
    await on.client.actor("ann", define()).add()
    await worker.close()
    with pytest.raises(quorate.InvalidClass, match=r'named\("Account"\)'):
        await on.worker(define("bank"))
    await on.worker(moved := define("bank", above="@quorate.named('Account')"))
    assert await on.client.actor("ann", moved).add() == 2


@pytest.mark.parametrize(("module", "name", "count"), [("billing", "Account", 2), ("b", "Till", 1)])
@staged
async def test_a_renamed_class_must_say_which_actors_it_has(on, define, module, name, count):
    """A like class is free to start if the first still exists, or has stored nothing."""
    worker = await on.worker(define())
    assert not await name_refusals(on.client, [define(name="Till")])
    await on.client.actor("ann", define()).add()
    assert not await name_refusals(on.client, [define("tills", name="Till")])
    await worker.close()
    del sys.modules["billing"]
    with pytest.raises(quorate.InvalidClass, match=r'named\("Account"\).*named\("Till"\)'):
        await on.worker(define(module, name="Till"))
    assert not await on.client.exists("/actors/Till")
    await on.worker(till := define(module, name="Till", above=f"@quorate.named('{name}')"))
    assert await on.client.actor("ann", till).add() == count


@staged
async def test_a_class_without_fields_keeps_its_name_while_it_has_a_worker(on, define):
    """Afterwards, a class that shares no method with it may take the name."""
    worker = await on.worker(mailer := define("mail", "", "post"))
    assert await name_refusals(on.client, [define()])
    await worker.close()
    await on.worker(define())
    assert await name_refusals(on.client, [mailer])


@pytest.mark.parametrize("fields", ["cents", "cents level"])
@catches(rewritten(identity.moved_from, "served and not is_known", "False"))
@staged
async def test_a_class_from_a_new_module_must_declare_its_name(on, define, fields):
    """Even an exact copy, after the last worker has stopped. The first module stays admitted."""
    worker = await on.worker(first := define())
    assert await on.client.actor("ann", first).add() == 1
    await worker.close()
    del sys.modules["billing"]
    with pytest.raises(quorate.InvalidClass, match=r'billing\.Account.*named\("Account"\)'):
        await on.worker(define("loyalty", fields))
    worker = await on.worker(moved := define("loyalty", fields, above="@quorate.named('Account')"))
    assert await on.client.actor("ann", moved).add() == 2
    await worker.close()
    assert not await name_refusals(on.client, [define()])
