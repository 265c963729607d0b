"""Replicated classes with one planted bug each that registration misses, and correct ones."""

from __future__ import annotations

import logging
import os
import re
import time
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from email.utils import formatdate
from functools import cache, lru_cache
from random import Random
from secrets import token_hex
from typing import Any, ClassVar
from zoneinfo import ZoneInfo

from quorate.objects import NotYet, Refused, command, monotonic_ms, now, query, random


def never_negative(stock):
    return all(count >= 0 for count in stock.left.values())


class SoldOut(Refused):
    pass


@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict)
    known: set[str] = field(default_factory=set)
    price: float = 1

    @command
    def put(self, item: str, count: int = 1) -> tuple[int, int]:
        self.known.add(item)  # a refusal undoes it
        if count == 0:
            raise ValueError("nothing to put")
        self.left[item] = self.left.get(item, 0) + count
        return monotonic_ms(), random().randrange(100)

    @command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.left:
            raise SoldOut(item)
        if self.left[item] < count:
            raise NotYet
        self.left[item] -= count
        return self.left[item]

    @query
    def worth(self) -> float:
        return self.price * sum(self.left.values())


@dataclass(frozen=True)
class Paid:
    amount: int
    at: datetime


@dataclass(frozen=True)
class Cancelled:
    reason: str


@lru_cache(maxsize=8)
def title_of(name):
    return name.title()


def count_in(counts, item):
    return counts.setdefault(item, 0)


@dataclass
class Ledger:
    """Correct, with much that an encoding could lose."""

    events: defaultdict[str, list[Paid | Cancelled]] = field(
        default_factory=lambda: defaultdict(list)
    )
    latest: list[Paid | Cancelled] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    recent: deque[str] = field(default_factory=lambda: deque(maxlen=3))
    notes: dict[str, Any] = field(default_factory=dict)
    due: datetime | None = None

    @command
    def record(self, name: str, event: Paid | Cancelled) -> list[Paid | Cancelled]:
        self.latest = self.events[name]  # one list under two names
        self.latest.append(event)
        self.counts[name] += 1
        self.recent.append(title_of(name))
        if len(self.latest) > 3:
            raise Refused("too many")
        return self.latest

    @command
    def merge(self, counts: Counter[str], *names: str, **notes: Any) -> Counter[str]:
        self.counts.update(counts)
        self.notes |= {"names": names, "set": set(names), **notes}
        self.due = datetime.fromtimestamp(now(), ZoneInfo("Europe/Berlin")) + timedelta(days=1)
        return self.counts

    @command
    def settle(self) -> None:
        del self.latest[:2]

    @query
    def of(self, name: str) -> tuple[int, int]:
        return len(self.events[name]), count_in(self.counts, name)  # both changes are undone


class Journal:
    """Correct, and not a dataclass."""

    def __init__(self):
        self.log = logging.getLogger("journal")
        self.by_key = defaultdict(Counter)
        self.events = deque()

    def note(self, key: str, event: Paid | Cancelled):
        self.log.warning("noted %s", key)
        self.by_key[key][type(event).__name__] += 1
        self.events.append((event, datetime.fromtimestamp(now(), UTC)))
        return self.events.popleft() if len(self.events) > 2 else None


# ---- calls that fail -----------------------------------------------------------------------------


@dataclass
class Oversells(Stock):
    def take(self, item: str, count: int = 1) -> int:
        if not self.left.get(item):
            raise NotYet
        self.left[item] -= count
        return self.left[item]


@dataclass
class TakesUnknownItem(Stock):
    def take(self, item: str, count: int = 1) -> int:
        return self.left[item]


@dataclass
class StoresFloat(Stock):
    def take(self, item: str, count: int = 1) -> None:
        self.left[item] = count / 2
        self.known.add(item)


class ReturnsGenerator(Stock):
    @query
    def each(self):
        return (item for item in self.left)


@dataclass
class GrowsWithoutEnd:
    text: str = ""

    def add(self) -> None:
        self.text += "x" * 600_000


@dataclass
class LoopsForEver:
    boxes: int = 0

    def pack(self, count: int) -> None:
        self.boxes = boxes_for(count)


def boxes_for(count):
    while count:
        count -= 2
    return count


@dataclass
class RecursesForEver:
    parents: dict[str, str] = field(default_factory=dict)

    def link(self, child: str, parent: str) -> None:
        self.parents[child] = parent

    def root(self, name: str) -> str:
        return self.root(self.parents[name]) if name in self.parents else name


@dataclass
class Backtracks:
    names: int = 0

    def add(self, name: str) -> None:
        self.names += bool(re.fullmatch(r"(\w+\s?)+", name))


@dataclass
class HidesCounter:
    by_key: dict[str, dict[str, int]] = field(default_factory=dict)

    def count(self, key: str, word: str) -> None:
        self.by_key.setdefault(key, Counter())[word] += 1


# ---- differences between processes ---------------------------------------------------------------


def first(items):
    return next(iter(items), "")


@dataclass
class OffersAnyItem(Stock):
    @command
    def offer(self) -> str:
        return first(self.known)


@dataclass
class Team:
    members: set[str] = field(default_factory=set)


@dataclass
class OverrulesTheCheck:
    team: Team = field(default_factory=Team)
    order: list[str] = field(default_factory=list)

    def join(self, name: str) -> None:
        self.team.members.add(name)
        self.order = list(self.team.members)  # quorate: allow


@dataclass
class Stamp:
    value: Any = None


class AsksLibraryForDate(Stamp):
    def stamp(self) -> None:
        self.value = formatdate(usegmt=True)


SOURCES = {"clock": time.time, "token": token_hex, "setting": os.getenv, "shard": hash}


class ReadsClockByAlias(Stamp):
    def stamp(self, name: str) -> None:
        self.value = {
            "name": name,
            "at": SOURCES["clock"](),
        }


class DrawsByAlias(Stamp):
    def stamp(self) -> None:
        self.value = SOURCES["token"](4)


class MakesGenerator(Stamp):
    def stamp(self) -> None:
        self.value = Random().random()  # quorate: allow


class ReadsEnvironment(Stamp):
    def stamp(self) -> None:
        self.value = SOURCES["setting"]("REGION", "eu")


class UsesLocalTime(Stamp):
    def stamp(self, days: int) -> None:
        day = datetime(2024, 1, 1) + timedelta(days)  # noqa: DTZ001
        self.value = day.timestamp()


class Hashes(Stamp):
    def stamp(self, name: str) -> None:
        self.value = hash(name) % 16  # quorate: allow


class NumbersByAddress(Stamp):
    def stamp(self) -> None:
        self.value = id(self)  # quorate: allow


class Ticket:
    pass


class ShowsAddress(Stamp):
    def stamp(self) -> None:
        self.value = f"issued {Ticket()}"


STARTED_NS = time.time_ns()


class UsesTimeOfImport(Stamp):
    def stamp(self) -> None:
        self.value = STARTED_NS


# ---- state outside the object --------------------------------------------------------------------

_ISSUED: list[str] = []


def issue(issued, name):
    issued.append(name)
    return len(issued)


class CountsInModule(Stamp):
    def stamp(self, name: str) -> None:
        self.value = issue(_ISSUED, name)


class CountsInClass(Stamp):
    issued: ClassVar[list[str]] = []

    def stamp(self, name: str) -> None:
        self.value = issue(self.issued, name)


NO_TAGS: list[str] = []


@dataclass
class StoresConstant:
    tags: dict[str, list[str]] = field(default_factory=dict)

    def add(self, item: str) -> None:
        self.tags[item] = NO_TAGS
        self.tags[item].append(item)  # a node copies the constant only after the command


@cache
def first_seen(name):
    return now()


class CachesTime(Stamp):
    def stamp(self, name: str) -> None:
        self.value = first_seen(name)


_WORTH: dict[str, int] = {}


class QuotesFromCache(Stock):
    @command
    def quote(self, item: str) -> int:
        return _WORTH.setdefault(item, self.left.get(item, 0))  # quorate: allow


OPEN = "open for orders"


class ComparesByIdentity(Stamp):
    def toggle(self) -> None:
        if self.value is OPEN:
            self.value = None
        else:
            self.value = OPEN


@dataclass
class RotatesSlots:
    slots: set[int] = field(default_factory=set)

    def free(self, slot: int) -> int:
        self.slots.add(8 * slot)
        return first(self.slots)


REPORTS = {
    Oversells: ["never_negative: does not hold", "do take('", "left['"],
    TakesUnknownItem: [") raised KeyError", "(planted_classes.py:", "pass raises=KeyError"],
    StoresFloat: [
        "does not fit its annotation",
        "in take: self.left[item] = count / 2",
        "went from missing",
    ],
    ReturnsGenerator: ["the result cannot be sent", "in each: return (item for item"],
    GrowsWithoutEnd: ["more than 1 MiB", "in add: self.text += "],
    LoopsForEver: ["more steps", "in boxes_for: ", "in pack: self.boxes = boxes_for("],
    RecursesForEver: ["in root: return self.root(", "its recursion is too deep"],
    HidesCounter: ["by_key['", "is of type Counter, but dict after get and set"],
    OffersAnyItem: ["processes agree", "in first: return next(iter(items)", "the order of a set"],
    OverrulesTheCheck: [
        "in join: self.order = list(",
        "the order of a set differs in each process",
    ],
    AsksLibraryForDate: [
        "in stamp: self.value = formatdate(",
        "a library, reads this node's clock; use quorate.now",
    ],
    ReadsClockByAlias: ["time.time(), reached through an alias", "reads this node's clock"],
    DrawsByAlias: [
        'in stamp: self.value = SOURCES["token"](4)',
        "a random number",
        "use quorate.random()",
    ],
    MakesGenerator: ["Random() differs on each node"],
    ReadsEnvironment: ["os.environ['REGION']", "reads this node's environment"],
    UsesLocalTime: [
        "in stamp: self.value = day.timestamp()",
        "timestamp() uses this node's time zone",
    ],
    Hashes: ["in stamp: self.value = hash(name)", "hash() of a str"],
    NumbersByAddress: ["id() is a memory address"],
    ShowsAddress: ['in stamp: self.value = f"issued {Ticket()}"', "the default repr"],
    UsesTimeOfImport: [
        "in stamp: self.value = STARTED_NS",
        "the global variable STARTED_NS is set differently",
    ],
    CountsInModule: [
        "in stamp: self.value = issue(_ISSUED",
        "the global variable _ISSUED has changed",
    ],
    CountsInClass: [
        "in stamp: self.value = issue(self.issued",
        "the class attribute CountsInClass.issued has changed",
    ],
    StoresConstant: [
        "in add: self.tags[item] = NO_TAGS",
        "the global variable NO_TAGS has changed",
    ],
    CachesTime: [
        "in stamp: self.value = first_seen(name)",
        "the cache of first_seen() (planted_classes.py:",
    ],
    QuotesFromCache: [
        "restarts change nothing",
        "in quote: ",
        "the global variable _WORTH has changed",
    ],
    ComparesByIdentity: ["in toggle: if self.value is OPEN", "`is` tells equal values apart"],
    RotatesSlots: ["in first: return next(", "the order of a set differs after a restart"],
}
PLANTED = {cls.__name__: (cls, expected) for cls, expected in REPORTS.items()}
CORRECT = {cls.__name__: cls for cls in (Stock, Ledger, Journal)}
GIVEN: dict[str, Any] = {
    "Stock": {"invariant": never_negative},
    "Ledger": {"invariant": lambda it: len(it.events["unknown"]) == 0},
    "Oversells": {"invariant": never_negative},
}
"""Further arguments of ``check``."""
