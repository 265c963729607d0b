"""A stored state under other code: nothing is lost in silence, and no upgrade runs twice."""

from __future__ import annotations

from collections import defaultdict, deque
from copy import copy
from decimal import Decimal
from typing import Any

import pytest

from quorate.objects.values import Layout, Unfit, writer
from quorate.objects.values.conversion import Converter
from quorate.objects.values.lineage import FIELD_INFO_BYTES_MAX, SHAPES_MAX, Lineage
from quorate.objects.values.records import Record
from support.mutants import catches, rewritten
from support.value_layouts import Load, box, load

__all__ = ["load"]


class Stored:
    """One object through switches of its class."""

    def __init__(self, layout: Layout, **values: Any) -> None:
        self.lineage = layout.follow(b"")
        self.it = layout.cls()
        vars(self.it).update(values)
        self.save(layout)

    def save(self, layout: Layout) -> None:
        self.base = layout.save(self.it, 1 << 20)[0]
        self.shape, self.version = layout.shape, layout.version

    def switch(self, layout: Layout) -> Any:
        lineage = layout.follow(self.lineage)
        self.it = layout.convert(self.base, self.shape, self.version, lineage)
        self.lineage = lineage
        self.save(layout)
        return self.it


ACCOUNT = "@dataclass\nclass Account:\n    owner: str = ''\n    cents: int = 0\n"
BANK = box("accounts: dict[str, list[Account]] = field(default_factory=dict)")


def bank(load: Load, cents: int) -> Stored:
    layout = load(ACCOUNT + BANK)
    return Stored(layout, accounts={"a": [load.module.Account("ann", cents)]})


def test_fields_keep_their_values_and_new_ones_get_defaults(load: Load) -> None:
    """At every depth, and shared values stay shared."""
    stored = bank(load, 5)
    stored.it.accounts["b"] = stored.it.accounts["a"]
    stored.save(load.layout)
    more = "    tags: list[str] = field(default_factory=list)\n"
    it = stored.switch(load(ACCOUNT + more + BANK + "    n: int = 7\n"))
    assert it == load.module.Box({key: [load.module.Account("ann", 5, [])] for key in "ab"}, 7)
    assert it.accounts["a"] is it.accounts["b"]


@pytest.mark.parametrize("at", [0, 19])
def test_a_sparse_field_changes_no_stored_state_until_it_is_set(load: Load, at: int) -> None:
    """The shipped classes gain fields in this way. Instances with and without it can be mixed."""
    stored = Stored(load(ACCOUNT + BANK))
    stored.it.accounts["a"] = [load.module.Account("ann", cents) for cents in range(20)]
    stored.save(load.layout)
    before = stored.base, load.layout.to_plain(stored.it)
    more = "    mark: int = field(default=0, metadata={'quorate.sparse': True})\n"
    layout = load(ACCOUNT + more + BANK)
    it = stored.switch(layout)
    assert (stored.base, layout.to_plain(it)) == before
    it.accounts["a"][at].mark = 7
    stored.save(layout)
    for read in (layout.load(stored.base)[0], layout.from_plain(layout.to_plain(it))):
        assert [each.mark for each in read.accounts["a"]] == [7 * (n == at) for n in range(20)]


def test_instances_with_and_without_a_sparse_field_are_saved_by_column(
    load: Load, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An upgraded queue has both. One by one they give the same bytes, five times as slowly."""
    layout = load(
        ACCOUNT + "    mark: int = field(default=0, metadata={'quorate.sparse': 1})\n" + BANK
    )
    it = load.module.Box({"a": [load.module.Account("ann", n, n) for n in range(1_000)]})
    for account in it.accounts["a"][:900]:
        del account.mark
    with monkeypatch.context() as slowly:
        slowly.setattr(writer, "_MANY", 1_001)
        expected = layout.save(it, 1 << 20)[0]
    visited, state = [], Record.state
    monkeypatch.setattr(Record, "state", lambda self, it: visited.append(it) or state(self, it))
    assert layout.save(it, len(expected))[0] == expected
    assert len(visited) < 20
    it.accounts["a"][-1].mark = "wrong"
    with pytest.raises(Unfit, match="mark"):
        layout.save(it, 1 << 20)


@catches(rewritten(Converter._view, "record is not None", "False"), error=AttributeError)
@pytest.mark.parametrize("decorator", ["@dataclass", "@dataclass(slots=True)"])
def test_an_upgrade_reads_a_sparse_field_that_the_state_lacks(load: Load, decorator: str) -> None:
    """It must pass every field on, in the object and in a part that no longer fits its class."""
    mark = "mark: int = field(default=3, metadata={'quorate.sparse': True})"
    stored = bank(load, 250)
    stored.switch(load(f"{ACCOUNT}    {mark}\n{BANK}    {mark}\n"))
    account = ACCOUNT.replace("cents: int", "euros: float").replace("@dataclass", decorator)
    made = "{'a': [Account(a.owner, a.cents / 100, a.mark) for a in old.accounts['a']]}, old.mark"
    upgrade = f"    @classmethod\n    def upgrade(cls, old):\n        return cls({made})\n"
    it = stored.switch(load(f"{account}    {mark}\n{BANK}    {mark}\n{upgrade}"))
    assert it == load.module.Box({"a": [load.module.Account("ann", 2.5, 3)]}, 3)


@catches(rewritten(Record.sparse.func, ".difference(self.slots)", ""), error=Unfit)
def test_a_sparse_field_in_a_slot_gets_its_default(load: Load) -> None:
    """A user's subclass of a shipped class may have slots."""
    stored = bank(load, 5)
    more = "    mark: int = field(default=3, metadata={'quorate.sparse': True})\n"
    slotted = ACCOUNT.replace("@dataclass", "@dataclass(slots=True)")
    assert stored.switch(load(slotted + more + BANK)).accounts["a"][0].mark == 3


def test_a_nested_field_is_never_dropped_in_silence(load: Load) -> None:
    """Unless the class says so, or it still has its default."""
    without = ACCOUNT.replace("    cents: int = 0\n", "") + BANK
    with pytest.raises(Unfit) as caught:
        bank(load, 5).switch(load(without))
    assert str(caught.value) == (
        "the field Account.cents would be lost; "
        "write a class method upgrade, or name it in @quorate.drops; "
        "if newer code has saved it, run that"
    )
    assert vars(bank(load, 0).switch(load(without)).accounts["a"][0]) == {"owner": "ann"}
    assert bank(load, 5).switch(load("@drops('cents')\n" + without)).accounts["a"][0].owner == "ann"


@pytest.mark.parametrize(
    "added",
    [
        "more: int = 7",
        "more: list[int] = field(default_factory=list)",
        "more: Account = field(default_factory=Account)",
        "more: dict = field(default_factory=lambda: defaultdict(lambda: 1))",
    ],
)
def test_a_new_field_can_be_rolled_back(load: Load, added: str) -> None:
    """While it has its default."""
    stored, first = bank(load, 5), load.layout
    before = stored.base
    stored.switch(load(f"{ACCOUNT}{BANK}    {added}\n"))
    stored.switch(first)
    assert stored.base == before


COLOR = "class Color(enum.Enum):\n    RED = 1\n    BLUE = 2\n"
COLORS = box("one: Color = Color.RED", "many: list[Color] = field(default_factory=list)")


def test_members_of_enums_are_kept_by_name(load: Load) -> None:
    """One that is dropped takes its item along, and its field gets the default."""
    layout, color = load(COLOR + COLORS), load.module.Color
    stored = Stored(layout, one=color.BLUE, many=[color.BLUE, color.RED])
    assert stored.switch(load(COLOR.replace("2", "5") + COLORS)).one.value == 5
    without = COLOR.replace("BLUE", "GREEN") + COLORS
    with pytest.raises(Unfit, match=r"^the member Color\.BLUE would be lost"):
        stored.switch(load(without))
    it = stored.switch(load("@drops('BLUE')\n" + without))
    assert (it.one, it.many) == (load.module.Color.RED, [load.module.Color.RED])


def test_a_class_that_is_gone_is_named(load: Load) -> None:
    """Even if another member of the union has the same fields."""
    other = ACCOUNT.replace("Account", "Card")
    layout = load(ACCOUNT + other + box("it: Account | Card | None = None"))
    stored = Stored(layout, it=load.module.Card())
    with pytest.raises(Unfit, match=r"^the class Card would be lost"):
        stored.switch(load(ACCOUNT + box("it: Account | None = None")))
    assert (
        stored.switch(load(ACCOUNT + "@drops('Card')\n" + box("it: Account | None = None"))).it
        is None
    )


@pytest.mark.parametrize(
    ("old", "value", "new", "expected"),
    [
        ("list[int]", [1, 2], "deque[int] = made(lambda: deque(maxlen=3))", deque([1, 2], 3)),
        ("list[int]", [2, 1], "set[int] = made(set)", {1, 2}),
        ("set[str]", {*"cab"}, "list[str] = made(list)", [*"abc"]),
        ("dict[str, int]", {"a": 1}, "defaultdict[str, int] = None", defaultdict(int, a=1)),
        ("dict", {"a": [1]}, "dict = made(lambda: defaultdict(list))", defaultdict(list, a=[1])),
        ("list[list[int]]", [[1]], "list[tuple[int, ...]] = None", [(1,)]),
        ("str", "1.50", "Decimal = Decimal(0)", Decimal("1.50")),
        ("list[int]", (1, 2), "list[int] = None\n    more: int = 0", (1, 2)),
        ("dict", defaultdict(int), "dict[str, int] = None", defaultdict(int)),
        ("list[int]", [1, 1], "set[int] = None", "would lose keys or members"),
        ("list[int]", [1, 2], "deque[int] = made(lambda: deque(maxlen=1))", "more items than"),
        ("list[str]", ["a"], "list[int] = None", r"Box.it\[\] has a value that does not fit"),
        ("int", 1, "int = 0\n    more: int = field(kw_only=True)", "Box.more has no value"),
    ],
)
def test_a_container_takes_the_newly_annotated_kind(
    load: Load, old: str, value: Any, new: str, expected: Any
) -> None:
    """Where nothing is lost, and only if the annotation has changed."""
    stored = Stored(load(box(f"it: {old} = None")), it=value)
    if isinstance(expected, str):
        with pytest.raises(Unfit, match=expected):
            stored.switch(load(box(f"it: {new}")))
    else:
        assert repr(stored.switch(load(box(f"it: {new}"))).it) == repr(expected)


PLAIN = """
class Entry:
    def __init__(self, name):
        self.name = name
        #entry
class Box:
    def __init__(self):
        self.entries = [Entry("first")]
        #box
    def tag(self):
        self.entries[0].tag = "set from outside"
"""


def test_plain_classes_follow_their_constructors(load: Load) -> None:
    """New attributes get what ``__init__`` gives them; those that it no longer sets are missed."""
    first = load(PLAIN)
    stored = Stored(first)
    stored.it.tag()
    stored.save(first)
    text = PLAIN.replace("#entry", "self.hits = []").replace("#box", "self.me = [self, len('ab')]")
    it = stored.switch(second := load(text.replace("first", "other")))
    assert vars(it.entries[0]) == {"name": "first", "tag": "set from outside", "hits": []}
    assert it.me == [it, 2]
    with pytest.raises(Unfit, match=r"^the field Box\.me would be lost"):
        stored.switch(first)
    it.entries[0].hits.append(1)
    stored.save(second)
    with pytest.raises(Unfit, match=r"^the field Entry\.hits would be lost"):
        stored.switch(load(text.replace("self.hits = []", "")))
    with pytest.raises(Unfit, match=r"\[\]\.size has no value and no default"):
        stored.switch(load(text.replace("self.hits = []", "self.hits, self.size = [], len(name)")))


def test_a_new_derived_attribute_is_computed(load: Load) -> None:
    """``__post_init__`` runs for it, and changes no stored field."""
    stored = Stored(load(box("n: int = 0")), n=4)
    hook = "def __post_init__(self): self.twice = 2 * self.n; self.n = 0"
    it = stored.switch(load(box("n: int = 0", "twice: int = field(init=False)", hook)))
    assert (it.n, it.twice) == (4, 8)


def test_upgrade_gets_a_view_of_what_does_not_fit(load: Load) -> None:
    """And instances of what does. A view that it passes on must fit."""
    stored = bank(load, 250)
    text = ACCOUNT.replace("cents: int", "euros: float") + BANK
    upgrade = "    @classmethod\n    def upgrade(cls, old):\n        return cls({})\n"
    with pytest.raises(Unfit, match=r"Account\.cents would be lost"):
        stored.switch(load(text + upgrade.format("old.accounts")))
    made = "{k: [Account(a.owner, a.cents / 100) for a in v] for k, v in old.accounts.items()}"
    assert stored.switch(load(text + upgrade.format(made))).accounts["a"][0].euros == 2.5
    seen = "old.accounts, type(old.accounts['a'][0]) is Account"
    text = text.replace(BANK, "@version(2)\n" + BANK)
    assert stored.switch(load(text + "    seen: bool = False\n" + upgrade.format(seen))).seen


DOUBLE = "    @classmethod\n    def upgrade(cls, old):\n        return cls(old.n * 2)\n"


def test_an_upgrade_that_is_left_in_the_source_never_runs_again(load: Load) -> None:
    """Not for a later field, its rollback, or another layout of its text."""
    one, two, three = "n: int = 0", "a: int = 0", "b: int = 0"
    stored = Stored(load(box(one)), n=1)
    assert stored.switch(second := load(box(one, two) + DOUBLE)).n == 2
    assert stored.switch(load(box(one, two, three) + DOUBLE)).n == 2
    assert stored.switch(second).n == 2
    commented = DOUBLE.replace("return", "'Doc.'\n        return  ")
    assert stored.switch(load("@version(2)\n" + box(one, three) + commented)).n == 2
    with pytest.raises(Unfit, match="converts it back"):
        stored.switch(load(box(one) + DOUBLE))
    assert stored.switch(second).n == 2


def test_an_upgrade_without_a_change_of_shape_waits_for_a_version(load: Load) -> None:
    """And runs for that one only, also for an object that is several switches behind."""
    stored = Stored(load(box("n: int = 0") + DOUBLE), n=1)
    base, shape = stored.base, stored.shape
    text = box("n: int = 0", "a: int = 0") + DOUBLE
    assert stored.switch(load(text)).n == 1
    assert stored.switch(load("@version(2)\n" + text)).n == 2
    assert stored.switch(last := load("@version(3)\n" + text)).n == 2
    assert last.convert(base, shape, 1, stored.lineage).n == 2


N, A, B = "n: int = 0", "a: int = 0", "b: int = 0"
REWORDED = DOUBLE.replace("old.n * 2", "2 * old.n")
HALVE = DOUBLE.replace("* 2", "// 2")


@pytest.mark.parametrize("is_text_first", [False, True])
def test_an_edited_upgrade_needs_a_higher_version(load: Load, is_text_first: bool) -> None:
    """It may be the one that has run, whether the fields change with its text or later."""
    stored = Stored(load(box(N)), n=1)
    stored.switch(load(box(N, A) + DOUBLE))
    if is_text_first:
        assert stored.switch(load(box(N, A) + REWORDED)).n == 2
    with pytest.raises(Unfit, match=r"raise @quorate\.version to run this upgrade, or remove it"):
        stored.switch(load(box(N, A, B) + REWORDED))
    assert copy(stored).switch(load(box(N, A, B))).n == 2
    assert stored.switch(load("@version(2)\n" + box(N, A, B) + REWORDED)).n == 4
    assert stored.switch(load("@version(2)\n" + box(N, A) + REWORDED)).n == 4


def test_an_upgrade_that_has_never_run_can_be_replaced(load: Load) -> None:
    """One that came before its fields is not passed over in silence."""
    stored = Stored(load(box(N)), n=1)
    assert stored.switch(load(box(N) + HALVE)).n == 1
    with pytest.raises(Unfit, match="to run this upgrade"):
        stored.switch(load(box(N, A) + HALVE))
    assert stored.switch(load(box(N, A) + DOUBLE)).n == 2


@pytest.mark.parametrize("head", ["", "@version(2)\n"])
def test_a_repaired_upgrade_converts_the_objects_that_were_left(load: Load, head: str) -> None:
    """And only those. They can also go back, but not on without it."""
    done = Stored(first := load(box(N)), n=1)
    left = copy(done)
    done.switch(load(head + box(N, A) + DOUBLE))
    left.lineage = done.lineage
    assert copy(left).switch(first).n == copy(left).switch(load(box(N) + HALVE)).n == 1
    with pytest.raises(Unfit, match="has missed an upgrade"):
        left.switch(load(head + box(N, A)))
    assert copy(left).switch(load(head + box(N, A, B) + REWORDED)).n == 2
    repaired = load(head + box(N, A) + REWORDED)
    assert (done.switch(repaired).n, left.switch(repaired).n) == (2, 2)


CHAIN = box(N).replace("Box", "BoxV1") + "@upgrades(BoxV1)\n" + box(N)


@pytest.mark.parametrize(
    ("forth", "back"),
    [
        (box(N, A), box(N)),
        ("@version(2)\n" + box(N), box(N)),
        ("@version(2)\n" + box(N), box(N, B)),
        (CHAIN, box(N)),
    ],
)
def test_going_back_across_an_upgrade_needs_another(load: Load, forth: str, back: str) -> None:
    """Each way then converts exactly once, however often it is taken."""
    stored = Stored(load(box(N)), n=3)
    for text in (DOUBLE, DOUBLE, REWORDED):
        assert stored.switch(load(forth + text)).n == 6
        for unchanged in ("", DOUBLE):
            with pytest.raises(Unfit, match="a new class method upgrade that converts it back"):
                stored.switch(load(back + unchanged))
        assert copy(stored).switch(load("@version(3)\n" + back)).n == 6
        assert stored.switch(load(back + HALVE)).n == 3
        assert stored.switch(load(back + "    c: int = 0\n" + HALVE)).n == 3


def test_an_earlier_upgrade_is_no_way_back(load: Load) -> None:
    """The file that is restored still has the one that it came with."""
    stored = Stored(load(box(N)), n=1)
    stored.switch(second := load("@version(2)\n" + box(N) + DOUBLE))
    assert stored.switch(load("@version(3)\n" + box(N) + REWORDED)).n == 4
    with pytest.raises(Unfit, match="converts it back"):
        stored.switch(second)


@pytest.mark.parametrize(
    ("head", "arguments", "orders", "expected"),
    [
        ("", "old.n", [1], None),
        ("", "old.n", [], []),
        ("", "old.n, old.orders", [1], [1]),
        ("", "old.n, [1]", [1], [1]),
        ("", "vars(old)['n']", [1], []),
        ("@drops('orders')\n", "old.n", [1], []),
    ],
)
def test_upgrade_cannot_forget_a_field(
    load: Load, head: str, arguments: str, orders: list[int], expected: Any
) -> None:
    """A value other than the default is read, comes out the same, or is given up by name."""
    other = "orders: list[int] = made(list)"
    stored = Stored(load(box(N, other)), n=1, orders=orders)
    layout = load(head + box(A, other) + DOUBLE.replace("old.n * 2", arguments))
    if expected is None:
        with pytest.raises(Unfit, match=r"Box\.orders would be lost; pass old\.orders on"):
            stored.switch(layout)
    else:
        assert vars(stored.switch(layout)) == {"a": 1, "orders": expected}


def test_declared_versions_pass_through_each_upgrade(load: Load) -> None:
    """``AccountV1`` becomes ``Account``, and an inherited ``upgrade`` is not run twice."""
    stored = bank(load, 5)
    old = (ACCOUNT + BANK).replace("Account", "AccountV1").replace("Box", "BoxV1")
    layout = load(
        f"""{old}{ACCOUNT}    limit: int = 9
@upgrades(BoxV1)
{BANK.replace("Box", "BoxV2")}    total: int = 0
    @classmethod
    def upgrade(cls, old):
        assert type(old) is BoxV1 and type(old.accounts["a"][0]) is AccountV1
        return cls(old.accounts, old.accounts["a"][0].cents)
@upgrades(BoxV2)
@dataclass
class Box(BoxV2):
    more: int = 1
"""
    )
    expected = load.module.Box({"a": [load.module.Account("ann", 5, 9)]}, 5, 1)
    assert stored.switch(layout) == expected


def test_the_lineage_is_bounded_and_forgetting_is_safe(load: Load) -> None:
    """Without the facts of a shape, a field that is gone is missed whatever its value."""
    first = load(box("n: int = 0", "gone: int = 0"))
    stored = Stored(first)
    lineage = stored.lineage
    for number in range(SHAPES_MAX):
        lineage = load(box("n: int = 0", f"f{number}: int = 0")).follow(lineage)
    assert len(Lineage.read(lineage).field_info) == SHAPES_MAX
    with pytest.raises(Unfit, match="gone would be lost"):
        load.layout.convert(stored.base, stored.shape, 1, lineage)
    wide = load(box(*(f"field_{number}: int = 0" for number in range(1_100))))
    assert 0 < len(wide.follow(lineage)) <= FIELD_INFO_BYTES_MAX
