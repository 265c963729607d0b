"""A calling thread's I/O on a lent connection (``lane.py``), in steps that can be taken over.

A *step* takes a permit, calls one C function and stores its result, all without running a bytecode.
So no signal handler comes in between, whereas ``data = sock.recv(n)`` loses the bytes if a handler
raises before the assignment. The client's thread ends the caller's I/O by taking all permits, and
learns from the recorded steps how far it got.

The ``read`` and ``write`` of ``_ssl`` are an exception: they run pending handlers themselves, after
OpenSSL has returned. Their result may then be late or lost, so nothing depends on it:

    * ``write`` encrypts everything and leaves it in the outgoing buffer, or else leaves nothing
      there, as while a half of a session ticket has arrived.
    * ``read`` fills a buffer that the step has recorded. It first gets one byte of a record, in
      place of a byte with which no frame begins. It then gets the rest, whose size OpenSSL has told
      by then. So a caller leaves a frame that spans records (16 KiB) to the client's thread.

Invariants:
    * the steps account for every byte that a caller has written, read, encrypted or decrypted
    * once ``Steps.stop`` has returned a step, no system call and no code of OpenSSL runs for it
"""

import io
import ssl
import sys
import time
from collections.abc import Callable
from itertools import compress, starmap
from types import BuiltinFunctionType
from typing import Any, Final, NamedTuple, TypeAlias

from quorate.transports.reading import READ_BYTES

Step: TypeAlias = tuple[Callable[..., Any], tuple[Any, ...], list[Any]]
"""A function, its arguments, and a list that gets its result."""

_PERMITS: Final = (True,) * 32
_ATTEMPTS_MAX: Final = 5_000
_QUICK_ATTEMPTS: Final = 10
_NO_FRAME: Final = b"\xff"  # it would have a negative length


class Steps:
    """The I/O of one round trip.

    Attributes:
        error: why the connection has failed.
    """

    __slots__ = ("_permits", "_steps", "error")

    def __init__(self) -> None:
        self._permits = iter(_PERMITS)
        self._steps: list[Step] = []
        self.error: OSError | None = None

    def run(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Call a C function; return None without a permit or on failure, False if TLS must wait."""
        result: list[Any] = []
        self._steps.append((function, arguments, result))
        try:
            # ``starmap`` allocates nothing between the permit and the call, so no finalizer runs.
            result.extend(starmap(function, compress((arguments,), self._permits)))
        except OSError as error:
            if error.__traceback__ and error.__traceback__.tb_next:
                raise  # it comes from a Python frame, so from a signal handler
            if isinstance(error, ssl.SSLWantReadError):
                result.append(False)
            elif not isinstance(error, ssl.SSLZeroReturnError):  # the next read reports it again
                self.error = error
        return result[0] if result else None

    def stop(self) -> list[Step]:
        """Forbid further steps, and return those that have had a permit."""
        count = len(_PERMITS) - len(list(self._permits))
        steps = self._steps[:count]
        for attempt in range(_ATTEMPTS_MAX):  # a deadline could pass while the process is paused
            if not steps or steps[-1][2] or self.error is not None:
                return steps
            if attempt >= _QUICK_ATTEMPTS and not self._is_running():
                return steps
            time.sleep(0.001 if attempt >= _QUICK_ATTEMPTS else 0)  # the step has released the GIL
        self.error = OSError("a caller's system call does not return")
        return steps[:-1]

    def _is_running(self) -> bool:
        """Whether a thread is in ``run``, and not in a signal handler that has interrupted it."""
        return any(
            frame.f_code is Steps.run.__code__ and frame.f_locals.get("self") is self
            for frame in sys._current_frames().values()  # noqa: SLF001
        )


class Progress(NamedTuple):
    """How far a caller's I/O got.

    Attributes:
        written: the start of the request, which must not be written again.
        unsent: its encrypted bytes that the socket has not taken.
        decrypted: the start of the replies.
        chunks: what was read from the socket after that; an empty one is the end of the stream.
        error: why the connection has failed.
    """

    written: bytes
    unsent: bytes
    decrypted: bytes
    chunks: list[bytes]
    error: OSError | None

    @property
    def is_sent(self) -> bool:
        """Whether it is too late to hold the request back."""
        return bool(self.written) or self.error is not None


class Wire:
    """A non-blocking socket without TLS."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        file = io.FileIO(descriptor, "r+", closefd=False)  # gevent's sockets are Python code
        self._write, self._read = file.write, file.read

    def send(self, steps: Steps, data: bytes) -> bool:
        """Write once; return whether the socket has taken everything."""
        written: int | None = steps.run(self._write, data)
        return written == len(data)

    def receive(self, steps: Steps) -> bytes | None:
        """Read once, and return the new bytes; None if the client's thread must go on."""
        return steps.run(self._read, READ_BYTES) or None

    def take_over(self, steps: Steps) -> Progress:
        """In the client's thread, stop a caller's I/O."""
        return self._progress(steps.stop(), steps.error)

    def _progress(self, steps: list[Step], error: OSError | None) -> Progress:
        written, chunks = b"", []
        for function, arguments, result in steps:
            if function in (self._write, self._read) and not result:
                error = error or OSError("a caller's system call has failed")
            elif function is self._write:
                written = arguments[0][: result[0] or 0]
            elif function is self._read and result[0] is not None:
                chunks.append(result[0])
        return Progress(written, b"", b"", chunks, error)


class TlsWire(Wire):
    """A non-blocking socket with TLS on buffers in memory."""

    def __init__(
        self, descriptor: int, tls: Any, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO
    ) -> None:
        super().__init__(descriptor)
        inner = tls._sslobj  # noqa: SLF001 - the methods of ``SSLObject`` are Python code
        self._encrypt, self._decrypt, self._count = inner.write, inner.read, inner.pending
        self._drain, self._feed = outgoing.read, incoming.write
        self._incoming, self._outgoing = incoming, outgoing

    @staticmethod
    def suits(tls: ssl.SSLObject) -> bool:
        """Whether the program's context has added no code to I/O, and there is no renegotiation.

        In one, a write that encrypts nothing could fill the outgoing buffer all the same.
        """
        methods = [getattr(each, "__func__", None) for each in (tls.read, tls.write)]
        inner_read = getattr(getattr(tls, "_sslobj", None), "read", None)
        return (
            tls.version() == "TLSv1.3"
            and methods == [ssl.SSLObject.read, ssl.SSLObject.write]
            and isinstance(inner_read, BuiltinFunctionType)
            and getattr(tls.context, "_msg_callback", None) is None
        )

    def send(self, steps: Steps, data: bytes) -> bool:
        if not (steps.run(self._encrypt, data) and (records := steps.run(self._drain))):
            return False
        written: int | None = steps.run(self._write, records)
        return written == len(records)

    def receive(self, steps: Steps) -> bytes | None:
        chunk = steps.run(self._read, READ_BYTES)
        unread, data, end = chunk and steps.run(self._feed, chunk), b"", 0
        while unread:
            first = bytearray(_NO_FRAME)
            count = steps.run(self._decrypt, 1, first)
            if count is False:  # a part of a record, a session ticket or a key update
                return data
            if not (count and (count := steps.run(self._count))):
                break
            rest = bytearray(count)
            if not steps.run(self._decrypt, count, rest):
                break
            data += first + rest
            while end < len(data):
                end += 4 + int.from_bytes(data[end : end + 4])
            if end > len(data):
                break
            if (unread := steps.run(getattr, self._incoming, "pending")) == 0:
                return data
        return None

    def _progress(self, steps: list[Step], error: OSError | None) -> Progress:
        sent, _, _, chunks, error = super()._progress(steps, error)
        written = records = decrypted = b""
        former = None
        for function, arguments, result in steps:
            if function is self._encrypt:
                is_encrypted = result[0] if result else self._outgoing.pending
                written = arguments[0] if is_encrypted else b""
            elif function is self._drain:
                records = b"".join(result)
            elif function is self._feed:
                del chunks[0]
            elif function is self._decrypt and (
                former is self._count or any(result) or arguments[1] != _NO_FRAME
            ):
                decrypted += arguments[1]
            former = function
        return Progress(written, records[len(sent) :], decrypted, chunks, error)
