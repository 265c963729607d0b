"""What the nodes know of the shipped classes: their holders, and their numbers after a restore.

The cluster before a restore gave out permits, tickets, fences, ids and revisions that the backup
does not know. The rules are here and not in those classes, so that they also hold for every stored
text of them. They also apply to subclasses, and run none of their methods.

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

from quorate.late_imports import late_import
from quorate.objects.running import Unusable
from quorate.objects.wire import CALL_HEAD, NO_CALL, PARKED, RESULT, SESSION_LEASE_MS

RETRY_MS: Final = 500
"""How often a parked command finds out whether the wait is over."""

_PACKAGE: Final = "quorate.objects.shipped."
_BLOCKING: Final = "quorate.objects.blocking"
_WITH_LEASES: Final = ("PriorityLock", "Queue", "Semaphore")
_WITH_SESSIONS: Final = ("PriorityLock", "Semaphore")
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
_FIELDS: Final = MappingProxyType(
    {
        "BoundedSemaphore": ("taken",),
        "PriorityLock": ("tickets", "since_ms"),
        "Queue": ("jobs",),
        "Semaphore": ("ends_ms",),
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
    name = _shipped_class(instance.active.code().cls)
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
    name = _shipped_class(instance.active.code().cls)
    if name not in COUNTERS:
        return instance
    try:
        if getattr(instance.live_object(), COUNTERS[name][0]) >= floor:
            return instance
        return above_zxid(instance, zxid, call)
    except Unusable:  # then its commands fail too
        return instance


def above_deleted(new: Any, zxid: int, call: bytes) -> Any:
    """A new object whose numbers are above those of any deleted one at its path."""
    return above_floor(new, 1, zxid, call)


def above_zxid(instance: Any, zxid: int, call: bytes) -> Any:
    """The same, whatever the counters are; raises ``Unusable``."""
    name = _shipped_class(instance.active.code().cls)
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
            if hasattr(job, "epoch"):  # another restore of this backup has the same attempts
                job.epoch = zxid


def class_with_holders(cls: type) -> str:
    """The lock, semaphore, barrier or queue of quorate's that a class is or inherits from."""
    for base in reversed(cls.__mro__):
        module, name = base.__module__, base.__name__
        if module.startswith(_BLOCKING) or (module.startswith(_PACKAGE) and name in _WITH_LEASES):
            return name
    return ""


def class_for_imports(cls: type) -> str:
    """The class with holders, or else the shipped one, that a class is or inherits from."""
    return class_with_holders(cls) or _shipped_class(cls)


def has_session_leases(cls: type) -> bool:
    """Whether a class is or inherits from one whose leases can last as long as a session."""
    return class_with_holders(cls) in _WITH_SESSIONS


def has_holders(instance: Any, time_ms: int) -> bool:
    """Whether somebody holds this lock, a permit of this semaphore, or a job of this queue."""
    name = class_with_holders(instance.active.code().cls)
    if name in ("", "Barrier") or (it := _fields_of(instance)) is None:
        return False
    now_ms = time_ms + instance.clock_offset_ms
    match name:
        case "Semaphore":
            return any(end_ms > now_ms for end_ms in it.ends_ms.values())
        case "PriorityLock":
            return bool(_unexpired(it, now_ms)[0])
        case "Queue":
            return any(job.attempt and job.due_ms > now_ms for job in it.jobs.values())
        case "BoundedSemaphore":
            return bool(it.taken)
    return it.owner is not None


def session_leases_of(instance: Any) -> dict[int, int]:
    """The permits or tickets that last as long as a session, each with what marks it so."""
    name = class_with_holders(instance.active.code().cls)
    if name not in _WITH_SESSIONS or (it := _fields_of(instance)) is None:
        return {}
    if name == "Semaphore":
        return {permit: ms for permit, ms in it.ends_ms.items() if ms >= SESSION_LEASE_MS}
    return {each.number: each.lease_ms for each in it.tickets if each.lease_ms >= SESSION_LEASE_MS}


def without_leases(instance: Any, numbers: list[int], time_ms: int) -> Any:
    """A copy of an object in which these permits or tickets end now; raises ``Unusable``."""
    now_ms, ended = time_ms + instance.clock_offset_ms, set(numbers)

    def end_permits(it: Any) -> None:
        it.ends_ms = {permit: ms for permit, ms in it.ends_ms.items() if permit not in ended}

    def end_tickets(it: Any) -> None:
        tickets, since_ms = _unexpired(it, now_ms)
        it.since_ms = now_ms if tickets[0].number in ended else since_ms
        it.tickets = [each for each in tickets if each.number not in ended]

    is_semaphore = class_with_holders(instance.active.code().cls) == "Semaphore"
    return instance.amended(NO_CALL, end_permits if is_semaphore else end_tickets)


def _unexpired(it: Any, now_ms: int) -> tuple[list[Any], int]:
    """The tickets of a ``PriorityLock`` that are left, and when the turn of the first began."""
    tickets, since_ms = it.tickets, it.since_ms
    while tickets and since_ms + tickets[0].lease_ms <= now_ms:
        tickets, since_ms = tickets[1:], since_ms + tickets[0].lease_ms
    return tickets, since_ms


def _fields_of(instance: Any) -> Any:
    """Something with the fields of an object, to read; None if its state cannot be decoded."""
    if not instance.is_audited:
        return None
    try:
        if instance.is_outdated:
            return _stored_fields_of(instance)
        return instance.followed_object() if instance.is_stored else instance.live_object()
    except Unusable:
        return None


def _stored_fields_of(instance: Any) -> Any:
    """Those of an outdated object; None if it is from before its class gained that base."""
    with late_import():  # loads msgspec, which the playground lacks
        from quorate.objects.values.format import Unfit  # noqa: PLC0415

    code = instance.active.code()
    try:
        view = code.layout.load_as_views(instance.base())[0]
    except Unfit:
        return None
    needed = _FIELDS.get(class_with_holders(code.cls), ("owner",))
    return view if all(hasattr(view, name) for name in needed) else None


def _shipped_class(cls: type) -> str:
    """The name of the shipped class that a class is or inherits from; else empty."""
    found = ""
    for base in cls.__mro__:
        if base.__module__.startswith(_PACKAGE):
            found = base.__name__
    return found
