"""The WAL writer thread, with an inline fast path for small writes.

    loop --submit(step)--> SimpleQueue --> thread: store.persist(everything queued), one fsync
    loop <--durable(sequence)-- call_soon_threadsafe <--

While one write is in flight the next batch gathers in the queue; an idle node writes at once. A
batch costs one queue put, one fsync and one wake-up of the loop. ``try_persist_now`` avoids both
thread switches for a small write to an idle, fast disk. A *chore* is other work on the log's
files, such as the closing group of an idle log; the thread does it between two writes.

Invariants:
    * steps are persisted in submission order; a step that does not fit on the disk blocks all later
      ones, except for the newest hard state (``storage/space.py``)
    * ``durable(n)`` is called on the loop, after the fsync that covers step n, in order
    * after a failure nothing is ever written again: the kernel may have dropped the pages that it
      could not write, so a second fsync would lie (Rebello et al., ATC 2020)
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from queue import Empty, SimpleQueue
from typing import Any, Final, Protocol

from quorate.consensus.entry import Persist
from quorate.node.disk.latency_watch import DiskWatch
from quorate.storage.space import next_write
from quorate.storage.wal import SEAL_AFTER_MS

monotonic: Final = time.monotonic

NOW_BYTES_MAX: Final = 4 << 10
"""Largest inline write, about twenty requests. With more, the loop has other work to overlap."""

SPACE_RETRY_SECONDS: Final = 0.1
"""Retry interval for steps that do not fit on the disk."""

SLOW_SECONDS: Final = 0.025
"""A quarter of the default heartbeat. Healthy disks take 5 ms too often for a lower limit."""

COOLDOWN_SECONDS: Final = 1.0
"""How long inline writes stay disabled after a slow one."""


class Post(Protocol):
    """Run a function on the event loop, from any thread."""

    def __call__(self, function: Callable[..., object], /, *args: Any) -> object:
        """``loop.call_soon_threadsafe``."""


def _size(step: Persist) -> int:
    """Estimate the bytes that a step writes; snapshots and truncations count as too large."""
    if step.chunk is not None or step.compact_to is not None or step.truncate_from is not None:
        return NOW_BYTES_MAX + 1
    size = 0
    for entry in step.entries:
        size += len(entry.payload)
    return size


def _always(_steps: Sequence[Persist]) -> bool:
    return True


def _ignore(_sequence: int) -> None:
    """Default for ``hard_state_durable``, which is only called on a full disk."""


class DiskThread:
    """Writes persistence steps to the disk, in batches.

    Args:
        persist: makes a list of steps durable; blocks; ``Store.persist``.
        post: ``loop.call_soon_threadsafe``.
        durable: called on the loop with the sequence number up to which all is durable.
        failed: called on the loop, once, with what went wrong; the thread has ended.
        has_capacity: whether the disk has space for these steps; ``Store.has_capacity``.
        is_prepared: whether they go where the log's file has space already; ``Store.is_prepared``.
            ``has_capacity`` when not given.
        hard_state_durable: called on the loop with the number of a step whose hard state is
            durable, ahead of steps that do not fit on the disk.
        watch: records the duration of each write.
        seal: writes a closing group; ``Store.seal``.
    """

    def __init__(
        self,
        persist: Callable[[list[Persist]], None],
        post: Post,
        durable: Callable[[int], None],
        failed: Callable[[BaseException], None],
        has_capacity: Callable[[Sequence[Persist]], bool] = _always,
        is_prepared: Callable[[Sequence[Persist]], bool] | None = None,
        hard_state_durable: Callable[[int], None] = _ignore,
        *,
        watch: DiskWatch,
        seal: Callable[[], object] = bool,
    ) -> None:
        self._persist = persist
        self._watch = watch
        self._has_capacity = has_capacity
        self._is_prepared = is_prepared or has_capacity
        self._post = post
        self._durable = durable
        self._failed = failed
        self._hard_state_durable = hard_state_durable
        self._queue: SimpleQueue[Persist | None] = SimpleQueue()  # None: a chore, or the end
        self._chores: deque[Callable[[], object]] = deque()
        self._chores_open = 0
        self._is_stopping = False
        self._seal = seal
        self._sealed_sequence = 0
        self._idle = (0, 0.0)  # the last step, and when that was first seen
        self._last_sequence = 0
        self._durable_sequence = 0
        self._slow_seconds = float("-inf")  # when a write on the loop's thread last took long
        self._is_broken = False
        self._is_busy = False  # broken, or a chore is open
        self._worker = threading.Thread(target=self._run, name="quorate-disk", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._worker.start()

    def submit(self, step: Persist) -> None:
        """Queue one step; returns at once."""
        if self._is_broken:  # turns go on until the loop comes to ``failed``
            return
        assert step.sequence == self._last_sequence + 1, (step.sequence, self._last_sequence)
        self._last_sequence = step.sequence
        self._queue.put(step)

    def try_persist_now(self, steps: list[Persist]) -> bool:
        """Persist small steps inline, on the loop's thread; return whether they are durable.

        A round trip to the thread costs about 0.1 ms, as much as a fast disk needs for the write.
        That pays off for a batch or a slow disk, but not for a few hundred bytes on a fast one.
        """
        if self._is_busy or self._durable_sequence != self._last_sequence or len(steps) > 1:
            return False
        now = monotonic()
        if now < self._slow_seconds + COOLDOWN_SECONDS or _size(steps[0]) > NOW_BYTES_MAX:
            return False
        try:
            if not self._is_prepared(steps):  # preallocating would write a thousand times as much
                return False
            self._watch.started_seconds = now
            self._persist(steps)
        except BaseException as error:
            self._is_broken = self._is_busy = True
            self._post_safely(self._failed, error)
            return False
        self._last_sequence = steps[-1].sequence
        self._durable_sequence = self._last_sequence
        done = monotonic()
        self._watch.record(done - now)
        if done - now > SLOW_SECONDS:
            self._slow_seconds = done
        return True

    def seal_if_idle(self) -> None:
        """Have a closing group written once the log has been idle; call often, on the loop."""
        last, now = self._last_sequence, monotonic()
        if last != self._idle[0] or last != self._durable_sequence:
            self._idle = (last, now)
        elif last != self._sealed_sequence and now - self._idle[1] >= SEAL_AFTER_MS / 1000:
            self._sealed_sequence = last
            self.do_chore(self._seal)

    def do_chore(self, chore: Callable[[], object]) -> None:
        """Run a function on the thread, ahead of steps that are not being written yet."""
        if not self._is_broken:
            self._chores_open += 1
            self._is_busy = True
            self._chores.append(chore)
            self._queue.put(None)

    def _chore_done(self, _result: object) -> None:
        self._chores_open -= 1
        self._is_busy = self._is_broken or self._chores_open > 0

    def stop(self, timeout_seconds: float) -> bool:
        """Write what is queued, end the thread and wait for it; False when it did not end.

        Steps that do not fit on the disk are dropped; they were never acknowledged.
        """
        self._is_stopping = True
        self._queue.put(None)
        self._worker.join(timeout_seconds)
        return not self._worker.is_alive()

    def _run(self) -> None:
        waiting: list[Persist] = []
        is_stuck = is_ending = False
        while not is_ending or (waiting and not is_stuck):
            is_ending = is_ending or self._gather(waiting, is_stuck=is_stuck)
            try:
                while self._chores:
                    self._watch.started_seconds = monotonic()
                    self._chores.popleft()()
                    self._watch.started_seconds = 0.0
                    self._post_safely(self._chore_done, None)
                if not waiting:
                    continue
                steps, is_ahead = next_write(waiting, self._has_capacity)
                is_stuck = not steps
                if is_stuck:
                    continue
                begin = self._watch.started_seconds = monotonic()
                self._persist(steps)
                self._watch.record(monotonic() - begin)
            except BaseException as error:
                self._post_safely(self._failed, error)
                return
            tell = self._hard_state_durable if is_ahead else self._done
            self._post_safely(tell, steps[-1].sequence)

    def _done(self, sequence: int) -> None:
        self._durable_sequence = sequence
        self._durable(sequence)

    def _gather(self, waiting: list[Persist], *, is_stuck: bool) -> bool:
        """Drain the queue into ``waiting``, blocking if idle; True if told to stop."""
        wait_seconds = None
        if waiting:
            wait_seconds = SPACE_RETRY_SECONDS if is_stuck else 0.0
        try:
            step = self._queue.get(timeout=wait_seconds)
            while step is not None:
                waiting.append(step)
                if self._queue.empty():  # cheaper than the exception
                    return False
                step = self._queue.get_nowait()
        except Empty:
            return False
        return self._is_stopping and self._queue.empty()

    def _post_safely(self, function: Callable[..., object], argument: object) -> None:
        try:
            self._post(function, argument)
        except RuntimeError:
            # The loop is closed, after a second SIGTERM.
            assert function in (
                self._done,
                self._failed,
                self._hard_state_durable,
                self._chore_done,
            )
