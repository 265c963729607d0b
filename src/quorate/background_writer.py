"""Writes output from a thread, so that a reader who stalls costs lines and no time."""

import threading
from collections.abc import Callable
from typing import AnyStr, Final

QUEUED_SIZE_MAX: Final = 8 << 20


class BackgroundWriter[AnyStr: (bytes, str)]:
    """A queue of at most ``pieces_max`` pieces, and the thread that passes them to ``write``."""

    def __init__(self, write: Callable[[list[AnyStr]], None], pieces_max: int) -> None:
        self._write: Callable[[list[AnyStr]], None] = write
        self._queued: list[AnyStr] = []
        self._pieces_max, self._size, self._changed = pieces_max, 0, threading.Condition()
        self._is_writing = self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="quorate-log", daemon=True)
        self._thread.start()

    def put(self, piece: AnyStr) -> bool:
        """Queue a piece; return False if it does not fit."""
        with self._changed:
            is_full = len(self._queued) >= self._pieces_max or self._size >= QUEUED_SIZE_MAX
            if is_full or self._is_closed:
                return False
            self._queued.append(piece)
            self._size += len(piece)
            self._changed.notify_all()
            return True

    def flush(self, seconds: float) -> bool:
        """Wait at most so long until all is written; return whether it is."""
        with self._changed:
            return self._changed.wait_for(lambda: not (self._queued or self._is_writing), seconds)

    def close(self, seconds: float) -> None:
        """End the thread after what is queued, and wait at most so long for that."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        self._thread.join(seconds)

    def _run(self) -> None:
        while pieces := self._take():
            self._write(pieces)

    def _take(self) -> list[AnyStr]:
        with self._changed:
            self._is_writing = False
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._queued or self._is_closed)
            pieces, self._queued, self._size = self._queued, [], 0
            self._is_writing = bool(pieces)
            return pieces
