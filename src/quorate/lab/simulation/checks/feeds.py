"""Checks what the readers of feeds get against the histories of the trees (``znode_history.py``).

A cursor does not name its group, and a batch may have been sent before a login. So a batch is right
if it fits any group, with any identity that the reader's process has had.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from quorate.client.values import Batch, Znode
from quorate.lab.simulation.checks.znode_history import OPERATOR, ZnodeHistory, comparable
from quorate.lab.simulation.properties import safety

_SOURCE: Final = "documentation: feeds"
_ZXID_DIGITS: Final = 16


def zxid_of(cursor: str | None) -> int:
    """The zxid in a cursor; 0 without one."""
    return int(cursor[-_ZXID_DIGITS:], 16) if cursor else 0


def with_zxid(cursor: str, zxid: int) -> str:
    """The same cursor at another place."""
    return f"{cursor[:-_ZXID_DIGITS]}{zxid:0{_ZXID_DIGITS}x}"


@dataclass(eq=False)
class Mirror:
    """A reader's copy of a subtree, which outlives its process.

    Attributes:
        logins: who its process has been, the present one last.
        znodes: None if it began at a made-up cursor, and has had no reset.
        may_reset: its cursor may be of another login, or of the future.
        is_refused: the last thing that it got was a refusal.
    """

    name: str
    top: str
    logins: list[str]
    cursor: str | None = None
    znodes: dict[str, Znode] | None = field(default_factory=dict)
    may_reset: bool = False
    is_refused: bool = False

    def __str__(self) -> str:
        return f"the mirror of {self.top} in {self.name} ({self.logins[-1]})"


class FeedChecker:
    """Applies batches to mirrors, and judges each."""

    def __init__(self, groups: int, counts: Counter[str]) -> None:
        self.histories = [ZnodeHistory(group) for group in range(1, groups + 1)]
        self._counts = counts

    def on_batch(self, mirror: Mirror, batch: Batch) -> None:
        """A reader has got a batch."""
        zxid = zxid_of(batch.cursor)
        znodes = {path: znode and comparable(znode) for path, znode in batch.znodes.items()}
        if batch.is_reset:
            self.feeds_reset_only_for_a_reason(mirror, batch.cursor)
            if mirror.cursor is not None and mirror.znodes is not None:
                self._count_cause(mirror, zxid)
            mirror.znodes, mirror.may_reset = {}, False
        else:
            self.feeds_give_each_change_once(mirror, zxid, {zxid: znodes})
        if mirror.znodes is not None:
            mirror.znodes = {path: it for path, it in (mirror.znodes | znodes).items() if it}
            self.mirrors_equal_a_state_of_the_tree(mirror, zxid)
        mirror.cursor, mirror.is_refused = batch.cursor, False
        self._counts["resets" if batch.is_reset else "batches"] += 1

    def on_cursor(self, mirror: Mirror, cursor: str | None) -> None:
        """A reader saves its feed's cursor, which may have advanced without a batch."""
        if cursor not in (None, mirror.cursor):
            self.feeds_give_each_change_once(mirror, zxid_of(cursor), {})
            mirror.cursor = cursor

    def _count_cause(self, mirror: Mirror, zxid: int) -> None:
        after = zxid_of(mirror.cursor)
        for history in self.histories:
            periods = history.periods_in(after, zxid)
            self._counts["resets_by_restore"] += any(after < each.floor for each in periods)
            served = {history.serves(each, mirror.top, OPERATOR) for each in periods}
            self._counts["resets_by_move"] += len(served) > 1

    def _unless_any(
        self, mirror: Mirror, first: int, last: int, flaw: Callable[[ZnodeHistory, str], str]
    ) -> str | None:
        """The flaws, unless there is none for some group and login that had these zxids."""
        flaws = []
        for history in self.histories:
            periods = history.periods_in(first, last)
            if first <= last <= history.zxid and len({each.floor for each in periods}) <= 1:
                flaws += [
                    flaw(history, who)
                    for who in mirror.logins
                    if all(history.serves(each, mirror.top, who) for each in periods)
                ]
        found = "; or ".join(flaws) or "no tree has served it so"
        return None if "" in flaws else f"{mirror}, from zxid {first} to {last}: {found}"

    @safety(_SOURCE)
    def mirrors_equal_a_state_of_the_tree(self, mirror: Mirror, zxid: int) -> str | None:
        """After each batch of a feed, a mirror equals what its reader could see at that zxid."""

        def flaw(history: ZnodeHistory, who: str) -> str:
            return _difference(mirror.znodes or {}, history.view(zxid, mirror.top, who))

        return self._unless_any(mirror, zxid, zxid, flaw)

    @safety(_SOURCE)
    def feeds_give_each_change_once(
        self, mirror: Mirror, zxid: int, got: dict[int, dict[str, Znode | None]]
    ) -> str | None:
        """Without a reset, a feed never goes back, and has one batch for each visible change.

        Nor does it pass a restore, a move, or a time without a grant.
        """
        after = zxid_of(mirror.cursor)

        def flaw(history: ZnodeHistory, who: str) -> str:
            due = history.changes(after, zxid, mirror.top, who)
            if list(due) != list(got):
                return f"it has batches at {list(got)}, for changes at {list(due)}"
            return _difference(got.get(zxid, {}), due.get(zxid, {}))

        return self._unless_any(mirror, after, zxid, flaw)

    @safety(_SOURCE)
    def feeds_reset_only_for_a_reason(self, mirror: Mirror, cursor: str) -> str | None:
        """A feed continues while all rings reach back to its cursor, and rights and map stay."""
        after, zxid = zxid_of(mirror.cursor), zxid_of(cursor)
        if mirror.may_reset or len(mirror.logins) > 1 or with_zxid(cursor, after) != mirror.cursor:
            return None
        for history in self.histories:
            periods = history.periods_in(after, zxid)
            if any(history.serves(each, mirror.top, OPERATOR) for each in history.periods) and (
                after < history.ring_floor
                or not any(each.first <= after and zxid <= each.last for each in periods)
                or any(after < each <= zxid for each in history.acl_changes)
            ):
                return None
        return f"{mirror} is reset from zxid {after} to {zxid}"

    def is_current(self, mirror: Mirror) -> bool:
        """Whether a mirror equals the tree, or has been refused if its reader may not have it."""
        top, who = mirror.top, mirror.logins[-1]
        for history in self.histories:
            if history.periods and history.serves(history.periods[-1], top, who):
                view = history.view(history.zxid, top, who)
                is_hidden = not view and top in history.view(history.zxid, top, OPERATOR)
                return mirror.znodes == view or (is_hidden and mirror.is_refused)
        return mirror.is_refused


def _difference(got: Mapping[str, Znode | None], due: Mapping[str, Znode | None]) -> str:
    """The first one; empty if there is none."""
    for path in sorted({*got, *due}) if got != due else ():
        if (one := got.get(path, "absent")) != (other := due.get(path, "absent")):
            return f"{path} is {one}, not {other}"
    return ""
