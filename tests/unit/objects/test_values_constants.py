"""A node that has loaded a state treats the values of the own files like any other node."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import pytest

import quorate
from quorate.objects.values import Layout, plain
from support.object_members import Members
from support.value_layouts import Load, box, load

__all__ = ["load"]

MIB = 1 << 20
PARTS = """
import types
@dataclass(frozen=True)
class Plan:
    limit: Any = 1
class Point(NamedTuple):
    x: int
class Missing: pass
@dataclass(frozen=True, slots=True)
class Account:
    plan: Plan = Plan(7)
class Tier(enum.Enum):
    LOW = Plan(8)
@dataclass
class Item:
    n: int = 0
FREE, TWIN, ORIGIN, MISSING = Plan(1), Plan(1), Point(0), Missing()
NESTED = Plan((Plan(float("nan")), Decimal(1), frozenset({Tier.LOW, Plan(2)})))
TABLE = types.MappingProxyType({"a": [Plan(n) for n in range(9)]})
DEFAULTS = {"tags": [], "rows": ([Item(n) for n in range(9)],)}
SHALLOW = Plan([])
def pick(plan=Plan(9), seen=[]): return plan, seen
"""
BOX = PARTS + box("it: Any = None")
CONSTANTS = [
    *("FREE", "TWIN", "ORIGIN", "MISSING", "NESTED", "NESTED.limit[0]", "TABLE['a'][3]"),
    *("Account().plan", "Tier.LOW.value", "pick()[0]"),
]


def both(load: Load, text: str = BOX) -> tuple[Layout, Any]:
    return load(text), load.module


@pytest.mark.parametrize("text", CONSTANTS)
def test_a_constant_comes_back_as_itself(load: Load, text: str) -> None:
    """Also in another copy of the code and after a conversion, and the bytes stay equal."""
    texts = BOX, BOX, PARTS + box("it: Any = None", "more: int = 0")
    (first, copy, later), modules = zip(*[both(load, each) for each in texts], strict=True)
    ours, theirs, newer = (eval(text, vars(module)) for module in modules)
    base = first.save(modules[0].Box([ours]), MIB)[0]
    it, tracker = copy.load(base)
    assert it.it[0] is theirs
    it.it.append(theirs)
    growth = tracker.growth([(it.it, (theirs,))])
    longer = copy.save(it, MIB)[0]
    assert longer == first.save(modules[0].Box([ours, ours]), MIB)[0]
    assert growth >= len(longer) - len(base)
    converted = later.convert(longer, first.shape, 1, later.follow(first.follow(b"")))
    assert [each is newer for each in converted.it] == [True, True]
    assert plain(longer)


def test_other_instances_keep_their_own_identity(load: Load) -> None:
    """An equal value does not become the constant, and one that was shared is still shared."""
    layout, module = both(load)
    plan = module.Plan(1)
    state = module.Box([[plan, plan], list(module.TABLE["a"])])
    (one, other), rows = layout.load(layout.save(state, MIB)[0])[0].it
    assert one is other
    assert one is not module.FREE
    assert list(map(id, rows)) == list(map(id, module.TABLE["a"]))


@pytest.mark.parametrize("edit", ["FREE, TWIN = Plan(2), 0", "FREE = Plan(True)", "del FREE"])
def test_an_edited_constant_leaves_the_stored_value(load: Load, edit: str) -> None:
    """New code never changes what is stored."""
    layout, old = both(load)
    it = load(f"{BOX}\n{edit}\n").load(layout.save(old.Box(old.FREE), MIB)[0])[0]
    assert repr(it.it) == "Plan(limit=1)"


@pytest.mark.parametrize(
    "text", ["DEFAULTS", "dict(DEFAULTS)", "DEFAULTS['rows'][0][:]", "SHALLOW", "pick()"]
)
def test_a_mutable_value_of_the_module_is_reported(load: Load, text: str) -> None:
    """The tracker leaves it to ``save``, which says so; the loaded copy shares nothing."""
    layout, module = both(load)
    it = module.Box()
    tracker = layout.save(it, MIB)[1]
    it.it = eval(text, vars(module))
    assert tracker.growth([(it, "it")]) == -1
    base, tracker = layout.save(it, MIB)
    assert tracker.shares_globals
    assert not layout.save(layout.load(base)[0], MIB)[1].shares_globals


DEFAULTS: dict[str, list[int]] = {"tags": []}


@dataclass
class Settings:
    by: dict[str, dict[str, list[int]]] = field(default_factory=dict)

    @quorate.command
    def reset(self, name: str) -> None:
        self.by[name] = dict(DEFAULTS)

    @quorate.command
    def tag(self, name: str) -> int:
        self.by[name]["tags"].append(1)
        return len(self.by[name]["tags"])


def test_later_commands_do_not_change_the_module() -> None:
    """Each node goes on with a copy after the command that stores the value."""
    members = Members(Settings)
    for name in "ab":
        members.call("reset", name)
        assert members.call("tag", name) == 1
    assert DEFAULTS == {"tags": []}
    assert members.agree()
