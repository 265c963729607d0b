"""Runs a command under a hold: starts the watchdog, and sends it deadlines and signals.

Invariant: when ``Job.run`` ends, however it ends, no process of the command is left.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from quorate.cli.locking import watchdog
from quorate.client import Hold
from quorate.errors import QuorateError

MARGIN_MS: Final = 50
"""SIGKILL is sent this long before the hold's deadline."""
_RENEW_SECONDS: Final = 0.05
_ENDING_SIGNALS: Final = {signal.SIGTERM, *watchdog.KEYBOARD_SIGNALS}
_USER_SIGNALS: Final = {signal.SIGUSR1, signal.SIGUSR2}
_SI_KERNEL: Final = 0x80


class Job:
    """A command that is run once for each hold.

    Attributes:
        ending_signal: the signal that asked this process to end; 0 if there was none.
    """

    def __init__(self, command: Sequence[str], fence_variable: str | None) -> None:
        self.ending_signal = 0
        self._command = command
        self._fence_variable = fence_variable
        self._channel: socket.socket | None = None

    def catch_signals(self, give_up: Callable[[], object]) -> None:
        """Pass signals on while the command runs; otherwise call ``give_up``.

        Call it before any thread starts. Ignored signals, as under ``nohup``, stay ignored.
        """
        loop = asyncio.get_running_loop()
        numbers = {signal.SIGHUP, *_ENDING_SIGNALS, *_USER_SIGNALS}
        numbers = {each for each in numbers if signal.getsignal(each) is not signal.SIG_IGN}
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)

        def handle(info: signal.struct_siginfo) -> None:
            number = info.si_signo
            if self._channel is not None:
                if number in _ENDING_SIGNALS:
                    self.ending_signal = number
                # A terminal signals the whole group. Many programs skip their clean-up if they
                # get a second Ctrl-C.
                if info.si_code != _SI_KERNEL or number not in watchdog.KEYBOARD_SIGNALS:
                    self._send(watchdog.SIGNAL, number)
            elif number not in _USER_SIGNALS:
                self.ending_signal = number
                give_up()

        def wait() -> None:  # a handler would not learn who sent the signal
            with suppress(RuntimeError):  # the loop is closed
                while True:
                    loop.call_soon_threadsafe(handle, signal.sigwaitinfo(numbers))

        threading.Thread(target=wait, name="signals", daemon=True).start()

    async def run(self, hold: Hold, grace_ms: int) -> int | None:
        """Return the command's return code, or None if it was stopped because of the hold.

        Raises:
            QuorateError: the watchdog was killed, and the command with it.
        """
        environ = dict(os.environ)
        if self._fence_variable:
            environ[self._fence_variable] = str(hold.fence)
        watchdog.adopt_orphans()
        inherited = watchdog.descendants()  # children of a shell that ran us with ``exec``
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with ours:
            with theirs:
                theirs.set_inheritable(True)
                numbers = map(str, (theirs.fileno(), _deadline_ms(hold), grace_ms))
                process = subprocess.Popen(  # noqa: S603 - our own program
                    [sys.executable, "-I", "-S", watchdog.__file__, *numbers, *self._command],
                    env=environ,
                    close_fds=False,  # the command gets the descriptors that we were given
                )
            try:
                report = await self._renew(hold, ours)
            finally:
                ours.shutdown(socket.SHUT_WR)
                # Blocks, so that no cancellation can release the lock while the command runs.
                if process.wait():
                    _kill_descendants(inherited)
        if not report:
            raise QuorateError("the watchdog process died; the command was killed")
        outcome, code = watchdog.MESSAGE.unpack(report)
        return int(code) if outcome == watchdog.EXITED else None

    async def _renew(self, hold: Hold, channel: socket.socket) -> bytes:
        """Send deadlines until the watchdog ends; return its report, if it sent one."""
        loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
        channel.setblocking(False)
        loop.add_reader(channel, is_readable.set)
        hold.on_lost(lambda: channel.shutdown(socket.SHUT_WR) if channel is self._channel else None)
        self._channel = channel
        try:
            while not is_readable.is_set():
                if hold.is_sure:
                    self._send(watchdog.DEADLINE, _deadline_ms(hold))
                with suppress(TimeoutError):
                    async with asyncio.timeout(_RENEW_SECONDS):
                        await is_readable.wait()
        finally:
            self._channel = None
            loop.remove_reader(channel)
        try:
            return channel.recv(watchdog.MESSAGE.size)
        except ConnectionResetError:  # it left deadlines unread; its report follows the error
            return channel.recv(watchdog.MESSAGE.size)

    def _send(self, kind: bytes, value: int) -> None:
        assert self._channel is not None
        with suppress(BlockingIOError, ConnectionError):  # the last deadline stays in force
            self._channel.send(watchdog.MESSAGE.pack(kind, value))


def _deadline_ms(hold: Hold) -> int:
    """The clock is read first, so a pause in between can only make the deadline earlier."""
    return watchdog.now_ms() + hold.sure_for_ms - MARGIN_MS


def _kill_descendants(spared: list[int]) -> None:
    while pids := watchdog.descendants(spared):
        watchdog.send_signal(pids, signal.SIGKILL)
        time.sleep(0.005)
        for pid in pids:
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
