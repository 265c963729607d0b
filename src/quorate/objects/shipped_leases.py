"""The leases and numbers of the shipped classes after a restore.

The old cluster gave out permits, tickets, fences, ids and revisions that the backup does not know.
The rules are here and not in those classes, so that they also hold for every stored text of them.
They also apply to subclasses.

Invariants:
    * while holds are withheld, a command that begins or extends a lease is not run
    * a counter that is below the floor is raised to the zxid before the object's next command.
      Each number takes a zxid, so it is then above all numbers of the clusters before

See docs/operations/backups.md#restoring.
"""

from collections.abc import Callable
from functools import partial
from types import MappingProxyType
from typing import Any, Final

from quorate.objects.running import Unusable
from quorate.objects.wire import CALL_HEAD, PARKED, RESULT

RETRY_MS: Final = 500
"""How often a parked command finds out whether the wait is over."""

_PACKAGE: Final = "quorate.objects.shipped."
_BLOCKING: Final = "quorate.objects.blocking"
_WITH_LEASES: Final = ("PriorityLock", "Queue", "Semaphore")
_NONE: Final = RESULT + b"\xc0"  # in msgpack

_WITHHELD: Final = MappingProxyType(
    {
        ("PriorityLock", b"acquire"): PARKED,
        ("Queue", b"take"): PARKED,
        ("Semaphore", b"acquire"): PARKED,
        ("Semaphore", b"renew"): PARKED,
        ("Semaphore", b"try_acquire"): _NONE,
    }
)
COUNTERS: Final = MappingProxyType(
    {
        "KeyValue": ("revision",),
        "PriorityLock": ("last_ticket", "fence"),
        "Queue": ("last_id",),
        "Semaphore": ("last_permit",),
    }
)


def withheld_answer(instance: Any, call: bytes) -> bytes:
    """During the wait, the answer in place of running a command; empty if it may run."""
    method = call[CALL_HEAD.size :].partition(b" ")[0]
    name = _shipped_class(instance)
    answer = _WITHHELD.get((name, method), b"")
    if not answer and name in _WITH_LEASES:
        own = getattr(instance.active.code().cls, method.decode(errors="replace"), None)
        if callable(own) and not (getattr(own, "__module__", "") or "").startswith(_PACKAGE):
            answer = PARKED  # a subclass's own command may grant a lease
    if answer:  # what running it would have set, equal on all nodes
        instance.retry_ms, instance.steps, instance.refused_bytes = RETRY_MS, 0, 0
        if instance.is_audited:
            instance.has_changed = False
    return answer


def above_floor(instance: Any, floor: int, zxid: int, call: bytes) -> Any:
    """A copy of an object with raised counters; the object itself if it needs none."""
    name = _shipped_class(instance)
    if name not in COUNTERS:
        return instance
    try:
        if getattr(instance.live_object(), COUNTERS[name][0]) >= floor:
            return instance
        return above_zxid(instance, zxid, call)
    except Unusable:  # then its commands fail too
        return instance


def above_zxid(instance: Any, zxid: int, call: bytes) -> Any:
    """The same, whatever the counters are; raises ``Unusable``."""
    name = _shipped_class(instance)
    change: Callable[[Any], None] = partial(_raise_counters, name, zxid)
    return instance.amended(call, change) if name in COUNTERS else instance


def _raise_counters(name: str, zxid: int, it: Any) -> None:
    for counter in COUNTERS[name]:
        setattr(it, counter, max(getattr(it, counter), zxid))
    if name == "Queue":
        # A receipt is an id and an attempt. Any attempt that was left may have been made.
        for job in it.jobs.values():
            left = job.attempts_max - job.attempt
            job.attempt += left
            job.attempts_max += left


def class_with_holders(cls: type) -> str:
    """The lock, semaphore, barrier or queue of quorate's that a class is or inherits from."""
    for base in reversed(cls.__mro__):
        module, name = base.__module__, base.__name__
        if module.startswith(_BLOCKING) or (module.startswith(_PACKAGE) and name in _WITH_LEASES):
            return name
    return ""


def _shipped_class(instance: Any) -> str:
    """The name of the shipped class that an object is or inherits from; else empty."""
    found = ""
    for base in instance.active.code().cls.__mro__:
        if base.__module__.startswith(_PACKAGE):
            found = base.__name__
    return found
