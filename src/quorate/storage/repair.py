"""Quarantine of damaged WAL files, so that a node can restart and be repaired by its leader.

The log is not trusted beyond the damage and is never truncated silently: first a *marker*,
``repair.q``, durably records that acknowledged data was lost. While it exists, every start enters
repair mode (``consensus/raft/repair.py`` has the safety argument).

With the marker durable, any valid prefix of the log is safe, so the next steps tolerate crashes:
files from the damage on are renamed to ``damaged-...`` for the operator, and the prefix stays. Only
the hard state (opaque here) is also searched for after the damage, because no peer can restore it;
the marker holds it until it is back in the log.

Invariants:
    * nothing is renamed or truncated before the marker is durable
    * the marker is removed only after the engine reported the repair complete, and it is durable
    * damaged files are kept unchanged until the next damage
"""

import struct
from collections.abc import Sequence
from typing import NamedTuple

from quorate.consensus.entry import Damage
from quorate.errors import CorruptData, Unreadable
from quorate.fast_zlib import crc32
from quorate.storage.disk import Disk
from quorate.storage.record import Stamp
from quorate.storage.recovery import Scan, scan_prefix, segment_name
from quorate.storage.survey import SegmentFound, newest_hard_state, survey_log
from quorate.storage.whole_file import read_whole, replace_whole, write_temporary

MARKER_NAME = "repair.q"
MARKER_TEMPORARY = "repair.tmp"
DAMAGED_PREFIX = "damaged-"
_CUT_TEMPORARY = "cut.tmp"
_REASON_BYTES_MAX = 4_000

_MAGIC = b"QUORREPR"
_VERSION = 1
_HEAD = struct.Struct(">8sI??x?II")
_CRC = struct.Struct(">I")


class Marker(NamedTuple):
    """The contents of ``repair.q``.

    Attributes:
        damage: what the engine is told.
        is_pending: the hard state found after the damage is not yet back in the log.
        hard_state: that hard state; means nothing unless pending.
    """

    damage: Damage
    is_pending: bool = False
    hard_state: bytes | None = None

    def encode(self) -> bytes:
        """Encode in a stable format, with a trailing CRC."""
        hard_state = self.hard_state or b""
        reason = self.damage.reason.encode()[:_REASON_BYTES_MAX]
        head = _HEAD.pack(
            _MAGIC,
            _VERSION,
            self.damage.is_hard_state_known,
            self.is_pending,
            self.damage.is_reverted,
            len(hard_state),
            len(reason),
        )
        body = head + hard_state + reason
        return body + _CRC.pack(crc32(body))

    @classmethod
    def decode(cls, data: bytes) -> Marker:
        """Inverse of ``encode``. If the marker is damaged, assume that the hard state is lost."""
        body, tail = data[: -_CRC.size], data[-_CRC.size :]
        if len(body) >= _HEAD.size and tail == _CRC.pack(crc32(body)):
            head = _HEAD.unpack_from(body)
            magic, version, is_known, is_pending, is_reverted, state_bytes, reason_bytes = head
            is_whole = len(body) == _HEAD.size + state_bytes + reason_bytes
            if magic == _MAGIC and version == _VERSION and is_whole:
                reason_at = _HEAD.size + state_bytes
                reason = body[reason_at:].decode(errors="replace")
                hard_state = body[_HEAD.size : reason_at] or None
                return cls(Damage(is_known, reason, is_reverted), is_pending, hard_state)
        return cls(Damage(is_hard_state_known=False, reason=f"{MARKER_NAME} itself is damaged"))


def load_marker(disk: Disk) -> Marker | None:
    """Read the marker; None if no damage is recorded."""
    data = read_whole(disk, MARKER_NAME)
    return None if data is None else Marker.decode(data)


def save_marker(disk: Disk, marker: Marker) -> None:
    """Replace the marker; durable on return."""
    replace_whole(disk, MARKER_NAME, MARKER_TEMPORARY, marker.encode())


def remove_marker(disk: Disk, name: str = MARKER_NAME) -> bool:
    """Remove a marker, once the repair is complete and durable; return whether it was there."""
    if name not in disk.names():
        return False
    disk.remove(name)
    disk.sync_directory()
    return True


def set_damage_aside(
    disk: Disk, stamp: Stamp, error: CorruptData, before: Marker | None, snapshot_index: int
) -> Marker:
    """Write the marker, then truncate the log at the damage.

    Args:
        disk: the directory.
        stamp: its owner.
        error: what was found.
        before: the marker of an earlier, unfinished repair.
        snapshot_index: of the newest intact snapshot; 0: there is none.

    Raises:
        Unreadable: the newest vote may be in what cannot be read; nothing was changed.
        DiskFailed: doing it again after a restart is safe.
        WrongDirectory, UnknownFormat: the files are another node's or another version's.
    """
    found = survey_log(disk, stamp)
    prefix = scan_prefix(disk, stamp)
    if prefix is not None and prefix.image.first > snapshot_index + 1:
        prefix = None  # no snapshot covers the entries before it
    if before is None or not before.is_pending:  # else: resume an interrupted truncation
        hard_state, is_known = newest_hard_state(found)
        if before is not None and not before.damage.is_hard_state_known:
            is_known = False
        if not is_known and any(segment.hole_end for segment in found):
            raise Unreadable(
                error.path,
                error.offset,
                "the newest vote may be in what cannot be read, so nothing was changed: try again, "
                "and replace the disk, or this node, if it stays so",
            )
        damage = Damage(is_known, str(error), before is not None and before.damage.is_reverted)
        before = Marker(damage, is_pending=True, hard_state=hard_state)
        save_marker(disk, before)
        _remove_earlier_evidence(disk)
    _cut(disk, found, prefix)
    return before


def _remove_earlier_evidence(disk: Disk) -> None:
    for name in disk.names():
        if name.startswith(DAMAGED_PREFIX) and "wal-" in name:
            disk.remove(name)


def _cut(disk: Disk, found: Sequence[SegmentFound], prefix: Scan | None) -> None:
    """Set aside the files from the damage on, keeping the valid prefix in place."""
    kept = [segment.number for segment in prefix.segments] if prefix is not None else []
    for segment in found:
        name = segment_name(segment.number)
        if prefix is not None and segment.number == kept[-1]:
            _keep_beginning(disk, name, prefix.offset)
        elif segment.number in kept:
            continue
        elif segment.header is not None or segment.groups or segment.hole_end:
            disk.rename(name, DAMAGED_PREFIX + name)
        else:
            disk.remove(name)  # a spare, or a file with no valid content
    disk.sync_directory()


def _keep_beginning(disk: Disk, name: str, size: int) -> None:
    """Replace a file by its first ``size`` bytes, and set the original aside."""
    old = disk.open(name)
    data = old.read(0, size)
    old.close()
    write_temporary(disk, _CUT_TEMPORARY, data)
    if DAMAGED_PREFIX + name not in disk.names():  # else: the cut was started before
        disk.rename(name, DAMAGED_PREFIX + name)
    disk.rename(_CUT_TEMPORARY, name)
