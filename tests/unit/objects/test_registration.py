"""What registration refuses, what it accepts, and what it learns from the source."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from textwrap import indent

import pytest

import quorate
from quorate.errors import SettingsError
from quorate.migration.level1 import fingerprint
from quorate.objects import blocking
from quorate.objects.classes import ObjectClass, analyse, register
from quorate.objects.context import Random
from quorate.objects.declare import DROPS
from quorate.objects.interface import interface_of
from quorate.objects.loading import load_classes
from quorate.objects.side_effects import ADVICE, findings
from quorate.objects.source import Source
from support.object_replicas import Replicas
from support.shop import Awkward, SharedStock, Stock

Load = Callable[[str], ObjectClass]
HEAD = """\
import collections, datetime, decimal, enum, functools, hashlib, heapq, itertools, json, logging
import math, os, random, socket, sys, threading, time, typing, uuid
from dataclasses import dataclass, field
from pathlib import Path
from random import random as draw
from time import time as clock
import quorate
SEEN, IDS, LIMIT = [], itertools.count(), 5
def nap(): time.sleep(1)
"""
BOX = """
@dataclass
class Box:
    names: set[str] = field(default_factory=set)
    groups: dict[str, set[str]] = field(default_factory=dict)
    items: list[int] = field(default_factory=list)
    def _size(self): return len(self.items)
    def _grow(self): self.items.append(1)
    @quorate.command
    def run(self, id: int = 0):
"""


def box(body: str) -> str:
    return BOX + indent(body, " " * 8) + "\n"


def fingerprint_of(cls: type) -> int:
    return fingerprint.fingerprint_of(Source(cls, with_conversion=False))


@pytest.fixture
def load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Load]:
    monkeypatch.setattr(sys, "path", [*sys.path])
    numbers = count()

    def load(text: str) -> ObjectClass:
        number = next(numbers)
        file = tmp_path / str(number) / f"boxes_{number}.py"
        file.parent.mkdir(exist_ok=True)
        file.write_text(HEAD + text, encoding="utf-8-sig", newline="\r\n")
        return register(load_classes(f"{file}:Box")[0].cls)

    yield load
    for number in range(next(numbers)):
        sys.modules.pop(f"boxes_{number}", None)


REFUSED = {
    "NotYet": ["time.sleep(1)", "nap()", "from time import sleep as s\ns(1)", "threading.Lock()"],
    "machine of one node": ["open('f')", "Path('f')", "socket.socket()", "os.environ['A']"],
    "in the caller": ["import requests", "from os import getpid as pid\npid()"],
    "hides": ["eval('1')"],
    "outside the object": ["SEEN.append(1)", "global LIMIT", "next(IDS)", "type(self).n = 1"],
    "would not be saved": ["self.other = 1"],
}


@pytest.mark.parametrize(("message", "body"), [(w, b) for w, all_ in REFUSED.items() for b in all_])
def test_or_4_what_acts_outside_the_object_is_refused(load: Load, message: str, body: str) -> None:
    """With file, line and remedy."""
    with pytest.raises(quorate.InvalidClass, match=rf"boxes_0.py:(9|20|21): .*{message}"):
        load(box(body))


def test_helpers_in_neighbouring_files_are_read_too(load: Load, tmp_path: Path) -> None:
    """The finding names their file."""
    (tmp_path / "0").mkdir()
    (tmp_path / "0" / "box_tools.py").write_text("import time\ndef now(): time.sleep(1)\n")
    with pytest.raises(quorate.InvalidClass, match=r"box_tools\.py:2: time\.sleep"):
        load("import box_tools" + box("return box_tools.now()"))
    del sys.modules["box_tools"]


@pytest.mark.parametrize(
    "body",
    [
        "time.time(), clock(), datetime.datetime.now(), time.localtime(), time.strftime('%Y')",
        "random.choice([1]), draw(), uuid.uuid4(), os.urandom(4), random.Random()",
        "[*self.names], self.names.pop()",
    ],
)
def test_clocks_random_numbers_and_the_order_of_sets_are_accepted(load: Load, body: str) -> None:
    """One runner runs a command, and the log has its changes."""
    assert load(box("return " + body)).findings == []


@pytest.mark.parametrize(
    ("text", "call"),
    [
        ("RNG = random.Random()", "RNG.getrandbits(60)"),
        ("pick = random.Random(1).choice", "pick([1, 2])"),
        ("import quorate; RNG = quorate.random()", "RNG.uuid()"),
        ("import numpy.random", "numpy.random.randint(9)"),
        ("import numpy.random", "numpy.random.sample()"),
        ("import numpy.random; RNG = numpy.random.default_rng()", "RNG.random()"),
    ],
)
def test_a_generator_in_a_global_is_refused(load: Load, text: str, call: str) -> None:
    """Every runner is forked with its state, so a new runner would repeat the numbers."""
    with pytest.raises(quorate.InvalidClass, match="its numbers would repeat"):
        load(text + box("return " + call))


@pytest.mark.parametrize("call", ["hash('a') % 64", "builtins.id(self)"])
def test_numbers_that_last_only_as_long_as_a_process_are_refused(load: Load, call: str) -> None:
    """After a restart, or on another node, a value would be looked for in another bucket."""
    with pytest.raises(quorate.InvalidClass, match="differs in every runner"):
        load("import builtins" + box("return " + call))


@pytest.mark.parametrize("name", ["_rng", "__rng"])
@pytest.mark.parametrize(
    "made", ["random.Random()", "numpy.random.default_rng()", "quorate.random()"]
)
def test_a_generator_in_a_class_variable_is_refused(load: Load, made: str, name: str) -> None:
    """It is copied into every runner like a global."""
    text = box(f"return self.{name}.random()").replace("Box:\n", f"Box:\n    {name} = {made}\n")
    with pytest.raises(quorate.InvalidClass, match="its numbers would repeat"):
        load("import numpy.random, quorate" + text)


@pytest.mark.parametrize(
    "member",
    [
        "def _roll(self, rng={}): return rng.random()",
        "def _roll(self, *, rng={}): return rng.random()",
        "_dice = dict(red={})",
        "_dice = [{}.random]",
    ],
)
@pytest.mark.parametrize(
    "made", ["random.Random()", "numpy.random.default_rng()", "quorate.random()"]
)
def test_a_generator_that_the_import_makes_is_refused(load: Load, made: str, member: str) -> None:
    """A default argument and the body of a class run once, before the runners are forked."""
    text = box("return 1").replace("Box:\n", f"Box:\n    {member.format(made)}\n")
    with pytest.raises(quorate.InvalidClass, match="its numbers would repeat"):
        load("import numpy.random, quorate" + text)


@pytest.mark.parametrize(
    "member",
    ["_order = tuple(random.Random(1).sample(range(9), 9))", "_new = lambda _: random.Random()"],
)
def test_a_generator_that_the_import_does_not_keep_is_accepted(load: Load, member: str) -> None:
    """It is used up at once, or made by each call."""
    assert load(box("return 1").replace("Box:\n", f"Box:\n    {member}\n")).findings == []


def test_a_global_with_attributes_of_its_own_is_not_asked_whether_it_is_one(load: Load) -> None:
    """Its ``__getattr__`` may raise anything."""
    text = "class Dotted(dict):\n    def __getattr__(self, name): return self[name]\n"
    assert load(text + "OPTIONS = Dotted(size=1)" + box("return len(OPTIONS)")).findings == []


def test_a_generator_that_is_seeded_anew_is_accepted(load: Load) -> None:
    """One of the system, or one that the command makes."""
    text = "import numpy.random; SAFE = random.SystemRandom()"
    made = "numpy.random.default_rng(), numpy.random.Generator(numpy.random.PCG64(1))"
    assert load(text + box(f"return SAFE.random(), {made}, quorate.random()")).findings == []


def test_harmless_code_is_accepted(load: Load) -> None:
    """Even where it resembles what is refused."""
    body = """\
time = id + LIMIT + sys.maxsize
logging.getLogger("box").info("%s", time)
for name in sorted(self.names): heapq.heappush(self.items, len(name))
self.names = {name.upper() for name in self.names}
self.groups.setdefault("a", set()).add(hashlib.sha256(json.dumps(1).encode()).hexdigest())
day = datetime.datetime.fromtimestamp(quorate.now(), datetime.UTC) + datetime.timedelta(1)
return any(name for name in self.names), day, str(quorate.random().uuid())"""
    assert Replicas(load(box(body)).cls).call("run")[0] is False


def found_in(load: Load, text: str) -> list[str]:
    """The findings for the class ``Part`` of this text."""
    part = sys.modules[load(text + box("pass")).cls.__module__].Part
    return findings(Source(part, with_conversion=True), {"look"})


HARMLESS = [
    "def run(self):\n    cls = {}\n    cls['a'] = 1",
    "def run(self): return PurePosixPath('/a').parent",
    "def __init__(self): self.log = logging.getLogger('a')\ndef look(self): self.log.info('a')",
    "def __post_init__(self): self.n += 1",
    "def run(self): raise MemoryError from BaseException()",
    "def run(self):\n    import json\n    from datetime import date\n    return date.min, json",
    "def run(self): return square(2)",
    "def run(self):\n    @functools.lru_cache(10)\n    def f(n): return n",
    "@staticmethod\n@functools.cache\ndef f(n): return n",
    "def run(self): return sys.float_info.max",
    "def run(self, file: Path) -> Path: return file",
    "def run(self, x):\n    match x:\n        case {'input': input}: return input",
    "def look(self): return self.reverse()\ndef reverse(self): return 1",
]
AROUND = """
from pathlib import PurePosixPath
@functools.lru_cache
def square(n): return n * n
class Part:
"""


@pytest.mark.sampled
@pytest.mark.parametrize("members", HARMLESS)
def test_harmless_idioms_have_no_finding(load: Load, members: str) -> None:
    """Each one resembles something that has."""
    assert found_in(load, AROUND + indent(members, "    ")) == []


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("class Part:\n def a(self):\n  eval(1)  #A\n  eval(2)", [4]),
        ("class Part:\n def a(self):\n  f(\n   eval(1)\n  )  #A\n  eval(2)", [6]),
        ("class Part:\n def a(self):\n  if eval(1):  #A\n   eval(2)", [4]),
        ("class Part:\n def a(self):  #A\n  eval(1)\n def b(self):\n  eval(2)", [5]),
        ("class Part:\n @functools.cache\n def a(\n  self,\n ):  #A\n  eval(1)", []),
        ("class Part:\n @staticmethod  #A\n def a():\n  eval(1)\n def b(self): eval(2)", [5]),
        ("class Part:  #A\n def a(self):\n  eval(1)\n def b(self):\n  eval(2)", []),
    ],
)
def test_a_comment_overrules_findings(load: Load, text: str, lines: list[int]) -> None:
    """Those of its statement, def or class, and no others."""
    found = found_in(load, text.replace("#A", "# quorate: allow (it is only logged)"))
    assert [int(each.split(":")[1]) - HEAD.count("\n") for each in found[:-1]] == lines
    assert found[-1:] == [ADVICE] * bool(lines)


def test_a_refusal_says_how_to_overrule_it(load: Load) -> None:
    """And the comment does not change the fingerprint that a release has stored."""
    with pytest.raises(quorate.InvalidClass, match="# quorate: allow"):
        load(box("eval(1)"))
    plain, allowed = load(box("pass")).cls, load(box("pass  # quorate: allow")).cls
    assert fingerprint_of(plain) == fingerprint_of(allowed)


def test_drops_names_the_fields_that_a_class_has_lost(load: Load) -> None:
    """It adds up, and is no part of the fingerprint."""
    cls = load("@quorate.drops('a')\n@quorate.drops('b', 'a')" + box("pass")).cls
    assert vars(cls)[DROPS] == ("b", "a")
    assert fingerprint_of(cls) == fingerprint_of(load(box("pass")).cls)
    for wrong in [(), (cls,), ("a, b",)]:
        with pytest.raises(quorate.InvalidClass, match="names of the removed fields"):
            quorate.drops(*wrong)


@pytest.mark.parametrize(
    ("member", "message"),
    [
        ("many: list[Part] = field(default_factory=list)", r"Box.many\[\].conn: socket cannot"),
        ("late: 'Missing' = None", "'Missing' is not defined"),
        ("size: int = 0.5", "Box.size has a value"),
        ("size: int", "give every field a default"),
        ("pid: int = field(default_factory=os.getpid)", "machine of one node"),
        ("@functools.cache\ndef size(self): pass", "keeps state outside"),
        ("@classmethod\ndef count(cls): cls.n = 1", "outside the object"),
        ("n: int = 0\n@quorate.query\ndef get(self): self.n += 1", "in a query"),
        ("async def wait(self): pass", "plain def"),
        ("def put(self, part: Part): pass", "Box.put: part.conn"),
    ],
)
def test_what_cannot_be_saved_or_sent_is_named(load: Load, member: str, message: str) -> None:
    """With the way from the class to it."""
    text = "@dataclass\nclass Part:\n    conn: socket.socket\n@dataclass\nclass Box:\n"
    with pytest.raises(quorate.InvalidClass, match=message):
        load(text + indent(member + "\ndef run(self): pass\n", "    "))


@pytest.mark.parametrize(
    "member",
    [
        "line: collections.deque[int] | None = None",
        "data: dict[str, typing.Any] | None = None",
        "either: str | bytes | uuid.UUID = ''",
        "def put(self, *items): pass",
        "def put(self, items=[]): pass",
        "def put(self, items: typing.Iterable[int]): pass",
        "def get(self) -> collections.Counter[str]: pass",
    ],
)
def test_what_only_level_2_can_hold_is_accepted(load: Load, member: str) -> None:
    """And is not offered at level 1."""
    text = "@dataclass\nclass Box:\n" + indent(member + "\ndef run(self): pass", "    ")
    assert load(text).level1 is None


def test_fields_of_many_types_come_back_as_they_were(load: Load) -> None:
    """Private, nested, recursive and generic ones too."""
    kind = load("""
class Color(enum.Enum):
    RED = "red"
T = typing.TypeVar("T")
@dataclass(frozen=True)
class Key(typing.Generic[T]):
    part: T
@dataclass(slots=True)
class Box:
    SIZE: typing.ClassVar[int] = 3
    _own: int = 0
    inner: "Box | None" = None
    mode: typing.Literal["a", "b"] = "a"
    keys: frozenset[Key[int]] = frozenset()
    by: dict[tuple[int, Color], decimal.Decimal] = field(default_factory=dict)
    def run(self):
        self._own, self.inner, self.keys = 4, Box(5), frozenset([Key(2), Key(1)])
        self.by = {(n, Color.RED): decimal.Decimal("1.10") for n in (2, 1)}
""")
    it = kind.cls()
    it.run()
    for back in (
        kind.load(kind.layout.save(it, 1_000)[0]),
        kind.level1.load(kind.level1.encode(it)),
    ):
        assert (back, list(back.by)) == (it, list(it.by))


@pytest.mark.parametrize(
    "body",
    [
        "self._grow(); raise ValueError",
        "items = self.items\nitems += [1]\nraise ValueError",
        "heapq.heappush(self.items, 1)\nraise ValueError",
        "sorted([1], key=self.items.append)\nraise ValueError",
        "len = self.items.append\nlen(1)\nraise ValueError",
        "try:\n    raise ValueError\nfinally:\n    self._grow()",
        "self.get()\nraise ValueError|get = _grow",
        "self.size\nraise ValueError|@property\ndef size(self): self._grow()",
        "self[0]\nraise ValueError|def __getitem__(self, n): self._grow()",
    ],
)
def test_a_refused_command_leaves_no_trace(load: Load, body: str) -> None:
    """However well its source hides the change."""
    body, _, member = body.partition("|")
    kind = load(box("if id: return self.items\n" + body) + indent(member, "    ") + "\n")
    for level in (1, 2):
        replicas = Replicas(kind.cls, level=level)
        replicas.call("run", 1)
        with pytest.raises(ValueError, match=r"^$"):
            replicas.call("run")
        assert replicas.call("run", 1) == []


def test_the_fingerprint_of_level_1_follows_behaviour_and_not_layout(load: Load) -> None:
    """A class keeps it when it is renamed to become a previous version, and when it is metered."""
    text = "def twice(n): return 2 * n\n" + box("return f'{twice(LIMIT):>{id}}' + \"'\"")
    first = load(text).level1.fingerprint
    assert first == 6921989089407017485  # the same in every release and version of Python
    assert (
        load(text.replace("return f", '"""Doc."""  # why\n\n        return  f')).level1.fingerprint
        == first
    )
    old = text.replace("Box", "BoxV1").replace("twice", "twice_v1")
    new = load(old + "@quorate.upgrades(BoxV1)" + box("return 1")).level1
    assert (new.version, new.previous.name, new.previous.fingerprint) == (2, "Box", first)
    assert load("@quorate.version(2)" + box("return 1")).level1.fingerprint == new.fingerprint
    changes = [text.replace("2 *", "3 *"), "LIMIT = 6\n" + text, text.replace("= 0", "= 1")]
    assert first not in [load(each).level1.fingerprint for each in changes]


def test_without_a_conversion_fields_are_kept_and_never_dropped(load: Load) -> None:
    """At level 1. New fields get their defaults."""
    old = box("pass").replace("Box", "BoxV1") + "@quorate.upgrades(BoxV1)"
    kind = load(old + box("pass") + "    more: int = 7\n").level1
    assert kind.convert(kind.previous.cls({"a"})) == kind.cls({"a"}, more=7)
    kind = load(old + box("pass").replace("names", "labels")).level1
    with pytest.raises(TypeError, match="names would be lost"):
        kind.convert(kind.previous.cls())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("shop.py", "is not like shop.py:Stock"),
        ("nowhere.py:Stock", "there is no file"),
        ("nowhere:Stock", "No module named 'nowhere'"),
        ("support.shop:Stok", "no class Stok; it has: SoldOut, Stock"),
        ("support.shop:Stock,StockV2", "two classes are named Stock"),
    ],
)
def test_a_wrong_list_of_classes_is_explained(load: Load, text: str, message: str) -> None:
    """As an error in a setting."""
    with pytest.raises(SettingsError, match=message):
        load_classes(text)


@pytest.mark.parametrize(
    ("args", "kwargs", "message"),
    [
        ((), {}, "missing required argument `item`"),
        (("a", 1, 2), {}, "too many"),
        (("a",), {"item": "b"}, "multiple values"),
        (("a",), {"cuont": 1}, "unknown argument `cuont`"),
        (("a", "1"), {}, "Expected `int`, got `str` - at `count`"),
    ],
)
def test_wrong_arguments_are_refused_by_the_caller(args: tuple, kwargs: dict, message: str) -> None:
    """Before anything is sent."""
    with pytest.raises(quorate.UsageError, match=rf"Stock.take\(item, count\): .*{message}"):
        interface_of(SharedStock).methods["take"].encode(args, kwargs)


def test_a_class_works_without_a_cluster() -> None:
    """Its methods are the plain functions, and time is this machine's."""
    assert register(SharedStock) is register(Stock)
    assert Stock().put("apple", 2) == 2
    assert abs(Awkward().draw()[1] - time.time()) < 60


def test_random_numbers_never_change() -> None:
    """Stored calls are replayed by later releases."""
    rng, items = Random(b"seed"), [*range(5)]
    rng.shuffle(items)
    drawn = items, rng.randint(1, 100), rng.sample("abcdef", 2), rng.random(), rng.uuid().hex[:8]
    assert drawn == ([1, 0, 3, 4, 2], 34, ["b", "f"], 0.03029321281864028, "f2a9b1a7")


def test_the_blocking_classes_keep_their_fingerprints() -> None:
    """Clusters have stored them: a change needs a new version of the class."""
    pinned = {
        "Lock": 8908902432584110726,
        "RLock": 8271097577372362634,
        "Condition": 1029557361376829696,
        "BoundedSemaphore": 6787789914701780939,
        "Barrier": 2272151026183828366,
    }
    assert {name: register(getattr(blocking, name)).level1.fingerprint for name in pinned} == pinned


def test_an_analysis_creates_no_object_and_replaces_no_check() -> None:
    """A check of determinism must be the first to run the constructor."""

    class Unborn:
        def __init__(self) -> None:
            raise ValueError("never")

        def touch(self) -> None: ...

    analyse(Unborn)
    with pytest.raises(quorate.InvalidClass, match=r"Unborn\(\) raised"):
        register(Unborn)


SEATS = 0


def test_a_refused_class_is_registered_with_its_corrected_constant(monkeypatch) -> None:
    """Its fingerprint is that of a process in which the constant was always right."""

    class Hall:
        def __init__(self) -> None:
            self.share = 100 // SEATS

        def touch(self) -> None: ...

    analyse(Hall)
    with pytest.raises(quorate.InvalidClass, match="ZeroDivisionError"):
        register(Hall)
    monkeypatch.setitem(globals(), "SEATS", 5)
    assert register(Hall).fingerprint == ObjectClass(Hall, "Hall").fingerprint
