"""A change is in the journal, or the call is opaque; and undoing it is exact, or not offered."""

# ruff: noqa: PLW0108, UP030, UP032

import ast
import functools
import heapq
import operator
import random
import sys
from collections import UserList, defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs
import pytest

from quorate import NotYet, Refused
from quorate.objects import blocking, shipped
from quorate.objects.context import HERE
from quorate.objects.metering import instrument, is_transparent
from quorate.objects.metering.journal import SMALL
from quorate.objects.wire import pack_call
from support.metered import changes, instrumented, metered, samples

LARGE = 3 * SMALL


@dataclass
class Lazy:
    items: list[int] = field(default_factory=list)

    @functools.cached_property
    def total(self) -> int:
        return sum(self.items)


@attrs.define
class Tags:
    names: set[str] = attrs.Factory(lambda: {"new"})


class Disguised(list):
    __neg__ = list.clear


def pretending(it: Any) -> None:
    """Names say nothing: this ``len`` empties a list."""
    len = list.clear  # noqa: A001
    len(it.items)


UNSEEN = {
    "vars": lambda it: vars(it).clear(),
    "__dict__": lambda it: it.__dict__,
    "getattr": lambda it: getattr(it, "__dict__"),  # noqa: B009
    "attrgetter": lambda it: operator.attrgetter("__dict__")(it),
    "a library's function": lambda it: random.Random(1).shuffle(it.items),
    "a library's function with a container": lambda it: ast.fix_missing_locations(it),
    "a library's function as a key": lambda it: sorted([it.items], key=UserList),
    "a library's class": lambda it: memoryview(it.data),
    "format_map": lambda it: "{key}".format_map(it.groups),
    "percent": lambda it: "%(key)s" % it.groups,  # noqa: UP031
    "a field of a template": lambda it: "{0[key]}".format(it.groups),
    "a second __init__": lambda it: it.items.__init__(),
    "a factory": lambda it: setattr(it.groups, "default_factory", set),
    "a class attribute": lambda it: setattr(type(it), "unused", 1),
    "a class with a cache": lambda it: Lazy(it.items),
}
REMOVALS = {
    "del": lambda it: changes.delete(it.table, 3),
    "pop": lambda it: it.table.pop(3),
    "heappush": lambda it: heapq.heappush(it.items, -1),
    "move_to_end": lambda it: it.recent.move_to_end(3),
}


def local_work(it: Any) -> None:
    heap, grown, copied = [], {}, {key: 0 for key in it.table}  # noqa: C420
    for key in it.table:
        heapq.heappush(heap, key)
        grown[key] = 0
    del grown[3], copied[3]
    heapq.heappop(sorted(it.table))


def hidden_factory(it: Any) -> None:
    defaultdict(it.items.pop)["key"]


@pytest.fixture(autouse=True, scope="module")
def _instrument() -> None:
    instrumented(changes)
    instrumented(samples)
    reached = [UNSEEN, REMOVALS, pretending, local_work, hidden_factory, Tags, Disguised]
    instrumented(sys.modules[__name__], type("Holder", (), {"reached": reached}))


def places(it: Any) -> Iterator[tuple[Any, Any, Any]]:
    """Container, key and value of all that is stored; the key is None where order is the place."""
    for part in vars(it).values():
        if isinstance(part, dict):
            yield from ((part, key, value) for key, value in part.items())
        elif isinstance(part, (list, deque, bytearray, set)):
            values = sorted(part) if isinstance(part, set) else part
            yield from ((part, None, value) for value in values)
        else:
            names = vars(part) if hasattr(part, "__dict__") else part.__slots__
            yield from ((part, name, getattr(part, name)) for name in names if hasattr(part, name))


def picture(it: Any) -> list[tuple[int, str, str]]:
    return [(id(part), repr(key), repr(value)) for part, key, value in places(it)]


def plan_of(seed: int) -> tuple[int, list[Any]]:
    draw = random.Random(seed)
    size = draw.choice([0, 3, 6, SMALL, SMALL + 2])
    name, _ = first = changes.CHANGES[seed % len(changes.CHANGES)]
    same = [each for each in changes.CHANGES if each[0] in (name, "")]
    chosen = [first, *draw.choices(same, k=draw.choice([0, 1, 5]))]
    return size, [(*each, draw.randrange(-4, 8), 200 + 2 * n) for n, each in enumerate(chosen)]


@pytest.mark.long
def test_undo_is_exact_and_touched_is_complete() -> None:
    """Seeded changes: they do what they do unmetered, each gain has a pair, and undo restores."""
    undone = 0
    seeds = range(6 * len(changes.CHANGES))
    for seed in seeds:
        size, plan = plan_of(seed)
        it, twin = changes.State(size), changes.State(size)
        before, parts = picture(it), list(vars(it).values())
        with HERE.of(pack_call(b"", 0, 0, seed)):
            ends, meter = metered(changes.apply, it, plan)
        with HERE.of(pack_call(b"", 0, 0, seed)):
            assert ends == changes.apply(twin, plan), seed
        after = picture(it)
        assert [each[1:] for each in after] == [each[1:] for each in picture(twin)], seed
        assert not meter.is_opaque, seed
        assert meter.has_changed or after == before, seed
        known = set(before)
        for (part, key, value), now in zip(places(it), after, strict=True):
            pairs = [what for where, what in meter.touched if where is part]
            if now not in known and not (pairs and isinstance(part, bytearray)):
                assert key in pairs if key is not None else any(value in p for p in pairs), seed
        assert meter.can_undo or size >= SMALL, seed
        if meter.can_undo:
            meter.undo()
            assert picture(it) == before, seed
            assert all(map(operator.is_, parts, vars(it).values())), seed
            undone += 1
    assert len(seeds) * 0.9 < undone < len(seeds)


@pytest.mark.parametrize("name", UNSEEN)
def test_what_the_journal_cannot_see_is_opaque(name: str) -> None:
    """Whatever is not known to be harmless may have changed the state."""
    _, meter = metered(UNSEEN[name], changes.State(3))
    assert meter.is_opaque
    assert meter.has_changed


@pytest.mark.parametrize("change", [pretending, hidden_factory])
def test_a_callable_is_classified_by_what_it_is(change: Any) -> None:
    """A change under a harmless name, or by a factory, is undone."""
    _, meter = metered(change, it := changes.State(3))
    assert (meter.is_opaque, it.items == [0, 1, 2]) == (False, False)
    meter.undo()
    assert it.items == [0, 1, 2]


def test_scalars_may_go_anywhere_but_to_unmetered_own_code() -> None:
    """A library cannot reach the state through them; a function of the class's files can."""
    assert not metered(ast.literal_eval, "1")[1].has_changed
    assert metered(plan_of, 1)[1].is_opaque


@pytest.mark.parametrize("name", REMOVALS)
def test_a_large_container_is_not_copied_for_a_quick_change(name: str) -> None:
    """The change stays cheap and visible, and admits that it has no inverse."""
    small, large = (metered(REMOVALS[name], changes.State(n))[1] for n in (SMALL, 50 * SMALL))
    assert (small.can_undo, large.can_undo, large.is_opaque) == (True, False, False)
    assert large.has_changed
    assert large.used < 100


def test_local_containers_need_no_inverse() -> None:
    """A query that works on a large heap or dict of its own does not cost a rebuild."""
    assert metered(local_work, changes.State(LARGE))[1].can_undo


def test_transparent_classes() -> None:
    """Own and generated members are seen; a library's descriptors and operators are not."""
    seen = (changes.Record, changes.Slotted, changes.Frozen, changes.Doubling, Tags, dict)
    more = (samples.Color, samples.Pair, samples.Version, samples.Short, SimpleNamespace)
    assert [cls for cls in (*seen, *more) if not is_transparent(cls)] == []
    assert not any(map(is_transparent, (Lazy, Disguised, UserList, Path, type)))
    assert metered(setattr, Lazy(), "items", [])[1].is_opaque
    assert not metered(Tags)[1].has_changed


CLASSES = [
    *(shipped.Counter, shipped.KeyValue, shipped.PriorityLock, shipped.Queue, shipped.RateLimiter),
    *(shipped.Semaphore, blocking.Lock, blocking.RLock, blocking.Condition, blocking.Barrier),
    blocking.BoundedSemaphore,
]


@pytest.mark.parametrize("cls", CLASSES)
def test_shipped_classes_never_cost_a_rebuild(cls: type) -> None:
    """Seeded calls: none is opaque, and each refusal is undone."""
    files = [*Path(shipped.__file__).parent.glob("*.py"), Path(blocking.__file__)]
    instrument(cls, {str(file): file.read_bytes() for file in files})
    it, draw, succeeded = cls(), random.Random(1), set()
    names = [name for name in dir(cls) if name[0] != "_" and callable(getattr(cls, name))]
    for turn in range(1_200):
        it = cls() if turn < 800 and turn % 10 == 0 else it  # short lives, then a long one
        method = getattr(it, name := draw.choice(names))
        arguments = [
            draw.choice(["a", "b", f"key {turn}"])
            if "str" in str(hint)
            else {"data": b"x", "value": b"x", "receipt": (1, 1)}.get(
                parameter, draw.choice([-1, 0, 1, 1, 2, 5_000])
            )
            for parameter, hint in method.__annotations__.items()
            if parameter != "return"
        ]
        before = repr(it)
        with HERE.of(pack_call(b"", 20 * turn, 0, 0)):
            result, meter = metered(method, *arguments)
        assert not meter.is_opaque, name
        if isinstance(result, BaseException):
            assert isinstance(result, (Refused, NotYet))
            assert meter.can_undo
            meter.undo()
            assert repr(it) == before
        else:
            succeeded.add(name)
    assert succeeded == set(names)
