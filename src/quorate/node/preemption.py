"""Stops the event loop from preempting other processes while many clients keep it busy.

Linux lets a thread that wakes up preempt the one that runs on its core. Where a node shares cores
with its clients or other nodes, every few requests then cost a context switch and a turn. Under
``SCHED_BATCH`` the loop waits for the end of the other's time slice, and finds more requests. Its
share of CPU is the same, and an idle core still runs it at once. Few clients gain nothing by
waiting, so they get the normal policy. Beside processes that keep all cores busy, waiting can cost
writers a fifth of their throughput (docs/operations/cores.md); ``--batch-scheduling off`` is for
that case.

Invariant: a policy that the operator chose is never changed.
"""

import os

BUSY_CHUNKS = 1_500
"""Chunks from changing clients between two checks (0.1 s) at which the loop stops preempting."""
CALM_CHUNKS = BUSY_CHUNKS // 2


class Preemption:
    """Switches the scheduling policy of the calling thread."""

    def __init__(self, *, is_allowed: bool = True) -> None:
        self._is_allowed = is_allowed and hasattr(os, "SCHED_BATCH")
        self._is_batch = False
        self._chunks = 0

    def check(self, chunks: int) -> None:
        """Adapt to ``ClientListener.sender_changes``."""
        recent, self._chunks = chunks - self._chunks, chunks
        is_busy = recent >= (CALM_CHUNKS if self._is_batch else BUSY_CHUNKS)
        if not self._is_allowed or is_busy == self._is_batch:
            return
        old, new = (os.SCHED_OTHER, os.SCHED_BATCH) if is_busy else (os.SCHED_BATCH, os.SCHED_OTHER)
        try:
            if os.sched_getscheduler(0) == old:
                os.sched_setscheduler(0, new, os.sched_param(0))
                self._is_batch = is_busy
        except OSError:  # a sandbox refuses the call
            self._is_allowed = False
