"""The shipped classes under faults, through the fixture that users have."""

import pytest

from quorate.objects.shipped import Counter, KeyValue, PriorityLock, Queue, RateLimiter, Semaphore

LEASE = {"lease_ms": [20, 300]}
NUMBERS = range(1, 12)
RECEIPT = {"receipt": [(job, attempt) for job in NUMBERS for attempt in (1, 2)]}


def queue_is_whole(queue):
    assert queue.data_bytes == sum(len(job.data) for job in queue.jobs.values())
    assert list(queue.jobs) == sorted(job.id for job in queue.jobs.values())
    assert all(job.attempt <= job.attempts_max for job in queue.jobs.values())


def buckets_owe_one_period_at_most(limiter):
    times_us = list(limiter.full_at_us.values())
    assert not times_us or max(times_us) - times_us[-1] < limiter.limit * limiter.interval_us


def waiters_are_in_order(lock):
    places = [(-ticket.priority, ticket.number) for ticket in lock.tickets[1:]]
    assert places == sorted(set(places))


def revisions_are_unique(values):
    assert len({item.revision for item in values.items.values()}) == len(values.items)
    assert values.size_bytes == sum(len(k) + len(v.value) + 32 for k, v in values.items.items())


CHECKS = {
    Queue: (
        queue_is_whole,
        {"put": {}, "take": LEASE, "ack": RECEIPT, "retry": RECEIPT, "dead": {}, "size": {}},
    ),
    RateLimiter: (
        buckets_owe_one_period_at_most,
        {
            "configure": {"limit": [3], "per_ms": [900]},
            "acquire": {},
            "try_acquire": {},
            "wait_ms": {},
        },
    ),
    Semaphore: (
        lambda semaphore: len(semaphore.ends_ms) <= 2,
        {
            "resize": {"permits": [1, 2]},
            "acquire": LEASE,
            "try_acquire": LEASE,
            "renew": {"permit": NUMBERS, **LEASE},
            "release": {"permit": NUMBERS},
            "available": {},
        },
    ),
    PriorityLock: (
        waiters_are_in_order,
        {
            "request": LEASE,
            "acquire": {"ticket": NUMBERS},
            "release": {"ticket": NUMBERS},
            "queue": {},
        },
    ),
    KeyValue: (revisions_are_unique, None),
    Counter: (lambda counter: counter.value >= 0, None),
}


@pytest.mark.long
@pytest.mark.parametrize("cls", CHECKS)
def test_a_shipped_class_keeps_its_invariant_under_faults(quorate_cluster, cls):
    """Replicas agree, a restart loses nothing, and no call fails except by a refusal."""
    invariant, named = CHECKS[cls]
    commands = named and {getattr(cls, name): values for name, values in named.items()}
    quorate_cluster.check(cls, commands=commands, invariant=invariant, seeds=2, duration="3s")
