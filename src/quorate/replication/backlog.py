"""Decides whether a link is reset because the engine has given up its peer as silent.

The peer takes data that arrives for a sign of life (``consensus/raft/busy.py``). So the backlog of
a leader that has stepped down would delay the next election, and that of a follower would keep a
replaced leader in office.

But the backlog itself can cause the silence, if TCP's acknowledgements wait behind it in a router.
What was discarded is sent again, and each attempt would be cut short. So within ``WINDOW_MS`` of a
reset, the link is reset again only if what it lost the last time has got through since.
"""

from typing import Final, NamedTuple

from quorate.replication.origins import AppliedBatches

BACKLOG_BYTES_MAX: Final = 16 << 10
"""So much crosses even a slow link within a heartbeat or two."""

WINDOW_MS: Final = 60_000
"""Afterwards a reset is forgotten, even if its data has not got through."""

RESETS_MAX: Final = 6
"""In one window, so that even data which ``Silence`` does not describe gets its turn."""


class Silence(NamedTuple):
    """How far the log had got when this node gave up a peer.

    Attributes:
        held_index: up to which the peer is known to hold the log.
        under_way: ``applied``, and this node's own batches, and those it has admitted as leader.
        linked: the incarnation of each peer to which this node has a link.
    """

    peer: int
    held_index: int
    applied_index: int
    applied: AppliedBatches
    under_way: AppliedBatches
    linked: dict[int, int]

    def is_past(self, earlier: Silence) -> bool:
        """Whether all that may have been queued for the peer then has got through.

        A node that has stopped never repeats its batches, so they are not awaited.
        """
        running = self.linked | self.under_way.ahead_of(self.applied)
        return (
            self.applied.includes(earlier.under_way, running)  # new writes
            and self.applied_index > earlier.applied_index  # entries of earlier leaders
            and self.held_index >= earlier.applied_index  # what the peer needed to catch up
        )


class Backlog:
    """The rule for one link, across its connections."""

    def __init__(self) -> None:
        self._resets: list[tuple[int, Silence]] = []  # each with its time

    def discard(self, queued_bytes: int, now_ms: int, silence: Silence) -> bool:
        """Whether to reset the link now; if so, the caller must."""
        recent = [(ms, earlier) for ms, earlier in self._resets if now_ms - ms < WINDOW_MS]
        if queued_bytes <= BACKLOG_BYTES_MAX or len(recent) >= RESETS_MAX:
            return False
        if recent and not silence.is_past(recent[-1][1]):
            return False
        self._resets = [*recent, (now_ms, silence)]
        return True
