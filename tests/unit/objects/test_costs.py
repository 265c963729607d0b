"""What calls may cost: budgets, rests, and work that must not grow with an object."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field

import pytest

import quorate
from quorate.objects import wire
from quorate.objects.instance import Instance
from quorate.objects.metering import STEPS_MAX
from quorate.objects.shipped import Conflict, KeyValue, LeaseLost, Queue, RateLimiter
from quorate.objects.throttle import Throttle
from quorate.objects.timers import Timers
from quorate.objects.values import Layout
from support.audit_mutants import mutant
from support.mutants import catches
from support.object_members import Members
from support.object_replicas import DATE_MS, Later, Parked, Replicas


@dataclass
class Greedy:
    is_open: bool = False
    served: int = 0

    @quorate.command
    def open(self) -> None:
        self.is_open = True

    @quorate.command
    def work(self, turns: int, _name: str = "") -> None:
        if not self.is_open:
            raise quorate.NotYet
        self.served += 1
        for _ in range(turns):
            pass

    @quorate.query
    def look(self, turns: int) -> int:
        self_again = self
        self_again.served += 100
        for _ in range(turns):
            pass
        return self.served - 100


@dataclass
class Link:
    other: Link | None = None


@dataclass
class Table:
    rows: dict[int, str] = field(default_factory=lambda: dict.fromkeys(range(1_000), "x" * 500))
    link: Link | None = None

    @quorate.command
    def put(self, key: int, size: int = 1) -> None:
        self.rows[key] = "x" * size

    @quorate.command
    def tie(self) -> None:
        self.link = Link(Link())
        self.link.other.other = self.link

    @quorate.command
    def refuse(self) -> None:
        raise quorate.Refused

    @quorate.query
    def size(self) -> int:
        return len(self.rows)


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts the calls that take as long as an object is large, and the runs of commands."""
    counts: Counter[str] = Counter()
    for owner, name in ((Layout, "save"), (Layout, "load"), (Instance, "command")):
        original = getattr(owner, name)

        def counted(*arguments, _name=name, _original=original):
            counts[_name] += 1
            return _original(*arguments)

        monkeypatch.setattr(owner, name, counted)
    return counts


def test_refusals_and_queries_neither_save_nor_load(work: Counter[str]) -> None:
    """A late retry and a lost compare-and-set cost as much in any object."""
    queue, pairs = Members(Queue, size=1), Members(KeyValue, size=1)
    for number in range(100):
        queue.call("put", bytes(1_000))
        pairs.call("set", str(number), bytes(1_000))
    job = queue.call("take")
    queue.mark()
    pairs.mark()
    work.clear()
    queue.call("ack", job.receipt)
    for _ in range(20):
        with pytest.raises(LeaseLost):
            queue.call("retry", job.receipt)
        with pytest.raises(Conflict):
            pairs.call("compare_and_set", "1", b"", 0)
        pairs.call("set", "2", b"")
        assert (queue.call("size"), len(pairs.call("keys"))) == (99, 100)
    assert work == {"command": 61}


@pytest.mark.long
def test_a_command_that_changes_nothing_tries_no_parked_call(work: Counter[str]) -> None:
    """However many wait."""
    limiter = Members(RateLimiter, size=1)
    limiter.call("configure", 1, 3_600_000)
    for key in range(wire.PARKED_KINDS_MAX):
        limiter.time_ms += 100
        limiter.call("acquire", str(key))
        assert isinstance(limiter.call("acquire", str(key)), Parked)
    work.clear()
    assert not limiter.call("try_acquire", "0")
    assert work == {"command": 1}


@pytest.mark.long
@catches(mutant("forgets-rests-at-a-restore"))
def test_a_method_that_ran_out_of_steps_rests_while_others_run() -> None:
    """On every replica alike, also after a restore; queries have their own account."""
    replicas = Replicas(Greedy)
    replicas.call("open")
    for name in ("work", "look"):
        with pytest.raises(quorate.CallFailed, match="more steps"):
            replicas.call(name, 10**15)
        assert isinstance(replicas.call(name, 1), Later)
        assert replicas.call("open") is None
    replicas.time_ms += 2_000
    assert (replicas.call("work", 1), replicas.call("look", 1)) == (None, 1)


def test_all_methods_rest_after_two_of_them_ran_out_of_steps_at_once() -> None:
    """But only for about as long as those took."""
    throttle = Throttle()
    for method in (b"A.one", b"B.two"):
        assert not throttle.left_ms(method, 0)
        throttle.charge(method, STEPS_MAX, 0)
    assert 0 < throttle.left_ms(b"C.three", 0) < throttle.left_ms(b"A.one", 0) // 5


@pytest.mark.parametrize("kind", ["ordinary", "full", "cyclic"])
def test_a_command_pays_for_the_saves_that_it_causes(kind: str) -> None:
    """Near the limit, and with a cycle, each one may cost a save; equally after a restore."""
    replicas = Replicas(Table)
    replicas.call("put", 0)
    replicas.time_ms += 10_000
    if kind == "full":
        replicas.call("put", -1, wire.STATE_BYTES_MAX - replicas.instance().counted - 50)
    elif kind == "cyclic":
        replicas.call("tie")
    replicas.mark()
    replicas.time_ms += 10_000
    assert any(replicas.call("put", 0) for _ in range(5)) == (kind != "ordinary")


@pytest.mark.parametrize("name", ["refuse", "size"])
def test_a_call_pays_for_the_object_that_is_made_for_it(name: str) -> None:
    """Also if that is thrown away."""
    replicas = Replicas(Table)
    with suppress(quorate.Refused):
        replicas.call(name)
    assert isinstance(replicas.call(name), Later)


@pytest.mark.long
def test_the_calls_that_a_command_wakes_share_its_budget() -> None:
    """The one that meets the end is withdrawn, and a timer serves the rest."""
    replicas = Replicas(Greedy)
    parked = [replicas.call("work", STEPS_MAX * 6 // 10, name) for name in "abc"]
    replicas.call("open")
    assert [replicas.get(each.path).data[:1] for each in parked] == [b"r", b"w", b"p"]
    assert replicas.tree.host.timers.take(replicas.time_ms, 9) == [b"/o"]
    replicas.both(lambda tree: tree.wake(b"/o", DATE_MS))
    assert replicas.call("look", 0) == 2


def test_timers_fire_in_order_and_take_bounded_space() -> None:
    """A tick visits only those that are due."""
    timers = Timers()
    for number in range(100_000):
        timers.set(b"%d" % number, 10**6 - number)
    assert timers.take(900_000, 100) == []
    assert len(timers._heap) == 100_000
    timers.cancel(b"99999")
    assert timers.take(900_003, 100) == [b"99998", b"99997"]
    one = Timers()
    for due_ms in range(10_000):
        one.cancel(b"/o")
        one.set(b"/o", due_ms)
    assert len(one._heap) < 200
    assert (one.take(9_998, 9), one.take(9_999, 9)) == ([], [b"/o"])
