"""Classes that each keep one common kind of value, written with no thought of replication.

A docstring that begins with ``Calls:`` is a script for ``test_idioms.py``.
"""

import bisect
import heapq
import logging
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, auto
from pathlib import PurePosixPath
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import quorate


@dataclass
class DefaultDict:
    """Calls: add("b", 1); add("a", 2); add("b", 3); members("c"); pop("a"); pop("a"); names()"""

    groups: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))

    def add(self, group: str, user: int) -> None:
        self.groups[group].append(user)

    def members(self, group: str) -> list[int]:
        return self.groups[group]

    def pop(self, group: str) -> int:
        return self.groups[group].pop()

    def names(self) -> list[str]:
        return list(self.groups)


class NestedDefaultDict:
    """Calls: hit("mon", "/"); hit("mon", "/"); hit("tue", "/a"); hit("mon", "/b"); day("wed")"""

    def __init__(self):
        self.hits = defaultdict(lambda: defaultdict(int))

    def hit(self, day, page):
        self.hits[day][page] += 1
        return self.hits[day][page]

    def day(self, day):
        return dict(self.hits[day])


@dataclass
class WordCounter:
    """Calls: feed("b a b c"); top(2); feed("c a"); top(3); forget("a a a"); count("z"); top(9)"""

    words: Counter[str] = field(default_factory=Counter)

    @quorate.command
    def feed(self, text: str) -> None:
        self.words.update(text.split())

    @quorate.command
    def forget(self, text: str) -> None:
        self.words -= Counter(text.split())

    @quorate.query
    def top(self, count: int) -> list[tuple[str, int]]:
        return self.words.most_common(count)

    @quorate.query
    def count(self, word: str) -> int:
        return self.words[word]


class OrderedDictLru:
    """Calls: put("a", 1); put("b", [2]); get("a"); put("c", (3, 4)); get("b"); get("c")"""

    def __init__(self, capacity=2):
        self.capacity = capacity
        self.cache = OrderedDict()

    def get(self, key):
        if key not in self.cache:
            return None
        self.cache.move_to_end(key)
        return self.cache[key]

    def put(self, key, value):
        self.cache[key] = value
        self.cache.move_to_end(key)
        if len(self.cache) > self.capacity:
            self.cache.popitem(last=False)


@dataclass
class BoundedDeque:
    """Calls: mean(); add(1.0); add(2.5); add(4.0); add(8.0); mean(); add(0.5); mean()"""

    window: deque[float] = field(default_factory=lambda: deque(maxlen=3))

    @quorate.command
    def add(self, sample: float) -> None:
        self.window.append(sample)

    @quorate.query
    def mean(self) -> float:
        return sum(self.window) / len(self.window)


class Heap:
    """Calls: pop(); push(3, "c"); push(1, "a"); push(2, "b"); push(1, "d"); pop(); pop()"""

    def __init__(self):
        self._heap = []
        self._count = 0

    def push(self, priority, task):
        self._count += 1
        heapq.heappush(self._heap, (priority, self._count, task))

    def pop(self):
        return heapq.heappop(self._heap)[-1]


@dataclass
class Bisect:
    """Calls: add(50); add(10); add(30); add(30); rank(30); add(5); rank(30)"""

    scores: list[int] = field(default_factory=list)

    def add(self, score: int) -> None:
        bisect.insort(self.scores, score)

    def rank(self, score: int) -> int:
        return len(self.scores) - bisect.bisect_right(self.scores, score) + 1


class Phase(Enum):
    NEW = auto()
    PAID = auto()
    SENT = auto()


class EnumInPlainClass:
    """Calls: ship(); move(Phase.PAID); ship(); ship(); move(Phase.NEW)"""

    def __init__(self):
        self.phase = Phase.NEW
        self.visits = {}

    def move(self, phase: Phase) -> Phase:
        old, self.phase = self.phase, phase
        self.visits[phase] = self.visits.get(phase, 0) + 1
        return old

    def ship(self):
        if self.phase is not Phase.PAID:
            raise ValueError(f"cannot ship when {self.phase.name}")
        return self.move(Phase.SENT)


class DecimalInPlainClass:
    """Calls: deposit(Decimal("10.10")); interest("0.035"); deposit(Decimal("-20")); interest("x")
    deposit(Decimal("1E+2"))
    """

    def __init__(self):
        self.balance = Decimal("0.00")

    def deposit(self, amount: Decimal) -> Decimal:
        self.balance += amount
        if self.balance < 0:
            raise ValueError("overdrawn", str(self.balance))
        return self.balance

    def interest(self, rate):
        self.balance = (self.balance * (1 + Decimal(rate))).quantize(Decimal("0.01"))
        return self.balance


@dataclass
class Todo:
    title: str
    done: bool = False
    tags: list[str] = field(default_factory=list)


class DataclassInPlainClass:
    """Calls: add("a"); add("b"); finish(0); finish(7); pending()"""

    def __init__(self):
        self.todos = []

    def add(self, title):
        self.todos.append(Todo(title))
        return len(self.todos) - 1

    def finish(self, number):
        self.todos[number].done = True
        self.todos[number].tags.append("done")

    def pending(self) -> list[Todo]:
        return [todo for todo in self.todos if not todo.done]


@dataclass
class DictOfAny:
    """Calls: put("db", {"port": 5432, "hosts": ["a"], "tls": None}); put("ratio", 1.0)
    put("on", True); put("pair", (1, b"x")); merge("db", {"port": 1}); get("db"); get("pair")
    merge("on", {"a": 1}); get("none")
    """

    values: dict[str, Any] = field(default_factory=dict)

    def put(self, key: str, value: Any) -> None:
        self.values[key] = value

    def merge(self, key: str, more: dict[str, Any]) -> None:
        self.values.setdefault(key, {}).update(more)

    def get(self, key: str) -> Any:
        return self.values[key]


@dataclass
class Deposit:
    amount: int


@dataclass
class Withdrawal:
    amount: int


@dataclass
class UnionOfDataclasses:
    """Calls: last(); record(Deposit(5)); record(Withdrawal(3)); last(); record(Withdrawal(3))"""

    events: list[Deposit | Withdrawal] = field(default_factory=list)

    def record(self, event: Deposit | Withdrawal) -> int:
        self.events.append(event)
        balance = sum(e.amount if isinstance(e, Deposit) else -e.amount for e in self.events)
        if balance < 0:
            raise quorate.Refused("overdrawn", balance)
        return balance

    def last(self) -> Deposit | Withdrawal | None:
        return self.events[-1] if self.events else None


class LoggerOnSelf:
    """Calls: join("ann"); join("bob"); join("ann")"""

    def __init__(self):
        self.log = logging.getLogger("members")
        self.names = []

    def join(self, name):
        self.log.info("%s joins", name)
        if name in self.names:
            raise ValueError(name)
        self.names.append(name)


@dataclass
class PurePaths:
    """Calls: cd("usr"); touch("a.txt"); cd("lib"); touch("b.tar.gz"); cd(".."); suffixes()"""

    here: PurePosixPath = field(default_factory=lambda: PurePosixPath("/"))
    files: list[PurePosixPath] = field(default_factory=list)

    def cd(self, name: str) -> str:
        self.here = self.here.parent if name == ".." else self.here / name
        return str(self.here)

    def touch(self, name: str) -> None:
        self.files.append(PurePosixPath(self.here, name))

    def suffixes(self) -> list[str]:
        return [file.suffix for file in self.files]


class Seat:
    def __init__(self, row, number):
        self.row, self.number = row, number

    def __eq__(self, other):
        return (self.row, self.number) == (other.row, other.number)

    def __hash__(self):
        return hash((self.row, self.number))


class OwnHash:
    """Calls: book("A", 1); book("B", 1); book("A", 1); free("A", 1); book("A", 1); free("C", 2)"""

    def __init__(self):
        self.taken = set()

    def book(self, row, number):
        if Seat(row, number) in self.taken:
            raise ValueError("taken")
        self.taken.add(Seat(row, number))

    def free(self, row, number):
        self.taken.discard(Seat(row, number))
        return len(self.taken)


@dataclass
class AwareDatetimes:
    """Calls: plan("a", datetime(2024, 3, 30, 12, tzinfo=ZoneInfo("Europe/Berlin")))
    plan("b", datetime(2024, 1, 1, 9, tzinfo=timezone(timedelta(hours=5, minutes=30))))
    plan("c", datetime(2024, 1, 1, tzinfo=UTC)); postpone("a", 1); postpone("b", 2)
    """

    meetings: dict[str, datetime] = field(default_factory=dict)

    def plan(self, name: str, when: datetime) -> int:
        self.meetings[name] = when
        return when.hour

    def postpone(self, name: str, days: int) -> datetime:
        self.meetings[name] += timedelta(days=days)
        return self.meetings[name]


SCRIPT_NAMES = (UTC, ZoneInfo, timezone)  # imported for the script above


@dataclass
class SharedReferences:
    """Calls: add("a"); add("b"); finish_next(); is_done("a"); is_done("b"); finish_next()"""

    by_title: dict[str, Todo] = field(default_factory=dict)
    queue: list[Todo] = field(default_factory=list)

    def add(self, title: str) -> None:
        todo = self.by_title[title] = Todo(title)
        self.queue.append(todo)

    def finish_next(self) -> None:
        self.queue.pop(0).done = True

    def is_done(self, title: str) -> bool:
        return self.by_title[title].done


class Folder:
    def __init__(self, name, parent=None):
        self.name, self.parent, self.children = name, parent, {}


class ParentPointers:
    """Calls: enter("a"); enter("b"); leave(); enter("c"); leave(); leave(); leave(); enter("a")"""

    def __init__(self):
        self.root = self.here = Folder("")

    def enter(self, name):
        self.here = self.here.children.setdefault(name, Folder(name, self.here))
        return sorted(self.here.children)

    def leave(self):
        self.here = self.here.parent
        return self.here.name


class Cell(NamedTuple):
    x: int
    y: int


@dataclass
class NamedTupleKeys:
    """Calls: place(Cell(1, 2), "k"); place(Cell(0, 0), "q"); push(Cell(1, 2)); push(Cell(5, 5))"""

    board: dict[Cell, str] = field(default_factory=dict)

    def place(self, cell: Cell, piece: str) -> None:
        self.board[cell] = piece

    def push(self, cell: Cell) -> Cell:
        self.board[cell._replace(y=cell.y + 1)] = self.board.pop(cell)
        return max(self.board, key=lambda each: each.y)


@dataclass
class BigInts:
    """Calls: times(2**62); times(2**62); times(-(10**30)); flag(200); times(0)"""

    product: int = 1
    flags: int = 0

    def times(self, factor: int) -> int:
        self.product *= factor
        return self.product

    def flag(self, bit: int) -> int:
        self.flags |= 1 << bit
        return self.flags.bit_length()
