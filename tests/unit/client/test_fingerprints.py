"""Which requests with one idempotency key are the same, also after an edit of the code."""

import enum
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from itertools import count
from typing import Any, NamedTuple

import pydantic
import pytest

from quorate.client.core.actors.receipts import fingerprint_of, is_repeat
from quorate.objects import codec
from quorate.objects.interface import Method
from quorate.protocol.actor_records import Receipt


@dataclass
class Credit:
    cents: int


@dataclass
class Debit:
    cents: int


class Point(NamedTuple):
    x: int


class Note:
    def __init__(self, text):
        self.text = text


class Login(pydantic.BaseModel):
    user: str = pydantic.Field(exclude=True)


Color, Access = enum.Enum("Color", "RED GREEN"), enum.IntFlag("Access", "READ WRITE")


def method_for(hint, *defaults):
    def pay(self, value: hint): ...

    pay.__defaults__ = defaults
    return Method(Credit, "pay", pay, is_query=False)


def request(method, *arguments):
    return fingerprint_of(method.encode(arguments, {}), method, is_message=False)


def are_same(first, second):
    return is_repeat(Receipt(first), second)


def meaning(fingerprint):
    return fingerprint[16:]


@pytest.mark.parametrize(
    ("hint", "one", "other"),
    [
        (Credit | Debit, Credit(5), Debit(5)),
        (list[Credit | Debit], [Credit(5)], [Debit(5)]),
        (Any, Credit(5), {"cents": 5}),
        (Any, Point(1), [1]),
        (Any, Color.RED, 1),
        (Any, True, 1),
        (Any, Decimal(5), "5"),
        (Decimal, Decimal("1.5"), Decimal(15)),
        (Decimal, Decimal("1.5"), Decimal("-1.5")),
        (Decimal, Decimal(10**40), Decimal(10**40 + 1)),
        (Decimal, Decimal("NaN"), Decimal(0)),
        (Any, date(2027, 1, 1), "2027-01-01"),
        (Any, Counter(a=1), Counter(a=2)),
        (Any, 2**60, 2**60 + 1),
        (Access, Access(9), Access(17)),
        (datetime, datetime(2027, 1, 1, tzinfo=UTC), datetime(2027, 1, 2, tzinfo=UTC)),
        (Note, Note("a"), Note("b")),
        (Login, Login(user="a"), Login(user="b")),
    ],
)
def test_other_values_and_classes_make_another_request(hint, one, other):
    """Each has a meaning, so that not only its bytes are compared."""
    method = method_for(hint)
    first = request(method, one)
    assert not are_same(first, request(method, other))
    assert meaning(first) != first[:16]


def test_the_form_of_an_argument_makes_no_other_request():
    """Nor does a default that is given, or a caller without the classes."""
    number, credit = method_for(float, 2.0), method_for(Credit)
    assert are_same(request(number, 5), request(number, 5.0))
    assert are_same(request(number), request(number, 2))
    assert not are_same(request(number), request(number, 5))
    price = method_for(Decimal)
    for one, other in (("1.5", "1.50"), ("100", "1E+2"), ("0", "-0.00")):
        assert are_same(request(price, Decimal(one)), request(price, Decimal(other)))
    typed = fingerprint_of(b"pay " + codec.encode([{"cents": 5}]), credit, is_message=False)
    assert are_same(typed, request(credit, Credit(5)))


def dataclass_with(**defaults):
    fields = [(name, type(it), field(default=it)) for name, it in defaults.items()]
    tags = [("tags", list[str], field(default_factory=list))] * bool(defaults)
    return make_dataclass("Order", [("cents", int), *fields, *tags])


def model_with(**defaults):
    fields = {name: (type(it), it) for name, it in defaults.items()}
    tags = {"tags": (list[str], pydantic.Field(default_factory=list))} if defaults else {}
    return pydantic.create_model("Order", cents=(int, ...), **fields, **tags)


@pytest.mark.parametrize("make", [dataclass_with, model_with])
def test_a_new_field_with_its_default_makes_no_other_request(make):
    """With another value it does."""
    old, new = make(), make(coupon="")
    first, method = request(method_for(list[old]), [old(cents=5)]), method_for(list[new])
    assert are_same(first, request(method, [new(cents=5)]))
    assert not are_same(first, request(method, [new(cents=5, coupon="x")]))
    assert not are_same(first, request(method, [new(cents=5, tags=["x"])]))


def test_the_same_bytes_are_the_same_request_whatever_the_code():
    """The class may be renamed, the method gone, or a default differ each time."""
    asked = method_for(Credit).encode([Credit(5)], {})
    counted = make_dataclass(
        "Credit", [("cents", int), ("id", int, field(default_factory=count().__next__))]
    )
    methods = [method_for(Credit), method_for(Debit), method_for(counted), method_for(str), None]
    first, *others = (fingerprint_of(asked, it, is_message=False) for it in methods)
    assert all(are_same(first, it) for it in others)
    assert not are_same(first, fingerprint_of(asked, methods[0], is_message=True))


def test_a_default_that_was_set_in_a_model_makes_another_request():
    """A patch clears the fields that were set."""
    patch = pydantic.create_model("Patch", email=(str | None, None), phone=(str | None, None))
    method = method_for(patch)
    assert not are_same(request(method, patch(email=None)), request(method, patch(phone=None)))
