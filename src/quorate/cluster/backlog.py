"""Decides whether a link is reset because the engine has given up its peer as silent.

The peer takes data that arrives for a sign of life (``consensus/raft/busy.py``). So the backlog of
a leader that has stepped down would delay the next election, and that of a follower would keep a
replaced leader in office.

But the backlog itself can cause the silence, if TCP's acknowledgements wait behind it in a router.
The discarded writes are sent again (``replication/outbox.py``), and each attempt would be cut
short. So a link is reset again only once those writes seem to have got through: this node has
since applied half as many bytes as it discarded, or installed a snapshot. Half, because a backlog
also holds framing and copies. In case nobody sends them again, they count for ``REPEATED_MS_MAX``.
"""

from __future__ import annotations

from typing import Final

from quorate.replication.counters import ReplicaStatistics

BACKLOG_BYTES_MAX: Final = 16 << 10
"""So much crosses even a slow link within a heartbeat or two."""

REPEATED_MS_MAX: Final = 60_000


class Backlog:
    """The rule for one link, across its connections."""

    def __init__(self) -> None:
        self._until_ms = self._until_bytes = self._snapshots = 0

    def discard(self, queued_bytes: int, now_ms: int, progress: ReplicaStatistics) -> bool:
        """Whether to reset the link now; if so, the caller must."""
        if queued_bytes <= BACKLOG_BYTES_MAX or self._may_be_repeated(now_ms, progress):
            return False
        self._until_ms = now_ms + REPEATED_MS_MAX
        self._until_bytes = progress.bytes_applied + queued_bytes // 2
        self._snapshots = progress.snapshots_installed
        return True

    def _may_be_repeated(self, now_ms: int, progress: ReplicaStatistics) -> bool:
        """Whether the backlog may be another attempt to send what was discarded last."""
        return (
            now_ms < self._until_ms
            and progress.bytes_applied < self._until_bytes
            and progress.snapshots_installed == self._snapshots
        )
