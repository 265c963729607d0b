"""Putting a damaged log together again, from what is readable here and what others still have.

``gaps.py`` says what is missing; whoever drives the node asks the others for it, before its
consensus engine starts. When everything is there, each damaged file is replaced as a whole by one
in which the gaps are closed. So the directory is at every moment either damaged as before or whole,
and a start after a crash on the way does the same again. Then the node has everything that it ever
acknowledged, and starts as if nothing had happened: it keeps its vote.

Where that does not work, nothing was changed, and ``repair.py`` goes the other way: the damage is
set aside and the node votes for nobody until the leader has sent it everything.

Invariants:
    * nothing is written before all entries are there and fit
    * what was readable stays, byte for byte
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.consensus.entry import Entry, EntryKind, SnapshotMeta
from quorate.storage.disk import Disk, read_around_holes
from quorate.storage.gaps import Gap, Wanted, describe_gaps, entries_between, find_gaps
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
    """A damaged log that lacks nothing but entries which others may have.

    Attributes:
        configurations: those that can be read, encoded, oldest first.
    """

    def __init__(
        self, disk: Disk, gaps: Sequence[Gap], image: LogImage, snapshot: SnapshotMeta | None
    ) -> None:
        """Use ``LogBackfill.find``."""
        self._disk = disk
        self._gaps = gaps
        self._image = image
        self.configurations = [snapshot.configuration] if snapshot is not None else []
        self.configurations += [
            entry.payload for entry in image.entries if entry.kind == EntryKind.CONFIGURATION
        ]

    @classmethod
    def find(cls, disk: Disk, identity: Identity) -> LogBackfill | None:
        """Look at a log that a start refused; None: this way does not lead anywhere.

        Raises:
            DiskFailed: something else went wrong than bytes that cannot be read.
        """
        if MARKER_NAME in disk.names():
            return None  # the other way was taken at an earlier start
        stamp = Stamp(identity.files_id, identity.directory_id, identity.node_id)
        snapshot_store = SnapshotStore(disk, identity.files_id, StorageSettings())
        snapshot = next(snapshot_store.good(), None)
        found = find_gaps(survey_log(disk, stamp), stamp, snapshot)
        return None if found is None else cls(disk, *found, snapshot)

    @property
    def wanted(self) -> list[Wanted]:
        """What others have to tell."""
        return [gap.wanted for gap in self._gaps if gap.wanted is not None]

    def describe(self) -> str:
        """What is missing, for people."""
        return describe_gaps(self._gaps)

    def entries(self, wanted: Wanted) -> list[Entry] | None:
        """What another node wants, if it can be read here."""
        return entries_between(self._image.entries, self._image.first, wanted)

    def put_back(self, found: Mapping[Wanted, Sequence[Entry]]) -> bool:
        """Close all gaps; False: they do not close, and nothing was changed.

        Args:
            found: for each of ``wanted``, what is between.

        Raises:
            DiskFailed: some files may be whole by now; a start looks again.
        """
        closed: dict[int, list[tuple[Gap, bytes]]] = {}
        for gap in self._gaps:
            entries = found[gap.wanted] if gap.wanted is not None else ()
            data = gap.close(entries)
            if data is None:
                return False
            closed.setdefault(gap.segment, []).append((gap, data))
        for number, pieces in sorted(closed.items()):
            name = segment_name(number)
            file = self._disk.open(name)
            content = bytearray(read_around_holes(file).data)
            file.close()
            for gap, data in pieces:
                end = max(len(content), gap.begin + len(data)) if gap.end is None else gap.end
                content[gap.begin : end] = data.ljust(end - gap.begin, b"\0")
            replace_whole(self._disk, name, _TEMPORARY, bytes(content))
        return True
