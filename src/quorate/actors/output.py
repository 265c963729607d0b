"""Keeps a stalled reader of standard output or error from stopping a worker's event loop."""

import atexit
import io
import logging
import os
import select
import sys
import time
from contextlib import suppress
from typing import Any, Final

from quorate.background_writer import BackgroundWriter

WRITES_MAX: Final = 100_000
WAIT_SECONDS: Final = 0.02
"""A write waits this long for a reader that keeps up, so that a crash loses no line."""
STALL_SECONDS: Final = 1.0
"""After that has failed, no write waits for this long."""
EXIT_SECONDS: Final = 0.5


class _Outlet(io.RawIOBase):
    """Writes to a descriptor, not to its stream, whose lock a stalled thread would keep at exit."""

    def __init__(self, descriptor: int) -> None:
        self.name, self._pid = descriptor, os.getpid()
        self._dropped = self._reported = 0
        self._waits_from = 0.0
        self._writer = BackgroundWriter(self._write_all, WRITES_MAX)

    def fileno(self) -> int:
        return self.name

    def isatty(self) -> bool:
        return os.isatty(self.name)

    def writable(self) -> bool:
        return True

    def write(self, data: Any, /) -> int:
        piece = bytes(data)
        if self._pid != os.getpid():  # a forked child lacks the thread
            self._write(piece)
            return len(piece)
        keeps_up = time.monotonic() >= self._waits_from and self._writer.flush(0)
        if not self._writer.put(piece):
            self._dropped += piece.count(b"\n")
        elif keeps_up and not self._writer.flush(WAIT_SECONDS):
            self._waits_from = time.monotonic() + STALL_SECONDS
        return len(piece)

    def drain(self) -> None:
        if self._pid == os.getpid():
            self._writer.flush(EXIT_SECONDS)

    def _write_all(self, pieces: list[bytes]) -> None:
        if count := self._dropped - self._reported:
            self._reported += count
            pieces.append(b"quorate: %d lines were dropped, because nobody read them\n" % count)
        self._write(b"".join(pieces))

    def _write(self, data: bytes) -> None:
        rest = memoryview(data)
        with suppress(OSError):  # the reader is gone
            while rest:
                try:
                    rest = rest[os.write(self.name, rest) :]
                except BlockingIOError:
                    select.select([], [self.name], [])


_OUTLETS: Final[dict[tuple[int, int], _Outlet]] = {}


def _outlet_of(stream: Any) -> _Outlet:
    if (key := (os.getpid(), stream.fileno())) not in _OUTLETS:
        _OUTLETS[key] = _Outlet(stream.fileno())
    return _OUTLETS[key]


def unblock_streams() -> None:
    """Replace ``sys.stdout`` and ``sys.stderr``, in a process that is nothing but a worker."""
    for name in ("stdout", "stderr"):
        if (old := getattr(sys, name)) is not None and old is getattr(sys, f"__{name}__"):
            outlet: Any = _outlet_of(old)
            new = io.TextIOWrapper(outlet, old.encoding, old.errors, line_buffering=True)
            setattr(sys, name, new)


def print_if_unhandled(record: logging.LogRecord) -> bool:
    """A logger's filter: prints what Python's handler of last resort would, without blocking."""
    last, stream = logging.lastResort, sys.__stderr__
    if last is None or getattr(last, "stream", None) is not stream or stream is None:
        return True
    if logging.getLogger(record.name).hasHandlers() or record.levelno < last.level or stream.closed:
        return True
    _outlet_of(stream).write(f"{last.format(record)}\n".encode(stream.encoding, "backslashreplace"))
    return False


@atexit.register
def drain_streams() -> None:
    """Give the readers a last moment, before the process exits."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(ValueError):  # it is closed
            if isinstance(getattr(stream, "buffer", None), _Outlet):
                stream.flush()
    for outlet in list(_OUTLETS.values()):
        outlet.drain()
