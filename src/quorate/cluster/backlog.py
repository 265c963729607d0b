"""Decides whether a link is reset because the engine has given up its peer as silent.

The peer takes data that arrives for a sign of life (``consensus/raft/busy.py``). So the backlog of
a leader that has stepped down would delay the next election, and that of a follower would keep a
replaced leader in office.

But the backlog itself can cause the silence, if TCP's acknowledgements wait behind it in a router.
Each attempt would then be cut short. So a link is reset at most once per ``RESET_EVERY_MS``.
"""

from __future__ import annotations

from typing import Final

BACKLOG_BYTES_MAX: Final = 16 << 10
"""So much crosses even a slow link within a heartbeat or two."""

RESET_EVERY_MS: Final = 60_000


class Backlog:
    """The rule for one link, across its connections."""

    def __init__(self) -> None:
        self._reset_ms: int | None = None

    def discard(self, queued_bytes: int, now_ms: int) -> bool:
        """Whether to reset the link now; if so, the caller must."""
        is_recent = self._reset_ms is not None and now_ms - self._reset_ms < RESET_EVERY_MS
        if is_recent or queued_bytes <= BACKLOG_BYTES_MAX:
            return False
        self._reset_ms = now_ms
        return True
