"""Code that would not end, or would take all memory."""

# ruff: noqa: C416, E722, F501, PERF401, PLE0309, PLW0108, SIM105, UP031

import contextlib
import copy
import functools
import hashlib
import heapq
import itertools
import json
import math
import operator
import re
from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction

import quorate

HUGE = 10**15


@dataclass
class Point:
    x: int = 0
    y: int = 0


class Stuck:
    def __hash__(self):
        while True:
            pass

    def __eq__(self, other):
        return sum(range(50)) < 0


class Ring:
    def __iter__(self):
        return itertools.cycle("ab")


def doubled(times):
    value = [0]
    for _ in range(times):
        value = [value, value]
    return value


@functools.cache
def remembered():
    while True:
        pass


AT_ONCE = {
    "repeated list": lambda: [""] * HUGE,
    "repeated text": lambda: HUGE * "ab",
    "repeated by a method": lambda: "ab".__mul__(HUGE),
    "repeated by a function": lambda: operator.mul([0], HUGE),
    "repeated in place": lambda: operator.imul([0], HUGE),
    "power": lambda: 10**HUGE,
    "power of literals": lambda: 10**10**10,
    "power of a fraction": lambda: Fraction(2, 3) ** HUGE,
    "pow": lambda: pow(3, HUGE),
    "pow with a modulus": lambda: pow(3, 1 << 100_000, (1 << 100_000) - 1),
    "shift": lambda: 1 << HUGE,
    "product": lambda: (1 << 10**8) * (1 << 10**8),
    "division": lambda: (1 << 10**8) // ((1 << 10**7) + 1),
    "round": lambda: round(5, -HUGE),
    "integer of a decimal": lambda: int(Decimal("1e999999")),
    "factorial": lambda: math.factorial(10**9),
    "comb": lambda: math.comb(10**9, 10**8),
    "sum": lambda: sum(range(HUGE)),
    "list": lambda: list(range(HUGE)),
    "sorted": lambda: sorted(range(HUGE)),
    "unpacking": lambda: [*range(HUGE)],
    "arguments": lambda: max(*range(HUGE)),
    "comprehension": lambda: [n for n in range(HUGE)],
    "in a range": lambda: None in range(HUGE),
    "fromkeys": lambda: dict.fromkeys(range(HUGE)),
    "bytes": lambda: bytes(HUGE),
    "bytearray": lambda: bytearray(HUGE),
    "ljust": lambda: "".ljust(HUGE),
    "center": lambda: b"".center(HUGE),
    "zfill": lambda: str.zfill("1", HUGE),
    "replace": lambda: ("a" * 10**6).replace("a", "b" * 10**6),
    "join": lambda: ("a" * 10**6).join([""] * 10**5),
    "sub": lambda: re.sub("a", "b" * 10**6, "a" * 10**5),
    "to_bytes": lambda: (1).to_bytes(HUGE),
    "percent": lambda: "%999999999999f" % 1.5,
    "percent with a star": lambda: "%*d" % (HUGE, 1),
    "format": lambda: format(1, "999999999999"),
    "format method": lambda: "{:{}}".format(1, HUGE),
    "f-string": lambda: f"{1:{HUGE}}",
    "f-string with a literal": lambda: f"{1:>999999999999}",
    "randbytes": lambda: quorate.random().randbytes(HUGE),
    "sample": lambda: quorate.random().sample(range(HUGE), 1),
    "shuffle": lambda: quorate.random().shuffle([0] * 10**6),
    "digest": lambda: hashlib.shake_128().digest(HUGE),
    "wide product": lambda: itertools.product("ab", repeat=HUGE),
}

IN_C = {
    "count": lambda: sum(itertools.count()),
    "repeat": lambda: list(itertools.repeat(0)),
    "cycle": lambda: max(itertools.cycle([1, 2])),
    "product": lambda: list(itertools.product(range(100), repeat=20)),
    "permutations": lambda: set(itertools.permutations(range(30))),
    "in an iterator": lambda: -1 in itertools.count(),
    "own iterable": lambda: list(Ring()),
    "filter": lambda: next(filter(None, itertools.repeat(0))),
    "islice": lambda: next(itertools.islice(range(HUGE), HUGE - 1, None)),
    "empty parts": lambda: next(itertools.chain.from_iterable(itertools.repeat(()))),
    "zip": lambda: dict(zip(range(HUGE), range(HUGE), strict=True)),
    "sentinel": lambda: all(iter(object, None)),
    "map": lambda: list(map(str, range(HUGE))),
    "instances": lambda: list(map(Point, range(HUGE))),
    "join": lambda: "".join(itertools.repeat("x")),
    "extend": lambda: [].extend(range(HUGE)),
    "update": lambda: set().update(range(HUGE)),
    "deque": lambda: deque(itertools.count(), 0),
    "counter": lambda: Counter().update(itertools.count()),
    "largest": lambda: heapq.nlargest(3, range(HUGE)),
    "reduce": lambda: functools.reduce(operator.mul, range(1, 10**5)),
    "prod": lambda: math.prod(range(1, 10**5)),
    "sum of lists": lambda: sum([[0] * 100] * 10**5, []),  # noqa: RUF017
    "generator": lambda: any(n < 0 for n in range(HUGE)),
    "text of shared parts": lambda: str(doubled(60)),
    "json of shared parts": lambda: json.dumps(doubled(60)),
    "hash": lambda: {Stuck()},
    "equality": lambda: Stuck() in [Stuck()] * 500_000,
    "cache": remembered,
}

NUMBERS = list(range(5_000))
POINTS = [Point(n) for n in range(500)]
TABLE = dict.fromkeys(NUMBERS)
MEMBERS = set(map(str, NUMBERS))
TEXT = "word " * 5_000
LARGE = 1 << 100_000

OF_LARGE_VALUES = {
    "large numbers": lambda: -LARGE - 1,
    "slice": lambda: NUMBERS[1:],
    "copy": lambda: TABLE.copy(),
    "merge": lambda: {**TABLE},
    "difference": lambda: MEMBERS - {1},
    "loop over a set": lambda: any(each for each in MEMBERS),
    "search": lambda: -1 in NUMBERS,
    "search for a record": lambda: Point(-1) in POINTS,
    "sort": lambda: sorted(POINTS, key=lambda point: -point.x),
    "sum": lambda: sum(NUMBERS),
    "split": lambda: TEXT.split(),
    "upper": lambda: TEXT.upper(),
    "pattern": lambda: re.findall(r"\w+", TEXT),
    "repr": lambda: repr(POINTS),
    "deepcopy": lambda: copy.deepcopy(POINTS),
    "json": lambda: json.loads(json.dumps(NUMBERS)),
    "comparison": lambda: NUMBERS == NUMBERS,
}


def loop_while():
    while True:
        pass


def loop_countdown():
    left = 3
    while left != 0:
        left -= 2


def loop_over_a_growing_list():
    items = [0]
    for item in items:
        items.append(item + 1)


def loop_of_stores():
    point, table, n = Point(), {}, 0
    while True:
        point.x = table[n] = n
        n += 1


def loop_of_records():
    points = []
    while True:
        points.append({"at": Point(1, 2)})


def loop_of_changes():
    queue, members, heap, table = deque(), set(), [], defaultdict(int)
    while True:
        queue.append(1), queue.popleft(), members.add(1), members.discard(1)
        heapq.heappush(heap, 1), heapq.heappop(heap)
        table[1] += 1
        del table[1]


def loop_doubling_text():
    text = "a"
    while True:
        text += text


def loop_doubling_list():
    items = [0]
    while True:
        items += items


def loop_squaring():
    number = 3
    while True:
        number *= number


def loop_fibonacci():
    first, second = 0, 1
    while True:
        first, second = second, first + second


def loop_of_errors():
    while True:
        try:
            raise quorate.Refused("no")
        except quorate.Refused:
            pass


def loop_that_catches():
    while True:
        try:
            loop_while()
        except:
            pass


def loop_that_suppresses():
    with contextlib.suppress(BaseException):
        loop_while()
    return "went on"


def loop_that_returns_in_a_handler():
    try:
        loop_while()
    except BaseException:
        return "went on"


def loop_by_recursion():
    try:
        loop_by_recursion()
    except RecursionError:
        return "went on"


def loop_by_branching(depth=60):
    return depth and loop_by_branching(depth - 1) + loop_by_branching(depth - 1)


def loop_with_a_star():
    _, *rest = itertools.count()
    return rest


def loop_by_delegation():
    def numbers():
        yield from range(HUGE)

    return max(numbers())
