"""Disk faults other than power loss: bit rot, lost and misdirected writes, EIO, ENOSPC.

``DiskFaults`` holds the faults armed on one ``VirtualDisk``, which consults it before each
operation. All randomness comes from the ``draw`` passed in.

Rot strikes any durable byte. One fault is beyond any node: the newest write of the WAL is confirmed
and then gone without a trace (docs/reference/guarantees.md). So a misdirected write never lands on
that write's header. If a *lost* write is still the newest at a power failure, ``is_silent`` is set,
and the host must not let the node vote again with this directory.

Invariants:
    * an armed write fault strikes one write and is then disarmed
    * the same calls and draws give the same damage
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple, TypeAlias

from quorate.errors import DiskFailed, DiskFull, Unreadable
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.inode import Draw, Inode, Span, Write

Where: TypeAlias = str | Callable[[str], bool]
"""Which files: one of ``KINDS``, or a test of the name."""

LANDINGS_TRIED = 8


def is_log(name: str) -> bool:
    """Whether this is a WAL file."""
    return name.startswith("wal-")


KINDS: dict[str, Callable[[str], bool]] = {
    "any": bool,  # no file has an empty name
    "wal": is_log,
    "snapshot": lambda name: name.startswith("snapshot-"),
    "identity": lambda name: name.startswith("identity"),
    "directory": lambda name: not name,  # the directory itself, for syncs
}


class FaultCounts(NamedTuple):
    """How often each fault struck."""

    rotten: int
    misdirected: int
    lost: int
    decayed: int
    unreadable: int
    failed_syncs: int
    no_space: int


class DiskFaults:
    """The armed faults of one disk.

    Attributes:
        lose, misdirect, refuse_sync, refuse_reads: the files on which each fault waits.
        is_silent: at a power failure, the newest WAL write had been lost.
        capacity_bytes: size of the disk; None: unlimited.
    """

    def __init__(self) -> None:
        self.is_silent = False
        self.capacity_bytes: int | None = None
        self.counts = dict.fromkeys(FaultCounts._fields, 0)
        self.lose: Callable[[str], bool] | None = None
        self.misdirect: tuple[Draw, Callable[[str], bool]] | None = None
        self.refuse_sync: Callable[[str], bool] | None = None
        self.refuse_reads: Callable[[str], bool] | None = None

    def disarm(self) -> None:
        """Disarm all faults; existing damage stays."""
        self.lose = self.misdirect = self.refuse_sync = self.refuse_reads = None
        self.capacity_bytes = None

    # ---- asked by the disk ---------------------------------------------------------------------

    def divert(self, name: str, inode: Inode, write: Write, names: Mapping[str, Inode]) -> Write:
        """Apply an armed fault to this write; return the write as it takes effect."""
        assert write.data is not None
        if self.misdirect is not None and self.misdirect[1](name):
            draw, self.misdirect = self.misdirect[0], None
            self.counts["misdirected"] += 1
            self._land(draw, inode, write, names)
            write = write._replace(is_lost=True)
        elif self.lose is not None and self.lose(name):
            self.lose = None
            self.counts["lost"] += 1
            write = write._replace(is_lost=True)
        return write

    def check_sync(self, name: str) -> None:
        """Raise DiskFailed when this sync was armed to fail."""
        if self.refuse_sync is not None and self.refuse_sync(name):
            self.refuse_sync = None
            self.counts["failed_syncs"] += 1
            raise DiskFailed(f"cannot sync {name or 'the directory'}: Input/output error (EIO)")

    def check_read(self, name: str, inode: Inode, span: Span, sector_bytes: int) -> None:
        """Raise Unreadable when this range cannot be read."""
        refused = self.refuse_reads is not None and self.refuse_reads(name)
        if inode.unreadable and not refused:
            first, last = span[0] // sector_bytes, (span[1] - 1) // sector_bytes
            refused = any(first <= sector <= last for sector in inode.unreadable)
        if refused:
            self.counts["unreadable"] += 1
            raise Unreadable(name, span[0])

    def free_bytes(self, inodes: Iterable[Inode]) -> int | None:
        """Free bytes; None: unlimited."""
        if self.capacity_bytes is None:
            return None
        return max(0, self.capacity_bytes - sum(len(inode.current) for inode in inodes))

    def no_space(self, operation: str, name: str) -> DiskFull:
        """The error of a full disk."""
        self.counts["no_space"] += 1
        return DiskFull(f"cannot {operation} {name}: No space left on device (ENOSPC)")

    def check_power_loss(self, names: Mapping[str, Inode]) -> None:
        """After a power failure, set ``is_silent`` if the newest WAL write was lost."""
        logs = [inode for name, inode in names.items() if is_log(name)]
        lost = max((inode.lost_number for inode in logs), default=0)
        if lost > max((inode.kept_number for inode in logs), default=0):
            self.is_silent = True

    # ---- damage now ----------------------------------------------------------------------------

    def rot(self, draw: Draw, where: Where, names: Mapping[str, Inode]) -> str | None:
        """Flip bits of a drawn durable byte; returns the file's name, None: nothing to hit."""
        eligible = [name for name in _chosen(names, where) if names[name].durable]
        if not eligible:
            return None
        name = eligible[draw(len(eligible))]
        names[name].rot(draw(len(names[name].durable)), 1 + draw(255))
        self.counts["rotten"] += 1
        return name

    def rot_newest_write(self, draw: Draw, names: Mapping[str, Inode]) -> bool:
        """Flip bits of a byte of the newest durable WAL write; return whether there is one."""
        newest = _newest_log(names)
        if newest is None:
            return False
        begin, end = newest.newest[-1]
        if not begin < end <= len(newest.durable):
            return False
        newest.rot(begin + draw(end - begin), 1 + draw(255))
        self.counts["rotten"] += 1
        return True

    def rot_end_of_log(self, names: Mapping[str, Inode]) -> bool:
        """Damage the two newest durable WAL writes; return whether there are two.

        Only the last byte of each changes. The newest group's header survives and proves that the
        previous group was acknowledged, so recovery sees damage rather than a torn write.
        """
        newest = _newest_log(names)
        if newest is None or newest.pending:
            return False
        begin, end = newest.newest[-1]
        if not 0 < begin < end <= len(newest.durable):
            return False
        newest.rot(begin - 1, 0xFF)
        newest.rot(end - 1, 0xFF)
        self.counts["rotten"] += 1
        return True

    def decay(
        self, draw: Draw, where: Where, names: Mapping[str, Inode], sector_bytes: int
    ) -> str | None:
        """Make a drawn run of sectors unreadable; returns the file's name."""
        eligible = [name for name in _chosen(names, where) if names[name].durable]
        if not eligible:
            return None
        name = eligible[draw(len(eligible))]
        count = -(-len(names[name].durable) // sector_bytes)
        first = draw(count)
        self.make_unreadable(names[name], range(first, min(count, first + 1 + draw(4))))
        return name

    def make_unreadable(self, inode: Inode, sectors: Iterable[int]) -> None:
        """Latent sector errors, until the sectors are written again."""
        self.counts["decayed"] += 1
        inode.unreadable.update(sectors)

    # ---- details -------------------------------------------------------------------------------

    def _land(self, draw: Draw, source: Inode, write: Write, names: Mapping[str, Inode]) -> None:
        """Put a misdirected write's bytes somewhere else; when no place fits, nowhere."""
        assert write.data is not None
        eligible = [name for name in sorted(names) if names[name].durable]
        for _ in range(LANDINGS_TRIED if eligible and write.data else 0):
            name = eligible[draw(len(eligible))]
            target = names[name]
            begin = draw(len(target.durable))
            data = write.data[: len(target.durable) - begin]
            span = begin, begin + len(data)
            taken = target.newest_headers() if is_log(name) else []
            Exemption.DROPPED_WRITE.excuses(any(_overlap(span, other) for other in taken))
            if target is source:
                taken = [*taken, write.span]
            if not any(_overlap(span, other) for other in taken):
                target.overwrite(begin, data)
                return


def name_test(where: Where) -> Callable[[str], bool]:
    """Tells from its name whether a file is meant."""
    return KINDS[where] if isinstance(where, str) else where


def _chosen(names: Mapping[str, Inode], where: Where) -> list[str]:
    test = name_test(where)
    return [name for name in sorted(names) if test(name)]


def _overlap(one: Span, two: Span) -> bool:
    return one[0] < two[1] and two[0] < one[1]


def _newest_log(names: Mapping[str, Inode]) -> Inode | None:
    logs = [inode for name, inode in names.items() if is_log(name) and inode.newest]
    return max(logs, key=lambda inode: inode.kept_number, default=None)
