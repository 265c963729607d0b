"""The tracker never passes a change that ``save`` would refuse, and never counts too little."""

from collections import Counter, defaultdict, deque
from decimal import Decimal
from random import Random
from typing import Any

import pytest

from quorate.objects.values import Layout, Unfit
from support.value_layouts import Load, box, load

__all__ = ["load"]

MIB = 1 << 20
PARTS = """
Code = enum.Enum("Code", [f"C{number}" for number in range(200)], module=__name__)
class Row(TypedDict):
    a: int
@dataclass(frozen=True)
class Key:
    a: Any = 0
@dataclass
class Item:
    a: int = 0
    b: list[int] = made(list)
class Node:
    def __init__(self, a=0):
        self.a = a
class Named(Node):
    def __hash__(self): return hash(type(self.a) is int and self.a)
    def __eq__(self, other): return self is other
"""
FIELDS = (
    *("a: int = 0", "b: Any = None", "ints: list[int] = made(list)"),
    *("texts: list[str] = made(list)", "items: dict[int, Item] = made(dict)"),
    *("keys: set[Key | int] = made(set)", "rows: list[Row] = made(lambda: [{'a': 1}])"),
    *("pair: tuple[int, str] = (0, '')", "free: dict = made(lambda: {0: [], 1: set()})"),
)
BOX = PARTS + box(*FIELDS)


class Changes:
    """Makes random changes to what it has ever seen of one state, and lists them like a meter."""

    def __init__(self, rng: Random, module: Any, root: Any) -> None:
        self.rng, self.module, self.pool = rng, module, []
        self.touched: list[tuple[Any, Any]] = []
        pending = [root]
        for it in pending:
            if any(it is each for each in self.pool):
                continue
            if isinstance(it, (list, dict, set, deque, bytearray)) or hasattr(it, "a"):
                self.pool.append(it)
            if isinstance(it, (list, tuple, deque, dict)):
                pending += [*it, *it.values()] if isinstance(it, dict) else it
            elif isinstance(it, set):
                pending += sorted(it, key=lambda each: repr(getattr(each, "a", each))[:1])
            elif hasattr(it, "a"):
                pending += vars(it).values()

    def key(self) -> Any:
        rng, module = self.rng, self.module
        made = rng.choice([module.Key, module.Key, module.Node, module.Named])(rng.randrange(3))
        self.pool.append(made)
        return rng.choice([*[rng.randrange(40)] * 5, "a", "k" * 40, (1, 2), made])

    def value(self) -> Any:
        rng, module = self.rng, self.module
        if rng.random() < 0.45:
            return rng.choice([1, 300, 2**40, rng.randrange(9), "", "é" * rng.randrange(200)])
        if rng.random() < 0.3:
            return rng.choice(self.pool)
        if rng.random() < 0.3:
            codes = rng.sample(list(module.Code), rng.choice([1, 40]))
            return rng.choice([2**64, len, 0.5, None, Decimal(1), codes, (1, "a"), [1, "a"]])
        makers = [list, dict, set, deque, Counter, bytearray, module.Item, module.Item, module.Node]
        made = rng.choice([*makers, lambda: defaultdict(list), lambda: {"a": 1}])()
        self.pool.append(made)
        for _ in range(rng.choice([0, 0, 0, 0, 30, 55])):
            made = [made] if rng.random() < 0.95 else [(made,)]
        return made

    def make(self) -> None:
        rng = self.rng
        it = self.pool[0] if rng.random() < 0.15 else rng.choice(self.pool)
        is_removal = rng.random() < 0.25
        if isinstance(it, bytearray):
            it += bytes(rng.randrange(300))
            self.touched.append((it, ()))
        elif isinstance(it, (list, deque)) and is_removal:
            it.pop() if it and rng.random() < 0.5 else it.reverse()
        elif isinstance(it, (dict, set)) and is_removal:
            it.clear() if isinstance(it, set) or not it else it.pop(next(iter(it)), None)
        elif isinstance(it, (list, deque)):
            it.extend(put := (self.value(),) * rng.choice([1, 1, 1, 17]))
            self.touched.append((it, put))
        elif isinstance(it, set):
            it.add(key := self.key())
            self.touched.append((it, (key,)))
        elif isinstance(it, dict):
            it[key := self.key()] = self.value()
            self.touched.append((it, key))
        else:
            name = rng.choice([*vars(it), *vars(it), "b", "c"])
            if is_removal and name != "a":
                vars(it).pop(name, None)
            else:
                vars(it)[name] = self.value()
            self.touched.append((it, name))


@pytest.mark.long
def test_growth_agrees_with_save(load: Load) -> None:
    """Under random changes, with shared, moved, detached and deeply nested values."""
    layout, rng, seen = load(BOX), Random(7), Counter()
    for _ in range(25):
        base = layout.save(layout.cls(), MIB)[0]
        it = None
        for _ in range(100):
            if it is None:
                it, tracker = layout.load(base)
                changes, bound = Changes(rng, load.module, it), len(base)
            changes.touched = []
            for _ in range(rng.choice([1, 1, 2, 4])):
                changes.make()
            growth = tracker.growth(changes.touched)
            try:
                base, fresh = layout.save(it, MIB)
            except Unfit:
                assert growth == -1
                it = None
                seen["refused"] += 1
                continue
            seen["unsure" if growth < 0 else "sure"] += 1
            tracker, bound = (fresh, len(base)) if growth < 0 else (tracker, bound + growth)
            assert len(base) <= bound
    assert min(seen.values()) > 100
    assert seen["sure"] > seen["unsure"]


def nested(levels: int, inner: Any) -> Any:
    for _ in range(levels):
        inner = [inner]
    return inner


def assert_refused(layout: Layout, it: Any, growth: int) -> None:
    assert growth == -1
    with pytest.raises(Unfit):
        layout.save(it, MIB)


def test_a_container_under_two_annotations_must_fit_both(load: Load) -> None:
    """Also when it comes under the second one later."""
    layout = load(BOX)
    it = layout.cls()
    tracker = layout.save(it, MIB)[1]
    it.texts = it.ints
    assert tracker.growth([(it, "texts")]) > 0
    it.texts.append("a")
    assert_refused(layout, it, tracker.growth([(it.texts, ("a",))]))


@pytest.mark.parametrize("value", [2**64, -(2**63) - 1, "a", 0.5])
def test_a_field_that_has_held_an_int_is_still_checked(load: Load, value: Any) -> None:
    """For its range and its type."""
    layout = load(BOX)
    it = layout.cls()
    tracker = layout.save(it, MIB)[1]
    assert tracker.growth([(it, "a")]) > 0
    it.a = value
    assert_refused(layout, it, tracker.growth([(it, "a")]))


def test_an_object_that_holds_itself_must_fit_that_annotation_too(load: Load) -> None:
    """Also with an int in a field that has held one before."""
    fields = "    a: T = 0\n    other: 'Box[str] | None' = None\n"
    layout = load(f"T = TypeVar('T')\n@dataclass\nclass Box(Generic[T]):\n{fields}")
    it = layout.cls()
    tracker = layout.save(it, MIB)[1]
    assert tracker.growth([(it, "a")]) > 0
    it.a, it.other = "a", it
    assert tracker.growth([(it, "a"), (it, "other")]) > 0
    it.a = 1
    assert_refused(layout, it, tracker.growth([(it, "a")]))


def test_removing_the_short_way_to_a_value_makes_it_deeper(load: Load) -> None:
    """No change is listed for that."""
    layout, shared = load(BOX), nested(40, 0)
    it = layout.cls(b=[shared, nested(40, shared)])
    tracker = layout.save(it, MIB)[1]
    del it.b[0]
    assert_refused(layout, it, tracker.growth([]))


def test_removing_a_required_key_is_seen(load: Load) -> None:
    """No change is listed for that either."""
    layout = load(BOX)
    it, tracker = layout.load(layout.save(layout.cls(), MIB)[0])
    assert tracker.growth([]) == 0
    it.rows[0].clear()
    assert_refused(layout, it, tracker.growth([]))


@pytest.mark.parametrize("name", ["Key", "Named"])
@pytest.mark.parametrize("is_new", [False, True])
def test_a_changed_key_is_seen(load: Load, name: str, is_new: bool) -> None:
    """Also in the call that puts it in."""
    layout = load(BOX)
    key, it = getattr(load.module, name)(1), layout.cls()
    it.free.update({} if is_new else {key: 0})
    tracker = layout.save(it, MIB)[1]
    it.free[key] = 0
    vars(key)["a"] = 2
    assert_refused(layout, it, tracker.growth([(it.free, key)] * is_new + [(key, "a")]))


def test_ordinary_changes_need_no_save(load: Load) -> None:
    """And a number in a field is paid for once."""
    layout, module = load(BOX), load.module
    it, tracker = layout.load(layout.save(layout.cls(), MIB)[0])
    assert tracker.growth([(it, "a")]) > 0
    for number in range(100):
        it.a, it.items[number] = number**9, module.Item()
        it.keys.add(key := module.Key(number))
        it.free[number] = module.Node(it)
        assert tracker.growth([(it, "a"), ([], (len,))]) == 0
        assert 0 < tracker.growth([(it.items, number), (it.keys, (key,)), (it.free, number)]) < 150
        it.items[number].b.append(1)
        assert 0 < tracker.growth([(it.items[number].b, (1,))]) < 10


def test_a_node_that_never_loads_gets_the_same_factory(load: Load) -> None:
    """Or a missing key would cost it other steps than a node that has restarted."""
    layout = load(BOX + "def new(): return defaultdict(lambda: [7])\n")
    it = layout.cls(b=load.module.new())
    base, tracker = layout.save(it, MIB)
    it.free = load.module.new()
    assert tracker.growth([(it, "free")]) > 0
    factories = [each.default_factory for each in (it.b, it.free, layout.load(base)[0].b)]
    assert len({(type(each), each.data) for each in factories}) == 1
    assert it.b[0] == it.b[1] == [7]
    assert it.b[0] is not it.b[1]
