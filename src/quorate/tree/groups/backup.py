"""A group's part in a backup of all groups, and in its restore (docs/operations/backups.md#groups).

One node of each group is *armed*; then all get a cut, and begin an ordinary snapshot soon after it.
Whatever the clocks do, the snapshots hold each transaction whole, because of two rules:

    * a snapshot is void if a ``decide`` or ``finish`` in it carried the cut's mark: an earlier step
      of that transaction may be missing from another group's
    * outcomes that were forgotten since the arming are kept, since a participant's snapshot may be
      older than its ``finish``

A restored group holds a *pledge* from each other one: an empty prepared transaction that its home
has committed. It serves clients once all are finished. A home then forgets its pledge, so a group
that is restored again, alone, is told "aborted".
"""

from typing import Final

from quorate.protocol.groups import TransactionId
from quorate.tree.groups.ledger import Committed, Ledger, Prepared

FORGOTTEN_MAX: Final = 20_000
NO_SESSION: Final = 0
"""Has prepared the pledges."""


class Armed:
    """What a node notes for one backup; not state.

    Attributes:
        number: of the cut.
        is_cut: the group has accepted it.
        is_void: the backup must begin again.
        index: of the snapshot, once that has begun; nothing is noted after that.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_cut = self.is_void = False
        self.index = 0
        self.forgotten: dict[TransactionId, Committed] = {}

    def note_mark(self, mark: int) -> None:
        """A ``decide`` or ``finish`` has carried this mark."""
        if mark >= self.number and not self.index:
            self.is_void = True

    def note_forgotten(self, txn: TransactionId, done: Committed) -> None:
        """The group drops this outcome."""
        if len(self.forgotten) >= FORGOTTEN_MAX:
            self.is_void = True
        elif not self.index and not self.is_void:
            self.forgotten[txn] = done

    def note_snapshot(self, index: int) -> None:
        """A snapshot begins."""
        if self.is_cut and not self.index:
            self.index = index


def add_pledges(ledger: Ledger, number: int, groups: list[int]) -> None:
    """Make a restored group wait for all the others, and them for it."""
    others = [each for each in groups if each != number]
    for home in others:
        pledge = Prepared(NO_SESSION, (), 0, b"", [], [], False, 0)
        ledger.add(TransactionId(home, NO_SESSION, 0), pledge)
    if others:
        ledger.committed[TransactionId(number, NO_SESSION, 0)] = Committed(0, bytes(others), 0)


def awaits_others(ledger: Ledger) -> bool:
    """Whether this group was restored, and has not yet heard from all the others."""
    return any(each.session_id == NO_SESSION for each in ledger.prepared.values())
