"""Whose turn it is to cut, and which cut has counted last (``protocol/cut_turns.py``).

This is soft state. A node that has loaded a snapshot file grants a turn too many, which costs a
cut, and shares nothing until it has seen a whole turn.

Invariants:
    * the age of a shared cut is counted from a moment before the root accepted it
    * each team (``teams.py``) has its own turns, so no other awaits them or believes its reports
"""

from __future__ import annotations

from typing import Final

from quorate.protocol.cut_turns import AGE_UNKNOWN_MS, NO_FLOOR, Turn
from quorate.protocol.cuts import GAP_FACTOR, SHORT_WAIT_MS, WAIT_MS_MAX
from quorate.tree.cut_shares import TEAMS_MAX

TURN_MS: Final = 300
"""A client that dies or is paused in its turn holds up the others this long."""

_TRIPS_IN_TURN: Final = 4
"""A turn is longer by so many of its client's long waits, each of which covers a round trip."""

REST_MS_MAX: Final = GAP_FACTOR * (WAIT_MS_MAX + SHORT_WAIT_MS)
_POLL_MS_MIN: Final = 5


class CutTurns:
    """The turns, in log time.

    Attributes:
        epoch: of the entry that is being applied. Log time may stand still between two epochs.
    """

    def __init__(self) -> None:
        self.epoch = 0
        self._free_ms = self._wait_ms = self._counted = 0
        self._is_taken = False
        self._granted = (-1, 0, 0)  # the mark, the epoch and the time at the last grant
        self._counted_at = (-1, 0)  # the last two of these for the counted cut
        self._of_teams: dict[int, CutTurns] = {}

    def of_team(self, team: int) -> CutTurns:
        """The turns of the team with this number; for 0, these."""
        if not team:
            return self
        if team not in self._of_teams:
            if len(self._of_teams) >= TEAMS_MAX:
                del self._of_teams[next(iter(self._of_teams))]
            self._of_teams[team] = CutTurns()
        turns = self._of_teams[team]
        turns.epoch = self.epoch
        return turns

    def ask(
        self, mark: int, floor: int, max_age_ms: int, now_ms: int, long_wait_ms: int = 0
    ) -> Turn:
        """Share a cut, or else grant a turn, or else say when to ask again."""
        epoch, since_ms = self._counted_at
        age_ms = (now_ms - since_ms + 2) * 5 // 4  # rounded up, and by a slow and slewed clock
        if epoch != self.epoch or now_ms < since_ms or age_ms >= AGE_UNKNOWN_MS:
            age_ms = AGE_UNKNOWN_MS
        is_young = age_ms <= max_age_ms and age_ms != AGE_UNKNOWN_MS
        if self._counted and (is_young or NO_FLOOR < floor < self._counted):
            return Turn(mark, self._counted, age_ms, 0, self._wait_ms)
        pause_ms = self._free_ms - now_ms
        if pause_ms <= 0:
            turn_ms = TURN_MS + _TRIPS_IN_TURN * min(max(long_wait_ms, 0), WAIT_MS_MAX)
            self._free_ms, self._is_taken = now_ms + turn_ms, True
            self._granted = (mark, self.epoch, now_ms)
        elif self._is_taken:  # its cut may count at any moment
            pause_ms = min(pause_ms, max(self._wait_ms, _POLL_MS_MIN))
        return Turn(mark, 0, 0, max(pause_ms, 0), self._wait_ms)

    def end(self, mark: int, counted: int, wait_ms: int, rest_ms: int, now_ms: int) -> None:
        """End a turn, whose cut has this number if it has counted."""
        self._free_ms, self._is_taken = now_ms + min(rest_ms, REST_MS_MAX), False
        self._wait_ms = min(max(wait_ms, 0), SHORT_WAIT_MS)  # all groups accept that
        granted_mark, epoch, since_ms = self._granted
        if self._counted < counted <= mark:
            self._counted = counted
            self._counted_at = (epoch if 0 <= granted_mark < counted else -1, since_ms)
