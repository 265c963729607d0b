"""The processes that run users' classes for a node: a *keeper*, and the runners that it forks.

The node forks the keeper before it loads its data, so runners start in milliseconds with the
classes as the node has imported them, and share none of its data or threads.

    node -> keeper     START or END | lane u8; START carries the runner's end of a socket
    keeper -> node     after END, a frame: JSON of lane, wait status, item, key and stack
    node -> runner     a frame: JSON of its log levels now and then, a zero byte, work
    runner -> node     a frame: JSON of the log records of users' code, a zero byte, its answer

A frame begins with its length, u32. The kernel ends a runner at its limits of time, so that needs
no cooperation of the code that runs.
"""

import faulthandler
import gc
import json
import logging
import mmap
import os
import resource
import select
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from struct import Struct
from typing import Any, Final, NoReturn

from quorate.node.event_log import set_levels
from quorate.objects.context import HERE
from quorate.objects.runner.core import NO_ITEM, Runner
from quorate.objects.work import CPU_MS_MAX, LANES, SLOW, WALL_MS_MAX

START, END = b"SE"
LENGTH: Final = Struct(">I")
EXIT_FAILED: Final = 70

_PLACE: Final = Struct("=qQ")  # item and key
_PARENT_SECONDS: Final = 1
_STACK_BYTES_MAX: Final = 64 << 10
_RECORDS_MAX: Final = 1_000
_MESSAGE_CHARACTERS_MAX: Final = 10_000
_YOUNG_OBJECTS: Final = 50_000

MakeRunner = Callable[[Callable[[], float], Callable[[int, int], None]], Runner]


def run_keeper(
    control: socket.socket, parent: int, make: MakeRunner, memory_bytes: int
) -> NoReturn:
    """Be the keeper, in a child that has just been forked; it ends with its node."""
    try:
        _leave_parent(control.fileno())
        _Keeper(control, make, memory_bytes).serve(parent)
    finally:
        os._exit(0)


def _leave_parent(kept: int) -> None:
    """Sockets and locks must close when the parent closes them, and its signals are not ours."""
    gc.callbacks.clear()
    gc.freeze()  # the parent's garbage must not be finalized here
    signal.set_wakeup_fd(-1)
    for number in signal.valid_signals():
        if callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_DFL)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # the node may still need us
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    # Not closed: an object of the parent could write to a number that has been given out again.
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in _descriptors():
        if descriptor not in (1, 2, kept, null):
            with suppress(OSError):
                os.fstat(descriptor)
                os.dup2(null, descriptor)
    with suppress(OSError):  # another thread may have held the locks of the old ones
        _INHERITED.extend([sys.stdout, sys.stderr])
        sys.stdout, sys.stderr = (
            open(number, "w", buffering=1, errors="backslashreplace", closefd=False)  # noqa: SIM115
            for number in (1, 2)
        )


_INHERITED: Final[list[object]] = []
"""Kept from being flushed a second time."""


def _descriptors() -> Iterable[int]:
    for folder in ("/proc/self/fd", "/dev/fd"):
        with suppress(OSError):
            return [int(each.name) for each in Path(folder).iterdir()]
    return range(min(os.sysconf("SC_OPEN_MAX"), 1 << 16))


class _Keeper:
    def __init__(self, control: socket.socket, make: MakeRunner, memory_bytes: int) -> None:
        self._control, self._make, self._memory_bytes = control, make, memory_bytes
        self._places = [mmap.mmap(-1, _PLACE.size) for _ in LANES]
        self._runners: dict[int, tuple[int, int]] = {}  # by lane: pid, and the pipe for its stack

    def serve(self, parent: int) -> None:
        poll = select.poll()
        poll.register(self._control, select.POLLIN)
        try:
            while os.getppid() == parent:  # the node's other children may keep its socket open
                if not poll.poll(1_000 * _PARENT_SECONDS):
                    continue
                message, descriptors, _, _ = socket.recv_fds(self._control, 2, 1)
                if len(message) < 2:
                    return
                if message[0] == START:
                    self._start(message[1], descriptors)
                else:
                    report = json.dumps([message[1], *self._end(message[1])]).encode()
                    self._control.sendall(LENGTH.pack(len(report)) + report)
        finally:
            for lane in list(self._runners):
                self._end(lane)

    def _start(self, lane: int, descriptors: list[int]) -> None:
        """If this fails, the node finds the runner's socket closed."""
        _PLACE.pack_into(self._places[lane], 0, NO_ITEM, 0)
        with suppress(OSError, IndexError):
            reading, writing = os.pipe()
            descriptors.append(writing)
            self._runners[lane] = (0, reading)
            os.set_blocking(reading, False)
            os.set_blocking(writing, False)
            if not (pid := os.fork()):
                self._control.close()
                self._run(lane, descriptors[-2], writing)
            self._runners[lane] = (pid, reading)
        for descriptor in descriptors:
            os.close(descriptor)

    def _end(self, lane: int) -> tuple[int | None, int, int, str]:
        pid, reading = self._runners.pop(lane, (0, -1))
        status, stack = None, b""
        if pid:
            os.kill(pid, signal.SIGKILL)  # without effect on one that is dying already
            status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        with suppress(OSError):
            stack = os.read(reading, _STACK_BYTES_MAX)
        with suppress(OSError):
            os.close(reading)
        item, key = _PLACE.unpack(self._places[lane])
        return status, item, key, stack.decode(errors="replace")

    def _run(self, lane: int, descriptor: int, stack: int) -> NoReturn:
        try:
            _limit(self._memory_bytes, stack)
            announce = partial(_PLACE.pack_into, self._places[lane], 0)
            _serve(socket.socket(fileno=descriptor), lane, self._make(_now_ms, announce))
            os._exit(0)
        except BaseException:
            os.write(stack, traceback.format_exc()[-4_000:].encode(errors="replace"))
        finally:
            os._exit(EXIT_FAILED)


def _now_ms() -> float:
    return 1_000 * time.monotonic()


def _limit(memory_bytes: int, stack: int) -> None:
    """Have a crash and the timers write the stack and end the process; bound its memory."""
    faulthandler.enable(stack)
    for number in (signal.SIGPROF, signal.SIGALRM):
        faulthandler.unregister(number)
        signal.signal(number, signal.SIG_DFL)
        faulthandler.register(number, stack, chain=True)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(OSError, ValueError, IndexError):  # Linux only
        Path("/proc/self/oom_score_adj").write_bytes(b"1000")
    with suppress(OSError, ValueError, IndexError):
        used_bytes = int(Path("/proc/self/statm").read_text().split()[5]) * mmap.PAGESIZE
        soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
        if soft == resource.RLIM_INFINITY or soft > used_bytes + memory_bytes:
            resource.setrlimit(resource.RLIMIT_DATA, (used_bytes + memory_bytes, hard))
    gc.set_threshold(_YOUNG_OBJECTS, 10, 10)
    gc.enable()


def _serve(link: socket.socket, lane: int, runner: Runner) -> None:
    HERE.is_in_runner = True
    records: list[dict[str, Any]] = []
    logging.Logger.callHandlers = lambda _, record: _keep(records, record)  # type: ignore[assignment,method-assign]
    set_timers = partial(_set_timers, CPU_MS_MAX[lane], WALL_MS_MAX[lane])
    link.setblocking(True)
    reader = link.makefile("rb")
    while len(head := reader.read(LENGTH.size)) == LENGTH.size:
        levels, _, work = reader.read(LENGTH.unpack(head)[0]).partition(b"\0")
        set_levels(json.loads(levels) if levels else {})
        runner.prepare(work)
        set_timers()
        done = runner.perform(set_timers if lane == SLOW else None)
        _set_timers(0, 0)
        logged = json.dumps(records).encode() if records else b""
        records.clear()
        link.sendall(b"".join((LENGTH.pack(len(logged) + 1 + len(done)), logged, b"\0", done)))


def _set_timers(cpu_ms: int, wall_ms: int) -> None:
    signal.setitimer(signal.ITIMER_PROF, cpu_ms / 1_000)
    signal.setitimer(signal.ITIMER_REAL, wall_ms / 1_000)


def _keep(records: list[dict[str, Any]], record: logging.LogRecord) -> None:
    """The handlers are the node's, whose files and sockets are not open here."""
    if len(records) < _RECORDS_MAX:
        fields = {
            key: it for key, it in vars(record).items() if type(it) in (str, int, float, bool)
        }
        if record.exc_info:
            fields["exc_text"] = logging.Formatter().formatException(record.exc_info)
        with suppress(Exception):
            records.append({**fields, "msg": record.getMessage()[:_MESSAGE_CHARACTERS_MAX]})
