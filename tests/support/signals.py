"""Signals that have taken effect when the call returns. ``os.kill`` only queues them."""

import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

_SECONDS_MAX = 60


def send_signal(pid: int, number: signal.Signals) -> None:
    """After SIGKILL no thread is left, and after SIGSTOP none runs. A negative pid is a group."""
    os.kill(pid, number)
    _wait_for_effect(_members_of(-pid) if pid < 0 else [pid], number)


def send_to_all(pids: Collection[int], number: signal.Signals) -> None:
    """Like ``send_signal``, but at once; a process may have ended."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
    _wait_for_effect(pids, number)


def _wait_for_effect(pids: Collection[int], number: signal.Signals) -> None:
    # A parent in vfork stays in state D for as long as its child is stopped.
    stopped = "ZXTD" if len(pids) > 1 else "ZXT"
    wanted = {signal.SIGKILL: "ZX", signal.SIGSTOP: stopped}.get(number)
    deadline = time.monotonic() + _SECONDS_MAX
    for pid in pids if wanted else ():
        while not states_of(pid).issubset(wanted):
            if time.monotonic() > deadline:
                raise TimeoutError(f"process {pid} still runs {_SECONDS_MAX} s after {number.name}")
            time.sleep(0.001)


def states_of(pid: int) -> set[str]:
    """The letters of proc(5) for the threads of a process; none if it is gone."""
    with suppress(OSError):
        return {_fields(thread)[0] for thread in Path(f"/proc/{pid}/task").iterdir()}
    return set()


def _members_of(group: int) -> list[int]:
    processes = Path("/proc").glob("[0-9]*")
    return [int(each.name) for each in processes if _fields(each)[2] == str(group)]


def _fields(folder: Path) -> list[str]:
    """State, parent, group and so on."""
    try:
        return (folder / "stat").read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return ["X", "", ""]
