"""A state with every kind of container, and every way to change one."""

# ruff: noqa: E702, PLW0108

import bisect
import functools
import heapq
import operator
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass

import quorate


@dataclass
class Record:
    a: object = 0
    b: object = 0

    @property
    def both(self):
        return self.a

    @both.setter
    def both(self, value):
        self.a = self.b = value


@dataclass(slots=True)
class Slotted:
    a: object = 0
    b: object = 0


@dataclass(frozen=True)
class Frozen:
    a: object = 0


class Doubling(list):
    def append(self, value):
        super().append(value)
        list.append(self, value)


class State:
    def __init__(self, size):
        numbers = range(size)
        self.items, self.doubling, self.data = list(numbers), Doubling(numbers), bytearray(size)
        self.queue, self.ring = deque(numbers), deque(numbers, maxlen=size)
        self.table, self.recent = dict.fromkeys(numbers, 0), OrderedDict.fromkeys(numbers, 0)
        self.counts, self.groups = Counter(numbers), defaultdict(list, self.table)
        self.members = {float(n) if n % 2 else n for n in numbers}
        self.record, self.slotted, self.frozen = Record(), Slotted(), Frozen()


def store(it, key, value):
    it[key] = value


def delete(it, key):
    del it[key]


def in_place(state, key, value):
    state.items += [value]; state.queue += [value]; state.data += b"a"  # fmt: skip
    state.table |= {key: value}; state.recent |= [(key, value)]  # fmt: skip
    state.members |= {value}; state.members -= {key}; state.counts[key] += value  # fmt: skip


def in_targets(state, key, value):
    for state.record.a, state.table[key] in [(value, value)]:
        [0 for state.slotted.a in [value]]
    state.record.b, *state.table[value] = value, value


def attributes(state, _key, value):
    state.record.both = state.record.new = value
    del state.record.a, state.slotted.b
    state.record.a = state.slotted.b = value


def meddling(it, value):
    """An iterable that changes the container that takes from it."""
    yield value
    it.pop()
    yield value + 1
    raise ValueError("halfway")


OF_SEQUENCES = [
    lambda it, k, v: it.append(v),
    lambda it, k, v: it.extend([v, v]),
    lambda it, k, v: it.extend(meddling(it, v)),
    lambda it, k, v: it.insert(k, v),
    lambda it, k, v: it.pop(),
    lambda it, k, v: it.pop(k),
    lambda it, k, v: it.remove(k),
    lambda it, k, v: it.reverse(),
    lambda it, k, v: it.clear() if k == 0 else None,
    lambda it, k, v: operator.imul(it, k % 3),
    lambda it, k, v: operator.iadd(it, it.copy()),
    lambda it, k, v: it.extend(it),
    lambda it, k, v: store(it, k, v),
    lambda it, k, v: delete(it, k),
    lambda it, k, v: store(it, slice(k, 2), [v, v, v]),
    lambda it, k, v: store(it, slice(k, None, -2), [v] * len(it[k::-2])),
    lambda it, k, v: delete(it, slice(1, k)),
    lambda it, k, v: delete(it, slice(k, None, 3)),
    lambda it, k, v: it.sort(key=lambda each: each % 3),
    lambda it, k, v: it.appendleft(v),
    lambda it, k, v: it.extendleft([v, v + 1]),
    lambda it, k, v: it.popleft(),
    lambda it, k, v: it.rotate(k),
    lambda it, k, v: list(map(it.append, [v])),
    lambda it, k, v: functools.partial(type(it).insert, it, k)(v),
    lambda it, k, v: operator.methodcaller("append", v)(it),
]
OF_LISTS = [
    lambda it, k, v: heapq.heappush(it, v),
    lambda it, k, v: heapq.heappop(it),
    lambda it, k, v: heapq.heapreplace(it, v),
    lambda it, k, v: heapq.heappushpop(it, v),
    lambda it, k, v: heapq.heapify(it),
    lambda it, k, v: bisect.insort(it, v),
    lambda it, k, v: quorate.random().shuffle(it),
]
OF_DICTS = [
    lambda it, k, v: store(it, k, v),
    lambda it, k, v: store(it, v, v),
    lambda it, k, v: delete(it, float(k)),
    lambda it, k, v: it[v],
    lambda it, k, v: operator.itemgetter(v, k)(it),
    lambda it, k, v: sorted([k, v], key=it.__getitem__),
    lambda it, k, v: it.pop(k),
    lambda it, k, v: it.pop(float(next(reversed(it))), None),
    lambda it, k, v: it.popitem(),
    lambda it, k, v: it.popitem(last=False),
    lambda it, k, v: it.move_to_end(k, last=v % 2),
    lambda it, k, v: it.setdefault(v, v),
    lambda it, k, v: it.update({k: v, v: v}, name=v),
    lambda it, k, v: it.update(Counter({v: v})),
    lambda it, k, v: it.update([(v, v), [k, v], ()]),
    lambda it, k, v: it.subtract([k, v]),
    lambda it, k, v: it.clear() if k == 0 else None,
    lambda it, k, v: operator.isub(it, Counter({k: 1, v: -v})),
    lambda it, k, v: operator.iand(it, Counter({k: 1})),
    lambda it, k, v: operator.ior(it, Counter({v: v})),
]
OF_SETS = [
    lambda it, k, v: it.add(k),
    lambda it, k, v: it.add(v),
    lambda it, k, v: it.discard(k),
    lambda it, k, v: it.remove(float(k)),
    lambda it, k, v: it.pop(),
    lambda it, k, v: it.update([k, v], meddling(it, v)),
    lambda it, k, v: it.difference_update(range(k)),
    lambda it, k, v: it.intersection_update([float(k), 1, 2]),
    lambda it, k, v: operator.ixor(it, {k, v}),
    lambda it, k, v: it.clear() if k == 0 else None,
]
OF_RECORDS = [
    lambda it, k, v: setattr(it, "a", v),
    lambda it, k, v: delattr(it, "a"),
    lambda it, k, v: object.__setattr__(it, "a", v),
    lambda it, k, v: it.__init__(v),
]
CHANGES = [
    (name, change)
    for names, changes in (
        ("items doubling data queue ring", OF_SEQUENCES),
        ("items", OF_LISTS),
        ("table recent counts groups", OF_DICTS),
        ("members", OF_SETS),
        ("record slotted frozen", OF_RECORDS),
    )
    for name in names.split()
    for change in changes
] + [("", change) for change in (in_place, in_targets, attributes)]


def apply(state, plan):
    """Make the changes, and return how each one ended."""
    ends = []
    for name, change, key, value in plan:
        try:
            change(getattr(state, name, state), key, value)
            ends.append(None)
        except Exception as error:
            ends.append(type(error))
    return ends
