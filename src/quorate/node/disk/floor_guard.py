"""Opens a restored directory to earlier releases, once they cannot miss or meet its zxid floor."""

from __future__ import annotations

from contextlib import suppress

from quorate.errors import QuorateError
from quorate.replication.stored_incarnations import newest_in_snapshot
from quorate.replication.zxid_floor import is_floor_due
from quorate.storage.store import Store


def lift_floor_guard(store: Store) -> None:
    """Clear ``Identity.awaits_floor`` if the newest snapshot is from after the floor."""
    identity = store.identity
    if not identity.awaits_floor or (newest := store.newest_snapshot()) is None:
        return
    with suppress(QuorateError):  # the guard stays, which is safe; the next call tries again
        applied = newest_in_snapshot(store.open_snapshot(newest[0]))
        if not is_floor_due(identity.incarnation, applied):
            store.note_floor_saved()
