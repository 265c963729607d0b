"""A class with every kind of container, and the edits that it makes on request."""

from __future__ import annotations

import bisect
import heapq
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from functools import cache
from typing import Any

import quorate

SIZE = 300


@dataclass(frozen=True)
class Tag:
    name: str


FREE = Tag("free")


@cache
def tag_of(number: int) -> Tag:
    return Tag(str(number))


class Note:
    pass


@dataclass
class Job:
    number: int
    steps: list[int] = field(default_factory=list)


@dataclass
class Everything:
    items: list[Any] = field(default_factory=list)
    heap: list[tuple[int, int]] = field(default_factory=list)
    line: deque[Any] = field(default_factory=deque)
    recent: deque[int] = field(default_factory=lambda: deque(maxlen=SIZE))
    table: dict[Any, Any] = field(default_factory=dict)
    ordered: OrderedDict[int, int] = field(default_factory=OrderedDict)
    counts: Counter[int] = field(default_factory=Counter)
    lists: defaultdict[int, list[int]] = field(default_factory=lambda: defaultdict(list))
    members: set[Any] = field(default_factory=set)
    raw: bytearray = field(default_factory=bytearray)
    jobs: dict[int, Job] = field(default_factory=dict)
    note: Note = field(default_factory=Note)
    held: Any = None

    @quorate.command
    def fill(self, size: int) -> None:
        for n in range(size):
            for each in (self.items, self.line, self.recent):
                each.append(n)
            self.heap.append((n, n))
            self.table[n] = self.ordered[n] = self.counts[n] = n
            self.members.add(n)
            self.raw.append(n % 256)
            self.jobs[n] = Job(n)

    @quorate.command
    def edit(self, steps: list[tuple[int, int]], refuses: bool = False) -> None:
        for which, n in steps:
            try:
                EDITS[which](self, n)
            except LookupError, ValueError, AttributeError, TypeError:
                continue
        if refuses:
            raise quorate.Refused


def _delete(it: Any, key: Any) -> None:
    del it[key]


def _put(it: Any, key: Any, value: Any) -> None:
    it[key] = value


def _hold(it: Everything, value: Any) -> None:
    it.held = value


def _rename(it: Everything, n: int) -> None:
    it.jobs[n].number += 1


def _annotate(it: Everything, n: int) -> None:
    if n % 2:
        it.note.first = n
    else:
        it.note.second = [n]


SMALL_EDITS = [
    lambda it, n: it.items.append([n]),
    lambda it, n: it.items.insert(n - 100, n),
    lambda it, n: it.items.pop(),
    lambda it, n: it.items.pop(n),
    lambda it, n: it.items.remove(n),
    lambda it, n: it.items.extend([n, (n, [n])]),
    lambda it, n: it.items[-1].append(n),
    lambda it, n: _put(it.items, -n, n),
    lambda it, n: _put(it.items, slice(n, n + 2), [1, 2, 3]),
    lambda it, n: _delete(it.items, slice(n, n + 3)),
    lambda it, n: bisect.insort(it.heap, (n, 0)),
    lambda it, n: heapq.heappush(it.heap, (n, -n)),
    lambda it, n: heapq.heappop(it.heap),
    lambda it, n: heapq.heapreplace(it.heap, (n, 1)),
    lambda it, n: it.line.append(it.jobs[n]),
    lambda it, n: it.line.appendleft(n),
    lambda it, n: it.line.popleft(),
    lambda it, n: it.line.pop(),
    lambda it, n: it.line.rotate(n - 100),
    lambda it, n: it.line.insert(n, n),
    lambda it, n: _delete(it.line, n),
    lambda it, n: it.recent.append(n),
    lambda it, n: it.recent.extendleft([n, -n]),
    lambda it, n: _put(it.table, n, {"n": [n]}),
    lambda it, n: _put(it.table, float(n), it.table.pop(n)),
    lambda it, n: _put(it.table, (n, Tag("x")), FREE),
    lambda it, n: _delete(it.table, (n, Tag("x"))),
    lambda it, n: it.table.setdefault(-n, it.jobs[n].steps),
    lambda it, n: it.table.update({n: 1, n + SIZE: 2}),
    lambda it, n: it.table.popitem(),
    lambda it, n: it.ordered.move_to_end(n),
    lambda it, n: it.ordered.popitem(last=False),
    lambda it, n: _put(it.ordered, n, n),
    lambda it, n: it.counts.update([n, n + 1]),
    lambda it, n: _delete(it.counts, n),
    lambda it, n: it.lists[n % 5].append(n),
    lambda it, n: it.lists[n],
    lambda it, n: it.members.add(float(n)),
    lambda it, n: it.members.discard(n),
    lambda it, n: it.members.update([Tag(str(n)), (n, n)]),
    lambda it, n: it.members.remove(Tag(str(n))),
    lambda it, n: it.raw.extend(b"ab"),
    lambda it, n: _put(it.raw, slice(n, n + 2), b"xyz"),
    lambda it, n: it.raw.pop(n),
    lambda it, n: it.jobs[n].steps.append(n),
    lambda it, n: _hold(it, it.jobs.pop(n)),
    lambda it, n: _hold(it, FREE if n % 2 else None),
    lambda it, n: _hold(it, tag_of(n % 2)),  # a value that has left the state comes back
    _rename,
    _annotate,
]
EDITS = [
    *SMALL_EDITS,
    lambda it, n: it.items.reverse(),
    lambda it, n: it.heap.sort(reverse=True),
    lambda it, n: heapq.heapify(it.heap),
    lambda it, n: _delete(it.items, slice(n, None, 7)),
    lambda it, n: it.line.reverse(),
    lambda it, n: it.lists.clear(),
    lambda it, n: it.ordered.move_to_end(n, last=False),
    lambda it, n: it.counts.__isub__(Counter([n, n])),
    lambda it, n: it.members.symmetric_difference_update([n, -n]),
    lambda it, n: _put(it.table, float("nan"), n),
    lambda it, n: delattr(it.note, "first"),
]
