"""Auxiliary files: the last known membership, and markers for later starts.

    members.q    the newest configuration in force, encoded; only a hint about which peers to ask
                 when the log is damaged
    access.q     the access policy is enabled, which a node that starts without a quorum may not
                 see in its snapshot
    removed.q    this node was removed from its cluster: the directory is never opened again
    old-copy.q   the cluster has seen a later incarnation of this directory: likewise

None of them holds acknowledged data; ``store.py`` only writes them.
"""

from contextlib import suppress

from quorate.errors import DiskFull, WasRemoved, WrongDirectory
from quorate.fast_zlib import crc32
from quorate.storage.disk import Disk
from quorate.storage.whole_file import read_whole, replace_whole

MEMBERS_NAME = "members.q"
ACCESS_NAME = "access.q"
REMOVED_NAME = "removed.q"
OLD_COPY_NAME = "old-copy.q"
_CRC_BYTES = 4


def save_members(disk: Disk, configuration: bytes) -> None:
    """Save the encoded configuration.

    Raises:
        DiskFailed: the file holds either the old or the new one.
    """
    data = configuration + crc32(configuration).to_bytes(_CRC_BYTES, "big")
    replace_whole(disk, MEMBERS_NAME, "members.tmp", data)


def load_members(disk: Disk) -> bytes:
    """Load the saved configuration; empty if it is missing or damaged."""
    data = read_whole(disk, MEMBERS_NAME) or b""
    configuration, tail = data[:-_CRC_BYTES], data[-_CRC_BYTES:]
    return configuration if tail == crc32(configuration).to_bytes(_CRC_BYTES, "big") else b""


def retire(disk: Disk, name: str, reason: str) -> None:
    """Durably mark the directory so that no node starts with it again, if a file can be made.

    Args:
        disk: the directory.
        name: ``REMOVED_NAME`` or ``OLD_COPY_NAME``.
        reason: the reason, shown at later starts unless the disk is too full for it.

    Raises:
        DiskFailed: the marker may not have been written.
    """
    try:
        replace_whole(disk, name, "retired.tmp", reason.encode())
    except DiskFull:
        with suppress(DiskFull):  # the node stops anyway, and its peers repeat their verdict
            replace_whole(disk, name, "retired.tmp", b"")  # an empty file needs no block


def check_not_retired(disk: Disk) -> None:
    """Check that the directory has not been retired.

    Raises:
        WasRemoved, WrongDirectory: it is permanently retired; the message says why.
    """
    for name, kind, default in (
        (REMOVED_NAME, WasRemoved, "this node was removed from its cluster"),
        (OLD_COPY_NAME, WrongDirectory, "this data directory is an old copy; use the current one"),
    ):
        reason = read_whole(disk, name)
        if reason is not None:
            raise kind(reason.decode("utf-8", "replace") or default)
