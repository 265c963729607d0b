"""The parent process of a command that runs under a lock; it stops the command in time.

    wrapper (has the session)  ->  watchdog  ->  command  ->  its descendants

The wrapper keeps sending the time until which the lock is certain. The watchdog enforces the last
one it received, so the command also stops if the wrapper is frozen or killed. The command stays in
the wrapper's process group and keeps the terminal. The watchdog moves to a session of its own,
where Ctrl-Z and signals to that group do not reach it.

This file runs as a script and imports only the standard library, to start quickly.

Invariant: the watchdog reports only after all descendants of the command have ended. It is their
subreaper, so neither ``setsid`` nor a double fork hides one.
"""

from __future__ import annotations

import ctypes
import os
import select
import signal
import struct
import sys
import time
from collections.abc import Collection
from contextlib import suppress

MESSAGE = struct.Struct("cq")
DEADLINE, SIGNAL = b"d", b"s"
"""From the wrapper: when to send SIGKILL; a signal for the command. End of file: stop now."""
EXITED, STOPPED = b"e", b"x"
"""To the wrapper, with a return code: the command ended by itself; the watchdog stopped it."""

URGENT_GRACE_MS = 200
"""From SIGTERM to SIGKILL without notice; less than the hang-up timeout of a killed wrapper."""
KEYBOARD_SIGNALS = frozenset({signal.SIGINT, signal.SIGQUIT})
_SLEEP_MS_MAX = 100  # timeouts do not count the time in which the machine is suspended
_KILL_AGAIN_MS = 10
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36


def now_ms() -> int:
    """A clock that all processes share and that runs on while the machine is suspended."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000


def adopt_orphans() -> None:
    """Become the parent of every descendant whose own parent ends."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def descendants(spared: Collection[int] = ()) -> list[int]:
    """This process's descendants, parents first, without ``spared`` and their descendants."""
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):  # noqa: PTH208 - pathlib is slow to import
        if name.isdecimal() and int(name) not in spared:
            with suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as stat:  # noqa: PTH123
                parent = int(stat.read().rpartition(b")")[2].split()[1])
                children.setdefault(parent, []).append(int(name))
    found = children.pop(os.getpid(), [])
    for pid in found:
        found.extend(children.pop(pid, ()))
    return found


def send_signal(pids: Collection[int], number: int) -> None:
    """Signal those of the processes that still exist and that this user may signal."""
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def _start(command: list[str]) -> int:
    """Fork the command. If it cannot be run, it exits with the code that a shell would give."""
    parent = os.getpid()
    if pid := os.fork():
        return pid
    code = 126
    try:
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() == parent:
            for number in (signal.SIGPIPE, signal.SIGXFSZ):  # which Python ignores
                signal.signal(number, signal.SIG_DFL)
            if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
                signal.signal(signal.SIGINT, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            os.execvp(command[0], command)  # noqa: S606 - the user's command
    except OSError as error:
        code = 127 if isinstance(error, FileNotFoundError) else 126
        os.write(2, os.fsencode(f"quorate: cannot run {command[0]}: {error.strerror}\n"))
    finally:
        os._exit(code)


class _Watchdog:
    """Watches one command until it and its descendants have ended."""

    def __init__(self, channel: int, deadline_ms: int, grace_ms: int) -> None:
        self._channel = channel
        self._deadline_ms = deadline_ms
        self._grace_ms = grace_ms
        self._term_ms = deadline_ms - grace_ms
        self._is_stopping = False
        self._pid = 0  # of the command, while it exists
        self._outcome = EXITED
        self._code = 0
        self._poll = select.poll()

    def run(self, command: list[str]) -> tuple[bytes, int]:
        if now_ms() >= self._term_ms:
            return STOPPED, 0
        woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals() - {signal.SIGCHLD})
        adopt_orphans()
        typed_early = signal.sigpending() & KEYBOARD_SIGNALS
        self._pid = _start(command)
        os.setsid()
        for number in typed_early:
            send_signal([self._pid], number)
        self._poll.register(woken, select.POLLIN)
        self._poll.register(self._channel, select.POLLIN)
        while self._reap():
            for ready, _ in self._poll.poll(min(self._enforce(), _SLEEP_MS_MAX)):
                if ready == woken:
                    os.read(woken, 4096)
                else:
                    self._receive()
        return self._outcome, self._code

    def _reap(self) -> bool:
        """Collect the children that have ended; return whether any remain."""
        try:
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == self._pid:
                    self._pid, self._code = 0, os.waitstatus_to_exitcode(ended[1])
        except ChildProcessError:
            return False
        return True

    def _enforce(self) -> int:
        """Send the signals that are due; return the milliseconds until the next one."""
        if not self._is_stopping:
            # A reset connection moves the deadline close until the client has reconnected. That
            # shortens the grace; it must not stop the command at once.
            self._term_ms = max(self._term_ms, self._deadline_ms - self._grace_ms)
            calm_ms = min(self._term_ms, self._deadline_ms - URGENT_GRACE_MS // 2) - now_ms()
            if self._pid and calm_ms > 0:
                return calm_ms
            self._stop(self._grace_ms)
        if (left_ms := self._deadline_ms - now_ms()) > 0:
            return left_ms
        send_signal(descendants(), signal.SIGKILL)
        return _KILL_AGAIN_MS  # one of them may have forked meanwhile

    def _stop(self, grace_ms: int) -> None:
        self._deadline_ms = min(self._deadline_ms, now_ms() + grace_ms)
        if not self._is_stopping:
            self._is_stopping = True
            self._outcome = STOPPED if self._pid else EXITED
            send_signal(descendants(), signal.SIGTERM)

    def _receive(self) -> None:
        message = os.read(self._channel, MESSAGE.size)
        if not message:
            self._poll.unregister(self._channel)
            self._stop(min(self._grace_ms, URGENT_GRACE_MS))
            return
        kind, value = MESSAGE.unpack(message)
        if kind == DEADLINE:
            self._deadline_ms = min(self._deadline_ms, value) if self._is_stopping else value
        elif self._pid:
            send_signal([self._pid], value)


def _main() -> None:
    channel, deadline_ms, grace_ms = map(int, sys.argv[1:4])
    os.set_inheritable(channel, False)
    report = _Watchdog(channel, deadline_ms, grace_ms).run(sys.argv[4:])
    with suppress(ConnectionError):  # the wrapper was killed
        os.write(channel, MESSAGE.pack(*report))


if __name__ == "__main__":
    _main()
