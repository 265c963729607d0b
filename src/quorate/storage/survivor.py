"""Disaster recovery: reading the last surviving data directory of a cluster.

The reading half of a recovery: ``transplant.py`` writes the new directory. The survivor may be
damaged; then only what is before the damage is used.

Invariant: the directory is only read.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from quorate.consensus.entry import WITHHELD_BODY, Entry, EntryKind, SnapshotMeta
from quorate.errors import UsageError
from quorate.storage.disk import Disk
from quorate.storage.identity import Identity
from quorate.storage.inspection import Inspection, Verdict
from quorate.storage.record import Stamp
from quorate.storage.recovery import scan_prefix
from quorate.storage.settings import StorageSettings
from quorate.storage.snapshot import SnapshotStore
from quorate.storage.transplant import Source


@dataclass(frozen=True, slots=True)
class Survivor:
    """The usable contents of the surviving directory.

    Attributes:
        identity: the directory's owner.
        snapshot: the newest one; None: the log goes back to the beginning.
        entries: what follows it, without a gap.
        hard_state: the newest that can be read, opaque.
    """

    identity: Identity
    snapshot: SnapshotMeta | None
    entries: Sequence[Entry]
    hard_state: bytes | None
    _snapshot_store: SnapshotStore

    def chunks(self) -> Iterator[bytes]:
        """The payload of the snapshot, from its beginning."""
        return iter(()) if self.snapshot is None else self._snapshot_store.open(self.snapshot)

    @property
    def last(self) -> int:
        """Index of the last entry."""
        covered = self.snapshot.index if self.snapshot is not None else 0
        return max(covered, self.entries[-1].index if self.entries else 0)

    @property
    def is_witness(self) -> bool:
        """Whether this is a witness's directory, which holds no payloads."""
        if any(entry.kind == EntryKind.WITHHELD for entry in self.entries):
            return True
        return next(self.chunks(), b"").startswith(WITHHELD_BODY)

    def source(self, incarnation: int) -> Source:
        """Return these contents as the source of a new directory.

        Args:
            incarnation: higher than any incarnation in the survivor's data.
        """
        identity = self.identity
        cluster_id = identity.cluster_id if identity.is_founded else identity.files_id
        return Source(
            cluster_id, self.snapshot, self.chunks(), self.entries, self.hard_state, incarnation
        )


def read_survivor(disk: Disk, found: Inspection, name: str) -> Survivor:
    """Read the newest intact snapshot and the log up to any damage.

    Args:
        disk: the directory.
        found: the result of ``inspect_directory``.
        name: of the directory, for messages.

    Raises:
        UsageError: the directory has no usable data.
    """
    identity = found.identity
    if found.verdict is Verdict.UNUSABLE or identity is None:
        reason = "; ".join(problem.found for problem in found.problems)
        raise UsageError(f"{name} cannot be used: {reason}. Try another node's directory")
    scan = scan_prefix(disk, Stamp(identity.files_id, identity.directory_id, identity.node_id))
    snapshot_store = SnapshotStore(disk, identity.files_id, StorageSettings())
    metas = [snapshot_store.load(snapshot.name) for snapshot in found.snapshots if snapshot.meta]
    newest = metas[0] if metas else None
    covered = newest.index if newest is not None else 0
    entries = scan.image.entries if scan is not None else []
    if entries and entries[0].index > covered + 1:
        entries = []  # no snapshot covers the entries before them
    if newest is not None and any(
        entry.index == covered and entry.epoch != newest.epoch for entry in entries
    ):
        entries = []  # the log is not the one that led to the snapshot
    survivor = Survivor(identity, newest, entries, found.hard_state, snapshot_store)
    if survivor.last == 0:
        raise UsageError(f"{name} holds no entry; try another node's directory")
    if survivor.is_witness:
        raise UsageError(
            f"{name} is the directory of a witness, which votes and keeps no data: try another "
            "node's directory"
        )
    return survivor
