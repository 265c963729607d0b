"""Arguments, results and exceptions on their way between a caller and a node."""

from __future__ import annotations

import importlib
import sys
import tracemalloc
from collections.abc import Callable, Iterator
from dataclasses import make_dataclass
from decimal import Decimal
from itertools import count
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

import quorate
from quorate.objects import codec, wire
from quorate.objects.interface import Method, interface_of, raised
from quorate.objects.value_codec import EXACT, untyped
from quorate.objects.values import Unfit
from support.object_replicas import Replicas

SIZE_MAX = wire.ANSWER_BYTES_MAX
TEXT = """\
import enum
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from typing import Any, NamedTuple, NewType, TypedDict
from zoneinfo import ZoneInfo
import attrs
import quorate
INDIA = datetime(2024, 1, 2, 3, 4, 5, 6, timezone(timedelta(minutes=330)))
Tags = NewType("Tags", set[str])
class Color(enum.Enum):
    RED = "red"
@dataclass
class Cat:
    name: str
    age: int = 0
@dataclass
class Dog:
    name: str
    age: int = 0
@dataclass
class Lion(Cat):
    mane: bool = True
@dataclass
class Tree:
    below: "list[Tree]"
@dataclass
class Cents:
    amount: int
    def __post_init__(self): self.amount *= 100
@dataclass
class Checked:
    amount: int
    def __post_init__(self):
        if self.amount < 0: raise ValueError("negative")
@attrs.define
class Post:
    tags: set[str]
    _views: int = 0
class Point(NamedTuple):
    x: int
    owner: Cat | None = None
class Row(TypedDict):
    id: int
class Own:
    def __init__(self, n): self.n = n
    def __repr__(self): return f"Own({self.n})"
class Wrong(quorate.Refused): ...
class Box:
    def echo(PARAMETERS) -> RESULT: return value
"""
Make = Callable[..., Any]


@pytest.fixture
def make(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Make]:
    """Makes a method that takes and returns one annotation, in a module of its own."""
    monkeypatch.syspath_prepend(tmp_path)
    numbers = count()

    def make(hint: str, *edit: str, parameters: str = "") -> Any:
        name = f"carried_{next(numbers)}"
        text = TEXT.replace("PARAMETERS", parameters or f"self, value: {hint}")
        (tmp_path / f"{name}.py").write_text(text.replace("RESULT", hint).replace(*edit or "##"))
        importlib.invalidate_caches()
        module = importlib.import_module(name)
        method = interface_of(module.Box).methods["echo"]
        return SimpleNamespace(method=method, value=lambda text: eval(text, vars(module)))

    yield make
    for number in range(next(numbers)):
        sys.modules.pop(f"carried_{number}", None)


def body_of(method: Method, *args: Any, **kwargs: Any) -> bytes:
    return method.encode(args, kwargs).partition(b" ")[2]


def described(value: Any) -> str:
    """Equal only for values of the same types."""
    return repr(sorted(value)) + type(value).__name__ if isinstance(value, set) else repr(value)


PLAIN = [
    ("int", "3"),
    ("Cat", "Cat('a', 1)"),
    ("list[Cat] | None", "[Cat('a')]"),
    ("Tree", "Tree([Tree([])])"),
    ("Row", "{'id': 1}"),
    ("dict[tuple[int, str], Decimal]", "{(1, 'a'): Decimal('1.10')}"),
    ("datetime", "INDIA"),
    ("datetime", "INDIA.astimezone(UTC)"),
    ("datetime", "INDIA.replace(tzinfo=None)"),
    ("time", "INDIA.timetz()"),
    ("time", "time(9, 30)"),
    ("dict[str, Any]", "{'a': [1, None, {'b': 2.5}]}"),
    ("Any", "[(1, 2), {3}, deque([4], 5), {(1, 2): b''}]"),
    ("Tags", "set('abc')"),
    ("Post", "Post({'a'}, 7)"),
    ("Sequence[int]", "[1]"),
]
NOT_PLAIN = [
    ("Point", "Point(1, Cat('a'))"),
    ("dict[tuple[int, Color], Decimal]", "{(1, Color.RED): Decimal('1.10')}"),
    ("Cat | Dog", "Dog('a')"),
    ("list[Cat | Dog | None]", "[Cat('a'), None, Dog('a')]"),
    ("Cat | Dog | None", "None"),
    ("Cat", "Lion('a')"),
    ("Cents", "Cents(2)"),
    ("datetime", "INDIA.astimezone(ZoneInfo('Europe/Berlin'))"),
    ("datetime", "INDIA.replace(tzinfo=timezone(timedelta(seconds=61)))"),
    ("time", "time(9, 30, tzinfo=ZoneInfo('Europe/Berlin'))"),
    ("list[time]", "[time(2, 30, fold=1)]"),
    ("Any", "INDIA"),
    ("Any", "[Color.RED, Decimal('1.10'), Cat('a'), Own(1), Counter('aab')]"),
    ("dict[str, Any]", "{'a': (Color.RED, Decimal(1), Dog('a'))}"),
    ("list", "[(1, 2)]"),
    ("defaultdict[str, list[int]]", "defaultdict(list, a=[1])"),
    ("Counter[str]", "Counter('aab')"),
    ("Mapping[str, int]", "Counter('aab')"),
    ("OrderedDict[str, int]", "OrderedDict(b=1, a=2)"),
    ("deque[int]", "deque([1], 3)"),
    ("Iterable[int]", "(1, 2)"),
    ("Sequence[int]", "(1, 2)"),
    ("Own", "Own(Own(1))"),
    ("Fraction", "Fraction(1, 3)"),
]


@pytest.mark.parametrize(("hint", "text"), PLAIN + NOT_PLAIN)
def test_a_value_arrives_as_it_was_sent(make: Make, hint: str, text: str) -> None:
    """In both directions, and in plain form where that can do it."""
    it = make(hint)
    method, value, is_plain = it.method, it.value(text), (hint, text) in PLAIN
    body = body_of(method, value)
    answer = method.answer(value, SIZE_MAX, body)
    assert described(method.take(body)["value"]) == described(value)
    assert described(method.read(answer)) == described(value)
    assert (body[:1] != EXACT, answer[1:2] != EXACT) == (is_plain, is_plain)
    untyped(answer[1:])
    if is_plain:
        assert described(method.arguments(body)["value"]) == described(value)
        assert described(codec.decoder(it.value(hint)).decode(answer[1:])) == described(value)
    elif method.fits_level_1:
        with pytest.raises(codec.UNFIT):
            method.arguments(body)


@pytest.mark.parametrize(
    ("hint", "text", "taken"),
    [
        ("list[int]", "(1, 2)", "[1, 2]"),
        ("set[int]", "[1]", "{1}"),
        ("Sequence[str]", "set('cab')", "['a', 'b', 'c']"),
        ("Cat", "{'name': 'a'}", "Cat('a')"),
        ("Cat", "Dog('a')", "Cat('a')"),
        ("Color", "'red'", "Color.RED"),
        ("dict[str, int]", "defaultdict(print, a=1)", "{'a': 1}"),
        ("Iterable[int]", "(n for n in (1, 2))", "[1, 2]"),
        ("Iterable[int]", "{1: 2}.values()", "[2]"),
        ("Iterable[int]", "{1}", "[1]"),
    ],
)
def test_the_annotation_converts_an_argument(make: Make, hint: str, text: str, taken: str) -> None:
    """As at level 1. An iterable set becomes a list, whose order is the same on every node."""
    it = make(hint)
    assert repr(it.method.take(body_of(it.method, it.value(text)))["value"]) == repr(
        it.value(taken)
    )


@pytest.mark.parametrize(
    ("hint", "text"),
    [("Cat", "Lion('a')"), ("dict[str, Any]", "{'a': (Decimal(1), Cat('a'))}"), ("Any", "[(1,)]")],
)
def test_a_plain_call_gets_a_plain_result(make: Make, hint: str, text: str) -> None:
    """The shell and stored parked calls use that form."""
    it = make(hint)
    method, value = it.method, it.value(text)
    body = codec.encode({"value": method.prepare("value", value)})
    expected = wire.RESULT + codec.encode(method.prepare("return", value))
    assert method.answer(value, SIZE_MAX, body) == expected


@pytest.mark.parametrize("hint", ["Cat", "Cat | None"])
@pytest.mark.parametrize(
    "text", ["Cat('é', 3)", "Cat(None, b'')", "Cat(('a',))", "Cat('a' * 87)", "Cat('a', 2**64)"]
)
def test_a_flat_record_is_answered_like_any_value(make: Make, hint: str, text: str) -> None:
    """Its short path gives the same bytes and the same refusals, in both forms."""
    made = make(hint)

    def outcome(body: bytes) -> bytes | str:
        try:
            return made.method.answer(made.value(text), 100, body)
        except Unfit as error:
            return str(error)

    assert made.method._result.flat_record is made.value("Cat")
    short = [outcome(body) for body in (b"\x80", EXACT)]
    made.method._result.flat_record = None
    assert short == [outcome(body) for body in (b"\x80", EXACT)]


def test_a_node_still_runs_the_checks_of_an_argument(make: Make) -> None:
    """A ``__post_init__`` that changes nothing is run there; the caller does not run a result's."""
    it = make("Checked")
    assert body_of(it.method, it.value("Checked(1)"))[:1] != EXACT
    with pytest.raises(codec.UNFIT, match="negative"):
        it.method.take(codec.encode([{"amount": -1}]))
    (spoiled := it.value("Checked(1)")).amount = -1
    assert it.method.read(it.method.answer(spoiled, SIZE_MAX)).amount == -1


@pytest.mark.parametrize(
    ("hint", "text"), [("Tags", "{}"), ("Post", "Post({})"), ("Any", "Own({})")]
)
def test_sets_are_sorted_wherever_they_are(make: Make, hint: str, text: str) -> None:
    """Answers are compared between nodes. These two equal sets differ in their order."""
    it = make(hint, "set[str]", "set[int]")
    one, other = (it.value(text.format(each)) for each in ("set([0, 8])", "set([8, 0])"))
    assert repr(one) != repr(other)
    for body in (EXACT, b"\x80"):
        assert it.method.answer(one, SIZE_MAX, body) == it.method.answer(other, SIZE_MAX, body)


NEWER = (
    "class Cat:\n    name: str\n",
    "class Cat:\n    name: str\n    toys: list = field(default_factory=list)\n",
)


@pytest.mark.parametrize("hint", ["list[Cat]", "list[Cat | Dog]", "Any"])
def test_a_caller_may_have_another_text_of_the_class(make: Make, hint: str) -> None:
    """New fields get their defaults. A result may lose a field, and an argument may not."""
    old, new = make(hint), make(hint, *NEWER)
    cats, with_toys = old.value("[Cat('a')]"), new.value("[Cat('a', ['ball'])]")
    assert new.method.take(body_of(old.method, cats))["value"] == new.value("[Cat('a')]")
    assert new.method.read(old.method.answer(cats, SIZE_MAX)) == new.value("[Cat('a')]")
    assert old.method.read(new.method.answer(with_toys, SIZE_MAX)) == cats
    with pytest.raises(Unfit, match="toys"):
        old.method.take(body := body_of(new.method, with_toys))
    dropping = make(hint, "class Cat:", "@quorate.drops('toys')\nclass Cat:")
    assert dropping.method.take(body)["value"] == dropping.value("[Cat('a')]")


def test_a_result_of_a_class_that_the_caller_lacks_is_not_an_error(make: Make) -> None:
    """The command has happened."""
    node = make("Cat")
    answer = node.method.answer(node.value("Lion('a')"), SIZE_MAX)
    caller, untyped_caller = (
        make(hint, "Lion(Cat):\n    mane", "Tiger(Cat):\n    fur") for hint in ("Cat", "Any")
    )
    assert caller.method.read(answer) == caller.value("Cat('a')")
    assert untyped_caller.method.read(answer) == {"name": "a", "age": 0, "mane": True}


@pytest.mark.parametrize(
    ("hint", "given"),
    [
        ("Row", {"id": 1, "odd": 2}),
        ("dict[str, Point]", {"a": [1, {"name": "a", "odd": 1}]}),
        ("Tree", {"below": [{"below": [{"below": [], "odd": 1}]}]}),
        ("Cat | Post", {"name": "a", "odd": 1}),
    ],
)
def test_an_unknown_field_is_refused_at_any_depth(make: Make, hint: str, given: Any) -> None:
    """Given by name or by position."""
    method = make(hint).method
    for body in (b"\xdf\0\0\0\1" + codec.encode({"value": given})[1:], codec.encode([given])):
        with pytest.raises(Unfit, match=r"\.odd is not a field"):
            method.take(body)


def test_a_subclass_that_only_the_caller_has_arrives_as_the_annotated_class(make: Make) -> None:
    """From this client, and from that of 7f81bcd, which sends all its fields."""
    node = make("Cat")
    cat = node.value("Cat('a')")
    tabby = make_dataclass("Tabby", [("stripes", int, 3)], bases=(type(cat),))("a")
    for body in (
        node.method.encode([tabby], {}).partition(b" ")[2],
        codec.encode({"value": tabby}),
    ):
        assert node.method.take(body) == {"value": cat}


@pytest.mark.parametrize(
    ("hint", "given", "taken"),
    [
        ("Counter[str]", {"a": 2}, "Counter('aa')"),
        ("deque[Color]", ["red"], "deque([Color.RED])"),
        ("Own", {"n": 1}, "Own(1)"),
        ("Cat | Post", {"tags": ["a"]}, "Post({'a'})"),
        ("Cat | Dog", {"__class__": "Dog", "name": "a"}, "Dog('a')"),
    ],
)
def test_json_stands_for_any_argument(make: Make, hint: str, given: Any, taken: str) -> None:
    """The shell has no classes."""
    it = make(hint)
    assert repr(it.method.take(codec.encode([given]))["value"]) == repr(it.value(taken))


def test_json_that_fits_two_classes_is_refused(make: Make) -> None:
    """A guess could turn a deposit into a withdrawal."""
    with pytest.raises(Unfit, match='could be Cat or Dog; add "__class__"'):
        make("Cat | Dog").method.take(codec.encode([{"name": "a"}]))


def test_every_kind_of_parameter_works(make: Make) -> None:
    """For a handle and for the shell. Each call has its own copy of a mutable default."""
    method = make("None", parameters="self, a, /, *b: Color, c=[], **d: int").method
    assert not method.fits_level_1

    def run(body: bytes) -> Any:
        return method.run(lambda *args, **kwargs: (args, kwargs), "it", method.take(body))

    assert repr(run(body_of(method, 1, "red", d=2, e=3))) == repr(
        run(codec.encode([1, "red"]))
    ).replace("[]", "[], 'd': 2, 'e': 3")
    assert run(codec.encode({"a": 1, "d": 2})) == (("it", 1), {"c": [], "d": 2})
    run(body_of(method, 1))[1]["c"].append(1)
    assert run(body_of(method, 1)) == (("it", 1), {"c": []})
    for args, kwargs in [((), {}), ((1,), {"d": "x"})]:
        with pytest.raises(quorate.UsageError):
            method.encode(args, kwargs)


@pytest.mark.long
@pytest.mark.parametrize("body", [EXACT, b"\x80"])
@pytest.mark.parametrize("hint", ["Any", "list[Any]", "Iterable[Any]"])
def test_a_huge_result_is_refused_before_it_is_encoded(make: Make, hint: str, body: bytes) -> None:
    """Written out, each of these would need gigabytes."""
    it, doubled = make(hint), ()
    for _ in range(50):
        doubled = (doubled, doubled)
    it.method.answer([Decimal(1)], SIZE_MAX)
    for big in ["x" * 60_000, tuple(range(50_000)), Decimal("1" * 60_000), doubled]:
        tracemalloc.start()
        try:
            with pytest.raises(Unfit) as caught:
                it.method.answer([big] * 20_000, SIZE_MAX, body)
            assert tracemalloc.get_traced_memory()[1] < 16 << 20
        finally:
            tracemalloc.stop()
        assert caught.value.size_bytes >= SIZE_MAX


@pytest.mark.parametrize("hint", ["Decimal", "set[Decimal]", "deque[Decimal]", "Fraction", "int"])
def test_a_huge_number_does_not_hang_the_node(make: Make, hint: str) -> None:
    """It is decoded as it is written, or refused."""
    method, text = make(hint).method, "1e999999999"
    try:
        taken = method.take(codec.encode([[text] if "[" in hint else text]))["value"]
    except (Unfit, *codec.UNFIT):
        assert "Decimal" not in hint
    else:
        assert Decimal(text) in (taken if "[" in hint else [taken])


@pytest.mark.long
def test_a_key_with_shared_parts_does_not_hang_the_node(make: Make) -> None:
    """Its hash would take a million steps, also when it is converted from another text."""
    caller = make("Any")
    node = make("Any", "class Own:", "@dataclass(frozen=True)\nclass Own:\n    n: Any\nclass _:")
    key = None
    for _ in range(10):
        key = caller.value("Own")((key,) * 4)
    with pytest.raises(Unfit, match="too long to hash"):
        node.method.take(body_of(caller.method, {key: 1}))


def test_damaged_arguments_are_refused_or_fit(make: Make) -> None:
    """No bytes make ``take`` raise anything else."""
    it, rng = make("list[Cat | Own | deque[Color]]"), Random(1)
    body = body_of(it.method, it.value("[Lion('a'), Own({INDIA: (1,)}), deque([Color.RED])]"))
    for _ in range(500):
        damaged = bytearray(body)
        damaged[rng.randrange(len(body))] = rng.randrange(256)
        try:
            it.method.take(bytes(damaged))
        except (Unfit, *codec.UNFIT):
            continue


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("(1, 'a')", (1, "a")),
        ("Color.RED", "red"),
        ("[Cat('a')]", [{"name": "a", "age": 0}]),
        ("Own(1)", None),
    ],
)
def test_an_exception_arrives_as_it_was_raised(make: Make, text: str, plain: Any) -> None:
    """A caller of an earlier release reads the same answer, without types."""
    it = make("None")
    error = it.value(f"Wrong({text})")
    error.detail = it.value(text)
    answer = raised(error, True, it.method)
    with pytest.raises(type(error)) as caught:
        it.method.read(answer)
    assert repr((caught.value.args, vars(caught.value))) == repr((error.args, vars(error)))
    assert codec.decode(answer[1:])[:2] == ["Wrong", [plain] * (plain is not None)]


def test_an_exception_is_bounded_and_has_no_text_of_python(make: Make) -> None:
    """Only its class arrives then."""
    bare = wire.RAISED + codec.encode(["ValueError", None, {}])
    method = make("None").method
    assert raised(ValueError(["x" * 60_000] * 60_000), True, method) == bare
    assert raised(ValueError("invalid literal"), False, method) == bare


def test_replicas_run_and_replay_calls_in_either_form(make: Make) -> None:
    """One of them is restored before every write."""
    methods = """
    def __init__(self): self.seen = []
    def put(self, *pets: Cat | Dog, **notes):
        self.seen += [*pets, notes]
        return self.seen
    def refuse(self): raise Wrong(self.seen[0])
    def adopt(self, cat: Cat): pass"""
    it = make("None", "class Box:", "class Box:" + methods)
    replicas, dog, cat = Replicas(it.value("Box")), it.value("Dog('a')"), it.value("Cat('a')")
    assert replicas.call("put", dog) == [dog, {}]
    assert replicas.call("put", cat, dog) == [dog, {}, cat, dog, {}]
    with pytest.raises(it.value("Wrong")) as caught:
        replicas.call("refuse")
    assert caught.value.args == (dog,)
    with pytest.raises(quorate.CallFailed, match=r"adopt\(cat\): cat\.odd is not a field"):
        replicas.call("adopt", {"name": "a", "odd": 1})


def test_an_exception_of_merging_values_hides_no_other(make: Make) -> None:
    """A program may have had one of that name before. Nor does that one hide ours."""
    kind = type(quorate.merging.Sealed.__name__, (quorate.Refused,), {"__module__": "errors"})
    for error in (kind("sealed"), quorate.merging.Sealed("sealed", "/a")):
        with pytest.raises(type(error)) as caught:
            make("None").method.read(raised(error, True))
        assert vars(caught.value) == vars(error)


def test_an_exception_is_never_that_of_kept_code(make: Make) -> None:
    """An embedded member has both classes, and its program catches only one."""
    modules = ("_kept1_errors", "errors", "_kept2_errors")
    kinds = [type("Elsewhere", (quorate.Refused,), {"__module__": each}) for each in modules]
    with pytest.raises(kinds[1]):
        make("None").method.read(raised(kinds[0](), True))
