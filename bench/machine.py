"""Machine probes: hardware, CPU and memory use of processes, background load.

The kernel reports everything, so the servers need not cooperate and all systems are measured alike.
"""

import os
import platform
import tempfile
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

CLOCK_TICKS = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
PROBE_SECONDS = 0.25
SLOW_SYNC_SECONDS = 0.010
CALM_SECONDS, CALM_SHARE = 0.04, 0.15
PROBE_FILE_BYTES = 1 << 20
MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs")


def cpu_seconds(pids: Iterable[int]) -> float:
    """User and system time of these processes so far, all threads together."""
    # Linux's clock_getcpuclockid(pid); /proc/PID/stat counts in steps of 10 ms.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def main_thread_seconds(pid: int) -> float:
    """User and system time of a process's first thread, which runs a node's event loop."""
    fields = Path(f"/proc/{pid}/task/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / CLOCK_TICKS


def resident_mib(pids: Iterable[int]) -> float:
    """Memory of these processes that is in RAM, in MiB."""
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    return pages * PAGE_BYTES / 2**20


def busy_seconds() -> float:
    """CPU time that the machine has spent on anything so far, over all cores."""
    with Path("/proc/stat").open() as file:
        user, nice, system, _, _, interrupts, soft, stolen = map(int, file.readline().split()[1:9])
    return (user + nice + system + interrupts + soft + stolen) / CLOCK_TICKS


def busy_share(seconds: float = 1.0) -> float:
    """Sample the machine's CPU utilisation; no benchmark process should be running."""
    begin, before = time.monotonic(), busy_seconds()
    time.sleep(seconds)
    cores = os.cpu_count() or 1
    return (busy_seconds() - before) / ((time.monotonic() - begin) * cores)


def wait_calm(pids: Collection[int], seconds_max: float = 2.0) -> None:
    """Wait until these processes have finished what a load left behind, such as a snapshot."""
    end = time.monotonic() + seconds_max
    while time.monotonic() < end:
        before = cpu_seconds(pids)
        time.sleep(CALM_SECONDS)
        if cpu_seconds(pids) - before < CALM_SECONDS * CALM_SHARE:
            return


def syncs_per_second(directory: Path) -> float:
    """How often 128 bytes can be written and synced, one after the other.

    Into a file that has its blocks already, as write-ahead logs do: so it is the disk that is
    measured, and not the file system's own log.
    """
    path = directory / "probe"
    path.write_bytes(bytes(PROBE_FILE_BYTES))
    file = os.open(path, os.O_WRONLY)
    try:
        os.fsync(file)
        count, begin = 0, time.perf_counter()
        while time.perf_counter() - begin < PROBE_SECONDS:
            os.pwrite(file, bytes(128), count * 128 % PROBE_FILE_BYTES)
            os.fdatasync(file)
            count += 1
        return count / (time.perf_counter() - begin)
    finally:
        os.close(file)
        path.unlink()


@contextmanager
def disk_pauses(directory: Path) -> Iterator[list[tuple[float, float]]]:
    """Sync 128 bytes every 5 ms in a thread; collect begin and end of the syncs that were slow."""
    pauses: list[tuple[float, float]] = []
    is_over = threading.Event()

    def probe(file: int) -> None:
        while not is_over.wait(0.005):
            begin = time.monotonic()
            os.pwrite(file, bytes(128), 0)
            os.fdatasync(file)
            if (end := time.monotonic()) - begin > SLOW_SYNC_SECONDS:
                pauses.append((begin, end))

    with tempfile.TemporaryFile(dir=directory) as file:
        thread = threading.Thread(target=probe, args=[file.fileno()])
        thread.start()
        try:
            yield pauses
        finally:
            is_over.set()
            thread.join()


def file_system(directory: Path) -> str:
    """Type of the file system that holds a directory: ext4, xfs, tmpfs ..."""
    found = ("", "unknown")
    wanted = str(directory.resolve())
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, mount, kind, *_ = line.split()
        inside = wanted == mount or wanted.startswith(mount.rstrip("/") + "/")
        if inside and len(mount) >= len(found[0]):
            found = (mount, kind)
    return found[1]


def hardware(directory: Path) -> str:
    """One line: processor, cores, memory, disk, system."""
    processor = platform.machine()
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            processor = line.partition(":")[2].strip()
            break
    memory = os.sysconf("SC_PHYS_PAGES") * PAGE_BYTES / 2**30
    cores = len(os.sched_getaffinity(0))
    return (
        f"{processor}, {cores} cores, {memory:.0f} GiB, {file_system(directory)}, "
        f"Linux {platform.release()}"
    )
