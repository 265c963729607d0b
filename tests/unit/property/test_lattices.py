"""The laws of the lattices: standing alone, and as rows that a node merges."""

import copy
import enum
import sys
import threading
import uuid
from dataclasses import asdict, dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from functools import reduce
from itertools import permutations
from random import Random

import pytest

import quorate
from quorate.merging import Bag, Count, Flag, Map, Max, Min, Set, Versioned, merge, sealed
from quorate.merging.state import State, copy_of
from quorate.protocol import merging_rows as rows


@dataclass
class All:
    flag: Flag = field(default_factory=Flag)
    high: Max[int] = field(default_factory=Max)
    low: Min[tuple[int, str]] = field(default_factory=Min)
    count: Count = field(default_factory=Count)
    numbers: Set[int] = field(default_factory=Set)
    bag: Bag[str] = field(default_factory=Bag)
    nested: Map[str, Map[int, Count]] = field(default_factory=Map)
    store: Map[str, Versioned[int]] = field(default_factory=Map)


def update(value, rng):
    number, word = rng.randrange(-3, 12), rng.choice(["a", "b", "é\t\n", '"]', ""])
    rng.choice(
        [
            value.flag.set,
            lambda: value.high.offer(number),
            lambda: value.low.offer((number % 2, word)),
            lambda: value.count.add(abs(number)),
            lambda: value.numbers.add(number),
            lambda: value.bag.add(word),
            lambda: value.nested[word][number % 2].add(2),
            lambda: value.store[word].write(number),
        ]
    )()


def thresholds(v):
    return [
        *(v.flag.is_set(), v.high.at_least(9), v.low.at_most((0, "a")), v.count.at_least(20)),
        *(3 in v.numbers, v.numbers.size_at_least(3), v.numbers.sum_at_least(9)),
        *(v.bag.count_at_least("a", 2), "b" in v.nested, v.nested["a"][0].at_least(1)),
    ]


@pytest.mark.parametrize("seed", range(50))
def test_bl_1_merges_obey_the_laws_and_take_no_threshold_back(seed):
    """For values with a partly common history."""
    rng, values = Random(seed), [All(), All(), All()]
    for _ in range(80):
        at = rng.randrange(3)
        before = thresholds(values[at])
        if rng.random() < 0.15:
            values[at] = merge(values[at], rng.choice(values))
        else:
            update(values[at], rng)
        assert all(now >= then for now, then in zip(thresholds(values[at]), before, strict=True))
    a, b, c = values
    assert merge(a, b) == merge(b, a) == merge(merge(a, b), b)
    assert merge(merge(a, b), c) == merge(a, merge(b, c))
    assert merge(a, a) == merge(a, All()) == a != All()


@pytest.mark.parametrize("seed", range(50))
def test_bl_2_rows_in_any_order_give_what_the_lattices_give(seed):
    """Three replicas' deltas are applied in place, shuffled; three values merge in memory."""
    rng, alone, deltas = Random(seed), [All(), All(), All()], []
    for number, value in enumerate(alone):
        state = State(All, "/a")
        state.store.writer = b"%016x" % number
        for _ in range(4):
            for step in [rng.random() for _ in range(10)]:
                update(value, Random(step))
                update(state.value, Random(step))
            deltas.append(rows.parse(rows.encode(state.take())))
        assert state.value == value
    rng.shuffle(deltas)
    data = b""
    for delta in deltas:
        document = rows.Document(data)
        for key, row in delta.items():
            document.put(key, rows.join(key, document.get(key), row))
        data = document.data()
        assert len(data) == document.size_bytes
    stored = rows.parse(data.removeprefix(rows.HEAD))
    assert data == rows.HEAD + rows.encode(dict(sorted(stored.items())))
    assert copy_of(All, "/a", stored) == reduce(merge, alone)


def test_bl_3_a_quorum_of_votes_fires_once_in_every_order():
    """Also with a repeated vote, and at the third different voter."""
    for order in permutations("aabcd"):
        votes, answers = Set(), []
        for voter in order:
            vote = Set()
            vote.add(voter)
            votes = merge(votes, vote)
            answers.append(votes.size_at_least(3))
        assert answers == [len(set(order[: n + 1])) >= 3 for n in range(5)]


def test_no_addition_is_lost_between_threads():
    """They switch as often as they can, while one takes deltas."""
    state, taken, interval = State(All, "/a"), 0, sys.getswitchinterval()

    def add():
        for _ in range(50_000):
            state.value.count.add()

    threads = [threading.Thread(target=add) for _ in range(3)]
    sys.setswitchinterval(1e-6)
    try:
        for thread in threads:
            thread.start()
        while any(thread.is_alive() for thread in threads) or state.store.updated:
            taken += sum(map(int, state.take().values()))
    finally:
        sys.setswitchinterval(interval)
    assert taken == state.value.count.so_far() == 150_000


class Plan(enum.Enum):
    FREE = "free"


def state_of(annotation):
    return State(make_dataclass("One", [("it", annotation)]), "/a")


@pytest.mark.parametrize(
    ("kind", "item"),
    [
        (bytes, b"\0\n"),
        (tuple[str, date], ("a", date(2027, 1, 1))),
        (uuid.UUID, uuid.UUID(int=7)),
        (Plan, Plan.FREE),
        (float, 1),
        (str | None, None),
    ],
)
def test_another_replica_reads_the_same_key(kind, item):
    """By its annotation."""
    state = state_of(Set[kind])
    state.value.it.add(item)
    assert copy_of(state.cls, "/a", state.take()).it.so_far() == {item}


@pytest.mark.parametrize("keys", [(1, 1.0), (0.0, -0.0), ((1, "a"), (True, "a"))])
def test_equal_keys_add_up_however_they_are_written(keys):
    """Two replicas make two rows."""
    stored = {}
    for key in keys:
        state = state_of(Bag)
        state.value.it.add(key, 3)
        stored |= state.take()
    assert copy_of(state.cls, "/a", stored).it.so_far() == {keys[0]: 6}


def test_an_element_that_its_class_refuses_still_counts():
    """An older release has added it."""

    @dataclass(frozen=True)
    class Seat:
        row: int

        def __post_init__(self):
            assert self.row > 0

    assert len(copy_of(state_of(Set[Seat]).cls, "/a", {b'set ["it",{"row":0}]': b"1"}).it) == 1


def test_nodes_order_times_of_different_zones():
    """The later one has the smaller text in its own zone."""
    state, noon = state_of(Max[datetime]), datetime(2027, 1, 1, 12, tzinfo=UTC)
    later = (noon + timedelta(microseconds=1)).astimezone(timezone(timedelta(hours=-8)))
    for each in (noon, later):
        state.value.it.offer(each)
    assert copy_of(state.cls, "/a", state.take()).it.so_far() == later


@pytest.mark.parametrize(
    ("annotation", "method", "item"),
    [
        (Count, "add", -1),
        (Count, "add", 0.5),
        (Set[str], "add", 1),
        (Set[str], "add", "\ud800"),
        (Set, "add", uuid.UUID(int=7)),
        pytest.param(Set[str], "add", "x" * 20_000, id="long"),
        (Max[float], "offer", float("nan")),
        (Max[float], "offer", float("inf")),
        (Max[int], "offer", "1"),
        (Versioned[dict], "write", {1: 2}),
    ],
)
def test_an_item_that_would_not_arrive_is_refused(annotation, method, item):
    """It changes nothing."""
    state = state_of(annotation)
    with pytest.raises(quorate.UsageError):
        getattr(state.value.it, method)(item)
    assert not state.take()
    assert not state.value.it.so_far()


def test_mistakes_that_would_lose_updates_are_refused():
    """An assignment, a field that does not merge, and a question for a state that may grow."""
    state = State(All, "/a")
    with pytest.raises(quorate.UsageError, match="only grows"):
        state.value.count = Count()
    with pytest.raises(quorate.InvalidClass, match=r"One\.it: int does not merge"):
        state_of(Map[str, int])
    with pytest.raises(quorate.UsageError, match="may still grow"):
        sealed(state.value)


def test_questions_and_copies_leave_a_replica_alone():
    """A key that was only asked for takes no memory."""
    state = State(All, "/a")
    assert not state.value.nested["a"][1].at_least(1)
    copy.deepcopy(state.value).count.add()
    asdict(state.value)["count"].add()
    assert (state.take(), len(state.value.nested._alive)) == ({}, 0)
