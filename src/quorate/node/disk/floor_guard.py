"""Opens a restored directory to earlier releases, once they cannot miss or meet its zxid floor."""

from contextlib import suppress

from quorate.errors import QuorateError
from quorate.replication.snapshots import split_header, split_withheld
from quorate.replication.zxid_floor import is_floor_due
from quorate.storage.store import Store


def lift_floor_guard(store: Store) -> None:
    """Clear ``Identity.awaits_floor`` if the newest snapshot is from after the floor's wait."""
    identity = store.identity
    if not identity.awaits_floor or (newest := store.newest_snapshot()) is None:
        return
    with suppress(QuorateError):  # the guard stays, which is safe; the next call tries again
        is_withheld, chunks = split_withheld(store.open_snapshot(newest[0]))
        if is_withheld:
            return
        state, applied, _ = split_header(chunks)
        if not (state.wait_ms or is_floor_due(identity.incarnation, applied.newest_incarnation())):
            store.note_floor_saved()
