"""What this node submits to the log: the runs of this turn, and how much is on its way.

Invariant: runs of one connection are submitted in the order in which ``Client`` expects them back.
"""

from quorate.service.batch import Run, encode_frames_head, encode_run
from quorate.service.limits.fair_queue import FairQueue


class Submissions:
    """Collects runs into one payload per turn.

    Attributes:
        parts: head and frames of each run of this turn.
        queue: runs that wait for capacity in the log.
        in_log_bytes: size of the frames that are not applied yet, including queued ones.
        in_log_runs: number of those runs.
    """

    def __init__(self, overload_bytes: int) -> None:
        self.parts: list[tuple[bytes, bytes]] = []
        self.queue = FairQueue(overload_bytes)
        self.in_log_bytes = self.in_log_runs = 0
        self._overload_bytes = overload_bytes

    def add_run(self, run: Run) -> None:
        """Submit a run other than a client's frames."""
        self.parts.append((encode_run(run), b""))

    def add_frames(self, session_id: int, connection: int, frames: bytes) -> None:
        """Submit requests in the name of a connection."""
        size = len(frames)
        self.parts.append((encode_frames_head(session_id, connection, size), frames))
        self.in_log_bytes += size
        self.in_log_runs += 1

    def take_batch(self) -> bytes | None:
        """The next payload for the log; call until it returns None."""
        parts = self.parts
        if self.queue.is_overloaded or (parts and self.in_log_bytes > self._overload_bytes):
            return self.queue.next_batch(parts, self.in_log_bytes)
        if not parts:
            return None
        payload = b"".join([chunk for part in parts for chunk in part])
        parts.clear()
        return payload
