"""Classes that each use one common feature of Python, written with no thought of replication.

A docstring that begins with ``Calls:`` is a script for ``test_idioms.py``.
"""

import functools
import itertools
import json
import re
import time
from collections.abc import Iterable
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import ClassVar

import quorate


@dataclass
class IterableArgument:
    """Calls: extend([1, 2]); extend((3,)); extend(range(3)); extend([])"""

    numbers: list[int] = field(default_factory=list)

    def extend(self, numbers: Iterable[int]) -> int:
        self.numbers.extend(numbers)
        return len(self.numbers)


@dataclass
class Course:
    pupils: list[str] = field(default_factory=list)
    size: int = 0


@dataclass
class LocalNamedCls:
    """Calls: enrol("math", "ann"); enrol("math", "bob"); enrol("art", "ann")"""

    classes: dict[str, Course] = field(default_factory=dict)

    def enrol(self, subject: str, pupil: str) -> int:
        cls = self.classes.setdefault(subject, Course())
        cls.pupils.append(pupil)
        cls.size += 1
        return cls.size


@dataclass
class Post:
    tags: set[str] = field(default_factory=set)


@dataclass
class ListNamedLikeSet:
    """Calls: publish(["b", "a"]); publish(["a", "c"]); usage()"""

    tags: list[str] = field(default_factory=list)
    posts: list[Post] = field(default_factory=list)

    def publish(self, tags: list[str]) -> None:
        self.posts.append(Post(set(tags)))
        self.tags += [tag for tag in tags if tag not in self.tags]

    def usage(self) -> dict[str, int]:
        return {tag: sum(tag in post.tags for post in self.posts) for tag in self.tags}


class Strftime:
    """Calls: count(0); count(1_700_000_000); count(1_700_000_100)"""

    def __init__(self):
        self.per_day = {}

    def count(self, seconds):
        day = time.strftime("%Y-%m-%d", time.gmtime(seconds))
        self.per_day[day] = self.per_day.get(day, 0) + 1
        return day


class Properties:
    """Calls: warm(30); warm(-500); warm(0.5)"""

    def __init__(self):
        self._celsius = 0
        self.__changes = 0

    @property
    def celsius(self):
        return self._celsius

    @celsius.setter
    def celsius(self, value):
        self.__changes += 1
        if value < -273:
            raise ValueError("too cold")
        self._celsius = value

    def warm(self, degrees):
        self.celsius += degrees
        return self.celsius, self.__changes


@dataclass
class CachedProperty:
    """Calls: add(3); report(); add(4); report(); report(); add(5)"""

    prices: list[int] = field(default_factory=list)

    @functools.cached_property
    def total(self) -> int:
        return sum(self.prices)

    @quorate.command
    def add(self, price: int) -> int:
        self.prices.append(price)
        self.__dict__.pop("total", None)
        return self.total

    @quorate.query
    def report(self) -> str:
        return f"{self.total:>6,}"


@dataclass
class Line:
    price: int
    count: int
    total: int = field(init=False)

    def __post_init__(self):
        if self.count < 1:
            raise ValueError("count must be positive")
        self.total = self.price * self.count


@dataclass
class PostInit:
    """Calls: buy(5, 2); buy(1, 0); discount(0); buy(3, 1); discount(1)"""

    budget: int = 100
    lines: list[Line] = field(default_factory=list)
    left: int = field(init=False)

    def __post_init__(self):
        self.left = self.budget

    def buy(self, price: int, count: int) -> int:
        self.lines.append(Line(price, count))
        self.left -= self.lines[-1].total
        return self.left

    def discount(self, number: int) -> int:
        self.lines[number].total -= 1
        return sum(line.total for line in self.lines)


class Slots:
    """Calls: see(4); see(2); see("x"); see(9)"""

    __slots__ = ("count", "highest")

    def __init__(self):
        self.count = 0
        self.highest = None

    def see(self, value):
        self.count += 1
        self.highest = value if self.highest is None else max(self.highest, value)
        return self.count, self.highest


ADDRESS = re.compile(r"(?P<user>[\w.]+)@(?P<host>[\w.]+)")


class RegularExpressions:
    """Calls: sign_up("Ann@x.org"); sign_up("nobody"); sign_up("b.o.b@x.org")"""

    def __init__(self):
        self.users = {}

    def sign_up(self, address):
        if not (found := ADDRESS.fullmatch(address)):
            raise ValueError(f"{address!r} is no address")
        self.users.setdefault(found["host"], []).append(re.sub(r"\W", "", found["user"].lower()))
        return found.groupdict()


class Json:
    """Calls: patch('{"b": [1, 2.0, null], "a": {"c": true}}'); patch("{"); patch('{"b": 1e3}')"""

    def __init__(self):
        self.document = {}

    def patch(self, text):
        self.document |= json.loads(text)
        return json.dumps(self.document)


class Match:
    """Calls: run(["push", 2]); run(["push", 3, 4]); run({"op": "add"}); run("pop"); run(7)
    run({"op": "add"})
    """

    def __init__(self):
        self.stack = []

    def run(self, order):
        match order:
            case ["push", *values]:
                self.stack.extend(values)
            case {"op": "add"}:
                self.stack.append(self.stack.pop() + self.stack.pop())
            case str("pop"):
                return self.stack.pop()
            case _:
                raise ValueError("unknown order", order)
        return None


@dataclass
class Generators:
    """Calls: link("a", "b"); link("b", "c"); link("a", "d"); link("c", "a"); below("a")"""

    edges: dict[str, list[str]] = field(default_factory=dict)

    def _walk(self, node):
        for child in self.edges.get(node, ()):
            yield child
            yield from self._walk(child)

    @quorate.command
    def link(self, parent: str, child: str) -> None:
        if any(node == parent for node in self._walk(child)):
            raise quorate.Refused("a cycle")
        self.edges.setdefault(parent, []).append(child)

    @quorate.query
    def below(self, node: str) -> list[str]:
        return list(self._walk(node))


class ContextManagers:
    """Calls: move("a", "b", 3); move("a", "z", 1); move("b", "a", 1)"""

    def __init__(self):
        self.accounts = {"a": 10, "b": 0}
        self.history = []

    @contextmanager
    def _recorded(self, what):
        self.history.append(f"begin {what}")
        try:
            yield self.accounts
        finally:
            self.history.append(f"end {what}")

    def move(self, source, target, amount):
        with self._recorded("move") as accounts:
            accounts[source] -= amount
            accounts[target] += amount
        return len(self.history)


def counted(method):
    @functools.wraps(method)
    def wrapper(self, *args, **kwargs):
        self.calls[method.__name__] = self.calls.get(method.__name__, 0) + 1
        return method(self, *args, **kwargs)

    return wrapper


@dataclass
class Decorators:
    """Calls: divide(2); divide(0); divide(by=5); divide()"""

    value: int = 1000
    calls: dict[str, int] = field(default_factory=dict)

    @quorate.command
    @counted
    def divide(self, by: int = 10) -> int:
        self.value //= by
        return self.value


@dataclass
class ClassConstants:
    """Calls: order("tea"); order("cake"); order("soup"); order("tea"); order("tea")"""

    ORDERS_MAX: ClassVar[int] = 3
    PRICES: ClassVar[dict[str, int]] = {"tea": 2, "cake": 5}
    orders: list[str] = field(default_factory=list)

    @classmethod
    def _price(cls, item):
        return cls.PRICES[item]

    @staticmethod
    def _with_tax(amount):
        return round(amount * 1.2, 2)

    def order(self, item: str) -> float:
        self.orders.append(item)
        if len(self.orders) > self.ORDERS_MAX:
            raise quorate.Refused("too many")
        return self._with_tax(sum(map(self._price, self.orders)))


class StarArguments:
    """Calls: note("a", "b"); note(); note("c", level=2)"""

    def __init__(self):
        self.notes = []

    def note(self, *words, **details):
        self.notes.append((words, details))
        return len(self.notes)


class Itertools:
    """Calls: add("b"); add("a"); add("b"); groups(); add("a")"""

    def __init__(self):
        self._numbers = itertools.count(1)
        self.tickets = []

    def add(self, owner):
        self.tickets.append((owner, next(self._numbers)))
        return self.tickets[-1][1]

    def groups(self):
        grouped = itertools.groupby(sorted(self.tickets), key=lambda ticket: ticket[0])
        return {owner: [number for _, number in tickets] for owner, tickets in grouped}


@dataclass
class IterationOverSet:
    """Calls: subscribe("ann"); subscribe("bob"); subscribe("cy"); publish("hi"); publish("ho")"""

    subscribers: set[str] = field(default_factory=set)
    outbox: list[str] = field(default_factory=list)

    def subscribe(self, name: str) -> None:
        self.subscribers.add(name)

    def publish(self, text: str) -> None:
        for name in self.subscribers:
            self.outbox.append(f"{name}: {text}")
        self.outbox.sort()  # a plain set has another order in every process
