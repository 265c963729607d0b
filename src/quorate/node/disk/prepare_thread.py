"""A thread that prepares the log's next file before the log needs it.

A write into a growing file waits for zeros and for the file system's journal, and so for whatever
else is written to that disk, such as a snapshot.

Invariant: the log does not depend on this thread; without a prepared file it creates one itself.
"""

import threading
from collections.abc import Callable, Iterator

from quorate.errors import DiskFailed

CHECK_SECONDS = 0.25
PAUSE_SECONDS = 0.01
"""After each chunk, which leaves the disk to commits most of the time."""
RETRY_SECONDS = 60.0


class PrepareThread:
    """Calls ``prepare`` (``Store.prepare_log``) periodically, and paces its chunks."""

    def __init__(self, prepare: Callable[[], Iterator[None]]) -> None:
        self._prepare = prepare
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="quorate-prepare", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """End the thread at its next pause."""
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join(1.0)

    def _run(self) -> None:
        while not self._stopped.wait(CHECK_SECONDS):
            try:
                for _ in self._prepare():
                    if self._stopped.wait(PAUSE_SECONDS):
                        return
            except DiskFailed:  # the file held no data; the log reports a bad disk itself
                self._stopped.wait(RETRY_SECONDS)
