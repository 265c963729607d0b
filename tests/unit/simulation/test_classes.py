"""Tests of replicated classes: which calls are drawn, how they are written, and how they wait."""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from ipaddress import IPv4Network, IPv6Address
from pathlib import PurePosixPath
from typing import Annotated, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.errors import CallFailed, NotYet, UsageError
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.world import Rng
from quorate.lab.user_classes.call_syntax import format_call, parse_call
from quorate.lab.user_classes.loading import machine_test_of
from quorate.lab.user_classes.specification import words_of
from quorate.objects import monotonic_ms
from quorate.objects.interface import interface_of
from quorate.replication.state_machine import ApplyContext
from support import planted_classes
from support.planted_classes import Paid, SoldOut, Stock, TakesUnknownItem

Code = NewType("Code", str)
st.register_type_strategy(Code, st.just("registered"))
Large = Annotated[int, st.integers(1000, 1999)]


class Colour(Enum):
    RED = "red"


@dataclass
class Order:
    colour: Colour
    parts: list[Order]


class Point(NamedTuple):
    x: float


class Row(TypedDict):
    tags: frozenset[str]


T = TypeVar("T")


@dataclass
class Box(Generic[T]):
    items: list[T]


@dataclass
class Sum:
    left: Sum | Paid
    right: Sum | Paid


class Person:
    def __init__(self, name: str, age=0):
        self.name, self.age = name, age


class Shop:
    def unions(self, term: Sum | Paid, box: Box[str], who: Person | Colour): ...
    def containers(self, a: deque[str], b: Counter[str], c: defaultdict[str, list[int]]): ...
    def abstract(self, a: Iterable[int], b: AbstractSet[str], c: Mapping[str, OrderedDict]): ...
    def leaves(self, a: Fraction, b: IPv4Network | IPv6Address, c: PurePosixPath, d: range): ...
    def zones(self, a: ZoneInfo, b: tzinfo, c: complex, d: bytearray, e: object): ...
    def rest(self, x: int = 1, /, y: str = "", *names: str, z=0.5, **more: Paid): ...
    def records(
        self, order: Order, point: Point, row: Row, *, by: dict[int, tuple[bytes, ...]]
    ): ...
    def values(self, a: UUID, b: Decimal, c: datetime, d: timedelta | None, e: Literal["x"]): ...
    def chosen(self, large: Large, code: Code, bounded: Annotated[int, msgspec.Meta(gt=70)]): ...
    def anything(self, value): ...
    def mail(self, to: Annotated[str, msgspec.Meta(pattern="@")]): ...


def drawn(cls, commands=None):
    test, rng = machine_test_of(cls, commands=commands), Rng(0, "test")
    return {test.commands(rng).decode() for _ in range(100)}


def arguments(text):
    method, asked = parse_call(interface_of(Shop), text)
    return method.take(asked.partition(b" ")[2])


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["records", "values", "anything", "unions", "containers", "abstract", "leaves", "zones"]
)
def test_arguments_follow_annotations(name):
    """Every drawn call decodes to values that are written as the same call."""
    calls = drawn(Shop, [name])
    assert len(calls) > 5
    for call in map(str.encode, calls):
        assert format_call(interface_of(Shop).methods[name], arguments(call)) == call


@pytest.mark.long
def test_parameters_of_every_kind_get_arguments():
    """Also ``*names`` and ``**more``."""
    calls = [arguments(call.encode()) for call in drawn(Shop, Shop.rest)]
    assert any(call["names"] and call["more"] for call in calls)


@pytest.mark.parametrize(
    "value",
    [
        datetime(2023, 10, 29, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
        deque([Colour.RED], maxlen=2),
        Box([Point(0.5)]),
    ],
)
def test_a_given_value_needs_no_annotation(value):
    """It is written with its type."""
    call = format_call(interface_of(Shop).methods["anything"], {"value": value})
    assert repr(arguments(call)["value"]) == repr(value)


def test_annotations_convert_plain_values():
    """Scenarios of earlier releases are written so."""
    text = b"records(Order(colour='red', parts=[]), (0.5,), {'tags': {'a'}}, by={})"
    assert list(arguments(text).values())[:2] == [Order(Colour.RED, []), Point(0.5)]
    text = b"values('%s', '0.10', '2023-11-13T22:13:22Z', 'PT2S', 'x')" % UUID(int=1).hex.encode()
    a, b, c, d, _ = arguments(text).values()
    assert (a.int, b, c.day, d.seconds) == (1, Decimal("0.10"), 13, 2)


def test_strategies_and_bounds_are_used():
    """From Annotated, from register_type_strategy and from msgspec.Meta."""
    for call in drawn(Shop, Shop.chosen):
        large, code, bounded = arguments(call.encode()).values()
        assert (large // 1000, code, bounded) == (1, "registered", 71)


@pytest.mark.parametrize(
    "commands",
    [
        {Stock.put: {"item": ["fig"], "count": range(7, 9)}},
        {"put": {"item": lambda rng: "fig", "count": st.integers(7, 8)}},
        lambda rng: (Stock.put, "fig", 7 + rng.draw(2)),
        st.tuples(st.just(Stock.put), st.just("fig"), st.integers(7, 8)),
    ],
)
def test_commands_choose_calls(commands):
    """Values by parameter, or whole calls."""
    assert drawn(Stock, commands) == {"put('fig', count=7)", "put('fig', count=8)"}


@given(st.text() | st.text(" #'\\") | st.binary() | st.floats() | st.tuples(st.none()))
def test_a_call_is_text_in_a_scenario(value):
    """No argument makes it hexadecimal, and each comes back."""
    call = format_call(interface_of(Shop).methods["anything"], {"value": value})
    assert words_of("do", call)[0] == "do"
    assert repr(arguments(call)["value"]) == repr(value)


@pytest.mark.parametrize(
    ("cls", "commands", "message"),
    [
        (Stock(), None, "not an instance"),
        (Stock, ["sell"], "it has put, take, worth"),
        (Stock, [Stock.worth], "no command of Stock"),
        (Stock, 5, "must be a list"),
        (Stock, {Stock.put: {"thing": [1]}}, r"Stock.put\(item, count\)"),
        (Stock, {Stock.put: {"item": "fig"}}, "give a list of values"),
        (Stock, {Stock.put: {"item": [1]}}, "Expected `str`"),
        (Stock, lambda rng: b"put", "return a tuple"),
        (Shop, [Shop.mail], "commands={Shop.mail: {'to': "),
    ],
)
def test_wrong_commands_are_refused(cls, commands, message):
    """The message tells what to write."""
    with pytest.raises(UsageError, match=message):
        drawn(cls, commands)


@pytest.mark.parametrize("text", [b"put(", b"put", b"put()", b"put(str(1))", b"sell('a')"])
def test_a_scenario_holds_only_calls_with_literals(text):
    """Anything else is refused before the run."""
    assert machine_test_of(Stock).why_invalid(text, is_question=False)


def test_a_parked_call_survives_a_snapshot_and_runs_once():
    """Refusals and NotYet are results."""
    first, second = (machine_test_of(Stock).machine() for _ in range(2))
    calls = (b"take('a')", b"put('a')", b"take('a', 3)")
    assert [type(first.apply(call, ApplyContext())) for call in calls] == [SoldOut, tuple, NotYet]
    second.restore(first.snapshot())
    second.apply(b"put('a', 9)", ApplyContext())
    assert second.quorate_subject().left == {"a": 7}


@dataclass
class Alarm:
    rung: int = 0

    def ring(self) -> None:
        if monotonic_ms() < 100:
            raise NotYet(retry_ms=100)
        self.rung += 1

    def count(self) -> int:
        return self.rung


def test_a_parked_call_that_is_due_runs_before_the_next_command():
    """It needs no change of the object."""
    state_machine = machine_test_of(Alarm).machine()
    state_machine.apply(b"ring()", ApplyContext())
    assert state_machine.apply(b"count()", ApplyContext(time_ms=100)) == 1


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "calls"),
    [
        ("TakesUnknownItem", ["take('a')"]),
        ("StoresFloat", ["take('a')"]),
        ("ReturnsGenerator", ["each()"]),
        ("GrowsWithoutEnd", ["add()", "add()"]),
        ("LoopsForEver", ["pack(1)"]),
        ("RecursesForEver", ["link('a', 'a')", "root('a')"]),
        ("HidesCounter", ["count('a', 'b')"]),
    ],
)
def test_a_call_that_goes_wrong_is_explained(name, calls):
    """With its cause, and with a line of the user's and not of the meter."""
    cls, words = planted_classes.PLANTED[name]
    test = machine_test_of(cls)
    state_machine = test.machine()

    def run():
        for call in calls:
            state_machine.apply(call.encode(), ApplyContext())
            test.check_state(state_machine, call)

    with pytest.raises(Violation) as caught:
        run()
    assert [word for word in words if word not in caught.value.detail] == []
    assert "meter" not in caught.value.detail


def test_raises_makes_an_error_an_answer():
    """Without it, an error that the class did not raise itself is a bug."""
    state_machine = machine_test_of(TakesUnknownItem, raises=KeyError).machine()
    assert isinstance(state_machine.apply(b"take('a')", ApplyContext()), KeyError)
    state_machine = machine_test_of(planted_classes.StoresFloat, raises=CallFailed).machine()
    assert isinstance(state_machine.apply(b"take('a')", ApplyContext()), CallFailed)
