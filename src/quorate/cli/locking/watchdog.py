"""The parent process of a command that runs under a lock; it stops the command in time.

    wrapper (has the session)  ->  watchdog  ->  command  ->  its descendants
                                             ->  bystander

The wrapper keeps sending the time until which the lock is certain. The watchdog enforces the last
one it received, so the command also stops if the wrapper is frozen or killed. Each deadline comes
with the session's sockets, so that no hang-up timer starts before the watchdog stops the command.
The command stays in the wrapper's process group and keeps the terminal. The watchdog moves to a
session of its own, where Ctrl-Z and signals to that group do not reach it.

It imports only the standard library and its neighbours, to start quickly.

Invariant: the watchdog reports only after all descendants of the command have ended. It is their
subreaper, so neither ``setsid`` nor a double fork hides one. The one exception must be asked for:
what a command leaves behind when it exits by itself.
"""

import os
import select
import signal
import socket
import sys
from collections.abc import Callable

from quorate.cli.locking import bystander, messages, processes
from quorate.cli.locking.inheritance import Inheritance, refusal
from quorate.cli.locking.processes import descendants, now_ms, send_signal

URGENT_GRACE_MS = 200
"""From SIGTERM to SIGKILL without notice; less than the hang-up timeout of a killed wrapper."""
SETTLE_MS = 200
"""For what ends by itself just after the command, such as a ``tee`` that reads its output."""
ENDING_SIGNALS = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP})
_SLEEP_MS_MAX = 100  # timeouts do not count the time in which the machine is suspended
_KILL_AGAIN_MS = 10


def command_line(channel: int, deadline_ms: int, grace_ms: int, *, leaves: bool) -> list[str]:
    """Starts a watchdog. Append the descriptor with the ``Inheritance``, and the command."""
    program = f"import sys; sys.path.append(sys.argv.pop(1)); import {__name__} as w; w.main()"
    root = __file__.rsplit("/", __name__.count(".") + 1)[0]
    numbers = map(str, (channel, deadline_ms, grace_ms, int(leaves)))
    return [sys.executable, "-I", "-S", "-c", program, root, *numbers]


def _fork(work: Callable[[], int]) -> int:
    """Start a child that exits with the result of ``work``, or dies with this process."""
    parent = os.getpid()
    if pid := os.fork():
        return pid
    code = 126
    try:
        processes.die_with_parent()
        if os.getppid() == parent:
            code = work()
    finally:
        os._exit(code)


class _Watchdog:
    """Watches one command until it and its descendants have ended."""

    def __init__(self, channel: int, deadline_ms: int, grace_ms: int, *, leaves: bool) -> None:
        self._channel = channel
        self._wrapper = socket.socket(fileno=os.dup(channel))
        self._sockets: list[int] = []  # of the last deadline
        self._deadline_ms = deadline_ms
        self._grace_ms = grace_ms
        self._leaves = leaves
        self._term_ms = deadline_ms - grace_ms
        self._is_stopping = False
        self._pid = self._bystander_pid = 0  # while they exist
        self._bystander, self._bystander_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._group = os.getpgrp()
        self._group_had_term = False
        self._outcome = messages.EXITED
        self._code = self._ended_ms = self._left_behind = 0
        self._poll = select.poll()

    def run(self, command: list[bytes], inheritance: Inheritance) -> tuple[bytes, int, int]:
        if now_ms() >= self._term_ms:
            return messages.STOPPED, 0, 0
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
        woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        processes.adopt_orphans()
        self._start(command, inheritance)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        for each in (woken, self._channel, self._bystander):
            self._poll.register(each, select.POLLIN)
        while self._reap():
            events = dict(self._poll.poll(min(self._enforce(), _SLEEP_MS_MAX)))
            if woken in events:
                os.read(woken, 4096)
            for channel in (self._channel, self._bystander.fileno()):
                if channel in events:
                    self._receive(channel)
        return self._outcome, self._code, self._left_behind

    def _start(self, command: list[bytes], inheritance: Inheritance) -> None:
        """The command waits until the bystander exists, and this process has left the group."""
        gate, opener = os.pipe()

        def execute() -> int:
            os.close(opener)
            os.read(gate, 1)
            message, code = refusal(os.fsdecode(command[0]), inheritance.execute(command))
            os.write(2, os.fsencode(f"quorate: {message}\n"))
            return code

        def observe() -> int:
            for each in (opener, self._channel, self._wrapper.detach(), self._bystander.detach()):
                os.close(each)
            return bystander.serve(self._bystander_end.fileno(), command)

        self._pid = _fork(execute)
        self._bystander_pid = _fork(observe)
        os.setsid()
        os.close(opener)
        self._bystander_end.close()
        self._bystander.setblocking(False)

    def _reap(self) -> bool:
        """Collect the children that have ended; return whether any remain to be watched."""
        try:
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                code = os.waitstatus_to_exitcode(ended[1])
                if ended[0] == self._bystander_pid:
                    self._bystander_pid, self._group_had_term = 0, code == 1
                elif ended[0] == self._pid:
                    self._pid, self._code, self._ended_ms = 0, code, now_ms()
                    self._bystander.shutdown(socket.SHUT_WR)
                    self._wake_bystander()
        except ChildProcessError:
            return False
        # The children of a shell that a signal has ended are its work, not its daemons.
        may_leave = self._leaves and self._code >= 0 and not self._is_stopping
        return bool(self._pid or self._bystander_pid or not may_leave)

    def _enforce(self) -> int:
        """Send the signals that are due; return the milliseconds until the next one."""
        if not self._is_stopping:
            self._term_ms = max(self._term_ms, self._deadline_ms - self._grace_ms)
            calm_ms = min(self._term_ms, self._deadline_ms - URGENT_GRACE_MS // 2) - now_ms()
            if not (self._pid or self._bystander_pid):
                calm_ms = min(calm_ms, self._ended_ms + SETTLE_MS - now_ms())
            if calm_ms > 0:
                return calm_ms
            self._stop(self._grace_ms)
        if (left_ms := self._deadline_ms - now_ms()) > 0:
            return left_ms
        send_signal(descendants(), signal.SIGKILL)
        return _KILL_AGAIN_MS  # one of them may have forked meanwhile

    def _stop(self, grace_ms: int) -> None:
        self._deadline_ms = min(self._deadline_ms, now_ms() + grace_ms)
        if self._is_stopping:
            return
        self._is_stopping = True
        pids = descendants([self._bystander_pid])
        if self._pid:
            self._outcome = messages.STOPPED
        else:
            self._left_behind = sum(processes.state(pid) != b"Z" for pid in pids)
        if self._group_had_term:  # many programs skip their clean-up at a second one
            pids = [pid for pid in pids if processes.group(pid) != self._group]
        send_signal(pids, signal.SIGTERM)

    def _receive(self, channel: int) -> None:
        if channel == self._channel:
            message, sockets = messages.receive_with_sockets(self._wrapper)
        else:
            message, sockets = messages.receive(channel), []
        if message is None:
            self._poll.unregister(channel)
            if channel == self._channel:
                self._keep([])  # so that the node sees the wrapper hang up
                self._stop(min(self._grace_ms, URGENT_GRACE_MS))
            return
        kind, value, sender, _ = message
        if kind == messages.DEADLINE:
            self._deadline_ms = min(self._deadline_ms, value) if self._is_stopping else value
            self._keep(sockets)
        elif kind == messages.SIGNAL and messages.send(self._bystander.fileno(), *message):
            self._wake_bystander()
        elif self._pid:
            self._pass_on(value, sender, was_shared=kind == messages.SHARED)

    def _keep(self, sockets: list[int]) -> None:
        for each in self._sockets:
            os.close(each)
        self._sockets = sockets

    def _wake_bystander(self) -> None:
        """SIGSTOP for the group stops it too."""
        if self._bystander_pid:
            send_signal([self._bystander_pid], signal.SIGCONT)

    def _pass_on(self, number: int, sender: int, *, was_shared: bool) -> None:
        # A command that has left the group gets only what is sent to all processes, as we do.
        was_for_all = processes.take_signal(number, sender)
        if not (was_shared and (was_for_all or processes.group(self._pid) == self._group)):
            send_signal([self._pid], number)
        if number in ENDING_SIGNALS and not self._is_stopping and now_ms() < self._term_ms:
            stopped = [pid for pid in descendants() if processes.state(pid) == b"T"]
            send_signal(stopped, signal.SIGCONT)  # or the signal stays pending, and the lock held


def main() -> None:
    """Watch the command that ``command_line`` names, and report its end."""
    channel, deadline_ms, grace_ms, leaves, pipe = map(int, sys.argv[1:6])
    os.set_inheritable(channel, False)
    with open(pipe, "rb") as file:  # noqa: PTH123 - a descriptor
        inheritance = Inheritance.decode(file.read())
    if inheritance is not None:
        while os.open(os.devnull, os.O_RDWR) < 2:
            pass
        watchdog = _Watchdog(channel, deadline_ms, grace_ms, leaves=bool(leaves))
        messages.send(channel, *watchdog.run(list(map(os.fsencode, sys.argv[6:])), inheritance))
