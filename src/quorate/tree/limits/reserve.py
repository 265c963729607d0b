"""Which writes may pass a full ``data_max`` or quota, and how far (docs/reference/limits.md).

Programs need locks, jobs and consumers to get rid of their data, so each limit has a reserve above
it. A write's share is in percent of that reserve. Quotas ask at apply, so all nodes must agree.
"""

from typing import Final

from quorate.protocol import cache_layout, job_record
from quorate.tree.paths import parent_of
from quorate.tree.store.znode import ObjectZnode

RESERVE_DIVISOR: Final = 16

NO_RESERVE: Final = 0
HALF_RESERVE: Final = 50
WHOLE_RESERVE: Final = 100
JOB_RESERVE: Final = 150
"""A job that holds its lock can record its runs, also when other locks have used their reserve."""
ACL_RESERVE: Final = WHOLE_RESERVE
"""A longer ACL may shut out the client that fills the tree."""

LOCK_DATA_BYTES_MAX: Final = 1 << 10
"""A transient znode with more data is not taken for a part of a lock."""

DRAINING: Final = frozenset(
    {
        "quorate.objects.shipped.key_value.KeyValue.delete",
        "quorate.objects.shipped.priority_lock.PriorityLock.acquire",
        "quorate.objects.shipped.priority_lock.PriorityLock.release",
        "quorate.objects.shipped.queue.Queue.ack",
        "quorate.objects.shipped.queue.Queue.retry",
        "quorate.objects.shipped.queue.Queue.take",
        "quorate.objects.shipped.semaphore.Semaphore.release",
        "quorate.objects.shipped.semaphore.Semaphore.renew",
    }
)
"""Commands that add nothing to their objects, and that consumers need to empty them."""

ACQUIRING: Final = (
    "quorate.objects.shipped.semaphore.Semaphore.acquire",
    "quorate.objects.shipped.semaphore.Semaphore.try_acquire",
)
"""Commands that take a lock. ``data_max`` only guesses at commands, and admits all short ones."""

_JOB_RECORD: Final = f"/{job_record.NAME}".encode()
_JOB_ORDERS: Final = tuple(f"/{each}".encode() for each in job_record.ORDERS)


def reserve_of(limit: int, percent: int, at_least: int = 0) -> int:
    """By how much a write with this share may pass a limit."""
    return max(limit // RESERVE_DIVISOR, at_least) * percent // WHOLE_RESERVE


def share_of_create(path: bytes, data_bytes: int, *, is_transient: bool) -> int:
    """``is_transient``: the znode is ephemeral, a container, or the path of a recipe."""
    if not data_bytes and path.endswith(_JOB_ORDERS):  # the job to pause may have filled the tree
        return JOB_RESERVE
    is_marker = not data_bytes and path.rpartition(b".delay")[2].isdigit()  # of a lock's delay
    if data_bytes > LOCK_DATA_BYTES_MAX or not (is_transient or is_marker):
        return NO_RESERVE
    if path.find(cache_layout.FOLDER + b"/") <= 0:
        return WHOLE_RESERVE
    # A team's caches must leave room for its other locks, and can read without one.
    return NO_RESERVE if cache_layout.is_for_a_reader(path, data_bytes) else HALF_RESERVE


def share_of_set(path: bytes, data: bytes) -> int:
    """For a znode that exists."""
    if len(data) > job_record.SIZE_MAX:
        return NO_RESERVE
    if path.endswith(_JOB_RECORD):  # histories would use up the reserve; a leader can drop its own
        return NO_RESERVE if job_record.HISTORY_KEY in data else JOB_RESERVE
    # A worker with a new release of a class must note that before it can empty the inboxes.
    return WHOLE_RESERVE if parent_of(path).endswith(b"/actors") else NO_RESERVE


def function_of(znode: ObjectZnode, name: bytes) -> str:
    """The full name of a method, since a user's class may have the same names, or inherit it."""
    kind = znode.instance.active.kind
    method = kind.interface.methods.get(name.decode(errors="replace")) if kind else None
    if method is None:
        return ""
    return f"{method.function.__module__}.{method.function.__qualname__}"
