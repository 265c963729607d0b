"""Decides whether a node discards what it has queued for peers that it has given up as silent.

A peer takes data that arrives for a sign of life (``consensus/raft/busy.py``). So the backlog of
a leader that has stepped down would delay the next election, and that of a follower would keep a
replaced leader in office.

But the backlog itself can cause the silence, if TCP's acknowledgements wait behind it in a router.
What was discarded is sent again, and each attempt would be cut short. So a node discards again only
once it has applied all batches that were under way the last time: its own, and those that it had
admitted as leader. It must also have applied some entry, since a backlog may consist of older
entries for a member that the majority needs.
"""

from __future__ import annotations

from typing import Final

from quorate.replication.origins import AppliedBatches

BACKLOG_BYTES_MAX: Final = 16 << 10
"""So much crosses even a slow link within a heartbeat or two. The driver leaves it queued."""

REPEATED_MS_MAX: Final = 60_000
"""How long batches count as under way, in case their node is gone and never repeats them."""


class Backlog:
    """What was under way when this node last discarded its backlog."""

    def __init__(self) -> None:
        self._until_ms = self._applied_index = 0
        self._under_way = AppliedBatches()

    def discard(
        self, now_ms: int, applied_index: int, applied: AppliedBatches, under_way: AppliedBatches
    ) -> bool:
        """Whether to discard now; ``under_way`` is what ``applied`` will be if nothing is lost."""
        is_through = applied_index > self._applied_index and applied.includes(self._under_way)
        if now_ms < self._until_ms and not is_through:
            return False
        self._until_ms = now_ms + REPEATED_MS_MAX
        self._applied_index, self._under_way = applied_index, under_way
        return True
