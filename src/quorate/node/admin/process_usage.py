"""Resource usage of this process: CPU, memory, file descriptors and disk space."""

import os
import resource
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


def process_age_seconds() -> float:
    """Seconds since this process started, according to the kernel; 0 if unavailable."""
    try:
        with open("/proc/self/stat", "rb") as stat:  # noqa: PTH123 - read once, at start
            ticks = int(stat.read().rpartition(b")")[2].split()[19])
        return time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
    except OSError, AttributeError, ValueError:
        return 0.0


_STARTED_SECONDS = time.time() - process_age_seconds()  # computed once, to avoid jitter


class ProcessUsage(NamedTuple):
    """One sample; None for values that the system does not report."""

    cpu_seconds: float
    resident_bytes: int | None
    open_descriptors: int | None
    descriptors_max: int
    started_seconds: float  # since 1970
    disk_free_bytes: int | None
    disk_size_bytes: int | None


def count_descriptors() -> tuple[int | None, int]:
    """Open file descriptors, and how many are allowed."""
    allowed = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    with suppress(OSError):
        # Since Linux 6.2 the directory's size is the count; older kernels need a listing.
        size = os.stat("/proc/self/fd").st_size  # noqa: PTH116
        return size or len(os.listdir("/proc/self/fd")), allowed  # noqa: PTH208
    return None, allowed


def resident_bytes() -> int | None:
    """The memory that the process occupies."""
    with suppress(OSError, ValueError, IndexError):
        pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")
    return None


def read_process_usage(data: Path) -> ProcessUsage:
    """Sample the usage; disk space is that of the file system holding ``data``."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    free = size = None
    with suppress(OSError):
        space = os.statvfs(data)
        free, size = space.f_bavail * space.f_frsize, space.f_blocks * space.f_frsize
    descriptors, descriptors_max = count_descriptors()
    return ProcessUsage(
        cpu_seconds=usage.ru_utime + usage.ru_stime,
        resident_bytes=resident_bytes(),
        open_descriptors=descriptors,
        descriptors_max=descriptors_max,
        started_seconds=_STARTED_SECONDS,
        disk_free_bytes=free,
        disk_size_bytes=size,
    )
