"""A node's links to its runners: sends them work, and reports each answer or end.

``runner_process.py`` has the other side, and ``service/objects/runner_schedule.py`` decides what
follows.

Invariant: each work is answered by exactly one ``RunnerDone`` or ``RunnerEnded``.
"""

import asyncio
import json
import os
import re
import signal
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.forks import fork
from quorate.node.event_log import levels, pass_on
from quorate.node.memory_limit import memory_limit_bytes, runner_bytes_max
from quorate.node.objects import runner_process
from quorate.node.objects.kept_code import KeptClasses
from quorate.node.objects.runner_process import END, EXIT_FAILED, LENGTH, START
from quorate.objects.classes import ObjectClass
from quorate.objects.host import Host
from quorate.objects.runner.core import NO_ITEM, Runner
from quorate.objects.wire import place_in
from quorate.objects.work import CPU_MS_MAX, LANES, WALL_MS_MAX
from quorate.service.controls import RunnerDone, RunnerEnded
from quorate.tree.state import State

SILENT_SECONDS: Final = 20
"""For a runner whose own timers do not end it, as when it is stopped. It may import code first."""
KEEPER_SECONDS: Final = 5
LEVELS_SECONDS: Final = 1
REFORK_SECONDS: Final = 60
"""The keeper of a program inherits the locks that other threads held, such as that of an import.
So it is forked again if a call has waited in vain, but at most this often.
"""

_READ_BYTES: Final = 1 << 18
_FRAME: Final = re.compile(r'^  File "(.*)", line (\d+)', re.MULTILINE)


class Keeper:
    """The process that forks a node's runners. ``start`` it early, while this one is small.

    Args:
        classes: those that the node offers.
        data: the data directory, with the code that it has kept.
        is_program: this process is an application.

    Attributes:
        control: the socket to it; None while it does not run.
    """

    def __init__(self, classes: Sequence[ObjectClass], data: Path, *, is_program: bool) -> None:
        self.control: socket.socket | None = None
        self._classes, self._data, self.is_program = classes, data, is_program
        self._pid = 0

    def _make(self, now_ms: Callable[[], float], announce: Callable[[int, int], None]) -> Runner:
        kept = KeptClasses(self._data, is_program=self.is_program)
        return Runner(Host(self._classes, kept.find), now_ms, announce)

    def start(self) -> socket.socket:
        """Fork it; raises ``OSError``."""
        memory_bytes, parent = runner_bytes_max(memory_limit_bytes()), os.getpid()
        own, other = socket.socketpair()
        try:
            with other:
                if not (pid := fork()):  # the child replaces what other threads may have locked
                    other.setblocking(True)
                    runner_process.run_keeper(other, parent, self._make, memory_bytes)
        except OSError:
            own.close()
            raise
        own.setblocking(False)
        self.control, self._pid = own, pid
        return own

    def runners(self, state: State, report: Callable[[RunnerDone | RunnerEnded], None]) -> Runners:
        """Its runners, for the node on the running loop."""
        return Runners(self, state, report)

    def close(self) -> None:
        """End it and its runners."""
        control, self.control = self.control, None
        if control is None:
            return
        with control, suppress(OSError):
            control.shutdown(socket.SHUT_RDWR)
        with suppress(OSError):  # the program may have waited for it
            end_seconds = time.monotonic() + 1
            while not os.waitpid(self._pid, os.WNOHANG)[0]:
                if time.monotonic() > end_seconds:
                    os.kill(self._pid, signal.SIGKILL)
                    os.waitpid(self._pid, 0)
                    return
                time.sleep(0.001)


class _Link:
    """A socket with frames on the running loop; ``on_frame`` gets None at its end."""

    def __init__(self, link: socket.socket, on_frame: Callable[[bytes | None], None]) -> None:
        self._loop, self._socket, self._on_frame = asyncio.get_running_loop(), link, on_frame
        self._received, self._unsent = bytearray(), memoryview(b"")
        self._is_writing = False
        self.levels_due_seconds = 0.0
        self._loop.add_reader(link, self._read)

    def send(self, data: bytes) -> None:
        self._unsent = memoryview(LENGTH.pack(len(data)) + data)
        self._write()

    def _write(self) -> None:
        try:
            self._unsent = self._unsent[self._socket.send(self._unsent) :]
        except BlockingIOError:
            pass
        except OSError:  # reading finds the end
            self._unsent = memoryview(b"")
        if self._is_writing != bool(self._unsent):
            self._is_writing = not self._is_writing
            if self._is_writing:
                self._loop.add_writer(self._socket, self._write)
            else:
                self._loop.remove_writer(self._socket)

    def _read(self) -> None:
        try:
            data = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self._on_frame(None)
        received = self._received
        received += data
        while data and len(received) >= LENGTH.size:
            end = LENGTH.size + LENGTH.unpack_from(received)[0]
            if len(received) < end:
                return
            frame = bytes(received[LENGTH.size : end])
            del received[:end]
            self._on_frame(frame)

    def detach(self) -> socket.socket:
        self._received.clear()  # frames that came with the last one are about a keeper that is gone
        self._loop.remove_reader(self._socket)
        self._loop.remove_writer(self._socket)
        return self._socket


class Runners:
    """The runners of one node; each is started when it gets its first work.

    Args:
        keeper: is started again if it has ended.
        state: has the classes.
        report: takes the events for the server.
    """

    def __init__(
        self, keeper: Keeper, state: State, report: Callable[[RunnerDone | RunnerEnded], None]
    ) -> None:
        self._keeper, self._state, self._report = keeper, state, report
        self._loop = asyncio.get_running_loop()
        self._control: _Link | None = None
        self._links: dict[int, _Link] = {}
        self._ending: dict[int, bool] = {}  # by lane: whether the node has given up on it
        self._timers: dict[int, asyncio.TimerHandle] = {}
        self._refork_seconds = 0.0

    def send(self, lane: int, work: bytes) -> None:
        """Give work to a runner that has none."""
        if lane in self._ending:  # the report of its end answers this work
            return
        try:
            link = self._links.get(lane) or self._start(lane)
        except OSError as error:
            self._set_timer(lane, 0, self._ended, _blameless(lane, f"cannot be started: {error}"))
            return
        told, now_seconds = b"", self._loop.time()
        if now_seconds >= link.levels_due_seconds:
            told = json.dumps(levels()).encode()
            link.levels_due_seconds = now_seconds + LEVELS_SECONDS
        link.send(told + b"\0" + work)
        self._set_timer(lane, SILENT_SECONDS, self._end, lane, True)

    def _set_timer(self, lane: int, seconds: float, *call: object) -> None:
        self._cancel_timer(lane)
        self._timers[lane] = self._loop.call_later(seconds, *call)  # type: ignore[arg-type]

    def _cancel_timer(self, lane: int) -> None:
        if (timer := self._timers.pop(lane, None)) is not None:
            timer.cancel()

    def _start(self, lane: int) -> _Link:
        control = self._keeper.control or self._keeper.start()
        self._control = self._control or _Link(control, self._on_keeper)
        own, other = socket.socketpair()
        with other:
            try:
                socket.send_fds(control, [bytes([START, lane])], [other.fileno()])
            except OSError:
                own.close()
                raise
        own.setblocking(False)
        link = self._links[lane] = _Link(own, lambda frame: self._on_runner(lane, frame))
        return link

    def _on_runner(self, lane: int, frame: bytes | None) -> None:
        if frame is None:
            self._end(lane, False)
            return
        self._cancel_timer(lane)
        logged, _, done = frame.partition(b"\0")
        for fields in json.loads(logged) if logged else ():
            pass_on(fields)
        self._report(RunnerDone(lane, done))

    def _end(self, lane: int, is_given_up: bool) -> None:
        """Have the keeper end a runner, and say how it has ended."""
        self._links.pop(lane).detach().close()
        self._ending[lane] = is_given_up
        self._set_timer(lane, KEEPER_SECONDS, self._on_keeper, None)
        with suppress(OSError):  # the keeper's end is found by reading
            assert self._keeper.control is not None
            self._keeper.control.send(bytes([END, lane]))

    def _on_keeper(self, frame: bytes | None) -> None:
        if frame is None:
            self._replace_keeper([])
            return
        lane, status, item, key, stack = json.loads(frame)
        is_late, reason = _reason(lane, None if self._ending[lane] else status, stack)
        frames = tuple((file, int(line)) for file, line in _FRAME.findall(stack))
        frames = frames[::-1] if status == EXIT_FAILED else frames
        event = RunnerEnded(lane, item, key, is_late, reason + _place(self._state, frames))
        may_refork = self._keeper.is_program and self._loop.time() >= self._refork_seconds
        if status == -signal.SIGALRM and may_refork:
            self._refork_seconds = self._loop.time() + REFORK_SECONDS
            self._replace_keeper([event])
        else:
            self._ended(event)

    def _replace_keeper(self, events: list[RunnerEnded]) -> None:
        """End all runners, and report these ends and those of the others."""
        lanes = {*self._links, *self._timers} - {event.lane for event in events}
        self.close()
        reason = "has lost the process that has started it"
        for event in [*events, *(_blameless(lane, reason) for lane in sorted(lanes))]:
            self._ended(event)

    def _ended(self, event: RunnerEnded) -> None:
        self._cancel_timer(event.lane)
        self._ending.pop(event.lane, None)
        self._report(event)

    def close(self) -> None:
        """End the runners and their keeper."""
        for lane in LANES:
            self._cancel_timer(lane)
        for link in self._links.values():
            link.detach().close()
        if self._control is not None:
            self._control.detach()
        self._links, self._ending, self._control = {}, {}, None
        self._keeper.close()


def _blameless(lane: int, reason: str) -> RunnerEnded:
    return RunnerEnded(lane, NO_ITEM, 0, False, reason)


def _place(state: State, frames: Sequence[tuple[str, int]]) -> str:
    """The innermost line in the files of the classes; a stack names them in ASCII."""
    kinds = [*state.host.classes.values(), *(each.kind for each in state.classes.values())]
    files = [file for kind in kinds if kind is not None for file in kind.code.texts]
    own = {file.encode("ascii", "backslashreplace").decode(): file for file in files}
    return place_in(files, [(own.get(file, file), line) for file, line in frames])


def _reason(lane: int, status: int | None, stack: str) -> tuple[bool, str]:
    """Whether a runner with this exit status has passed a limit of time, and what it did."""
    if status == -signal.SIGPROF:
        return True, f"was ended after {CPU_MS_MAX[lane] / 1_000:g} s of CPU time"
    if status == -signal.SIGALRM:
        return True, f"was ended after waiting for {WALL_MS_MAX[lane] / 1_000:g} s"
    if status is None:
        return True, "did not answer, or could not be started"
    if status == EXIT_FAILED and stack:
        return False, f"failed with {stack.strip().splitlines()[-1][:300]}"
    if status >= 0:
        return False, f"exited with code {status}"
    names = {each.value: each.name for each in signal.Signals}
    verb = "was killed by" if status == -signal.SIGKILL else "crashed with"
    return False, f"{verb} {names.get(-status, f'signal {-status}')}"
