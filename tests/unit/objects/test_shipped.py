"""The shipped classes: what each promises, by example, and under faults like a user's class."""

import inspect
import sys
from itertools import count

import pytest

from quorate import NotYet
from quorate.migration.released_classes import find_for_offered
from quorate.objects import wire
from quorate.objects.active import running
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.shipped import (
    Conflict,
    Counter,
    Full,
    Item,
    KeyValue,
    LeaseLost,
    OutOfRange,
    PriorityLock,
    Queue,
    RateLimiter,
    Semaphore,
)
from quorate.objects.shipped.refusals import YEAR_MS
from support.mutants import catches


class Timed:
    """An object as a node holds it, with a clock to set. A parked call returns its retry time."""

    def __init__(self, cls):
        self.kind = register(cls)
        self.instance, self.now_ms = Instance.new(running(self.kind), b"/o", wire.NO_CALL), 0

    def __getattr__(self, name):
        method = self.kind.interface.methods[name]
        run = self.instance.query if method.is_query else self.instance.command

        def call(*arguments, **named):
            answer = run(wire.pack_call(method.encode(arguments, named), 2**41 + self.now_ms, 0, 0))
            is_parked = answer[:1] == wire.PARKED
            return f"waits {self.instance.retry_ms or 'on'}" if is_parked else method.read(answer)

        return call


def runs_the_texts_of_0_3_0(patches):
    for cls, fingerprint in ((Queue, 0x02A2B43C303F4352), (RateLimiter, 0x4759181199580915)):
        old = find_for_offered([register(cls)], cls.__name__.encode(), fingerprint)
        patches.put(sys.modules[__name__], cls.__name__, old.cls)


def test_a_job_is_retried_until_it_is_dead():
    """A lease hides it, and only the latest receipt counts."""
    queue = Timed(Queue)
    assert queue.take() == f"waits {YEAR_MS}"  # an idle worker causes no log entries
    queue.put(b"later", delay_ms=500)
    queue.put(b"first", attempts=3)
    queue.put(b"second")
    first, second = queue.take(100), queue.take(100)
    assert (first.data, second.data, queue.take()) == (b"first", b"second", "waits 100")
    queue.retry(first.receipt, after_ms=150)
    queue.now_ms = 149
    queue.ack(second.receipt)
    assert queue.take() == "waits 1"
    queue.now_ms = 150
    again = queue.take()
    for stale in (first, second):
        with pytest.raises(LeaseLost):
            queue.ack(stale.receipt)
    queue.retry(again.receipt)
    assert (queue.take(50).attempt, queue.dead()) == (3, None)
    queue.now_ms = 200
    assert (queue.take(), queue.dead().data, queue.size()) == ("waits 300", b"first", 2)
    queue.ack(queue.dead().receipt)
    assert (queue.dead(), queue.size()) == (None, 1)


@catches(runs_the_texts_of_0_3_0)
def test_a_dead_job_cannot_be_retried():
    """The refusal says what to do. While its last attempt runs, a job can still be kept longer."""
    queue = Timed(Queue)
    queue.put(b"", attempts=1)
    receipt = queue.take(100).receipt
    queue.retry(receipt, after_ms=200)
    queue.now_ms = 200
    with pytest.raises(LeaseLost, match="no attempts left; put its data again"):
        queue.retry(queue.dead().receipt)
    queue.ack(receipt)


@pytest.mark.parametrize(
    ("limit", "per_ms"),
    [(3, 1_000), (700, 1), (40_000_000, 60_000), (59_999_999, 60_000), (10**13 + 1, YEAR_MS)],
)
@catches(runs_the_texts_of_0_3_0)
def test_a_rate_limiter_refills_exactly_its_limit_in_each_period(limit, per_ms):
    """Also if a token takes no whole number of microseconds, and in small parts."""
    limiter = Timed(RateLimiter)
    limiter.configure(limit, per_ms)
    assert limiter.try_acquire("a", limit)
    assert (limiter.try_acquire("a"), limiter.wait_ms("a", limit)) == (False, per_ms)
    part = limit // 3
    for taken in range(1, 10):
        limiter.now_ms += limiter.wait_ms("a", part)
        assert limiter.try_acquire("a", part)
        assert limiter.now_ms == -(-taken * part * per_ms // limit)


@catches(runs_the_texts_of_0_3_0)
def test_a_changed_limit_keeps_what_was_used():
    """Two processes that disagree on the limit get no more than the higher one."""
    limiter, granted = Timed(RateLimiter), 0
    for limit in [20, 3] * 30:
        limiter.configure(limit, 86_400_000)
        granted += limiter.try_acquire("ann")
    assert granted == 20
    limiter.configure(25, 3_600_000)
    assert sum(limiter.try_acquire("ann") for _ in range(30)) == 5


def test_what_exceeds_a_lowered_limit_counts_for_one_old_period():
    """A key that has used 1,000 a second does not wait 1,000 minutes at one a minute."""
    limiter = Timed(RateLimiter)
    limiter.configure(1_000)
    limiter.acquire("a", 1_000)
    limiter.acquire("b", 1_000)
    limiter.configure(1, 60_000)
    assert limiter.wait_ms("a") == 61_000
    limiter.now_ms = 61_000
    assert [limiter.try_acquire(key) for key in "aabb"] == [True, False, True, False]
    assert limiter.wait_ms("a") == 60_000


def test_a_rate_limiter_allows_a_burst_and_then_its_rate():
    """Keys are independent, and idle ones are forgotten."""
    limiter = Timed(RateLimiter)
    limiter.configure(4)
    granted = []
    for limiter.now_ms in range(0, 1_001, 10):
        granted += [limiter.now_ms] * limiter.try_acquire("a")
    assert granted == [0, 10, 20, 30, 250, 500, 750, 1_000]
    limiter.configure(4)
    assert (limiter.acquire("a", 2), limiter.acquire("b", 4)) == ("waits 500", None)
    assert limiter.wait_ms("b") == 250
    with pytest.raises(OutOfRange, match="tokens is 5; it must be 1 to 4"):
        limiter.acquire("a", 5)
    limiter.now_ms = 2_000
    limiter.acquire("c")
    assert list(limiter.instance.live_object().full_at_us) == ["c"]


def test_a_permit_ends_with_its_lease():
    """An expired permit cannot be renewed, and a smaller size revokes none."""
    semaphore = Timed(Semaphore)
    semaphore.resize(2)
    assert [semaphore.acquire(100) for _ in range(3)] == [1, 2, "waits 100"]
    semaphore.renew(2, 500)
    semaphore.now_ms = 100
    with pytest.raises(LeaseLost):
        semaphore.renew(1)
    assert (semaphore.try_acquire(), semaphore.try_acquire()) == (3, None)
    semaphore.resize(1)
    semaphore.release(3)
    assert (semaphore.available(), semaphore.acquire()) == (0, "waits 400")


def test_priorities_order_the_waiters_and_spare_the_holder():
    """A dead owner costs one lease."""
    lock = Timed(PriorityLock)
    holder, low, dead, high = (lock.request(priority, 100) for priority in (0, 1, 5, 5))
    assert lock.queue() == [holder, dead, high, low]
    assert (lock.acquire(holder), lock.acquire(high)) == (1, "waits 100")
    lock.now_ms = 30
    lock.release(holder)
    assert lock.acquire(high) == "waits 100"
    lock.now_ms = 140
    assert (lock.acquire(low), lock.acquire(high), lock.acquire(low)) == (
        "waits 90",
        2,
        "waits 100",
    )
    with pytest.raises(LeaseLost):
        lock.acquire(dead)
    lock.now_ms = 200
    lock.release(low)
    assert lock.acquire(lock.request()) == "waits 40"


def test_compare_and_set_notices_a_key_that_came_back():
    """Revisions are not reused; keys are listed in pages."""
    values = Timed(KeyValue)
    first = values.compare_and_set("k", b"v", 0)
    assert (values.delete("k", first), values.delete("k"), values.get("k")) == (True, False, None)
    second = values.set("k", b"v")
    for stale in (lambda: values.compare_and_set("k", b"", first), lambda: values.delete("k", 0)):
        with pytest.raises(Conflict) as refusal:
            stale()
        assert refusal.value.args == ("k", second)
    assert values.get("k") == Item(b"v", second)
    keys = [f"p{number:0511}" for number in range(150)]
    for key in reversed(keys):
        values.set(key, b"")
    assert values.keys("p") + values.keys("p", after=keys[99]) == keys


def test_a_counter_refuses_to_overflow():
    """And a waiter returns once the value is reached."""
    counter = Timed(Counter)
    assert (counter.wait_for(2), counter.add(3), counter.wait_for(2)) == ("waits on", 3, 3)
    with pytest.raises(OutOfRange):
        counter.add(2**63 - 1)
    assert (counter.reset(), counter.get()) == (3, 0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "fill", "use"),
    [
        (Queue, lambda it, _: it.put(b""), lambda it: it.ack(it.take().receipt)),
        (Queue, lambda it, _: it.put(bytes(32_768)), lambda it: it.ack(it.take().receipt)),
        (KeyValue, lambda it, n: it.set(str(n), bytes(20)), lambda it: it.delete("1000")),
        (RateLimiter, lambda it, n: it.acquire(f"{n:080}"), lambda it: setattr(it, "now_ms", 1000)),
        (PriorityLock, lambda it, _: it.request(), lambda it: it.release(1)),
    ],
)
def test_a_full_object_fits_and_can_be_emptied(cls, fill, use):
    """Its own limit comes before that of all objects."""
    it = Timed(cls)
    with pytest.raises(Full):
        for number in count(1):
            fill(it, number)
    assert len(it.instance.data()) < 1_000_000
    use(it)
    fill(it, 0)


@pytest.mark.long
def test_a_full_rate_limiter_can_be_given_any_limit():
    """The change rewrites every bucket, within the steps and the size that an object may have."""
    limiter = Timed(RateLimiter)
    limiter.configure(10**13, YEAR_MS)
    for number in range(10_000):
        limiter.acquire(f"{number:080}", 10**13)
    limiter.configure(1, YEAR_MS)
    assert limiter.wait_ms(f"{0:080}") == 2 * YEAR_MS


@pytest.mark.parametrize("cls", [Counter, KeyValue, PriorityLock, Queue, RateLimiter, Semaphore])
def test_a_shipped_class_is_short(cls):
    """The manual promises under a hundred lines."""
    assert len(inspect.getsourcelines(inspect.getmodule(cls))[0]) < 100


def test_without_a_cluster_a_call_that_would_wait_raises_not_yet():
    """The class stays a plain class, and says when to try again."""
    queue = Queue()
    queue.put(b"later", delay_ms=3_600_000)
    with pytest.raises(NotYet) as raised:
        queue.take()
    assert 0 < raised.value.retry_ms <= 3_600_000
