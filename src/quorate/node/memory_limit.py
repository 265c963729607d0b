"""How much memory this process may use, and the limits that follow from it."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
lazy import resource

from quorate.tree.limits.footprint import OBJECT_FACTOR
from quorate.tree.watching.feed_ring import RING_BYTES_MAX
from quorate.tree.watching.watches import WATCHES_MAX

WORKING_BYTES = 256 << 20
"""The interpreter, the log in memory, and the buffers of clients and peers."""

DATA_DIVISOR = 3
"""A snapshot keeps the old version of what is written meanwhile, and freed memory has holes."""

_WATCH_BYTES = 256
_SMALL_DIVISOR = 16
_MIB = 1 << 20
_RUNNER_BYTES_MIN = 192 * _MIB
_RUNNER_BYTES_MAX = 2_048 * _MIB


def default_data_bytes_max(memory_bytes: int) -> int:
    """The cap on data for this much memory, in whole MiB; 0 (none) if the memory is unknown."""
    cap_bytes = max((memory_bytes - WORKING_BYTES) // DATA_DIVISOR, memory_bytes // _SMALL_DIVISOR)
    return cap_bytes // _MIB * _MIB


def feed_bytes_max(memory_bytes: int) -> int:
    """The size of the recent changes that a node keeps for feeds."""
    return min(memory_bytes // 32, RING_BYTES_MAX) or RING_BYTES_MAX


def default_watches_max(memory_bytes: int) -> int:
    """As many watches as fit into a third of this much memory, and at most ``WATCHES_MAX``."""
    return min(memory_bytes // DATA_DIVISOR // _WATCH_BYTES or WATCHES_MAX, WATCHES_MAX)


def runner_bytes_max(memory_bytes: int) -> int:
    """By how much a runner of replicated classes may grow, on a machine with this much memory."""
    return min(max(memory_bytes // 4 or _RUNNER_BYTES_MAX, _RUNNER_BYTES_MIN), _RUNNER_BYTES_MAX)


def copies_bytes_max(memory_bytes: int) -> int:
    """The saved size of the objects that a runner keeps: decoded, they fill a third of it."""
    return runner_bytes_max(memory_bytes) // (3 * OBJECT_FACTOR)


def memory_limit_bytes(root: Path = Path("/")) -> int:
    """The smallest of the machine's RAM, the limits of its cgroups and the process's own."""
    limits = list(_cgroup_limits(root))
    with suppress(AttributeError, ValueError, OSError):
        limits.append(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))
    with suppress(ImportError):
        limits += [resource.getrlimit(it)[0] for it in (resource.RLIMIT_AS, resource.RLIMIT_DATA)]
    return min((limit for limit in limits if limit > 0), default=0)


def _cgroup_limits(root: Path) -> Iterator[int]:
    """The limits of this process's cgroup and of those above it, in both versions.

    A container may see its own group at the top of the mount, under a path that does not exist.
    """
    for line in _read(root / "proc/self/cgroup").splitlines():
        controllers, _, group = line.partition(":")[2].partition(":")
        names: tuple[str, ...]
        if not controllers:
            mount, names = root / "sys/fs/cgroup", ("memory.max", "memory.high")
        elif "memory" in controllers.split(","):
            mount, names = root / "sys/fs/cgroup/memory", ("memory.limit_in_bytes",)
        else:
            continue
        own = PurePosixPath(group.lstrip("/"))
        for path in (own, *own.parents):
            texts = (_read(mount / path / name).strip() for name in names)
            yield from (int(text) for text in texts if text.isdecimal())


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
