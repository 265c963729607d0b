"""Linux processes: a shared clock, the tree of descendants, and signals to them."""

import ctypes
import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress

LIBC = ctypes.CDLL(None, use_errno=True)
_PR_SET_PDEATHSIG, _PR_SET_NAME, _PR_SET_CHILD_SUBREAPER = 1, 15, 36
_STATE, _PARENT, _STARTED, _ARGUMENTS_START, _ARGUMENTS_END = 0, 1, 19, 45, 46


def now_ms() -> int:
    """A clock that all processes share and that runs on while the machine is suspended."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000


def started_ms() -> int:
    """When this process was forked, by ``now_ms``."""
    return int(_stat(os.getpid())[_STARTED]) * 1000 // os.sysconf("SC_CLK_TCK")


def adopt_orphans() -> None:
    """Become the parent of every descendant whose own parent ends."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Have the kernel send SIGKILL to this process when its parent ends."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def rename(name: bytes, arguments: list[bytes]) -> None:
    """Change what ``ps`` shows and ``pkill`` matches. The line cannot get longer."""
    text = ctypes.create_string_buffer(name)
    _prctl(_PR_SET_NAME, ctypes.addressof(text))
    start, end = map(int, _stat(os.getpid())[_ARGUMENTS_START : _ARGUMENTS_END + 1])
    if start < end:  # some sandboxes do not tell
        line = b"\0".join([name, *arguments])[: end - start - 1]
        ctypes.memmove(start, line.ljust(end - start, b"\0"), end - start)


def descendants(spared: Collection[int] = ()) -> list[int]:
    """This process's descendants, parents first, without ``spared`` and their descendants."""
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):  # noqa: PTH208 - pathlib is slow to import
        if name.isdecimal() and int(name) not in spared and (fields := _stat(int(name))):
            children.setdefault(int(fields[_PARENT]), []).append(int(name))
    found = children.pop(os.getpid(), [])
    for pid in found:
        found.extend(children.pop(pid, ()))
    return found


def state(pid: int) -> bytes:
    """The letter that ``ps`` shows: T is stopped; Z has ended, as has a process that is gone."""
    fields = _stat(pid)
    return fields[_STATE] if fields else b"Z"


def group(pid: int) -> int | None:
    """The process group; None if the process is gone."""
    try:
        return os.getpgid(pid)
    except OSError:
        return None


def send_signal(pids: Collection[int], number: int) -> None:
    """Signal those of the processes that still exist and that this user may signal."""
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def take_signal(number: int, sender: int) -> bool:
    """Discard a blocked signal if it is pending; return whether ``sender`` had sent it."""
    info = signal.sigtimedwait([number], 0)
    return info is not None and info.si_pid == sender


def _stat(pid: int) -> list[bytes]:
    """The fields after the name, which may contain anything; none if the process is gone."""
    with suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:  # noqa: PTH123
        return stat.read().rpartition(b")")[2].split()
    return []


def _prctl(option: int, value: int) -> None:
    if LIBC.prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")
