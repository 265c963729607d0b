"""How teams share a group's cuts while the access policy is enabled.

A cut needs a moment at which no group rests and no mark has overtaken its number. So each *round*
begins with a *slot*, which goes in rotation to the teams whose cuts were refused. Rounds follow the
date, which makes all groups keep their slots at once.

This is replicated state. It only refuses requests, so a wrong date costs fairness, but not safety.

See docs/internals/groups-protocol.md.
"""

from typing import Final

from quorate.protocol.cuts import GAP_FACTOR, WAIT_MS_MAX
from quorate.protocol.jute import INT, LONG, Reader

SLOT_MS: Final = 750
ROUND_MS: Final = 3_000
"""Has room for a slot and for the longest common rest."""

COMMON_GAP_FACTOR: Final = 2
"""After a cut, the other teams rest for so many of its waits."""

WAITING_MS: Final = 10_000
"""A team gets slots for so long after a refusal."""

TEAMS_MAX: Final = 1_000
_AHEAD_MS_MAX: Final = GAP_FACTOR * WAIT_MS_MAX + ROUND_MS


class Deadlines:
    """A log time for each of at most ``TEAMS_MAX`` teams."""

    def __init__(self) -> None:
        self.due_ms: dict[int, int] = {}

    def left_ms(self, team: int, now_ms: int) -> int:
        """Until the team's deadline; 0 if it has none."""
        return _left_ms(self.due_ms.get(team, 0), now_ms)

    def teams(self, now_ms: int) -> list[int]:
        """Those with time left, in an order that is the same in all groups."""
        return sorted([team for team in self.due_ms if self.left_ms(team, now_ms)])

    def put(self, team: int, duration_ms: int, now_ms: int) -> None:
        """Set a deadline, and forget those that have passed."""
        self.due_ms = {each: self.due_ms[each] for each in self.teams(now_ms)}
        if team in self.due_ms or len(self.due_ms) < TEAMS_MAX:
            self.due_ms[team] = now_ms + duration_ms


class CutShares:
    """Who may cut or raise the mark, and when.

    Attributes:
        resting: the teams that have cut, each until it may cut again.
        waiting: the teams that get slots.
    """

    def __init__(self) -> None:
        self.resting, self.waiting = Deadlines(), Deadlines()
        self._backup_due_ms = 0

    def kept_ms(self, team: int, span_ms: int, now_ms: int, date_ms: int) -> int:
        """How long a team must put off a step that keeps others from cutting for ``span_ms``."""
        kept_ms = _left_ms(self._backup_due_ms, now_ms)
        if waiting := self.waiting.teams(now_ms):
            for number in range(date_ms // ROUND_MS, (date_ms + span_ms) // ROUND_MS + 1):
                if waiting[number % len(waiting)] != team:
                    kept_ms = max(kept_ms, number * ROUND_MS + SLOT_MS - date_ms)
        return kept_ms

    def keep_for_backup(self, wait_ms: int, now_ms: int, *, is_accepted: bool) -> None:
        """Keep the mark still until the snapshot begins, or after a refusal until the next try."""
        is_contested = not is_accepted or _left_ms(self._backup_due_ms, now_ms) > 0
        kept_ms = GAP_FACTOR * wait_ms + ROUND_MS if is_contested else wait_ms
        self._backup_due_ms = now_ms + kept_ms

    def encode(self) -> bytes:
        """For snapshots and the digest; empty until it is used."""
        if not (self._backup_due_ms or self.resting.due_ms or self.waiting.due_ms):
            return b""
        rows = [LONG.pack(self._backup_due_ms)]
        for table in (self.resting.due_ms, self.waiting.due_ms):
            rows.append(INT.pack(len(table)))
            rows += [LONG.pack(team) + LONG.pack(table[team]) for team in sorted(table)]
        return b"".join(rows)

    def read(self, reader: Reader) -> None:
        """Inverse of ``encode``; raises ``RemoteProtocolError`` if it is malformed."""
        self._backup_due_ms = reader.int64()
        for table in (self.resting.due_ms, self.waiting.due_ms):
            for _ in range(reader.int32()):
                team = reader.int64()
                table[team] = reader.int64()


def _left_ms(due_ms: int, now_ms: int) -> int:
    """After a restore, the log's time may be far from the stored one."""
    return due_ms - now_ms if 0 < due_ms - now_ms <= _AHEAD_MS_MAX else 0
