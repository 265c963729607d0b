"""Whose turn it is to cut, and which cut has counted last (``protocol/cut_turns.py``).

This is soft state. A node that has loaded a snapshot file grants a turn too many, which costs a
cut, and shares nothing until it has seen a whole turn.

Invariants:
    * the age of a shared cut is counted from a moment before the root accepted it
    * each team (``teams.py``) has its own turns, so no other believes its reports
"""

from typing import Final

from quorate.protocol.cut_turns import AGE_UNKNOWN_MS, NO_FLOOR, Turn
from quorate.protocol.cuts import GAP_FACTOR, SHORT_WAIT_MS, WAIT_MS_MAX
from quorate.tree.cuts.shares import TEAMS_MAX, WAITING_MS, Deadlines

TURN_MS: Final = 300
"""A client that dies or is paused in its turn holds up the others this long."""

_TRIPS_IN_TURN: Final = 4
"""A turn is longer by so many of its client's long waits, each of which covers a round trip."""

REST_MS_MAX: Final = GAP_FACTOR * (WAIT_MS_MAX + SHORT_WAIT_MS)
_POLL_MS_MIN: Final = 5


LEAD_MS: Final = 3_000
"""The longest that one team keeps the others waiting, unless they rest after its cut."""

_LEAD_TURNS: Final = 6  # for a first cut that is too slow, and the rest after it
_TEAM_POLL_MS: Final = 20
_QUEUED_MS: Final = WAIT_MS_MAX + _TEAM_POLL_MS  # a team asks again within a round trip


class TeamQueue:
    """Lets teams cut one after another, since between regions their cuts would mostly collide.

    A team that has had its time, and still has no cut, tries on beside the others.
    """

    def __init__(self) -> None:
        self._queued: dict[int, int] = {}  # the first in line first, each until it is forgotten
        self._trying = Deadlines()
        self._leader = self._lead_due_ms = self._free_ms = 0

    def admits(self, team: int, turn_ms: int, now_ms: int) -> bool:
        """Whether this team may have a turn; if not, it keeps its place by asking again."""
        if not self._trying.left_ms(team, now_ms):
            self._queued = {it: due_ms for it, due_ms in self._queued.items() if due_ms > now_ms}
            self._queued[team] = now_ms + _QUEUED_MS
            if now_ms < self._free_ms or next(iter(self._queued)) != team:
                return False
            del self._queued[team]
            self._leader, self._lead_due_ms = team, now_ms + LEAD_MS
        if team == self._leader:
            self._free_ms = min(now_ms + _LEAD_TURNS * turn_ms, self._lead_due_ms)
        self._trying.put(team, WAITING_MS, now_ms)
        return True

    def leave(self, team: int, rested_ms: int) -> None:
        """This team has its cut; the groups accept another at ``rested_ms``."""
        self._trying.due_ms.pop(team, None)
        if team == self._leader:
            self._leader, self._free_ms = -1, rested_ms


class CutTurns:
    """The turns, in log time.

    Attributes:
        epoch: of the entry that is being applied. Log time may stand still between two epochs.
        queue: shared by the turns of all teams.
    """

    def __init__(self) -> None:
        self.epoch = 0
        self.queue = TeamQueue()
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
        turns.epoch, turns.queue = self.epoch, self.queue
        return turns

    def ask(
        self,
        mark: int,
        floor: int,
        max_age_ms: int,
        now_ms: int,
        long_wait_ms: int = 0,
        team: int = 0,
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
        turn_ms = TURN_MS + _TRIPS_IN_TURN * min(max(long_wait_ms, 0), WAIT_MS_MAX)
        if pause_ms <= 0 and team and not self.queue.admits(team, turn_ms, now_ms):
            pause_ms = _TEAM_POLL_MS
        elif pause_ms <= 0:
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
