"""Starts a command with the environment and the signal settings that ``quorate`` was given.

Python changes both when it starts: without a locale it sets ``LC_CTYPE``, and ``os.environ`` drops
repeated and malformed entries. It also ignores SIGPIPE and SIGXFSZ without recording how it found
them, so the command gets the default for these two.
"""

import ctypes
import errno
import os
import signal
from collections.abc import Iterable
from typing import NamedTuple

from quorate.cli.locking.processes import LIBC

SETTABLE = frozenset(signal.valid_signals()) - {signal.SIGKILL, signal.SIGSTOP}
_END = b"\0."


class Inheritance(NamedTuple):
    """What a process gets from its parent, as far as Python or ``quorate`` changes it."""

    environment: tuple[bytes, ...]
    ignored: frozenset[int]
    blocked: frozenset[int]

    @classmethod
    def own(cls) -> Inheritance:
        """That of this process. Call it before any signal is handled or blocked."""
        try:
            with open("/proc/self/environ", "rb") as file:  # noqa: PTH123 - pathlib is slow to import
                environment = file.read().split(b"\0")[:-1]
        except PermissionError:  # the interpreter has file capabilities
            environment = [b"=".join(each) for each in os.environb.items()]
        ignored = {each for each in SETTABLE if signal.getsignal(each) is signal.SIG_IGN}
        return cls(
            tuple(environment),
            frozenset(ignored - {signal.SIGPIPE, signal.SIGXFSZ}),
            frozenset(signal.pthread_sigmask(signal.SIG_BLOCK, ())),
        )

    def with_variable(self, name: str, value: int) -> Inheritance:
        """The same, with this variable added or replaced."""
        prefix = os.fsencode(name) + b"="
        others = [each for each in self.environment if not each.startswith(prefix)]
        return self._replace(environment=(*others, prefix + b"%d" % value))

    def encode(self) -> bytes:
        """For a pipe; arguments would show the environment to every user."""
        return b"\0".join([bytes(self.ignored), bytes(self.blocked), *self.environment]) + _END

    @classmethod
    def decode(cls, data: bytes) -> Inheritance | None:
        """The reverse of ``encode``; None if the writer died before the end."""
        if not data.endswith(_END):
            return None
        ignored, blocked, *environment = data.removesuffix(_END).split(b"\0")
        return cls(tuple(environment), frozenset(ignored), frozenset(blocked))

    def execute(self, command: list[bytes]) -> int:
        """Become the command, or return ``errno``.

        The C library searches ``PATH`` and gives a script without ``#!`` to the shell, as it does
        for ``flock``.
        """
        for number in SETTABLE:
            # Setting SIG_IGN or SIG_DFL may discard a pending signal, so only where it differs.
            wanted = signal.SIG_IGN if number in self.ignored else signal.SIG_DFL
            if signal.getsignal(number) is not wanted:
                signal.signal(number, wanted)
        signal.pthread_sigmask(signal.SIG_SETMASK, self.blocked)
        LIBC.execvpe(command[0], _array(command), _array(self.environment))
        return ctypes.get_errno()


def refusal(program: str, number: int) -> tuple[str, int]:
    """The message for a program that cannot be run, and the exit code that a shell would give."""
    reason = {errno.ENOENT: "not found", errno.EACCES: "not executable"}.get(number)
    hint = "; for a shell line, use -c" if " " in program else ""
    code = 127 if number == errno.ENOENT else 126
    return f"cannot run {program!r}: {reason or os.strerror(number)}{hint}", code


def _array(words: Iterable[bytes]) -> ctypes.Array[ctypes.c_char_p]:
    items = [*words, None]
    return (ctypes.c_char_p * len(items))(*items)
