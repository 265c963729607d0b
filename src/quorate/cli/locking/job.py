"""Runs a command under a hold: starts the watchdog, and sends it deadlines and signals.

Invariant: when ``Job.run`` ends, however it ends, no process of the command is left, except
those that it was asked to leave running.
"""

import asyncio
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from quorate.cli.locking import messages, processes, watchdog
from quorate.cli.locking.inheritance import SETTABLE, Inheritance
from quorate.client import Hold
from quorate.errors import QuorateError

MARGIN_MS: Final = 50
"""SIGKILL is sent this long before the hold's deadline."""
_RENEW_SECONDS: Final = 0.05
_OWN_SIGNALS: Final = {
    *(signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU, signal.SIGCONT, signal.SIGCHLD),
    *(signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGTRAP, signal.SIGSYS),
    *(signal.SIGPIPE, signal.SIGXFSZ, signal.SIGXCPU),
}
"""Job control, and what the kernel says about this process. All others are passed on."""
_HARMLESS_SIGNALS: Final = {signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH, signal.SIGURG}


class Ending(NamedTuple):
    """How a run ended.

    Attributes:
        code: the command's return code; None if it was stopped because of the hold.
        left_behind: how many processes outlived the command and were stopped.
    """

    code: int | None
    left_behind: int


class Job:
    """A command that is run once for each hold. Create it before any signal is handled.

    Attributes:
        ending_signal: the signal that asked this process to end; 0 if there was none.
    """

    def __init__(self, command: Sequence[str], fence_variable: str | None, *, leaves: bool) -> None:
        self.ending_signal = 0
        self._command = command
        self._fence_variable = fence_variable
        self._leaves = leaves
        self._inheritance = Inheritance.own()
        self._channel: socket.socket | None = None

    def catch_signals(self, give_up: Callable[[], object]) -> None:
        """Pass signals on while the command runs; otherwise call ``give_up``.

        Call it before any thread starts. A signal that is ignored, as under ``nohup``, ends
        nothing here, but is passed on: the command may have a handler for it.
        """
        loop = asyncio.get_running_loop()
        numbers = SETTABLE - _OWN_SIGNALS
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, exit codes are lost

        def handle(number: int, sender: int, arrived_ms: int) -> None:
            is_ending = number not in _HARMLESS_SIGNALS | self._inheritance.ignored
            if self._channel is not None:
                if is_ending and number in watchdog.ENDING_SIGNALS - {signal.SIGHUP}:
                    self.ending_signal = number  # to a service, SIGHUP means "reload"
                messages.send(self._channel.fileno(), messages.SIGNAL, number, sender, arrived_ms)
            elif is_ending:
                self.ending_signal = number
                give_up()

        def wait() -> None:  # a handler would not learn who sent the signal
            with suppress(RuntimeError):  # the loop is closed
                while True:
                    info = signal.sigwaitinfo(numbers)
                    loop.call_soon_threadsafe(
                        handle, info.si_signo, info.si_pid, processes.now_ms()
                    )

        threading.Thread(target=wait, name="signals", daemon=True).start()

    async def run(self, hold: Hold, grace_ms: int) -> Ending:
        """Run the command until it ends, or the hold is in doubt.

        Raises:
            QuorateError: the watchdog was killed, and the command with it.
        """
        inheritance = self._inheritance
        if self._fence_variable:
            inheritance = inheritance.with_variable(self._fence_variable, hold.fence)
        processes.adopt_orphans()
        inherited = processes.descendants()  # children of a shell that ran us with ``exec``
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        source, sink = os.pipe()
        with ours:
            with theirs, os.fdopen(source, "rb"):
                _send_deadline(hold, ours)  # this process may freeze once the command runs
                words = watchdog.command_line(
                    theirs.fileno(), _deadline_ms(hold), grace_ms, leaves=self._leaves
                )
                # ``pass_fds`` also avoids posix_spawn, after which glibc ignores two signals.
                process = subprocess.Popen(  # noqa: S603 - our own program
                    [*words, str(source), *self._command],
                    pass_fds=[theirs.fileno(), source, *_given_descriptors()],
                )
            try:
                with suppress(BrokenPipeError), os.fdopen(sink, "wb") as pipe:
                    pipe.write(inheritance.encode())
                report = await self._renew(hold, ours)
            finally:
                ours.shutdown(socket.SHUT_WR)
                # Blocks, so that no cancellation can release the lock while the command runs.
                if process.wait():
                    _kill_descendants(inherited)
        if report is None:
            raise QuorateError("the watchdog process died; the command was killed")
        outcome, code, left_behind, _ = report
        return Ending(code if outcome == messages.EXITED else None, left_behind)

    async def _renew(
        self, hold: Hold, channel: socket.socket
    ) -> tuple[bytes, int, int, int] | None:
        """Send deadlines until the watchdog ends; return its report, if it sent one."""
        loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
        channel.setblocking(False)
        loop.add_reader(channel, is_readable.set)
        hold.on_lost(lambda: channel.shutdown(socket.SHUT_WR) if channel is self._channel else None)
        self._channel = channel
        hold.engine.on_connection = partial(_send_deadline, hold, channel)
        try:
            while not is_readable.is_set():
                _send_deadline(hold, channel)
                with suppress(TimeoutError):
                    async with asyncio.timeout(_RENEW_SECONDS):
                        await is_readable.wait()
        finally:
            self._channel = hold.engine.on_connection = None
            loop.remove_reader(channel)
        return messages.receive(channel.fileno())


def _given_descriptors() -> list[int]:
    """Those that this process inherited; Python makes its own ones close on ``exec``."""
    given = []
    for number in [int(each.name) for each in Path("/proc/self/fd").iterdir()]:
        with suppress(OSError):  # the listing's own
            if os.get_inheritable(number):
                given.append(number)
    return given


def _send_deadline(hold: Hold, channel: socket.socket) -> None:
    if hold.is_sure:  # if this is not sent, the last deadline stays in force
        messages.send_deadline(channel, _deadline_ms(hold), hold.engine.descriptors())


def _deadline_ms(hold: Hold) -> int:
    """The clock is read first, so a pause in between can only make the deadline earlier."""
    return processes.now_ms() + hold.sure_for_ms - MARGIN_MS


def _kill_descendants(spared: list[int]) -> None:
    while pids := processes.descendants(spared):
        processes.send_signal(pids, signal.SIGKILL)
        time.sleep(0.005)
        for pid in pids:
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
