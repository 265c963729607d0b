"""The snapshot thread: snapshot I/O, kept apart so that it never delays a WAL fsync.

It also reads old entries from the WAL for lagging members.

The loop serialises the state a slice at a time, applying entries in between; the thread compresses
and writes the result:

    loop:   next(chunks), pause, next(chunks), pause, ...  ->  thread: writer.write, ..., finish

The thread gets large chunks: it takes the GIL a few times for each, and if it is descheduled while
holding it, the loop waits. After each slice, serialisation pauses three times as long as the slice
took, so it uses at most a quarter of the loop's time and slows down when CPU is short. While this
node writes to its log, the share is an eighth; compression slows down with it.

Invariants:
    * at most one local snapshot is in progress, with at most two chunks in memory
    * the state machine's iterator is only advanced on the loop
    * a failed write stops the node, as for the WAL; a full disk only abandons the snapshot
    * corruption found while reading stops neither the thread nor, by itself, the node
"""

import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from time import monotonic
from typing import Any, Protocol

from quorate.consensus.engine import LogRead, ReadLog, ReadSnapshot, SnapshotRead, SnapshotSaved
from quorate.errors import CorruptData, DiskFull
from quorate.events import SNAPSHOT_GIVEN_UP, SNAPSHOT_STARTED, SNAPSHOT_TAKEN
from quorate.node.admin.measures import Measures
from quorate.node.disk.log_thread import Post
from quorate.replication.controls import SnapshotFailed
from quorate.replication.turn import SnapshotJob
from quorate.service.server import CoordinationServer
from quorate.storage.snapshot import SnapshotWriter
from quorate.storage.store import Store

CHUNK_BYTES = 512 << 10
REST_FACTOR = 3.0
BUSY_REST_FACTOR = 7.0
REST_SECONDS_MAX = 0.25
_NICENESS = 10


class Later(Protocol):
    """Run a function on the loop after a while."""

    def __call__(self, delay: float, callback: Callable[..., object], /, *args: Any) -> object:
        """``loop.call_later``."""


class SnapshotThread:
    """Writes our own snapshots and reads chunks of them for other nodes.

    Args:
        store: begins and reads snapshot files.
        post: ``loop.call_soon_threadsafe``.
        server: notified on the loop of finished writes and reads.
        wake: schedules a turn.
        failed: called on the loop with what went wrong; the thread has ended.
        corrupted: called on the loop with damage of a snapshot that another node wants.
        later: ``loop.call_later``.
        measures: where durations are counted.
    """

    def __init__(
        self,
        store: Store,
        post: Post,
        server: CoordinationServer,
        wake: Callable[[], None],
        failed: Callable[[BaseException], None],
        corrupted: Callable[[CorruptData], None],
        later: Later,
        measures: Measures | None = None,
    ) -> None:
        self._measures = measures or Measures()
        self._started_seconds = 0.0
        self._writes = 0  # to the log, as of the last slice
        self._store = store
        self._post = post
        self._server = server
        self._wake = wake
        self._failed = failed
        self._corrupted = corrupted
        self._later = later
        self._job: SnapshotJob | None = None
        self._gathered: list[bytes] = []
        self._gathered_bytes = 0
        self._is_walking = False  # the next slice is scheduled
        self._is_walked = False
        self._is_writing = False
        self._writer: SnapshotWriter | None = None  # touched in the thread only
        self._queue: SimpleQueue[tuple[Callable[..., None], tuple[Any, ...]] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="quorate-snapshots", daemon=True)

    @property
    def is_saving(self) -> bool:
        """Whether a snapshot of our own is in progress."""
        return self._job is not None

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self, timeout_seconds: float) -> bool:
        """Give up a snapshot in progress and end the thread; False when it did not end."""
        self.cancel()
        self._queue.put(None)
        self._thread.join(timeout_seconds)
        return not self._thread.is_alive()

    def save(self, job: SnapshotJob) -> None:
        """Begin to write this snapshot; one that is in progress is given up."""
        self.cancel()
        self._job = job
        self._is_walking = self._is_walked = False
        self._is_writing = True
        self._started_seconds = monotonic()
        SNAPSHOT_STARTED.log(index=job.meta.index)
        self._queue.put((self._begin, (job,)))

    def cancel(self) -> None:
        """Give up the snapshot in progress, for instance because a newer one was installed."""
        job, self._job = self._job, None
        if job is None:
            return
        self._gathered, self._gathered_bytes = [], 0
        close = getattr(job.chunks, "close", None)
        if close is not None:
            close()
        self._queue.put((self._abandon, ()))

    def read(self, request: ReadSnapshot) -> None:
        """Read one chunk for another node."""
        self._queue.put((self._read_chunk, (request,)))

    def read_log(self, request: ReadLog) -> None:
        """Read entries back from the log for another node."""
        self._queue.put((self._read_entries, (request,)))

    # ---- on the loop ---------------------------------------------------------------------------

    def _walk(self, job: SnapshotJob) -> None:
        if self._job is not job:
            return  # cancelled meanwhile
        self._is_walking = False
        begin = monotonic()
        chunk = next(job.chunks, None)
        writes, self._writes = self._writes, self._measures.disk_write.count
        factor = REST_FACTOR if writes == self._writes else BUSY_REST_FACTOR
        rest = min(REST_SECONDS_MAX, factor * (monotonic() - begin))
        if chunk is None:
            self._is_walked = True
        else:
            self._gathered.append(chunk)
            self._gathered_bytes += len(chunk)
        self._go_on(job, rest)

    def _written(self, job: SnapshotJob) -> None:
        if self._job is job:
            self._is_writing = False
            self._go_on(job, 0.0)

    def _go_on(self, job: SnapshotJob, rest_seconds: float) -> None:
        """Queue the gathered data if there is enough; otherwise schedule the next slice."""
        is_enough = self._is_walked or self._gathered_bytes >= CHUNK_BYTES
        if is_enough and not self._is_writing:
            chunks, self._gathered, self._gathered_bytes = self._gathered, [], 0
            self._is_writing, is_enough = True, False
            self._queue.put((self._write, (job, chunks, self._is_walked)))
        if not is_enough and not self._is_walking and not self._is_walked:
            self._is_walking = True
            self._later(rest_seconds, self._walk, job)

    def _report(self, job: SnapshotJob, size_bytes: int) -> None:
        # A snapshot cancelled just now is still valid, but the server has moved past it.
        if self._job is job:
            self._job = None
            seconds = monotonic() - self._started_seconds
            self._measures.snapshot_write.observe(seconds)
            SNAPSHOT_TAKEN.log(
                index=job.meta.index, size_bytes=size_bytes, milliseconds=round(seconds * 1000)
            )
            self._server.control(SnapshotSaved(job.meta, size_bytes))
            self._wake()

    def _does_not_fit(self, job: SnapshotJob, error: DiskFull) -> None:
        if self._job is not job:
            return  # cancelled meanwhile
        self.cancel()
        self._measures.snapshots_given_up += 1
        SNAPSHOT_GIVEN_UP.log(index=job.meta.index, reason=error)
        self._server.control(SnapshotFailed())
        self._wake()

    def _was_read(self, answer: SnapshotRead | LogRead) -> None:
        self._server.control(answer)
        self._wake()

    # ---- in the thread -------------------------------------------------------------------------

    def _run(self) -> None:
        _lower_priority()
        while True:
            work = self._queue.get()
            if work is None:
                return
            function, args = work
            try:
                function(*args)
            except BaseException as error:
                self._post_safely(self._failed, error)
                return

    def _begin(self, job: SnapshotJob) -> None:
        assert self._writer is None
        try:
            self._writer = self._store.begin_snapshot(job.meta)
        except DiskFull as error:
            self._post_safely(self._does_not_fit, job, error)
        else:
            self._post_safely(self._written, job)

    def _write(self, job: SnapshotJob, chunks: list[bytes], is_last: bool) -> None:
        writer = self._writer
        if writer is None:
            return  # cancelled meanwhile
        try:
            writer.write(b"".join(chunks))
            size_bytes = writer.finish() if is_last else 0
        except DiskFull as error:
            self._abandon()
            self._post_safely(self._does_not_fit, job, error)
            return
        if is_last:
            self._writer = None
            self._post_safely(self._report, job, size_bytes)
        else:
            self._post_safely(self._written, job)

    def _abandon(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.abandon()

    def _read_chunk(self, request: ReadSnapshot) -> None:
        meta, offset = request.meta, request.offset
        try:
            chunk = self._store.read_snapshot(meta, offset, request.size_bytes)
        except CorruptData as damage:
            self._post_safely(self._corrupted, damage)
            return
        self._post_safely(self._was_read, SnapshotRead(request.peer, meta, offset, *chunk))

    def _read_entries(self, request: ReadLog) -> None:
        peer, first, last, size_bytes = request
        entries = self._store.read_log(first, last, size_bytes)
        self._post_safely(self._was_read, LogRead(peer, first, entries))

    def _post_safely(self, function: Callable[..., object], *args: object) -> None:
        try:
            self._post(function, *args)
        except RuntimeError:
            return  # the loop is closed


def _lower_priority() -> None:
    """Lower this thread's priority, so that compression does not slow down clients.

    Three nodes on two cores, during snapshots of a million znodes: 925 and 1,020 writes/s, against
    823 and 849 at normal priority.
    """
    if sys.platform == "linux":  # elsewhere a thread has no priority of its own
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _NICENESS)
