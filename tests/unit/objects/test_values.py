"""A state comes back exactly as it was stored, or is refused with its place."""

import copy
import os
import subprocess
import sys
import tracemalloc
from collections import OrderedDict
from datetime import UTC, timezone
from decimal import Decimal
from ipaddress import ip_address, ip_interface, ip_network
from random import Random
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from msgspec import msgpack

from quorate.errors import InvalidClass
from quorate.objects import codec
from quorate.objects.shipped.queue import Job
from quorate.objects.values import Layout, Packer, Unfit, plain
from quorate.objects.values.format import SET
from support.value_layouts import HEAD, Load, box, load, picture

__all__ = ["load"]

MIB = 1 << 20
PARTS = """
T = TypeVar("T")
Id = NewType("Id", int)
class Color(enum.Enum):
    RED = "red"
    BLUE = (1, 2)
class Right(enum.IntFlag):
    READ = 1
    WRITE = 2
class Point(NamedTuple):
    x: int
    y: int = 0
class Row(TypedDict):
    name: str
    at: NotRequired[date]
@dataclass(frozen=True)
class Key(Generic[T]):
    part: T
@dataclass(slots=True, kw_only=True)
class Cat:
    lives: int = 9
    seen: list[int] = field(init=False, default_factory=list)
@dataclass
class Dog:
    name: str = ""
    tricks: int = field(init=False, default=0)
    KIND: ClassVar[str] = "dog"
@dataclass
class Puppy(Dog):
    age: int = 0
class Node:
    def __init__(self, name="", next=None):
        self.name, self.next = name, next
class Slim:
    __slots__ = ("a", "b")
    def __init__(self):
        self.a = 1
class Named(Node):
    def __hash__(self): return hash(self.name)
    def __eq__(self, other): return self.name == other.name
def twice(it): return [it, it]
def ring():
    node = Node("a"); node.next = [Node("b", node)]; return node
def nothing(): return []
LOG = logging.getLogger(__name__ + ".a")
"""
PLAIN = "class Box:\n    def __init__(self):\n        self.it = None\n"
NAMES = {
    "UTC": UTC,
    "timezone": timezone,
    "ZoneInfo": ZoneInfo,
    "address": ip_address,
    "network": ip_network,
    "interface": ip_interface,
}

HELD = [
    ("list[int | str | bytes | None]", "[None, True, -2**63, 2**64 - 1, 'é', b'a']"),
    ("list[float]", "[1, -0.0, float('nan'), float('inf')]"),
    ("bytearray", "bytearray(b'ab')"),
    ("tuple[int, tuple[str, ...], tuple[()]]", "(1, ('a',), ())"),
    ("list[tuple[int, str]]", "[(n, 'a') for n in range(9)]"),
    ("dict[Point, Point]", "{Point(2): Point(1, 3), Point(1): Point(0)}"),
    ("Row", "{'name': 'a', 'at': date(2020, 1, 2)}"),
    ("set[frozenset[str]]", "{frozenset('abc'), frozenset('b')}"),
    ("deque[int]", "deque([1], 5)"),
    ("defaultdict[str, list[int]]", "defaultdict(list, b=[1], a=[])"),
    ("defaultdict[str, Any]", "defaultdict(lambda: defaultdict(lambda: [0] * 3))"),
    ("defaultdict[str, Dog]", "defaultdict(Dog)"),
    ("defaultdict[str, Dog]", "defaultdict(lambda: Dog('rex'))"),
    ("defaultdict[str, Any]", "defaultdict(functools.partial(deque, maxlen=2))"),
    ("defaultdict[str, Any]", "defaultdict(nothing)"),
    ("Counter[str]", "Counter('abb')"),
    ("OrderedDict[tuple[int, int], int]", "OrderedDict({(2, 1): 1, (1, 1): 2})"),
    ("dict[Color, Right]", "{Color.BLUE: Right(3), Color.RED: Right(0)}"),
    ("http.HTTPStatus", "http.HTTPStatus.OK"),
    ("tuple[Decimal, Fraction, UUID]", "(Decimal('1.10E+7'), Fraction(1, 3), UUID(int=5))"),
    ("tuple[date, time, timedelta]", "(date.min, time(1, 2, 3, 4), timedelta(-1, 2, 3))"),
    ("list[datetime]", "[datetime.max, datetime(2020, 1, 1, tzinfo=UTC)]"),
    ("tuple[PurePosixPath, range]", "(PurePosixPath('/a/b'), range(1, 9, 2))"),
    ("list", "[address('::ffff:1.2.3.4'), network('10.0.0.0/8'), interface('fe80::1%a/64')]"),
    ("logging.Logger", "logging.getLogger(__name__ + '.a')"),
    ("dict[Key[int], Key[Color]]", "{Key[int](1): Key(Color.RED)}"),
    ("frozenset[Key[str]]", "frozenset(map(Key, 'abcdefghij'))"),
    ("list[Cat | Dog]", "[Cat(lives=1), Dog('a'), Puppy('b', 2)]"),
    ("list[Cat]", "[Cat(lives=n) for n in range(9)]"),
    ("list[Dog]", "[Dog(str(n)) for n in range(9)]"),
    ("Slim", "Slim()"),
    ("Node", "ring()"),
    ("set[Node]", "{Node('a'), Node('b')}"),
    ("dict[Node, int]", "{Node(): 1, Node(): 2, Named('a'): 3}"),
    ("Mapping[Id, Sequence[Annotated[int, 'a']]]", "{1: [2]}"),
    ("Iterable[Literal['a', 1, Color.RED]]", "['a', 1, Color.RED]"),
    ("Any", "{'__class__': 1, (1, (2,)): {Key(1): Decimal(1)}, frozenset([1]): (Point(1), {2})}"),
    ("list[str | UUID]", "['a', UUID(int=1)]"),
]
ONLY_SAVED = [
    ("list[Dog]", "twice(Dog()) * 5"),
    ("list[bytearray]", "twice(bytearray(1))"),
    ("datetime", "datetime(2020, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo('Europe/Berlin'))"),
    ("time", "time(1, tzinfo=timezone(timedelta(hours=2), 'two'))"),
    ("list[int]", "(1, 2)"),
    ("list[int]", "{1, 2}"),
    ("tuple[int, int]", "Point(1)"),
    ("Point", "[1]"),
    ("Decimal", "1"),
    ("Dog", "{'name': 'a'}"),
    ("Right", "1"),
    ("str", "Color.RED"),
]


def holding(load: Load, hint: str | None, value: str) -> tuple[Layout, Any]:
    text = PLAIN if hint is None else box(f"it: {hint} = None")
    layout = load(f"{PARTS}{text}def value(): return {value}\n")
    vars(load.module).update(NAMES)
    it = layout.cls()
    it.it = load.module.value()
    return layout, it


@pytest.mark.parametrize(("hint", "value"), HELD + ONLY_SAVED)
def test_a_value_comes_back_as_it_was(load: Load, hint: str, value: str) -> None:
    """In a dataclass and in a plain class, with the same bytes, and also through get and set."""
    for each in (hint, *[None] * ("http" not in hint)):  # only an annotation admits a library
        layout, it = holding(load, each, value)
        base = layout.save(it, MIB)[0]
        back = layout.load(base)[0]
        assert picture(back) == picture(it)
        assert layout.save(back, MIB)[0] == base
        msgpack.decode(plain(base))
        given = layout.from_plain(layout.to_plain(it))
        if (hint, value) in HELD:
            assert picture(given) == picture(it)


def test_a_kept_copy_has_the_same_shape_and_bytes(load: Load) -> None:
    """Whatever the name of its module."""
    found = []
    for _ in range(2):
        layout, it = holding(load, None, "[Dog(), logging.getLogger(__name__), Color.RED]")
        lineage = Layout(layout.cls, "Box", [load.module], is_level_2=True).follow(b"")
        found.append((layout.shape, layout.save(it, MIB)[0], lineage))
    assert found[0] == found[1]


def test_shapes_and_bytes_never_change(load: Load) -> None:
    """Clusters have stored them. They depend on no version of Python, and on no hash seed."""
    values = ", ".join(value for _, value in HELD + ONLY_SAVED)
    fields = [f"f{number}: {hint} = None" for number, (hint, _) in enumerate(HELD)]
    file = load.directory / "boxes.py"
    file.write_text(f"""{HEAD}{PARTS}{box(*fields)}
import sys, zlib
from datetime import UTC, timezone
from ipaddress import ip_address as address, ip_interface as interface, ip_network as network
from zoneinfo import ZoneInfo
from quorate.objects.values import Layout, Packer
modules = [sys.modules[__name__]]
for is_level_2 in (True, False):
    layout = Layout(Box, "Box", modules, None, is_level_2=is_level_2)
    data = Packer(Any, "", modules, is_level_2=is_level_2).pack([{values}], 1 << 20)
    print(layout.shape, zlib.crc32(layout.follow(b"")), zlib.crc32(data))
""")
    for seed in "12":
        environment = os.environ | {"PYTHONHASHSEED": seed}
        printed = subprocess.check_output([sys.executable, file], env=environment, text=True)
        assert printed.splitlines() == [
            "8334232528048745292 2633291599 923921869",
            "8334232528048745292 1086739514 3090074175",
        ]


def test_the_bytes_do_not_depend_on_the_identity_of_immutable_values(load: Load) -> None:
    """Python shares them as it likes."""
    layout, it = holding(load, "Any", "twice((1, 'ab', frozenset([2]), Decimal(1)))")
    other = layout.cls([(1, "ab", frozenset([2]), Decimal(n)) for n in (1, 1)])
    assert layout.save(it, MIB)[0] == layout.save(other, MIB)[0]


def test_classes_of_libraries_and_of_attrs_are_held(load: Load) -> None:
    """With private fields, and without running a constructor."""
    pytest.importorskip("attrs")
    layout = load(
        "import attrs\nfrom quorate.objects.shipped.queue import Job\n"
        "@attrs.define\nclass Part:\n    _secret: int = 0\n"
        "    more: list[int] = attrs.Factory(list)\n"
        "    def __attrs_post_init__(self): self._secret += 1\n"
        + box("job: Job = None", "part: Part = None")
    )
    it = layout.cls(Job(1, b"a", 2, 3), load.module.Part(4))
    assert layout.load(layout.save(it, MIB)[0])[0] == layout.from_plain(layout.to_plain(it)) == it


def test_aliases_of_the_type_statement_are_followed(load: Load) -> None:
    """Also recursive and generic ones."""
    layout = load("type Tree[T] = T | list[Tree[T]]\n" + box("it: Tree[int] = 0"))
    layout.save(layout.cls([1, [[2]]]), MIB)
    with pytest.raises(Unfit, match=r"Box.it\[\]\[\] has a value"):
        layout.save(layout.cls([1, ["a"]]), MIB)


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        ("dict[str, int]", "{'a': 'b'}", r"^Box.it\[\] has a value that does not fit its annot"),
        ("list[Dog]", "[Dog(1)] * 9", r"^Box.it\[\].name has a value that does not fit"),
        ("Key[int]", "Key('a')", "Box.it.part has a value"),
        ("tuple[int, int]", "(1,)", "does not fit"),
        ("Literal[1]", "True", "does not fit"),
        ("Color", "'green'", "does not fit"),
        ("Row", "{}", "Box.it.name has no value"),
        ("Annotated[int, msgspec.Meta(ge=0)]", "-1", "does not fit"),
        ("Annotated[list[int], msgspec.Meta(max_length=1)]", "[1, 2]", "does not fit"),
        ("tuple[list[int], list[str]]", "twice([1])", "does not fit"),
        ("list[int]", "[2**64]", r"^Box.it\[\] has .* more than 64 bits"),
        ("str", "chr(0xD800)", "^Box.it has .* surrogate"),
        ("Any", "[nothing]", r"^Box.it\[\] has .* function"),
        ("Any", "(n for n in [])", "generator"),
        ("Any", "type('Mine', (dict,), {})()", "a subclass of dict"),
        ("Any", "type('Mine', (OrderedDict,), {})()", "a subclass of dict"),
        ("Any", "type('Mine', (Exception,), {})()", "an exception"),
        ("Any", "type('Mine', (Decimal,), {})()", "built-in base"),
        ("Any", "{object(), nothing}", "no order|cannot be encoded"),
        ("Any", "(lambda n: defaultdict(lambda: n))(1)", "factory cannot be encoded"),
        ("Any", "defaultdict(lambda: datetime.now())", "factory cannot be encoded"),
        ("Any", "defaultdict(lambda: [0] * 100_000 * 100_000)", "factory cannot be encoded"),
        ("Any", "{Node(), Node()}", "no order"),
        ("Any", "[dog := Dog(), setattr(dog, 'other', 1)]", r"\[\].other is not a field"),
        ("Any", "[{(it := Named('a')): 1}, setattr(it, 'name', 'b')]", "key that was changed"),
        (
            "Any",
            "[it := Named('a'), setattr(it, 'next', [frozenset([it])])]",
            "would not come back",
        ),
    ],
)
def test_what_cannot_come_back_is_refused(load: Load, hint: str, value: str, message: str) -> None:
    """With its place."""
    layout, it = holding(load, hint, value)
    with pytest.raises(Unfit, match=message) as caught:
        layout.save(it, MIB)
    assert caught.value.size_bytes == 0


@pytest.mark.parametrize(
    ("hint", "message"),
    [
        ("list[Part]", r"^Box.it\[\].connection: socket cannot be encoded"),
        ("dict[str, Callable[[], int]]", r"^Box.it\[\]: Callable cannot"),
        ("Mine", "^Box.it: Mine cannot"),
        ("'Missing'", "'Missing' is not defined"),
    ],
)
def test_an_annotation_that_cannot_be_held_is_refused(load: Load, hint: str, message: str) -> None:
    """At the start."""
    parts = "@dataclass\nclass Part:\n    connection: socket.socket\nclass Mine(dict): ...\n"
    with pytest.raises(InvalidClass, match=message):
        load(parts + box(f"it: {hint} = None"))


@pytest.mark.parametrize("wrap", [lambda it: [it], lambda it: {1: it}, lambda it: frozenset([it])])
def test_nesting_ends_at_64_levels(load: Load, wrap: Any) -> None:
    """The object is the first."""
    layout = load(PLAIN)
    it = layout.cls()
    for _ in range(63):
        it.it = wrap(it.it)
    assert layout.load(layout.save(it, MIB)[0])[0].it == it.it
    for _ in range(2):
        it.it = wrap(it.it)
        with pytest.raises(Unfit, match="nested too deeply"):
            layout.save(it, MIB)
        for _ in range(2_000):
            it.it = wrap(it.it)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "value",
    [
        "['a' * 100_000] * 100_000",
        "[('a' * 100_000, 1)] * 100_000",
        "[tuple(range(10_000))] * 10_000",
        "[Dog(big) for big in ['a' * 100_000] * 1_000]",
        "[Decimal('1' * 10_000)] * 10_000",
        "functools.reduce(lambda it, _: (it, it), range(60), ())",
        "functools.reduce(lambda it, _: frozenset([(it, 1), (it, 2)]), range(30), 0)",
    ],
)
def test_a_huge_encoding_is_refused_before_it_is_made(load: Load, value: str) -> None:
    """Memory stays within a multiple of the limit."""
    layout, it = holding(load, "Any", value)
    tracemalloc.start()
    try:
        with pytest.raises(Unfit, match=r"^Box would be larger than 20,000 bytes$") as caught:
            layout.save(it, 20_000)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert caught.value.size_bytes > 20_000
    assert peak_bytes < 2 * MIB


def test_the_limit_is_exact_and_a_base_is_small(load: Load) -> None:
    """A base of scalars is their plain map, and instances do not repeat the names of fields."""
    layout, it = holding(load, "Any", "5")
    assert layout.save(it, 5)[0] == msgpack.encode({"it": 5})
    with pytest.raises(Unfit):
        layout.save(it, 4)
    it.it = [load.module.Cat() for _ in range(20)]
    assert len(layout.save(it, MIB)[0]) < len(msgpack.encode(it)) / 2


def test_get_agrees_with_the_encoding_of_level_1(load: Load) -> None:
    """For every value that level 1 could hold under its annotation."""
    compared = 0
    for hint, value in HELD + ONLY_SAVED:
        layout, it = holding(load, hint, value)
        try:
            expected = codec.encode(codec.ordered(it))
            codec.decoder(layout.cls).decode(expected)
        except (*codec.UNFIT, AttributeError):
            continue
        if not codec.why_unfit(layout.cls, "", may_be_any=False):
            compared += 1
            assert layout.to_plain(it) == expected, hint
    assert compared > 20


def test_get_shows_what_level_1_showed(load: Load) -> None:
    """Maps for instances and sorted arrays for sets; a plain class has extensions."""
    hint = "tuple[list[Dog], set[int], dict[Point, Color], Decimal, timedelta, dict[str, int]]"
    value = (
        "[Puppy()], {300, 2, -1}, {Point(1): Color.RED}, Decimal('1.0'), timedelta(1), Counter()"
    )
    layout, it = holding(load, hint, value)
    dogs = [{"name": "", "tricks": 0, "age": 0}]
    expected = {"it": [dogs, [2, 300, -1], {(1, 0): "red"}, "1.0", "P1D", {}]}
    assert msgpack.decode(layout.to_plain(it)) == expected
    layout, it = holding(load, None, "{(1, 2): deque([{3}], 4)}")
    inner = msgpack.Ext(1, msgpack.encode([[3]]))
    expected = msgpack.encode({"it": {(1, 2): msgpack.Ext(3, msgpack.encode([[inner], 4]))}})
    assert layout.to_plain(it) == plain(layout.save(it, MIB)[0]) == expected


@pytest.mark.parametrize("is_plain", [False, True])
def test_set_takes_kinds_from_the_defaults(load: Load, is_plain: bool) -> None:
    """So ``get`` needs no remarks for them."""
    defaults = {
        "a": ("dict", "defaultdict(lambda: defaultdict(int))", {"x": {"y": 1}}),
        "b": ("Counter[str]", "Counter()", {"x": 1}),
        "c": ("logging.Logger", "logging.getLogger('boxes.a')", "boxes.a"),
        "d": ("Decimal", "Decimal(0)", "1.5"),
        "e": ("Dog", "Dog()", {"name": "a", "tricks": 1}),
    }
    text = box(*(f"{k}: {hint} = made(lambda: {it})" for k, (hint, it, _) in defaults.items()))
    if is_plain:
        text = PLAIN + "".join(f"        self.{k} = {it}\n" for k, (_, it, _) in defaults.items())
    layout = load(PARTS + text)
    given = {name: each for name, (_, _, each) in defaults.items()}
    it = layout.from_plain(msgpack.encode(given))
    assert (it.a["x"]["z"], it.a["z"]["z"], it.b["z"], it.d, it.e.name) == (0, 0, 0, 1.5, "a")
    del it.a["x"]["z"], it.a["z"]
    assert msgpack.decode(layout.to_plain(it)) == given | ({"it": None} if is_plain else {})


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"ti": []}, "^Box.ti is not a field"),
        ({"it": [{"nmae": "a"}]}, r"^Box.it\[\].nmae is not a field"),
        ({"it": [{"name": 1}]}, "does not fit its annotation"),
        ({"it": [{"__class__": "socket"}]}, "that this code lacks"),
        ({"it": [{"__up__": 9}]}, "leads to no"),
        ([], "must be given as a map"),
    ],
)
def test_set_refuses_what_does_not_fit(load: Load, given: Any, message: str) -> None:
    """An unknown field at any depth too."""
    layout, _ = holding(load, "list[Dog]", "[]")
    with pytest.raises(Unfit, match=message):
        layout.from_plain(msgpack.encode(given))


def test_a_defaultdict_under_dict_survives_get_and_set(load: Load) -> None:
    """Nothing but a remark says what it was, and the methods rely on its factory."""
    layout, it = holding(load, "dict[str, dict[str, int]]", "{'a': defaultdict(int, b=1)}")
    assert picture(layout.from_plain(layout.to_plain(it))) == picture(it)


@pytest.mark.long
def test_an_entangled_state_can_be_shown_and_set(load: Load) -> None:
    """Written out in full it would be too large."""
    layout, it = holding(
        load, "Any", "functools.reduce(lambda it, _: twice(it), range(8), [0] * 9999)"
    )
    base = layout.save(it, MIB)[0]
    assert layout.save(layout.from_plain(layout.to_plain(it)), MIB)[0] == base


def test_a_key_with_mutable_parts_can_be_shown_and_set(load: Load) -> None:
    """No key of msgpack can hold them."""
    layout, it = holding(load, None, "{Node('a', Counter('ab')): 1, ring(): 2}")
    assert picture(layout.from_plain(layout.to_plain(it))) == picture(it)


@pytest.mark.long
def test_an_argument_cannot_make_hashing_endless(load: Load) -> None:
    """A hash visits a shared part once for every way to it."""
    layout, it = holding(load, None, "functools.reduce(lambda k, _: Key((k, k)), range(20), 0)")
    packer = Packer(Any, "it", layout.catalog.modules)
    tree = msgpack.decode(packer.pack([it.it], MIB))
    tree[0][0] = SET
    with pytest.raises(Unfit, match="too long to hash"):
        packer.unpack(msgpack.encode(tree))


def test_an_argument_is_checked_by_both_sides() -> None:
    """Damaged bytes are refused or give a value that fits; they never raise anything else."""
    packer = Packer(dict[str, list[Job] | Decimal | set[int]], "Box.put: jobs", [])
    value = OrderedDict(a=[Job(1, b"a", 2, 3)] * 2, b=Decimal(1), c={1})
    data = packer.pack(value, MIB)
    assert picture(packer.unpack(data)) == picture(copy.deepcopy(value))
    with pytest.raises(Unfit, match=r"^Box.put: jobs\[\] has a value that does not fit"):
        packer.unpack(Packer(Any, "", []).pack({"a": "b"}, MIB))
    with pytest.raises(Unfit, match="a class that this code lacks"):
        Packer(Any, "", []).unpack(data)
    with pytest.raises(Unfit, match="nested too deeply"):
        packer.unpack(b"\x91" + b"\x92\x00" * 100_000 + b"\x00")
    rng = Random(1)
    for _ in range(3_000):
        damaged = bytearray(data)
        damaged[rng.randrange(len(data))] = rng.choice([rng.randrange(48), rng.randrange(256)])
        try:
            found = packer.unpack(bytes(damaged))
        except Unfit:
            continue
        packer.pack(found, MIB)
