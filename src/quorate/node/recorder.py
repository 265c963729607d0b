"""Moves a node's records into its ring, and takes checkpoints.

Twenty times a second the event loop hands the tape to a thread that writes it. A forked child
writes each checkpoint from its copy of the memory, so the loop pauses only for the fork. A segment
holds 64 times its checkpoint's size in inputs where the ring allows, which amortises that work.

Invariant: the node never waits for its recording, and never fails because of it. After an error or
an overflow the recording pauses, and resumes with a new checkpoint.
"""

import asyncio
import gc
import os
import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any, NoReturn

from quorate import events
from quorate.forks import fork
from quorate.recording.checkpoint import Source
from quorate.recording.image import encode
from quorate.recording.ring import (
    BLOCK_HEAD_BYTES,
    FORMAT,
    Header,
    Ring,
    code_checksum,
    create,
    write_block,
)
from quorate.recording.tape import BUFFER_BYTES_MAX, END
from quorate.service.server import CoordinationServer

_FLUSH_SECONDS = 0.05
_RETRY_SECONDS_MAX = 600
_CHECKPOINT_SECONDS_MAX = 600
_SEGMENT_BYTES_MIN = 32 << 20
_SEGMENT_FACTOR = 64
_REASON_BYTES_MAX = 1000


class Recorder:
    """Records one node: call ``make_server``, ``start`` and ``stop``, in this order."""

    def __init__(self, directory: Path, size_bytes: int, cluster_id: str) -> None:
        self._directory = directory
        self._size_bytes = size_bytes
        self._cluster_id = cluster_id
        self._offset_us = time.time_ns() // 1000 - _now_us()
        self._source: Source
        self._ring: Ring
        self._timer: asyncio.TimerHandle
        self._queue: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="quorate-recorder", daemon=True)
        self._segment_bytes = self._queued_bytes = 0
        self._resume_seconds: float | None = None  # set while paused
        self._is_checkpointing = False  # set by the loop, cleared by the thread
        self._retry_seconds = 1
        # Written by the thread.
        self._child: tuple[int, int] | None = None  # its pid, and the pipe for its error
        self._written_bytes = self._checkpoint_bytes = 0
        self._failure = ""

    def make_server(self, **arguments: Any) -> CoordinationServer:
        """Build the server to record."""
        self._source = Source(**arguments)
        return self._source.server

    def start(self) -> None:
        """Take the first checkpoint.

        Raises:
            SettingsError: the directory cannot be used.
        """
        self._ring = Ring(self._directory, self._size_bytes)
        self._resume_seconds = 0.0
        self._flush()
        self._thread.start()

    def stop(self, reason: str, timeout_seconds: float) -> None:
        """Record the state digest, and write what is left."""
        self._timer.cancel()
        tape, replica = self._source.tape, self._source.server.replica
        if tape.is_on:
            with suppress(Exception):  # after a failed turn, the state may have no digest
                index, digest = replica.applied_index, replica.digest()
                tape.add(END, index, data=encode((digest, reason)))
                events.RECORDING_ENDED.log(index=index, digest=f"{digest:016x}")
        self._queue_records()
        self._queue.put(partial(self._collect_child, 0))
        self._queue.put(self._ring.close)
        self._queue.put(None)
        self._thread.join(timeout_seconds)

    # ---- on the loop ---------------------------------------------------------------------------

    def _flush(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_FLUSH_SECONDS, self._flush)
        backlog_bytes = self._queued_bytes - self._written_bytes
        if self._resume_seconds is not None:
            is_due = time.monotonic() >= self._resume_seconds and not backlog_bytes
        elif self._failure or backlog_bytes > BUFFER_BYTES_MAX or not self._source.tape.is_on:
            self._pause(self._failure or "inputs arrive faster than they can be written")
            return
        else:
            self._queue_records()
            wanted_bytes = max(_SEGMENT_BYTES_MIN, _SEGMENT_FACTOR * self._checkpoint_bytes)
            is_due = self._segment_bytes >= min(wanted_bytes, self._size_bytes // 8)
        if self._is_checkpointing:
            if self._queue.qsize() < 2:
                self._queue.put(partial(self._collect_child, os.WNOHANG))
        elif is_due and self._source.may_checkpoint:
            try:
                self._begin_segment()
            except OSError as error:
                self._pause(f"cannot fork for a checkpoint: {error}")

    def _queue_records(self) -> None:
        if records := self._source.tape.take():
            self._segment_bytes += len(records)
            self._queued_bytes += len(records)
            self._queue.put(partial(self._append, records, _now_us()))

    def _pause(self, reason: str) -> None:
        self._source.tape.switch_off()
        events.RECORDING_PAUSED.log(reason=reason, seconds=self._retry_seconds)
        self._resume_seconds = time.monotonic() + self._retry_seconds
        self._retry_seconds = min(2 * self._retry_seconds, _RETRY_SECONDS_MAX)

    def _begin_segment(self) -> None:
        server, tape, number = self._source.server, self._source.tape, self._ring.newest + 1
        header = Header(
            format=FORMAT,
            release=server.settings.replica.release,
            code=code_checksum(),
            cluster_id=self._cluster_id,
            node_id=server.node_id,
            incarnation=server.replica.incarnation,
            offset_us=self._offset_us,
            began_us=_now_us() + self._offset_us,
            continues=tape.is_on,
        )
        child = self._fork(number)
        if tape.is_on:
            self._retry_seconds = 1
        else:
            self._failure = ""  # the thread is idle
            events.RECORDING_STARTED.log(directory=self._directory)
        tape.is_on = self._is_checkpointing = True
        self._segment_bytes, self._resume_seconds = 0, None
        self._queue.put(partial(self._begin, number, header, child))

    def _fork(self, number: int) -> tuple[int, int]:
        reading, writing = os.pipe()
        try:
            pid = fork()  # the child uses no lock of another thread
            if not pid:
                self._run_child(number, writing)
        except OSError:
            os.close(reading)
            raise
        finally:
            os.close(writing)
        return pid, reading

    # ---- in the child --------------------------------------------------------------------------

    def _run_child(self, number: int, errors: int) -> NoReturn:
        try:
            gc.disable()
            # Sockets and the lock of the data directory must close when the node closes them.
            os.closerange(0, errors)
            os.closerange(errors + 1, os.sysconf("SC_OPEN_MAX"))
            for ignored in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(ignored, signal.SIG_IGN)  # a node that stops waits for this child
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(_CHECKPOINT_SECONDS_MAX)
            with suppress(OSError):  # if memory runs out, the kernel should spare the node
                Path("/proc/self/oom_score_adj").write_bytes(b"1000")
            self._write_checkpoint(number)
        except Exception as error:
            os.write(errors, (str(error) or repr(error)).encode()[:_REASON_BYTES_MAX])
        finally:
            os._exit(0)

    def _write_checkpoint(self, number: int) -> None:
        path = self._ring.path(number, "unfinished")

        def emit(chunk: bytes) -> None:
            if file.tell() + BLOCK_HEAD_BYTES + len(chunk) > self._ring.checkpoint_bytes_max:
                raise OSError("the state exceeds a quarter of the ring; raise --record-size")
            write_block(file, chunk)

        with create(path) as file:
            self._source.write_checkpoint(emit)
        path.rename(self._ring.path(number, "checkpoint"))

    # ---- in the thread -------------------------------------------------------------------------

    def _run(self) -> None:
        while (work := self._queue.get()) is not None:
            try:
                work()
            except OSError as error:
                self._failure = self._failure or str(error)

    def _begin(self, number: int, header: Header, child: tuple[int, int]) -> None:
        self._child = child
        self._ring.begin(number, header._replace(continues=header.continues and not self._failure))

    def _append(self, records: bytes, time_us: int) -> None:
        try:
            if not self._failure:  # else records before these are missing
                self._ring.append(records, time_us)
        finally:
            self._written_bytes += len(records)

    def _collect_child(self, options: int) -> None:
        if self._child is None:
            return
        ring, (pid, errors) = self._ring, self._child
        with suppress(ChildProcessError):  # a program that embeds the node has collected it
            if not os.waitpid(pid, options)[0]:
                return
        try:
            if ring.path(ring.newest, "checkpoint").exists():
                self._checkpoint_bytes = ring.add_checkpoint()
            else:
                reason = os.read(errors, _REASON_BYTES_MAX).decode(errors="replace")
                self._failure = f"no checkpoint: {reason or 'its process was killed'}"
                ring.drop_checkpoint()
        finally:
            os.close(errors)
            self._child, self._is_checkpointing = None, False


def _now_us() -> int:
    return time.monotonic_ns() // 1000
