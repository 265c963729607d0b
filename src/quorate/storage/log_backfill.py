"""Log backfill: filling the gaps of a damaged WAL with entries fetched from peers.

``gaps.py`` finds what is missing; the driver fetches it before the consensus engine starts. Each
damaged file is then replaced atomically by a repaired one, so after a crash the next start simply
repeats the process. Afterwards the node has everything it ever acknowledged and keeps its vote.

If backfill is not possible, nothing is changed and ``repair.py`` takes over: it sets the damaged
files aside, and the node does not vote until the leader has restored its log.

Invariants:
    * nothing is written before all entries have arrived and fit
    * readable data is preserved byte for byte
    * a file that was damaged further since it was analysed is not rewritten: newly unreadable
      sectors would become zeros, which recovery takes for the end of the log
"""

from collections.abc import Mapping, Sequence

from quorate.consensus.entry import Entry, EntryKind, SnapshotMeta
from quorate.fast_zlib import crc32
from quorate.storage.disk import Disk, read_around_holes
from quorate.storage.gaps import EntryRange, Gap, describe_gaps, entries_between, find_gaps
from quorate.storage.identity import Identity
from quorate.storage.record import Stamp
from quorate.storage.recovery import LogImage, segment_name
from quorate.storage.repair import MARKER_NAME
from quorate.storage.settings import StorageSettings
from quorate.storage.snapshot import SnapshotStore
from quorate.storage.survey import survey_log
from quorate.storage.whole_file import replace_whole

_TEMPORARY = "mended.tmp"


class LogBackfill:
    """A damaged log that lacks only entries which peers may have.

    Attributes:
        configurations: those that can be read, encoded, oldest first.
    """

    def __init__(
        self,
        disk: Disk,
        checksums: Mapping[int, int],
        gaps: Sequence[Gap],
        image: LogImage,
        snapshot: SnapshotMeta | None,
    ) -> None:
        """Use ``LogBackfill.find``."""
        self._disk = disk
        self._checksums = checksums  # by segment
        self._gaps = gaps
        self._image = image
        self.configurations = [snapshot.configuration] if snapshot is not None else []
        self.configurations += [
            entry.payload for entry in image.entries if entry.kind == EntryKind.CONFIGURATION
        ]

    @classmethod
    def find(cls, disk: Disk, identity: Identity) -> LogBackfill | None:
        """Analyse a log that recovery rejected; None if it cannot be backfilled.

        Raises:
            DiskFailed: an error other than unreadable bytes.
        """
        if MARKER_NAME in disk.names():
            return None  # an earlier start already fell back on ``repair.py``
        stamp = Stamp(identity.files_id, identity.directory_id, identity.node_id)
        snapshot_store = SnapshotStore(disk, identity.files_id, StorageSettings())
        snapshot = next(snapshot_store.good(), None)
        segments = survey_log(disk, stamp)
        checksums = {segment.number: segment.checksum for segment in segments}
        found = find_gaps(segments, stamp, snapshot)
        return None if found is None else cls(disk, checksums, *found, snapshot)

    @property
    def wanted(self) -> list[EntryRange]:
        """The ranges to fetch from peers."""
        return [gap.wanted for gap in self._gaps if gap.wanted is not None]

    def describe(self) -> str:
        """Describe what is missing."""
        return describe_gaps(self._gaps)

    def entries(self, wanted: EntryRange) -> list[Entry] | None:
        """The entries that a peer requests; None unless all are readable here."""
        return entries_between(self._image.entries, self._image.first, wanted)

    def fill_gaps(self, found: Mapping[EntryRange, Sequence[Entry]]) -> bool:
        """Fill all gaps; return False if the entries do not fit or the damage has grown.

        Args:
            found: the entries for each range of ``wanted``.

        Raises:
            DiskFailed: some files may already be repaired; the next start checks again.
        """
        closed: dict[int, list[tuple[Gap, bytes]]] = {}
        for gap in self._gaps:
            entries = found[gap.wanted] if gap.wanted is not None else ()
            data = gap.close(entries)
            if data is None:
                return False
            closed.setdefault(gap.segment, []).append((gap, data))
        for number, chunks in sorted(closed.items()):
            name = segment_name(number)
            file = self._disk.open(name)
            content = bytearray(read_around_holes(file).data)
            file.close()
            if crc32(content) != self._checksums[number]:
                return False
            for gap, data in chunks:
                end = max(len(content), gap.begin + len(data)) if gap.end is None else gap.end
                content[gap.begin : end] = data.ljust(end - gap.begin, b"\0")
            replace_whole(self._disk, name, _TEMPORARY, bytes(content))
        return True
