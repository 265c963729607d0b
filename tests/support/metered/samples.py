"""A broad sample of syntax and of the library. Each ``sample_`` function returns what it saw."""

# ruff: noqa: B018, B032, C416, E702, FURB192, PLC3002, PLW0108, PLW0120, PLW0603, UP031

import bisect
import contextlib
import copy
import dataclasses
import enum
import functools
import hashlib
import heapq
import itertools
import json
import math
import operator
import re
import statistics
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import MappingProxyType
from typing import NamedTuple, TypedDict

import quorate

TOTAL = 0
PRICES = MappingProxyType({"apple": 3})


class Color(enum.Enum):
    RED = 1
    BLUE = 2

    @property
    def other(self):
        return Color(3 - self.value)


class Pair(NamedTuple):
    left: int
    right: int = 0

    def swapped(self):
        return Pair(self.right, self.left)


class Row(TypedDict):
    points: list[Point]


@dataclass(order=True, slots=True)
class Point:
    x: int = 0
    y: int = 0


@dataclass
class Account:
    name: str = ""
    entries: list[int] = field(default_factory=lambda: [0])

    def __post_init__(self):
        self.__secret = 1

    @property
    def secret(self):
        return self.__secret

    @secret.setter
    def secret(self, value):
        self.__secret += value

    def describe(self):
        return self.name

    @classmethod
    def named(cls, name):
        return cls(name)


class Savings(Account):
    def describe(self):
        return super().describe() + "!"


@functools.total_ordering
class Version:
    def __init__(self, number):
        self.number = number

    def __hash__(self):
        return hash(str(self.number % 3))

    def __eq__(self, other):
        return self.number == other.number

    def __lt__(self, other):
        return self.number < other.number


class Bag(dict):
    def __missing__(self, key):
        self[key] = value = len(self)
        return value

    def __setitem__(self, key, value):
        super().__setitem__(key, value + 1)


class Short(quorate.Refused):
    def __init__(self, missing):
        super().__init__(f"{missing} are missing")
        self.missing = missing


class Manager:
    def __init__(self, seen):
        self.seen = seen

    def __enter__(self):
        self.seen.append("enter")
        return self

    def __exit__(self, kind, *_):
        self.seen.append(kind)
        return kind is KeyError


@contextlib.contextmanager
def tracked(seen):
    seen.append("begin")
    try:
        yield len(seen)
    finally:
        seen.append("end")


def twice(function):
    @functools.wraps(function)
    def wrapper(*arguments, **named):
        return 2 * function(*arguments, **named)

    return wrapper


@twice
def spread(first, /, second=2, *more, third=3, **named):
    return first + second + sum(more) + third + len(named)


@functools.lru_cache(maxsize=99)
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


OPERATIONS = {"add": lambda a, b: a + b, "sub": lambda a, b: a - b, "by": lambda a: lambda b: a * b}


def sample_evaluation_order():
    seen, point, table = [], Point(), {"k": [1, 2, 3]}

    def at(name, value):
        seen.append(name)
        return value

    at(1, point).x = at(2, table)[at(3, "j")] = at(4, 5)
    at(5, point).x += at(6, 1)
    at(7, table)[at(8, "k")][at(9, 0) : at(10, 1)] += at(11, [9])
    at(12, point).y, at(13, table)["i"] = at(14, 1), at(15, 2)
    del at(16, table)[at(17, "i")], at(18, table)["j"]
    at(19, spread)(at(20, 1), *at(21, [2]), third=at(22, 3), **at(23, {"x": 0}))
    at(24, 1) in at(25, [1]) and at(26, 1) < at(27, 2) < at(28, 0) < at(29, 0)
    {at(30, 1): at(31, 2), **at(32, {})}, {at(33, k): at(34, k) for k in at(35, "a")}
    f"{at(36, 1):{at(37, 3)}}{at(38, 2)!r}", at(39, 2) ** at(40, 3) * at(41, 1) - at(42, 1)
    return seen, point, table


def sample_targets():
    point, table, seen = Point(), {}, []
    for point.x, table["k"] in ((1, 2), (3, 4)):
        seen.append((point.x, table["k"]))
    with contextlib.nullcontext(7) as point.y:
        seen += [table["c"] for table["c"] in "ab"]
    first, *table["rest"] = range(3)
    table[1, 2]: int = first
    point.y: int
    return point, table, seen


def sample_match():
    def kind(value):
        match value:
            case [1, *rest] if rest:
                return rest
            case {"a": Point(x=0, y=y), **more}:
                return y, more
            case Color.RED | -1 | 1 + 2j:
                return "constant"
            case str(text):
                return text
        return None

    return list(map(kind, ([1, 2], {"a": Point(0, 4), "b": 1}, Color.RED, -1, "s", [1])))


def sample_walrus():
    found = [last := n + 1 for n in range(3 + 1) if (half := n - n // 2) + 1]
    nested = [[a + b for a in [b + 1 for b in range(n + 1)]] for n in (1, 2) for b in range(n + 1)]
    return found, last, half, nested, (lambda n: (m := n + 1) + m)(2)


def sample_generators():
    seen = []

    def inner():
        try:
            seen.append((yield 1))
            yield from range(20)
        except KeyError:
            yield "caught"
        finally:
            seen.append("closed")
        return "done"

    def outer():
        with Manager(seen):
            seen.append((yield from inner()))

    one, two = outer(), inner()
    seen += [next(one), one.send("sent"), one.throw(KeyError()), list(one), next(two)]
    two.close()
    for _ in inner():
        break
    source = iter(range(100))
    return seen, next(n for n in source if n > 20), next(source)


def sample_exceptions():
    seen = []
    for error in (KeyError("k"), Short(2), None):
        try:
            if error:
                raise error
        except KeyError as found:
            seen.append(found.args)
            continue
        except Short as found:
            seen.append((found.args, found.missing))
        else:
            break
        finally:
            seen.append("finally")
    try:
        raise ExceptionGroup("both", [KeyError(1), ValueError(2)])
    except* (KeyError, ValueError) as group:
        seen.append(len(group.exceptions))
    while seen[-1]:
        seen[-1] -= 1
    else:
        assert seen, "never"
    return seen


def sample_errors_of_hooks():
    seen = []
    for wrong in (
        lambda: {}["k"],
        lambda: defaultdict(None)[1, 2],
        lambda: {}.pop("k"),
        lambda: set().remove(4),
        lambda: operator.delitem({}, 3),
        lambda: [].pop(),
        lambda: [1].remove(2),
        lambda: [1] * "a",
        lambda: 1 % 0,
        lambda: TOTAL(),
        lambda: [n for n in 1],
        lambda: operator.setitem((), 0, 1),
        lambda: setattr(Point(), "z", 1),
        lambda: heapq.heappop([]),
    ):
        try:
            wrong()
        except Exception as error:
            seen.append((type(error), error.args if type(error) is KeyError else None))
    return seen


def sample_with():
    seen = []
    with Manager(seen) as manager, tracked(seen) as count:
        {}[manager.seen[0]]
    with contextlib.suppress(ZeroDivisionError):
        1 / 0
    return seen, count


def sample_closures():
    count = 0

    def bump(by=1 + 1, *, then=lambda n: n):
        """A docstring."""
        if by:
            nonlocal count
            count += by
        return then(count)

    late = [lambda n=n: n + count for n in range(2)]
    return bump(), bump(3), [each() for each in late], bump.__doc__, sorted(locals())


def sample_classes():
    account = Savings.named("a")
    account.secret = 4
    bag = Bag()
    bag["x"], bag["y"] = 1, bag["z"]
    return account.describe(), account.secret, account.entries, bag, Color.RED.other


def sample_calls():
    by_three = functools.partial(spread, third=1)
    return (
        spread(1, *range(3), **{"third": 0, "x": 1}),  # noqa: PIE804
        by_three(1),
        [OPERATIONS[name](5, 2) for name in ("add", "sub")] + [OPERATIONS["by"](2)(4)],
        fibonacci(40),
        list(map(str.upper, "ab")),
        operator.methodcaller("split", sep=",")("a,b"),
    )


def sample_text():
    name, width = "é", 6
    return (
        f"{name!r:>{width}} {1234.5:,.2f} {width=} {{}} {f'{width:03}'} {Point()}",
        "%5s %*d %%" % (name, 3, 1),
        "%(a)s" % {"a": 1},
        "{} {x:>{}} {p.x}".format(1, 3, x=2, p=Point()),
        "-".join(word.title() for word in "a b".split()).center(9).replace(" ", "."),  # noqa: SIM905
        re.sub(r"\d", lambda found: found.group() * 2, "a1"),
        re.compile(r"(?P<n>\w)=").match("a=").groupdict(),
        (re.search("b", "abc").span(), re.match("a", "a" * 99).end()),
        hashlib.sha256(name.encode()).hexdigest()[:8],
        json.loads(json.dumps({"a": [1, None]}, sort_keys=True)),
        int.from_bytes((258).to_bytes(2)),
    )


def sample_numbers():
    day = datetime(2020, 1, 1, tzinfo=UTC) + timedelta(days=1)
    return (
        (2**70 >> 3, -7 // 2, 7 % 3, ~5 ^ 1, 2**-1, divmod(7, 2), pow(2, 9, 7), round(2.55, 1)),
        (math.comb(9, 2), math.prod([2, 3]), math.sqrt(4), math.floor(1.5), abs(-2)),
        Decimal("1.25").quantize(Decimal("0.1")),
        day.isoformat(),
        statistics.median([3, 1, 2]),
    )


def sample_containers():
    items, members, queue = [3, 1, 2], {1, 2}, deque([1, 2], maxlen=3)
    items += (n for n in (3, 4, 4) if n not in items)
    items.sort(key=operator.neg); items *= 2; del items[::3]  # fmt: skip
    bisect.insort(items, 2, key=abs)
    heapq.heapify(items)
    members |= {3}; members -= {1}; members ^= {2, 9}  # fmt: skip
    queue.extendleft([5, 6]); queue.rotate()  # fmt: skip
    groups, counts, recent = defaultdict(list), Counter("aab"), OrderedDict(a=1, b=2)
    groups["k"].append(PRICES.get("apple"))
    counts.update("bc"); counts -= Counter("a")  # fmt: skip
    recent.move_to_end("a")
    return items, members, queue, groups, counts.most_common(), recent, recent | {"c": 1}


def sample_records():
    points = [Point(n % 3, n) for n in range(12)]
    return (
        sorted(points)[0],
        Row(points=points[:1]),
        max(points, key=operator.attrgetter("y")),
        dataclasses.asdict(dataclasses.replace(points[1], y=9)),
        copy.deepcopy(points) == copy.copy(points),
        Pair(1).swapped()._replace(left=5)._asdict(),
    )


def sample_iterators():
    rows = [(n % 2, n) for n in range(30)]
    rows.sort(key=operator.itemgetter(0))
    return (
        [(k, len(list(g))) for k, g in itertools.groupby(rows, key=operator.itemgetter(0))],
        list(itertools.islice(itertools.chain("ab", itertools.count()), 1, 5)),
        list(itertools.accumulate(range(5))),
        list(itertools.combinations("abc", 2)),
        functools.reduce(operator.add, filter(None, range(20))),
        dict(zip(*zip(*rows[:3], strict=True), strict=True)),
        heapq.nsmallest(2, rows, key=lambda row: -row[1]),
    )


def sample_varying_work():
    """Python calls these methods, and takes these items, in a way of its own."""
    versions = [Version(n * 7 % 40) for n in range(40, -1, -1)]
    by_difference = functools.cmp_to_key(lambda a, b: a.number - b.number)
    names = {f"name {n}" for n in range(50)}
    pairs = {(name, Color.RED) for name in names}
    table = dict.fromkeys(sorted(names))
    for name in names:
        del table[name]
    return (
        len(set(versions)),
        sorted(versions)[3].number,
        max(versions).number,
        sorted(versions, key=by_difference)[3].number,
        any(spread(len(name)) and name.endswith("33") for name in names),
        all(name.split()[1] != "7" for name, _ in pairs),
    )


def sample_opaque_class():
    base = 2

    @dataclass
    class Local(Account):
        """A docstring."""

        size: int = base + 1
        table = {n: n + 1 for n in range(base + 1)}  # noqa: RUF012
        table[0] += 1

        def describe(self):
            self.__seen = base
            return super().describe(), self.__seen

    return Local("n").describe(), Local.size, Local.table, Local.__doc__, sorted(vars(Local()))


def sample_opaque_global():
    global TOTAL
    TOTAL = 1
    TOTAL += 1
    return TOTAL
