"""Replicated classes that come with quorate; see docs/reference/shipped-objects.md.

An edit reaches a cluster as that of a user's class does; until then, nodes run the copies in
``migration/released/``. What the nodes do for them beyond that is in ``shipped_leases.py``.
"""

from quorate.objects.shipped.counter import Counter, SharedCounter
from quorate.objects.shipped.key_value import Conflict, Item, KeyValue, SharedKeyValue
from quorate.objects.shipped.priority_lock import PriorityLock, SharedPriorityLock
from quorate.objects.shipped.queue import Job, Queue, SharedQueue
from quorate.objects.shipped.rate_limiter import RateLimiter, SharedRateLimiter
from quorate.objects.shipped.refusals import Full, LeaseLost, OutOfRange
from quorate.objects.shipped.semaphore import Semaphore, SharedSemaphore

__all__ = [
    "Conflict",
    "Counter",
    "Full",
    "Item",
    "Job",
    "KeyValue",
    "LeaseLost",
    "OutOfRange",
    "PriorityLock",
    "Queue",
    "RateLimiter",
    "Semaphore",
    "SharedCounter",
    "SharedKeyValue",
    "SharedPriorityLock",
    "SharedQueue",
    "SharedRateLimiter",
    "SharedSemaphore",
]
